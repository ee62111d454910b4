"""What lists cost three nodes with 64 shards that have nothing else to do, with two builds of the server.

    python e2e/python/idle_lists.py BEFORE AFTER PAIRS

It needs the SDK. Both clusters run all the time, and take turns. The CPU is that of all nodes for 10 s, with the lists in them.
"""

import asyncio
import sys
import time
from functools import partial
from statistics import median

from temporalio.client import Client

from loads import bench, let_leaders_spread, new_nodes
from processes import exact_cpu_seconds
from servers import Cluster
from turns import take_turns, tell

WINDOW_SECONDS = 10
# The seconds from one list to the next. Groups sleep after 5 s without work.
ROWS = {"every 10 s": 10, "every second": 1, "without a pause": 0}
LOAD = ["-c", "100", "--warmup", "0s", "--count", "2000", "--verify-max", "0"]


async def lists(cluster: Cluster, interval: float) -> dict:
    client = await Client.connect(cluster.addresses[0])
    begun, cpu, took = time.monotonic(), exact_cpu_seconds(cluster.pids), []
    while (asked := time.monotonic()) < begun + WINDOW_SECONDS:
        await client.list_workflows(page_size=10).fetch_next_page()
        took.append(time.monotonic() - asked)
        await asyncio.sleep(asked + interval - time.monotonic())
    cpu = exact_cpu_seconds(cluster.pids) - cpu
    return {"server CPU, ms each": 1e3 * cpu / len(took), "p50 ms": 1e3 * median(took)}


def window(cluster: Cluster, interval: float) -> dict:
    return asyncio.run(lists(cluster, interval))


def main() -> None:
    if len(sys.argv) != 4 or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    before, after, pairs = sys.argv[1:]
    with new_nodes(after, 3, "--shards", "64") as ours, new_nodes(before, 3, "--shards", "64") as theirs:
        for cluster in (ours, theirs):
            bench(after, cluster, LOAD)
        let_leaders_spread(3)
        time.sleep(WINDOW_SECONDS)
        for row, interval in ROWS.items():
            tell(take_turns(int(pairs), partial(window, ours, interval), partial(window, theirs, interval)), row, "before")


main()
