"""How long work stands still that was under way when a node with 64 shards was killed, if millions of tasks wait in other queues.

    python3 e2e/python/resumption.py BINARY [PAIRS [BEFORE [ROW]...]]

idle   2,000 workflows have a task when it is killed; told is the time from there until all are done
busy   the same while 400 new workflows are always in flight
taken  the longest queue is taken for half a minute from the start on; only with BEFORE

Each is a row with three million tasks in one queue, and with a million in each of seven more. That needs 6 GB of disk.
It takes turns with the build BEFORE on the same store, or else with a node that has no backlog.
"""

import contextlib
import subprocess
import tempfile
import time
from collections.abc import Iterator
from functools import partial

from aging import NAME, WORK, exactly, left_open
from copies import copy_of, new_copy
from loads import bench, bench_command
from processes import settle
from servers import DevServer
from turns import FIGURES, command_line, take_turns, tell

# What each store has more than the one before.
STORES = {
    "3,000,000": [left_open(3_000_000)],
    "10,000,000": [[*exactly(1_000_000, "start"), "--name", f"bench-0a1b2c3{number}", "--leave-open"] for number in range(7)],
}
UNDER_WAY = 2_000
OPTIONS = ("--headless", "--shards", "64")
LIVE = ["--name", "live"]
PATIENCE = "900s"
TAKING = ["--scenario", "drain", "-c", "100", *NAME, "--warmup", "0s", "--duration", "30s"]
OF_RESUMING = {"seconds": lambda report: report["seconds"]}
OF_TAKING = {"per second": FIGURES["per second"]}


def fill(binary: str, data: str, loads: list[list[str]]) -> str:
    with DevServer(binary, data=data, options=OPTIONS) as node:
        for load in loads:
            bench(binary, node, [*load, "--verify-max", "0"])
        settle(node.pids)
    return data


@contextlib.contextmanager
def beside(command: list[str]) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as load:
        try:
            yield
            assert load.poll() is None, "the load has ended too soon"
        finally:
            load.kill()


def resume(binary: str, server: str, store: str, is_busy: bool) -> dict:
    with copy_of(store) as data, DevServer(new_copy(server), data=data, options=OPTIONS) as node:
        bench(binary, node, [*exactly(UNDER_WAY, "start"), *LIVE, "--leave-open", "--verify-max", "0"])
        begun = time.monotonic()
        node.kill()
        node.start()
        with beside(bench_command(binary, node, [*WORK, "--duration", PATIENCE])) if is_busy else contextlib.nullcontext():
            bench(binary, node, [*exactly(UNDER_WAY, "drain", 100), *LIVE, "--timeout", PATIENCE])
            return {"seconds": time.monotonic() - begun}


def take(binary: str, server: str, store: str) -> dict:
    with copy_of(store) as data, DevServer(new_copy(server), data=data, options=OPTIONS) as node:
        return bench(binary, node, TAKING)


KINDS = {"idle": (partial(resume, is_busy=False), OF_RESUMING), "busy": (partial(resume, is_busy=True), OF_RESUMING), "taken": (take, OF_TAKING)}


def measure(binary: str, pairs: int, row: str, store: str, name: str, other: tuple[str, str]) -> None:
    """`other` is a build and a store."""
    run, figures = KINDS[row.split()[-1]]
    tell(take_turns(pairs, partial(run, binary, binary, store), partial(run, binary, *other)), row, name, figures)


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, [f"{size}, {kind}" for size in STORES for kind in KINDS])
    rows = [row for row in rows if before or not row.endswith("taken")]
    with tempfile.TemporaryDirectory(prefix="perpetuo-resumption-") as folder:
        store = f"{folder}/full"
        name, other = ("before", (before, store)) if before else ("no backlog", (binary, fill(binary, f"{folder}/empty", [])))
        for size, loads in STORES.items():
            if rows:
                fill(binary, store, loads)
            while rows and rows[0].startswith(size):
                measure(binary, pairs, rows.pop(0), store, name, other)


if __name__ == "__main__":
    main()
