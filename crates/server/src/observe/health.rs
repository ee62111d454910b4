//! Whether a node lives, and whether clients should come to it.
//!
//! | | `/livez` | `/readyz` | gRPC health |
//! |---|---|---|---|
//! | reading its data, looking for the others | ✓ | no | no |
//! | serving | ✓ | ✓ | ✓ |
//! | no leader of the metadata group known | ✓ | no | ✓ |
//! | the disk is nearly full | ✓ | ✓, and says so | by service |
//! | draining, about to stop | ✓ | no | no |
//! | the disk is stalled, and the node stands aside | ✓ | no | no |
//! | the disk does not answer for half a minute | no | no | ✓, unless it stands aside |
//!
//! A node without room stays ready: its workers must be able to end what they have begun.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cluster::Stall;
use consensus::Role;
use http::{Response, StatusCode};
use http_body_util::Full;
use tokio::time::Instant;

use crate::assembly::Parts;
use crate::lifecycle::Phase;

/// A write of the log that takes longer will not come back.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// One question and its answer.
pub(super) struct Check {
    name: &'static str,
    verdict: Verdict,
}

enum Verdict {
    Good,
    /// Worth knowing, no reason to stay away.
    Noted(String),
    Bad(String),
}

/// Whether the log goes on.
#[derive(Default)]
pub(super) struct Progress {
    /// The oldest write that is not durable, and since when it has been that.
    last: Mutex<Option<(u64, Instant)>>,
}

impl Progress {
    /// To be called again and again, with [`storage::Wal::unsettled`].
    pub(super) fn note(&self, unsettled: Range<u64>) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if unsettled.is_empty() || last.is_none_or(|(oldest, _)| oldest != unsettled.start) {
            *last = Some((unsettled.start, Instant::now()));
        }
    }

    fn check(&self) -> Check {
        let last = *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let still = last.map_or(Duration::ZERO, |(_, at)| at.elapsed());
        let verdict = if still < STUCK_AFTER {
            Verdict::Good
        } else {
            Verdict::Bad(format!("the disk has not answered for {} s", still.as_secs()))
        };
        Check { name: "log", verdict }
    }
}

/// The answer itself says that tasks run.
pub(super) fn live(progress: &Progress) -> Vec<Check> {
    vec![progress.check()]
}

pub(super) fn starting() -> Vec<Check> {
    vec![Check { name: "started", verdict: Verdict::Bad("the node is still starting".to_owned()) }]
}

pub(super) fn ready(parts: &Parts, phase: Phase, progress: &Progress) -> Vec<Check> {
    let check = |name, problem: Option<&str>| {
        let verdict = problem.map_or(Verdict::Good, |problem| Verdict::Bad(problem.to_owned()));
        Check { name, verdict }
    };
    let knows_leader = leader_is_known(*parts.node.metadata_group().role().borrow());
    let knows_cluster = !parts.node.namespaces().is_empty();
    let disk = parts.node.disk_shortage().map_or(Verdict::Good, |shortage| {
        Verdict::Noted(format!("{} bytes are free in {}", shortage.free_bytes, shortage.place))
    });
    let stall = match *parts.node.stall().borrow() {
        Stall::None => Verdict::Good,
        Stall::Told => Verdict::Noted("the disk is stalled".to_owned()),
        Stall::Aside => Verdict::Bad("the disk is stalled, and others do the work".to_owned()),
    };
    vec![
        check("phase", (phase != Phase::Serving).then_some(phase.name())),
        check("metadata", (!knows_cluster).then_some("nothing is known of the cluster yet")),
        check("quorum", (!knows_leader).then_some("no leader of the metadata group is known")),
        progress.check(),
        Check { name: "stall", verdict: stall },
        Check { name: "disk", verdict: disk },
    ]
}

const fn leader_is_known(role: Role) -> bool {
    match role {
        Role::Leader { .. } => true,
        Role::Follower { leader, .. } | Role::Learner { leader, .. } => leader.is_some(),
        Role::Candidate { .. } | Role::Stopped => false,
    }
}

pub(super) fn is_good(checks: &[Check]) -> bool {
    !checks.iter().any(|check| matches!(check.verdict, Verdict::Bad(_)))
}

/// 200 or 503. What is wrong is said in any case, what is well only when asked.
pub(super) fn page(checks: &[Check], verbose: bool) -> Response<Full<Bytes>> {
    let mut text = String::new();
    for Check { name, verdict } in checks {
        let _ = match verdict {
            Verdict::Good if verbose => writeln!(text, "[+] {name}: ok"),
            Verdict::Noted(note) if verbose => writeln!(text, "[!] {name}: {note}"),
            Verdict::Good | Verdict::Noted(_) => Ok(()),
            Verdict::Bad(problem) => writeln!(text, "[-] {name}: {problem}"),
        };
    }
    let (status, last) =
        if is_good(checks) { (StatusCode::OK, "ok\n") } else { (StatusCode::SERVICE_UNAVAILABLE, "no\n") };
    text.push_str(last);
    super::page(status, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_log_that_does_not_go_on_is_noticed() {
        let progress = Progress::default();
        let is_good = |progress: &Progress| is_good(&live(progress));
        assert!(is_good(&progress), "nothing is known yet");
        progress.note(1..1);
        tokio::time::advance(STUCK_AFTER * 10).await;
        progress.note(1..1);
        assert!(is_good(&progress), "nothing had to be written");
        tokio::time::advance(STUCK_AFTER - Duration::from_secs(1)).await;
        progress.note(1..5);
        assert!(is_good(&progress));
        tokio::time::advance(Duration::from_secs(1)).await;
        progress.note(1..5);
        assert!(!is_good(&progress));
        progress.note(2..5);
        assert!(is_good(&progress));
    }

    #[test]
    fn pages_say_what_is_wrong() {
        let checks = |last| {
            vec![
                Check { name: "a", verdict: Verdict::Good },
                Check { name: "b", verdict: Verdict::Noted("hm".to_owned()) },
                Check { name: "c", verdict: last },
            ]
        };
        assert_eq!(page(&checks(Verdict::Good), false).status(), StatusCode::OK);
        assert_eq!(page(&checks(Verdict::Bad("no".to_owned())), true).status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}
