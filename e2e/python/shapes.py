"""What a step of a workflow costs the server under the official SDK for Go with its defaults, gzip among them.

    python3 e2e/python/shapes.py BINARY PAIRS LOAD [BEFORE [ROW ...]]

LOAD is `e2e/go/shapes`, compiled. Large workflows are compared with as many steps in small ones; or BINARY with the build BEFORE.
"""

import pathlib
import subprocess
import sys
import time
from functools import partial

from copies import new_copy
from loads import new_node
from turns import chosen, take_turns, tell

SMALL = 100
# A run may have 2,000 of most things.
LARGE = {"size": 1900, "steps": 3800, "in-flight": 2}
SHAPES = ("activities", "signals", "updates", "activities-at-once", "timers-at-once", "signals-at-once", "children-at-once", "children-ended")
GROWING = {shape: LARGE | {"shape": shape} for shape in SHAPES}
ROWS = GROWING | {
    "one activity": {"shape": "activities", "steps": 3000, "in-flight": 100},
    "texts": {"shape": "texts", "steps": 300, "in-flight": 4},
    "ciphertexts": {"shape": "ciphertexts", "steps": 300, "in-flight": 4},
}
MS_PER_TICK = 10
QUIET_SECONDS = 0.5


def cpu_ms_once_quiet(pid: int) -> int:
    """Some work goes on when the client has its result."""
    ticks = -2
    while True:
        before, ticks = ticks, sum(map(int, pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")")[-1].split()[11:13]))
        if ticks - before <= 1:
            return ticks * MS_PER_TICK
        time.sleep(QUIET_SECONDS)


def run(binary: str, load: str, flags: dict) -> dict:
    with new_node(new_copy(binary)) as node:
        before = cpu_ms_once_quiet(node.pids[0])
        steps = subprocess.check_output([load, "-address", node.address, *(f"-{name}={value}" for name, value in flags.items())])
        return {"cpu": (cpu_ms_once_quiet(node.pids[0]) - before) / int(steps)}


def main() -> None:
    if len(sys.argv) < 4 or not sys.argv[2].isdigit():
        sys.exit(__doc__)
    binary, pairs, load, *rest = sys.argv[1:]
    for row in chosen(list(ROWS), rest[1:]) if rest else GROWING:
        other = partial(run, rest[0], load, ROWS[row]) if rest else partial(run, binary, load, ROWS[row] | {"size": SMALL})
        runs = take_turns(int(pairs), partial(run, binary, load, ROWS[row]), other)
        tell(runs, row, "before" if rest else "small", {"server CPU, ms each": lambda report: report["cpu"]})


main()
