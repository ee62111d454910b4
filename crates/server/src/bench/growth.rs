//! The scenario `long-history`: what a signal, a workflow task and a page of history cost workflows of several sizes. They
//! take short turns, since one second of a shared machine differs more from the next than they do.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use hdrhistogram::Histogram;
use serde_json::json;
use temporalio_protos::temporal::api::command::v1::RecordMarkerCommandAttributes;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::enums::v1::CommandType;
use temporalio_protos::temporal::api::taskqueue::v1::StickyExecutionAttributes;
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, GetWorkflowExecutionHistoryResponse, GetWorkflowExecutionHistoryReverseRequest,
    GetWorkflowExecutionHistoryReverseResponse, PollWorkflowTaskQueueRequest, PollWorkflowTaskQueueResponse,
    RespondWorkflowTaskCompletedRequest, RespondWorkflowTaskCompletedResponse, StartWorkflowExecutionRequest,
};
use tokio::time::Instant;
use tonic::Code;

use super::Args;
use super::process::ThreadTimes;
use super::remote::Remote;
use super::report::{percentiles, row};
use super::scenario::{SIGNAL_ADD, command, normal_queue, payloads, sticky_queue};
use crate::output;

/// Events. Servers end a workflow that has 51,200 of them.
const SIZES: [i64; 4] = [500, 5_000, 20_000, 49_000];
/// What each task adds while the workflow grows. A page has whole batches, so that the oldest is alike only if this fits all.
const MARKERS_MAX: i64 = SIZES[0];
/// Servers refuse shorter polls than 2 s.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
const PAGE_EVENTS: i32 = 100;
const TURNS: u32 = 40;
/// How often each thing is done in a turn. The first two make the history longer, by 1,400 events in all turns.
const SIGNALS: u32 = 12;
const TASKS: u32 = 5;
const PAGES: u32 = 25;

pub(super) async fn run(args: &Args, remote: Arc<Remote>) -> anyhow::Result<()> {
    let mut sizes = Vec::new();
    for (number, size) in (0..).zip(SIZES) {
        let workflow = Workflow::grown(args, Arc::clone(&remote), number, size).await?;
        let costs = [Operation::Task, Operation::Signal, Operation::FirstPage, Operation::LastPage].map(Cost::of);
        sizes.push((workflow.events, workflow, costs));
    }
    for _ in 0..TURNS {
        for (_, workflow, costs) in &mut sizes {
            for cost in costs {
                workflow.measure(cost).await?;
            }
            // All have one queue, in which the next must find no task but its own.
            workflow.task(0).await?;
        }
    }
    let (mut text, mut all) = (String::new(), Vec::new());
    for (events, workflow, costs) in sizes {
        workflow.end().await?;
        let _ = writeln!(text, "at {events} events");
        let mut figures = json!({ "events": events });
        for Cost { what, latency, cpu } in costs {
            let mut measured = json!({ "latency_ms": percentiles(&latency) });
            row(&mut text, what.name(), &measured["latency_ms"]);
            if !args.server_pid.is_empty() {
                let each = cpu.as_secs_f64() * 1e3 / f64::from(TURNS * what.rounds());
                let _ = writeln!(text, "{:<18} server CPU {each:.3} ms each", "");
                measured["server_cpu_ms_each"] = each.into();
            }
            figures[what.name()] = measured;
        }
        all.push(figures);
    }
    let json = json!({ "scenario": "long-history", "sizes": all });
    output::line(if args.json { json.to_string() } else { text }.trim_end());
    Ok(())
}

/// In all turns of one workflow.
struct Cost {
    what: Operation,
    /// Microseconds.
    latency: Histogram<u64>,
    cpu: Duration,
}

impl Cost {
    fn of(what: Operation) -> Self {
        Self { what, latency: Histogram::new(3).expect("up to five digits are possible"), cpu: Duration::ZERO }
    }
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// With the signal that causes it.
    Task,
    Signal,
    FirstPage,
    LastPage,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Task => "signal and task",
            Self::Signal => "signal",
            Self::FirstPage => "oldest page",
            Self::LastPage => "newest page",
        }
    }

    fn rounds(self) -> u32 {
        match self {
            Self::Task => TASKS,
            Self::Signal => SIGNALS,
            Self::FirstPage | Self::LastPage => PAGES,
        }
    }
}

/// One of them, and its worker.
struct Workflow<'a> {
    args: &'a Args,
    remote: Arc<Remote>,
    number: u64,
    events: i64,
}

impl<'a> Workflow<'a> {
    async fn grown(args: &'a Args, remote: Arc<Remote>, number: u64, size: i64) -> anyhow::Result<Self> {
        remote.start(number, StartWorkflowExecutionRequest::default(), Instant::now() + args.timeout).await?;
        let mut workflow = Self { args, remote, number, events: 2 };
        workflow.task(0).await?;
        while workflow.events < size {
            workflow.signal().await?;
            workflow.task((size - workflow.events).min(MARKERS_MAX)).await?;
        }
        Ok(workflow)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.args.timeout
    }

