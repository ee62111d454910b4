"""What calls cost on a node with 64 shards and 10,000 namespaces, each of which has settings of its own and tasks in three queues.

    python3 e2e/python/tenants.py BINARY [PAIRS [BEFORE]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE on the same store, or else with a node that has ten such namespaces.
"""

import asyncio
import contextlib
import itertools
import json
import pathlib
import shutil
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

from temporalio.api.enums.v1 import TaskQueueType
from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode, WorkflowService

import ending
from copies import new_copy
from loads import WINDOW, in_short_turns
from processes import exact_cpu_seconds, resident_bytes, settle
from servers import DevServer, free_port
from turns import OF_SHORT_TURNS, command_line, tell

MANY, FEW = 10_000, 10
QUEUES = 3
# None of them holds the load back.
SETTINGS = {"frontend.namespaceRPS": 1_000_000, "limit.blobSize.error": 1_000_000, "matching.longPollExpirationInterval": "50s"}
# A tenth of the tenants has this in group 0, where a key has no more than 1,000 values.
OF_THE_CLUSTER = "limit.memoSize.error=1000000"
AT_ONCE = 32
# For what calls leave to the background.
AFTERMATH_SECONDS = 0.3
# The allocator takes ten to give back what the start has needed.
IDLE_SECONDS = 12
LOAD = ["-c", "400", "--verify-max", "100", *WINDOW]
IDLE = "without a load"
SCRAPES = 10
# Each tenant has a worker, and has had a workflow before anything is measured.
LOAD_OF_ALL = ["-c", "400", "--verify-max", "100", "-n", "tenant", "--connections", "40", "--warmup", "24s", "--duration", "10s", "--timeout", "120s"]


class Side(NamedTuple):
    server: str
    store: pathlib.Path
    tenants: int


def register(service: WorkflowService, name: str) -> Awaitable:
    return service.register_namespace(wf.RegisterNamespaceRequest(namespace=name, workflow_execution_retention_period={"seconds": 86_400}))


def start(service: WorkflowService, namespace: str, name: str, queue: str) -> Awaitable:
    request = {"workflow_id": name, "request_id": name, "workflow_type": {"name": "waits"}, "task_queue": {"name": queue}}
    return service.start_workflow_execution(wf.StartWorkflowExecutionRequest(namespace=namespace, **request))


async def describe_unknown(service: WorkflowService, name: str) -> None:
    try:
        await service.describe_namespace(wf.DescribeNamespaceRequest(namespace=f"no-{name}"))
    except RPCError as error:
        assert error.status == RPCStatusCode.NOT_FOUND, error
    else:
        raise AssertionError("it is there")


def limit_queue(service: WorkflowService, name: str) -> Awaitable:
    request = wf.UpdateTaskQueueConfigRequest(namespace="tenant-0", task_queue=name, task_queue_type=TaskQueueType.TASK_QUEUE_TYPE_ACTIVITY)
    request.update_queue_rate_limit.rate_limit.requests_per_second = 5
    return service.update_task_queue_config(request)


def shut_down(service: WorkflowService, name: str, tenant: str) -> Awaitable:
    return service.shutdown_worker(wf.ShutdownWorkerRequest(namespace=tenant, task_queue="queue-0", sticky_task_queue=name, worker_instance_key=name))


# How many are made, one after the other. Each gets a name that is new, and that of the next tenant.
Call = Callable[[WorkflowService, str, str], Awaitable]
CALLS: dict[str, tuple[int, Call]] = {
    "a start, for one tenant after the other": (2000, lambda service, name, tenant: start(service, tenant, name, "queue-0")),
    "a namespace is registered": (100, lambda service, name, _: register(service, name)),
    "a queue gets a rate": (100, lambda service, name, _: limit_queue(service, name)),
    "a worker shuts down": (300, shut_down),
    "a namespace is not found": (1000, lambda service, name, _: describe_unknown(service, name)),
    "a page of ten namespaces": (1000, lambda service, *_: service.list_namespaces(wf.ListNamespacesRequest(page_size=10))),
}


def names(tenants: int) -> list[str]:
    return [f"tenant-{number}" for number in range(tenants)]


