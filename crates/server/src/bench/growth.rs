//! The scenario `long-history`: one workflow that grows, and what a signal, a workflow task and a page of its history
//! cost at each size.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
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
use super::process::Usage;
use super::remote::Remote;
use super::report::{percentiles, row};
use super::scenario::{SIGNAL_ADD, command, normal_queue, payloads, sticky_queue};
use crate::output;

/// Events. Servers end a workflow that has 51,200 of them.
const SIZES: [i64; 4] = [500, 5_000, 20_000, 49_000];
/// What each task adds while the workflow grows.
const MARKERS_MAX: i64 = 1_000;
/// Servers refuse shorter polls than 2 s.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
const PAGE_EVENTS: i32 = 100;
/// How often each thing is done at each size. The first two make the history longer.
const SIGNALS: u32 = 500;
const TASKS: u32 = 200;
const PAGES: u32 = 1_000;

pub(super) async fn run(args: &Args, remote: Arc<Remote>) -> anyhow::Result<()> {
    let mut workflow = Workflow::start(args, remote).await?;
    let (mut text, mut json) = (String::new(), json!({ "scenario": "long-history", "sizes": [] }));
    for size in SIZES {
        while workflow.events < size {
            workflow.signal().await?;
            workflow.task((size - workflow.events).min(MARKERS_MAX)).await?;
        }
        let _ = writeln!(text, "at {} events", workflow.events);
        let mut figures = json!({ "events": workflow.events });
        for what in [Operation::Task, Operation::Signal, Operation::FirstPage, Operation::LastPage] {
            let measured = workflow.measure(what).await?;
            row(&mut text, what.name(), &measured["latency_ms"]);
            if let Some(cpu) = measured["server_cpu_ms_each"].as_f64() {
                let _ = writeln!(text, "{:<18} server CPU {cpu:.3} ms each", "");
            }
            figures[what.name()] = measured;
        }
        workflow.task(0).await?;
        json["sizes"].as_array_mut().expect("made above").push(figures);
    }
    workflow.end().await?;
    output::line(if args.json { json.to_string() } else { text }.trim_end());
    Ok(())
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

/// The one that grows, and its worker.
struct Workflow<'a> {
    args: &'a Args,
    remote: Arc<Remote>,
    events: i64,
}

impl<'a> Workflow<'a> {
    async fn start(args: &'a Args, remote: Arc<Remote>) -> anyhow::Result<Self> {
        remote.start(0, StartWorkflowExecutionRequest::default(), Instant::now() + args.timeout).await?;
        let mut workflow = Self { args, remote, events: 2 };
        workflow.task(0).await?;
        Ok(workflow)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.args.timeout
    }

    async fn measure(&mut self, what: Operation) -> anyhow::Result<Value> {
        let mut latency: Histogram<u64> = Histogram::new(3)?;
        let before = Usage::of(&self.args.server_pid)?;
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
        let mut measured = json!({ "latency_ms": percentiles(&latency) });
        if !self.args.server_pid.is_empty() {
            let cpu = Usage::of(&self.args.server_pid)?.server_cpu.saturating_sub(before.server_cpu);
            measured["server_cpu_ms_each"] = (cpu.as_secs_f64() * 1e3 / f64::from(what.rounds())).into();
        }
        Ok(measured)
    }

    async fn signal(&self) -> anyhow::Result<()> {
        Ok(self.remote.signal(0, SIGNAL_ADD, payloads(1), self.deadline()).await?)
    }

    /// Takes the task that waits. It is in the normal queue when nobody has asked in the sticky one of late.
    async fn poll(&self) -> anyhow::Result<PollWorkflowTaskQueueResponse> {
        let (name, deadline) = (self.remote.queue(), self.deadline());
        for queue in [sticky_queue(&name), normal_queue(&name)].iter().cycle() {
            let request = PollWorkflowTaskQueueRequest {
                namespace: self.remote.namespace.clone(),
                task_queue: Some(queue.clone()),
                identity: self.remote.identity(),
                ..Default::default()
            };
            let polled: Result<PollWorkflowTaskQueueResponse, _> =
                self.remote.once("PollWorkflowTaskQueue", request, POLL_TIMEOUT).await;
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
            namespace: self.remote.namespace.clone(),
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
            namespace: self.remote.namespace.clone(),
            execution: Some(self.remote.execution(0)),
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
            namespace: self.remote.namespace.clone(),
            execution: Some(self.remote.execution(0)),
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
        let events = self.remote.history(&self.remote.execution(0), Vec::new(), self.deadline()).await?;
        let is_whole = events.iter().zip(1..).all(|(event, id)| event.event_id == id);
        if !is_whole || i64::try_from(events.len())? != self.events {
            bail!("the history has {} events of {}", events.len(), self.events);
        }
        self.remote.terminate(0, self.deadline()).await.context("the workflow cannot be ended")
    }
}
