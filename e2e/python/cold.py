"""A store that is larger than the memory: the files of the state are dropped from the page cache once a second.

    python3 e2e/python/cold.py BINARY [PAIRS [BEFORE]]

It takes turns with the same store whose files stay in the cache; or with one of the build BEFORE, whose files do not. Told are 500 new workflows a second

read      while 400 old histories a second are read by chance
removed   while retention removes the old ones as fast as they came (`faketime`)
overdue   while all old ones are past retention

The disk under `TMPDIR` counts for more than anything else.
"""

import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from functools import partial

from aging import DAY_SECONDS, NAME, Full, clock_put_forward, exactly
from copies import new_copy
from loads import bench_command
from turns import FIGURES, take_turns, tell

# Several times what the store's own cache of blocks holds.
WORKFLOWS = 200_000
# Or the kernel soon has all of so small a store again. Some of what was read ahead goes, too, which a lack of memory would keep.
DROP_SECONDS = 1
# As in a cluster by default: who reads holds up a whole shard.
SHARDS = ("--shards", "64")
# That of `start-dev`.
RETENTION_SECONDS = DAY_SECONDS
WARMUP_SECONDS = 1
SECONDS = 6
WINDOW = ["--warmup", f"{WARMUP_SECONDS}s", "--duration", f"{SECONDS}s"]
RATE = 500
NEW = ["--rate", str(RATE), "-c", "2000", "--verify-max", "0", *WINDOW]
OLD = ["--scenario", "histories", "--rate", "400", "-c", "1000", "--workflows", str(WORKFLOWS), *NAME, *WINDOW]
TOLD = {**FIGURES, "old ones per second": lambda report: report["old"]}


class Store:
    """What a build has left, of which each run gets a copy."""

    def __init__(self, binary: str, data: str) -> None:
        self.binary, self.data, self.begun = binary, data, time.time()
        with Full(binary, data, 0, *SHARDS) as node:
            node.fill("filled", WORKFLOWS, [*exactly(WORKFLOWS, "activities"), *NAME, "--verify-max", "0"])


def drop(data: str, files: str) -> None:
    """From the page cache."""
    for path in pathlib.Path(data).glob(files):
        # Files come and go meanwhile.
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextlib.contextmanager
def dropping(data: str, files: str = "state/*.sst") -> Iterator[None]:
    over = threading.Event()

    def drop_again_and_again() -> None:
        while not over.is_set():
            drop(data, files)
            over.wait(DROP_SECONDS)

    thread = threading.Thread(target=drop_again_and_again)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def beside_reads(node: Full) -> dict:
    with subprocess.Popen(bench_command(node.binary, node, OLD), stdout=subprocess.PIPE) as old:
        return {**node.bench(NEW), "old": json.load(old.stdout)["per_second"]}


def beside_removals(node: Full) -> dict:
    before, begun = node.executions(), time.monotonic()
    report = node.bench(NEW)
    left, seconds = node.executions(), time.monotonic() - begun
    return {**report, "old": (before + RATE * (WARMUP_SECONDS + SECONDS) - left) / seconds}


def run(row: str, store: Store, is_cold: bool) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-cold-") as folder:
        node = Full(new_copy(store.binary), shutil.copytree(store.data, f"{folder}/data"), 0, *SHARDS)
        # What is not written yet cannot be dropped.
        os.sync()
        if row != "read":
            node.around = clock_put_forward(RETENTION_SECONDS + (store.begun - time.time() if row == "removed" else 0))
        with node:
            node.probe()
            if row == "read":
                node.settle("started")
            with dropping(node.data) if is_cold else contextlib.nullcontext():
                return beside_reads(node) if row == "read" else beside_removals(node)


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    binary, pairs, before = sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 5, sys.argv[3:4]
    with tempfile.TemporaryDirectory(prefix="perpetuo-cold-") as folder:
        ours = Store(binary, f"{folder}/ours")
        name, other = ("before", (Store(*before, f"{folder}/before"), True)) if before else ("cached", (ours, False))
        for row in ("read", "removed", "overdue"):
            tell(take_turns(pairs, partial(run, row, ours, True), partial(run, row, *other)), row, name, TOLD)


if __name__ == "__main__":
    main()
