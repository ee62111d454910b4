"""What a node with 64 shards does when very many come at once.

    python3 e2e/python/crowds.py BINARY [PAIRS [BEFORE [ROW]...]]

It takes turns with the build BEFORE, or else with the same calls a few at a time. Calls that fail are repeated, as by an SDK.

connections  4,000 clients connect and make a call
requests     1,500 workflows are started with 1 MB each
answers      2,000 histories of 1 MB are read
"""

import tempfile
from dataclasses import dataclass
from functools import partial

from aging import NAME, exactly
from copies import new_copy
from loads import bench
from processes import peak_bytes, settle
from servers import DevServer, free_port
from turns import command_line, take_turns, tell

# What a node has by default in a container of 4 GiB.
BUDGET = ("--limits.in-flight-size", "256MiB")
FEW = 8
STORED = 200
LARGE = [*NAME, "--leave-open", "--verify-max", "0", "--input-bytes", "1000000"]
FIGURES = {name: lambda report, name=name: report[name] for name in ("seconds", "MB at most", "tries for each")}


class Node(DevServer):
    def command(self) -> list[str]:
        node = ["--node.id", "1", "--node.data-dir", self.data, "--cluster.members", f"1=127.0.0.1:{free_port()}"]
        ports = ["--listen.grpc", self.address, "--listen.admin", f"127.0.0.1:{free_port()}"]
        return [self.binary, "server", "run", "--log-level", "error", *node, *ports, *self.options]


@dataclass
class Crowd:
    scenario: str
    calls: int
    more: list[str]
    filling: list[str] | None = None


ROWS = {
    "connections": Crowd("calls", 4_000, ["--connections", "4000"]),
    "requests": Crowd("start", 1_500, LARGE),
    "answers": Crowd("histories", 2_000, [*NAME, "--workflows", str(STORED)], [*exactly(STORED, "start", FEW), *LARGE]),
}


def run(crowd: Crowd, binary: str, server: str, options: tuple[str, ...], at_once: int) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-crowd-") as data, Node(new_copy(server), data=data, options=options) as node:
        # Until the shards have leaders.
        bench(binary, node, crowd.filling or exactly(FEW, "activities", FEW))
        settle(node.pids)
        report = bench(binary, node, [*exactly(crowd.calls, crowd.scenario, at_once), "--timeout", "10m", *crowd.more])
        failed = sum(report["errors"].values())
        return dict(zip(FIGURES, (crowd.calls / report["per_second"], peak_bytes(node.process.pid) / 1e6, 1 + failed / crowd.calls)))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        crowd = ROWS[row]
        other = (before, (), crowd.calls) if before else (binary, BUDGET, FEW)
        runs = take_turns(pairs, partial(run, crowd, binary, binary, BUDGET, crowd.calls), partial(run, crowd, binary, *other))
        tell(runs, row, "before" if before else f"{FEW} at a time", FIGURES)


if __name__ == "__main__":
    main()
