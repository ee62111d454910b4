"""What a start reads of a large store when the page cache has none of it, as after a reboot.

    python3 e2e/python/starts.py BINARY [PAIRS [BEFORE]]

A node is filled with ten million workflows that sleep, and started again and again. It takes turns with the build BEFORE on the same
files, or else with a node that has a quarter of them. Needs 10 GB of disk.
"""

import os
import tempfile
import time
from functools import partial

from aging import Full
from cold import drop
from memory import fill
from processes import io_count, settle
from turns import command_line, take_turns, tell

WORKFLOWS = 10_000_000


def start(binary: str, server: str, data: str) -> dict:
    node = Full(server, data, 0)
    # What is not written yet cannot be dropped.
    os.sync()
    drop(data, "*/*")
    begun = time.monotonic()
    with node:
        # The same load for both.
        node.binary = binary
        node.probe()
        seconds, read = time.monotonic() - begun, io_count(node.process.pid, "read_bytes")
        settle(node.pids)
        return {"s until workflows are done": seconds, "MB read until then": read / 1e6, "until it is quiet": io_count(node.process.pid, "read_bytes") / 1e6}


def main() -> None:
    binary, pairs, before, _ = command_line(__doc__, [])
    with tempfile.TemporaryDirectory(prefix="perpetuo-starts-") as folder:
        whole, quarter = f"{folder}/whole", f"{folder}/quarter"
        fill(binary, whole, "small", WORKFLOWS)
        if not before:
            fill(binary, quarter, "small", WORKFLOWS // 4)
        name, other = ("before", (before, whole)) if before else ("a quarter", (binary, quarter))
        tell(take_turns(pairs, partial(start, binary, binary, whole), partial(start, binary, *other)), f"{WORKFLOWS:,}", name)


if __name__ == "__main__":
    main()
