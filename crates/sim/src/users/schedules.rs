//! Schedules: one that goes by its times, and others that have ended and only do what they are told.

use std::rc::Rc;
use std::time::Duration;

use temporalio_protos::temporal::api::common::v1::WorkflowType;
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes as A;
use temporalio_protos::temporal::api::schedule::v1 as schedule;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflow::v1::NewWorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tonic::{Code, Status};

use super::{OBSERVE_PAUSE, RIVALS, User};
use crate::clock::{EPOCH, ERROR_MAX, elapsed};
use crate::nemesis::CHAOS;
use crate::program::{BACKFILLED, EDITED, NAMESPACE, QUICK, SCHEDULED, Script, TASK_QUEUE, TRIGGERED};
use crate::record::Event;
use crate::workflow::proto;

/// Seconds between two actions of the schedule.
const EVERY: i64 = 2;
/// When the schedule ends.
const SCHEDULED_UNTIL: Duration = Duration::from_secs(19);
/// Before any clock of a run.
const ENDED: Duration = EPOCH.saturating_sub(ERROR_MAX).saturating_sub(ERROR_MAX);
const BACKFILLED_ACTIONS: i64 = 4;
/// Of each rival. A schedule remembers twenty requests.
const EDITS: usize = 6;

impl User {
    /// A schedule takes each of its actions once, and none beside.
    pub(super) async fn schedules(mut self, script: Rc<Script>) {
        tokio::time::sleep(script.chain.pause).await;
        let until = EPOCH + SCHEDULED_UNTIL;
        let created = match self.create_schedule(SCHEDULED, until).await {
            Ok(created) => created,
            Err(wrong) => return self.wrong(SCHEDULED, wrong),
        };
        let times = (created + 1..=timestamp(until).seconds).filter(|seconds| seconds % EVERY == 0);
        let actions: Vec<_> = times.map(action_id).collect();
        self.record.push(Event::Scheduled { workflow_ids: actions.clone() });
        for action in &actions {
            while self.read(action).await.is_err() {
                tokio::time::sleep(OBSERVE_PAUSE).await;
            }
            self.follow(action).await;
        }
    }

    /// A trigger starts one workflow, however often it is sent. Then the schedule is deleted.
    pub(super) async fn triggers(mut self) {
        if let Err(wrong) = self.trigger_and_delete().await {
            self.wrong(TRIGGERED, wrong);
        }
    }

    async fn trigger_and_delete(&mut self) -> Result<(), String> {
        self.create_schedule(TRIGGERED, ENDED).await?;
        let overlap_policy = ScheduleOverlapPolicy::AllowAll.into();
        let trigger_immediately = Some(schedule::TriggerImmediatelyRequest { overlap_policy, ..Default::default() });
        let patch = schedule::SchedulePatch { trigger_immediately, ..Default::default() };
        let (mut triggers, mut started) = (0, Vec::new());
        while elapsed() < CHAOS {
            triggers += 1;
            // By chance too few are sent again.
            for _ in 0..2 {
                self.patch(TRIGGERED, triggers, patch.clone()).await?;
                started = self.actions(TRIGGERED, triggers).await?;
                // The id of a workflow has the second of its trigger, by any leader's clock.
                tokio::time::sleep(2 * ERROR_MAX + Duration::from_secs(1)).await;
            }
        }
        for workflow_id in &started {
            self.follow(workflow_id).await;
        }
        let (namespace, schedule_id) = (NAMESPACE.to_owned(), TRIGGERED.to_owned());
        let delete = wf::DeleteScheduleRequest { namespace, schedule_id, ..Default::default() };
        // An unacknowledged attempt may have deleted it.
        let _: Result<wf::DeleteScheduleResponse, _> = self.client.insist("DeleteSchedule", delete).await;
        match self.describe_schedule(TRIGGERED).await {
            Err(status) if status.code() == Code::NotFound => Ok(()),
            other => Err(format!("was deleted, and has {other:?}")),
        }
    }

    /// Actions that may not overlap are taken one after the other: each workflow is told the result of the one before.
    pub(super) async fn backfills(mut self, script: Rc<Script>) {
        tokio::time::sleep(script.pauses[0] / 2).await;
        if let Err(wrong) = self.backfill().await {
            self.wrong(BACKFILLED, wrong);
        }
    }

    async fn backfill(&mut self) -> Result<(), String> {
        self.create_schedule(BACKFILLED, ENDED).await?;
        let last = timestamp(ENDED).seconds / EVERY * EVERY;
        let [start_time, end_time] = [last - EVERY * (BACKFILLED_ACTIONS - 1), last]
            .map(|seconds| Some(prost_types::Timestamp { seconds, nanos: 0 }));
        let overlap_policy = ScheduleOverlapPolicy::BufferAll.into();
        let backfill_request = vec![schedule::BackfillRequest { start_time, end_time, overlap_policy }];
        self.patch(BACKFILLED, 1, schedule::SchedulePatch { backfill_request, ..Default::default() }).await?;
        let started = self.actions(BACKFILLED, BACKFILLED_ACTIONS).await?;
        if !started.is_sorted_by(|one, next| one < next) {
            return Err(format!("has started {started:?}"));
        }
        let mut result = None;
        for workflow_id in &started {
            let Some(events) = self.read_closed(workflow_id, "").await else { return Ok(()) };
            match [events.first(), events.last()].map(|event| event?.attributes.as_ref()) {
                [
                    Some(A::WorkflowExecutionStartedEventAttributes(start)),
                    Some(A::WorkflowExecutionCompletedEventAttributes(end)),
                ] if start.last_completion_result == result => result.clone_from(&end.result),
                other => return Err(format!("{workflow_id} follows {result:?}, and has {other:?}")),
            }
        }
        for workflow_id in &started {
            self.follow(workflow_id).await;
        }
        Ok(())
    }

