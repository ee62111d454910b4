"""What the 64 shards cost that a cluster has by default, beside the few of `start-dev` and `cluster dev`.

    python3 e2e/python/shards.py BINARY PAIRS [BEFORE [ROW ...]]

With BEFORE, both builds have 64 shards. All on new nodes; in short turns, unless a rate or the latency counts.
"""

import contextlib
import sys
from collections.abc import Iterator
from functools import partial

from loads import WINDOW, bench, in_short_turns, let_leaders_spread, new_nodes, on_new_nodes
from turns import FIGURES, OF_SHORT_TURNS, chosen, compare, take_turns, tell

MANY = ("--shards", "64")
# The number of nodes, and what `bench` is told.
ROWS = {
    "400 in flight": (1, ["-c", "400"]),
    "2,000 in flight": (1, ["-c", "2000"]),
    "50 in flight": (1, ["-c", "50"]),
    "3 nodes, 400 in flight": (3, ["-c", "400"]),
    "3 nodes, 10 in flight": (3, ["-c", "10"]),
}
# One cluster gets these one after the other.
LIGHT = {"3 nodes, 20 a second": ["--rate", "20"], "3 nodes, 100 a second": ["--rate", "100"], "3 nodes, one at a time": ["-c", "1"]}
# Of one node, in long turns. The rates keep it busy; the higher one overloads a machine that is slower than those of our tables.
LATENCIES = {
    "500 a second": ["-c", "400", "--rate", "500"],
    "2,000 a second, 16 polls": ["-c", "400", "--rate", "2000", "--pollers", "16"],
    "in long turns, 400 in flight": ["-c", "400"],
}
# Each is a read for which the leader of its shard proves that it leads.
READS = {"3 nodes, histories": 50, "3 nodes, one history at a time": 1}
STORED = "2000"
TOLD = OF_SHORT_TURNS | {
    "MB": lambda report: report["server_resident_bytes"] / 1e6,
    "KB written each": lambda report: report["server_written_bytes_each"] / 1e3,
}


@contextlib.contextmanager
def both_sides(binary: str, before: str | None, nodes: int) -> Iterator[tuple]:
    with new_nodes(binary, nodes, *MANY) as one, new_nodes(before or binary, nodes, *(MANY if before else ())) as other:
        let_leaders_spread(nodes)
        yield one, other


def run(binary: str, before: str | None, nodes: int, load: list[str]) -> tuple[dict, ...]:
    with both_sides(binary, before, nodes) as sides:
        return in_short_turns(binary, sides, [*load, "--verify-max", "100", *WINDOW])


def run_reads(binary: str, before: str | None, in_flight: int) -> tuple[dict, ...]:
    with both_sides(binary, before, 3) as sides:
        for servers in sides:
            bench(binary, servers, ["--name", "read", "--count", STORED, "-c", "50", "--warmup", "0s", "--verify-max", "100"])
        return in_short_turns(binary, sides, ["-c", str(in_flight), "--name", "read", "--workflows", STORED, "--scenario", "histories", *WINDOW])


def run_light(binary: str, rows: list[str], server: str, options: tuple[str, ...]) -> dict[str, dict]:
    with new_nodes(server, 3, *options) as cluster:
        let_leaders_spread(3)
        return {row: bench(binary, cluster, [*LIGHT[row], "--verify-max", "100", *WINDOW]) for row in rows}


def main() -> None:
    if len(sys.argv) < 3 or not sys.argv[2].isdigit():
        sys.exit(__doc__)
    binary, pairs, *rest = sys.argv[1:]
    before = rest[0] if rest else None
    name, wanted = "before" if before else "few shards", chosen([*ROWS, *READS, *LATENCIES, *LIGHT], rest[1:])
    for row in (row for row in wanted if row in ROWS):
        tell([run(binary, before, *ROWS[row]) for _ in range(int(pairs))], row, name, TOLD)
    for row in (row for row in wanted if row in READS):
        tell([run_reads(binary, before, READS[row]) for _ in range(int(pairs))], row, name, OF_SHORT_TURNS)
    for row in (row for row in wanted if row in LATENCIES):
        turn = partial(on_new_nodes, binary, 1, [*LATENCIES[row], "--verify-max", "100", *WINDOW])
        compare(int(pairs), row, partial(turn, binary, MANY), name, partial(turn, before or binary, MANY if before else ()))
    if rows := [row for row in wanted if row in LIGHT]:
        light = partial(run_light, binary, rows)
        runs = take_turns(int(pairs), partial(light, binary, MANY), partial(light, before or binary, MANY if before else ()))
        for row in rows:
            tell([(ours[row], theirs[row]) for ours, theirs in runs], row, name, FIGURES)


main()