async def fill(binary: str, store: pathlib.Path, tenants: int) -> Side:
    store.mkdir()
    values = {key: [{"value": value, "constraints": {"namespace": name}} for name in names(tenants)] for key, value in SETTINGS.items()}
    (store / "dynamic.yaml").write_text(json.dumps(values))
    admin = free_port()
    with DevServer(binary, data=str(store / "data"), options=("--headless", "--shards", "64", "--admin-port", str(admin), "--log-level", "never")) as node:
        service = (await Client.connect(node.address)).workflow_service

        async def settle_in(some: list[str]) -> None:
            for name in some:
                await register(service, name)
                for queue in (f"queue-{number}" for number in range(QUEUES)):
                    await start(service, name, queue, queue)

        await asyncio.gather(*(settle_in(names(tenants)[first::AT_ONCE]) for first in range(AT_ONCE)))
        for name in names(tenants)[::10]:
            subprocess.run([binary, "config", "set", OF_THE_CLUSTER, "--namespace", name, "--address", f"127.0.0.1:{admin}"], check=True, capture_output=True)
    return Side(binary, store, tenants)


@contextlib.contextmanager
def started(side: Side, metrics: int) -> Iterator[DevServer]:
    server, store, _ = side
    with tempfile.TemporaryDirectory(prefix="perpetuo-tenants-") as folder:
        options = ("--headless", "--shards", "64", "--log-level", "never", "--dynamic-config-file", str(store / "dynamic.yaml"), "--metrics-port", str(metrics))
        with DevServer(new_copy(server), data=shutil.copytree(store / "data", f"{folder}/data"), options=options) as node:
            yield node


async def cost(node: DevServer, tenants: int, count: int, call: Call) -> dict:
    service = (await Client.connect(node.address)).workflow_service
    turns = zip(range(count), itertools.cycle(names(tenants)))
    before = exact_cpu_seconds(node.pids)
    for number, tenant in turns:
        await call(service, f"new-{number}", tenant)
    await asyncio.sleep(AFTERMATH_SECONDS)
    return {"server_cpu_ms_each": (exact_cpu_seconds(node.pids) - before) * 1e3 / count}


def scrape(node: DevServer, port: int) -> dict:
    before = exact_cpu_seconds(node.pids)
    for _ in range(SCRAPES):
        urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read()
    return {"server_cpu_ms_each": (exact_cpu_seconds(node.pids) - before) * 1e3 / SCRAPES}


def idle(node: DevServer) -> dict:
    settle(node.pids)
    before = exact_cpu_seconds(node.pids)
    time.sleep(IDLE_SECONDS)
    cores = (exact_cpu_seconds(node.pids) - before) / IDLE_SECONDS
    return {"CPU of its start, s": before, "hundredths of a core": cores * 100, "MB": resident_bytes(node.process.pid) / 1e6}


async def pair(binary: str, sides: list[Side]) -> dict[str, list[dict]]:
    ports = [free_port(), free_port()]
    with started(sides[0], ports[0]) as one, started(sides[1], ports[1]) as other:
        reports = {IDLE: [idle(one), idle(other)]}
        for row, (count, call) in CALLS.items():
            reports[row] = [await cost(node, side.tenants, count, call) for node, side in zip((one, other), sides)]
        reports["a scrape"] = [scrape(node, port) for node, port in zip((one, other), ports)]
        reports["400 in flight, in short turns"] = list(in_short_turns(binary, (one, other), LOAD))
        # So many polls that no task waits for one.
        loads = [[*LOAD_OF_ALL, "--namespaces", str(side.tenants), "--pollers", str(-(-400 // side.tenants))] for side in sides]
        return reports | {"the same for all tenants in turns": list(in_short_turns(binary, (one, other), *loads))}


async def measure(binary: str, pairs: int, ours: Side, other: Side, name: str) -> None:
    runs = []
    for number in range(pairs):
        # Whoever is second finds a warmer machine.
        order = 1 if number % 2 == 0 else -1
        runs.append({row: both[::order] for row, both in (await pair(binary, [ours, other][::order])).items()})
    of_calls = {name: figure for name, figure in OF_SHORT_TURNS.items() if "CPU" in name}
    of_idle = {name: lambda report, name=name: report[name] for name in runs[0][IDLE][0]}
    for row in runs[0]:
        tell([run[row] for run in runs], row, name, of_idle if row == IDLE else OF_SHORT_TURNS if "turns" in row else of_calls)


async def main() -> None:
    binary, pairs, before, _ = command_line(__doc__, [])
    with tempfile.TemporaryDirectory(prefix="perpetuo-tenants-") as folder:
        ours = await fill(binary, pathlib.Path(folder, "many"), MANY)
        other = ours._replace(server=before) if before else await fill(binary, pathlib.Path(folder, "few"), FEW)
        await measure(binary, pairs, ours, other, "before" if before else "with ten")


ending.run(main())
