"""What a workflow costs when the worker has a poll for each that is in flight, beside the 64 of each kind that it has by default.

    python3 e2e/python/polls.py BINARY [PAIRS [ROW]...]

A poll of `bench` answers its task before it polls again. So by default most of 400 workflows wait in their queue. On new nodes, in short turns.
"""

import sys
from functools import partial

from loads import WINDOW, in_short_turns, let_leaders_spread, new_nodes
from turns import OF_SHORT_TURNS, chosen, tell

# Nodes, and shards.
ROWS = {"4 shards": (1, 4), "64 shards": (1, 64), "3 nodes, 8 shards": (3, 8), "3 nodes, 64 shards": (3, 64)}
LOAD = ["-c", "400", "--verify-max", "100", *WINDOW]


def run(binary: str, nodes: int, shards: int) -> tuple[dict, ...]:
    new = partial(new_nodes, binary, nodes, "--shards", str(shards))
    with new() as one, new() as other:
        let_leaders_spread(nodes)
        return in_short_turns(binary, (one, other), [*LOAD, "--pollers", "400"], LOAD)


def main() -> None:
    binary, pairs = [*sys.argv[1:], None, None][:2]
    if not binary or pairs and not pairs.isdigit():
        sys.exit(__doc__)
    for row in chosen(list(ROWS), sys.argv[3:]):
        tell([run(binary, *ROWS[row]) for _ in range(int(pairs or 5))], row, "64 polls", OF_SHORT_TURNS)


main()
