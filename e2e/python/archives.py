"""What it costs to list an archive in a directory, in which 400,000 executions have closed within five hours.

    python3 e2e/python/archives.py BINARY [PAIRS [BEFORE [ROW]...]]

page    the newest hundred; told is the CPU for that
search  for an id that is not there, as far as one call of 5 s gets; told is the CPU for each execution that it has passed

It takes turns with the build BEFORE, or else with a quarter of the executions. This script writes their objects itself, all alike.
"""

import asyncio
import contextlib
import os
import pathlib
import tempfile
from collections.abc import Iterator
from datetime import timedelta
from functools import partial

from temporalio.api.workflow.v1 import WorkflowExecutionInfo
from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest, ListArchivedWorkflowExecutionsRequest

from archive import NAMESPACE, Node, connected, register, until
from copies import new_copy
from processes import exact_cpu_seconds
from turns import command_line, take_turns, tell

EXECUTIONS = 400_000
# The inverted close time of the newest: the first of its directory, in 2026.
SPAN, SPAN_BITS = 0xE76E0, 44
# A file system allows only so many names for one file.
LINKS_MAX = 30_000
PAGE = 100
CALL = timedelta(seconds=5)


def fill(directory: pathlib.Path, executions: int) -> None:
    directory.mkdir(parents=True)
    info = WorkflowExecutionInfo(execution={"workflow_id": "some", "run_id": "run"}, type={"name": "Any"}, close_time={"seconds": 1})
    for number in range(executions):
        path = f"{directory}/{(SPAN << SPAN_BITS) + number:016x}-{number:036}"
        if number % LINKS_MAX == 0:
            first = pathlib.Path(path)
            first.write_bytes(info.SerializeToString())
        else:
            os.link(first, path)
    os.sync()


async def namespace_id(address: str) -> str:
    client = await until(lambda: connected(address, "default"))
    await register(client)
    return (await client.workflow_service.describe_namespace(DescribeNamespaceRequest(namespace=NAMESPACE))).namespace_info.id


@contextlib.contextmanager
def with_archive(binary: str, executions: int) -> Iterator[Node]:
    with tempfile.TemporaryDirectory(prefix="perpetuo-archives-") as folder:
        with Node(new_copy(binary), pathlib.Path(folder), f"file://{folder}/archive") as node:
            fill(pathlib.Path(folder, "archive", asyncio.run(namespace_id(node.address)), "closed", f"{SPAN:05x}"), executions)
            yield node


async def ask(node: Node, query: str) -> tuple[float, int, bytes]:
    """The seconds of CPU, how many were found, and the token."""
    service = (await connected(node.address, NAMESPACE)).workflow_service
    request = ListArchivedWorkflowExecutionsRequest(namespace=NAMESPACE, page_size=PAGE, query=query)
    before = exact_cpu_seconds([node.process.pid])
    answer = await service.list_archived_workflow_executions(request, timeout=CALL)
    return exact_cpu_seconds([node.process.pid]) - before, len(answer.executions), answer.next_page_token


def page(node: Node, _: int) -> dict:
    seconds, found, _ = asyncio.run(ask(node, ""))
    assert found == PAGE, found
    return {"ms of CPU": 1000 * seconds}


def search(node: Node, executions: int) -> dict:
    seconds, found, token = asyncio.run(ask(node, "WorkflowId = 'other'"))
    assert found == 0, found
    passed = int(token.rsplit(b"-", 1)[1]) + 1 if token else executions
    return {"µs of CPU each": 1e6 * seconds / passed}


def main() -> None:
    rows = {"page": page, "search": search}
    binary, pairs, before, chosen = command_line(__doc__, list(rows))
    name, server, executions = ("before", before, EXECUTIONS) if before else ("a quarter", binary, EXECUTIONS // 4)
    with with_archive(binary, EXECUTIONS) as ours, with_archive(server, executions) as other:
        for row in chosen:
            runs = take_turns(pairs, partial(rows[row], ours, EXECUTIONS), partial(rows[row], other, executions))
            tell(runs, row, name)


if __name__ == "__main__":
    main()
