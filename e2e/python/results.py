"""A crowd asks for large answers and takes them slowly, at a node with 64 shards and the budget of a container of 4 GiB.

    python3 e2e/python/results.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with the same calls a few at a time.
All 600 callers share a line of 100 MB a second. The worker has one of its own, without a limit.

queries     each gets a result of 1.9 MB
queries-3   the same through one of three nodes with 8 shards; the memory is of the node that takes most
fast        the same on one node, and the callers have no limit either
json        each gets a history of 1.9 MB from the HTTP API
errors      each query fails with a stack trace of 1.9 MB; they come by the HTTP API, since the SDK takes no such headers
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from datetime import timedelta
from functools import partial

from temporalio.api.workflowservice import v1 as wf
from temporalio.service import RPCError, RPCStatusCode

from callers import FEW, LARGE, NAME
from copies import new_copy
from crowds import Node
from fleets import Fleet, client_of, for_all, started
from processes import cpu_seconds, forget_peak, peak_bytes, resident_bytes, settle
from servers import Cluster, free_port
from turns import command_line, take_turns, tell

CALLS = 600
BYTES_PER_SECOND = 100e6
RESULT_BYTES = len(LARGE["payloads"][0]["data"])
FIGURES = ("seconds", "server CPU, s", "MB more at most")


@contextlib.asynccontextmanager
async def slow_line(address: str) -> AsyncIterator[str]:
    """Another address of the same server."""
    free_at = 0.0

    async def carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter, is_slow: bool) -> None:
        nonlocal free_at
        with contextlib.closing(sink), contextlib.suppress(ConnectionError):
            while piece := await source.read(1 << 20):
                if is_slow:
                    # Sleeps are too long by some milliseconds, which is made up for.
                    free_at = max(free_at, time.monotonic() - 0.01) + len(piece) / BYTES_PER_SECOND
                    await asyncio.sleep(free_at - time.monotonic())
                sink.write(piece)
                await sink.drain()

    async def connect(asked: asyncio.StreamReader, answer: asyncio.StreamWriter) -> None:
        answered, ask = await asyncio.open_connection(*address.split(":"))
        # Or the kernel takes whole answers at once.
        ask.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
        # Those that are still open end with the run.
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(carry(asked, ask, False), carry(answered, answer, True))

    with contextlib.closing(await asyncio.start_server(connect, "127.0.0.1", 0, backlog=CALLS)) as line:
        yield f"127.0.0.1:{line.sockets[0].getsockname()[1]}"


@contextlib.asynccontextmanager
async def answering(worker: Fleet, **outcome) -> AsyncIterator[dict]:
    """The worker answers all queries so. What is yielded has its figure in the end."""
    told, answers = {}, 0

    async def work(_: int) -> None:
        nonlocal answers
        while True:
            answer = wf.RespondQueryTaskCompletedRequest(namespace="default", task_token=(await worker.take()).task_token, **outcome)
            answers += 1
            try:
                await worker.service.respond_query_task_completed(answer)
            except RPCError as error:
                # A query that is withdrawn is asked again, or its caller fails.
                assert error.status == RPCStatusCode.NOT_FOUND, error

    working = asyncio.ensure_future(for_all(FEW, work, FEW))
    yield told
    working.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await working
    told["answers of the worker, each"] = answers / CALLS


async def by_http(address: str, verb: str, path: str, status: int) -> bytes:
    """Of the one workflow."""
    answer, ask = await asyncio.open_connection(*address.split(":"))
    with contextlib.closing(ask):
        ask.write(f"{verb} /api/v1/namespaces/default/workflows/0/{path} HTTP/1.1\r\nhost: x\r\ngrpc-timeout: 60S\r\nconnection: close\r\n\r\n".encode())
        assert (head := await answer.readline()).startswith(b"HTTP/1.1 %d" % status), head
        return await answer.read()


async def queries(worker: Fleet, address: str, at_once: int) -> dict:
    service = (await client_of(address)).workflow_service

    async def ask(_: int) -> None:
        query = wf.QueryWorkflowRequest(namespace="default", execution={"workflow_id": "0"}, query={"query_type": NAME})
        assert len((await service.query_workflow(query, timeout=timedelta(minutes=1))).query_result.payloads[0].data) == RESULT_BYTES

    async with answering(worker, completed_type="QUERY_RESULT_TYPE_ANSWERED", query_result=LARGE) as told:
        await for_all(at_once, ask, CALLS)
    return told


async def errors(worker: Fleet, address: str, at_once: int) -> dict:
    whole = 0

    async def ask(_: int) -> None:
        nonlocal whole
        answer = await by_http(address, "POST", f"query/{NAME}", 400)
        assert b"QueryFailedFailure" in answer, answer[:500]
        whole += len(answer) > RESULT_BYTES

    async with answering(worker, completed_type="QUERY_RESULT_TYPE_FAILED", error_message="bad", failure={"stack_trace": "x" * RESULT_BYTES}):
        await for_all(at_once, ask, CALLS)
    return {"with their failure": whole}


async def histories(_: Fleet, address: str, at_once: int) -> dict:
    async def read(_: int) -> None:
        assert len(await by_http(address, "GET", "history", 200)) > RESULT_BYTES

    await for_all(at_once, read, CALLS)
    return {}


BY_HTTP = {"json": histories, "errors": errors}


async def measure(server: Node | Cluster, row: str, address: str, at_once: int) -> dict:
    worker, pids = Fleet(await client_of(server.addresses[0])), server.pids
    await (worker.start_large if row == "json" else worker.start)(0)
    await worker.complete()
    settle(pids)
    for pid in pids:
        forget_peak(pid)
    cpu, resident, begun = cpu_seconds(pids), {pid: resident_bytes(pid) for pid in pids}, time.monotonic()
    async with contextlib.nullcontext(address) if row == "fast" else slow_line(address) as address:
        told = await BY_HTTP.get(row, queries)(worker, address, at_once)
    more = max(peak_bytes(pid) - resident[pid] for pid in pids)
    return dict(zip(FIGURES, (time.monotonic() - begun, cpu_seconds(pids) - cpu, more / 1e6))) | told


def run(binary: str, row: str, at_once: int) -> dict:
    row, _, nodes = row.partition("-")
    http = f"127.0.0.1:{free_port()}"
    with started(new_copy(binary), nodes, "--listen.http", http) as server:
        # Until the shards have leaders.
        settle(server.pids)
        return asyncio.run(measure(server, row, http if row in BY_HTTP else server.addresses[0], at_once))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, ["queries", "queries-3", "fast", *BY_HTTP])
    for row in rows:
        name, other = ("before", (before, row, CALLS)) if before else (f"{FEW} calls", (binary, row, FEW))
        tell(take_turns(pairs, partial(run, binary, row, CALLS), partial(run, *other)), row, name)


if __name__ == "__main__":
    main()
