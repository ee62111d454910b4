//! Large answers of reads, from when a shard has made them until they have left the node. Shards make them faster than
//! any line takes them, so that a crowd of readers would have all of theirs in memory at once.
//!
//! ```text
//! made ─▶ small, or there is room ─────────────────────────────────────▶ sent
//!   └───▶ dropped; its reader waits in line ─▶ room ─▶ made once more ──▶ sent
//! ```
//! Only a made one tells its size. See `docs/rfd/0035-large-reads.md`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Allowance, Claim, Terms};

use crate::shard::Answer;

const LARGE_BYTES_MIN: u64 = 32 << 10;
/// The client of an answer that takes longer is probably gone. Were this short, a line that is merely slow would get more
/// and more.
const LAPSES_AFTER: Duration = Duration::from_secs(10);

/// Of a node.
#[derive(Clone)]
pub(crate) struct AnswerRoom(Arc<Allowance>);

/// Its claim ends when nobody has any of its bytes.
struct Claimed {
    body: Bytes,
    _claim: Claim,
}

impl AnswerRoom {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let bytes_max = bytes_max as u64;
        let large_bytes_min = LARGE_BYTES_MIN.min(bytes_max);
        Self(Allowance::new(Terms { bytes_max, large_bytes_min, lapses_after: LAPSES_AFTER }))
    }

    /// The answer, or what its reader has to wait for.
    pub(crate) fn admit(&self, answer: Answer) -> Answer {
        let Answer::Response(response) = &answer else { return answer };
        match self.0.claim(response.body.len(), || 1) {
            None => answer,
            Some(claim) if claim.is_granted() => holding(answer, claim),
            Some(claim) => Answer::WaitForRoom(claim),
        }
    }
}

pub(crate) fn holding(mut answer: Answer, claim: Claim) -> Answer {
    if let Answer::Response(response) = &mut answer {
        response.body = Bytes::from_owner(Claimed { body: std::mem::take(&mut response.body), _claim: claim });
    }
    answer
}

impl AsRef<[u8]> for Claimed {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
