"""A reset to the first of many runs that continued each other, and what it does to other calls meanwhile.

    python3 e2e/python/chains.py BINARY [PAIRS [BEFORE [ROW]...]]

It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with a reset to the last run but one.

many   10,000 runs of one task each
long   500 runs of 2,000 events each
"""

import asyncio
import shutil
import tempfile
import time
import uuid
from functools import partial

from temporalio.api.command.v1 import Command
from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.enums.v1 import CommandType
from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client

from copies import new_copy
from processes import cpu_seconds, peak_bytes, settle
from servers import DevServer
from turns import command_line, take_turns, tell

ROWS = {"many": (10_000, 0), "long": (500, 2_000)}
NAME = "chain"
QUEUE = {"name": NAME}
# The end of the first workflow task.
FORK = 4
# So many runs get a signal, which the reset has to bring along.
SIGNALS = 100
MARKER = Command(command_type=CommandType.COMMAND_TYPE_RECORD_MARKER, record_marker_command_attributes={"marker_name": "m"})
CONTINUE = Command(
    command_type=CommandType.COMMAND_TYPE_CONTINUE_AS_NEW_WORKFLOW_EXECUTION,
    continue_as_new_workflow_execution_command_attributes={"task_queue": QUEUE},
)
WITHOUT_PAUSES = ("--headless", "--dynamic-config-value", 'history.workflowIdReuseMinimalInterval="0s"')
TOLD = {name: lambda report, name=name: report[name] for name in ("reset, ms", "server CPU, ms", "slowest other, ms", "MB at most")}


async def make_chain(address: str, runs: int, markers: int) -> list[str]:
    client = await Client.connect(address)
    service, run_ids = client.workflow_service, []
    workflow = await client.start_workflow(NAME, id=NAME, task_queue=NAME)
    for number in range(runs):
        task = await service.poll_workflow_task_queue(wf.PollWorkflowTaskQueueRequest(namespace="default", task_queue=QUEUE))
        run_ids.append(task.workflow_execution.run_id)
        answer = wf.RespondWorkflowTaskCompletedRequest(namespace="default", task_token=task.task_token)
        answer.commands.extend([MARKER] * markers + [CONTINUE])
        await service.respond_workflow_task_completed(answer)
        if number % (runs // SIGNALS) == 0:
            await workflow.signal("s")
    return run_ids


async def reset_beside_others(node: DevServer, run_id: str) -> dict:
    client = await Client.connect(node.address)
    execution = WorkflowExecution(workflow_id=NAME, run_id=run_id)
    request = wf.ResetWorkflowExecutionRequest(
        namespace="default", workflow_execution=execution, workflow_task_finish_event_id=FORK, request_id=str(uuid.uuid4())
    )
    # Of the same shard.
    other = client.get_workflow_handle(NAME)
    await other.describe()
    cpu, begun, slowest = cpu_seconds(node.pids), time.monotonic(), 0.0
    reset = asyncio.create_task(client.workflow_service.reset_workflow_execution(request))
    while not reset.done():
        asked = time.monotonic()
        await other.describe()
        slowest = max(slowest, time.monotonic() - asked)
        await asyncio.wait([reset], timeout=0.01)
    report = {
        "reset, ms": (time.monotonic() - begun) * 1e3,
        # It is counted in hundredths of a second.
        "server CPU, ms": max(cpu_seconds(node.pids) - cpu, 0.01) * 1e3,
        "slowest other, ms": slowest * 1e3,
        "MB at most": peak_bytes(node.process.pid) / 1e6,
    }
    events = (await client.get_workflow_handle(NAME, run_id=reset.result().run_id).fetch_history()).events
    return report | {"signals": sum(event.HasField("workflow_execution_signaled_event_attributes") for event in events)}


def run(binary: str, filled: str, run_id: str, signals: int) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-chains-") as data:
        shutil.copytree(filled, data, dirs_exist_ok=True)
        with DevServer(new_copy(binary), data=data) as node:
            settle(node.pids)
            report = asyncio.run(reset_beside_others(node, run_id))
    assert report["signals"] == signals, report
    return report


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    for row in rows:
        with tempfile.TemporaryDirectory(prefix="perpetuo-chains-") as filled:
            with DevServer(binary, data=filled, options=WITHOUT_PAUSES) as node:
                first, *_, last = asyncio.run(make_chain(node.address, *ROWS[row]))
            name, other = ("before", (before, filled, first, SIGNALS)) if before else ("to the last", (binary, filled, last, 0))
            tell(take_turns(pairs, partial(run, binary, filled, first, SIGNALS), partial(run, *other)), row, name, TOLD)


if __name__ == "__main__":
    main()
