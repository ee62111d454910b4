"""Each call of the API, in an order in which all succeed, for `every_call.py`. The node has what the scenario `visibility` of `bench` leaves, and schedules."""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from temporalio.api.operatorservice import v1 as operator
from temporalio.api.update.v1 import Acceptance
from temporalio.api.workflowservice import v1 as wf
from temporalio.client import Client

from harness import eventually

# Of the workflows that are there, and of their queue.
NAME, QUEUE = "w", "w-queue"
DAY = {"seconds": 86_400}
SCHEDULE = {
    "spec": {"interval": [{"interval": {"seconds": 3650 * 86_400}}]},
    "action": {"start_workflow": {"workflow_id": "scheduled", "workflow_type": {"name": "Scheduled"}, "task_queue": {"name": "scheduled"}}},
}
FAILURE = {"message": "no", "application_failure_info": {"non_retryable": True}}
ACTIVITIES = 7
# It reads nothing of the store: see `archives.py`.
LACKING = {"ListArchivedWorkflowExecutions"}


@dataclass
class Caller:
    """With the numbers of what it has to itself among the old."""

    client: Client
    number: int
    open_number: int
    closed_number: int
    schedule_number: int
    made: list[str] = field(default_factory=list)
    # Of the activities of its new workflow, as they were polled.
    activities: list = field(default_factory=list)

    async def call(self, name: str, **fields: Any) -> Any:
        self.made.append(name)
        messages, service = (wf, self.client.workflow_service) if hasattr(wf, f"{name}Request") else (operator, self.client.operator_service)
        kind = getattr(messages, f"{name}Request")
        usual = {key: value for key, value in {"namespace": "default", "identity": "tour"}.items() if key in kind.DESCRIPTOR.fields_by_name}
        return await getattr(service, re.sub(r"(?<=.)([A-Z])", r"_\1", name).lower())(kind(**usual | fields))

    own = property(lambda self: f"own-{self.number}")
    queue = property(lambda self: {"name": self.own})
    new = property(lambda self: {"workflow_id": self.own})
    open = property(lambda self: {"workflow_id": f"{NAME}-{self.open_number}"})
    closed = property(lambda self: {"workflow_id": f"{NAME}-{self.closed_number}"})
    schedule = property(lambda self: f"schedule-{self.schedule_number}")

    def start(self, workflow_id: str) -> dict:
        return {"workflow_id": workflow_id, "request_id": workflow_id, "workflow_type": {"name": "Tour"}, "task_queue": self.queue}

    def by_token(self, number: int) -> dict:
        return {"task_token": self.activities[number].task_token}

    def by_id(self, number: int) -> dict:
        return {**self.new, "activity_id": self.activities[number].activity_id}

    async def poll(self, queue: dict | None = None) -> Any:
        task = await self.call("PollWorkflowTaskQueue", task_queue=queue or self.queue)
        assert task.task_token
        return task

    async def work(self, commands: list[dict], queue: dict | None = None) -> None:
        await self.call("RespondWorkflowTaskCompleted", task_token=(await self.poll(queue)).task_token, commands=commands)


Row = tuple[str, Callable[[Caller], Awaitable]]


def row(name: str, fields: Callable[[Caller], dict] = lambda _: {}, remark: str = "") -> Row:
    return remark, lambda it: it.call(name, **fields(it))


def command(kind: str, **attributes: Any) -> dict:
    return {"command_type": f"COMMAND_TYPE_{kind.upper()}", f"{kind}_command_attributes": attributes}


async def fail_task(it: Caller) -> None:
    await it.call("RespondWorkflowTaskFailed", task_token=(await it.poll()).task_token, failure=FAILURE)


async def schedule_activities(it: Caller) -> None:
    same = {"activity_type": {"name": "step"}, "task_queue": it.queue, "start_to_close_timeout": DAY}
    await it.work([command("schedule_activity_task", activity_id=str(number), **same) for number in range(ACTIVITIES)])


async def poll_activities(it: Caller) -> None:
    tasks = [await it.call("PollActivityTaskQueue", task_queue=it.queue) for _ in range(ACTIVITIES)]
    it.activities = sorted(tasks, key=lambda task: task.activity_id)


async def cancel_activities(it: Caller) -> None:
    task = await it.poll()
    scheduled = [event.event_id for event in task.history.events if event.HasField("activity_task_scheduled_event_attributes")]
    commands = [command("request_cancel_activity_task", scheduled_event_id=scheduled[number]) for number in (4, 5)]
    await it.call("RespondWorkflowTaskCompleted", task_token=task.task_token, commands=commands)


async def query(it: Caller) -> None:
    async def answer() -> None:
        await it.call("RespondQueryTaskCompleted", task_token=(await it.poll()).task_token, completed_type="QUERY_RESULT_TYPE_ANSWERED")

    await asyncio.gather(it.call("QueryWorkflow", execution=it.new, query={"query_type": "state"}), answer())


def an_update(workflow: dict) -> dict:
    request = {"meta": {"update_id": "update"}, "input": {"name": "set"}}
    return {"workflow_execution": workflow, "request": request, "wait_policy": {"lifecycle_stage": "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ACCEPTED"}}


