"""A schedule's life: created, triggered, paused, backfilled, updated, deleted."""

from datetime import datetime, timedelta, timezone

from temporalio import workflow
from temporalio.api.workflowservice.v1 import CountSchedulesRequest, DescribeScheduleRequest, UpdateScheduleRequest
from temporalio.client import (
    Schedule,
    ScheduleActionExecutionStartWorkflow,
    ScheduleActionStartWorkflow,
    ScheduleAlreadyRunningError,
    ScheduleBackfill,
    ScheduleCalendarSpec,
    ScheduleIntervalSpec,
    ScheduleOverlapPolicy,
    SchedulePolicy,
    ScheduleRange,
    ScheduleSpec,
    ScheduleState,
    ScheduleUpdate,
    ScheduleUpdateInput,
)
from temporalio.service import RPCError, RPCStatusCode

from harness import Env, eventually, scenario


@workflow.defn
class Report:
    @workflow.run
    async def run(self, name: str) -> str:
        last = workflow.get_last_completion_result(str)
        return f"{last}, {name}" if last else name


@scenario
async def schedule_lives(env: Env) -> None:
    schedule_id = env.id("schedule")
    noon = ScheduleCalendarSpec(hour=[ScheduleRange(12)], comment="at noon")
    schedule = Schedule(
        action=ScheduleActionStartWorkflow(Report.run, "x", id=env.id("report"), task_queue=env.queue),
        spec=ScheduleSpec(calendars=[noon], time_zone_name="Europe/Berlin"),
        policy=SchedulePolicy(overlap=ScheduleOverlapPolicy.BUFFER_ALL),
        state=ScheduleState(note="fresh"),
    )
    async with env.worker([Report], []):
        handle = await env.client.create_schedule(schedule_id, schedule, memo={"why": "to see"})
        if env.calm:
            try:
                await env.client.create_schedule(schedule_id, schedule)
                raise AssertionError("it is there already")
            except ScheduleAlreadyRunningError:
                pass

        async def actions(count: int) -> list[ScheduleActionExecutionStartWorkflow] | None:
            info = (await handle.describe()).info
            if info.num_actions < count or info.running_actions:
                return None
            return [result.action for result in info.recent_actions]  # type: ignore[misc]

        await handle.trigger()
        first = await eventually(lambda: actions(1))
        result = env.client.get_workflow_handle(first[0].workflow_id)
        assert await result.result() == "x"

        await handle.pause(note="for a while")
        described = await handle.describe()
        assert described.schedule.state.paused and described.schedule.state.note == "for a while"
        assert await described.memo_value("why") == "to see"
        times = described.info.next_action_times
        assert len(times) == 10 and all(time.astimezone(timezone.utc).hour in (10, 11) for time in times)

        start = datetime(2025, 3, 28, tzinfo=timezone.utc)
        await handle.backfill(ScheduleBackfill(start_at=start, end_at=start + timedelta(days=3)))
        taken = await eventually(lambda: actions(4))
        assert [action.workflow_id[-20:] for action in taken[-3:]] == [
            "2025-03-28T11:00:00Z",
            "2025-03-29T11:00:00Z",
            "2025-03-30T10:00:00Z",  # summer time
        ]
        last = env.client.get_workflow_handle(taken[-1].workflow_id)
        assert await last.result() == "x, x, x, x"

        async def hourly(update: ScheduleUpdateInput) -> ScheduleUpdate:
            changed = update.description.schedule
            changed.spec = ScheduleSpec(intervals=[ScheduleIntervalSpec(every=timedelta(hours=1))])
            changed.state.paused = False
            return ScheduleUpdate(schedule=changed)

        await handle.update(hourly)
        described = await handle.describe()
        assert described.schedule.spec.intervals[0].every == timedelta(hours=1)
        assert not described.schedule.state.paused

        async def listed() -> bool:
            query = f"ScheduleId = '{schedule_id}'"
            return [entry.id async for entry in await env.client.list_schedules(query=query)] == [schedule_id]

        await eventually(listed)

        service, named = env.client.workflow_service, {"namespace": "default", "schedule_id": schedule_id}
        query = f"ScheduleId = '{schedule_id}' AND TemporalSchedulePaused = false"
        count = await service.count_schedules(CountSchedulesRequest(namespace="default", query=query), retry=True)
        assert count.count == 1
        # Replaces all of it, the action included; memo and search attributes too, since they are given.
        raw = (await service.describe_schedule(DescribeScheduleRequest(**named), retry=True)).schedule
        request = UpdateScheduleRequest(**named, schedule=raw)
        request.memo.fields["new"].data = b"1"
        builds = request.search_attributes.indexed_fields["BuildIds"]
        builds.metadata["encoding"], builds.data = b"json/plain", b'["b"]'
        await service.update_schedule(request, retry=True)
        described_raw = await service.describe_schedule(DescribeScheduleRequest(**named), retry=True)
        assert list(described_raw.memo.fields) == ["new"]
        assert described_raw.search_attributes.indexed_fields["BuildIds"].data == b'["b"]'
        await env.ending(handle.delete())
        try:
            await handle.describe()
            raise AssertionError("it is gone")
        except RPCError as error:
            assert error.status == RPCStatusCode.NOT_FOUND
