"""A crowd that counts or lists at once, and what that does to the memory of a node and to others who call it meanwhile.

    python3 e2e/python/searchers.py BINARY [PAIRS [BEFORE [ROW]...]]

No two of the crowd count the same, and each has to look at all executions. One other client signals a workflow again and again, and one lists the newest twenty.
It needs the packages of `requirements.txt`, `unshare` and 2 GB of disk. It takes turns with the build BEFORE, or else with one who asks alone.
"""

import asyncio
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from functools import partial
from itertools import groupby
from statistics import median
from typing import NamedTuple

from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client

import attributes
import ending
from copies import new_copy
from loads import WARMUP_SECONDS, bench_command
from processes import exact_cpu_seconds, peak_bytes, settle
from servers import DevServer, Wrapped
from turns import command_line, take_turns, tell

OPTIONS = ("--log-level", "error")
CONNECTIONS = 8
PATIENCE = timedelta(seconds=120)
# The crowd comes within so many seconds, and so is not at the same segment all the time.
ARRIVAL = 2
GAP_MAX = 0.04


class Row(NamedTuple):
    store: attributes.Row
    crowd: int
    # What the node takes the machine to have. None: what it has.
    memory_bytes: int | None = None
    # Each lists so many pages of that size, one after the other. None: it counts, once.
    pages: tuple[int, int] | None = None
    # Workflows of `perpetuo bench` meanwhile.
    in_flight: int = 0


SHORT, LONG = (attributes.Row(140_000, partial(attributes.notes, 1, length)) for length in (60, 2000))
ROWS = {
    "500 count among short texts": Row(SHORT, 500),
    "200 count beside 400 in flight": Row(SHORT, 200, in_flight=400),
    "200 list pages of 20": Row(SHORT, 200, pages=(30, 20)),
    "200 list pages of 1,000": Row(SHORT, 200, pages=(3, 1000)),
    "one lists pages of 1,000 beside 400 in flight": Row(SHORT, 1, pages=(30, 1000), in_flight=400),
    "4 count among texts of 2 KB": Row(LONG, 4),
    "60 count among texts of 2 KB": Row(LONG, 60),
    "the same with 1 GiB": Row(LONG, 60, 1 << 30),
}


def told_of_memory(meminfo: str) -> list[str]:
    """To be put before a server. It reads the size of the memory in that file, and so has a smaller cache. Nothing holds it to that."""
    return ["unshare", "--mount", "--map-root-user", "sh", "-c", 'mount --bind "$0" /proc/meminfo && exec "$@"', meminfo]


async def meanwhile(answers: asyncio.Future, call: Callable[[], Awaitable]) -> list[float]:
    """How long each took, in ms."""
    times = []
    while not answers.done():
        asked = time.monotonic()
        await call()
        times.append((time.monotonic() - asked) * 1e3)
        await asyncio.wait([answers], timeout=0.02)
    return times


async def list_pages(client: Client, count: int, size: int) -> None:
    request = wf.ListWorkflowExecutionsRequest(namespace="default", page_size=size)
    for _ in range(count):
        page = await client.workflow_service.list_workflow_executions(request, timeout=PATIENCE)
        assert len(page.executions) == size
        request.next_page_token = page.next_page_token


@contextmanager
def under_load(binary: str, node: DevServer, in_flight: int) -> Iterator[None]:
    with subprocess.Popen(bench_command(binary, node, ["-c", str(in_flight), "--duration", "10m"]), stdout=subprocess.DEVNULL) as load:
        try:
            time.sleep(WARMUP_SECONDS)
            yield
            assert load.poll() is None, "the load has failed"
        finally:
            load.kill()


async def measure(node: DevServer, row: Row) -> dict:
    other, *clients = [await Client.connect(node.address) for _ in range(1 + CONNECTIONS)]
    calls = {"signal": partial(other.get_workflow_handle("w-0").signal, "s"), "list": lambda: other.list_workflows(page_size=20).fetch_next_page()}
    for call in calls.values():
        await call()

    async def ask(number: int) -> None:
        await asyncio.sleep(min(ARRIVAL / row.crowd, GAP_MAX) * number)
        client = clients[number % CONNECTIONS]
        if row.pages:
            return await list_pages(client, *row.pages)
        # The beginning of a word, which no filter knows.
        answer = await client.count_workflows(f"Notes0 = 'number{row.store.workflows - 1 - number}*'", rpc_timeout=PATIENCE)
        assert answer.count == 1, answer

    cpu, begun = exact_cpu_seconds(node.pids), time.monotonic()
    answers = asyncio.gather(*map(ask, range(row.crowd)))
    others = await asyncio.gather(*(meanwhile(answers, call) for call in calls.values()))
    await answers
    report = {"seconds until all are answered": time.monotonic() - begun, "server CPU, s": exact_cpu_seconds(node.pids) - cpu}
    for name, times in zip(calls, others):
        report |= {f"a {name}, p50 ms": median(times), f"the slowest {name}, ms": max(times)}
    return report | {"MB at most": peak_bytes(node.process.pid) / 1e6}


def run(filled: str, binary: str, row: Row) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-searchers-") as data, tempfile.NamedTemporaryFile("w") as meminfo:
        shutil.copytree(filled, data, dirs_exist_ok=True)
        node = Wrapped(new_copy(binary), data, [], OPTIONS)
        if row.memory_bytes:
            print(f"MemTotal: {row.memory_bytes >> 10} kB", file=meminfo, flush=True)
            node.around = told_of_memory(meminfo.name)
        with node:
            # Else a signal would wait for the copy to reach the disk.
            os.sync()
            settle(node.pids)
            with under_load(binary, node, row.in_flight) if row.in_flight else nullcontext():
                return asyncio.run(measure(node, row))


async def fill(node: DevServer, store: attributes.Row) -> None:
    await attributes.fill(await Client.connect(node.address), store, store.workflows)


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for store, titles in groupby(rows, lambda title: ROWS[title].store):
        with tempfile.TemporaryDirectory(prefix="perpetuo-searchers-") as filled:
            with Wrapped(before or binary, filled, [], OPTIONS) as node:
                asyncio.run(fill(node, store))
                settle(node.pids)
                node.stop()
            for title in titles:
                row = ROWS[title]
                name, other = ("before", (before, row)) if before else ("one", (binary, row._replace(crowd=1)))
                tell(take_turns(pairs, partial(run, filled, binary, row), partial(run, filled, *other)), title, name)


main()
ending.leave()
