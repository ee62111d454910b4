"""What a wake-up costs a large store when they come at a moderate rate, as they do for all the life of most nodes.

    python3 e2e/python/wake_ups.py BINARY [PAIRS [BEFORE [ROW]...]]

A million are spread over an hour, and the clock is put forward to the first (`faketime`). There is no other load. At the same time
runs a store that lasts just long enough, or a large one that the build BEFORE has filled.

removals    workflows are done, and their retention ends
timers      workflows sleep, and then get a task that nobody takes
"""

import tempfile
import time

from aging import DAY_SECONDS, Full, clock_put_forward, exactly, tasks_done
from copies import new_copy
from processes import exact_cpu_seconds, reads, resident_bytes
from servers import free_port
from turns import command_line, tell

WORKFLOWS = 1_000_000
PER_SECOND = 300
# So many are made with the same retention or delay.
BUNCH = 3_000
# A multiple of the time after which shards look further ahead, and of that between two bunches.
PAIR_SECONDS = 60
FIGURES = ("server CPU, ms each", "reads each", "MB")


class Node(Full):
    def __init__(self, binary: str, data: str) -> None:
        self.metrics = free_port()
        super().__init__(binary, data, 0, "--metrics-port", str(self.metrics))

    def look(self) -> tuple[float, float, int]:
        """Wake-ups, CPU seconds and reads so far."""
        return tasks_done(self.metrics, "TimerActiveTask"), exact_cpu_seconds(self.pids), reads(self.process.pid)


def removals(node: Node, count: int, seconds: float) -> None:
    node.set_retention(seconds)
    node.bench([*exactly(count, "activities"), "--verify-max", "0"])


def timers(node: Node, count: int, seconds: float) -> None:
    node.bench([*exactly(count, "start"), "--leave-open", "--start-delay", f"{seconds * 1000:.0f}ms", "--verify-max", "0"])


ROWS = {"removals": removals, "timers": timers}


def fill(binary: str, data: str, row: str, count: int, first: float) -> None:
    """Their wake-ups come from the time `first` on."""
    with Node(binary, data) as node:
        for done in range(0, count, BUNCH):
            ROWS[row](node, min(BUNCH, count - done), first + done / PER_SECOND - time.time())
        node.settle(f"{count:,} {row}")


def watch(nodes: tuple[Node, Node], pairs: int, first: float) -> list[tuple[dict, dict]]:
    """Both at the same time: neither needs a fifth of a core."""
    # The pairs end between two bunches.
    later = clock_put_forward(first - time.time() - BUNCH / PER_SECOND / 2)
    for node in nodes:
        node.restart(*later)
    # Until what a start does is over.
    time.sleep(PAIR_SECONDS)
    runs, before = [], [node.look() for node in nodes]
    for _ in range(pairs):
        time.sleep(PAIR_SECONDS)
        now, reports = [node.look() for node in nodes], []
        for node, begin, end in zip(nodes, before, now):
            fired, cpu, read = (last - earlier for earlier, last in zip(begin, end))
            assert abs(fired - PAIR_SECONDS * PER_SECOND) <= BUNCH, f"{fired:,.0f} have fired in {PAIR_SECONDS} s"
            reports.append(dict(zip(FIGURES, (1e3 * cpu / fired, read / fired, resident_bytes(node.process.pid) / 1e6))))
        runs.append(tuple(reports))
        before = now
    return runs


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        with tempfile.TemporaryDirectory(prefix="perpetuo-wake-ups-") as folder:
            ours, theirs, first = f"{folder}/ours", f"{folder}/theirs", time.time() + 2 * DAY_SECONDS
            fill(binary, ours, row, WORKFLOWS, first)
            fill(before or binary, theirs, row, WORKFLOWS if before else (pairs + 3) * PAIR_SECONDS * PER_SECOND, first)
            with Node(new_copy(binary), ours) as one, Node(new_copy(before or binary), theirs) as other:
                runs = watch((one, other), pairs, first)
        tell(runs, row, "before" if before else "small", {name: lambda report, name=name: report[name] for name in FIGURES})


if __name__ == "__main__":
    main()
