"""`perpetuo bench` against servers that are there, or new ones on this disk. Load and worker share the machine with them."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator

from copies import new_copy
from servers import Cluster, DevServer

SPREADING_SECONDS = 10
SECONDS = 10
WARMUP_SECONDS = 2
WINDOW = ["--warmup", f"{WARMUP_SECONDS}s", "--duration", f"{SECONDS}s"]
TURN_SECONDS = 0.15
# The loads for which there are goals: the number of nodes, and what `bench` is told.
OF_GOALS = {
    "400 in flight": (1, ["-c", "400"]),
    "10 activities, 50 in flight": (1, ["-c", "50", "--activities", "10"]),
    "500 a second": (1, ["-c", "400", "--rate", "500"]),
    "one at a time": (1, ["-c", "1"]),
    "3 nodes, 400 in flight": (3, ["-c", "400"]),
    "3 nodes, one at a time": (3, ["-c", "1"]),
}


def bench_command(binary: str, servers: DevServer | Cluster, load: list[str]) -> list[str]:
    return [binary, "bench", "--address", ",".join(servers.addresses), "--server-pid", ",".join(map(str, servers.pids)), "--json", *load]


def bench(binary: str, servers: DevServer | Cluster, load: list[str]) -> dict:
    """Its report. Fails if the servers did not do their job."""
    return json.loads(subprocess.run(bench_command(binary, servers, load), stdout=subprocess.PIPE, text=True, check=True).stdout)


def send(servers: DevServer | Cluster, client: subprocess.Popen, number: int) -> None:
    for pid in servers.pids:
        os.kill(pid, number)
    client.send_signal(number)


def in_short_turns(binary: str, both: tuple[DevServer | Cluster, ...], *loads: list[str]) -> tuple[dict, ...]:
    """The reports of both, each of which was stopped with its load while the other ran. Latencies mean nothing then.

    There is one load for both, or one for each.
    """
    with contextlib.ExitStack() as stack:
        loaded = zip(both, itertools.cycle(loads))
        sides = [(servers, subprocess.Popen(bench_command(binary, servers, load), stdout=subprocess.PIPE)) for servers, load in loaded]
        for servers, client in sides:
            stack.callback(send, servers, client, signal.SIGCONT)
            stack.callback(client.kill)
            send(servers, client, signal.SIGSTOP)
        for side in itertools.cycle(sides):
            send(*side, signal.SIGCONT)
            time.sleep(TURN_SECONDS)
            send(*side, signal.SIGSTOP)
            codes = [client.poll() for _, client in sides]
            assert not any(codes), "a load has failed"
            if None not in codes:
                return tuple(json.load(client.stdout) for _, client in sides)


@contextlib.contextmanager
def new_node(server: str, *options: str) -> Iterator[DevServer]:
    with tempfile.TemporaryDirectory(prefix="perpetuo-load-") as folder:
        with DevServer(server, data=f"{folder}/data", options=("--headless", *options)) as node:
            yield node


def on_new_node(binary: str, *loads: list[str], server: str | None = None, options: tuple[str, ...] = ()) -> dict:
    """The report of the last load. `server` is another program that starts alike."""
    with new_node(server or binary, *options) as node:
        return [bench(binary, node, load) for load in loads][-1]


def new_nodes(server: str, nodes: int, *options: str) -> contextlib.AbstractContextManager[DevServer | Cluster]:
    """Of a copy of the program. Several have to spread their leaders before they are measured."""
    return new_node(new_copy(server), *options) if nodes == 1 else Cluster(new_copy(server), nodes, options=options)


def let_leaders_spread(nodes: int) -> None:
    """A new cluster moves them, which is not what is to be measured."""
    time.sleep(SPREADING_SECONDS if nodes > 1 else 0)


def on_new_nodes(binary: str, nodes: int, load: list[str], server: str | None = None, options: tuple[str, ...] = ()) -> dict:
    with new_nodes(server or binary, nodes, *options) as servers:
        let_leaders_spread(nodes)
        return bench(binary, servers, load)
