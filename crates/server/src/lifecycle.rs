//! What a node is doing, and how it leaves so that nobody notices.
//!
//! ```text
//! starting ─▶ serving ──drain──▶ draining ─▶ drained ─▶ stopping ─▶ the process ends
//!                ▲                  │           │
//!                └─────undrain──────┴───────────┘
//! ```
//! Only who serves is *ready*: load balancers send new clients elsewhere first. Until the end
//! a node serves whoever comes all the same. While it drains, others take over the shards that
//! it leads and its parts of task queues; then its clients are asked to connect again. An
//! operator may stop here, and take it back. A signal goes on to the end.

use std::time::Duration;

use cluster::{Node, Stall};
use futures_util::FutureExt as _;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How often a drained node looks whether it was elected after all.
const KEEP_AWAY_INTERVAL: Duration = Duration::from_millis(200);
/// A load balancer may bring clients back before it has noticed.
const SEND_AWAY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// It does not know the cluster's facts yet, or nobody who leads them.
    Starting,
    Serving,
    Draining,
    /// Others do its work; it can be stopped.
    Drained,
    Stopping,
}

impl Phase {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Serving => "serving",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Stopping => "stopping",
        }
    }
}

/// How much time a leaving node takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pace {
    /// Between "not ready" and the first thing that anybody could notice.
    pub(crate) initial_wait: Duration,
    /// For each of: moving leaders, answering what is in flight, closing the data.
    pub(crate) timeout: Duration,
}

/// Steers the life of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Lifecycle {
    phase: watch::Sender<Phase>,
    drain: watch::Sender<bool>,
}

impl Lifecycle {
    pub(crate) fn new() -> Self {
        Self { phase: watch::Sender::new(Phase::Starting), drain: watch::Sender::new(false) }
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Has the node leave, or takes that back.
    pub(crate) fn drain(&self, is_wanted: bool) {
        self.drain.send_replace(is_wanted);
    }

    /// Resolves when the node is as far as that.
    pub(crate) async fn reached(&self, phase: Phase) {
        // The sender is in `self`.
        let _ = self.phase.subscribe().wait_for(|now| *now == phase).await;
    }

    /// From here on there is no way back.
    pub(crate) fn stop(&self) {
        self.phase.send_replace(Phase::Stopping);
    }

    /// Does what is wanted, for as long as it is polled. The first step, before the node serves,
    /// is [`Lifecycle::settle`].
    pub(crate) async fn run(self, node: Node, frontend: frontend::Service, pace: Pace) {
        let mut wanted = self.drain.subscribe();
        node.ready().await;
        loop {
            self.enter(Phase::Serving);
            tokio::select! {
                biased;
                () = welcome(&node, &frontend) => return,
                // The sender is in `self`.
                _ = wanted.wait_for(|is_wanted| *is_wanted) => {}
            }
            self.enter(Phase::Draining);
            tracing::info!(leads = node.leads(), "draining");
            frontend.welcome(false).await;
            node.drain();
            let leave = async {
                leave(&node, &frontend, pace).await;
                self.enter(Phase::Drained);
                tracing::info!("drained");
                loop {
                    sleep(KEEP_AWAY_INTERVAL).await;
                    node.hand_over().await;
                }
            };
            tokio::select! {
                () = leave => {}
                _ = wanted.wait_for(|is_wanted| !*is_wanted) => {}
            }
            tracing::info!("no longer draining");
            node.undrain();
        }
    }

    /// Keeps clients away from a node that has still to find its cluster.
    pub(crate) async fn settle(&self, node: &Node, frontend: &frontend::Service) {
        if node.ready().now_or_never().is_none() {
            frontend.welcome(false).await;
        }
    }

    fn enter(&self, phase: Phase) {
        self.phase.send_if_modified(|now| {
            let enters = *now != Phase::Stopping;
            if enters {
                *now = phase;
            }
            enters
        });
    }
}

/// For as long as the node lives. While it stands aside, workers would poll here in vain.
async fn welcome(node: &Node, frontend: &frontend::Service) {
    let mut stall = node.stall();
    loop {
        frontend.welcome(true).await;
        if stall.wait_for(|stall| *stall == Stall::Aside).await.is_err() {
            return;
        }
        frontend.welcome(false).await;
        while *stall.borrow_and_update() == Stall::Aside {
            frontend.send_away();
            let _ = timeout(SEND_AWAY_INTERVAL, stall.changed()).await;
        }
    }
}

async fn leave(node: &Node, frontend: &frontend::Service, pace: Pace) {
    // Nobody is waited for who has nowhere to go.
    let _ = timeout(pace.initial_wait, node.alone()).await;
    node.hand_over().await;
    frontend.send_away();
}
