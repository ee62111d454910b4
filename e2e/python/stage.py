"""Sets the stage for a suite: starts servers, runs one or more commands against them, and ends everything.

    python3 e2e/python/stage.py BINARY one -- COMMAND {address}
    python3 e2e/python/stage.py BINARY three -- COMMAND {address}
    python3 e2e/python/stage.py BINARY killing -- COMMAND {address} --rough
    python3 e2e/python/stage.py BINARY lossy --proxy PROGRAM -- COMMAND {address} --rough

`one` is a node on its own, `three` a cluster, `killing` a cluster of which a leader is killed (SIGKILL) every 20 seconds
and started again before the next is. With several nodes `{address}` is a small TCP balancer in front of them, as any
production set-up has: it hands each new connection to the next node that accepts it. It retries nothing: a connection
whose node dies is cut, and what happens then is up to the SDK. Of several commands, each after `--`, one more than there
are processors run side by side. With all of them at once, none would be done earlier, and workers be too late for timeouts.

`lossy` is one node behind the program of `e2e/go/lossy`, which loses answers. A run in which it has lost none fails.
"""

import argparse
import itertools
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from balancer import Balancer
from servers import Cluster, DevServer


class Killer:
    """Kills the leader of some shard, starts it again, and so on."""

    def __init__(self, cluster: Cluster, every_seconds: float, down_seconds: float = 4) -> None:
        self.cluster = cluster
        self.every_seconds = every_seconds
        self.down_seconds = down_seconds
        self.commands = {node["id"]: cluster.command_of(node["id"]) for node in cluster.description["nodes"]}
        self.kills = 0
        self.over = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def run(self) -> None:
        # The first leader falls early, so that even a short suite sees one fall.
        wait = min(self.every_seconds, 5)
        while not self.over.wait(wait):
            leader = self.cluster.leader_of(f"victim-{self.kills}")
            self.cluster.kill(leader)
            self.kills += 1
            self.over.wait(self.down_seconds)
            begun = time.monotonic()
            self.cluster.start(leader, self.commands[leader])
            print(f"stage: node {leader} killed, listens again {time.monotonic() - begun:.1f} s after its start", flush=True)
            wait = self.every_seconds - self.down_seconds

    def __enter__(self) -> "Killer":
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.over.set()
        self.thread.join()


def perform(commands: list[list[str]], address: str) -> int:
    """Runs the commands; the first exit code that is not 0."""
    def run(command: list[str]) -> int:
        return subprocess.run([word.replace("{address}", address) for word in command], check=False).returncode

    with ThreadPoolExecutor(max_workers=(os.cpu_count() or 1) + 1) as pool:
        return next((code for code in pool.map(run, commands) if code), 0)


def perform_lossy(commands: list[list[str]], proxy_command: list[str]) -> int:
    """The same behind the proxy."""
    with subprocess.Popen(proxy_command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as proxy:
        code = perform(commands, proxy.stdout.readline().strip())
        proxy.stdin.close()
        losses = int(proxy.stdout.readline())
    print(f"stage: {losses} answers lost")
    return code or int(losses == 0)


def main() -> int:
    if "--" not in sys.argv:
        sys.exit(__doc__)
    cut = sys.argv.index("--")
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("binary")
    parser.add_argument("mode", choices=["one", "three", "killing", "lossy"])
    parser.add_argument("--every-seconds", type=float, default=20)
    parser.add_argument("--proxy", help="of `lossy`: the program")
    parser.add_argument("--tasks", help="for that: the share of tasks that are lost on their way to workers")
    parser.add_argument("--silence", help="for that: how long it may take until a caller hears of a loss")
    args = parser.parse_args(sys.argv[1:cut])
    if args.mode == "lossy" and not args.proxy:
        parser.error("`lossy` needs --proxy")
    if args.mode != "lossy" and (args.proxy or args.tasks or args.silence):
        parser.error("--proxy, --tasks and --silence are only for `lossy`")
    groups = itertools.groupby(sys.argv[cut:], lambda word: word == "--")
    commands = [list(group) for is_mark, group in groups if not is_mark]
    if args.mode == "one":
        with DevServer(args.binary) as server:
            return perform(commands, server.address)
    if args.mode == "lossy":
        with DevServer(args.binary) as server:
            options = ["--tasks", args.tasks or "0", "--silence", args.silence or "0s"]
            return perform_lossy(commands, [args.proxy, server.address, *options])
    with Cluster(args.binary) as cluster:
        balancer = Balancer(cluster.addresses)
        if args.mode == "three":
            return perform(commands, balancer.address)
        with Killer(cluster, args.every_seconds) as killer:
            begun = time.monotonic()
            code = perform(commands, balancer.address)
        print(f"stage: {killer.kills} leaders killed and started again in {time.monotonic() - begun:.0f} s")
        return code


sys.exit(main())
