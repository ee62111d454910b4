"""Workflows with an input of 1 MB, started as fast as nodes with 64 shards take them; and what other calls feel meanwhile.

    python3 e2e/python/payloads.py BINARY [PAIRS [BEFORE [ROW]...]]

It takes turns with the build BEFORE, or else with inputs of 100 KB. The other calls are `GetSystemInfo`, which needs only a thread.
"""

import contextlib
import json
import subprocess
import tempfile
from functools import partial

from loads import bench, bench_command, let_leaders_spread, new_nodes
from processes import peak_bytes, written_bytes
from turns import command_line, take_turns, tell, tell_terms

ROWS = {"one": 1, "three": 3}
OPTIONS = ("--shards", "64", "--log-level", "error")
WINDOW = ["--warmup", "0s", "--duration", "15s"]
STARTS = ["--scenario", "start", "--leave-open", "--verify-max", "0", "-c", "8", *WINDOW]
OTHERS = ["--scenario", "calls", "--rate", "100", "-c", "2000", *WINDOW]
NAMES = ("MB per second", "CPU ms for a MB", "MB written for a MB", "p99 ms", "p99 ms of others", "MB at most")
FIGURES = {name: lambda report, name=name: report[name] for name in NAMES}


def run(binary: str, nodes: int, server: str, input_bytes: int) -> dict:
    with contextlib.ExitStack() as stack:
        servers = stack.enter_context(new_nodes(server, nodes, *OPTIONS))
        elections = servers.terms if nodes > 1 else lambda: 0
        let_leaders_spread(nodes)
        elected, written = elections(), written_bytes(tempfile.gettempdir())
        with subprocess.Popen(bench_command(binary, servers, OTHERS), stdout=subprocess.PIPE) as others:
            report = bench(binary, servers, [*STARTS, "--input-bytes", str(input_bytes)])
            felt = json.load(others.stdout)["latency_ms"]["p99"]
        latency, each = report["latency_ms"], input_bytes / 1e6
        written = (written_bytes(tempfile.gettempdir()) - written) / (latency["count"] * input_bytes)
        peak = max(map(peak_bytes, servers.pids)) / 1e6
        figures = (report["per_second"] * each, report["server_cpu_ms_each"] / each, written, latency["p99"], felt, peak)
        return dict(zip(NAMES, figures), terms=elections() - elected)


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        name, other = ("before", (before, 1_000_000)) if before else ("100 KB", (binary, 100_000))
        runs = take_turns(pairs, partial(run, binary, ROWS[row], binary, 1_000_000), partial(run, binary, ROWS[row], *other))
        tell(runs, row, name, FIGURES)
        if ROWS[row] > 1:
            tell_terms(runs, row, name)


if __name__ == "__main__":
    main()
