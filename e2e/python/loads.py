"""`perpetuo bench` against servers that are there, or new ones on this disk. Load and worker share the machine with them."""

import contextlib
import json
import subprocess
import tempfile
import time
from collections.abc import Iterator

from servers import Cluster, DevServer

# A new cluster moves its leaders, which is not what is to be measured.
SETTLING_SECONDS = 10
SECONDS = 10
WINDOW = ["--warmup", "2s", "--duration", f"{SECONDS}s"]


def bench_command(binary: str, servers: DevServer | Cluster, load: list[str]) -> list[str]:
    return [binary, "bench", "--address", ",".join(servers.addresses), "--server-pid", ",".join(map(str, servers.pids)), "--json", *load]


def bench(binary: str, servers: DevServer | Cluster, load: list[str]) -> dict:
    """Its report. Fails if the servers did not do their job."""
    return json.loads(subprocess.run(bench_command(binary, servers, load), stdout=subprocess.PIPE, text=True, check=True).stdout)


@contextlib.contextmanager
def new_node(server: str, *options: str) -> Iterator[DevServer]:
    with tempfile.TemporaryDirectory(prefix="perpetuo-load-") as folder:
        with DevServer(server, data=f"{folder}/data", options=("--headless", *options)) as node:
            yield node


def on_new_node(binary: str, *loads: list[str], server: str | None = None, options: tuple[str, ...] = ()) -> dict:
    """The report of the last load. `server` is another program that starts alike."""
    with new_node(server or binary, *options) as node:
        return [bench(binary, node, load) for load in loads][-1]


def on_new_nodes(binary: str, nodes: int, load: list[str]) -> dict:
    if nodes == 1:
        return on_new_node(binary, load)
    with Cluster(binary, nodes) as cluster:
        time.sleep(SETTLING_SECONDS)
        return bench(binary, cluster, load)
