"""Whether a full node costs more than a new one: it is filled, and then takes turns with new ones.

    python3 e2e/python/aging.py BINARY [PAIRS [closed|closed64|backlog|open [WORKFLOWS]]]

closed   a million workflows are done and kept; later the clock is put forward (`faketime`), and retention removes them
closed64 the same with 64 shards
backlog  a million tasks wait in one queue, and are taken
open     ten million workflows wait, and the node is killed; needs 15 GB of disk

How the first two went is drawn to `soak.svg` and `soak64.svg` in the current directory. What reaches the device is counted for all who write to it.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from functools import partial
from statistics import median

from loads import SECONDS, WINDOW, bench, bench_command, in_short_turns, new_node, on_new_node
from processes import peak_bytes, resident_bytes, settle, written_bytes
from servers import Wrapped, free_port
from turns import OF_SHORT_TURNS, compare, tell

WORK = ["-c", "400", "--verify-max", "0"]
WORK_IN_SHORT_TURNS = [*WORK, "--warmup", "4s", "--duration", f"{2 * SECONDS}s"]
# As long as the names that `bench` makes up.
NAME = ["--name", "bench-0a1b2c3d"]
# What a new node is given where it needs something to work on.
FEW = 20_000
# More runs than the caches of a node hold.
MANY = 200_000
# Enough workflows to be of all shards.
PROBES = 64
DAY_SECONDS = 86_400


def exactly(count: int, scenario: str, in_flight: int = 400) -> list[str]:
    return ["--scenario", scenario, "-c", str(in_flight), "--warmup", "0s", "--count", str(count)]


def left_open(count: int) -> list[str]:
    return [*exactly(count, "start"), *NAME, "--leave-open"]


def histories(count: int) -> list[str]:
    return ["--scenario", "histories", "-c", "50", "--workflows", str(count), *NAME, *WINDOW]


def clock_put_forward(seconds: float) -> list[str]:
    """To be put before a program for which it is so much later."""
    # The program `faketime` would stand between us and the server. It knows where its library is.
    library = subprocess.run(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    # The threads of the allocator never sleep by a false clock.
    return ["env", f"LD_PRELOAD={library}", f"FAKETIME={seconds:+.0f}", "FAKETIME_DONT_FAKE_MONOTONIC=1", "_RJEM_MALLOC_CONF=background_thread:false"]


def tasks_done(metrics_port: int, operation: str) -> float:
    """By the metric `task_requests` of a node."""
    lines = urllib.request.urlopen(f"http://127.0.0.1:{metrics_port}/metrics").read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("task_requests") and f'"{operation}"' in line)


class Full(Wrapped):
    def __init__(self, binary: str, data: str, pairs: int, *options: str) -> None:
        self.http = free_port()
        self.pairs = pairs
        self.options_of_new = options
        super().__init__(binary, data, [], ("--http-port", str(self.http), *options))

    def bench(self, load: list[str]) -> dict:
        return bench(self.binary, self, load)

    def set_retention(self, seconds: float) -> None:
        """For the workflows that end from now on."""
        wish = json.dumps({"config": {"workflowExecutionRetentionTtl": f"{seconds:.3f}s"}}).encode()
        url = f"http://127.0.0.1:{self.http}/api/v1/namespaces/default/update"
        urllib.request.urlopen(urllib.request.Request(url, wish, {"Content-Type": "application/json"}))

    def beside_new(self, title: str, load: list[str], *of_new: list[str]) -> None:
        compare(self.pairs, title, partial(self.bench, load), "new", partial(self.stopped_for_new, *(of_new or [load])))

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """Else it would end its merges meanwhile, which would cost it nothing and slow the other down."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def stopped_for_new(self, *loads: list[str]) -> dict:
        with self.stopped():
            return on_new_node(self.binary, *loads, options=self.options_of_new)

    def work_beside_new(self, title: str) -> None:
        """Long turns show latencies; only short ones tell a tenth of the CPU from the noise of a shared machine."""
        self.beside_new(title, [*WORK, *WINDOW])
        self.in_short_turns_with_new(title, WORK_IN_SHORT_TURNS)

    def in_short_turns_with_new(self, title: str, load: list[str], *filling_of_new: list[str]) -> None:
        runs = [self.pair_in_short_turns(load, *filling_of_new) for _ in range(self.pairs)]
        tell(runs, f"{title}, in short turns", "new", OF_SHORT_TURNS)

    def pair_in_short_turns(self, load: list[str], *filling_of_new: list[str]) -> tuple[dict, ...]:
        with self.stopped(), new_node(self.binary, *self.options_of_new) as new:
            for filling in filling_of_new:
                bench(self.binary, new, filling)
            pair = in_short_turns(self.binary, (self, new), load)
            # The last turn has let both go on.
            self.process.send_signal(signal.SIGSTOP)
            return pair

    def tell_timers(self, title: str) -> None:
        # The worker needs the same clock.
        command = [*self.around, *bench_command(self.binary, self, exactly(PROBES, "timers", PROBES))]
        late = json.loads(subprocess.check_output(command))["timer_fired_late_ms"]["max"]
        print(f"{title}: timers were dated at most {late:.0f} ms late, and {self.executions():,} executions left after them", flush=True)

    def tell_memory(self, title: str) -> None:
        now, most = resident_bytes(self.process.pid) / 1e6, peak_bytes(self.process.pid) / 1e6
        print(f"{title}: {now:.0f} MB resident, {most:.0f} MB at most", flush=True)

    def tell_disk(self, title: str, count: int) -> None:
        # Files come and go meanwhile, of which `du` complains.
        sizes = (subprocess.run(["du", "-sB1", f"{self.data}/{part}"], capture_output=True).stdout for part in ("state", "wal"))
        state, log = (int(size.split()[0]) for size in sizes)
        print(f"{title}: {state / count / 1e3:.2f} KB of state each, {log / 1e6:.0f} MB of log", flush=True)

    def fill(self, title: str, count: int, load: list[str]) -> None:
        os.sync()
        before = written_bytes(self.data)
        report = self.bench(load)
        written = (written_bytes(self.data) - before) / count / 1e3
        print(f"{title}: {report['per_second']:.0f}/s, {report['server_cpu_ms_each']:.3f} ms of CPU and {written:.1f} KB to the device each")
        self.tell_memory(title)
        self.settle(title)
        self.tell_disk(title, count)

    def settle(self, title: str) -> None:
        """Files that are still being merged are a cost of the filling, and not of the load that comes next."""
        seconds, used = settle(self.pids)
        print(f"{title}: quiet after {seconds} s, and {used:.1f} s of CPU", flush=True)

    def restart(self, *around: str) -> float:
        """Seconds from a kill until workflows with an activity are done."""
        self.around = list(around)
        begun = time.monotonic()
        self.kill()
        self.start()
        self.probe()
        return time.monotonic() - begun

    def probe(self) -> None:
        self.bench([*exactly(PROBES, "activities", PROBES), "--verify-max", "0"])

    def executions(self) -> int:
        answer = urllib.request.urlopen(f"http://127.0.0.1:{self.http}/api/v1/namespaces/default/workflow-count")
        return int(json.load(answer).get("count", 0))

    def until_removed(self) -> list[float]:
        """The seconds that each count took."""
        took = []
        while True:
            begun = time.monotonic()
            left = self.executions()
            took.append(time.monotonic() - begun)
            # Those since the restart are young.
            if left <= 2 * PROBES:
                return took
            time.sleep(2)


