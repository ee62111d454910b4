"""Counts and lists with long or costly queries over 100,000 executions, and what they do to other calls meanwhile.

    python3 e2e/python/searches.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with a count of all. Each query is
asked by four clients at once, which give up after 10 s.

plain    a page of what runs in one queue
ids      1,000 times `WorkflowId = .. OR`
pairs    500 times `(WorkflowId = .. AND RunId = ..) OR`
numbers  an integer in a list of 5,000
tags     a list of keywords that has one of 1,000
words    a text that has one of 100 words
order    a page ordered by the same attribute 200 times
"""

import asyncio
import shutil
import tempfile
import time
from datetime import timedelta
from functools import partial

from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.common import SearchAttributeKey, SearchAttributePair, TypedSearchAttributes
from temporalio.service import RPCError, RPCStatusCode

from copies import new_copy
from processes import cpu_seconds, peak_bytes, settle
from servers import DevServer
from turns import command_line, take_turns, tell

EXECUTIONS = 100_000
CLIENTS = 4
PATIENCE = timedelta(seconds=10)
SIZE, TAGS, NOTE = SearchAttributeKey.for_int("Size"), SearchAttributeKey.for_keyword_list("Tags"), SearchAttributeKey.for_text("Note")
ATTRIBUTES = ("--headless", *(word for pair in ("Size=Int", "Tags=KeywordList", "Note=Text") for word in ("--search-attribute", pair)))


def some(count: int, pattern: str, between: str) -> str:
    return between.join(pattern.format(number) for number in range(0, EXECUTIONS, EXECUTIONS // count))


# The query, and how many it finds. None: it is for a page, which is full.
ROWS = {
    "plain": ("TaskQueue = 'q' AND ExecutionStatus = 'Running'", None),
    "ids": (some(1000, "WorkflowId = 'w{}'", " OR "), 1000),
    "pairs": (some(500, "(WorkflowId = 'w{}' AND RunId != 'r')", " OR "), 500),
    "numbers": (f"Size IN ({some(5000, '{}', ', ')})", 5000),
    "tags": ("Tags IN (" + some(1000, "'t{}'", ", ") + ")", 1000),
    "words": (f"Note = '{some(100, 'n{}', ' ')}'", 100),
    "order": ("ORDER BY " + some(200, "Size", ", "), None),
}
TOLD = {name: lambda report, name=name: report[name] for name in ("query, ms", "server CPU, ms", "slowest other, ms", "MB at most")}


async def fill(address: str) -> None:
    client = await Client.connect(address)

    async def start_some(first: int) -> None:
        for number in range(first, EXECUTIONS, 100):
            values = {SIZE: number, TAGS: ["all", f"t{number}"], NOTE: f"The order n{number} was sent to a customer who waits for it"}
            attributes = TypedSearchAttributes([SearchAttributePair(*pair) for pair in values.items()])
            await client.start_workflow("t", id=f"w{number}", task_queue="q", search_attributes=attributes)

    await asyncio.gather(*map(start_some, range(100)))


async def ask(client: Client, query: str, expected: int | None) -> bool:
    """False: it was not answered in time."""
    service = client.workflow_service
    try:
        if expected is None:
            request = wf.ListWorkflowExecutionsRequest(namespace="default", query=query, page_size=100)
            assert len((await service.list_workflow_executions(request, timeout=PATIENCE)).executions) == 100
        else:
            request = wf.CountWorkflowExecutionsRequest(namespace="default", query=query)
            assert (await service.count_workflow_executions(request, timeout=PATIENCE)).count == expected
    except RPCError as error:
        if error.status not in (RPCStatusCode.DEADLINE_EXCEEDED, RPCStatusCode.CANCELLED):
            raise
        return False
    return True


async def ask_beside_others(node: DevServer, query: str, expected: int | None) -> dict:
    other, *clients = [await Client.connect(node.address) for _ in range(1 + CLIENTS)]
    workflow = other.get_workflow_handle("w0")
    await workflow.describe()
    # The columns are read, and the head is decoded.
    await ask(other, "Size < 0 OR Tags = '' OR Note IS NULL OR WorkflowId = '' OR RunId = '' OR TaskQueue = ''", 0)
    cpu, begun, slowest = cpu_seconds(node.pids), time.monotonic(), 0.0
    answers = asyncio.gather(*(ask(client, query, expected) for client in clients))
    ended = []
    answers.add_done_callback(lambda _: ended.append(time.monotonic()))
    while not ended:
        asked = time.monotonic()
        await workflow.describe()
        slowest = max(slowest, time.monotonic() - asked)
        await asyncio.wait([answers], timeout=0.005)
    return {
        "query, ms": (ended[0] - begun) * 1e3,
        # It is counted in hundredths of a second.
        "server CPU, ms": max(cpu_seconds(node.pids) - cpu, 0.01) * 1e3 / CLIENTS,
        "slowest other, ms": slowest * 1e3,
        "MB at most": peak_bytes(node.process.pid) / 1e6,
        "given up": answers.result().count(False),
    }


def run(binary: str, filled: str, query: str, expected: int | None) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-searches-") as data:
        shutil.copytree(filled, data, dirs_exist_ok=True)
        with DevServer(new_copy(binary), data=data) as node:
            settle(node.pids)
            return asyncio.run(ask_beside_others(node, query, expected))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    with tempfile.TemporaryDirectory(prefix="perpetuo-searches-") as filled:
        with DevServer(binary, data=filled, options=ATTRIBUTES) as node:
            asyncio.run(fill(node.address))
            settle(node.pids)
            node.stop()
        for row in rows:
            name, other = ("before", (before, filled, *ROWS[row])) if before else ("a count of all", (binary, filled, "", EXECUTIONS))
            runs = take_turns(pairs, partial(run, binary, filled, *ROWS[row]), partial(run, *other))
            tell(runs, row, name, TOLD)
            ours, theirs = (sum(report["given up"] for report in side) for side in zip(*runs))
            print(f"{row}  given up {ours}  {name} {theirs}", flush=True)


if __name__ == "__main__":
    main()
