"""A crowd asks for large answers and takes them slowly, at a node with 64 shards and the budget of a container of 4 GiB.

    python3 e2e/python/results.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with the same calls a few at a time.
All 600 callers share a line of 100 MB a second. The worker has one of its own, without a limit.

queries     each gets a result of 1.9 MB
queries-3   the same through one of three nodes with 8 shards; the memory is of the node that takes most
fast        the same on one node, and the callers have no limit either
json        each gets a history of 1.9 MB from the HTTP API
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from datetime import timedelta
from functools import partial

from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.service import GrpcCompression, RPCError, RPCStatusCode

from callers import FEW, LARGE, NAME, QUIET
from copies import new_copy
from crowds import Node
from fleets import Fleet, for_all, started
from processes import cpu_seconds, forget_peak, peak_bytes, resident_bytes, settle
from servers import Cluster, free_port
from turns import command_line, take_turns, tell

CALLS = 600
BYTES_PER_SECOND = 100e6
RESULT_BYTES = len(LARGE["payloads"][0]["data"])
FIGURES = ("seconds", "server CPU, s", "MB more at most")


async def client_of(address: str) -> Client:
    """With gzip the worker would be slower than any line."""
    return await Client.connect(address, runtime=QUIET, grpc_compression=GrpcCompression.NONE)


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


async def queries(worker: Fleet, address: str, at_once: int) -> dict:
    service, answers = (await client_of(address)).workflow_service, 0

    async def work(_: int) -> None:
        nonlocal answers
        while True:
            token = (await worker.take()).task_token
            answer = wf.RespondQueryTaskCompletedRequest(namespace="default", task_token=token, completed_type="QUERY_RESULT_TYPE_ANSWERED", query_result=LARGE)
            answers += 1
            try:
                await worker.service.respond_query_task_completed(answer)
            except RPCError as error:
                # A query that is withdrawn is asked again, or its caller fails.
                assert error.status == RPCStatusCode.NOT_FOUND, error

    async def ask(_: int) -> None:
        query = wf.QueryWorkflowRequest(namespace="default", execution={"workflow_id": "0"}, query={"query_type": NAME})
        assert len((await service.query_workflow(query, timeout=timedelta(minutes=1))).query_result.payloads[0].data) == RESULT_BYTES

    working = asyncio.ensure_future(for_all(FEW, work, FEW))
    await for_all(at_once, ask, CALLS)
    working.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await working
    return {"answers of the worker, each": answers / CALLS}


async def histories(_: Fleet, address: str, at_once: int) -> dict:
    async def read(_: int) -> None:
        answer, ask = await asyncio.open_connection(*address.split(":"))
        with contextlib.closing(ask):
            ask.write(b"GET /api/v1/namespaces/default/workflows/0/history HTTP/1.1\r\nhost: x\r\ngrpc-timeout: 60S\r\nconnection: close\r\n\r\n")
            assert (head := await answer.readline()).startswith(b"HTTP/1.1 200"), head
            assert len(await answer.read()) > RESULT_BYTES

    await for_all(at_once, read, CALLS)
    return {}


async def measure(server: Node | Cluster, row: str, address: str, at_once: int) -> dict:
    worker, pids = Fleet(await client_of(server.addresses[0])), server.pids
    await (worker.start_large if row == "json" else worker.start)(0)
    await worker.complete()
    settle(pids)
    for pid in pids:
        forget_peak(pid)
    cpu, resident, begun = cpu_seconds(pids), {pid: resident_bytes(pid) for pid in pids}, time.monotonic()
    async with contextlib.nullcontext(address) if row == "fast" else slow_line(address) as address:
        told = await (histories if row == "json" else queries)(worker, address, at_once)
    more = max(peak_bytes(pid) - resident[pid] for pid in pids)
    return dict(zip(FIGURES, (time.monotonic() - begun, cpu_seconds(pids) - cpu, more / 1e6))) | told


def run(binary: str, row: str, at_once: int) -> dict:
    row, _, nodes = row.partition("-")
    http = f"127.0.0.1:{free_port()}"
    with started(new_copy(binary), nodes, "--listen.http", http) as server:
        # Until the shards have leaders.
        settle(server.pids)
        return asyncio.run(measure(server, row, http if row == "json" else server.addresses[0], at_once))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, ["queries", "queries-3", "fast", "json"])
    for row in rows:
        name, other = ("before", (before, row, CALLS)) if before else (f"{FEW} calls", (binary, row, FEW))
        tell(take_turns(pairs, partial(run, binary, row, CALLS), partial(run, *other)), row, name)


if __name__ == "__main__":
    main()
