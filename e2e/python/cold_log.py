"""A log that the page cache does not keep, as where the store has outgrown the memory: its files are dropped once a second.

    python3 e2e/python/cold_log.py BINARY [PAIRS [BEFORE [ROW]...]]

New nodes take turns with those whose log stays in the cache; or with those of the build BEFORE, whose log does not.
The disk under `TMPDIR` counts for more than anything else.
"""

import contextlib
from functools import partial

from cold import dropping
from loads import OF_GOALS, WINDOW, bench, new_nodes
from processes import io_count
from turns import FIGURES, command_line, take_turns, tell

ROWS = {name: load for name, (nodes, load) in OF_GOALS.items() if nodes == 1}


def run(binary: str, load: list[str], server: str, is_cold: bool) -> dict:
    with new_nodes(server, 1) as node, dropping(node.data, "wal/*") if is_cold else contextlib.nullcontext():
        report = bench(binary, node, [*load, "--verify-max", "0", *WINDOW])
        return {**report, "read": io_count(node.pids[0], "read_bytes")}


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    name, other = ("before", (before, True)) if before else ("cached", (binary, False))
    for row in rows:
        runs = take_turns(pairs, partial(run, binary, ROWS[row], binary, True), partial(run, binary, ROWS[row], *other))
        tell(runs, row, name, FIGURES)
        ours, theirs = ([report["read"] // 1000 for report in side] for side in zip(*runs))
        print(f"{row}  KB read from the device {ours}  {name} {theirs}", flush=True)


main()
