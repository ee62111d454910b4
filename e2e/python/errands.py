"""The server itself starts many workflows with large inputs, while a client has 200 small ones a second done.

    python3 e2e/python/errands.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with the same starts without an input.
A node has 64 shards. Rows with `-3` are of three nodes with 8, and have a third as many parents or schedules.

backfills   48 schedules make 40 starts each, of 500 KB
children    150 parents have 7 children each, of 500 KB
broods      150 parents have 200 children each, of 16 KB
"""

import asyncio
import json
import os
import signal
import subprocess
import time
from functools import partial

from temporalio.api.workflowservice import v1 as wf

from callers import FEW
from copies import new_copy
from crowds import Node
from fleets import Fleet, client_of, for_all, started
from loads import bench_command
from processes import cpu_seconds, peak_bytes, settle
from servers import Cluster
from turns import command_line, take_turns, tell

PATIENCE_SECONDS = 300
OTHERS = ["--rate", "200", "-c", "500", "--verify-max", "0", "--warmup", "0s", "--duration", f"{PATIENCE_SECONDS}s"]
LOOK_SECONDS = 0.1
TOLD = ("p50 of others, ms", "p99 of others, ms", "seconds", "server CPU, s", "MB at most")


def sent(workflow_id: str, input_bytes: int) -> dict:
    """Each has an input of its own: equal ones that lie side by side are compressed to next to nothing."""
    more = {"input": {"payloads": [{"data": os.urandom(input_bytes)}]}} if input_bytes else {}
    return {"workflow_id": workflow_id, "workflow_type": {"name": "sent"}, "task_queue": {"name": "nobody"}, **more}


async def backfill(fleet: Fleet, starts: int, input_bytes: int, number: int) -> None:
    action = {"start_workflow": sent(f"of-{number}", input_bytes)}
    schedule = {"spec": {"interval": [{"interval": {"seconds": 60}}]}, "action": action, "state": {"paused": True}}
    times = {"start_time": {"seconds": 60}, "end_time": {"seconds": 60 * starts}, "overlap_policy": "SCHEDULE_OVERLAP_POLICY_ALLOW_ALL"}
    which = {"namespace": "default", "schedule_id": str(number), "request_id": str(number)}
    await fleet.service.create_schedule(wf.CreateScheduleRequest(**which, schedule=schedule, initial_patch={"backfill_request": [times]}))


async def beget(fleet: Fleet, starts: int, input_bytes: int, number: int) -> None:
    def child(place: int) -> dict:
        attributes = sent(f"of-{number}-{place}", input_bytes)
        return {"command_type": "COMMAND_TYPE_START_CHILD_WORKFLOW_EXECUTION", "start_child_workflow_execution_command_attributes": attributes}

    await fleet.complete(*map(child, range(starts)))


# How the starts are asked for and how often, how many there are each time, and their bytes.
ROWS = {"backfills": (backfill, 48, 40, 500_000), "children": (beget, 150, 7, 500_000), "broods": (beget, 150, 200, 16_000)}


async def measure(binary: str, server: Node | Cluster, row: str, has_input: bool) -> dict:
    ask, senders, starts, input_bytes = ROWS[row]
    fleet, pids = Fleet(await client_of(server.addresses[0])), server.pids
    senders //= len(pids)
    if ask is beget:
        # Their first tasks are before all others in the queue.
        await for_all(FEW, fleet.start, senders)
    count = wf.CountWorkflowExecutionsRequest(namespace="default", query="WorkflowType = 'sent'")
    with subprocess.Popen(bench_command(binary, server, OTHERS), stdout=subprocess.PIPE) as others:
        try:
            cpu, begun = cpu_seconds(pids), time.monotonic()
            await for_all(FEW, partial(ask, fleet, starts, input_bytes if has_input else 0), senders)
            while (await fleet.service.count_workflow_executions(count)).count < senders * starts:
                assert others.poll() is None, "the load has ended before the starts"
                await asyncio.sleep(LOOK_SECONDS)
        finally:
            others.send_signal(signal.SIGINT)
        spent = (time.monotonic() - begun, cpu_seconds(pids) - cpu, max(map(peak_bytes, pids)) / 1e6)
        latency = json.load(others.stdout)["latency_ms"]
    assert others.returncode == 0, "the load has failed"
    return dict(zip(TOLD, (latency["p50"], latency["p99"], *spent)))


def run(binary: str, row: str, server: str, has_input: bool) -> dict:
    row, _, nodes = row.partition("-")
    with started(new_copy(server), nodes) as servers:
        # Until the shards have leaders.
        settle(servers.pids)
        return asyncio.run(measure(binary, servers, row, has_input))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, [row + nodes for row in ROWS for nodes in ("", "-3")])
    name, other = ("before", (before, True)) if before else ("no input", (binary, False))
    for row in rows:
        tell(take_turns(pairs, partial(run, binary, row, binary, True), partial(run, binary, row, *other)), row, name)


if __name__ == "__main__":
    main()
