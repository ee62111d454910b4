//! A workflow that goes on in another run does so once: the run that it names is there and names it, and
//! only the last run has no successor. Source: `protocol.md` 2.5, continue-as-new row.

use std::collections::BTreeSet;

use temporalio_protos::temporal::api::history::v1::history_event::Attributes as A;

use super::{Finals, Run};
use crate::record::Event;
use crate::users::chains::successor;

pub(super) fn check(_: &[Event], finals: &Finals<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (workflow_id, runs) in finals {
        let mut successors = BTreeSet::new();
        for run in runs.iter() {
            let Some(next) = run.events.last().and_then(successor) else { continue };
            if !successors.insert(next) {
                violations.push(format!("{workflow_id}: run {next} follows on two runs"));
            }
            let before = runs.get(next).and_then(predecessor);
            if before != Some(run.id) {
                violations.push(format!("{workflow_id}: {next} is to follow on {}, and follows on {before:?}", run.id));
            }
        }
    }
    violations
}

fn predecessor(run: Run<'_>) -> Option<&str> {
    match run.events.first()?.attributes.as_ref()? {
        A::WorkflowExecutionStartedEventAttributes(a) => Some(&a.continued_execution_run_id),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use temporalio_protos::temporal::api::history::v1 as history;

    use super::super::testing::{ended, event, violations_of};
    use super::*;

    fn run(id: &str, before: &str, next: &str) -> Event {
        let started = history::WorkflowExecutionStartedEventAttributes {
            continued_execution_run_id: before.into(),
            ..Default::default()
        };
        let closed = history::WorkflowExecutionContinuedAsNewEventAttributes {
            new_execution_run_id: next.into(),
            ..Default::default()
        };
        let events = vec![
            event(1, A::WorkflowExecutionStartedEventAttributes(started)),
            event(2, A::WorkflowExecutionContinuedAsNewEventAttributes(closed)),
        ];
        ended("wf", id, events)
    }

    #[test]
    fn a_chain_that_breaks_or_forks_is_found() {
        assert_eq!(violations_of(check, &[run("a", "", "b"), run("b", "a", "")]), 0);
        assert_eq!(violations_of(check, &[run("a", "", "b")]), 1, "nothing follows");
        assert_eq!(violations_of(check, &[run("a", "", "b"), run("b", "x", "")]), 1, "another run's successor");
        assert_eq!(violations_of(check, &[run("a", "", "c"), run("b", "", "c"), run("c", "a", "")]), 2, "two chains");
    }
}
