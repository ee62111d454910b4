//! A turn of a shard is bounded by its requests, and a small one can make it read and copy megabytes: a poll for a task with
//! a large input, a page of history. Crowds of those come to all shards at once, and would keep every thread for seconds.
//!
//! So a shard that has moved so much stands still until it has passed a turnstile of the node. See `docs/rfd/0038-large-rows.md`.

use api::LARGE_ANSWER_BYTES_MIN;

use crate::Config;

/// What a shard has read or answered in large pieces since it last passed the turnstile.
pub(super) struct Toll {
    bytes: usize,
    bytes_max: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Piece {
    full_at: usize,
}

impl Toll {
    pub(super) fn new(config: &Config) -> Self {
        Self { bytes: 0, bytes_max: config.toll_bytes }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        if bytes >= LARGE_ANSWER_BYTES_MIN.min(self.bytes_max) {
            self.bytes += bytes;
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    /// For what follows the requests of a turn, and has as much of its own: they would leave it nothing.
    pub(super) fn begin_piece(&self) -> Piece {
        Piece { full_at: self.bytes.saturating_add(self.bytes_max) }
    }

    pub(super) fn has_filled(&self, piece: Piece) -> bool {
        self.bytes >= piece.full_at
    }

    pub(super) fn note_paid(&mut self) {
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_pieces_add_up() {
        let mut toll = Toll::new(&Config { toll_bytes: 2 * LARGE_ANSWER_BYTES_MIN, ..Config::default() });
        (0..100).for_each(|_| toll.add(LARGE_ANSWER_BYTES_MIN - 1));
        toll.add(LARGE_ANSWER_BYTES_MIN);
        assert!(!toll.is_due());
        toll.add(LARGE_ANSWER_BYTES_MIN);
        assert!(toll.is_due() && !toll.has_filled(toll.begin_piece()));
    }
}
