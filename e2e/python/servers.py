"""Starts and ends servers as a user would: by argv, ports and signals."""

import contextlib
import itertools
import json
import os
import pathlib
import signal
import socket
import subprocess
import tempfile
import time


# Below those that Linux gives to outgoing connections: one of these could take the port before the server does.
PORTS = range(20_000, 32_000)
# Processes that run side by side begin so far apart.
candidates = itertools.count(os.getpid() * 251)
# Before a program. With `-D` that is the process that was started, and not its child.
FAILING_SYNCS = ("strace", "-D", "-f", "-o", "/dev/null", "-e", "trace=fdatasync", "-e", "inject=fdatasync:error=EIO")


def free_port() -> int:
    """No other call of this process gets the same."""
    for candidate in itertools.islice(candidates, len(PORTS)):
        port = PORTS[candidate % len(PORTS)]
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise RuntimeError("no port is free")


def wait_for_port(port: int, process: subprocess.Popen, seconds: float = 30) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if process.poll() is not None:
            raise RuntimeError(f"the server ended with {process.returncode} before it listened")
        with socket.socket() as probe:
            probe.settimeout(0.2)
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.01)
    raise TimeoutError(f"nothing listens on port {port}")


class DevServer:
    """`perpetuo server start-dev`. `kill()` and `start()` may be called again and again."""

    def __init__(
        self, binary: str, port: int | None = None, data: str | None = None, options: tuple[str, ...] = ("--headless",)
    ) -> None:
        self.binary = binary
        self.options = options
        self.port = port or free_port()
        self.data = data
        self.process: subprocess.Popen | None = None

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def addresses(self) -> list[str]:
        return [self.address]

    @property
    def pids(self) -> list[int]:
        return [self.process.pid]

    def command(self) -> list[str]:
        argv = [self.binary, "server", "start-dev", "--port", str(self.port), *self.options]
        if "--log-level" not in argv:
            argv += ["--log-level", "warn"]
        if self.data:
            argv += ["--db-filename", self.data]
        return argv

    def start(self) -> None:
        self.process = subprocess.Popen(self.command(), stdout=subprocess.DEVNULL)
        wait_for_port(self.port, self.process)

    def kill(self) -> None:
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self) -> float:
        """Ends it politely; returns how long that took."""
        begun = time.monotonic()
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(timeout=20)
        return time.monotonic() - begun

    def __enter__(self) -> "DevServer":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self.process and self.process.poll() is None:
            self.stop()


class Wrapped(DevServer):
    """A server that is started by way of another program, unless `around` is empty."""

    def __init__(self, binary: str, data: str, around: list[str], options: tuple[str, ...] = ()) -> None:
        super().__init__(binary, data=data, options=("--headless", *options))
        self.around = around

    def command(self) -> list[str]:
        return [*self.around, *super().command()]


class Floor:
    """Nodes of the yardstick, `crates/floor`. The last one leads."""

    def __init__(self, program: str, nodes: int, failing: tuple[int, ...] = ()) -> None:
        """No sync succeeds at the nodes with the `failing` numbers, which count from 0."""
        self.program = program
        self.nodes = nodes
        self.failing = failing
        self.processes: list[subprocess.Popen] = []
        self.addresses: list[str] = []
        self.pids: list[int] = []

    def __enter__(self) -> "Floor":
        with contextlib.ExitStack() as stack:
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="perpetuo-floor-"))
            followers = [f"127.0.0.1:{free_port()}" for _ in range(self.nodes - 1)]
            for number, role in enumerate([*(["--follow", address] for address in followers), followers]):
                port = free_port()
                command = [*(FAILING_SYNCS if number in self.failing else ()), self.program, f"127.0.0.1:{port}", f"{folder}/{number}", *role]
                process = stack.enter_context(subprocess.Popen(command, stderr=subprocess.PIPE if self.failing else None, text=True))
                self.processes.append(process)
                self.addresses.append(f"127.0.0.1:{port}")
                self.pids.append(process.pid)
                stack.callback(process.kill)
                wait_for_port(port, process)
            self.stack = stack.pop_all()
        return self

    def last_words(self, number: int) -> str:
        """Of a failing node, once it has ended."""
        return self.processes[number].communicate(timeout=60)[1]

    def __exit__(self, *_: object) -> None:
        # Or the last ones complain that the others have left.
        for process in self.processes:
            process.send_signal(signal.SIGSTOP)
        self.stack.close()


