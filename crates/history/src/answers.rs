//! Large answers of reads and outcomes of updates, from when a shard has made them until they are written to their clients. Shards
//! make them faster than any line takes them, so that a crowd would have all of theirs in memory at once.
//!
//! ```text
//! made ─▶ small, or there is room ─────────────────────────────────────▶ sent
//!   └───▶ dropped; its reader waits in line ─▶ room ─▶ made once more ──▶ sent
//! ```
//! Only a made one tells its size. See `docs/rfd/0035-large-reads.md`.

use std::sync::Arc;

use api::LARGE_ANSWER_BYTES_MIN;
use bytes::Bytes;
use consensus::{Allowance, Claim, Terms};

use crate::shard::{Answer, Progress};

/// Of a node, which has another for tasks: a worker that reads on must not wait behind those that have not begun.
#[derive(Clone)]
pub(crate) struct AnswerRoom(Arc<Allowance>);

impl AnswerRoom {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Allowance::new(Terms::of_answers(bytes_max, LARGE_ANSWER_BYTES_MIN)))
    }

    pub(crate) fn is_large(&self, bytes: u64) -> bool {
        bytes >= self.0.large_bytes_min()
    }

    /// `None` for a small one.
    pub(crate) fn claim(&self, bytes: usize) -> Option<Claim> {
        self.0.claim(bytes, || 1)
    }

    pub(crate) fn is_short(&self) -> bool {
        self.0.is_short()
    }

    /// For what cannot wait any more. Those who come later wait for it.
    pub(crate) fn counted(&self, answer: Bytes) -> Bytes {
        match self.claim(answer.len()) {
            Some(claim) => api::tied(answer, claim),
            None => answer,
        }
    }

    /// The answer, or what its reader has to wait for.
    pub(crate) fn admit(&self, answer: Answer) -> Answer {
        match self.claim(answer.bytes()) {
            None => answer,
            Some(claim) if claim.is_granted() => holding(answer, claim),
            Some(claim) => Answer::WaitForRoom(claim),
        }
    }
}

/// One that was made once more need not be as large as the first, for which the claim was made.
pub(crate) fn holding(mut answer: Answer, claim: Claim) -> Answer {
    claim.correct(answer.bytes());
    match &mut answer {
        Answer::Response(response) => response.body = api::tied(std::mem::take(&mut response.body), claim),
        Answer::Update(wait) if matches!(wait.now, Progress::Completed(_)) => wait.claim = Some(claim),
        _ => {}
    }
    answer
}
