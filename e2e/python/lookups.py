"""What it costs to find a few executions among two million, or to count them: the first time after a start, and again.

    python3 e2e/python/lookups.py BINARY [PAIRS [BEFORE]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE on a store that this has filled, or else with a node that has a twentieth.
"""

import pathlib
import tempfile
import time
import urllib.request
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.service import WorkflowService

import ending
from aging import exactly
from copies import copy_of, new_copy
from loads import bench
from processes import exact_cpu_seconds, resident_bytes, settle
from servers import DevServer, free_port
from turns import command_line, tell

MANY, FEW = 2_000_000, 100_000
# Every so many is still open.
OPEN = 11
ENDED = 100
FILLERS = 100
AGAIN = 20
PAGE = 100

Ask = Callable[[str], Awaitable[int]]


class Side(NamedTuple):
    server: str
    store: pathlib.Path
    workflows: int
    fillers: int


def fill(binary: str, store: pathlib.Path, workflows: int) -> Side:
    with DevServer(binary, data=str(store), options=("--headless",)) as node:
        bench(binary, node, ["--scenario", "visibility", "--workflows", str(workflows), "--name", "w", "-c", "400", "--duration", "1s"])
    return Side(binary, store, workflows, empty_head(binary, store))


def empty_head(binary: str, store: pathlib.Path | str, options: tuple[str, ...] = ("--headless",)) -> int:
    """Adds workflows until the head of the index becomes a segment, and tells how many. A full one costs each query more than all segments do."""
    port = free_port()

    def index_bytes() -> list[str]:
        lines = urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read().decode().splitlines()
        return [line for line in lines if line.startswith("perpetuo_visibility_index_bytes")]

    with DevServer(binary, data=str(store), options=(*options, "--metrics-port", str(port))) as node:
        settle(node.pids)
        before, added = index_bytes(), 0
        while index_bytes() == before:
            assert added < 10_000, "no head is so large"
            bench(binary, node, exactly(FILLERS, "start", 10))
            added += FILLERS
            # The upkeep looks five times a second.
            time.sleep(0.3)
        settle(node.pids)
    return added


async def questions(service: WorkflowService, side: Side) -> dict[str, tuple[Ask, str, int]]:
    """Each with its query, and how many it finds."""

    async def page(query: str) -> int:
        return len((await service.list_workflow_executions(wf.ListWorkflowExecutionsRequest(namespace="default", query=query, page_size=PAGE))).executions)

    async def count(query: str) -> int:
        return (await service.count_workflow_executions(wf.CountWorkflowExecutionsRequest(namespace="default", query=query))).count

    one = f"w-{side.workflows // 3}"
    request = wf.DescribeWorkflowExecutionRequest(namespace="default", execution={"workflow_id": one})
    info = (await service.describe_workflow_execution(request)).workflow_execution_info
    return {
        "the newest": (page, "", PAGE),
        "a workflow id": (page, f"WorkflowId = '{one}'", 1),
        "a customer": (page, "BenchCustomer = 'customer-17'", PAGE),
        "a root workflow id": (page, f"RootWorkflowId = '{one}'", 1),
        "a run id": (page, f"RunId = '{info.execution.run_id}'", 1),
        "a count by status": (count, "GROUP BY ExecutionStatus", side.workflows + side.fillers),
        "a count by type and amount": (count, "WorkflowType = 'Refund' AND BenchAmount < 500", side.workflows // 8),
        "started before a time": (page, f"StartTime <= '{info.start_time.ToJsonString()}' AND ExecutionStatus = 'Terminated'", PAGE),
        "those that run": (page, "ExecutionStatus = 'Running'", PAGE),
        "those that have ended": (page, "ExecutionStatus != 'Running'", PAGE),
        "a count of those that run": (count, "ExecutionStatus = 'Running'", len(range(0, side.workflows, OPEN))),
        "a type that none has": (page, "WorkflowType = 'other'", 0),
        # Last, since they may leave much in the cache.
        "the greatest amounts": (page, "ORDER BY BenchAmount DESC", PAGE),
        "the first by their start": (page, "ORDER BY StartTime", PAGE),
    }


async def end_old_ones(service: WorkflowService, workflows: int) -> None:
    """That wakes the segments that have them."""
    for number in range(0, workflows, workflows // ENDED // OPEN * OPEN)[:ENDED]:
        request = wf.TerminateWorkflowExecutionRequest(namespace="default", workflow_execution={"workflow_id": f"w-{number}"})
        await service.terminate_workflow_execution(request)
    running = await service.count_workflow_executions(wf.CountWorkflowExecutionsRequest(namespace="default", query="ExecutionStatus = 'Running'"))
    assert running.count == len(range(0, workflows, OPEN)) - ENDED, running.count


async def costs(side: Side) -> dict[str, dict]:
    with copy_of(str(side.store)) as data, DevServer(new_copy(side.server), data=data, options=("--headless",)) as node:
        settle(node.pids)
        reports = {"when it has started": {"MB": resident_bytes(node.process.pid) / 1e6}}
        service = (await Client.connect(node.address)).workflow_service

        async def cpu_ms(times: int, ask: Ask, query: str, expected: int) -> float:
            before = exact_cpu_seconds(node.pids)
            for _ in range(times):
                found = await ask(query)
                assert found == expected, (query, found)
            return (exact_cpu_seconds(node.pids) - before) * 1e3 / times

        for row, question in (await questions(service, side)).items():
            reports[row] = {"server CPU, ms: first": await cpu_ms(1, *question), "again": await cpu_ms(AGAIN, *question)}
        reports["after all these"] = {"MB": resident_bytes(node.process.pid) / 1e6}
        before = exact_cpu_seconds(node.pids)
        await end_old_ones(service, side.workflows)
        ended = {"server CPU, ms": (exact_cpu_seconds(node.pids) - before) * 1e3, "MB then": resident_bytes(node.process.pid) / 1e6}
        return reports | {f"{ENDED} of all ages end, and are counted": ended}


async def measure(pairs: int, ours: Side, other: Side, name: str) -> None:
    runs = []
    for number in range(pairs):
        # Whoever is second finds a warmer machine.
        order = 1 if number % 2 == 0 else -1
        runs.append([await costs(side) for side in [ours, other][::order]][::order])
    for row, figures in runs[0][0].items():
        tell([(one[row], other[row]) for one, other in runs], row, name, {name: lambda report, name=name: report[name] for name in figures})


async def main() -> None:
    binary, pairs, before, _ = command_line(__doc__, [])
    with tempfile.TemporaryDirectory(prefix="perpetuo-lookups-") as folder:
        ours = fill(binary, pathlib.Path(folder, "many"), MANY)
        other = fill(before or binary, pathlib.Path(folder, "other"), MANY if before else FEW)
        await measure(pairs, ours, other, "before" if before else "with 100,000")


if __name__ == "__main__":
    ending.run(main())
