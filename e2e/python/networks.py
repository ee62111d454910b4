"""Three nodes with 64 shards take inputs of 500 KB, and hear each other late; and what small starts feel meanwhile.

    python3 e2e/python/networks.py BINARY [PAIRS [BEFORE [ROW]...]]

    regions  a round trip between nodes takes 70 ms
    world    250 ms
    thin     2 ms, and each line carries 100 Mbit a second
    starved  they are on loopback, and four other processes for each core want it all

It takes turns with the build BEFORE, or else with nodes on loopback that are left alone. It needs what `distant.py` does.
"""

import contextlib
import os
import subprocess
import time

from copies import new_copy
from distant import Distant, in_own_network
from large_and_small import FIGURES, large_and_small
from loads import SPREADING_SECONDS
from servers import Cluster
from turns import tell_rows_of_clusters

# Large starts in flight.
ROWS = {"regions": 64, "world": 8, "thin": 64, "starved": 64}
# Milliseconds, and Mbit a second.
WAYS = {"regions": (70, 1000), "world": (250, 1000), "thin": (2, 100)}
HOGS_PER_CORE = 4
SHARDS = 64
# Each leader that a new cluster moves takes some of them.
SETTLING_ROUND_TRIPS = 50


def run(binary: str, row: str, server: str, is_troubled: bool) -> dict:
    with contextlib.ExitStack() as stack:
        if is_troubled and row in WAYS:
            cluster = stack.enter_context(Distant(new_copy(server), *WAYS[row], options=(f"--cluster.shards={SHARDS}",)))
            time.sleep(SETTLING_ROUND_TRIPS * WAYS[row][0] / 1000)
        else:
            cluster = stack.enter_context(Cluster(new_copy(server), options=("--shards", str(SHARDS), "--log-level", "error")))
        time.sleep(SPREADING_SECONDS)
        elected = cluster.terms()
        if is_troubled and row == "starved":
            for _ in range(HOGS_PER_CORE * len(os.sched_getaffinity(0))):
                stack.callback(stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"])).kill)
        return dict(large_and_small(binary, cluster, ROWS[row]), terms=cluster.terms() - elected)


if __name__ == "__main__":
    in_own_network()
    tell_rows_of_clusters(__doc__, list(ROWS), run, "near", FIGURES)
