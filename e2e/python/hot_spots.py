"""How much of a node's throughput one workflow, one task queue and one shard can have, in runs that take turns; and what a long history costs.

    python3 e2e/python/hot_spots.py BINARY [PAIRS]

Each run has a new server on this disk. Signals go to one workflow or to several in turns; workflows with an activity to one queue or to
several, and to a node with one shard or with as many as it has by default.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from loads import WINDOW, bench, new_node, on_new_node
from turns import FIGURES, take_turns, tell

IN_FLIGHT = 96
SIGNALS = ("--scenario", "signals", "--signalled-at-once")
# First hot, and then spread.
SPOTS = {
    "workflow": ({"load": (*SIGNALS, "1")}, {"load": (*SIGNALS, "4")}),
    "task queue": ({"queues": 1}, {"queues": 2}),
    "shard": ({"shards": 1}, {"shards": 4}),
}
OF_HISTORY = ("signal", "signal and task", "oldest page", "newest page")


def run(binary: str, load: tuple[str, ...] = (), shards: int = 4, queues: int = 1) -> dict:
    """Each queue has a load and a worker of its own."""
    each = ["-c", str(IN_FLIGHT // queues), "--verify-max", "0", *WINDOW, *load]
    with new_node(binary, "--shards", str(shards)) as node, ThreadPoolExecutor(queues) as pool:
        reports = pool.map(partial(bench, binary, node), [each] * queues)
        return {"per_second": sum(report["per_second"] for report in reports)}


def main() -> None:
    binary = sys.argv[1]
    pairs = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    for spot, places in SPOTS.items():
        runs = take_turns(pairs, *(partial(run, binary, **place) for place in places))
        tell(runs, f"one {spot}", "spread", {"per second": FIGURES["per second"]})
    grown = [on_new_node(binary, ["--scenario", "long-history"])["sizes"] for _ in range(pairs)]
    for what in OF_HISTORY:
        runs = [(sizes[-1][what], sizes[0][what]) for sizes in grown]
        tell(runs, f"longest history, {what}", "shortest", {name: FIGURES[name] for name in ("server CPU, ms each", "p50 ms")})


main()
