"""What a step costs workflows that live for long, on nodes with 64 shards: a signal with its task, or an update.

    python3 e2e/python/entities.py BINARY PAIRS LOAD [BEFORE [ROW ...]]

LOAD is `e2e/go/entities`, compiled. Most runs start on a copy of a store that their build has filled, so that no workflow is in the cache.
They take turns with the build BEFORE, or else with younger or fewer workflows. The rows at a moderate rate need BEFORE.
"""

import json
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, replace
from functools import partial

from copies import copy_of, new_copy
from loads import let_leaders_spread, new_nodes
from processes import exact_cpu_seconds, resident_bytes, settle
from servers import Cluster, DevServer
from turns import FIGURES, chosen, take_turns, tell

SHARDS = ("--shards", "64")
IN_FLIGHT = 100
RATE = 200
# Longer than a task may wait in a sticky queue: from then on a wake-up comes for each.
WARMUP_SECONDS = 6
SECONDS = 8
# Until then a start would find wake-ups, and read their workflows before anything is measured.
LAST_WAKE_UP_SECONDS = 16


@dataclass(frozen=True)
class Stored:
    """So many workflows have had so many signals or updates each; then so many more steps are measured."""

    of: str
    workflows: int
    age: int
    steps: int
    in_flight: int = 1
    burst: int = 1


SIGNALLED = Stored("signals", workflows=100, age=9_000, steps=100, burst=50)
UPDATED = Stored("updates", workflows=100, age=1_900, steps=100)
MANY = Stored("signals", workflows=100_000, age=3, steps=20_000, in_flight=IN_FLIGHT)
STORED = {
    "after 9,000 signals": (SIGNALLED, "after 100", replace(SIGNALLED, age=100)),
    "after 1,900 updates": (UPDATED, "after 100", replace(UPDATED, age=100)),
    "among 100,000": (MANY, "among 20,000", replace(MANY, workflows=20_000)),
}
MODERATE = {f"{RATE} a second": 1, f"{RATE} a second, 3 nodes": 3}


def drive(load: str, servers: DevServer | Cluster, of: str, workflows: int, steps: int, **flags: int | str) -> dict:
    flags = {"address": servers.addresses[0], "of": of, "workflows": workflows, "steps": steps, "in_flight": IN_FLIGHT} | flags
    before = exact_cpu_seconds(servers.pids)
    report = json.loads(subprocess.check_output([load, *(f"-{name.replace('_', '-')}={value}" for name, value in flags.items())]))
    return report | {"server_cpu_ms_each": 1e3 * (exact_cpu_seconds(servers.pids) - before) / steps}


def fill(binary: str, load: str, data: str, row: Stored) -> str:
    with DevServer(binary, data=data, options=("--headless", *SHARDS)) as node:
        settle(node.pids)
        drive(load, node, "starts", row.workflows, row.workflows)
        drive(load, node, row.of, row.workflows, row.workflows * row.age // row.burst, burst=row.burst)
        time.sleep(LAST_WAKE_UP_SECONDS)
        settle(node.pids)
    return data


def on_copy(load: str, row: Stored, server: str, data: str) -> dict:
    with copy_of(data) as copy, DevServer(new_copy(server), data=copy, options=("--headless", *SHARDS)) as node:
        settle(node.pids)
        return drive(load, node, row.of, row.workflows, row.steps, in_flight=row.in_flight) | {"MB": resident_bytes(node.process.pid) / 1e6}


def at_moderate_rate(load: str, nodes: int, server: str) -> dict:
    workflows = RATE * (WARMUP_SECONDS + SECONDS)
    with new_nodes(server, nodes, *SHARDS) as servers:
        let_leaders_spread(nodes)
        drive(load, servers, "starts", workflows, workflows)
        drive(load, servers, "signals", workflows, RATE * WARMUP_SECONDS, rate=RATE)
        return drive(load, servers, "signals", workflows, RATE * SECONDS, rate=RATE)


def main() -> None:
    if len(sys.argv) < 4 or not sys.argv[2].isdigit():
        sys.exit(__doc__)
    binary, pairs, load, before = [*sys.argv[1:], None][:4]
    for title in chosen([*STORED, *MODERATE], sys.argv[5:]) if before else STORED:
        if title in MODERATE:
            run = partial(at_moderate_rate, load, MODERATE[title])
            tell(take_turns(int(pairs), partial(run, binary), partial(run, before)), title, "before", FIGURES)
            continue
        row, name, lesser = STORED[title]
        with tempfile.TemporaryDirectory(prefix="perpetuo-entities-") as folder:
            data = fill(binary, load, f"{folder}/ours", row)
            their_row, their_build = (row, before) if before else (lesser, binary)
            theirs = partial(on_copy, load, their_row, their_build, fill(their_build, load, f"{folder}/other", their_row))
            runs = take_turns(int(pairs), partial(on_copy, load, row, binary, data), theirs)
        tell(runs, title, "before" if before else name, FIGURES | {"MB": lambda report: report["MB"]})


if __name__ == "__main__":
    main()
