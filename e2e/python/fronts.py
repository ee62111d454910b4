"""What a new leader reads to find its first wake-ups in a large store, of which the page cache has nothing.

    python3 e2e/python/fronts.py BINARY [PAIRS [BEFORE [ROW]...]]

A node is filled, and started again and again. It takes turns with the build BEFORE on the same files, or else with itself on a copy
whose files know nothing of their timelines. Needs 10 GB of disk.

sleeping    six million workflows wait for a timer
removed     of three million closed ones retention has removed every second (`faketime`)
"""

import glob
import os
import tempfile
import time
from functools import partial

from aging import DAY_SECONDS, Full, clock_put_forward, exactly
from cold import drop
from copies import copy_of
from memory import fill
from processes import exact_cpu_seconds, io_count, reads, settle
from turns import command_line, take_turns, tell

SLEEPING = 6_000_000
CLOSED = 3_000_000
# So many in a row have the same retention.
BUNCH = 50_000


def sleeping(binary: str, data: str) -> list[str]:
    fill(binary, data, "small", SLEEPING)
    return []


def removed(binary: str, data: str) -> list[str]:
    """Says what has to be put before a node for its clock."""
    with Full(binary, data, 0) as node:
        for bunch in range(CLOSED // BUNCH):
            node.set_retention((30 if bunch % 2 else 1) * DAY_SECONDS)
            node.bench([*exactly(BUNCH, "activities"), "--activities", "0", "--verify-max", "0"])
        node.restart(*(later := clock_put_forward(2 * DAY_SECONDS)))
        while node.executions() > CLOSED // 2 + BUNCH // 10:
            time.sleep(1)
        node.settle("removed")
    return later


ROWS = {"sleeping": sleeping, "removed": removed}


def start(server: str, data: str, around: list[str]) -> dict:
    node = Full(server, data, 0)
    node.around = around
    # What is not written yet cannot be dropped.
    os.sync()
    drop(data, "*/*")
    with node:
        settle(node.pids)
        pid = node.process.pid
        return {"reads until it is quiet": reads(pid), "MB from the device": io_count(pid, "read_bytes") / 1e6, "CPU s": exact_cpu_seconds(node.pids)}


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        with tempfile.TemporaryDirectory(prefix="perpetuo-fronts-") as folder:
            around = ROWS[row](binary, data := f"{folder}/data")
            start(binary, data, around)
            with copy_of(data) as copy:
                # The next start makes them again, from the indexes.
                for outline in glob.glob(f"{copy}/state/*.outline"):
                    os.remove(outline)
                theirs = partial(start, before or binary, copy, around)
                theirs()
                tell(take_turns(pairs, partial(start, binary, data, around), theirs), row, "before" if before else "without")


if __name__ == "__main__":
    main()
