"""How long this machine lets a sync wait, without any server: the least that the slowest workflows take.

    python3 e2e/python/stalls.py

Small records are written over zeros and synced, as the log does it, while none or all of the other cores are kept busy. A virtual machine
whose host limits its CPU stops at regular times once it has used its share.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
import time
from statistics import median

SECONDS = 5
FILE_BYTES = 8 << 20
RECORD = b"x" * 700
# What 500 workflows a second ask for, about.
SYNCS_PER_SECOND = 1500
SLOW_MS = 2
# In which Linux hands out shares of CPU, and what counts as one point of that.
PERIOD_MS = 100
POINT_MS = 5


def syncs_ms(file: int) -> list[tuple[float, float]]:
    """How long each took, and when it ended."""
    took = []
    begun = time.perf_counter()
    for number in range(SECONDS * SYNCS_PER_SECOND):
        # Without a sleep: between its syncs a server works.
        while time.perf_counter() < begun + number / SYNCS_PER_SECOND:
            pass
        os.pwrite(file, RECORD, number * len(RECORD) % FILE_BYTES)
        before = time.perf_counter()
        os.fdatasync(file)
        ended = time.perf_counter()
        took.append(((ended - before) * 1e3, ended * 1e3))
    return took


def most_at_one_point(times_ms: list[float]) -> int:
    return max((sum((other - first) % PERIOD_MS < POINT_MS for other in times_ms) for first in times_ms), default=0)


def main() -> None:
    with tempfile.TemporaryFile(prefix="perpetuo-stalls-") as file:
        os.write(file.fileno(), bytes(FILE_BYTES + len(RECORD)))
        os.fsync(file.fileno())
        for others in (0, len(os.sched_getaffinity(0)) - 1):
            with contextlib.ExitStack() as stack:
                for _ in range(others):
                    stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"])).kill)
                syncs = syncs_ms(file.fileno())
            took = [ms for ms, _ in syncs]
            slow = [ms for ms in took if ms > SLOW_MS]
            together = most_at_one_point([ended for ms, ended in syncs if ms > SLOW_MS])
            share = sum(slow) / (SECONDS * 1e3)
            print(f"{others} other cores busy: a sync takes {median(took):.2f} ms; {len(slow) / SECONDS:.1f} a second take more than {SLOW_MS} ms,", end=" ")
            print(f"{median(slow or [0]):.1f} ms in the middle, and {share:.1%} of the time;", end=" ")
            print(f"{together} of these {len(slow)} end within the same {POINT_MS} ms of a period of {PERIOD_MS}", flush=True)


main()