async def accept(it: Caller) -> None:
    while not (task := await it.poll()).messages:
        await it.call("RespondWorkflowTaskCompleted", task_token=task.task_token)
    body = Acceptance(accepted_request_message_id=task.messages[0].id, accepted_request_sequencing_event_id=task.messages[0].event_id)
    body = {"type_url": f"type.googleapis.com/{body.DESCRIPTOR.full_name}", "value": body.SerializeToString()}
    acceptance = {"id": "yes", "protocol_instance_id": "update", "body": body}
    await it.call("RespondWorkflowTaskCompleted", task_token=task.task_token, messages=[acceptance], commands=[command("protocol_message", message_id="yes")])


async def update(it: Caller) -> None:
    await asyncio.gather(it.call("UpdateWorkflowExecution", **an_update(it.new)), accept(it))


async def update_with_start(it: Caller) -> None:
    workflow_id, here = f"{it.own}-updated", {"namespace": "default"}
    start = {**here, **it.start(workflow_id), "workflow_id_conflict_policy": "WORKFLOW_ID_CONFLICT_POLICY_FAIL"}
    operations = [{"start_workflow": start}, {"update_workflow": {**here, **an_update({"workflow_id": workflow_id})}}]
    await asyncio.gather(it.call("ExecuteMultiOperation", operations=operations), accept(it))


async def batch(it: Caller) -> None:
    """A namespace has one at a time."""
    found = f"WorkflowId = '{it.open['workflow_id']}'"
    await it.call("StartBatchOperation", job_id=it.own, reason="tour", visibility_query=found, signal_operation={"signal": "batch"})

    async def has_ended() -> bool:
        return (await it.call("DescribeBatchOperation", job_id=it.own)).HasField("close_time")

    await asyncio.sleep(0.02)
    await eventually(has_ended)


async def stopped_batch(it: Caller) -> None:
    job = {"job_id": f"{it.own}-stopped", "reason": "tour"}
    await it.call("StartBatchOperation", **job, visibility_query="ExecutionStatus = 'Running'", signal_operation={"signal": "batch"}, max_operations_per_second=1)
    await it.call("StopBatchOperation", **job)


async def add_and_remove_attribute(it: Caller) -> None:
    await it.call("AddSearchAttributes", search_attributes={f"Own{it.number}": "INDEXED_VALUE_TYPE_KEYWORD"})
    await it.call("RemoveSearchAttributes", search_attributes=[f"Own{it.number}"])


def heartbeat(it: Caller) -> dict:
    return {"worker_heartbeat": [{"worker_instance_key": it.own, "task_queue": it.own, "status": "WORKER_STATUS_RUNNING"}]}


def of_activity(it: Caller) -> dict:
    return {"execution": it.new, "id": it.activities[6].activity_id}


PAGE = 20
OLD_QUEUE = {"task_queue": {"name": QUEUE}}
LONGER = {"activity_options": {"start_to_close_timeout": {"seconds": 100_000}}, "update_mask": {"paths": ["start_to_close_timeout"]}}
NOW = int(time.time())