    async fn measure(&mut self, Cost { what, latency, cpu }: &mut Cost) -> anyhow::Result<()> {
        let before = ThreadTimes::of(&self.args.server_pid)?;
        for _ in 0..what.rounds() {
            let begun = Instant::now();
            match what {
                Operation::Task => {
                    self.signal().await?;
                    self.task(0).await?;
                }
                Operation::Signal => self.signal().await?,
                Operation::FirstPage => self.first_page().await?,
                Operation::LastPage => self.last_page().await?,
            }
            latency.record(u64::try_from(begun.elapsed().as_micros())?)?;
        }
        *cpu += ThreadTimes::of(&self.args.server_pid)?.since(&before);
        Ok(())
    }

    async fn signal(&self) -> anyhow::Result<()> {
        Ok(self.remote.signal(self.number, SIGNAL_ADD, payloads(1), self.deadline()).await?)
    }

    /// Takes the task that waits. It is in the normal queue when nobody has asked in the sticky one of late.
    async fn poll(&self) -> anyhow::Result<PollWorkflowTaskQueueResponse> {
        let (name, deadline) = (self.remote.queue(), self.deadline());
        for queue in [sticky_queue(&name), normal_queue(&name)].iter().cycle() {
            let request = PollWorkflowTaskQueueRequest {
                namespace: self.remote.namespace(),
                task_queue: Some(queue.clone()),
                identity: self.remote.identity(),
                ..Default::default()
            };
            let polled: Result<PollWorkflowTaskQueueResponse, _> =
                self.remote.once("PollWorkflowTaskQueue", &request, POLL_TIMEOUT).await;
            match polled {
                Ok(task) if !task.task_token.is_empty() => return Ok(task),
                Err(status) if status.code() != Code::DeadlineExceeded => return Err(status.into()),
                _ if Instant::now() > deadline => break,
                _ => {}
            }
        }
        bail!("the workflow task did not come")
    }

    /// Answers the task that waits with so many markers.
    async fn task(&mut self, markers: i64) -> anyhow::Result<()> {
        let task = self.poll().await?;
        let marker = RecordMarkerCommandAttributes { marker_name: "bench".to_owned(), ..Default::default() };
        let marker = command(CommandType::RecordMarker, Attributes::RecordMarkerCommandAttributes(marker));
        let request = RespondWorkflowTaskCompletedRequest {
            task_token: task.task_token,
            commands: (0..markers).map(|_| marker.clone()).collect(),
            identity: self.remote.identity(),
            namespace: self.remote.namespace(),
            sticky_attributes: Some(StickyExecutionAttributes {
                worker_task_queue: Some(sticky_queue(&self.remote.queue())),
                schedule_to_start_timeout: self.args.timeout.try_into().ok(),
            }),
            ..Default::default()
        };
        let _: RespondWorkflowTaskCompletedResponse =
            self.remote.persist("RespondWorkflowTaskCompleted", request, self.deadline()).await?;
        // The completion comes after the start.
        self.events = task.started_event_id + 1 + markers;
        Ok(())
    }

    async fn first_page(&self) -> anyhow::Result<()> {
        let request = GetWorkflowExecutionHistoryRequest {
            namespace: self.remote.namespace(),
            execution: Some(self.remote.execution(self.number)),
            maximum_page_size: PAGE_EVENTS,
            ..Default::default()
        };
        let page: GetWorkflowExecutionHistoryResponse =
            self.remote.persist("GetWorkflowExecutionHistory", request, self.deadline()).await?;
        let first = page.history.unwrap_or_default().events.first().map(|event| event.event_id);
        if first == Some(1) { Ok(()) } else { bail!("the oldest page begins with event {first:?}") }
    }

    async fn last_page(&self) -> anyhow::Result<()> {
        let request = GetWorkflowExecutionHistoryReverseRequest {
            namespace: self.remote.namespace(),
            execution: Some(self.remote.execution(self.number)),
            maximum_page_size: PAGE_EVENTS,
            ..Default::default()
        };
        let page: GetWorkflowExecutionHistoryReverseResponse =
            self.remote.persist("GetWorkflowExecutionHistoryReverse", request, self.deadline()).await?;
        let last = page.history.unwrap_or_default().events.first().map_or(0, |event| event.event_id);
        if last >= self.events { Ok(()) } else { bail!("the newest page ends with event {last} of {}", self.events) }
    }

    /// Whether all is there, once.
    async fn end(&self) -> anyhow::Result<()> {
        let (namespace, execution) = (self.remote.namespace(), self.remote.execution(self.number));
        let events = self.remote.history(&namespace, &execution, Vec::new(), self.deadline()).await?;
        let is_whole = events.iter().zip(1..).all(|(event, id)| event.event_id == id);
        if !is_whole || i64::try_from(events.len())? != self.events {
            bail!("the history has {} events of {}", events.len(), self.events);
        }
        self.remote.terminate(self.number, self.deadline()).await.context("the workflow cannot be ended")
    }
}
