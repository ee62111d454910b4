//! What the client did and was told, in the order of the simulation. The oracle reads it;
//! printed, it is the trace that must be the same for the same seed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use base::{ShardId, Timestamp};
use serde::{Deserialize, Serialize};
use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus;
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::update::v1::Outcome;

use crate::clock::elapsed;
use crate::program::Rule;

/// One thing that was asked of the cluster. An operation without an acknowledgement is
/// *unknown*: it may have happened or not.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum Event {
    /// `request_id` tells attempts of different clients apart.
    StartAcknowledged {
        workflow_id: String,
        request_id: String,
        run_id: String,
    },
    StartRefused {
        workflow_id: String,
        request_id: String,
    },
    /// A start that was content with the run that there was.
    Joined {
        workflow_id: String,
        run_id: String,
    },
    /// A workflow id was to be used once more: the run before and how it is, and the one that was answered; none: refused.
    StartedAgain {
        workflow_id: String,
        last: String,
        #[serde(with = "crate::recording::number")]
        status: WorkflowExecutionStatus,
        rule: Rule,
        run_id: Option<String>,
    },
    SignalInvoked {
        workflow_id: String,
        name: String,
    },
    SignalAcknowledged {
        workflow_id: String,
        name: String,
    },
    ActivityStarted {
        workflow_id: String,
        activity_id: String,
        attempt: i32,
    },
    ActivityAcknowledged {
        workflow_id: String,
        activity_id: String,
        attempt: i32,
    },
    /// How far an activity has come, by the heartbeats of earlier attempts.
    ProgressGiven {
        workflow_id: String,
        activity_id: String,
        attempt: i32,
        progress: u64,
    },
    /// The same in a heartbeat.
    ProgressAcknowledged {
        workflow_id: String,
        activity_id: String,
        attempt: i32,
        progress: u64,
    },
    /// A replica began to lead, and could evaluate. Only the simulation sees that, and the next ones that are skipped.
    #[serde(skip)]
    Leads {
        group: String,
        term: u64,
        node: usize,
    },
    /// A replica proved that it still led; so many events were recorded when it began to.
    #[serde(skip)]
    Proved {
        group: String,
        term: u64,
        since: usize,
    },
    /// A reader was shown this much of a run; so many events were recorded when it asked.
    #[serde(skip)]
    Read {
        workflow_id: String,
        run_id: String,
        since: usize,
        last_event_id: i64,
    },
    /// A run whose retention is short was so: at that time or later, or if it is gone, then or earlier.
    #[serde(skip)]
    Sighted {
        run_id: String,
        sight: Sight,
        at: Duration,
    },
    /// What a schedule starts, all in all.
    Scheduled {
        workflow_ids: Vec<String>,
    },
    /// All that there is in the end, by workflow and run.
    #[serde(skip)]
    Listed {
        executions: BTreeMap<(String, String), WorkflowExecutionStatus>,
    },
    /// The same while things break; so many events were recorded when the first page was asked for.
    #[serde(skip)]
    Glimpsed {
        pages: Vec<Vec<(String, WorkflowExecutionStatus)>>,
        since: usize,
    },
    /// Of an update that is completed or refused.
    UpdateAcknowledged {
        workflow_id: String,
        update_id: String,
        #[serde(with = "crate::recording::outcome")]
        outcome: Box<Outcome>,
    },
    CancelAcknowledged {
        workflow_id: String,
    },
    TerminateAcknowledged {
        workflow_id: String,
    },
    ResetAcknowledged {
        workflow_id: String,
        base_run_id: String,
        run_id: String,
    },
    /// The cluster denies what it has acknowledged.
    Denied {
        workflow_id: String,
        answer: String,
    },
    TaskAcknowledged {
        workflow_id: String,
        run_id: String,
        started_event_id: i64,
    },
    /// A history as a worker or a reader saw it.
    Observed {
        workflow_id: String,
        run_id: String,
        #[serde(with = "crate::recording::history")]
        events: Vec<HistoryEvent>,
    },
    /// The history of a run after everything was healed and closed; the last one of a
    /// workflow is its current run's.
    Final {
        workflow_id: String,
        run_id: String,
        #[serde(with = "crate::recording::history")]
        events: Vec<HistoryEvent>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sight {
    Open,
    /// Then, by the clock of its shard.
    Closed(Timestamp),
    Gone,
}

impl Sight {
    pub(crate) fn is_there(self) -> bool {
        self != Self::Gone
    }
}

impl Event {
    fn is_acknowledgement(&self) -> bool {
        matches!(
            self,
            Self::StartAcknowledged { .. }
                | Self::Joined { .. }
                | Self::StartedAgain { .. }
                | Self::SignalAcknowledged { .. }
                | Self::UpdateAcknowledged { .. }
                | Self::CancelAcknowledged { .. }
                | Self::TerminateAcknowledged { .. }
                | Self::ResetAcknowledged { .. }
                | Self::ActivityAcknowledged { .. }
                | Self::ProgressAcknowledged { .. }
                | Self::TaskAcknowledged { .. }
        )
    }
}

/// How much happened: a run in which nothing breaks proves nothing.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Counts {
    pub(crate) leaders: u64,
    pub(crate) power_cuts: u64,
    pub(crate) wiped: u64,
    pub(crate) acknowledged: u64,
}

