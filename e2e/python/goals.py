"""What each kind of load costs beside another program on the same machine, in runs that take turns.

    python3 e2e/python/goals.py BINARY PAIRS OTHER [NAME OF A ROW, OR A PART OF IT]...

OTHER is the floor (`crates/floor`) if it is called so, or else another version of the server. Each run has new servers on this disk; load and
worker share the machine with them. `cargo xtask bench limits` and `cargo xtask bench origin` build the programs.
"""

import os
import sys
from functools import partial
from statistics import median

from loads import OF_GOALS, WINDOW, bench, on_new_node, on_new_nodes
from servers import Floor
from turns import WITH_LOAD, chosen, take_turns, tell

EACH = [*WINDOW, "--verify-max", "0"]
# Not compared: the floor has none.
TIMERS = "timers, 4,000 in flight"


def on_floor(binary: str, nodes: int, load: list[str], server: str) -> dict:
    with Floor(server, nodes) as floor:
        return bench(binary, floor, load)


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    binary, pairs, other = sys.argv[1], int(sys.argv[2]), sys.argv[3]
    wanted = chosen([*OF_GOALS, TIMERS], sys.argv[4:])
    is_floor = os.path.basename(other) == "floor"
    for name, (nodes, load) in OF_GOALS.items():
        if name in wanted:
            ours, theirs = (partial(on, binary, nodes, [*EACH, *load]) for on in (on_new_nodes, on_floor if is_floor else on_new_nodes))
            runs = take_turns(pairs, ours, partial(theirs, server=other))
            tell(runs, name, os.path.basename(other), WITH_LOAD)
    if is_floor and TIMERS in wanted:
        reports = [on_new_node(binary, [*EACH, "-c", "4000", "--scenario", "timers"]) for _ in range(pairs)]
        dated, seen = (median(report[f"timer_{how}_late_ms"]["p99"] for report in reports) for how in ("fired", "seen"))
        print(f"{TIMERS}  late, p99: dated {dated:.1f} ms, seen by the worker {seen:.1f} ms")


main()
