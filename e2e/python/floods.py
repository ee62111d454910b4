"""What new workflows feel while very much else is due at once in all shards of their node.

    python3 e2e/python/floods.py BINARY [PAIRS [BEFORE [ROW]...]]

Told are 500 a second, for as long as the flood lasts. It takes turns with the same flood in the build BEFORE, on copies of a store that this has made; or else with a new node that has none.

timers      sleeping workflows are overdue, as after an outage (`faketime`)
schedules   each has missed a start
catch-up    few schedules have missed 960 starts each, which may overlap
large       they have missed 64 each, with an input of 500 KB
tasks       the node has started, and reads through a backlog
namespace   one with open workflows is deleted (`curl`)
"""

import base64
import http.client
import json
import random
import signal
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from operator import itemgetter
from statistics import median

from aging import DAY_SECONDS, NAME, Full, clock_put_forward, left_open, tasks_done
from copies import copy_of, new_copy
from loads import SECONDS, bench, bench_command, on_new_node
from processes import cpu_seconds, peak_bytes
from servers import free_port
from turns import FIGURES, command_line, take_turns, tell

WORKFLOWS = 200_000
SCHEDULES = 30_000
CATCHING_UP = 64
MISSED = 960
MISSED_LARGE = 64
LARGE_BYTES = 500_000
TASKS = 1_000_000
OLD = "old"
# As in a cluster by default.
OPTIONS = ("--shards", "64", "--namespace", OLD)
NEW = ["--rate", "500", "-c", "500", "--verify-max", "0", "--warmup", "0s"]
LOOK_SECONDS = 0.25
PATIENCE_SECONDS = 600
LATENCIES = {name: FIGURES[name] for name in ("p50 ms", "p99 ms")}
OF_THE_FLOOD = {name: itemgetter(name) for name in ("the flood, seconds", "server CPU, s", "MB at most")}


class Node(Full):
    def __init__(self, binary: str, data: str) -> None:
        self.metrics = free_port()
        super().__init__(binary, data, 0, *OPTIONS, "--metrics-port", str(self.metrics))

    def tasks(self, operation: str) -> float:
        return tasks_done(self.metrics, operation)

    def backlog(self) -> int:
        url = f"http://127.0.0.1:{self.http}/api/v1/namespaces/{OLD}/task-queues/{NAME[1]}-queue?reportStats=true"
        return int(json.load(urllib.request.urlopen(url)).get("stats", {}).get("approximateBacklogCount", 0))

    def has_old_namespace(self) -> bool:
        url = f"http://127.0.0.1:{self.http}/api/v1/namespaces?namespaceFilter.includeDeleted=true"
        return any(found["namespaceInfo"]["name"].startswith(OLD) for found in json.load(urllib.request.urlopen(url))["namespaces"])


def start_old(count: int, *more: str) -> Callable[[str, Node], object]:
    return lambda binary, node: bench(binary, node, [*left_open(count), "-n", OLD, "--verify-max", "0", *more])


def create_schedules(count: int, missed: int, _: str, node: Node, threads: int = 16, input_bytes: int = 0) -> None:
    # One of its times has just passed, so that none comes before the node is stopped.
    every = DAY_SECONDS // missed
    spec = {"interval": [{"interval": f"{every}s", "phase": f"{int(time.time() - 30) % every}s"}]}
    policies = {"overlapPolicy": "SCHEDULE_OVERLAP_POLICY_ALLOW_ALL" if missed > 1 else "SCHEDULE_OVERLAP_POLICY_SKIP"}
    data = base64.b64encode(random.randbytes(input_bytes)).decode()
    more = {"input": {"payloads": [{"data": data}]}} if data else {}

    def create(first: int) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", node.http)
        for name in map("schedule-{}".format, range(first, count, threads)):
            action = {"startWorkflow": {"workflowId": name, "workflowType": {"name": "old"}, "taskQueue": {"name": "old"}, **more}}
            body = json.dumps({"requestId": name, "schedule": {"spec": spec, "action": action, "policies": policies}})
            connection.request("POST", f"/api/v1/namespaces/{OLD}/schedules/{name}", body, {"content-type": "application/json"})
            answer = connection.getresponse()
            told = answer.read()
            assert answer.status == 200, told

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(create, range(threads)))


