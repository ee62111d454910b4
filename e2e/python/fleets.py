"""A fleet of workers asks for large tasks at once, at a node with 64 shards and the budget of a container of 4 GiB.

    python3 e2e/python/fleets.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with the same tasks for a few polls at a time.
Each of 800 tasks has 1.9 MB. Only the taking is measured.

backlog     workflow tasks wait for the polls
signals     polls wait, and signals bring the tasks
activities  activities wait for the polls
queries     polls wait, and queries of one workflow bring the tasks
backlog-3, queries-3   the same through one of three nodes with 8 shards; the memory is of the node that takes most
"""

import asyncio
import contextlib
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.service import GrpcCompression

from callers import FEW, LARGE, NAME, QUIET, WHERE
from copies import new_copy
from crowds import BUDGET, Node
from processes import cpu_seconds, forget_peak, peak_bytes, resident_bytes, settle
from servers import Cluster
from turns import command_line, take_turns, tell

TASKS = 800
# No task times out, however long it is under way.
LONG = {"seconds": 120}
TOLD = {name: lambda report, name=name: report[name] for name in ("seconds", "server CPU, s", "MB more at most")}


async def for_all(at_once: int, do: Callable[[int], Awaitable], count: int = TASKS) -> None:
    numbers = iter(range(count))

    async def one() -> None:
        for number in numbers:
            await do(number)

    await asyncio.gather(*(one() for _ in range(at_once)))


async def client_of(address: str) -> Client:
    """With gzip it would be slower than any server, and any line."""
    return await Client.connect(address, runtime=QUIET, grpc_compression=GrpcCompression.NONE)


class Fleet:
    def __init__(self, client: Client) -> None:
        self.service, self.taken, self.taken_at = client.workflow_service, 0, time.monotonic()

    async def until_task(self, poll: Callable[[], Awaitable]):
        """A poll may come back empty at any time, but none may wait for long. When the last task came tells a lost one from a slow machine."""
        try:
            async with asyncio.timeout(LONG["seconds"] / 2):
                while not (task := await poll()).task_token:
                    pass
        except TimeoutError:
            raise TimeoutError(f"{self.taken} tasks have come, and none for {time.monotonic() - self.taken_at:.0f} s") from None
        self.taken, self.taken_at = self.taken + 1, time.monotonic()
        return task

    async def start(self, number: int, **more) -> None:
        start = wf.StartWorkflowExecutionRequest(**WHERE, workflow_id=str(number), workflow_type={"name": NAME}, workflow_task_timeout=LONG, **more)
        await self.service.start_workflow_execution(start)

    async def start_large(self, number: int) -> None:
        await self.start(number, input=LARGE)

    async def take(self, _: int = 0) -> wf.PollWorkflowTaskQueueResponse:
        return await self.until_task(partial(self.service.poll_workflow_task_queue, wf.PollWorkflowTaskQueueRequest(**WHERE)))

    async def complete(self, *commands: dict) -> None:
        token = (await self.take()).task_token
        await self.service.respond_workflow_task_completed(wf.RespondWorkflowTaskCompletedRequest(namespace="default", task_token=token, commands=commands))

    async def let_idle(self, number: int) -> None:
        await self.start_large(number)
        await self.complete()

    async def schedule(self, number: int) -> None:
        await self.start(number)
        activity = {"activity_id": NAME, "activity_type": {"name": NAME}, "task_queue": WHERE["task_queue"], "input": LARGE, "start_to_close_timeout": LONG}
        await self.complete({"command_type": "COMMAND_TYPE_SCHEDULE_ACTIVITY_TASK", "schedule_activity_task_command_attributes": activity})

    async def take_activity(self, _: int) -> None:
        await self.until_task(partial(self.service.poll_activity_task_queue, wf.PollActivityTaskQueueRequest(**WHERE)))

    async def answer(self, _: int) -> None:
        token = (await self.take()).task_token
        answer = wf.RespondQueryTaskCompletedRequest(namespace="default", task_token=token, completed_type="QUERY_RESULT_TYPE_ANSWERED")
        await self.service.respond_query_task_completed(answer)

    async def signal(self, number: int) -> None:
        signal = wf.SignalWorkflowExecutionRequest(namespace="default", workflow_execution={"workflow_id": str(number)}, signal_name=NAME)
        await self.service.signal_workflow_execution(signal)

    async def query(self, _: int) -> None:
        await self.service.query_workflow(wf.QueryWorkflowRequest(namespace="default", execution={"workflow_id": "0"}, query={"query_type": NAME}))


# How many workflows are made and how, what each poll does, and what brings its task.
ROWS = {
    "backlog": (TASKS, Fleet.start_large, Fleet.take, None),
    "signals": (TASKS, Fleet.let_idle, Fleet.take, Fleet.signal),
    "activities": (TASKS, Fleet.schedule, Fleet.take_activity, None),
    "queries": (1, Fleet.let_idle, Fleet.answer, Fleet.query),
}


async def measure(server: Node | Cluster, row: str, at_once: int) -> dict:
    workflows, make, poll, bring = ROWS[row]
    address, pids = server.addresses[0], server.pids
    await for_all(FEW, partial(make, Fleet(await client_of(address))), workflows)
    settle(pids)
    # As an SDK is by default.
    fleet = Fleet(await Client.connect(address, runtime=QUIET))
    for pid in pids:
        forget_peak(pid)
    cpu, resident, begun = cpu_seconds(pids), {pid: resident_bytes(pid) for pid in pids}, time.monotonic()
    polls = asyncio.ensure_future(for_all(at_once, partial(poll, fleet)))
    if bring:
        # Until most of them wait.
        await asyncio.sleep(1)
        begun = time.monotonic()
        await for_all(at_once, partial(bring, fleet))
    await polls
    more = max(peak_bytes(pid) - resident[pid] for pid in pids)
    return dict(zip(TOLD, (time.monotonic() - begun, cpu_seconds(pids) - cpu, more / 1e6)))


@contextlib.contextmanager
def started(binary: str, nodes: str, *options: str) -> Iterator[Node | Cluster]:
    """`options` are for a node that is alone."""
    if nodes:
        with Cluster(binary, int(nodes), {"PERPETUO_LIMITS__IN_FLIGHT_SIZE": BUDGET[1]}) as cluster:
            yield cluster
    else:
        with tempfile.TemporaryDirectory(prefix="perpetuo-fleets-") as data, Node(binary, data=data, options=BUDGET + options) as node:
            yield node


def run(binary: str, row: str, at_once: int) -> dict:
    row, _, nodes = row.partition("-")
    with started(new_copy(binary), nodes) as server:
        # Until the shards have leaders.
        settle(server.pids)
        return asyncio.run(measure(server, row, at_once))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, [*ROWS, "backlog-3", "queries-3"])
    for row in rows:
        name, other = ("before", (before, row, TASKS)) if before else (f"{FEW} polls", (binary, row, FEW))
        tell(take_turns(pairs, partial(run, binary, row, TASKS), partial(run, *other)), row, name, TOLD)


if __name__ == "__main__":
    main()
