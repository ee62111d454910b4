"""Long histories are reset all at once, at a node with 64 shards and the budget of a container of 4 GiB, while another client starts workflows.

    python3 e2e/python/resets.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with one reset at a time.

copied      40 runs with 24 signals of 1.9 MB, to the task behind those
reapplied   the same, to the task before them
small       40 runs with 48,000 small events
signals     6 runs with 9,000 small signals, which have request ids and are reapplied
job         a batch job resets the first kind to their last task, in its own way
copied-3    16 of the first kind through one of three nodes with 8 shards; the memory is of the node that takes most
"""

import asyncio
import time
import uuid
from collections import Counter
from datetime import timedelta
from functools import partial

from temporalio.api.enums.v1 import BatchOperationState
from temporalio.api.workflowservice import v1 as wf
from temporalio.service import RPCError, RPCStatusCode

from callers import FEW, LARGE, NAME
from chains import MARKER
from copies import new_copy
from crowds import Node
from fleets import Fleet, client_of, for_all, started
from processes import cpu_seconds, forget_peak, peak_bytes, settle
from servers import Cluster
from turns import command_line, take_turns, tell

RUNS = {"": 40, "3": 16}
SIGNALS = 24
SIGNALLED_RUNS, SMALL_SIGNALS = 6, 9_000
TASKS, MARKERS = 24, 2_000
# The allocator gives back by then what the filling has left.
REST_SECONDS = 12
PATIENCE_SECONDS = 300
TOLD = ("seconds", "server CPU, s", "slowest other, ms", "MB at most")


def named(number: int) -> dict:
    return {"namespace": "default", "workflow_execution": {"workflow_id": str(number)}}


async def make(fleet: Fleet, row: str, runs: int) -> None:
    """All are at the same task, whichever a poll gets."""
    is_small = row == "small"

    async def signal(number: int) -> None:
        for _ in range({"small": 1, "signals": SMALL_SIGNALS}.get(row, SIGNALS)):
            more = {"small": {}, "signals": {"request_id": str(uuid.uuid4())}}.get(row, {"input": LARGE})
            await fleet.service.signal_workflow_execution(wf.SignalWorkflowExecutionRequest(**named(number), signal_name=NAME, **more))

    await for_all(FEW, fleet.start, runs)
    await for_all(FEW, lambda _: fleet.complete(), runs)
    for _ in range(TASKS if is_small else 1):
        await for_all(FEW, signal, runs)
        await for_all(FEW, lambda _: fleet.complete(*[MARKER] * (MARKERS if is_small else 0)), runs)


async def describe(fleet: Fleet, number: int):
    request = wf.DescribeWorkflowExecutionRequest(namespace="default", execution={"workflow_id": str(number)})
    return (await fleet.service.describe_workflow_execution(request)).workflow_execution_info


def is_out_of_time(error: RPCError) -> bool:
    """Three clocks run out at about once: those of the client, of the leader, and of a node between them."""
    is_of_node_between = (error.status, error.message) == (RPCStatusCode.UNAVAILABLE, "no answer in time")
    return is_of_node_between or error.status in (RPCStatusCode.CANCELLED, RPCStatusCode.DEADLINE_EXCEEDED)


async def reset(fleet: Fleet, fork: int, calls: Counter, number: int) -> None:
    """It is called again when its 10 s are over, as by the SDK for Go."""
    request = wf.ResetWorkflowExecutionRequest(**named(number), workflow_task_finish_event_id=fork, request_id=str(number))
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            calls[number] += 1
            try:
                await fleet.service.reset_workflow_execution(request, timeout=timedelta(seconds=10))
                return
            except RPCError as error:
                if not is_out_of_time(error):
                    raise


async def job(fleet: Fleet) -> None:
    which = {"namespace": "default", "job_id": NAME}
    executions = [{"workflow_id": str(number)} for number in range(RUNS[""])]
    operation = {"options": {"last_workflow_task": {}}}
    await fleet.service.start_batch_operation(wf.StartBatchOperationRequest(**which, reason=NAME, executions=executions, reset_operation=operation))
    while (await fleet.service.describe_batch_operation(wf.DescribeBatchOperationRequest(**which))).state == BatchOperationState.BATCH_OPERATION_STATE_RUNNING:
        await asyncio.sleep(0.1)


async def measure(server: Node | Cluster, row: str, runs: int, at_once: int) -> dict:
    fleet, pids = Fleet(await client_of(server.addresses[0])), server.pids
    await make(fleet, row, runs)
    bases = [await describe(fleet, number) for number in range(runs)]
    last_task = bases[0].history_length - (MARKERS if row == "small" else 0)
    settle(pids)
    await asyncio.sleep(REST_SECONDS)
    for pid in pids:
        forget_peak(pid)
    cpu, begun, slowest, calls = cpu_seconds(pids), time.monotonic(), 0.0, Counter()
    resets = asyncio.ensure_future(job(fleet) if row == "job" else for_all(at_once, partial(reset, fleet, 4 if row in ("reapplied", "signals") else last_task, calls), runs))
    while not resets.done():
        asked = time.monotonic()
        await fleet.start(uuid.uuid4().int)
        slowest = max(slowest, time.monotonic() - asked)
        await asyncio.wait([resets], timeout=0.005)
    await resets
    report = dict(zip(TOLD, (time.monotonic() - begun, cpu_seconds(pids) - cpu, slowest * 1e3, max(map(peak_bytes, pids)) / 1e6)))
    if calls:
        report |= {"calls each": calls.total() / runs, "calls of the last": max(calls.values())}
    for number, base in enumerate(bases):
        new = await describe(fleet, number)
        assert new.execution.run_id != base.execution.run_id and new.history_size_bytes > 0.9 * base.history_size_bytes, (base, new)
    return report


def run(binary: str, row: str, is_crowd: bool) -> dict:
    row, _, nodes = row.partition("-")
    with started(new_copy(binary), nodes) as server:
        # Until the shards have leaders.
        settle(server.pids)
        runs = SIGNALLED_RUNS if row == "signals" else RUNS[nodes]
        return asyncio.run(measure(server, row, runs, runs if is_crowd else 1))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, ["copied", "reapplied", "small", "signals", "job", "copied-3"])
    for row in rows:
        name, other = ("before", (before, row, True)) if before else ("one at a time", (binary, row.replace("job", "copied"), False))
        tell(take_turns(pairs, partial(run, binary, row, True), partial(run, *other)), row, name)


if __name__ == "__main__":
    main()
