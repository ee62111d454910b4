"""What large workflows that stay cost small ones that come and go.

    python3 e2e/python/ballast.py BINARY [PAIRS [BEFORE [ROW]...]]

A node is filled with 1 GB of workflows that wait for a worker. Then it does small ones, which retention soon removes. It takes turns with
the build BEFORE, or else with a node that was not filled.
"""

from functools import partial

from aging import exactly
from copies import new_copy
from loads import bench
from processes import settle, state_bytes, thread_seconds, written_bytes
from servers import Cluster
from turns import command_line, take_turns, tell

ROWS = {"100 KB": 100_000, "20 KB": 20_000}
STORED_BYTES = 1_000_000_000
WORKFLOWS = 120_000
# Longer than from one checkpoint to the next, so that what is removed is in files.
SETTINGS = {"PERPETUO_CLUSTER__NAMESPACE_RETENTION": "10s"}
UNCHECKED = ["--verify-max", "0"]


def run(binary: str, server: str, input_bytes: int) -> dict:
    with Cluster(new_copy(server), 1, SETTINGS) as node:
        if input_bytes:
            bench(binary, node, [*exactly(STORED_BYTES // input_bytes, "start", 50), "--leave-open", *UNCHECKED, "--input-bytes", str(input_bytes)])
            settle(node.pids)
        folder, merging = node.folder.name, partial(thread_seconds, node.pids[0], "state-files")
        written, merged = written_bytes(folder), merging()
        report = bench(binary, node, [*exactly(WORKFLOWS, "activities"), *UNCHECKED])
        written, merged = written_bytes(folder) - written, merging() - merged
        settle(node.pids)
        return {
            "KB to the device each": written / WORKFLOWS / 1e3,
            # A tick at least: there may have been none.
            "merges: CPU s": max(merged, 0.01),
            "CPU ms each": report["server_cpu_ms_each"],
            "per second": report["per_second"],
            "p99 ms": report["latency_ms"]["p99"],
            "MB of state at the end": state_bytes(folder) / 1e6,
        }


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        name, other = ("before", (before, ROWS[row])) if before else ("empty", (binary, 0))
        runs = take_turns(pairs, partial(run, binary, binary, ROWS[row]), partial(run, binary, *other))
        tell(runs, row, name, {figure: lambda report, figure=figure: report[figure] for figure in runs[0][0]})


if __name__ == "__main__":
    main()
