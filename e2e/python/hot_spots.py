"""How much of a node's throughput one workflow and one shard can have, in runs that take turns.

    python3 e2e/python/hot_spots.py BINARY [PAIRS]

Each run has a new server on this disk, and one load. Signals go to one workflow or to several in turns; workflows with an activity to a
node with one shard, or with as many as it has by default.
"""

import sys
from functools import partial
from statistics import median

from loads import WINDOW, on_new_node
from turns import take_turns

LOAD = ["-c", "96", "--verify-max", "0", *WINDOW]
SIGNALS = ["--scenario", "signals", "--signalled-at-once"]
# What is hot: the load and the shards of the node, first hot and then spread.
SPOTS = {
    "workflow": (([*SIGNALS, "1"], 4), ([*SIGNALS, "4"], 4)),
    "shard": (([], 1), ([], 4)),
}


def run(binary: str, load: list[str], shards: int) -> float:
    """Operations per second."""
    return on_new_node(binary, [*LOAD, *load], options=("--shards", str(shards)))["per_second"]


def main() -> None:
    binary = sys.argv[1]
    pairs = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    for spot, places in SPOTS.items():
        runs = take_turns(pairs, *(partial(run, binary, *place) for place in places))
        hot, spread = (median(column) for column in zip(*runs))
        shares = sorted(hot / spread for hot, spread in runs)
        span = f"{shares[0]:.2f} to {shares[-1]:.2f}"
        print(f"one {spot:8} {hot:7.0f}/s, spread {spread:7.0f}/s, share {median(shares):.2f} ({span})", flush=True)


main()
