"""The same loads for this server and for others, in runs that take turns on one machine: workflows with activities.

    python3 e2e/python/peers.py BINARY [PAIRS [restate|temporal [NAME OF A ROW, OR A PART OF IT]...]]

The others are Restate, which npm has (`PEER_VERSION` chooses another than the usual one), and the development server of Temporal, if
`temporal` is on the path. All keep their data on this disk; each run has new servers, and a load and a worker of the
same kind beside them. The others have their defaults; ours has the few shards of `start-dev` and `cluster dev`, or the 64 of `server run`. Needs cargo.
"""

import shutil
import sys
import tempfile
from functools import partial
from typing import NamedTuple

from loads import SECONDS, WINDOW, on_new_node, on_new_nodes
from restate import VERSION, Restate
from turns import WITH_LOAD, chosen, compare, take_turns, tell


class Load(NamedTuple):
    in_flight: int
    nodes: int = 1
    activities: int = 1
    rate: int | None = None
    # Of our servers.
    options: tuple[str, ...] = ()
    # Of our worker, which has no more tasks of a kind at once. That of Restate has no limit.
    pollers: int | None = None

    def arguments(self) -> list[str]:
        rate = ["--rate", str(self.rate)] if self.rate else []
        pollers = ["--pollers", str(self.pollers)] if self.pollers else []
        return ["-c", str(self.in_flight), "--activities", str(self.activities), "--verify-max", "0", *rate, *pollers, *WINDOW]


LOADS = {
    "400 in flight": Load(400),
    "50 in flight": Load(50),
    "10 activities, 50 in flight": Load(50, activities=10),
    "500 a second": Load(400, rate=500),
    "one at a time": Load(1),
    "3 nodes, 400 in flight": Load(400, nodes=3),
    "3 nodes, one at a time": Load(1, nodes=3),
    "64 shards, 400 in flight": Load(400, options=("--shards", "64")),
    "64 shards, 3 nodes, 400 in flight": Load(400, nodes=3, options=("--shards", "64")),
    "64 shards, 400 polls": Load(400, options=("--shards", "64"), pollers=400),
    "64 shards, 3 nodes, 400 polls": Load(400, nodes=3, options=("--shards", "64"), pollers=400),
}
# It is one node, and would not get through the others within a window.
OF_OFFICIAL = ("50 in flight", "one at a time")


def main() -> None:
    binary = sys.argv[1]
    pairs = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    official = shutil.which("temporal")
    wanted = sys.argv[3:4] or ["restate", *["temporal"] * bool(official)]
    if unknown := set(wanted) - {"restate", "temporal"}:
        sys.exit(f"there is no peer {', '.join(unknown)}: restate or temporal")
    if "temporal" in wanted and not official:
        sys.exit("`temporal`, the official CLI, is not on the path")
    rows = chosen(list(LOADS), sys.argv[4:])

    def ours(load: Load) -> dict:
        return on_new_nodes(binary, load.nodes, load.arguments(), options=load.options)

    # One peer after the other, so that each has one table.
    if "restate" in wanted:
        with tempfile.TemporaryDirectory(prefix="peers-") as folder:
            restate = Restate(folder)
            for name in rows:
                load = LOADS[name]
                theirs = partial(restate.run, load.nodes, load.in_flight, load.activities, SECONDS, load.rate)
                tell(take_turns(pairs, partial(ours, load), theirs), name, f"Restate {VERSION}", WITH_LOAD)
    if "temporal" in wanted:
        for name in (name for name in rows if name in OF_OFFICIAL):
            load = LOADS[name]
            theirs = partial(on_new_node, binary, load.arguments(), server=official, options=("--log-level", "never"))
            compare(pairs, name, partial(ours, load), "Temporal", theirs)


main()
