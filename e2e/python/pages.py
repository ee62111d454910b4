"""What it costs a node to give whole histories, page by page, from the files of its store.

    python3 e2e/python/pages.py BINARY [PAIRS [BEFORE [ROW]...]]

It takes turns with the build BEFORE, or else with the same histories read the other way.

long    1,000 activities, one after the other
large   40 signals of 500 KB
"""

import tempfile
from functools import partial

from aging import NAME, exactly
from copies import new_copy
from loads import bench
from processes import peak_bytes, settle
from servers import DevServer
from turns import FIGURES, command_line, take_turns, tell

WORKFLOWS = 8
SIGNALS = 40
LONG = [*exactly(WORKFLOWS, "activities", WORKFLOWS), "--activities", "1000"]
LARGE = [*exactly(WORKFLOWS * SIGNALS, "signals", 1), "--signals-per-workflow", str(SIGNALS), "--input-bytes", "500000"]
READS = ["--scenario", "histories", *NAME, "--workflows", str(WORKFLOWS), "-c", "4", "--warmup", "1s", "--duration", "4s"]
ROWS = {
    "long, oldest first": (LONG, False),
    "long, newest first": (LONG, True),
    "large, oldest first": (LARGE, False),
    "large, newest first": (LARGE, True),
}
TOLD = FIGURES | {"MB at most": lambda report: report["peak"] / 1e6}


def run(binary: str, filling: list[str], server: str, newest_first: bool) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-pages-") as data, DevServer(new_copy(server), data=data) as node:
        bench(binary, node, [*filling, *NAME, "--verify-max", "0"])
        # It writes its files, and forgets what it had in memory.
        node.stop()
        node.start()
        settle(node.pids)
        return bench(binary, node, READS + ["--newest-first"] * newest_first) | {"peak": peak_bytes(node.process.pid)}


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        filling, newest_first = ROWS[row]
        name, other = ("before", (before, newest_first)) if before else ("the other way", (binary, not newest_first))
        tell(take_turns(pairs, partial(run, binary, filling, binary, newest_first), partial(run, binary, filling, *other)), row, name, TOLD)


if __name__ == "__main__":
    main()