class Cluster:
    """`perpetuo cluster dev --nodes 3`, and the means to find and kill a leader."""

    def __init__(self, binary: str, nodes: int = 3, settings: dict[str, str] | None = None, options: tuple[str, ...] = ()) -> None:
        """Settings are those of all nodes, by the names of their variables."""
        self.binary = binary
        self.settings = settings or {}
        self.nodes = nodes
        self.options = options
        self.folder = tempfile.TemporaryDirectory(prefix="perpetuo-cluster-")
        self.restarted: dict[int, subprocess.Popen] = {}

    def __enter__(self) -> "Cluster":
        argv = [self.binary, "cluster", "dev", "--nodes", str(self.nodes), "--dir", self.folder.name, "--port", "0", *self.options]
        self.process = subprocess.Popen(argv, stdout=subprocess.DEVNULL, env={**os.environ, **self.settings})
        description = pathlib.Path(self.folder.name, "cluster.json")
        deadline = time.monotonic() + 60
        while not description.exists():
            if self.process.poll() is not None:
                raise RuntimeError(f"the cluster ended with {self.process.returncode}")
            if time.monotonic() > deadline:
                raise TimeoutError("the cluster did not become ready")
            time.sleep(0.05)
        self.description = json.loads(description.read_text())
        return self

    @property
    def addresses(self) -> list[str]:
        return [node["grpc_address"] for node in self.description["nodes"]]

    @property
    def pids(self) -> list[int]:
        """Of the nodes as the cluster has started them."""
        return [node["pid"] for node in self.description["nodes"]]

    def leader_of(self, workflow_id: str, namespace: str = "default") -> int:
        """The node id of the leader of the workflow's shard."""
        for node in self.description["nodes"]:
            argv = [self.binary, "shard", "of", "--namespace", namespace, "--workflow-id", workflow_id]
            argv += ["--admin-address", node["admin_address"], "--output", "json"]
            done = subprocess.run(argv, capture_output=True, text=True, timeout=20)
            if done.returncode == 0 and json.loads(done.stdout).get("leader"):
                return json.loads(done.stdout)["leader"]
        raise RuntimeError(f"no node knows the leader of {workflow_id}")

    def shards(self, node_id: int) -> list[dict]:
        """As that node sees them; none while it does not answer."""
        argv = [self.binary, "shard", "list", "--address", self.node(node_id)["admin_address"], "--output", "json"]
        return json.loads(subprocess.run(argv, capture_output=True).stdout or "[]")

    def terms(self) -> int:
        """The sum of those of all shards."""
        shards = self.shards(1)
        assert shards, "the first node does not answer"
        return sum(shard["term"] for shard in shards)

    def pid(self, node_id: int) -> int:
        return self.restarted[node_id].pid if node_id in self.restarted else self.node(node_id)["pid"]

    def kill(self, node_id: int) -> None:
        if again := self.restarted.pop(node_id, None):
            again.kill()
            again.wait()
        else:
            os.kill(self.node(node_id)["pid"], signal.SIGKILL)

    def command_of(self, node_id: int) -> list[str]:
        """The argv of a node that runs."""
        raw = pathlib.Path(f"/proc/{self.pid(node_id)}/cmdline").read_text()
        return raw.rstrip("\0").split("\0")

    def spawn(self, node_id: int, command: list[str]) -> None:
        with open(self.node(node_id)["log"], "ab") as log:
            self.restarted[node_id] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def start(self, node_id: int, command: list[str]) -> None:
        """Starts a killed node again, with the data that it had."""
        self.spawn(node_id, command)
        wait_for_port(int(self.node(node_id)["grpc_address"].rsplit(":", 1)[1]), self.restarted[node_id])

    def node(self, node_id: int) -> dict:
        return next(node for node in self.description["nodes"] if node["id"] == node_id)

    def __exit__(self, *_: object) -> None:
        for process in self.restarted.values():
            process.terminate()
        for process in self.restarted.values():
            process.wait(timeout=20)
        self.process.send_signal(signal.SIGINT)
        self.process.wait(timeout=30)
        self.folder.cleanup()
