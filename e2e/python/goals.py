"""What each kind of load costs, beside what it costs the floor (`crates/floor`) on the same machine, in runs that take turns.

    FLOOR=PROGRAM python3 e2e/python/goals.py BINARY [PAIRS [PART OF A ROW'S NAME]]

Each run has new servers on this disk; load and worker share the machine with them. `cargo xtask bench limits` builds both programs.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
from functools import partial
from statistics import median
from types import SimpleNamespace

from loads import WINDOW, bench, on_new_node, on_new_nodes
from servers import free_port, wait_for_port
from turns import FIGURES, take_turns, tell

EACH = [*WINDOW, "--verify-max", "0"]
# The number of nodes, and the load.
ROWS = {
    "400 in flight": (1, ["-c", "400"]),
    "10 activities, 50 in flight": (1, ["-c", "50", "--activities", "10"]),
    "500 a second": (1, ["-c", "400", "--rate", "500"]),
    "one at a time": (1, ["-c", "1"]),
    "3 nodes, 400 in flight": (3, ["-c", "400"]),
    "3 nodes, one at a time": (3, ["-c", "1"]),
}
# The floor has none.
TIMERS = "timers, 4,000 in flight"


def on_floor(binary: str, nodes: int, load: list[str]) -> dict:
    """The last one leads, and takes all calls."""
    with tempfile.TemporaryDirectory(prefix="perpetuo-floor-") as folder, contextlib.ExitStack() as stack:
        addresses, pids = [], []
        for number in range(1, nodes + 1):
            port = free_port()
            role = addresses if number == nodes else ["--follow"]
            process = stack.enter_context(subprocess.Popen([os.environ["FLOOR"], f"127.0.0.1:{port}", f"{folder}/{number}", *role]))
            stack.callback(process.kill)
            wait_for_port(port, process)
            addresses.append(f"127.0.0.1:{port}")
            pids.append(process.pid)
        return bench(binary, SimpleNamespace(addresses=addresses[-1:], pids=pids), load)


def main() -> None:
    if len(sys.argv) < 2 or "FLOOR" not in os.environ:
        sys.exit(__doc__)
    binary = sys.argv[1]
    pairs = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    wanted = sys.argv[3] if len(sys.argv) > 3 else ""
    for name, (nodes, load) in ROWS.items():
        if wanted in name:
            runs = take_turns(pairs, *(partial(on, binary, nodes, [*EACH, *load]) for on in (on_new_nodes, on_floor)))
            tell(runs, name, "floor", FIGURES | {"load CPU, ms each": lambda report: report["bench_cpu_ms_each"]})
    if wanted in TIMERS:
        reports = [on_new_node(binary, [*EACH, "-c", "4000", "--scenario", "timers"]) for _ in range(pairs)]
        dated, seen = (median(report[f"timer_{how}_late_ms"]["p99"] for report in reports) for how in ("fired", "seen"))
        print(f"{TIMERS}  late, p99: dated {dated:.1f} ms, seen by the worker {seen:.1f} ms")


main()
