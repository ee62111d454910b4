//! Whether a node lives, and whether clients should come to it.
//!
//! | | `/livez` | `/readyz` | gRPC health |
//! |---|---|---|---|
//! | reading its data, looking for the others | ✓ | no | no |
//! | serving | ✓ | ✓ | ✓ |
//! | the metadata group changes its leader | ✓ | ✓, and says so | ✓ |
//! | none has been known for three seconds | ✓ | no | ✓ |
//! | the disk is nearly full | ✓ | ✓, and says so | by service |
//! | draining, about to stop | ✓ | no | no |
//! | the disk is stalled, and the node stands aside | ✓ | no | no |
//! | the disk does not answer for half a minute | no | no | ✓, unless it stands aside |
//!
//! A node without room stays ready: its workers must be able to end what they have begun.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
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
/// Longer than some rounds of an election. All nodes lack a leader in the same moments, also when it is only handed over: if they said
/// so at once, a load balancer would have nobody left.
const LEADERLESS_AFTER: Duration = Duration::from_secs(3);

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

/// What is only wrong if it lasts.
#[derive(Default)]
pub(super) struct Progress {
    log: Mutex<Log>,
    leader: Mutex<Leader>,
}

impl Progress {
    /// To be called again and again.
    pub(super) fn look_at(&self, parts: &Parts) {
        lock(&self.log).note(parts.wal.unsettled());
        lock(&self.leader).note(knows_leader(parts));
    }
}

/// The oldest write that is not durable, and since when it has been that.
#[derive(Default)]
struct Log(Option<(u64, Instant)>);

impl Log {
    /// With [`storage::Wal::unsettled`].
    fn note(&mut self, unsettled: Range<u64>) {
        if unsettled.is_empty() || self.0.is_none_or(|(oldest, _)| oldest != unsettled.start) {
            self.0 = Some((unsettled.start, Instant::now()));
        }
    }

    fn check(&self) -> Check {
        let still = self.0.map_or(Duration::ZERO, |(_, at)| at.elapsed());
        let verdict = if still < STUCK_AFTER {
            Verdict::Good
        } else {
            Verdict::Bad(format!("the disk has not answered for {} s", still.as_secs()))
        };
        Check { name: "log", verdict }
    }
}

/// That of the metadata group.
#[derive(Clone, Copy, Default)]
enum Leader {
    #[default]
    NeverKnown,
    Known,
    LackedSince(Instant),
}

impl Leader {
    fn note(&mut self, is_known: bool) {
        *self = match *self {
            _ if is_known => Self::Known,
            Self::Known => Self::LackedSince(Instant::now()),
            lacked @ (Self::NeverKnown | Self::LackedSince(_)) => lacked,
        };
    }

    fn check(self) -> Check {
        let verdict = match self {
            Self::Known => Verdict::Good,
            Self::LackedSince(since) if since.elapsed() < LEADERLESS_AFTER => {
                Verdict::Noted("the metadata group elects a leader".to_owned())
            }
            Self::NeverKnown | Self::LackedSince(_) => {
                Verdict::Bad("no leader of the metadata group is known".to_owned())
            }
        };
        Check { name: "quorum", verdict }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The answer itself says that tasks run.
pub(super) fn live(progress: &Progress) -> Vec<Check> {
    vec![lock(&progress.log).check()]
}

pub(super) fn starting() -> Vec<Check> {
    vec![Check { name: "started", verdict: Verdict::Bad("the node is still starting".to_owned()) }]
}

pub(super) fn ready(parts: &Parts, phase: Phase, progress: &Progress) -> Vec<Check> {
    let check = |name, problem: Option<&str>| {
        let verdict = problem.map_or(Verdict::Good, |problem| Verdict::Bad(problem.to_owned()));
        Check { name, verdict }
    };
    // A node that has just got its leader is ready before the next look.
    lock(&progress.leader).note(knows_leader(parts));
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
        lock(&progress.leader).check(),
        lock(&progress.log).check(),
        Check { name: "stall", verdict: stall },
        Check { name: "disk", verdict: disk },
    ]
}

fn knows_leader(parts: &Parts) -> bool {
    let role = *parts.node.metadata_group().role().borrow();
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
        lock(&progress.log).note(1..1);
        tokio::time::advance(STUCK_AFTER * 10).await;
        lock(&progress.log).note(1..1);
        assert!(is_good(&progress), "nothing had to be written");
        tokio::time::advance(STUCK_AFTER - Duration::from_secs(1)).await;
        lock(&progress.log).note(1..5);
        assert!(is_good(&progress));
        tokio::time::advance(Duration::from_secs(1)).await;
        lock(&progress.log).note(1..5);
        assert!(!is_good(&progress));
        lock(&progress.log).note(2..5);
        assert!(is_good(&progress));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_has_to_lack_for_a_while() {
        let mut leader = Leader::default();
        let mut is_ready = |is_known| {
            leader.note(is_known);
            is_good(&[leader.check()])
        };
        assert!(!is_ready(false), "there never was one");
        for _ in 0..2 {
            assert!(is_ready(true));
            // As if the process had stood still: that time does not count.
            tokio::time::advance(LEADERLESS_AFTER * 10).await;
            assert!(is_ready(false));
            tokio::time::advance(Duration::from_millis(2_999)).await;
            assert!(is_ready(false));
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!is_ready(false));
        }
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
