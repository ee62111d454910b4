"""What a change is worth in CPU and memory: the same load for two builds of the server.

    python3 e2e/python/builds.py BEFORE AFTER PAIRS [--nodes N] [ARGUMENTS OF perpetuo bench]

On a shared machine one second differs from the next by more than most changes are worth. So both run during the same time, each with a new
server and its load, and have the machine in turns of a fraction of a second while the other is stopped. Equal builds come out within a few
per cent. Latencies mean nothing then, and neither does `--rate`. The load of both is made by AFTER.
"""

import sys

from loads import in_short_turns, let_leaders_spread, new_nodes
from turns import OF_SHORT_TURNS, tell

TOLD = OF_SHORT_TURNS | {"MB": lambda report: report["server_resident_bytes"] / 1e6}


def run(after: str, before: str, nodes: int, load: list[str]) -> tuple[dict, ...]:
    with new_nodes(after, nodes) as one, new_nodes(before, nodes) as other:
        let_leaders_spread(nodes)
        return in_short_turns(after, (one, other), load)


def main() -> None:
    if len(sys.argv) < 4 or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    before, after, pairs, *load = sys.argv[1:]
    nodes, load = (int(load[1]), load[2:]) if load[:1] == ["--nodes"] else (1, load)
    tell([run(after, before, nodes, load) for _ in range(int(pairs))], "after", "before", TOLD)


main()
