"""What a large merge of the files of the state costs the load beside it.

    python3 e2e/python/merges.py BINARY [PAIRS [BEFORE [ROW]...]]

A node is filled until eight merged files are soon to be merged again, with about 1.1 million workflows. Copies of that store then take turns: with
the build BEFORE, or else with a new node. A run is long enough for the merge to begin; what is left of it is waited for, and counted.
The last row is of one copy for each build, which takes short turns with new nodes until the merge has ended, however many pairs that are.
"""

import json
import pathlib
import re
import subprocess
import tempfile
from functools import partial
from statistics import mean

from aging import WORK_IN_SHORT_TURNS, Full, exactly
from copies import copy_of, new_copy
from loads import bench, bench_command
from processes import peak_bytes, settle, state_sizes, thread_seconds
from servers import DevServer
from turns import OF_SHORT_TURNS, command_line, take_turns, tell

ROWS = {"400 in flight": [], "1,500 a second": ["--rate", "1500"]}
TO_ITS_END = "to its end, in short turns"
UNCHECKED = ["--verify-max", "0"]
LOAD = ["--scenario", "soak", "-c", "400", "--warmup", "2s", "--duration", "40s", *UNCHECKED]
# Less than a checkpoint has.
STEP = 10_000
# Half of what a flush writes, and half of a merge of eight of them.
FLUSHED_BYTES_MIN = 8e6
MERGED_BYTES_MIN = 64e6
# So many seconds in a row are looked at together.
SPAN = 5


def fill(binary: str, data: str) -> None:
    """Until there are seven merged files, and six of flushes. Its end writes one more."""
    with DevServer(binary, data=data) as node:
        while True:
            merged = sum(size >= MERGED_BYTES_MIN for size in state_sizes(data))
            flushed = sum(size >= FLUSHED_BYTES_MIN for size in state_sizes(data)) - merged
            if (merged, flushed) == (7, 6):
                return
            assert max(state_sizes(data), default=0) < 4 * MERGED_BYTES_MIN, "the merge has come too early"
            bench(binary, node, [*exactly(STEP, "activities"), *UNCHECKED])


def run(binary: str, server: str, store: str, load: list[str]) -> dict:
    with copy_of(store) as data, DevServer(new_copy(server), data=data) as node:
        largest = max(state_sizes(data), default=0)
        done = subprocess.run(bench_command(binary, node, [*LOAD, *load]), capture_output=True, text=True, check=True)
        report = json.loads(done.stdout)
        seconds = re.findall(r"throughput (\d+) /s  latency p99 ([\d.]+) ms", done.stderr)
        rates, p99s = ([float(figure) for figure in column] for column in zip(*seconds))
        during = thread_seconds(node.pids[0], "state-files")
        settle(node.pids)
        assert max(state_sizes(data), default=0) >= 4 * largest, "there was no large merge"
        return {
            "per second": report["per_second"],
            f"slowest {SPAN} s": min(mean(rates[at : at + SPAN]) for at in range(len(rates) - SPAN + 1)),
            "p99 ms": report["latency_ms"]["p99"],
            "worst second's p99": max(p99s),
            "CPU ms each": report["server_cpu_ms_each"],
            # A tick at least: there may have been none.
            "merges: CPU s": max(during, 0.01),
            "with what was left": max(thread_seconds(node.pids[0], "state-files"), 0.01),
            "MB at most": peak_bytes(node.pids[0]) / 1e6,
        }


def follow(server: str, name: str, store: str) -> None:
    with copy_of(store) as data, Full(new_copy(server), data, pairs=0) as node:
        merged = min(file for file in pathlib.Path(data).rglob("*.sst") if file.stat().st_size >= MERGED_BYTES_MIN)
        runs = []
        while merged.exists():
            runs.append(node.pair_in_short_turns(WORK_IN_SHORT_TURNS))
        title = f"{TO_ITS_END}, {name}"
        tell(runs, title, "new", OF_SHORT_TURNS)
        print(f"{title}  CPU of each pair", *(f"{full['server_cpu_ms_each'] / new['server_cpu_ms_each']:.2f}" for full, new in runs))
        print(f"{title}  merges took {thread_seconds(node.pids[0], 'state-files'):.1f} s of CPU")
        node.tell_memory(title)


def compare(binary: str, pairs: int, before: str | None, rows: list[str], store: str) -> None:
    with tempfile.TemporaryDirectory(prefix="perpetuo-merges-") as empty:
        name, other = ("before", (before, store)) if before else ("new", (binary, empty))
        for row in (row for row in rows if row in ROWS):
            tell(take_turns(pairs, partial(run, binary, binary, store, ROWS[row]), partial(run, binary, *other, ROWS[row])), row, name)
    if TO_ITS_END in rows:
        follow(binary, "now", store)
        if before:
            follow(before, "before", store)


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, [*ROWS, TO_ITS_END])
    with tempfile.TemporaryDirectory(prefix="perpetuo-merges-") as folder:
        fill(before or binary, f"{folder}/data")
        compare(binary, pairs, before, rows, f"{folder}/data")


if __name__ == "__main__":
    main()
