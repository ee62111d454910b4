//! A run is there, whole, until its retention is over, and once it is gone it stays so. Source: rfd/0022.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Timestamp;

use super::Finals;
use crate::clock::{EPOCH, ERROR_MAX};
use crate::program::BRIEF_RETENTION;
use crate::record::{Event, Sight};

pub(super) fn check(events: &[Event], _: &Finals<'_>) -> Vec<String> {
    let (mut last, mut violations) = (BTreeMap::new(), Vec::new());
    for event in events {
        let Event::Sighted { run_id, sight, at } = event else { continue };
        let Some((before, before_at)) = last.insert(run_id, (*sight, *at)) else { continue };
        let is_over = |closed: Timestamp| closed + BRIEF_RETENTION <= time(EPOCH + *at + ERROR_MAX);
        let is_right = match (before, *sight) {
            (Sight::Open, Sight::Gone) => is_over(time(EPOCH + before_at - ERROR_MAX)),
            (Sight::Closed(closed), Sight::Gone) => is_over(closed),
            (before, sight) => before == Sight::Open || before == sight,
        };
        if !is_right {
            violations.push(format!("run {run_id} was {before:?} at {before_at:?}, and {sight:?} at {at:?}"));
        }
    }
    violations
}

fn time(since_unix_epoch: Duration) -> Timestamp {
    Timestamp::ZERO + since_unix_epoch
}

#[cfg(test)]
mod tests {
    use super::super::testing::violations_of;
    use super::*;

    #[test]
    fn a_run_that_goes_early_or_comes_back_is_found() {
        let count = |sights: &[(Sight, u64)]| {
            let seen = |&(sight, at)| Event::Sighted { run_id: "run".to_owned(), sight, at: Duration::from_secs(at) };
            violations_of(check, &sights.iter().map(seen).collect::<Vec<_>>())
        };
        let closed = Sight::Closed(time(EPOCH + Duration::from_secs(10)));
        assert_eq!(count(&[(Sight::Open, 9), (closed, 11), (closed, 12), (Sight::Gone, 15), (Sight::Gone, 16)]), 0);
        assert_eq!(count(&[(closed, 11), (Sight::Gone, 12)]), 1, "early");
        assert_eq!(count(&[(Sight::Open, 11), (Sight::Gone, 12)]), 1, "early, and never seen closed");
        assert_eq!(count(&[(closed, 11), (Sight::Open, 12)]), 1, "without its end");
        assert_eq!(count(&[(Sight::Gone, 20), (closed, 21)]), 1, "back");
    }
}
