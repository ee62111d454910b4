"""What large inputs cost those who do not want them: merges, a new leader, and other calls while a crowd of workers takes them.

    python3 e2e/python/neighbours.py BINARY [PAIRS [BEFORE [ROW]...]]

A node with 64 shards is filled with 1 GB of workflows that wait for a worker, and killed. It takes turns with the build BEFORE, or else
with as many workflows without an input. The other calls are `GetSystemInfo`, which needs only a thread.
"""

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator
from functools import partial

from aging import NAME, exactly
from copies import new_copy
from loads import bench, bench_command, new_node
from processes import SETTLING_SECONDS_MAX, cpu_seconds, peak_bytes, settle, thread_seconds
from servers import DevServer
from turns import command_line, take_turns, tell

ROWS = {"1 MB": 1_000_000, "100 KB": 100_000}
STORED_BYTES = 1_000_000_000
OPTIONS = ("--shards", "64", "--log-level", "error")
OTHERS = ["--scenario", "calls", "--rate", "100", "-c", "50", "--warmup", "0s", "--duration", f"{SETTLING_SECONDS_MAX}s"]
LEFT_OPEN = [*NAME, "--leave-open", "--verify-max", "0"]
POLLERS = 400


@contextlib.contextmanager
def others(binary: str, node: DevServer, figures: dict, name: str) -> Iterator[None]:
    """Adds the slowest call meanwhile to the figures."""
    with subprocess.Popen(bench_command(binary, node, OTHERS), stdout=subprocess.PIPE) as load:
        try:
            yield
        finally:
            load.send_signal(signal.SIGINT)
        figures[name] = json.load(load.stdout)["latency_ms"]["max"]


def run(binary: str, server: str, count: int, input_bytes: int) -> dict:
    with new_node(new_copy(server), *OPTIONS) as node:
        filled = bench(binary, node, [*exactly(count, "start", 8), *LEFT_OPEN, "--input-bytes", str(input_bytes)])
        settle(node.pids)
        figures = {"filled: CPU ms each": filled["server_cpu_ms_each"]}
        # A tick at least: a small store has no merge.
        figures["merged: CPU s"] = max(thread_seconds(node.pids[0], "state-files"), 0.01)
        node.kill()
        node.start()
        with others(binary, node, figures, "started: slowest ms"):
            settle(node.pids)
        figures["started: CPU s"] = cpu_seconds(node.pids)
        with others(binary, node, figures, "taken: slowest ms"):
            taken = bench(binary, node, [*exactly(count, "drain", POLLERS), *NAME])
        figures |= {"taken: CPU ms each": taken["server_cpu_ms_each"], "taken: per second": taken["per_second"]}
        return figures | {"taken: MB at most": peak_bytes(node.pids[0]) / 1e6}


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        count = STORED_BYTES // ROWS[row]
        name, server, input_bytes = ("before", before, ROWS[row]) if before else ("empty", binary, 0)
        runs = take_turns(pairs, partial(run, binary, binary, count, ROWS[row]), partial(run, binary, server, count, input_bytes))
        tell(runs, row, name, {figure: lambda report, figure=figure: report[figure] for figure in runs[0][0]})


if __name__ == "__main__":
    main()
