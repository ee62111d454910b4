"""What a workflow costs a node that is older than its retention, and so removes one for each that comes.

    python3 e2e/python/steady.py BINARY [PAIRS [BEFORE]]

It takes short turns with a node that has the same load and keeps all; or with one of the build BEFORE that does not.
"""

import json
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait
from statistics import mean

from copies import new_copy
from loads import in_short_turns
from processes import state_bytes, thread_seconds
from servers import Cluster
from turns import OF_SHORT_TURNS, tell

# What is removed must have left the caches, and be in files.
RETENTION_SECONDS = 120
FOR_EVER_SECONDS = 86_400
# So often shards look further ahead for wake-ups.
PAIR_SECONDS = 30
LOADS = {"400 in flight": ["-c", "400"], "2 in flight": ["-c", "2"]}


def retaining(binary: str, seconds: int) -> Cluster:
    return Cluster(new_copy(binary), 1, {"PERPETUO_CLUSTER__NAMESPACE_RETENTION": f"{seconds}s"})


def executions(node: Cluster) -> int:
    return int(json.load(urllib.request.urlopen(f"http://{node.node(1)['ui_address']}/api/v1/namespaces/default/workflow-count"))["count"])


def merging_seconds(node: Cluster) -> float:
    return thread_seconds(node.pids[0], "state-files")


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    binary, pairs = sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 5
    name, other, seconds = ("before", sys.argv[3], RETENTION_SECONDS) if sys.argv[3:] else ("keeping", binary, FOR_EVER_SECONDS)
    for title, load in LOADS.items():
        with retaining(binary, RETENTION_SECONDS) as ours, retaining(other, seconds) as theirs:
            turns = lambda seconds: in_short_turns(binary, (ours, theirs), [*load, "--verify-max", "0", "--warmup", "0s", "--duration", f"{seconds}s"])
            # Not by a count, after which the index works ahead for the next.
            full = round(turns(RETENTION_SECONDS)[0]["per_second"] * RETENTION_SECONDS)
            merged, sizes = [merging_seconds(node) for node in (ours, theirs)], []
            with ThreadPoolExecutor() as pool:
                running = pool.submit(lambda: [turns(PAIR_SECONDS) for _ in range(pairs)])
                while wait([running], timeout=0.3).not_done:
                    sizes.append([state_bytes(node.folder.name) / 1e6 for node in (ours, theirs)])
            runs = running.result()
            came, left = sum(report["per_second"] * PAIR_SECONDS for report, _ in runs), executions(ours)
            assert left < full + came / 2, f"retention does not keep up: {full:,} executions have become {left:,}"
            tell(runs, title, name, OF_SHORT_TURNS)
            # Merges are too rare for any one pair.
            for who, node, before, seen in zip(("now", name), (ours, theirs), merged, zip(*sizes)):
                print(f"{title}  {who}: merges took {merging_seconds(node) - before:.1f} s; {mean(seen):.0f} MB of state on average, {max(seen):.0f} at most")
            print(f"{title}  executions: {full:,} when removing began, {left:,} at the end; {name} {executions(theirs):,}", flush=True)


main()
