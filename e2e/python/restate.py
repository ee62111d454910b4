"""Restate under the load of `e2e/restate`: one node, or several that each have a copy of everything."""

import contextlib
import json
import os
import pathlib
import subprocess
import tempfile
import urllib.request

from loads import let_leaders_spread
from servers import free_port, wait_for_port

# The goals in `docs/benchmarks.md` are set beside this one.
VERSION = os.environ.get("PEER_VERSION", "1.7.12")
LOAD = pathlib.Path(__file__).parents[1] / "restate"


class Restate:
    def __init__(self, folder: str) -> None:
        """Installs the server from its npm package into the folder, and builds the load."""
        subprocess.run(["npm", "install", "--silent", "--ignore-scripts", "--prefix", folder, f"@restatedev/restate-server@{VERSION}"], check=True)
        self.server = max(pathlib.Path(folder).rglob("bin/restate-server"), key=lambda path: path.stat().st_size)
        target = os.environ.get("CARGO_TARGET_DIR", str(LOAD / "target"))
        subprocess.run(["cargo", "build", "--release", "--quiet", "--target-dir", target, "--manifest-path", LOAD / "Cargo.toml"], check=True)
        self.load = f"{target}/release/restate-load"

    def run(self, nodes: int, in_flight: int, steps: int, seconds: int, rate: int | None) -> dict:
        """A report like that of `bench`, of new servers."""
        ingresses, admins, peers = ([free_port() for _ in range(nodes)] for _ in range(3))
        with tempfile.TemporaryDirectory(prefix="restate-peers-") as data, contextlib.ExitStack() as stack:
            servers = []
            for ports in zip(ingresses, admins, peers):
                command = [self.server, "--base-dir", data, "--node-name", f"node-{len(servers)}"]
                server = subprocess.Popen(command, env=os.environ | settings(*ports, peers), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
                servers.append(stack.enter_context(server))
                stack.callback(server.kill)
            for server, ingress, admin in zip(servers, ingresses, admins):
                wait_for_port(ingress, server)
                wait_for_port(admin, server)
                urllib.request.urlopen(f"{url(admin)}/health", timeout=60).read()
            let_leaders_spread(nodes)
            pids = ",".join(str(server.pid) for server in servers)
            numbers = [str(number) for number in (in_flight, steps, seconds, rate) if number is not None]
            command = [self.load, ",".join(map(url, ingresses)), url(admins[0]), pids, *numbers]
            return json.loads(subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=seconds + 120).stdout)


def url(port: int) -> str:
    return f"http://127.0.0.1:{port}"


def settings(ingress: int, admin: int, own: int, peers: list[int]) -> dict[str, str]:
    """Where it listens and who else is there. All else is as it comes."""
    alone = {
        "RESTATE_INGRESS__BIND_ADDRESS": f"127.0.0.1:{ingress}",
        "RESTATE_ADMIN__BIND_ADDRESS": f"127.0.0.1:{admin}",
        "RESTATE_BIND_ADDRESS": f"127.0.0.1:{own}",
        "RESTATE_ADVERTISED_ADDRESS": url(own),
        "RESTATE_DISABLE_TELEMETRY": "true",
        "RESTATE_LOG_FILTER": "warn",
    }
    together = {
        "RESTATE_DEFAULT_REPLICATION": str(len(peers)),
        "RESTATE_AUTO_PROVISION": json.dumps(own == peers[0]),
        "RESTATE_METADATA_CLIENT__ADDRESSES": json.dumps([url(peer) for peer in peers]),
    }
    return alone | together if len(peers) > 1 else alone
