//! What a follower has to know besides entries: that what it has is committed.
//!
//! ```text
//! entries 7 ─▶ committed 7 ─▶ entries 8 ─▶ committed 8 ─▶ entries 9                 without this
//! entries 7 ────────────────▶ entries 8 ────────────────▶ entries 9, committed 8    in a busy group
//! ```
//! Later entries tell it, too: each message that is not sent saves three nodes a good part of what a proposal costs. Where
//! nobody reads a follower's state, only some of them do, so that it applies several in one write.

use std::future::Future as _;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use storage::GroupId;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::types::{METADATA, TypeConfig};

/// How long later entries are waited for, and how long they may say nothing of commits. With many shards those of each are
/// tens of milliseconds apart even under full load.
const PATIENCE: Duration = Duration::from_millis(100);
/// Entries that follow others within this time may well be followed by more.
const BUSY: Duration = Duration::from_secs(1);
/// The same two where the follower's state is read.
const PATIENCE_IF_READ: Duration = Duration::from_millis(20);
const BUSY_IF_READ: Duration = Duration::from_millis(100);

type Request = AppendEntriesRequest<TypeConfig>;

/// The news for one follower.
pub(crate) struct News {
    /// Its node serves from its state.
    is_read: bool,
    appended_at: Option<Instant>,
    is_busy: bool,
    /// Until then entries go without.
    silent_until: Instant,
    held: Option<Request>,
    until: Pin<Box<Sleep>>,
}

impl News {
    pub(crate) fn new(group: GroupId) -> Self {
        let now = Instant::now();
        let until = Box::pin(sleep_until(now));
        Self { is_read: group == METADATA, appended_at: None, is_busy: false, silent_until: now, held: None, until }
    }

    /// The request, if it is to be sent now.
    pub(crate) fn sift(&mut self, mut request: Request) -> Option<Request> {
        let now = Instant::now();
        let (patience, busy) = if self.is_read { (PATIENCE_IF_READ, BUSY_IF_READ) } else { (PATIENCE, BUSY) };
        if request.entries.is_empty() && self.is_busy {
            if self.held.is_none() {
                self.until.as_mut().reset(now + patience);
            }
            self.held = Some(request);
            return None;
        }
        if let Some(last) = request.entries.last() {
            self.is_busy = self.appended_at.is_some_and(|before| now < before + busy);
            self.appended_at = Some(now);
            // Raft says each thing once: only what it is going to surpass may be left out.
            let more_will_come = request.leader_commit < Some(last.log_id);
            if more_will_come && now < self.silent_until && !self.is_read {
                request.leader_commit = None;
            } else {
                self.silent_until = now + patience;
            }
        }
        // This one or a later one says the same.
        self.held = None;
        Some(request)
    }

    /// What was held back and must not wait any more.
    pub(crate) fn due(&mut self, is_last: bool, cx: &mut Context<'_>) -> Option<Request> {
        self.held.as_ref()?;
        let is_due = is_last || self.until.as_mut().poll(cx).is_ready();
        if is_due { self.held.take() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use openraft::entry::RaftEntry as _;
    use tokio::time::advance;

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
    async fn a_busy_follower_hears_of_several_commits_at_once_and_of_the_last() {
        let mut news = News::new(SHARD);
        assert_eq!(told(&mut news, PATIENCE / 4).await, [0, 1, 4, 8]);
        advance(PATIENCE).await;
        assert_eq!(committed(poll_fn(|cx| Poll::Ready(news.due(false, cx))).await), Some(10));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_is_read_or_has_little_to_do_hears_of_each() {
        assert_eq!(told(&mut News::new(METADATA), PATIENCE_IF_READ / 4).await, Vec::from_iter(0..=9));
        assert_eq!(told(&mut News::new(SHARD), BUSY).await, Vec::from_iter(0..=10));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_that_are_committed_already_say_so() {
        let mut news = News::new(SHARD);
        assert_eq!([1, 2, 3].map(|index| committed(news.sift(request(Some(index), 3)))), [Some(3); 3]);
    }
}
