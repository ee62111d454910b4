"""A cluster whose nodes are far from each other, and near to their clients. It needs `cc`, `ip`, `unshare` and `/dev/net/tun`."""

import contextlib
import os
import pathlib
import subprocess
import sys
import time

from servers import Cluster, free_port

DEVICE = "wire"
HERE, BEYOND = "10.0.0.1", "10.0.0.2"
# As within a cloud.
MTU = 9000
ALONE = "PERPETUO_OWN_NETWORK"
READY_SECONDS_MAX = 60


def in_own_network() -> None:
    """Starts this script anew, where it has no other network than the one that it makes."""
    if ALONE not in os.environ:
        unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
        os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], os.environ | {ALONE: ""})
    ip("link set lo up")


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


class Distant(Cluster):
    """Real TCP, with the congestion control that most machines have. Each pair of nodes has `mbit` a second in each direction."""

    def __init__(self, binary: str, round_trip_ms: int, mbit: int, nodes: int = 3, options: tuple[str, ...] = ()) -> None:
        assert ALONE in os.environ, "call in_own_network first"
        super().__init__(binary, nodes, options=options)
        self.way = (str(round_trip_ms), str(mbit))

    def __enter__(self) -> "Distant":
        with contextlib.ExitStack() as stack:
            folder = pathlib.Path(stack.enter_context(self.folder))
            self.lay_wire(stack, folder / "wire")
            ports = {node: free_port() for node in range(1, self.nodes + 1)}
            self.description = {"nodes": [self.describe(node, folder) for node in ports]}
            stack.callback(lambda: [self.kill(node) for node in list(self.restarted)])
            for node in self.description["nodes"]:
                settings = {
                    "node.id": node["id"],
                    "node.data-dir": folder / str(node["id"]),
                    "cluster.members": ",".join(f"{node}={BEYOND}:{port}" for node, port in ports.items()),
                    "listen.peer": f"{HERE}:{ports[node['id']]}",
                    "tls.peer.insecure": "true",
                    **{f"listen.{port}": node[f"{port}_address"] for port in ("grpc", "admin", "metrics")},
                }
                self.spawn(node["id"], [self.binary, "server", "run", *(f"--{key}={value}" for key, value in settings.items()), *self.options])
            self.wait_until_led()
            self.stack = stack.pop_all()
        return self

    def lay_wire(self, stack: contextlib.ExitStack, program: pathlib.Path) -> None:
        subprocess.run(["cc", "-O2", "-o", program, pathlib.Path(__file__).with_name("ops") / "wire.c"], check=True)
        ip(f"tuntap add {DEVICE} mode tun")
        stack.callback(ip, f"link delete {DEVICE}")
        wire = stack.enter_context(subprocess.Popen([program, DEVICE, *self.way]))
        stack.callback(wire.kill)
        ip(f"address add {HERE} dev {DEVICE}")
        ip(f"link set {DEVICE} mtu {MTU} txqueuelen 10000 up")
        ip(f"route add {BEYOND} dev {DEVICE} congctl cubic")

    @staticmethod
    def describe(node: int, folder: pathlib.Path) -> dict:
        addresses = {f"{port}_address": f"127.0.0.1:{free_port()}" for port in ("grpc", "admin", "metrics")}
        return {"id": node, "log": folder / f"{node}.log", **addresses}

    def wait_until_led(self) -> None:
        deadline = time.monotonic() + READY_SECONDS_MAX
        while not all((shards := self.shards(node)) and all(shard.get("leader") for shard in shards) for node in self.restarted):
            if time.monotonic() > deadline:
                raise TimeoutError("the cluster did not become ready")
            time.sleep(0.2)

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self.restarted.values()]

    def __exit__(self, *_: object) -> None:
        self.stack.close()
