"""Starts of 500 KB, as fast as a cluster takes them; and what 50 small ones a second feel meanwhile."""

import json
import subprocess

from loads import bench, bench_command
from servers import Cluster

SECONDS = 15
INPUT_BYTES = 500_000
STARTS = ["--scenario", "start", "--leave-open", "--verify-max", "0", "--timeout", "120s", "--warmup", "0s", "--duration", f"{SECONDS}s"]
LARGE = [*STARTS, "--input-bytes", str(INPUT_BYTES)]
SMALL = [*STARTS, "-c", "2000", "--rate", "50"]
NAMES = ("MB per second", "p99 ms", "p50 ms of small", "p99 ms of small")
FIGURES = {name: lambda report, name=name: report[name] for name in NAMES}


def large_and_small(binary: str, asked: Cluster, in_flight: int) -> dict:
    with subprocess.Popen(bench_command(binary, asked, SMALL), stdout=subprocess.PIPE) as others:
        large = bench(binary, asked, [*LARGE, "-c", str(in_flight)])["latency_ms"]
        small = json.load(others.stdout)["latency_ms"]
    return dict(zip(NAMES, (large["count"] * INPUT_BYTES / 1e6 / SECONDS, large["p99"], small["p50"], small["p99"])))
