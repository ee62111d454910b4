"""Workflows whose activities have large inputs, on a node with 64 shards.

    python3 e2e/python/excerpts.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with inputs of 100 bytes. Figures are for each activity.

5KB, 100KB, 1MB   one activity each, which is done at once
100KB-3           the same on three nodes with 8 shards
...-backlog       they wait for a worker, and are done after a restart of the node
wide-backlog      the same with 200 activities each, of 16 KB
"""

import asyncio
import contextlib
import os
import tempfile
from collections.abc import Iterator
from functools import partial

from temporalio.api.workflowservice import v1 as wf

from callers import FEW, NAME, WHERE
from copies import new_copy
from crowds import Node
from fleets import LONG, Fleet, client_of, for_all, started
from processes import exact_cpu_seconds, settle, state_bytes, written_bytes
from turns import command_line, take_turns, tell

# Workflows, the activities of each, and their bytes.
LOADS = {"5KB": (3000, 1, 5000), "100KB": (2000, 1, 100_000), "1MB": (300, 1, 1_000_000), "wide": (20, 200, 16_000)}
ROWS = ["5KB", "100KB", "1MB", "100KB-3", *(f"{load}-backlog" for load in LOADS)]


async def schedule(fleet: Fleet, activities: int, input_bytes: int, _: int) -> None:
    def command(number: int) -> dict:
        activity = {"activity_id": str(number), "activity_type": {"name": NAME}, "task_queue": WHERE["task_queue"], "start_to_close_timeout": LONG}
        activity["input"] = {"payloads": [{"data": os.urandom(input_bytes)}]}
        return {"command_type": "COMMAND_TYPE_SCHEDULE_ACTIVITY_TASK", "schedule_activity_task_command_attributes": activity}

    await fleet.complete(*map(command, range(activities)))


async def work(fleet: Fleet, input_bytes: int, _: int) -> None:
    task = await fleet.until_task(partial(fleet.service.poll_activity_task_queue, wf.PollActivityTaskQueueRequest(**WHERE)))
    assert len(task.input.payloads[0].data) == input_bytes
    await fleet.service.respond_activity_task_completed(wf.RespondActivityTaskCompletedRequest(namespace="default", task_token=task.task_token))


@contextlib.contextmanager
def measured(report: dict, what: str, pids: list[int], count: int) -> Iterator[None]:
    """With the flushes and merges that follow."""
    cpu, written = exact_cpu_seconds(pids), written_bytes(tempfile.gettempdir())
    yield
    settle(pids)
    report[f"{what}: CPU, ms"] = (exact_cpu_seconds(pids) - cpu) * 1000 / count
    report[f"{what}: KB to the device"] = (written_bytes(tempfile.gettempdir()) - written) / 1000 / count


async def with_workflows(address: str, workflows: int) -> Fleet:
    """Their first tasks are before all others in the queue."""
    fleet = Fleet(await client_of(address))
    await for_all(FEW, fleet.start, workflows)
    return fleet


async def at_once(binary: str, nodes: str, workflows: int, activities: int, input_bytes: int) -> dict:
    report = {}
    with started(binary, nodes) as servers:
        fleet = await with_workflows(servers.addresses[0], workflows)
        with measured(report, "done", servers.pids, workflows * activities):
            worker = for_all(2 * FEW, partial(work, fleet, input_bytes), workflows * activities)
            await asyncio.gather(for_all(FEW, partial(schedule, fleet, activities, input_bytes), workflows), worker)
    return report


async def after_a_restart(binary: str, workflows: int, activities: int, input_bytes: int) -> dict:
    report, count = {}, workflows * activities
    with tempfile.TemporaryDirectory(prefix="perpetuo-excerpts-") as data, Node(binary, data=data, options=()) as node:
        fleet = await with_workflows(node.address, workflows)
        with measured(report, "scheduled", node.pids, count):
            await for_all(FEW, partial(schedule, fleet, activities, input_bytes), workflows)
        node.stop()
        report["KB stored"] = state_bytes(data) / 1000 / count
        node.start()
        with measured(report, "done", node.pids, count):
            await for_all(FEW, partial(work, Fleet(await client_of(node.address)), input_bytes), count)
    del report["done: KB to the device"]
    return report


def run(binary: str, row: str, has_input: bool) -> dict:
    load, _, kind = row.partition("-")
    workflows, activities, input_bytes = LOADS[load]
    load = (workflows, activities, input_bytes if has_input else 100)
    return asyncio.run(after_a_restart(new_copy(binary), *load) if kind == "backlog" else at_once(new_copy(binary), kind, *load))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, ROWS)
    for row in rows:
        name, other = ("before", (before, row, True)) if before else ("100 bytes", (binary, row, False))
        tell(take_turns(pairs, partial(run, binary, row, True), partial(run, *other)), row, name)


if __name__ == "__main__":
    main()
