"""What a change is worth in CPU and memory: the same load for two builds of the server.

    python3 e2e/python/builds.py BEFORE AFTER PAIRS [ARGUMENTS OF perpetuo bench]

On a shared machine one second differs from the next by more than most changes are worth. So both run during the same time, each with a new
server and its load, and have the machine in turns of a fraction of a second while the other is stopped. Equal builds come out within a few
per cent. Latencies mean nothing then, and neither does `--rate`. The load of both is made by AFTER.
"""

import contextlib
import itertools
import json
import signal
import subprocess
import sys
import tempfile
import time

from loads import bench_command
from servers import DevServer
from turns import FIGURES, tell

TURN_SECONDS = 0.15
TOLD = {
    "server CPU, ms each": FIGURES["server CPU, ms each"],
    # Each has had half of the time.
    "per second": lambda report: 2 * report["per_second"],
    "MB": lambda report: report["server_resident_bytes"] / 1e6,
}


def send(processes: tuple[subprocess.Popen, ...], number: int) -> None:
    for process in processes:
        process.send_signal(number)


def run(after: str, before: str, load: list[str]) -> tuple[dict, ...]:
    with contextlib.ExitStack() as stack:
        folders = [stack.enter_context(tempfile.TemporaryDirectory(prefix="perpetuo-builds-")) for _ in range(2)]
        servers = [stack.enter_context(DevServer(binary, data=data)) for binary, data in zip((after, before), folders)]
        sides = [(server.process, subprocess.Popen(bench_command(after, server, load), stdout=subprocess.PIPE)) for server in servers]
        for side in sides:
            stack.callback(send, side, signal.SIGKILL)
            send(side, signal.SIGSTOP)
        for side in itertools.cycle(sides):
            send(side, signal.SIGCONT)
            time.sleep(TURN_SECONDS)
            send(side, signal.SIGSTOP)
            codes = [bench.poll() for _, bench in sides]
            if any(codes):
                sys.exit("a load has failed")
            if None not in codes:
                return tuple(json.load(bench.stdout) for _, bench in sides)


def main() -> None:
    if len(sys.argv) < 4 or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    before, after, pairs, *load = sys.argv[1:]
    tell([run(after, before, load) for _ in range(int(pairs))], "after", "before", TOLD)


main()
