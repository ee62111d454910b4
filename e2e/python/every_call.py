"""What each call of the API costs a node with 64 shards that has a million workflows and 20,000 schedules.

    python3 e2e/python/every_call.py BINARY [PAIRS [BEFORE]]

It needs the packages of `requirements.txt`. It takes turns, call by call, with the build BEFORE on the same store, or else with a node that has a tenth.
Each pair has new starts. What a node does in the moment after the calls of a row counts, too. It fails if `docs/compatibility.md` has a call that is not made.
"""

import asyncio
import contextlib
import pathlib
import random
import re
import tempfile
from typing import NamedTuple

from temporalio.client import Client

import ending
from copies import copy_of, new_copy
from loads import bench
from lookups import OPEN, empty_head
from processes import exact_cpu_seconds, settle
from servers import DevServer
from tour import LACKING, NAME, ROWS, SCHEDULE, Caller
from turns import command_line, tell

WORKFLOWS = 1_000_000
WORKFLOWS_FOR_A_SCHEDULE = 50
CALLERS = 30
# The upkeep of the index looks five times a second.
AFTERMATH_SECONDS = 0.25
OPTIONS = ("--headless", "--shards", "64")


class Side(NamedTuple):
    server: str
    store: str
    workflows: int


async def fill(binary: str, store: str, workflows: int) -> Side:
    with DevServer(binary, data=store, options=OPTIONS) as node:
        caller = Caller(await Client.connect(node.address), 0, 0, 0, 0)
        numbers = iter(range(workflows // WORKFLOWS_FOR_A_SCHEDULE))

        async def create() -> None:
            for number in numbers:
                await caller.call("CreateSchedule", schedule_id=f"schedule-{number}", schedule=SCHEDULE, request_id=str(number))

        await asyncio.gather(*(create() for _ in range(64)))
        bench(binary, node, ["--scenario", "visibility", "--workflows", str(workflows), "--name", NAME, "-c", "400", "--duration", "1s"])
        settle(node.pids)
    empty_head(binary, store, OPTIONS)
    return Side(binary, store, workflows)


async def callers_of(node: DevServer, side: Side, seed: int) -> list[Caller]:
    client, chance = await Client.connect(node.address), random.Random(seed)
    # Not the oldest, whose tasks are taken.
    runs = chance.sample(range(OPEN * 2 * CALLERS, side.workflows - OPEN, OPEN), CALLERS)
    schedules = chance.sample(range(side.workflows // WORKFLOWS_FOR_A_SCHEDULE), CALLERS)
    return [Caller(client, number, run, run + 1, schedule) for number, (run, schedule) in enumerate(zip(runs, schedules))]


async def costs(sides: list[Side], seed: int) -> dict[str, list[dict]]:
    """By row and side."""
    with contextlib.ExitStack() as stack:
        stores = [stack.enter_context(copy_of(side.store)) for side in sides]
        nodes = [stack.enter_context(DevServer(new_copy(side.server), data=data, options=OPTIONS)) for side, data in zip(sides, stores)]
        for node in nodes:
            settle(node.pids)
        callers = [await callers_of(node, side, seed) for node, side in zip(nodes, sides)]
        reports, made = {}, set()
        for remark, row in ROWS:
            before = [exact_cpu_seconds(node.pids) for node in nodes]
            for number, both in enumerate(zip(*callers)):
                for caller in both[:: 1 if number % 2 else -1]:
                    caller.made.clear()
                    await row(caller)
            await asyncio.sleep(AFTERMATH_SECONDS)
            title = ", ".join(dict.fromkeys(caller.made)) + (remark and f": {remark}")
            assert title not in reports, title
            reports[title] = [{"server CPU, ms": (exact_cpu_seconds(node.pids) - then) * 1e3 / CALLERS} for node, then in zip(nodes, before)]
            made.update(caller.made)
    page = pathlib.Path(__file__).parents[2].joinpath("docs/compatibility.md").read_text()
    forgotten = set(re.findall(r"^\| (\w+) \| complete ", page, re.MULTILINE)) - made - LACKING
    assert not forgotten, forgotten
    return reports


async def main() -> None:
    binary, pairs, before, _ = command_line(__doc__, [])
    with tempfile.TemporaryDirectory(prefix="perpetuo-calls-") as folder:
        ours = await fill(binary, f"{folder}/many", WORKFLOWS)
        other = ours._replace(server=before) if before else await fill(binary, f"{folder}/few", WORKFLOWS // 10)
        runs = [await costs([ours, other], seed) for seed in range(pairs)]
    for title in runs[0]:
        tell([tuple(run[title]) for run in runs], title, "before" if before else "a tenth")


ending.run(main())
