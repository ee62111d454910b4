"""What tasks cost that wait for workers in many queues of a node with 64 shards.

    python3 e2e/python/queues.py BINARY [PAIRS [BEFORE [ROW]...]]

Told are its CPU without any load, and the latency of 500 new workflows a second in another queue; if one of those is not done in time, that time.
It takes turns with the build BEFORE on the same store, or else with a node that has as many tasks in one queue.
"""

import json
import os
import subprocess
import tempfile
import time
from functools import partial

from aging import left_open
from copies import copy_of, new_copy
from loads import bench, bench_command
from processes import cpu_seconds, peak_bytes
from servers import DevServer
from turns import command_line, take_turns, tell

# Tasks, and their queues.
ROWS = {"hundred": (200_000, 100), "thousand": (300_000, 1_000), "own": (100_000, 100_000)}
OPTIONS = ("--headless", "--shards", "64")
# For the shards to find their tasks. A node that never gets quiet cannot be waited for.
STARTING_SECONDS = 8
IDLE_SECONDS = 3
TIMEOUT_SECONDS = 5
NEW = ["--rate", "500", "-c", "5000", "--verify-max", "0", "--warmup", "1s", "--duration", "4s", "--timeout", f"{TIMEOUT_SECONDS}s"]
FIGURES = {name: lambda report, name=name: report[name] for name in ("cores without a load", "p50 ms", "p99 ms", "MB at most")}


def fill(binary: str, data: str, tasks: int, queues: int) -> str:
    with DevServer(binary, data=data, options=OPTIONS) as node:
        bench(binary, node, [*left_open(tasks), "--queues", str(queues), "--verify-max", "0"])
    return data


def run(binary: str, server: str, store: str) -> dict:
    with copy_of(store) as copy, DevServer(new_copy(server), data=copy, options=(*OPTIONS, "--log-level", "error")) as node:
        time.sleep(STARTING_SECONDS)
        before = cpu_seconds(node.pids)
        time.sleep(IDLE_SECONDS)
        # Less than one tick cannot be told.
        cores = max(cpu_seconds(node.pids) - before, 1 / os.sysconf("SC_CLK_TCK")) / IDLE_SECONDS
        load = subprocess.run(bench_command(binary, node, NEW), capture_output=True, text=True)
        assert load.returncode == 0 or "DeadlineExceeded" in load.stderr, load.stderr
        latency = lambda name: TIMEOUT_SECONDS * 1000 if load.returncode else json.loads(load.stdout)["latency_ms"][name]
        return dict(zip(FIGURES, (cores, latency("p50"), latency("p99"), peak_bytes(node.process.pid) / 1e6)))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        with tempfile.TemporaryDirectory(prefix="perpetuo-queues-") as folder:
            tasks, queues = ROWS[row]
            store = fill(binary, f"{folder}/many", tasks, queues)
            other = (before, store) if before else (binary, fill(binary, f"{folder}/one", tasks, 1))
            runs = take_turns(pairs, partial(run, binary, binary, store), partial(run, binary, *other))
            tell(runs, f"{tasks:,} tasks in {queues:,} queues", "before" if before else "in one", FIGURES)


if __name__ == "__main__":
    main()
