"""What a change is worth for runs that are in files only: two builds take short turns on copies of one store.

    python3 e2e/python/old_runs.py BEFORE AFTER PAIRS

BEFORE fills it with workflows that wait for a worker, so many that the filters of the largest files are not in memory. Two stores that were
filled side by side, as by `stores.py`, can differ by more than such a change is worth.
"""

import sys
import tempfile

from aging import FEW, NAME, exactly, histories, left_open
from copies import copy_of, new_copy
from loads import bench, in_short_turns
from processes import reads, settle
from servers import DevServer
from turns import OF_SHORT_TURNS, tell

WORKFLOWS = 2_000_000
LOADS = {"histories by chance": histories(WORKFLOWS), "tasks are taken": [*exactly(4 * FEW, "drain", 100), *NAME]}
TOLD = OF_SHORT_TURNS | {"reads each": lambda report: report["reads"]}


def turns(binary: str, nodes: tuple[DevServer, ...], load: list[str]) -> list[dict]:
    before = [reads(node.pids[0]) for node in nodes]
    reports = zip(in_short_turns(binary, nodes, load), nodes, before)
    return [report | {"reads": (reads(node.pids[0]) - first) / report["completed"]} for report, node, first in reports]


def pair(after: str, before: str, store: str) -> list[list[dict]]:
    """For each load."""
    with copy_of(store) as one, copy_of(store) as other:
        with DevServer(new_copy(after), data=one) as new, DevServer(new_copy(before), data=other) as old:
            settle(new.pids + old.pids)
            return [turns(after, (new, old), load) for load in LOADS.values()]


def main() -> None:
    if len(sys.argv) != 4 or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    before, after, pairs = sys.argv[1:]
    with tempfile.TemporaryDirectory(prefix="perpetuo-old-runs-") as store:
        with DevServer(before, data=store) as node:
            bench(before, node, left_open(WORKFLOWS))
            settle(node.pids)
        for title, runs in zip(LOADS, zip(*(pair(after, before, store) for _ in range(int(pairs))))):
            tell(runs, title, "before", TOLD)


main()
