"""What it costs that a server can be watched: its CPU for each workflow with and without metrics, logs and traces, in runs that
take turns, each on a server of its own.

    cargo build --release --package server
    cargo build --release --package server --features metrics/off --target-dir /tmp/uncounted
    pip install grpcio
    python3 e2e/python/overhead.py target/release/perpetuo /tmp/uncounted/release/perpetuo [PAIRS]
"""

import concurrent.futures
import json
import subprocess
import sys
import tempfile
import threading
import urllib.request
from statistics import median

import grpc

from copies import new_copy
from servers import DevServer, free_port
from turns import take_turns

# Nobody asks Prometheus for more.
SCRAPE_SECONDS = 5
LOAD = ("--scenario", "activities", "-c", "100", "--warmup", "2s", "--duration", "8s", "--verify-max", "0", "--json")
QUIET = ("--headless",)


class Collector(grpc.GenericRpcHandler):
    """Takes spans of OpenTelemetry, and counts the calls."""

    def __init__(self) -> None:
        self.calls = 0
        self.server = grpc.server(concurrent.futures.ThreadPoolExecutor(1))
        self.server.add_generic_rpc_handlers((self,))
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()

    def service(self, _: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(self.take)

    def take(self, _: bytes, __: grpc.ServicerContext) -> bytes:
        self.calls += 1
        return b""


def cost(binary: str, options: tuple[str, ...], metrics_port: int | None = None) -> float:
    """Milliseconds of the server's CPU for one workflow with an activity."""
    over = threading.Event()

    def scrape() -> None:
        while not over.wait(SCRAPE_SECONDS):
            urllib.request.urlopen(f"http://127.0.0.1:{metrics_port}/metrics").read()

    if metrics_port:
        options = (*options, "--metrics-port", str(metrics_port))
    with tempfile.TemporaryDirectory(prefix="perpetuo-overhead-") as data, DevServer(new_copy(binary), data=data, options=options) as server:
        scraper = threading.Thread(target=scrape)
        if metrics_port:
            scraper.start()
        command = [binary, "bench", "--address", server.address, "--server-pid", str(server.process.pid), *LOAD]
        report = json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
        over.set()
        if metrics_port:
            scraper.join()
    return report["server_cpu_ms_each"]


def main() -> None:
    counted, uncounted = sys.argv[1:3]
    pairs = int(sys.argv[3]) if len(sys.argv) > 3 else 5
    collector = Collector()
    traced = (*QUIET, "--otlp-endpoint", f"127.0.0.1:{collector.port}", "--trace-one-in", "100")
    cases = {
        "metrics, read every 5 s": (lambda: cost(uncounted, QUIET), lambda: cost(counted, QUIET, free_port())),
        "logs at info": (lambda: cost(counted, QUIET), lambda: cost(counted, ("--headless", "--log-level", "info"))),
        "traces of one request in a hundred": (lambda: cost(counted, QUIET), lambda: cost(counted, traced)),
    }
    for name, (without, with_it) in cases.items():
        runs = take_turns(pairs, without, with_it)
        ratios = sorted(after / before for before, after in runs)
        before, after = (median(column) for column in zip(*runs))
        print(f"{name}: {before:.3f} ms without, {after:.3f} ms with; ratios {' '.join(f'{ratio:.3f}' for ratio in ratios)}, median {median(ratios):.3f}", flush=True)
    assert collector.calls, "no trace has arrived"


main()
