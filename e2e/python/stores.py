"""What a change is worth once there are files: two builds are filled side by side, and then killed, started and used in turns.

    python3 e2e/python/stores.py BEFORE AFTER PAIRS [closed|open [WORKFLOWS [ARGUMENTS OF start-dev]]]

The workflows are done, or wait for a worker. Merges are rare and long, so that no window of a load shows them: their CPU is that of the
engine's thread over the whole filling.
"""

import sys
import tempfile
from functools import partial

from aging import FEW, NAME, WORK, Full, exactly, histories, left_open
from copies import new_copy
from loads import WINDOW, in_short_turns
from processes import cpu_seconds, resident_bytes, thread_seconds
from turns import OF_SHORT_TURNS, take_turns, tell

# Enough for merges, and for a log that has found its length.
WORKFLOWS = 400_000
FILLINGS = {"closed": lambda count: [*exactly(count, "activities"), *NAME], "open": left_open}


def restart(node: Full) -> dict:
    seconds = node.restart()
    # Or what it does after its start is in the way of the other's.
    node.settle("started")
    return {"s from a kill to work": seconds, "CPU s until quiet": cpu_seconds(node.pids), "MB then": resident_bytes(node.process.pid) / 1e6}


def fill(binary: str, nodes: tuple[Full, Full], kind: str, count: int) -> None:
    reports = in_short_turns(binary, nodes, [*FILLINGS[kind](count), "--verify-max", "100"])
    for name, node, report in zip(("after", "before"), nodes, reports):
        node.settle(name)
        cpu, written = report["server_cpu_ms_each"], report["server_written_bytes_each"] / 1e3
        merging = thread_seconds(node.process.pid, "state-files")
        print(f"{name}: {cpu:.3f} ms of CPU and {written:.1f} KB written each, {merging:.2f} s for merges in all")
        node.tell_memory(name)
        node.tell_disk(name, count)


def use(binary: str, nodes: tuple[Full, Full], kind: str, count: int, pairs: int) -> None:
    restarts = take_turns(pairs, *(partial(restart, node) for node in nodes))
    tell(restarts, "a start", "before", {figure: lambda report, figure=figure: report[figure] for figure in restarts[0][0]})
    loads = {"histories by chance": histories(count), "new workflows": [*WORK, *WINDOW]}
    if kind == "open" and count >= pairs * FEW:
        loads["tasks are taken"] = [*exactly(FEW, "drain", 100), *NAME]
    for title, load in loads.items():
        tell([in_short_turns(binary, nodes, load) for _ in range(pairs)], title, "before", OF_SHORT_TURNS)


def main() -> None:
    if len(sys.argv) < 4 or not all(word.isdigit() for word in sys.argv[3:6:2]) or not set(sys.argv[4:5]) <= set(FILLINGS):
        sys.exit(__doc__)
    before, after, pairs, kind = sys.argv[1], sys.argv[2], int(sys.argv[3]), [*sys.argv[4:], "closed"][0]
    count, options = int(sys.argv[5]) if sys.argv[5:] else WORKFLOWS, sys.argv[6:]
    with tempfile.TemporaryDirectory(prefix="perpetuo-stores-") as folder:
        new = lambda name, binary: Full(new_copy(binary), f"{folder}/{name}", pairs, *options)
        with new("after", after) as one, new("before", before) as other:
            fill(after, (one, other), kind, count)
            use(after, (one, other), kind, count, pairs)


main()
