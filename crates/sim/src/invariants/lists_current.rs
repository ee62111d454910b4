//! A list that is answered at all has each run once whose start was acknowledged before, and none as running that a reader
//! has seen closed. Only one that closes between two pages may be on both. Source: rfd/0011.

use std::collections::BTreeMap;

use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus as Status;

use super::Finals;
use crate::client::is_close;
use crate::program::DELETED;
use crate::record::Event;

pub(super) fn check(events: &[Event], _: &Finals<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for event in events {
        let Event::Glimpsed { pages, since } = event else { continue };
        let mut listed = BTreeMap::new();
        for (number, page) in pages.iter().enumerate() {
            for (run_id, status) in page {
                let (first_page, first_status) = listed.insert(run_id, (number, *status)).unzip();
                let has_closed = first_page < Some(number) && first_status.is_some_and(is_open) && !is_open(*status);
                if first_page.is_some() && !has_closed {
                    violations.push(format!("{run_id} is listed twice, after {since} events"));
                }
            }
        }
        let is_shown_open = |run_id: &str| pages.iter().flatten().any(|(id, status)| id == run_id && is_open(*status));
        violations.extend(events[..*since].iter().find_map(|before| match before {
            Event::StartAcknowledged { workflow_id, run_id, .. } if workflow_id != DELETED => {
                (!listed.contains_key(run_id)).then(|| format!("{workflow_id} is not listed, after {since} events"))
            }
            Event::Final { workflow_id, run_id, events } | Event::Observed { workflow_id, run_id, events } => {
                let is_behind = events.last().is_some_and(is_close) && is_shown_open(run_id);
                is_behind.then(|| format!("{workflow_id} is listed as running, after {since} events"))
            }
            _ => None,
        }));
    }
    violations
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
        assert_eq!([count(2, &[open]), count(2, &[open, closed])], [1; 2], "an old state");
        assert_eq!(count(0, &[&[Status::Running, Status::Failed]]), 1, "twice on a page");
        assert_eq!([[open; 2], [closed; 2], [closed, open]].map(|pages| count(0, &pages)), [1; 3], "twice");
    }
}
