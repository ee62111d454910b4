"""Very many small calls that wait, each for something large, at a node with 64 shards and the budget of a container of 4 GiB.

    python3 e2e/python/callers.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with a few such calls.

queries    1,000 queries of a workflow with an input of 1.9 MB, whose worker has just gone
outcomes   900 callers of one update with a result of 1.9 MB
lists      200 lists of 300 workflows with a memo of 30 KB each
"""

import asyncio
import os
import tempfile
import time
from datetime import timedelta
from functools import partial

from google.protobuf.any_pb2 import Any
from temporalio.api.update.v1 import Acceptance, Response
from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.runtime import Runtime, TelemetryConfig
from temporalio.service import RPCError, RPCStatusCode

from copies import new_copy
from crowds import BUDGET, Node
from processes import cpu_seconds, peak_bytes, settle
from turns import command_line, take_turns, tell

NAME = "called"
WHERE = {"namespace": "default", "task_queue": {"name": NAME}}
LARGE = {"payloads": [{"data": os.urandom(1_900_000)}]}
FEW = 8
# Or it warns of each large payload.
QUIET = Runtime(telemetry=TelemetryConfig(logging=None))
PATIENCE = timedelta(seconds=4)
TOLD = {name: lambda report, name=name: report[name] for name in ("seconds", "server CPU, s", "MB at most")}


async def complete_task(client: Client, *bodies) -> None:
    """`bodies` are about the update."""
    task = await client.workflow_service.poll_workflow_task_queue(wf.PollWorkflowTaskQueueRequest(**WHERE))
    answer = wf.RespondWorkflowTaskCompletedRequest(namespace="default", task_token=task.task_token)
    for number, body in enumerate(bodies):
        packed = Any()
        packed.Pack(body)
        answer.messages.add(id=str(number), protocol_instance_id=NAME, body=packed)
    await client.workflow_service.respond_workflow_task_completed(answer)


async def queries(client: Client, calls: int) -> None:
    request = wf.QueryWorkflowRequest(namespace="default", execution={"workflow_id": NAME}, query={"query_type": NAME})
    ends = await asyncio.gather(*(client.workflow_service.query_workflow(request, timeout=PATIENCE) for _ in range(calls)), return_exceptions=True)
    timed_out = (RPCStatusCode.DEADLINE_EXCEEDED, RPCStatusCode.CANCELLED)
    assert all(isinstance(end, RPCError) and end.status in timed_out for end in ends), set(map(str, ends))


async def outcomes(client: Client, calls: int) -> None:
    update = {"meta": {"update_id": NAME}, "input": {"name": NAME}}
    request = wf.UpdateWorkflowExecutionRequest(namespace="default", workflow_execution={"workflow_id": NAME}, request=update)

    async def call() -> None:
        assert (await client.workflow_service.update_workflow_execution(request)).outcome.HasField("success")

    callers = asyncio.gather(*(call() for _ in range(calls)))
    # Until most of them wait.
    await asyncio.sleep(1)
    accepted = Acceptance(accepted_request_message_id=f"{NAME}/request", accepted_request_sequencing_event_id=1)
    await complete_task(client, accepted, Response(meta=update["meta"], outcome={"success": LARGE}))
    await callers


async def lists(client: Client, calls: int) -> None:
    for number in range(300):
        await client.start_workflow(NAME, id=str(number), task_queue=NAME, memo={NAME: os.urandom(30_000)})

    async def call() -> None:
        assert (await client.workflow_service.list_workflow_executions(wf.ListWorkflowExecutionsRequest(namespace="default"))).next_page_token

    await asyncio.gather(*(call() for _ in range(calls)))


ROWS = {"queries": (queries, 1_000), "outcomes": (outcomes, 900), "lists": (lists, 200)}


async def crowd(address: str, row: str, calls: int) -> None:
    client = await Client.connect(address, runtime=QUIET)
    start = wf.StartWorkflowExecutionRequest(**WHERE, workflow_id=NAME, workflow_type={"name": NAME}, input=LARGE)
    await client.workflow_service.start_workflow_execution(start)
    await complete_task(client)
    await ROWS[row][0](client, calls)


def run(server: str, row: str, calls: int) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-callers-") as data, Node(new_copy(server), data=data, options=BUDGET) as node:
        # Until the shards have leaders.
        settle(node.pids)
        cpu, begun = cpu_seconds(node.pids), time.monotonic()
        asyncio.run(crowd(node.address, row, calls))
        return dict(zip(TOLD, (time.monotonic() - begun, cpu_seconds(node.pids) - cpu, peak_bytes(node.process.pid) / 1e6)))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        calls = ROWS[row][1]
        name, other = ("before", (before, row, calls)) if before else (f"{FEW} calls", (binary, row, FEW))
        tell(take_turns(pairs, partial(run, binary, row, calls), partial(run, *other)), row, name, TOLD)


if __name__ == "__main__":
    main()
