"""Whether the memory of a node grows: with what it stores, or with time alone.

    python3 e2e/python/resident.py BINARY closed|open WORKFLOWS

A node is filled with workflows that are done, or that wait in one queue. Then it is left alone for ten minutes.
"""

import subprocess
import sys
import tempfile
import time
from statistics import median

from aging import NAME, Full, exactly, left_open
from loads import bench_command
from processes import resident_bytes

LOADS = {"closed": lambda count: [*exactly(count, "activities"), *NAME, "--verify-max", "0"], "open": left_open}
SAMPLE_SECONDS = 0.5
PARTS = 10
# Long enough for Linux to turn a gigabyte into huge pages (RFD 68).
IDLE_MINUTES = 10


def megabytes(node: Full) -> float:
    return resident_bytes(node.pids[0]) / 1e6


def fill(node: Full, load: list[str]) -> list[float]:
    """The median of each of some equal parts of the time: it goes up and down with each checkpoint."""
    samples = []
    with subprocess.Popen(bench_command(node.binary, node, load), stdout=subprocess.DEVNULL) as client:
        while client.poll() is None or len(samples) < PARTS:
            time.sleep(SAMPLE_SECONDS)
            samples.append(megabytes(node))
    assert client.returncode == 0, "the load has failed"
    return [median(samples[len(samples) * part // PARTS : len(samples) * (part + 1) // PARTS]) for part in range(PARTS)]


def main() -> None:
    if len(sys.argv) != 4 or sys.argv[2] not in LOADS or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    binary, kind, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
    title = f"{count:,} {kind}"
    with tempfile.TemporaryDirectory(prefix="perpetuo-resident-") as data, Full(binary, data, pairs=0) as node:
        print(f"{title}: MB while it is filled", *(f"{part:.0f}" for part in fill(node, LOADS[kind](count))), flush=True)
        node.settle(title)
        for minute in range(1, IDLE_MINUTES + 1):
            time.sleep(60)
            print(f"{title}: {megabytes(node):.0f} MB after {minute} min without a load", flush=True)
        node.tell_memory(title)


if __name__ == "__main__":
    main()
