"""What a signal with its task, and a page of history, cost workflows with 49,000 events that are in no cache of their node.

    python3 e2e/python/long_histories.py BINARY PAIRS LOAD [BEFORE]

LOAD is `e2e/go/entities`, compiled. They take turns with workflows of 500 events on the same node, or with themselves under the build BEFORE,
which has filled a store of its own. While they grow the node removes others, like one that is older than its retention.
"""

import sys
import tempfile
import time
from functools import partial

from aging import NAME, Full, exactly
from copies import copy_of, new_copy
from entities import LAST_WAKE_UP_SECONDS, SHARDS, drive
from loads import bench
from processes import reads, settle
from turns import FIGURES, take_turns, tell

WORKFLOWS = 100
# A step has four more events.
MARKERS = 6
STEPS = {"long": 4_900, "short": 50, "warm": 50}
ROUNDS = 7
# Of each round but the last. They have to be in files before they are removed.
REMOVED = 5_000
RETENTION_SECONDS = 45
# Five times what the cache of blocks holds. A start leaves some blocks of each cell there, and here each workflow has a cell of its own.
BALLAST_WORKFLOWS = 8
BALLAST = [*exactly(40 * BALLAST_WORKFLOWS, "signals", 1), "--signals-per-workflow", "40", "--input-bytes", "500000", *NAME, "--verify-max", "0"]
READ_BALLAST = [*exactly(4 * BALLAST_WORKFLOWS, "histories", 1), "--workflows", str(BALLAST_WORKFLOWS), *NAME]
ROWS = {"signal and task": "signals", "oldest page": "oldest", "newest page": "newest"}
TOLD = {name: FIGURES[name] for name in ("server CPU, ms each", "p50 ms")} | {"reads each": lambda report: report["reads"]}


def grow(load: str, node: Full, name: str, steps: int) -> None:
    drive(load, node, "signals", WORKFLOWS, WORKFLOWS * steps, name=name, markers=MARKERS)


def fill(binary: str, load: str, data: str) -> str:
    with Full(binary, data, 0, *SHARDS, "--dynamic-config-value", 'system.namespaceMinRetentionLocal="1s"') as node:
        settle(node.pids)
        node.bench(BALLAST)
        node.set_retention(RETENTION_SECONDS)
        drive(load, node, "starts", WORKFLOWS, WORKFLOWS, name="long")
        for left in reversed(range(ROUNDS)):
            if left:
                node.bench([*exactly(REMOVED, "activities"), "--verify-max", "0"])
            grow(load, node, "long", STEPS["long"] // ROUNDS)
        # The short ones last: so they are in one small file, where they cost least.
        for name in ("short", "warm"):
            drive(load, node, "starts", WORKFLOWS, WORKFLOWS, name=name)
            grow(load, node, name, STEPS[name])
        time.sleep(LAST_WAKE_UP_SECONDS)
        deadline = time.monotonic() + 2 * RETENTION_SECONDS
        while (left := node.executions()) > len(STEPS) * WORKFLOWS + BALLAST_WORKFLOWS:
            assert time.monotonic() < deadline, f"{left:,} executions are left"
            time.sleep(1)
        settle(node.pids)
    return data


def on_copy(binary: str, load: str, of: str, server: str, data: str, names: list[str]) -> dict[str, dict]:
    """Each workflow of those names has one step, one at a time."""
    with copy_of(data) as copy, Full(new_copy(server), copy, 0, *SHARDS) as node:
        settle(node.pids)
        bench(binary, node, READ_BALLAST)
        settle(node.pids)
        reports = {}
        for name in ("warm", *names):
            before = reads(node.process.pid)
            reports[name] = drive(load, node, of, WORKFLOWS, WORKFLOWS, in_flight=1, name=name, markers=MARKERS)
            reports[name]["reads"] = (reads(node.process.pid) - before) / WORKFLOWS
        return reports


def measure(binary: str, pairs: int, load: str, data: str, before: tuple[str, str] | None) -> None:
    """`before` is a build and its store."""
    for title, of in ROWS.items():
        run = partial(on_copy, binary, load, of)
        if before:
            runs = take_turns(pairs, partial(run, binary, data, ["long"]), partial(run, *before, ["long"]))
            tell([(ours["long"], theirs["long"]) for ours, theirs in runs], title, "before", TOLD)
        else:
            runs = [run(binary, data, ["long", "short"][:: -1 if pair % 2 else 1]) for pair in range(pairs)]
            tell([(both["long"], both["short"]) for both in runs], title, "500 events", TOLD)


def main() -> None:
    if len(sys.argv) < 4 or not sys.argv[2].isdigit():
        sys.exit(__doc__)
    binary, pairs, load, before = [*sys.argv[1:], None][:4]
    with tempfile.TemporaryDirectory(prefix="perpetuo-histories-") as folder:
        data = fill(binary, load, f"{folder}/ours")
        measure(binary, int(pairs), load, data, before and (before, fill(before, load, f"{folder}/other")))


if __name__ == "__main__":
    main()
