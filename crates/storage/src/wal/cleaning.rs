//! When what is live in the oldest segment is moved to the head. Segments go strictly in order, so that a few records of an
//! idle group hold all that follow them; and all that is held takes room, and is read at each start.
//!
//! Only dead records are a gain, and moving makes none but those that it leaves behind: so it comes to an end.

use std::collections::VecDeque;
use std::sync::Arc;

use super::group::GroupCell;
use super::segment::{DATA_START, Segment};

/// Beyond this many segments at least half of the log is live, whatever it takes to move.
pub(super) const SLACK_SEGMENTS: u64 = 3;
/// Otherwise a byte is moved only to free so many.
const GAIN_MIN: u64 = 16;

/// Of one segment, in bytes.
#[derive(Clone, Copy)]
struct Use {
    len: u64,
    live: u64,
}

impl Use {
    /// Records end where the next one might not have fitted, which is early if that is large. Those that live take their
    /// share of the empty rest along: where they are moved to, they may leave as much.
    fn with_rest(self, end: u64) -> Self {
        let written = end.saturating_sub(DATA_START).max(1);
        Self { live: self.live.min(written) * self.len / written, ..self }
    }
}

/// Goes through all records that are live: not for every write.
pub(super) fn is_due(
    closed: &VecDeque<Arc<Segment>>,
    head: &Segment,
    cells: &[Arc<GroupCell>],
    segment_bytes: u64,
) -> bool {
    let Some(oldest) = closed.front() else { return false };
    let mut uses: Vec<_> = closed.iter().map(|segment| Use { len: segment.len, live: 0 }).collect();
    let mut live_in_head = 0;
    for cell in cells {
        for (sequence, bytes) in cell.lock().live() {
            let at = usize::try_from(sequence - oldest.sequence).unwrap_or(usize::MAX);
            *uses.get_mut(at).map_or(&mut live_in_head, |of| &mut of.live) += bytes;
        }
    }
    let ends = closed.iter().skip(1).map(|next| next.previous_end).chain([head.previous_end]);
    uses.iter_mut().zip(ends).for_each(|(of, end)| *of = of.with_rest(end));
    is_worth_it(&uses, live_in_head, segment_bytes)
}

fn is_worth_it(closed: &[Use], live_in_head: u64, segment_bytes: u64) -> bool {
    let (mut len, mut live) = (0, 0);
    for segment in closed {
        len += segment.len;
        live += segment.live;
        if live * GAIN_MIN <= len {
            return true;
        }
    }
    len > SLACK_SEGMENTS * segment_bytes + 2 * (live + live_in_head)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_due(live: &[u64]) -> bool {
        is_worth_it(&live.iter().map(|&live| Use { len: 64, live }).collect::<Vec<_>>(), 0, 64)
    }

    #[test]
    fn little_is_moved_at_once_and_more_when_it_holds_more() {
        assert!(!is_due(&[]));
        assert!(is_due(&[4, 64, 64]));
        assert!(!is_due(&[5, 64, 64]));
        assert!(is_due(&[8, 0, 64]));
        assert!(!is_due(&[8, 64, 0]), "the full one is in the way");
    }

    #[test]
    fn much_is_moved_when_less_than_half_is_live() {
        assert!(!is_due(&[64, 0, 0, 0, 0]));
        assert!(is_due(&[64, 0, 0, 0, 0, 0]));
    }
}
