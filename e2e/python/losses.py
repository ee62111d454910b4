"""What it costs that a few tasks are lost or end, among a million that wait in 64 shards.

    python3 e2e/python/losses.py BINARY [PAIRS [BEFORE [ROW]...]]

node   one of three is killed, and comes back; told is the CPU until all are quiet. Each time a third of the 100 queues gets another owner.
       Then workers come for all of them. At last both happen again, and a load begins at once; told is how much of it is done in ten seconds
ended  on one node some workflows of 1,000 queues are terminated each second; told is its CPU in a minute, which is one of the pairs

It takes turns with the build BEFORE, or else with a quarter of the million.
"""

import contextlib
import itertools
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from functools import partial
from types import SimpleNamespace

from aging import NAME, WORK, Full, exactly, left_open
from copies import copy_of, new_copy
from loads import SPREADING_SECONDS, bench
from processes import exact_cpu_seconds, settle
from queues import fill
from servers import Cluster
from turns import command_line, take_turns, tell

TASKS = 1_000_000
SHARDS = ("--shards", "64")
QUEUES = ["--queues", "100"]
AWAY, OTHERS = 3, [1, 2]
TAKEN = 10_000
PATIENCE_SECONDS = 120
ENDED_EACH_SECOND = 5
MINUTE_SECONDS = 60
# A build, and how many tasks it has.
Side = tuple[str, int]


def cpu_until(cluster: Cluster, nodes: list[int]) -> float:
    """Until those lead all shards, and are quiet. It counts from the start of their processes."""
    deadline, pids = time.monotonic() + PATIENCE_SECONDS, [cluster.pid(node) for node in nodes]
    while True:
        leaders = [shard["leader"] for shard in cluster.shards(OTHERS[0])]
        if set(leaders) == set(nodes) and (AWAY not in nodes or leaders.count(AWAY) >= len(leaders) // 3):
            break
        assert time.monotonic() < deadline, "the leaders do not move"
        time.sleep(0.5)
    settle(pids)
    return exact_cpu_seconds(pids)


def away_and_back(binary: str, cluster: Cluster) -> dict:
    others = SimpleNamespace(addresses=[cluster.node(node)["grpc_address"] for node in OTHERS], pids=[cluster.pid(node) for node in OTHERS])
    command, figures = cluster.command_of(AWAY), {}
    events = {"killed": (partial(cluster.kill, AWAY), OTHERS), "back": (partial(cluster.start, AWAY, command), [*OTHERS, AWAY])}
    for name, (happen, nodes) in events.items():
        before = exact_cpu_seconds(others.pids)
        happen()
        figures[f"{name}: s of CPU"] = cpu_until(cluster, nodes) - before
    figures["then taken a second"] = bench(binary, others, [*exactly(TAKEN, "drain", 200), *QUEUES, *NAME])["per_second"]
    for name, (happen, nodes) in events.items():
        happen()
        figures[f"{name}: done a second"] = bench(binary, others, [*WORK, "--warmup", "0s", "--duration", "10s"])["per_second"]
        cpu_until(cluster, nodes)
    return figures


@contextlib.contextmanager
def full_cluster(binary: str, side: Side) -> Iterator[Cluster]:
    with Cluster(new_copy(side[0]), options=SHARDS) as cluster:
        time.sleep(SPREADING_SECONDS)
        bench(binary, cluster, [*left_open(side[1]), *QUEUES, "--verify-max", "0"])
        settle(cluster.pids)
        yield cluster


def lost_node(binary: str, pairs: int, sides: list[Side]) -> list[tuple[dict, dict]]:
    with full_cluster(binary, sides[0]) as ours, full_cluster(binary, sides[1]) as other:
        return take_turns(pairs, partial(away_and_back, binary, ours), partial(away_and_back, binary, other))


def terminate(node: Full, number: int) -> None:
    url = f"http://127.0.0.1:{node.http}/api/v1/namespaces/default/workflows/{NAME[1]}-{number}/terminate"
    urllib.request.urlopen(urllib.request.Request(url, b"{}", {"Content-Type": "application/json"})).close()


def minute(nodes: list[Full], numbers: Iterator[int]) -> tuple[dict, ...]:
    """Both run at once: they are idle for most of it."""
    before, end = [exact_cpu_seconds(node.pids) for node in nodes], time.monotonic() + MINUTE_SECONDS
    while time.monotonic() < end:
        number = next(numbers)
        for node in nodes:
            terminate(node, number)
        time.sleep(1 / ENDED_EACH_SECOND)
    return tuple({"s of CPU": exact_cpu_seconds(node.pids) - seconds} for node, seconds in zip(nodes, before))


def ended(binary: str, pairs: int, sides: list[Side]) -> list[tuple[dict, dict]]:
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="perpetuo-losses-"))
        stores = {tasks: fill(sides[1][0], f"{folder}/{tasks}", tasks, 1_000) for tasks in {tasks for _, tasks in sides}}
        copies = [(new_copy(server), stack.enter_context(copy_of(stores[tasks]))) for server, tasks in sides]
        nodes = [stack.enter_context(Full(server, data, 0, *SHARDS)) for server, data in copies]
        settle([node.process.pid for node in nodes])
        numbers = itertools.count()
        # No row is read again in the first one.
        return [minute(nodes, numbers) for _ in range(1 + pairs)][1:]


def main() -> None:
    rows = {"node": lost_node, "ended": ended}
    binary, pairs, before, chosen = command_line(__doc__, list(rows))
    name, other = ("before", (before, TASKS)) if before else ("a quarter", (binary, TASKS // 4))
    for row in chosen:
        tell(rows[row](binary, pairs, [(binary, TASKS), other]), row, name)


if __name__ == "__main__":
    main()
