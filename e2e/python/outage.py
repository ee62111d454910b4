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
from loads import SPREADING_SECONDS, bench, bench_command
from processes import cpu_seconds, peak_bytes, settle, written_bytes
from servers import Cluster
from turns import take_turns, tell

# With an input, so that the store is large soon.
STORED = 100_000
INPUT = ["--input-bytes", "6000"]
# A minute at 500 a second, with so few in flight that they share hardly any entries.
MISSED, MISSED_IN_FLIGHT = 30_000, 16
AWAY = 3
PATIENCE_SECONDS = 1800
# Goes through the others while it catches up, and is too light to be in the way.
MEANWHILE = ["--rate", "20", "-c", "400", "--warmup", "0s", "--duration", "15s", "--verify-max", "0"]
# Entries of that load which a follower may not have heard of.
BEHIND_MAX = 10
NAMES = ("ms of CPU each while away", "s to catch up", "s of CPU, all nodes", "MB written, all nodes", "MB it held", "ms p99 meanwhile")
TOLD = {name: lambda report, name=name: report[name] for name in NAMES}


def some(cluster: Cluster, nodes: list[int]) -> SimpleNamespace:
    return SimpleNamespace(addresses=[cluster.node(id)["grpc_address"] for id in nodes], pids=[cluster.pid(id) for id in nodes])


def workflows(count: int, in_flight: int) -> list[str]:
    return [*exactly(count, "activities", in_flight), "--verify-max", "100"]


def is_whole(cluster: Cluster) -> bool:
    argv = [cluster.binary, "shard", "list", "--address", cluster.node(1)["admin_address"], "--output", "json"]
    shards = json.loads(subprocess.run(argv, capture_output=True).stdout or "[]")
    return bool(shards) and all(shard["behind"] <= BEHIND_MAX and "under-replicated" not in shard["problems"] for shard in shards)


def outage(cluster: Cluster) -> dict:
    """CPU and writes count until the nodes are quiet: what was replaced is merged away later."""
    others, command = some(cluster, [1, 2]), cluster.command_of(AWAY)
    cluster.kill(AWAY)
    each = bench(cluster.binary, others, workflows(MISSED, MISSED_IN_FLIGHT))["server_cpu_ms_each"]
    begun, used, written = time.monotonic(), cpu_seconds(others.pids), written_bytes(cluster.folder.name)
    with subprocess.Popen(bench_command(cluster.binary, others, MEANWHILE), stdout=subprocess.PIPE) as meanwhile:
        cluster.start(AWAY, command)
        while not is_whole(cluster):
            assert time.monotonic() < begun + PATIENCE_SECONDS, "the node does not catch up"
            time.sleep(0.25)
        seconds, p99 = time.monotonic() - begun, json.load(meanwhile.stdout)["latency_ms"]["p99"]
    assert meanwhile.returncode == 0, "the load has failed"
    back = cluster.pid(AWAY)
    settle([*others.pids, back])
    used, written = cpu_seconds([*others.pids, back]) - used, written_bytes(cluster.folder.name) - written
    report = dict(zip(NAMES, (each, seconds, used, written / 1e6, peak_bytes(back) / 1e6, p99)))
    print(", ".join(f"{value:.1f} {name}" for name, value in report.items()), flush=True)
    return report


def main() -> None:
    if len(sys.argv) < 3 or not all(word.isdigit() for word in [sys.argv[2], *sys.argv[4:5]]):
        sys.exit(__doc__)
    binary, pairs, before = sys.argv[1], int(sys.argv[2]), sys.argv[3] if sys.argv[3:] else None
    stored, options = int(sys.argv[4]) if sys.argv[4:] else STORED, tuple(sys.argv[5:])
    filling = [*workflows(stored, 400), *INPUT]

    def on_new() -> dict:
        with Cluster(new_copy(binary), options=options) as cluster:
            time.sleep(SPREADING_SECONDS)
            return outage(cluster)

    with Cluster(new_copy(binary), options=options) as full:
        bench(binary, full, filling)
        if not before:
            return tell(take_turns(pairs, lambda: outage(full), on_new), f"{stored:,} stored", "new", TOLD)
        with Cluster(new_copy(before), options=options) as other:
            bench(binary, other, filling)
            tell(take_turns(pairs, lambda: outage(full), lambda: outage(other)), f"{stored:,} stored", "before", TOLD)


main()
