"""The memory of a node with 64 shards whose workflows have much to be found by, and what it costs to start and to find them.

    python3 e2e/python/attributes.py BINARY [PAIRS [BEFORE [ROW]...]]

They wait for a worker, and no two have the same values. It needs the packages of `requirements.txt` and 10 GB of disk; a build before RFD 61 needs 5 GB of memory.
Each query is the first of its kind after a start.
It takes turns with the build BEFORE, or else with a node that has a quarter of them.
"""

import asyncio
import json
import random
import tempfile
from collections.abc import Callable
from datetime import datetime, timezone
from functools import partial
from typing import NamedTuple

from temporalio.api.operatorservice import v1 as operator
from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client

import ending
from copies import new_copy
from processes import exact_cpu_seconds, peak_bytes, settle
from servers import DevServer
from turns import command_line, take_turns, tell

AT_ONCE = 64
# As many texts and keywords as a namespace may have.
NOTES = {f"Notes{at}": kind for at, kind in enumerate(["TEXT"] * 3 + ["KEYWORD"] * 10)}
KINDS = NOTES | {"Due": "DATETIME", "Price": "DOUBLE", "Tags": "KEYWORD_LIST"}
CHANCE = random.Random(1)
WORDS = [CHANCE.randbytes(4).hex() for _ in range(5000)]
TEXTS = [" ".join(CHANCE.choices(WORDS, k=215)) for _ in range(1000)]
PAGE = 20


def notes(count: int, length: int, number: int) -> dict:
    return {name: f"number{number} {TEXTS[(number + at) % len(TEXTS)][:length]}" for at, name in enumerate(list(NOTES)[:count])}


def due(number: int) -> str:
    return datetime.fromtimestamp(2_000_000_000 + number, timezone.utc).isoformat()


def of_an_order(number: int) -> dict:
    """Times ascend; prices and tags are in no order."""
    return {"Due": due(number), "Price": number * 7919 % 10_000_019 / 100, "Tags": [f"tag-{number % 1000}", *CHANCE.sample(WORDS, 2)]}


# With how many are found among so many. One with an order is a list, the others are counts.
OF_ALL = {"count all": ("WorkflowType = 'Noted'", lambda count: count)}
OF_NOTES = OF_ALL | {"count a word": ("Notes0 = 'number17'", lambda _: 1), "count a prefix": ("Notes0 = 'number*'", lambda count: count)}
OF_ORDERS = OF_ALL | {
    "count a minute": (f"Due BETWEEN '{due(60)}' AND '{due(119)}'", lambda _: 60),
    "list the last due": ("ORDER BY Due DESC", lambda _: PAGE),
    "count a price that none has": ("Price > 1000000.5", lambda _: 0),
    "count a tag": ("Tags = 'tag-7'", lambda count: count // 1000),
}


class Row(NamedTuple):
    workflows: int
    attributes: Callable[[int], dict] = partial(notes, 1, 8)
    queries: dict[str, tuple[str, Callable[[int], int]]] = OF_NOTES
    memo_bytes: int = 0
    id_bytes: int = 0


# Usual rows are merged when they are 65,536.
ROWS = {
    "a text of 20 bytes": Row(70_000),
    "a text of 2 KB": Row(70_000, partial(notes, 1, 2000)),
    "13 values of 2 KB": Row(70_000, partial(notes, 13, 2000)),
    "ids of 1,000 bytes": Row(70_000, id_bytes=1000),
    "a memo of 200 KB": Row(4000, memo_bytes=200_000),
    "a time, a price and tags": Row(264_000, of_an_order, OF_ORDERS),
}


async def fill(client: Client, row: Row, count: int) -> None:
    kinds = {name: f"INDEXED_VALUE_TYPE_{kind}" for name, kind in KINDS.items()}
    await client.operator_service.add_search_attributes(operator.AddSearchAttributesRequest(namespace="default", search_attributes=kinds))
    same = {"namespace": "default", "workflow_type": {"name": "Noted"}, "task_queue": {"name": "nobody"}}
    memo = {"memo": {"fields": {"all": {"data": CHANCE.randbytes(row.memo_bytes)}}}} if row.memo_bytes else {}
    numbers = iter(range(count))

    async def work() -> None:
        for number in numbers:
            fields = {name: {"metadata": {"encoding": b"json/plain"}, "data": json.dumps(value).encode()} for name, value in row.attributes(number).items()}
            own = {"workflow_id": f"w-{number}".ljust(row.id_bytes, "w"), "request_id": str(number), "search_attributes": {"indexed_fields": fields}}
            await client.workflow_service.start_workflow_execution(wf.StartWorkflowExecutionRequest(**same, **memo, **own))

    await asyncio.gather(*(work() for _ in range(AT_ONCE)))


async def found(client: Client, query: str) -> int:
    if "ORDER BY" not in query:
        return (await client.count_workflows(query)).count
    request = wf.ListWorkflowExecutionsRequest(namespace="default", query=query, page_size=PAGE)
    return len((await client.workflow_service.list_workflow_executions(request)).executions)


async def measure(node: DevServer, row: Row, count: int) -> dict:
    await fill(await Client.connect(node.address), row, count)
    settle(node.pids)
    report = {"MB at most": peak_bytes(node.process.pid) / 1e6, "CPU ms to start one": exact_cpu_seconds(node.pids) * 1e3 / count}
    node.kill()
    node.start()
    settle(node.pids)
    report["MB at most after a kill"] = peak_bytes(node.process.pid) / 1e6
    client = await Client.connect(node.address)
    for title, (query, expected) in row.queries.items():
        before = exact_cpu_seconds(node.pids)
        assert await found(client, query) == expected(count), query
        report[f"CPU ms to {title}"] = (exact_cpu_seconds(node.pids) - before) * 1e3
    return report


def run(row: Row, server: str, fraction: float) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-attributes-") as data, DevServer(new_copy(server), data=data, options=("--headless", "--shards", "64", "--log-level", "error")) as node:
        return asyncio.run(measure(node, row, round(row.workflows * fraction)))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    name, other = ("before", (before, 1)) if before else ("a quarter", (binary, 0.25))
    for row in rows:
        tell(take_turns(pairs, partial(run, ROWS[row], binary, 1), partial(run, ROWS[row], *other)), row, name)


if __name__ == "__main__":
    main()
    ending.leave()
