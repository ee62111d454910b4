"""Workflows that get updates, signals and queries all the time. No update may fail but by its validator, and each
workflow must have seen just what was acknowledged. It is meant for failovers, after which all of these come at once:

    python e2e/python/stage.py BINARY killing --every-seconds 6 -- python e2e/python/chatter.py {address} --seconds 300
"""

import argparse
import asyncio
import contextlib
import random
import time
import uuid
from collections import Counter
from datetime import timedelta

from temporalio import workflow
from temporalio.client import Client, WorkflowHandle, WorkflowUpdateFailedError
from temporalio.exceptions import ApplicationError
from temporalio.runtime import LoggingConfig, Runtime, TelemetryConfig
from temporalio.service import RPCError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

import ending
import patience

AT_ONCE = 12
ROUNDS = 6


@workflow.defn
class Listener:
    def __init__(self) -> None:
        self.seen: Counter[str] = Counter()

    @workflow.run
    async def run(self) -> dict[str, int]:
        await workflow.wait_condition(lambda: self.seen["ends"] > 0)
        return self.seen

    @workflow.update
    def update(self, _is_valid: bool) -> None:
        self.seen["updates"] += 1

    @update.validator
    def check_update(self, is_valid: bool) -> None:
        if not is_valid:
            raise ApplicationError("told to refuse", type="Refused")

    @workflow.signal
    def signal(self, kind: str) -> None:
        self.seen[kind] += 1

    @workflow.query
    def query(self) -> int:
        return self.seen.total()


async def moment() -> None:
    await asyncio.sleep(random.random() * 0.02)


async def tell(handle: WorkflowHandle, told: Counter[str]) -> None:
    await moment()
    if random.random() < 0.5:
        await handle.signal(Listener.signal, "signals")
        told["signals"] += 1
    is_valid = random.random() < 0.7
    try:
        await handle.execute_update(Listener.update, is_valid)
        told["updates"] += 1
    except WorkflowUpdateFailedError as error:
        if is_valid or not isinstance(error.cause, ApplicationError) or error.cause.type != "Refused":
            raise AssertionError(f"{handle.id}: {error.cause}") from error


async def ask(handle: WorkflowHandle, told: Counter[str]) -> None:
    await moment()
    least = told.total()
    # Nobody repeats a query whose task was lost.
    with contextlib.suppress(RPCError):
        seen = await handle.query(Listener.query, rpc_timeout=timedelta(seconds=10))
        assert seen >= least, f"{handle.id}: a query saw {seen} of {least} that were acknowledged"


async def chat(client: Client, queue: str, until: float) -> int:
    """With one workflow after the other. Returns how many there were."""
    count = 0
    while time.monotonic() < until:
        handle = await client.start_workflow(Listener.run, id=str(uuid.uuid4()), task_queue=queue)
        told: Counter[str] = Counter()
        for _ in range(ROUNDS):
            await asyncio.gather(tell(handle, told), ask(handle, told))
        await handle.signal(Listener.signal, "ends")
        seen = await handle.result()
        assert seen == {**told, "ends": 1}, f"{handle.id} has seen {seen}, and was told {told}"
        count += 1
    return count


async def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("address")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--cached", type=int, default=1000, help="how many runs the worker keeps")
    args = parser.parse_args()
    runtime = Runtime(telemetry=TelemetryConfig(logging=LoggingConfig(filter="error")))
    client = await patience.connect(args.address, rough=True, runtime=runtime)
    queue, until = f"chatter-{uuid.uuid4()}", time.monotonic() + args.seconds
    options = {"workflow_runner": UnsandboxedWorkflowRunner(), "max_cached_workflows": args.cached}
    async with Worker(client, task_queue=queue, workflows=[Listener], **options):
        count = sum(await asyncio.gather(*(chat(client, queue, until) for _ in range(AT_ONCE))))
    print(f"chatter: {count} workflows, {count * ROUNDS} updates: ok")


ending.run(main())
