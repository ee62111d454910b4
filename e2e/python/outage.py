"""What the return of a node costs: one of three is killed, misses some workflows, and is started again.

    python3 e2e/python/outage.py BINARY PAIRS [BEFORE [STORED [ARGUMENTS OF cluster dev]]]

A cluster that has stored many takes turns with new ones; or, with BEFORE, with one of that build which has as many.
"""

import json
import subprocess
import sys
import time
from types import SimpleNamespace

from aging import exactly
from copies import new_copy
from loads import SETTLING_SECONDS, bench
from processes import cpu_seconds, peak_bytes, settle, written_bytes
from servers import Cluster
from turns import take_turns, tell

STORED = 300_000
# A minute at 500 a second.
MISSED = 30_000
AWAY = 3
PATIENCE_SECONDS = 1800
TOLD = {name: lambda report, name=name: report[name] for name in ("s to catch up", "s of CPU, all nodes", "MB it wrote", "MB it held")}


def load(cluster: Cluster, nodes: list[int], count: int, in_flight: int) -> None:
    servers = SimpleNamespace(addresses=[cluster.node(id)["grpc_address"] for id in nodes], pids=[cluster.pid(id) for id in nodes])
    bench(cluster.binary, servers, [*exactly(count, "activities", in_flight), "--verify-max", "100"])


def is_whole(cluster: Cluster) -> bool:
    argv = [cluster.binary, "shard", "list", "--address", cluster.node(1)["admin_address"], "--output", "json"]
    shards = json.loads(subprocess.run(argv, capture_output=True).stdout or "[]")
    return bool(shards) and all(shard["leader"] and not shard["behind"] and not shard["problems"] for shard in shards)


def outage(cluster: Cluster) -> dict:
    """CPU and writes count until the nodes are quiet: what was replaced is merged away later."""
    others = [node["id"] for node in cluster.description["nodes"] if node["id"] != AWAY]
    command = cluster.command_of(AWAY)
    cluster.kill(AWAY)
    load(cluster, others, MISSED, 50)
    pids = [cluster.pid(id) for id in others]
    settle(pids)
    begun, used = time.monotonic(), cpu_seconds(pids)
    cluster.start(AWAY, command)
    while not is_whole(cluster):
        assert time.monotonic() < begun + PATIENCE_SECONDS, "the node does not catch up"
        time.sleep(0.25)
    seconds, back = time.monotonic() - begun, cluster.pid(AWAY)
    settle([*pids, back])
    report = dict(zip(TOLD, (seconds, cpu_seconds([*pids, back]) - used, written_bytes(back) / 1e6, peak_bytes(back) / 1e6)))
    print(", ".join(f"{value:.1f} {name}" for name, value in report.items()), flush=True)
    return report


def main() -> None:
    if len(sys.argv) < 3 or not all(word.isdigit() for word in [sys.argv[2], *sys.argv[4:5]]):
        sys.exit(__doc__)
    binary, pairs, before = sys.argv[1], int(sys.argv[2]), sys.argv[3] if sys.argv[3:] else None
    stored, options = int(sys.argv[4]) if sys.argv[4:] else STORED, tuple(sys.argv[5:])

    def on_new() -> dict:
        with Cluster(new_copy(binary), options=options) as cluster:
            time.sleep(SETTLING_SECONDS)
            return outage(cluster)

    with Cluster(new_copy(binary), options=options) as full:
        load(full, [1, 2, 3], stored, 400)
        if not before:
            return tell(take_turns(pairs, lambda: outage(full), on_new), f"{stored:,} stored", "new", TOLD)
        with Cluster(new_copy(before), options=options) as other:
            load(other, [1, 2, 3], stored, 400)
            tell(take_turns(pairs, lambda: outage(full), lambda: outage(other)), f"{stored:,} stored", "before", TOLD)


main()
