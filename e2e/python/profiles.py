"""Where the CPU of the servers goes under each kind of load: shares of the samples of `perf`, which needs root.

    python3 e2e/python/profiles.py BINARY [RUNS [ROW]...]

A sample counts for the innermost function of its stack that belongs to an area, so that copying, allocating and protobuf count for who asked for
them. What is inlined counts for the function that it is in. The samples of all runs are taken together. The program must have its symbols.
"""

import re
import subprocess
import sys
import tempfile
import time
from collections import Counter

import tables
from loads import OF_GOALS, SECONDS, WARMUP_SECONDS, WINDOW, bench_command, let_leaders_spread, new_nodes
from turns import chosen

MANY = ("--shards", "64")
# Nodes, the load, and the options of the nodes.
ROWS = {name: (*row, ()) for name, row in OF_GOALS.items()}
ROWS |= {f"64 shards, {name}": (*row, MANY) for name, row in OF_GOALS.items() if name.endswith("400 in flight")}
# By how the name of a function begins.
AREAS = {
    "sockets": r"__\w+_sys_(sendto|sendmsg|recvfrom|writev|epoll_)",
    "disk": r"__\w+_sys_(pwrite|pread|fdatasync|fsync)",
    "HTTP/2": r"h2::",
    "calls": r"(frontend|matching|cluster::router)::",
    "peers": r"cluster::(peer|services)::",
    "shards": r"(history|execution)::",
    "Raft": r"(consensus|openraft)::",
    "log": r"storage::wal::",
    "store, index": r"(storage::kv|visibility)::",
}
# Of samples that belong to none of these, or to the kernel for another reason: waking and switching threads, faults, interrupts.
KERNEL, RUNTIME = "other kernel", "runtime"
COLUMNS = [KERNEL, *AREAS, RUNTIME]
PATTERNS = {area: re.compile(f"<?&?{pattern}") for area, pattern in AREAS.items()}
# Futures have large frames. A stack that is cut off loses its outer functions, which matter least.
RECORDING = ["--freq", "500", "--call-graph", "dwarf,16384"]


def area_of(stack: list[str]) -> str:
    """Its lines are `address function (file)`, the innermost first."""
    in_kernel = [line for line in stack if line.endswith("([kernel.kallsyms])")]
    functions = (line.split(maxsplit=1)[1] for line in in_kernel or stack)
    areas = (area for function in functions for area, pattern in PATTERNS.items() if pattern.match(function))
    return next(areas, KERNEL if in_kernel else RUNTIME)


def samples(binary: str, nodes: int, load: list[str], options: tuple[str, ...]) -> Counter:
    with new_nodes(binary, nodes, *options) as servers, tempfile.TemporaryDirectory() as folder:
        let_leaders_spread(nodes)
        data, pids = f"{folder}/perf.data", ",".join(map(str, servers.pids))
        with subprocess.Popen(bench_command(binary, servers, [*load, *WINDOW, "--verify-max", "0"]), stdout=subprocess.DEVNULL) as client:
            time.sleep(WARMUP_SECONDS)
            subprocess.run(["perf", "record", "--quiet", *RECORDING, "--output", data, "--pid", pids, "--", "sleep", str(SECONDS - 1)], check=True)
        assert client.returncode == 0, "the load has failed"
        # While the copy of the program is still there.
        script = ["perf", "script", "--input", data, "--no-inline", "--fields", "ip,sym,dso"]
        text = subprocess.run(script, stdout=subprocess.PIPE, text=True, check=True).stdout
    return Counter(area_of(stack.strip().splitlines()) for stack in text.split("\n\n") if stack.strip())


def main() -> None:
    binary, runs = [*sys.argv[1:], None, None][:2]
    if not binary or runs and not runs.isdigit():
        sys.exit(__doc__)
    for row in chosen(list(ROWS), sys.argv[3:]):
        counts = sum((samples(binary, *ROWS[row]) for _ in range(int(runs or 5))), Counter())
        assert counts["shards"] and counts["sockets"], "perf does not see the names of the functions, of the program or of the kernel"
        shares = {area: f"{100 * counts[area] / counts.total():.0f}" for area in COLUMNS}
        print(f"{row}  {counts.total():,} samples; per cent: {', '.join(f'{area} {share}' for area, share in shares.items())}", flush=True)
        tables.add_row(row, "all, per cent", shares)


main()
