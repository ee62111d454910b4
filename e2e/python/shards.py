"""What the 64 shards cost that a cluster has by default, beside the few of `start-dev` and `cluster dev`.

    python3 e2e/python/shards.py BINARY PAIRS [BEFORE [ROW ...]]

With BEFORE, both builds have 64 shards. All in short turns, on new nodes.
"""

import sys
import time

from copies import new_copy
from loads import SETTLING_SECONDS, WINDOW, in_short_turns, new_node
from servers import Cluster
from turns import OF_SHORT_TURNS, chosen, tell

MANY = ("--shards", "64")
# Nodes, and workflows in flight.
ROWS = {"400 in flight": (1, 400), "50 in flight": (1, 50), "3 nodes, 400 in flight": (3, 400), "3 nodes, 10 in flight": (3, 10)}
TOLD = OF_SHORT_TURNS | {"MB": lambda report: report["server_resident_bytes"] / 1e6}


def run(binary: str, before: str | None, nodes: int, in_flight: int) -> tuple[dict, ...]:
    def new(server: str, options: tuple[str, ...]):
        return new_node(new_copy(server), *options) if nodes == 1 else Cluster(new_copy(server), nodes, options=options)

    with new(binary, MANY) as one, new(before or binary, MANY if before else ()) as other:
        time.sleep(SETTLING_SECONDS if nodes > 1 else 0)
        return in_short_turns(binary, (one, other), ["-c", str(in_flight), "--verify-max", "100", *WINDOW])


def main() -> None:
    if len(sys.argv) < 3 or not sys.argv[2].isdigit():
        sys.exit(__doc__)
    binary, pairs, *rest = sys.argv[1:]
    before = rest[0] if rest else None
    for row in chosen(list(ROWS), rest[1:]):
        tell([run(binary, before, *ROWS[row]) for _ in range(int(pairs))], row, "before" if before else "few shards", TOLD)


main()
