"""What a change is worth once there are files: two builds are filled side by side, and then killed and started in turns.

    python3 e2e/python/stores.py BEFORE AFTER PAIRS [WORKFLOWS [ARGUMENTS OF start-dev]]

Merges are rare and long, so that no window of a load shows them: their CPU is that of the engine's thread over the whole filling.
"""

import sys
import tempfile

from aging import Full, exactly
from copies import new_copy
from loads import in_short_turns
from processes import thread_seconds
from turns import take_turns, tell

# Enough for merges, and for a log that has found its length.
WORKFLOWS = 400_000


def restart(node: Full) -> dict:
    seconds = node.restart()
    # Or what it does after its start is in the way of the other's.
    node.settle("started")
    return {"seconds": seconds}


def main() -> None:
    if len(sys.argv) < 4 or not all(word.isdigit() for word in sys.argv[3:5]):
        sys.exit(__doc__)
    before, after, pairs = sys.argv[1], sys.argv[2], int(sys.argv[3])
    count, options = int(sys.argv[4]) if sys.argv[4:] else WORKFLOWS, sys.argv[5:]
    with tempfile.TemporaryDirectory(prefix="perpetuo-stores-") as folder:
        new = lambda name, binary: Full(new_copy(binary), f"{folder}/{name}", pairs, *options)
        with new("after", after) as one, new("before", before) as other:
            reports = in_short_turns(after, (one, other), [*exactly(count, "activities"), "--verify-max", "100"])
            for name, node, report in zip(("after", "before"), (one, other), reports):
                node.settle(name)
                cpu, written = report["server_cpu_ms_each"], report["server_written_bytes_each"] / 1e3
                merging = thread_seconds(node.process.pid, "state-files")
                print(f"{name}: {cpu:.3f} ms of CPU and {written:.1f} KB written each, {merging:.2f} s for merges in all")
                node.tell_memory(name)
                node.tell_disk(name, count)
            restarts = take_turns(pairs, lambda: restart(one), lambda: restart(other))
            tell(restarts, "after", "before", {"s from a kill to work": lambda report: report["seconds"]})


main()