def closed(chart: str, node: Full, count: int) -> None:
    later = clock_put_forward(100 * DAY_SECONDS)
    small = [on_new_node(node.binary, exactly(5_000, "activities"), options=node.options_of_new)["server_resident_bytes"] / 1e6 for _ in range(node.pairs)]
    print(f"5,000 closed: {median(small):.0f} MB resident ({min(small):.0f} to {max(small):.0f})", flush=True)
    title = f"{count:,} closed"
    node.fill(title, count, [*exactly(count, "soak"), *NAME, "--server-data", node.data, "--chart", chart])
    node.work_beside_new(title)
    node.settle(f"{title}, after those")
    node.beside_new(f"{title}, histories", histories(count), [*exactly(FEW // 4, "activities"), *NAME], histories(FEW // 4))
    begun = time.monotonic()
    took = node.restart(*later)
    print(f"all past retention: from a kill to workflows done {took:.1f} s", flush=True)
    node.tell_timers("all past retention")
    counts = node.until_removed()
    print(f"all past retention: a count took {median(counts):.2f} s meanwhile, and {max(counts):.2f} s at most", flush=True)
    node.tell_memory(f"removed in {time.monotonic() - begun:.0f} s")
    node.restart()
    node.settle(f"{count:,} removed")
    node.work_beside_new(f"{count:,} removed")
    node.tell_disk(f"{count:,} removed", count)


def backlog(node: Full, count: int) -> None:
    title = f"{count:,} tasks"
    each = (count // node.pairs - FEW) // 2
    if each < FEW:
        sys.exit(f"a backlog of {count:,} is too short for {node.pairs} pairs: each takes {3 * FEW:,} tasks at least")
    node.fill(title, count, left_open(count))
    node.work_beside_new(f"{title}, another queue")
    drain = lambda count: [*exactly(count, "drain", 100), *NAME]
    share = drain(each)
    node.beside_new(f"{title}, taken beside {MANY:,}", share, left_open(MANY), drain(MANY // 2))
    node.beside_new(f"{title}, taken beside {FEW:,}", share, left_open(FEW), drain(FEW))
    node.in_short_turns_with_new(f"{title}, taken beside {FEW:,}", drain(FEW), left_open(FEW))
    node.tell_memory(f"{title}, taken")


def open_ones(node: Full, count: int) -> None:
    title = f"{count:,} open"
    node.fill(title, count, left_open(count))
    node.work_beside_new(title)
    print(f"{title}: from a kill to workflows done", *(f"{node.restart():.1f}" for _ in range(node.pairs)), "s", flush=True)


PARTS = {
    "closed": (partial(closed, "soak.svg"), 1_000_000),
    "closed64": (partial(closed, "soak64.svg"), 1_000_000, "--shards", "64"),
    "backlog": (backlog, 1_000_000),
    "open": (open_ones, 10_000_000),
}


def main() -> None:
    if not 2 <= len(sys.argv) <= 5 or not set(sys.argv[3:4]) <= set(PARTS):
        sys.exit(__doc__)
    pairs = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    for name in sys.argv[3:4] or PARTS:
        part, count, *options = PARTS[name]
        with tempfile.TemporaryDirectory(prefix="perpetuo-aging-") as data, Full(sys.argv[1], data, pairs, *options) as node:
            part(node, int(sys.argv[4]) if len(sys.argv) > 4 else count)


if __name__ == "__main__":
    main()