def delete_namespace(node: Node) -> None:
    """The HTTP API has no path for that."""
    node.settle("started")
    request = bytes([0x0A, len(OLD)]) + OLD.encode()
    url = f"http://{node.address}/temporal.api.operatorservice.v1.OperatorService/DeleteNamespace"
    command = ["curl", "-sS", "-i", "--http2-prior-knowledge", "-H", "content-type: application/grpc", "--data-binary", "@-", url]
    answer = subprocess.check_output(command, input=len(request).to_bytes(5, "big") + request)
    assert b"grpc-status: 0" in answer, answer


@dataclass
class Flood:
    fill: Callable[[str, Node], object]
    is_over: Callable[[Node], bool]
    begin: Callable[[Node], None] = lambda _: None


ROWS = {
    "timers": Flood(start_old(WORKFLOWS, "--start-delay", "12h"), lambda node: node.tasks("TimerActiveTask") >= WORKFLOWS),
    "schedules": Flood(partial(create_schedules, SCHEDULES, 1), lambda node: node.tasks("ScheduleTask") >= SCHEDULES),
    "catch-up": Flood(partial(create_schedules, CATCHING_UP, MISSED), lambda node: node.tasks("ScheduleTask") >= CATCHING_UP * MISSED),
    "large": Flood(
        partial(create_schedules, CATCHING_UP, MISSED_LARGE, input_bytes=LARGE_BYTES),
        lambda node: node.tasks("ScheduleTask") >= CATCHING_UP * MISSED_LARGE,
    ),
    "tasks": Flood(start_old(TASKS), lambda node: node.backlog() >= TASKS),
    "namespace": Flood(start_old(WORKFLOWS), lambda node: not node.has_old_namespace(), delete_namespace),
}


def fill(flood: Flood, binary: str, server: str, data: str) -> str:
    """Yesterday. Each run gets a copy."""
    node = Node(server, data)
    node.around = clock_put_forward(-DAY_SECONDS)
    with node:
        flood.fill(binary, node)
    return data


def run(flood: Flood, binary: str, server: str, store: str) -> dict:
    with copy_of(store) as copy, Node(new_copy(server), copy) as node:
        flood.begin(node)
        begun = time.monotonic()
        with subprocess.Popen(bench_command(binary, node, [*NEW, "--duration", f"{PATIENCE_SECONDS}s"]), stdout=subprocess.PIPE) as load:
            try:
                while not flood.is_over(node):
                    assert load.poll() is None, "the load has ended before the flood"
                    time.sleep(LOOK_SECONDS)
            finally:
                load.send_signal(signal.SIGINT)
            seconds, pid = time.monotonic() - begun, node.process.pid
            spent = {"server CPU, s": cpu_seconds([pid]), "MB at most": peak_bytes(pid) / 1e6}
            report = json.load(load.stdout)
        assert load.returncode == 0, "the load has failed"
        return {**report, **spent, "the flood, seconds": seconds}


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        with tempfile.TemporaryDirectory(prefix="perpetuo-flood-") as folder:
            flood = ROWS[row]
            # One for both: how many files a store happens to have counts for more than most changes do.
            store = fill(flood, binary, before or binary, f"{folder}/data")
            sides = [partial(run, flood, binary, server, store) for server in (binary, before) if server]
            if before:
                tell(take_turns(pairs, *sides), row, "before", LATENCIES | OF_THE_FLOOD)
            else:
                runs = take_turns(pairs, *sides, partial(on_new_node, binary, [*NEW, "--duration", f"{SECONDS}s"], options=OPTIONS))
                tell(runs, row, "new", LATENCIES)
                print(f"{row}  the flood, seconds {median(ours['the flood, seconds'] for ours, _ in runs):.1f}", flush=True)


if __name__ == "__main__":
    main()
