//! A list that is answered at all has each run whose start was acknowledged before, and none as running that a reader or a list
//! has seen closed. Only one that closes meanwhile may be on two pages; the first may have it closed already, in the place of an open one.
//! Source: rfd/0011.

use std::collections::{BTreeMap, BTreeSet};

use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus as Status;

use super::Finals;
use crate::client::is_close;
use crate::program::DELETED;
use crate::record::Event;

pub(super) fn check(events: &[Event], _: &Finals<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for event in events {
        let Event::Glimpsed { pages, since } = event else { continue };
        let mut violate = |what: String| violations.push(format!("{what}, after {since} events"));
        let (closed, mut listed) = (seen_closed(&events[..*since]), BTreeMap::new());
        for (number, page) in pages.iter().enumerate() {
            for (run_id, status) in page {
                let (was_closed, earlier) = (closed.contains(run_id), listed.insert(run_id, number));
                if was_closed && is_open(*status) {
                    violate(format!("{run_id} is listed as running"));
                }
                if earlier.is_some_and(|earlier| earlier == number || was_closed || is_open(*status)) {
                    violate(format!("{run_id} is listed twice"));
                }
            }
        }
        for before in &events[..*since] {
            if let Event::StartAcknowledged { workflow_id, run_id, .. } = before
                && workflow_id != DELETED
                && !listed.contains_key(run_id)
            {
                violate(format!("{workflow_id} is not listed"));
            }
        }
    }
    violations
}

fn seen_closed(events: &[Event]) -> BTreeSet<&String> {
    let mut closed = BTreeSet::new();
    for event in events {
        match event {
            Event::Final { run_id, events, .. } | Event::Observed { run_id, events, .. } => {
                closed.extend(events.last().is_some_and(is_close).then_some(run_id));
            }
            Event::Glimpsed { pages, .. } => {
                closed.extend(pages.iter().flatten().filter(|(_, status)| !is_open(*status)).map(|(run_id, _)| run_id));
            }
            _ => {}
        }
    }
    closed
}

fn is_open(status: Status) -> bool {
    matches!(status, Status::Running | Status::Paused)
}

#[cfg(test)]
mod tests {
    use temporalio_protos::temporal::api::enums::v1::EventType;
    use temporalio_protos::temporal::api::history::v1::HistoryEvent;

    use super::super::testing::{ended, violations_of};
    use super::*;

    #[test]
    fn a_list_that_is_behind_is_found() {
        let count = |since, shown: &[&[Status]]| {
            let [workflow_id, request_id, run_id] = ["wf", "start", "run"].map(str::to_owned);
            let pages =
                shown.iter().map(|page| page.iter().map(|status| (run_id.clone(), *status)).collect()).collect();
            let closed = HistoryEvent { event_type: EventType::WorkflowExecutionFailed.into(), ..Default::default() };
            let started = Event::StartAcknowledged { workflow_id, request_id, run_id };
            violations_of(check, &[started, ended("wf", "run", vec![closed]), Event::Glimpsed { pages, since }])
        };
        let (open, closed): (&[_], &[_]) = (&[Status::Running], &[Status::Failed]);
        assert_eq!([count(0, &[]), count(1, &[open]), count(1, &[open, closed]), count(2, &[closed])], [0; 4]);
        assert_eq!(count(1, &[]), 1, "missing");
        assert_eq!(count(1, &[closed; 2]), 0, "it has closed while the first page was put together");
        assert_eq!(count(2, &[open]), 1, "an old state");
        assert_eq!(count(2, &[open, closed]), 2, "an old state, and twice though it was closed");
        assert_eq!(count(0, &[&[Status::Running, Status::Failed]]), 1, "twice on a page");
        assert_eq!([count(0, &[open; 2]), count(0, &[closed, open]), count(2, &[closed; 2])], [1; 3], "twice");
        let glimpse = |since, status| Event::Glimpsed { pages: vec![vec![("run".to_owned(), status)]], since };
        assert_eq!(
            violations_of(check, &[glimpse(0, Status::Failed), glimpse(1, Status::Running)]),
            1,
            "behind a list"
        );
    }
}
