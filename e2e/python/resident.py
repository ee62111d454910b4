"""Whether the memory of a node grows: with what it stores, or with time alone.

    python3 e2e/python/resident.py BINARY closed|open WORKFLOWS [OPTION OF THE NODE]...

A node is filled with workflows that are done, or that wait in one queue; a tenth of those is then taken. At last it is left alone for ten minutes.
"""

import json
import subprocess
import sys
import tempfile
import time
from bisect import bisect_left
from itertools import accumulate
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


def under(node: Full, load: list[str]) -> str:
    """The median for each of some equal parts of the work: it goes up and down with each checkpoint."""
    begun, samples = time.monotonic(), []
    with tempfile.TemporaryFile() as report, subprocess.Popen(bench_command(node.binary, node, load), stdout=report) as client:
        while client.poll() is None:
            samples.append((int(time.monotonic() - begun), megabytes(node)))
            time.sleep(SAMPLE_SECONDS)
        assert client.returncode == 0, "the load has failed"
        report.seek(0)
        done = list(accumulate(json.load(report)["completed_by_second"]))
    ends = [bisect_left(done, done[-1] * part / PARTS) for part in range(PARTS + 1)]
    parts = ([size for second, size in samples if first <= second <= last] or [samples[-1][1]] for first, last in zip(ends, ends[1:]))
    return " ".join(f"{median(sizes):.0f}" for sizes in parts)


def main() -> None:
    if len(sys.argv) < 4 or sys.argv[2] not in LOADS or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    binary, kind, count, options = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4:]
    title = f"{count:,} {kind}"
    with tempfile.TemporaryDirectory(prefix="perpetuo-resident-") as data, Full(binary, data, 0, *options) as node:
        print(f"{title}: MB while it is filled", under(node, LOADS[kind](count)), flush=True)
        node.tell_memory(title)
        if kind == "open":
            print(f"{title}: MB while a tenth is taken", under(node, [*exactly(count // PARTS, "drain", 100), *NAME]), flush=True)
        node.settle(title)
        for minute in range(1, IDLE_MINUTES + 1):
            time.sleep(60)
            print(f"{title}: {megabytes(node):.0f} MB after {minute} min without a load", flush=True)
        node.tell_memory(title)


if __name__ == "__main__":
    main()