READS: list[Row] = [
    *(row(name) for name in ("GetSystemInfo", "GetClusterInfo", "DescribeNamespace", "ListNamespaces", "GetSearchAttributes", "ListSearchAttributes")),
    row("DescribeWorkflowExecution", lambda it: {"execution": it.closed}),
    row("GetWorkflowExecutionHistory", lambda it: {"execution": it.closed}),
    row("GetWorkflowExecutionHistoryReverse", lambda it: {"execution": it.open}),
    row("DescribeTaskQueue", lambda _: {**OLD_QUEUE, "task_queue_type": "TASK_QUEUE_TYPE_WORKFLOW", "report_stats": True}),
    row("ListTaskQueuePartitions", lambda _: OLD_QUEUE),
    row("ListWorkflowExecutions", lambda _: {"page_size": PAGE}),
    row("ScanWorkflowExecutions", lambda _: {"page_size": PAGE}),
    row("CountWorkflowExecutions"),
    row("ListOpenWorkflowExecutions", lambda _: {"maximum_page_size": PAGE}),
    row("ListClosedWorkflowExecutions", lambda _: {"maximum_page_size": PAGE}),
    row("ListClosedWorkflowExecutions", lambda it: {"execution_filter": it.closed}, "of one id"),
    row("ListSchedules", lambda _: {"maximum_page_size": PAGE}),
    row("ListSchedules", lambda it: {"query": f"ScheduleId = '{it.schedule}'"}, "of one id"),
    row("CountSchedules"),
    row("ListBatchOperations", remark="there are none"),
]
OF_A_NEW_WORKFLOW: list[Row] = [
    row("StartWorkflowExecution", lambda it: it.start(it.own)),
    ("", fail_task),
    ("activities are scheduled", schedule_activities),
    (f"{ACTIVITIES} times", poll_activities),
    row("RecordActivityTaskHeartbeat", lambda it: it.by_token(0)),
    row("RecordActivityTaskHeartbeatById", lambda it: it.by_id(1)),
    row("RespondActivityTaskCompleted", lambda it: it.by_token(0)),
    row("RespondActivityTaskCompletedById", lambda it: it.by_id(1)),
    row("RespondActivityTaskFailed", lambda it: {**it.by_token(2), "failure": FAILURE}),
    row("RespondActivityTaskFailedById", lambda it: {**it.by_id(3), "failure": FAILURE}),
    ("activities are canceled", cancel_activities),
    row("RespondActivityTaskCanceled", lambda it: it.by_token(4)),
    row("RespondActivityTaskCanceledById", lambda it: it.by_id(5)),
    *(row(name, of_activity) for name in ("PauseActivity", "UnpauseActivity", "ResetActivity")),
    row("UpdateActivityOptions", lambda it: of_activity(it) | LONGER),
    *(row(name, lambda it: it.by_id(6)) for name in ("PauseActivityExecution", "UnpauseActivityExecution", "ResetActivityExecution")),
    row("UpdateActivityExecutionOptions", lambda it: it.by_id(6) | LONGER),
    ("", update),
    row("PollWorkflowExecutionUpdate", lambda it: {"update_ref": {"workflow_execution": it.new, "update_id": "update"}}),
    ("", update_with_start),
    ("", query),
    row("ResetStickyTaskQueue", lambda it: {"execution": it.new}),
    row("ResetWorkflowExecution", lambda it: {"workflow_execution": it.new, "workflow_task_finish_event_id": 4, "request_id": "reset"}),
]
OF_OLD_WORKFLOWS: list[Row] = [
    ("from the backlog", lambda it: it.work([command("start_timer", timer_id="1", start_to_fire_timeout=DAY)], OLD_QUEUE["task_queue"])),
    row("SignalWorkflowExecution", lambda it: {"workflow_execution": it.open, "signal_name": "s"}),
    row("SignalWithStartWorkflowExecution", lambda it: {**it.start(it.closed["workflow_id"]), "request_id": "again", "signal_name": "s"}),
    *(row(name, lambda it: {**it.open, "reason": "tour", "request_id": "pause"}) for name in ("PauseWorkflowExecution", "UnpauseWorkflowExecution")),
    row(
        "UpdateWorkflowExecutionOptions",
        lambda it: {"workflow_execution": it.open, "workflow_execution_options": {"priority": {"priority_key": 4}}, "update_mask": {"paths": ["priority"]}},
    ),
    ("", batch),
    ("", stopped_batch),
    row("ListBatchOperations", lambda _: {"page_size": PAGE}),
    *(row(name, lambda it: {"workflow_execution": it.open}) for name in ("RequestCancelWorkflowExecution", "TerminateWorkflowExecution", "DeleteWorkflowExecution")),
]
OF_SCHEDULES: list[Row] = [
    row("CreateSchedule", lambda it: {"schedule_id": it.own, "schedule": SCHEDULE, "request_id": it.own}),
    row("DescribeSchedule", lambda it: {"schedule_id": it.schedule}),
    row("ListScheduleMatchingTimes", lambda it: {"schedule_id": it.schedule, "start_time": {"seconds": NOW}, "end_time": {"seconds": 2 * NOW}}),
    row("UpdateSchedule", lambda it: {"schedule_id": it.schedule, "schedule": SCHEDULE | {"state": {"notes": "new"}}, "request_id": "update"}),
    row("PatchSchedule", lambda it: {"schedule_id": it.schedule, "patch": {"pause": "tour"}, "request_id": "patch"}),
    row("DeleteSchedule", lambda it: {"schedule_id": it.schedule}),
]
OF_WORKERS: list[Row] = [
    row("RecordWorkerHeartbeat", heartbeat),
    row("ListWorkers"),
    row("CountWorkers"),
    row("DescribeWorker", lambda it: {"worker_instance_key": it.own}),
    row("ShutdownWorker", lambda it: {"sticky_task_queue": f"{it.own}-sticky", "worker_instance_key": it.own, "task_queue": QUEUE}),
    row(
        "UpdateTaskQueueConfig",
        lambda it: {"task_queue": QUEUE, "task_queue_type": "TASK_QUEUE_TYPE_ACTIVITY", "update_queue_rate_limit": {"rate_limit": {"requests_per_second": 100 + it.number}}},
    ),
]
OF_NAMESPACES: list[Row] = [
    ("", add_and_remove_attribute),
    row("UpdateNamespace", lambda it: {"config": {"workflow_execution_retention_ttl": {"seconds": 100_000 + it.number}}}),
    row("RegisterNamespace", lambda it: {"namespace": it.own, "workflow_execution_retention_period": DAY}),
    row("DeprecateNamespace", lambda it: {"namespace": it.own}),
    row("DeleteNamespace", lambda it: {"namespace": it.own}, "an empty one"),
]
ROWS = READS + OF_A_NEW_WORKFLOW + OF_OLD_WORKFLOWS + OF_SCHEDULES + OF_WORKERS + OF_NAMESPACES
