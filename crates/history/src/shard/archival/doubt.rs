//! Whether a run is archived is said by this node's copy of group 0, which may be of any age: a node that was away can lead
//! a shard before it hears from that group. What goes by an old copy is lost, so that nothing goes unless it was current just now.

use std::time::Duration;

use cluster::Namespaces;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

/// For how long a copy that was current is believed.
const TRUST: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(in crate::shard) struct Doubt {
    current_at: Option<Instant>,
    /// One at most. It ends with a time at which the copy was current.
    pub(in crate::shard) inquiry: FuturesUnordered<BoxFuture<'static, Instant>>,
}

impl Doubt {
    pub(super) fn is_there(&self) -> bool {
        self.current_at.is_none_or(|at| at.elapsed() > TRUST)
    }

    pub(in crate::shard) fn dispel(&mut self, current_at: Instant) {
        self.current_at = Some(current_at);
    }

    pub(super) fn inquire(&mut self, namespaces: &Namespaces) {
        if self.inquiry.is_empty() {
            self.inquiry.push(Box::pin(catch_up(namespaces.clone())));
        }
    }
}

async fn catch_up(namespaces: Namespaces) -> Instant {
    let mut has_warned = false;
    loop {
        let asked = Instant::now();
        let Err(error) = namespaces.catch_up(asked + TIMEOUT).await else { return asked };
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%error, "closed runs stay until group 0 says whether they are to be archived");
        }
        sleep(RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_believed_for_a_while_from_when_it_was_asked_about() {
        let (mut doubt, asked) = (Doubt::default(), Instant::now());
        assert!(doubt.is_there());
        sleep(TRUST / 2).await;
        doubt.dispel(asked);
        assert!(!doubt.is_there());
        sleep(TRUST * 3 / 4).await;
        assert!(doubt.is_there());
    }
}
