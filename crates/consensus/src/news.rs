//! What a follower has to know besides entries: that what it has is committed.
//!
//! ```text
//! entries 7 ─▶ committed 7 ─▶ entries 8 ─▶ committed 8 ─▶ entries 9                 without this
//! entries 7 ────────────────▶ entries 8 ────────────────▶ entries 9, committed 8    in a busy group
//! ```
//! Later entries tell it, too: each message that is not sent saves three nodes a good part of what a proposal costs. Where
//! nobody reads a follower's state, only some of them do, so that it applies several in one write; and the last is left to the next heartbeat.

use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use storage::GroupId;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::types::{METADATA, TypeConfig};

/// How long entries may say nothing of commits. With many shards those of each are tens of milliseconds apart even under full load.
const SILENCE: Duration = Duration::from_millis(100);
/// Entries that follow others within this time may well be followed by more.
const BUSY: Duration = Duration::from_millis(100);
/// How long those are waited for.
const PATIENCE: Duration = Duration::from_millis(20);

type Request = AppendEntriesRequest<TypeConfig>;

/// The news for one follower.
pub(crate) struct News {
    state: State,
    /// And since when.
    held: Option<(Request, Instant)>,
}

/// Of the follower: whether its node serves from it.
enum State {
    Unread { silent_until: Instant },
    Read { appended_at: Option<Instant>, is_busy: bool, held_until: Pin<Box<Sleep>> },
}

impl News {
    pub(crate) fn new(group: GroupId) -> Self {
        let now = Instant::now();
        let state = match group {
            METADATA => State::Read { appended_at: None, is_busy: false, held_until: Box::pin(sleep_until(now)) },
            _ => State::Unread { silent_until: now },
        };
        Self { state, held: None }
    }

    /// The request, if it is to be sent now.
    pub(crate) fn sift(&mut self, mut request: Request) -> Option<Request> {
        // This one or a later one says the same.
        let (now, was_holding) = (Instant::now(), self.held.take().is_some());
        match (&mut self.state, request.entries.last()) {
            (State::Unread { silent_until }, Some(last)) => {
                if request.leader_commit < Some(last.log_id) && now < *silent_until {
                    request.leader_commit = None;
                } else {
                    *silent_until = now + SILENCE;
                }
                return Some(request);
            }
            (State::Read { appended_at, is_busy, .. }, Some(_)) => {
                *is_busy = appended_at.replace(now).is_some_and(|before| now < before + BUSY);
                return Some(request);
            }
            (State::Read { is_busy: false, .. }, None) => return Some(request),
            (State::Read { held_until, .. }, None) if !was_holding => held_until.as_mut().reset(now + PATIENCE),
            (_, None) => {}
        }
        self.held = Some((request, now));
        None
    }

    /// What was held back and must not wait any more.
    pub(crate) fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<Request> {
        let (State::Read { held_until, .. }, Some(_)) = (&mut self.state, &self.held) else { return Poll::Pending };
        ready!(held_until.as_mut().poll(cx));
        self.held.take().map_or(Poll::Pending, |(request, _)| Poll::Ready(request))
    }

    /// What was held back, when nothing follows: a heartbeat or a probe, whose answer Raft waits for. The end of those
    /// is known at once. Old news is of a stream that ends with its leader, and would wake the follower and renew its lease.
    pub(crate) fn last(&mut self) -> Option<Request> {
        self.held.take().filter(|(_, since)| since.elapsed() < SILENCE).map(|(request, _)| request)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use openraft::entry::RaftEntry as _;
    use tokio::time::{advance, timeout};

    use super::*;
    use crate::types::{Entry, Payload, Vote, log_id};

    const SHARD: GroupId = METADATA + 1;

    fn request(entry: Option<u64>, committed: u64) -> Request {
        let entries = entry.map(|index| Entry::new(log_id(1, index), Payload::Blank)).into_iter().collect();
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries,
            leader_commit: Some(log_id(1, committed)),
        }
    }

    fn committed(request: Option<Request>) -> Option<u64> {
        Some(request?.leader_commit?.index)
    }

    /// What a follower hears of commits while the entries 1 to 10 come, each committed before the next.
    async fn told(news: &mut News, interval: Duration) -> Vec<u64> {
        let mut told = Vec::new();
        for index in 1..=10 {
            let sent = news.sift(request(Some(index), index - 1));
            assert_eq!(sent.as_ref().map(|sent| sent.entries.len()), Some(1), "entries never wait");
            told.extend(committed(sent));
            told.extend(committed(news.sift(request(None, index))));
            advance(interval).await;
        }
        told.dedup();
        told
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_of_a_shard_hears_of_several_commits_at_once_and_only_with_entries() {
        let mut news = News::new(SHARD);
        assert_eq!(told(&mut news, SILENCE / 4).await, [0, 4, 8]);
        assert!(timeout(SILENCE * 100, poll_fn(|cx| news.poll_due(cx))).await.is_err());
        assert_eq!(committed(news.last()), None);
        assert_eq!([news.sift(request(None, 10)), news.last()].map(committed), [None, Some(10)]);
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_is_read_hears_of_each_and_soon_of_the_last() {
        let mut news = News::new(METADATA);
        assert_eq!(told(&mut news, PATIENCE / 4).await, Vec::from_iter(0..=9));
        assert_eq!(committed(timeout(PATIENCE, poll_fn(|cx| news.poll_due(cx))).await.ok()), Some(10));
        assert_eq!(told(&mut News::new(METADATA), BUSY).await, Vec::from_iter(0..=10));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_that_are_committed_already_say_so() {
        let mut news = News::new(SHARD);
        assert_eq!([1, 2, 3].map(|index| committed(news.sift(request(Some(index), 3)))), [Some(3); 3]);
    }
}
