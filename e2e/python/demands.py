"""What it costs a node with 64 shards to find the tasks of some queues among a million that wait in a thousand.

    python3 e2e/python/demands.py BINARY [PAIRS [BEFORE]]

Each run starts on a copy of the store. Then the workers of further queues come back one after the other, and take all their tasks.
At last tasks are taken from the thousand in turns. It takes turns with the build BEFORE, or else with a node that has a quarter of the million.
"""

import tempfile
import time
from functools import partial

from aging import NAME, exactly
from copies import copy_of, new_copy
from loads import bench
from processes import exact_cpu_seconds, peak_bytes, settle
from queues import OPTIONS, fill
from servers import DevServer
from turns import command_line, take_turns, tell

TASKS = 1_000_000
QUEUES = 1_000
# The further queues: how many tasks each has, and how many there are of that length.
SHORT = {100: 4, 1_000: 4}
TAKEN_IN_TURNS = 60_000


def short_load(scenario: str, tasks: int, number: int) -> list[str]:
    return [*exactly(tasks, scenario, 16), "--name", f"short-{tasks}-{number}"]


def store(binary: str, data: str, count: int) -> str:
    with DevServer(binary, data=fill(binary, data, count, QUEUES), options=OPTIONS) as node:
        for tasks, queues in SHORT.items():
            for number in range(queues):
                bench(binary, node, [*short_load("start", tasks, number), "--leave-open", "--verify-max", "0"])
        settle(node.pids)
    return data


def take(binary: str, node: DevServer, tasks: int, loads: list[list[str]]) -> dict:
    """Each load takes so many. The CPU is counted until the node is quiet: shards read on when the worker has what it wants."""
    before, seconds = exact_cpu_seconds(node.pids), 0.0
    for load in loads:
        begun = time.monotonic()
        bench(binary, node, load)
        seconds += time.monotonic() - begun
    settle(node.pids)
    return {"server CPU, ms each": 1e3 * (exact_cpu_seconds(node.pids) - before) / (tasks * len(loads)), "seconds": seconds / len(loads)}


def run(binary: str, server: str, data: str) -> dict[str, dict]:
    with copy_of(data) as copy, DevServer(new_copy(server), data=copy, options=OPTIONS) as node:
        settle(node.pids)
        rows = {"a start": {"server CPU, s": exact_cpu_seconds(node.pids), "MB at most": peak_bytes(node.process.pid) / 1e6}}
        for tasks, queues in SHORT.items():
            rows[f"a queue of {tasks:,}"] = take(binary, node, tasks, [short_load("drain", tasks, number) for number in range(queues)])
        in_turns = [*exactly(TAKEN_IN_TURNS, "drain", 200), "--queues", str(QUEUES), *NAME]
        return rows | {f"{TAKEN_IN_TURNS:,} in turns": take(binary, node, TAKEN_IN_TURNS, [in_turns])}


def main() -> None:
    binary, pairs, before, _ = command_line(__doc__, [])
    with tempfile.TemporaryDirectory(prefix="perpetuo-demands-") as folder:
        data = store(before or binary, f"{folder}/many", TASKS)
        other = (before, data) if before else (binary, store(binary, f"{folder}/fewer", TASKS // 4))
        runs = take_turns(pairs, partial(run, binary, binary, data), partial(run, binary, *other))
    for row, figures in runs[0][0].items():
        pairs_of_row = [(ours[row], theirs[row]) for ours, theirs in runs]
        tell(pairs_of_row, row, "before" if before else "a quarter", {name: lambda report, name=name: report[name] for name in figures})


if __name__ == "__main__":
    main()
