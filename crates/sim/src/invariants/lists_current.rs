//! A list that is answered at all has each run once whose start was acknowledged before, and none as running that a reader
//! has seen closed. Source: rfd/0011.

use std::collections::BTreeMap;

use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus as Status;

use super::Finals;
use crate::client::is_close;
use crate::program::DELETED;
use crate::record::Event;

pub(super) fn check(events: &[Event], _: &Finals<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for event in events {
        let Event::Glimpsed { executions, since } = event else { continue };
        let listed: BTreeMap<_, _> = executions.iter().map(|(run_id, status)| (run_id, *status)).collect();
        if listed.len() < executions.len() {
            violations.push(format!("a run is listed twice, after {since} events"));
        }
        violations.extend(events[..*since].iter().find_map(|before| match before {
            Event::StartAcknowledged { workflow_id, run_id, .. } if workflow_id != DELETED => {
                (!listed.contains_key(run_id)).then(|| format!("{workflow_id} is not listed, after {since} events"))
            }
            Event::Final { workflow_id, run_id, events } | Event::Observed { workflow_id, run_id, events } => {
                let is_behind = events.last().is_some_and(is_close) && listed.get(run_id) == Some(&Status::Running);
                is_behind.then(|| format!("{workflow_id} is listed as running, after {since} events"))
            }
            _ => None,
        }));
    }
    violations
}

#[cfg(test)]
mod tests {
    use temporalio_protos::temporal::api::enums::v1::EventType;
    use temporalio_protos::temporal::api::history::v1::HistoryEvent;

    use super::super::testing::{ended, violations_of};
    use super::*;

    #[test]
    fn a_list_that_is_behind_is_found() {
        let count = |since, shown: &[Status]| {
            let [workflow_id, request_id, run_id] = ["wf", "start", "run"].map(str::to_owned);
            let executions = shown.iter().map(|status| (run_id.clone(), *status)).collect();
            let closed = HistoryEvent { event_type: EventType::WorkflowExecutionFailed.into(), ..Default::default() };
            let started = Event::StartAcknowledged { workflow_id, request_id, run_id };
            violations_of(check, &[started, ended("wf", "run", vec![closed]), Event::Glimpsed { executions, since }])
        };
        assert_eq!([count(0, &[]), count(1, &[Status::Running]), count(2, &[Status::Failed])], [0; 3]);
        assert_eq!(count(1, &[]), 1, "missing");
        assert_eq!(count(2, &[Status::Running]), 1, "an old state");
        assert_eq!(count(0, &[Status::Failed; 2]), 1, "twice");
    }
}
