//! Batches that are committed and not known to be in the store. Callers have their answers by then, so nothing else
//! slows them when the store falls behind; and what these batches have touched cannot leave the memory.

use std::collections::VecDeque;

/// Raft queues an order to apply for each commit, and stops with its heartbeats when there are 1,024.
const BATCHES_MAX: usize = 512;

struct Batch {
    seq: u64,
    index: u64,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Unapplied {
    batches: VecDeque<Batch>,
    bytes: usize,
}

impl Unapplied {
    pub(super) fn push(&mut self, seq: u64, index: u64, bytes: usize) {
        self.batches.push_back(Batch { seq, index, bytes });
        self.bytes += bytes;
    }

    /// Forgets those up to this index of the log. Returns the sequence number of the last.
    pub(super) fn note_applied(&mut self, index: u64) -> Option<u64> {
        let mut last = None;
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.index <= index) {
            self.bytes -= batch.bytes;
            last = Some(batch.seq);
        }
        last
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.batches.front().map(|batch| batch.index)
    }

    /// None if that is applied, or not committed yet.
    pub(super) fn index_of(&self, seq: u64) -> Option<u64> {
        let place = seq.checked_sub(self.batches.front()?.seq)?;
        self.batches.get(usize::try_from(place).ok()?).map(|batch| batch.index)
    }

    pub(super) fn last_index(&self) -> Option<u64> {
        self.batches.back().map(|batch| batch.index)
    }

    pub(super) fn is_full(&self, bytes_max: usize) -> bool {
        self.bytes >= bytes_max || self.batches.len() >= BATCHES_MAX
    }
}
