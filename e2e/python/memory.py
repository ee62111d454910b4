"""The memory that a node needs for what it has stored, and what it costs to read that.

    python3 e2e/python/memory.py BINARY [PAIRS [BEFORE [ROW]...]]

A node is filled with workflows that sleep, and started again and again. It takes turns with the build BEFORE on the same files, or else with
a node that has a quarter of them. Cold reads come 400 a second, while the files are dropped from the page cache. Needs 15 GB of disk.
"""

import tempfile
from functools import partial

from aging import NAME, exactly
from cold import WINDOW, dropping
from loads import bench
from processes import peak_bytes, resident_bytes, settle, state_bytes
from servers import DevServer
from turns import command_line, take_turns, tell

# How many, their name, and the bytes of their input.
ROWS = {
    "small": (2_000_000, NAME, 0),
    "inputs of 30 KB": (300_000, NAME, 30_000),
    "ids of 900 bytes": (400_000, ["--name", "n" * 900], 0),
}
READS = 30_000
COLD_READS = ["--scenario", "histories", "--rate", "400", "-c", "1000", *WINDOW]


def fill(binary: str, data: str, row: str, count: int) -> None:
    _, name, input_bytes = ROWS[row]
    asleep = ["--leave-open", "--start-delay", "100h", "--verify-max", "0"]
    with DevServer(binary, data=data, options=("--headless",)) as node:
        bench(binary, node, [*exactly(count, "start"), *name, *asleep, "--input-bytes", str(input_bytes)])
        settle(node.pids)
        print(f"{row}: {count:,} take {state_bytes(data) / 1e6:,.0f} MB of disk", flush=True)


def run(binary: str, row: str, server: str, data: str, count: int) -> dict:
    with DevServer(server, data=data, options=("--headless",)) as node:
        settle(node.pids)
        most = peak_bytes(node.process.pid)
        any_of_them = [*ROWS[row][1], "--workflows", str(count)]
        report = bench(binary, node, [*exactly(READS, "histories", 50), *any_of_them])
        resident = resident_bytes(node.process.pid)
        with dropping(data):
            cold = bench(binary, node, [*COLD_READS, *any_of_them])
        return {
            "start: MB at most": most / 1e6,
            "MB after reads": resident / 1e6,
            "a history: CPU µs": report["server_cpu_ms_each"] * 1e3,
            "a cold one: p50 ms": cold["latency_ms"]["p50"],
        }


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        with tempfile.TemporaryDirectory(prefix="perpetuo-memory-") as folder:
            whole, quarter, count = f"{folder}/whole", f"{folder}/quarter", ROWS[row][0]
            fill(binary, whole, row, count)
            if not before:
                fill(binary, quarter, row, count // 4)
            name, other = ("before", (before, whole, count)) if before else ("a quarter", (binary, quarter, count // 4))
            runs = take_turns(pairs, partial(run, binary, row, binary, whole, count), partial(run, binary, row, *other))
            tell(runs, row, name, {figure: lambda report, figure=figure: report[figure] for figure in runs[0][0]})


if __name__ == "__main__":
    main()
