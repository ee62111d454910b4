"""Whether a node that has filled its disk works again when retention has removed a part of what it stores.

    python3 e2e/python/full.py BINARY [PAIRS [BEFORE]]

It does workflows with inputs of 100 KB on a file system of 4 GiB in memory, until it refuses. Then it is started with its clock put forward
(`faketime`), so that the oldest fifth or so is past retention. It takes turns with the build BEFORE, if there is one. Needs root.
"""

import contextlib
import json
import shutil
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from functools import partial

from aging import DAY_SECONDS, Full, clock_put_forward, exactly
from loads import bench, bench_command
from processes import settle, state_bytes
from turns import command_line, take_turns

LOAD = ["--input-bytes", "100000", "--verify-max", "0"]
OLD_BYTES = 700_000_000
# A checkpoint comes within five minutes, on any disk.
PATIENCE_SECONDS = 330
REFUSED = 429


@contextlib.contextmanager
def small_disk() -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="perpetuo-full-") as folder:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4g", "tmpfs", folder], check=True)
        try:
            yield folder
        finally:
            subprocess.run(["umount", "-l", folder], check=True)


def takes_work(node: Full) -> bool:
    url = f"http://127.0.0.1:{node.http}/api/v1/namespaces/default/workflows/{uuid.uuid4()}"
    start = json.dumps({"workflowType": {"name": "probe"}, "taskQueue": {"name": "probe"}}).encode()
    try:
        urllib.request.urlopen(urllib.request.Request(url, start, {"Content-Type": "application/json"})).close()
    except urllib.error.HTTPError as error:
        if error.code != REFUSED:
            raise
        return False
    return True


def start_later(node: Full, days: float) -> None:
    node.stop()
    node.around = clock_put_forward(days * DAY_SECONDS)
    node.start()
    settle(node.pids)


def fill(binary: str, node: Full) -> None:
    """A merge may have it refuse for a moment, which does not count."""
    while takes_work(node):
        command = bench_command(binary, node, [*LOAD, "-c", "8", "--duration", "3600s"])
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as load:
            while load.poll() is None and takes_work(node):
                time.sleep(0.2)
            load.kill()
        settle(node.pids)


def run(binary: str, server: str) -> str:
    with small_disk() as folder, Full(server, f"{folder}/data", 0, "--log-level", "error") as node:
        while state_bytes(folder) < OLD_BYTES:
            bench(binary, node, [*exactly(300, "activities", 8), *LOAD])
        start_later(node, 0.5)
        fill(binary, node)
        stored, begun = node.executions(), time.monotonic()
        start_later(node, 1.25)
        while not (works := takes_work(node)) and time.monotonic() < begun + PATIENCE_SECONDS:
            time.sleep(0.5)
        outcome = f"{'works again' if works else 'still refuses'} after {time.monotonic() - begun:.0f} s"
        settle(node.pids)
        return f"{outcome}; {1 - node.executions() / stored:.0%} of {stored:,} are removed, {shutil.disk_usage(folder).free / 1e6:.0f} MB free"


def main() -> None:
    binary, pairs, before, _ = command_line(__doc__, [])
    tell = lambda name, server: server and print(f"{name}: {run(binary, server)}", flush=True)
    take_turns(pairs, partial(tell, "now", binary), partial(tell, "before", before))


if __name__ == "__main__":
    main()
