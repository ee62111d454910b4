"""The memory of a node with 64 shards that has more open workflows than its cache holds, by what they have; and what a signal to one costs then.

    python3 e2e/python/weights.py BINARY [PAIRS [BEFORE [ROW]...]]

Each has had a task, and sleeps. It needs the packages of `requirements.txt`. It takes turns with the build BEFORE, or else with a node that has a tenth of them.
"""

import asyncio
import copy
import random
import tempfile
from functools import partial

from temporalio.api.common.v1 import Header, Memo, Payload, Payloads
from temporalio.api.enums.v1 import CommandType
from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client
from temporalio.service import WorkflowService

import ending
from copies import new_copy
from processes import exact_cpu_seconds, resident_bytes, settle
from servers import DevServer
from turns import command_line, take_turns, tell

AT_ONCE = 16
HERE = {"namespace": "default", "task_queue": {"name": "queue"}}
WORKER = {"identity": "123@host", "worker_version_stamp": {"build_id": "b" * 32}}
DAY = {"seconds": 86_400}
SIGNALS = 1000


def payload(length: int) -> Payload:
    return Payload(metadata={"encoding": b"json/plain"}, data=b"1" * length)


def fields(count: int) -> dict[str, Payload]:
    return {f"field-{number}": payload(5) for number in range(count)}


def retried(*payloads: Payload) -> dict:
    """Only such a workflow has its input in its state."""
    return {"retry_policy": {"maximum_attempts": 3}, "input": Payloads(payloads=payloads)}


def timers(count: int) -> list[dict]:
    attributes = ({"timer_id": str(number), "start_to_fire_timeout": DAY} for number in range(count))
    return [{"command_type": CommandType.COMMAND_TYPE_START_TIMER, "start_timer_command_attributes": each} for each in attributes]


def activities(count: int) -> list[dict]:
    same = {"activity_type": {"name": "waits"}, "task_queue": {"name": "nobody"}, "input": {"payloads": [payload(50)]}, "start_to_close_timeout": DAY}
    attributes = ({"activity_id": str(number), **same} for number in range(count))
    return [{"command_type": CommandType.COMMAND_TYPE_SCHEDULE_ACTIVITY_TASK, "schedule_activity_task_command_attributes": each} for each in attributes]


# How many there are, what their starts have, and the commands of their tasks.
ROWS = {
    "plain": (25_000, {"input": Payloads(payloads=[payload(100)])}, timers(1)),
    "a memo of 30 fields": (15_000, {"memo": Memo(fields=fields(30)), "header": Header(fields=fields(3))}, timers(1)),
    "an input of 40 KB": (2000, retried(payload(40_000)), timers(1)),
    "an input of 20,000 empty payloads": (1000, retried(*[Payload()] * 20_000), timers(1)),
    "1,900 activities": (140, {}, activities(1900)),
    "1,900 timers": (1000, {}, timers(1900)),
}


async def fill(service: WorkflowService, row: str, count: int) -> None:
    _, more, commands = ROWS[row]
    answer = wf.RespondWorkflowTaskCompletedRequest(namespace="default", commands=commands, **WORKER)
    names = (f"workflow-{number}" for number in range(count))

    async def work() -> None:
        own = copy.deepcopy(answer)
        for name in names:
            await service.start_workflow_execution(wf.StartWorkflowExecutionRequest(workflow_id=name, request_id=name, workflow_type={"name": "sleeps"}, **HERE, **more))
            own.task_token = (await service.poll_workflow_task_queue(wf.PollWorkflowTaskQueueRequest(**HERE))).task_token
            await service.respond_workflow_task_completed(own)

    await asyncio.gather(*(work() for _ in range(AT_ONCE)))


async def measure(node: DevServer, row: str, count: int) -> dict:
    service = (await Client.connect(node.address)).workflow_service
    await fill(service, row, count)
    settle(node.pids)
    filled, resident = exact_cpu_seconds(node.pids), resident_bytes(node.process.pid)
    for number in random.Random(1).choices(range(count), k=SIGNALS):
        execution = {"workflow_id": f"workflow-{number}"}
        await service.signal_workflow_execution(wf.SignalWorkflowExecutionRequest(namespace="default", workflow_execution=execution, signal_name="s"))
    signalled = exact_cpu_seconds(node.pids) - filled
    return {"MB": resident / 1e6, "CPU ms to begin one": filled * 1e3 / count, "CPU ms for a signal": signalled * 1e3 / SIGNALS}


def run(row: str, server: str, fraction: float) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-weights-") as data, DevServer(new_copy(server), data=data, options=("--headless", "--shards", "64")) as node:
        return asyncio.run(measure(node, row, round(ROWS[row][0] * fraction)))


def main() -> None:
    binary, pairs, before, rows = command_line(__doc__, list(ROWS))
    name, other = ("before", (before, 1)) if before else ("a tenth", (binary, 0.1))
    for row in rows:
        tell(take_turns(pairs, partial(run, row, binary, 1), partial(run, row, *other)), row, name)


main()
ending.leave()
