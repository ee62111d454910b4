"""What it costs to find a few executions among two million: the first time after a start, and again.

    python3 e2e/python/lookups.py BINARY [PAIRS [BEFORE]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE on the same store, or else with a node that has a twentieth.
"""

import pathlib
import tempfile
from typing import NamedTuple

from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.service import WorkflowService

import ending
from copies import new_copy
from loads import bench
from processes import exact_cpu_seconds, resident_bytes, settle
from servers import DevServer
from turns import command_line, tell

# Each round starts so many and terminates them.
ROUND = 20_000
MANY, FEW = 100, 5
# They were started when a third was there, and are still open.
OPEN = 10
AGAIN = 20
PAGE = 100


class Side(NamedTuple):
    server: str
    store: pathlib.Path


def fill(binary: str, store: pathlib.Path, rounds: int) -> Side:
    with DevServer(binary, data=str(store), options=("--headless",)) as node:
        starts = ["--scenario", "start", "-c", "400", "--warmup", "0s", "--verify-max", "1"]
        for number in range(rounds):
            if number == rounds // 3:
                bench(binary, node, [*starts, "--name", "open", "--count", str(OPEN), "--leave-open"])
            # With names of their own, which are in no order.
            bench(binary, node, [*starts, "--count", str(ROUND)])
        settle(node.pids)
    return Side(binary, store)


async def queries(service: WorkflowService) -> dict[str, tuple[str, int]]:
    """Each with how many of them a page has."""
    request = wf.DescribeWorkflowExecutionRequest(namespace="default", execution={"workflow_id": "open-5"})
    info = (await service.describe_workflow_execution(request)).workflow_execution_info
    started = info.start_time.ToJsonString()
    return {
        "the newest": ("", PAGE),
        "a workflow id": ("WorkflowId = 'open-5'", 1),
        "a run id": (f"RunId = '{info.execution.run_id}'", 1),
        "started before a time": (f"StartTime <= '{started}' AND ExecutionStatus = 'Terminated'", PAGE),
        "those that run": ("ExecutionStatus = 'Running'", OPEN),
        "a type that none has": ("WorkflowType = 'other'", 0),
    }


async def costs(side: Side) -> dict[str, dict]:
    with DevServer(new_copy(side.server), data=str(side.store), options=("--headless",)) as node:
        settle(node.pids)
        service = (await Client.connect(node.address)).workflow_service

        async def cpu_ms(times: int, query: str, found: int) -> float:
            before = exact_cpu_seconds(node.pids)
            for _ in range(times):
                page = await service.list_workflow_executions(wf.ListWorkflowExecutionsRequest(namespace="default", query=query, page_size=PAGE))
                assert len(page.executions) == found, (query, len(page.executions))
            return (exact_cpu_seconds(node.pids) - before) * 1e3 / times

        reports = {}
        for row, query in (await queries(service)).items():
            reports[row] = {"server CPU, ms: first": await cpu_ms(1, *query), "again": await cpu_ms(AGAIN, *query)}
        return reports | {"after all these": {"MB": resident_bytes(node.process.pid) / 1e6}}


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
        other = ours._replace(server=before) if before else fill(binary, pathlib.Path(folder, "few"), FEW)
        await measure(pairs, ours, other, "before" if before else "with 100,000")


ending.run(main())