/// The shared record of a run.
#[derive(Clone, Default)]
pub(crate) struct Record {
    inner: Rc<RefCell<Inner>>,
}

#[derive(Default)]
struct Inner {
    counts: Counts,
    events: Vec<Event>,
    trace: Vec<String>,
    /// Of which shards each node has a copy, as far as it lives or has lived.
    hosted: BTreeMap<usize, BTreeSet<ShardId>>,
    left: BTreeSet<usize>,
    ended: Vec<usize>,
}

impl Record {
    pub(crate) fn push(&self, event: Event) {
        // There are too many of them.
        if !matches!(event, Event::Proved { .. }) {
            self.trace(&Short(&event));
        }
        self.inner.borrow_mut().events.push(event);
    }

    /// A line of the trace with the time of the simulation before it.
    pub(crate) fn trace(&self, line: &dyn fmt::Display) {
        let at = elapsed();
        self.trace_at(at, line);
    }

    pub(crate) fn trace_at(&self, at: Duration, line: &dyn fmt::Display) {
        self.inner.borrow_mut().trace.push(format!("{:>10.3} {line}", at.as_secs_f64() * 1000.0));
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut Counts)) {
        count(&mut self.inner.borrow_mut().counts);
    }

    pub(crate) fn counts(&self) -> Counts {
        let inner = self.inner.borrow();
        let acknowledged = inner.events.iter().filter(|event| event.is_acknowledgement()).count() as u64;
        Counts { acknowledged, ..inner.counts }
    }

    pub(crate) fn host(&self, node: usize, shards: BTreeSet<ShardId>) {
        self.inner.borrow_mut().hosted.insert(node, shards);
    }

    /// The cluster does without the node.
    pub(crate) fn leave(&self, node: usize) {
        let mut inner = self.inner.borrow_mut();
        inner.hosted.remove(&node);
        inner.left.insert(node);
        inner.ended.push(node);
    }

    /// Nodes whose process has ended since the last call.
    pub(crate) fn take_ended(&self) -> Vec<usize> {
        std::mem::take(&mut self.inner.borrow_mut().ended)
    }

    pub(crate) fn hosts(&self, node: usize, shard: ShardId) -> bool {
        self.inner.borrow().hosted.get(&node).is_some_and(|shards| shards.contains(&shard))
    }

    pub(crate) fn has_left(&self, node: usize) -> bool {
        self.inner.borrow().left.contains(&node)
    }

    /// How many events there are.
    pub(crate) fn position(&self) -> usize {
        self.inner.borrow().events.len()
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        self.inner.borrow().events.clone()
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.inner.borrow().trace.clone()
    }
}

/// Histories as their length only.
struct Short<'a>(&'a Event);

impl fmt::Display for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Event::Observed { workflow_id, run_id, events } => {
                let last = events.last().map_or("nothing", |event| event.event_type().as_str_name());
                write!(f, "Observed {workflow_id} {run_id} {} events up to {last}", events.len())
            }
            Event::Final { workflow_id, run_id, events } => {
                write!(f, "Final {workflow_id} {run_id}")?;
                for event in events {
                    let time = event.event_time.unwrap_or_default();
                    write!(
                        f,
                        "\n           {:>3} {} {}.{:09}",
                        event.event_id,
                        event.event_type().as_str_name(),
                        time.seconds,
                        time.nanos
                    )?;
                }
                Ok(())
            }
            Event::Glimpsed { pages, .. } => write!(f, "Glimpsed {} runs", pages.concat().len()),
            other => write!(f, "{other:?}"),
        }
    }
}

#[expect(clippy::print_stdout, reason = "this is a command-line tool")]
pub(crate) fn say(line: &str) {
    println!("{line}");
}