    /// Rivals add to the notes of a schedule, each time to what they have read. By its conflict token no edit is lost.
    pub(super) async fn edits(mut self, rival: usize) {
        if let Err(wrong) = self.edit_in_turns(rival).await {
            self.wrong(EDITED, wrong);
        }
    }

    async fn edit_in_turns(&mut self, rival: usize) -> Result<(), String> {
        self.create_schedule(EDITED, ENDED).await?;
        let (mark, mut edits) = (rival.to_string(), 0);
        for attempt in 0.. {
            let described = self.describe_schedule(EDITED).await.map_err(said)?;
            let mut schedule = described.schedule.unwrap_or_default();
            let notes = &mut schedule.state.get_or_insert_default().notes;
            if notes.matches(&mark).count() != edits {
                return Err(format!("{rival} has made {edits} edits, and reads {notes:?}"));
            } else if notes.len() == RIVALS * EDITS {
                break;
            } else if edits < EDITS {
                notes.push_str(&mark);
                let request = wf::UpdateScheduleRequest {
                    namespace: NAMESPACE.to_owned(),
                    schedule_id: EDITED.to_owned(),
                    schedule: Some(schedule),
                    conflict_token: described.conflict_token,
                    request_id: format!("edit-{rival}-{attempt}"),
                    ..Default::default()
                };
                match self.client.insist::<_, wf::UpdateScheduleResponse>("UpdateSchedule", request).await {
                    Ok(_) => edits += 1,
                    Err(status) if status.code() == Code::FailedPrecondition => continue,
                    Err(status) => return Err(said(status)),
                }
            }
            tokio::time::sleep(OBSERVE_PAUSE * if elapsed() < CHAOS { 3 } else { 1 }).await;
        }
        Ok(())
    }

    /// Says in which second it was created.
    async fn create_schedule(&mut self, schedule_id: &str, until: Duration) -> Result<i64, String> {
        let request = wf::CreateScheduleRequest {
            namespace: NAMESPACE.to_owned(),
            schedule_id: schedule_id.to_owned(),
            schedule: Some(every_two_seconds(schedule_id, until)),
            request_id: "create".to_owned(),
            ..Default::default()
        };
        let _: wf::CreateScheduleResponse = self.client.insist("CreateSchedule", request).await.map_err(said)?;
        let info = self.describe_schedule(schedule_id).await.map_err(said)?.info;
        Ok(info.and_then(|info| info.create_time).unwrap_or_default().seconds)
    }

    async fn patch(&mut self, schedule_id: &str, number: i64, patch: schedule::SchedulePatch) -> Result<(), String> {
        let request = wf::PatchScheduleRequest {
            namespace: NAMESPACE.to_owned(),
            schedule_id: schedule_id.to_owned(),
            patch: Some(patch),
            request_id: format!("patch-{number}"),
            ..Default::default()
        };
        self.client.insist("PatchSchedule", request).await.map(|_: wf::PatchScheduleResponse| ()).map_err(said)
    }

    /// The workflows of the last ones, once it has taken so many.
    async fn actions(&mut self, schedule_id: &str, count: i64) -> Result<Vec<String>, String> {
        loop {
            let info = self.describe_schedule(schedule_id).await.map_err(said)?.info.unwrap_or_default();
            if info.action_count > count {
                return Err(format!("was told to act {count} times, and has {}", info.action_count));
            } else if info.action_count == count {
                let started = info.recent_actions.into_iter().filter_map(|action| action.start_workflow_result);
                return Ok(started.map(|started| started.workflow_id).collect());
            }
            tokio::time::sleep(OBSERVE_PAUSE).await;
        }
    }

    async fn describe_schedule(&mut self, schedule_id: &str) -> Result<wf::DescribeScheduleResponse, Status> {
        let (namespace, schedule_id) = (NAMESPACE.to_owned(), schedule_id.to_owned());
        self.client.insist("DescribeSchedule", wf::DescribeScheduleRequest { namespace, schedule_id }).await
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn said(status: Status) -> String {
    format!("{:?} {}", status.code(), status.message())
}

fn timestamp(since_1970: Duration) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX), nanos: 0 }
}

fn every_two_seconds(workflow_id: &str, until: Duration) -> schedule::Schedule {
    let interval = proto(Duration::from_secs(EVERY.unsigned_abs()));
    let start = NewWorkflowExecutionInfo {
        workflow_id: workflow_id.to_owned(),
        workflow_type: Some(WorkflowType { name: QUICK.to_owned() }),
        task_queue: Some(TaskQueue { name: TASK_QUEUE.to_owned(), ..Default::default() }),
        ..Default::default()
    };
    schedule::Schedule {
        spec: Some(schedule::ScheduleSpec {
            interval: vec![schedule::IntervalSpec { interval: Some(interval), phase: None }],
            end_time: Some(timestamp(until)),
            ..Default::default()
        }),
        action: Some(schedule::ScheduleAction {
            action: Some(schedule::schedule_action::Action::StartWorkflow(start)),
        }),
        policies: Some(schedule::SchedulePolicies {
            overlap_policy: ScheduleOverlapPolicy::AllowAll.into(),
            ..Default::default()
        }),
        state: None,
    }
}

/// The workflow that the schedule starts at this time.
fn action_id(seconds: i64) -> String {
    let (day, second) = (seconds.div_euclid(86_400), seconds.rem_euclid(86_400));
    // All runs take place on one day.
    assert_eq!(day, 21_990, "the epoch is on the 17th of March 2030");
    format!("{SCHEDULED}-2030-03-17T{:02}:{:02}:{:02}Z", second / 3600, second / 60 % 60, second % 60)
}
