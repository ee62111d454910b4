"""What each kind of load costs, beside what as many bare calls in flight cost on the same machine, in runs that take turns.

    python3 e2e/python/goals.py BINARY [PAIRS [PART OF A ROW'S NAME]]

Each run has new servers on this disk; load and worker share the machine with them.
"""

import os
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial, reduce
from statistics import median

from loads import WINDOW, on_new_nodes
from turns import take_turns

BARE = ["--scenario", "calls", "--warmup", "500ms", "--duration", "2s"]
# A workflow with an activity takes eight calls: it is started and its end waited for, and each of its three tasks is polled and answered.
CALLS = 8
# The number of nodes, the load, and the bare calls it is compared with.
ROWS = {
    "1 node, 1 activity, 400 in flight": (1, ["-c", "400"], ["-c", "400"]),
    "1 node, 10 activities, 50 in flight": (1, ["-c", "50", "--activities", "10"], ["-c", "50"]),
    "1 node, 1 activity, 500 a second": (1, ["-c", "400", "--rate", "500"], ["-c", "400", "--rate", str(500 * CALLS)]),
    "1 node, one at a time": (1, ["-c", "1"], ["-c", "1"]),
    "1 node, timers, 4,000 in flight": (1, ["-c", "4000", "--scenario", "timers"], ["-c", "4000"]),
    "3 nodes, 1 activity, 400 in flight": (3, ["-c", "400"], ["-c", "400"]),
    "3 nodes, one at a time": (3, ["-c", "1"], ["-c", "1"]),
}


def bare_sync() -> tuple[float, float]:
    """Milliseconds of CPU and of waiting for a small write that is synced, in a file that has its size already, like the log."""
    count, record = 2_000, b"x" * 500
    with tempfile.TemporaryFile(buffering=0) as file:
        file.write(bytes(count * len(record)))
        os.fsync(file.fileno())
        cpu, begun = time.process_time(), time.monotonic()
        for number in range(count):
            os.pwrite(file.fileno(), record, number * len(record))
            os.fdatasync(file.fileno())
        return (time.process_time() - cpu) / count * 1e3, (time.monotonic() - begun) / count * 1e3


def median_of(*path: str) -> Callable[[list[dict]], float]:
    """Of a figure that is this deep in each report."""
    return lambda reports: median(reduce(dict.__getitem__, path, report) for report in reports)


# Of the load, and of the bare calls; timers say more than others.
FIGURES = {
    "CPU ms": (0, median_of("server_cpu_ms_each")),
    "a second": (0, median_of("per_second")),
    "p50 ms": (0, median_of("latency_ms", "p50")),
    "p99 ms": (0, median_of("latency_ms", "p99")),
    "MB": (0, lambda reports: median_of("server_resident_bytes")(reports) / 1e6),
    "load CPU ms": (0, median_of("bench_cpu_ms_each")),
    "call CPU ms": (1, median_of("server_cpu_ms_each")),
    "call p50 ms": (1, median_of("latency_ms", "p50")),
}
TIMERS = {"dated late p99 ms": median_of("timer_fired_late_ms", "p99"), "seen late p99 ms": median_of("timer_seen_late_ms", "p99")}


def main() -> None:
    binary = sys.argv[1]
    pairs = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    wanted = sys.argv[3] if len(sys.argv) > 3 else ""
    cpu, took = map(median, zip(*(bare_sync() for _ in range(pairs))))
    print(f"a bare sync takes {took:.3f} ms, and {cpu:.3f} ms of CPU")
    print(f"{'':36}", *(f"{name:>11}" for name in FIGURES), "  as much as so many calls")
    for name, (nodes, load, calls) in ROWS.items():
        if wanted not in name:
            continue
        work = partial(on_new_nodes, binary, nodes, [*WINDOW, "--verify-max", "0", *load])
        runs = take_turns(pairs, work, partial(on_new_nodes, binary, nodes, [*BARE, *calls]))
        sides = [list(side) for side in zip(*runs)]
        ratios = sorted(one["server_cpu_ms_each"] / other["server_cpu_ms_each"] for one, other in runs)
        figures = (f"{figure(sides[side]):11.3f}" for side, figure in FIGURES.values())
        print(f"{name:36}", *figures, f"  {median(ratios):.1f} ({ratios[0]:.1f} to {ratios[-1]:.1f})", flush=True)
        if "timer_fired_late_ms" in sides[0][0]:
            print("  ", ", ".join(f"{name} {figure(sides[0]):.1f}" for name, figure in TIMERS.items()), flush=True)


main()
