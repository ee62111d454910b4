//! From when on a replica that has just started may campaign. Each case ends with Raft's own election
//! timeouts switched on: whatever a replica was at its start, one day it may be the only one that can be elected.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::Role;
use crate::sleep::Sleeper;
use crate::types::Raft;

/// How often a founder whose turn it is asks whether the others are there.
const ASKING_INTERVAL: Duration = Duration::from_millis(25);
const ASKING_INTERVAL_MAX: Duration = Duration::from_millis(800);

pub(crate) enum Candidacy {
    /// It has nobody to wait for.
    Free,
    /// It may have promised a lease before its restart, which is over by then.
    HeldUntil(Instant),
    /// The group is new. Those before this founder in the list have so long to become its first leader, so that
    /// not all campaign at once.
    Founder { patience: Duration },
}

impl Candidacy {
    pub(crate) async fn run(self, raft: Raft, sleeper: Arc<Sleeper>, mut role: watch::Receiver<Role>) {
        match self {
            Self::HeldUntil(until) => sleep_until(until).await,
            Self::Founder { patience } if !patience.is_zero() => {
                is_led_within(patience, &mut role).await;
            }
            Self::Founder { .. } | Self::Free => {}
        }
        sleeper.allow_campaigns();
        if matches!(self, Self::Founder { .. }) && !has_leader(&role.borrow()) {
            ask_until_led(&raft, &mut role).await;
        }
    }
}

/// The other founders may start a moment later than this one. Asking costs nothing: no term is begun unless a
/// quorum answers.
async fn ask_until_led(raft: &Raft, role: &mut watch::Receiver<Role>) {
    let mut interval = ASKING_INTERVAL;
    while raft.trigger().elect(true).await.is_ok() && !is_led_within(interval, role).await {
        // Asking again ends the vote in progress, which on a slow disk takes longer.
        interval = (interval * 2).min(ASKING_INTERVAL_MAX);
    }
}

/// Also true once the group has stopped, which needs no leader.
async fn is_led_within(patience: Duration, role: &mut watch::Receiver<Role>) -> bool {
    timeout(patience, role.wait_for(has_leader)).await.is_ok()
}

fn has_leader(role: &Role) -> bool {
    match role {
        Role::Leader { .. } => true,
        Role::Follower { leader, .. } | Role::Learner { leader, .. } => leader.is_some(),
        Role::Candidate { .. } | Role::Stopped => false,
    }
}
