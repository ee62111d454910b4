"""The same load for this server and for others, in runs that take turns on one machine: workflows with one activity.

    cargo build --release --package server
    python3 e2e/python/peers.py target/release/perpetuo [PAIRS [restate|temporal]]

The others are Restate, which npm has, and the development server of Temporal, if `temporal` is on the path. All keep their data on this
disk; each run has a new server with its defaults, and a load and a worker of the same kind beside it. Needs cargo.
"""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from functools import partial

from servers import DevServer, free_port, wait_for_port
from turns import compare

SECONDS = 8
# With 200 in flight, Restate 1.8.1 did next to nothing on two cores. Why is not known, so nothing is said of that.
IN_FLIGHT = (50, 1)
LOAD = pathlib.Path(__file__).parents[1] / "restate"


def temporal(bench: str, binary: str, in_flight: int) -> dict:
    """Of this server or of the official one: both start alike, and `bench` speaks to either."""
    options = ("--headless", "--log-level", "never")
    with tempfile.TemporaryDirectory(prefix="temporal-peers-") as folder, DevServer(binary, data=f"{folder}/data", options=options) as server:
        load = ["-c", str(in_flight), "--warmup", "2s", "--duration", f"{SECONDS}s", "--verify-max", "0", "--json"]
        command = [bench, "bench", "--address", server.address, "--server-pid", str(server.process.pid), *load]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout)


def restate(binary: str, load: str, in_flight: int) -> dict:
    ingress, admin, node = free_port(), free_port(), free_port()
    settings = {
        "RESTATE_INGRESS__BIND_ADDRESS": f"127.0.0.1:{ingress}",
        "RESTATE_ADMIN__BIND_ADDRESS": f"127.0.0.1:{admin}",
        "RESTATE_BIND_ADDRESS": f"127.0.0.1:{node}",
        "RESTATE_ADVERTISED_ADDRESS": f"http://127.0.0.1:{node}",
        "RESTATE_DISABLE_TELEMETRY": "true",
        "RESTATE_LOG_FILTER": "warn",
    }
    with tempfile.TemporaryDirectory(prefix="restate-peers-") as data:
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        server = subprocess.Popen([binary, "--base-dir", data], env=os.environ | settings, **quiet)
        try:
            wait_for_port(admin, server)
            wait_for_port(ingress, server)
            urls = [f"http://127.0.0.1:{port}" for port in (ingress, admin)]
            urllib.request.urlopen(f"{urls[1]}/health").read()
            command = [load, *urls, str(server.pid), str(in_flight), str(SECONDS)]
            return json.loads(subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout)
        finally:
            server.kill()
            server.wait()


def restate_programs(folder: str) -> tuple[str, str]:
    """The server from its npm package, and the load that is built here."""
    subprocess.run(["npm", "install", "--silent", "--prefix", folder, "@restatedev/restate-server"], check=True)
    servers = [path for path in pathlib.Path(folder).rglob("bin/restate-server") if os.access(path, os.X_OK) and path.stat().st_size > 1 << 20]
    target = os.environ.get("CARGO_TARGET_DIR", str(LOAD / "target"))
    build = ["cargo", "build", "--release", "--quiet", "--target-dir", target, "--manifest-path", str(LOAD / "Cargo.toml")]
    subprocess.run(build, check=True)
    return str(servers[0]), f"{target}/release/restate-load"


def main() -> None:
    binary = sys.argv[1]
    pairs = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    official = shutil.which("temporal")
    wanted = sys.argv[3:] or ["restate", *["temporal"] * bool(official)]
    if unknown := set(wanted) - {"restate", "temporal"}:
        sys.exit(f"there is no peer {', '.join(unknown)}: restate or temporal")
    if "temporal" in wanted and not official:
        sys.exit("`temporal`, the official CLI, is not on the path")
    with tempfile.TemporaryDirectory(prefix="peers-") as folder:
        others = {}
        if "restate" in wanted:
            others["Restate"] = partial(restate, *restate_programs(folder))
        if "temporal" in wanted:
            others["Temporal"] = partial(temporal, binary, official)
        for in_flight in IN_FLIGHT:
            for name, other in others.items():
                compare(pairs, f"{in_flight:4} in flight", partial(temporal, binary, binary, in_flight), name, partial(other, in_flight))


main()
