//! Which rows of a large merge get a segment of their own. See `docs/rfd/0060-stragglers.md`.
//!
//! Most runs begin and end within the time that their segment took to fill, and then do not change until they are removed
//! together. One row of another time makes the segment span all time between, and one that is open may change at any moment:
//! either keeps it from [resting](super::part).

use super::runs::begins_with_time;
use super::segment::{CLOSE, START, Segment};

/// In nanoseconds. What is no further from the others is of their time, however fast a segment fills.
const NEAR: i64 = 15 * 60 * 1_000_000_000;
/// Rows are cut off by a gap that is so many times as long as the time of all behind it.
const GAP_FACTOR: i64 = 4;

/// What the rows are like that are no stragglers.
#[derive(PartialEq, Debug)]
pub(super) struct Usual {
    closed_from: i64,
    life_max: i64,
}

/// Of a closed run, in nanoseconds.
#[derive(Clone, Copy)]
pub(super) struct Life {
    close: i64,
    length: i64,
}

impl Life {
    /// None: it is open, or a schedule or a batch job, whose ids are of no time.
    pub(super) fn of(segment: &Segment, row: usize) -> Option<Self> {
        let close = segment.number(CLOSE, row).filter(|_| begins_with_time(&segment.run_id(row)))?;
        Some(Self { close, length: close.saturating_sub(segment.number(START, row)?) })
    }
}

impl Usual {
    /// None: they are too few for a segment.
    pub(super) fn of(mut lives: Vec<Life>, rows_min: usize) -> Option<Self> {
        lives.sort_unstable_by_key(|life| std::cmp::Reverse(life.close));
        let newest = lives.first().filter(|_| lives.len() >= rows_min)?.close;
        // What retention has left of an old segment is merged with new ones. If it is the most, its removal has them merged again.
        let is_gap = |at: &usize| {
            let (behind, before) = (lives[at - 1].close, lives[*at].close);
            behind.saturating_sub(before) > NEAR.max(newest.saturating_sub(behind).saturating_mul(GAP_FACTOR))
        };
        lives.truncate((lives.len().div_ceil(2)..lives.len()).find(is_gap).unwrap_or(lives.len()));
        let (closed_from, middle) = (lives.last()?.close, lives.len() / 2);
        let median = lives.select_nth_unstable_by_key(middle, |life| life.length).1.length;
        let filling = NEAR.max(newest.saturating_sub(closed_from));
        Some(Self { closed_from, life_max: median.max(0).saturating_mul(2).saturating_add(filling) })
    }

    pub(super) fn has(&self, life: Life) -> bool {
        life.close >= self.closed_from && life.length <= self.life_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = NEAR / 15;
    const DAY: i64 = 24 * 60;

    /// Of each group: how many runs, the minute in which the first closes, the minutes between two, and those that each has lived.
    fn stragglers<const N: usize>(groups: [(i64, i64, i64, i64); N]) -> [usize; N] {
        let groups = groups.map(|(count, first, step, length)| {
            let life = |number| Life { close: (first + number * step) * MINUTE, length: length * MINUTE };
            (0..count).map(life).collect::<Vec<_>>()
        });
        let usual = Usual::of(groups.concat(), 10);
        groups.map(|lives| lives.iter().filter(|life| !usual.as_ref().is_some_and(|usual| usual.has(**life))).count())
    }

    #[test]
    fn a_life_is_long_beside_the_others_and_the_time_that_they_took() {
        assert_eq!(stragglers([(90, 0, 0, 0), (5, 0, 0, 15), (5, 0, 0, 16)]), [0, 0, 5]);
        assert_eq!(stragglers([(90, 0, 1, 0), (5, 0, 0, 89), (5, 0, 0, 90)]), [0, 0, 5]);
        assert_eq!(stragglers([(60, 0, 0, DAY), (30, 0, 0, 0), (5, 0, 0, 2 * DAY), (5, 0, 0, 3 * DAY)]), [0, 0, 0, 5]);
    }

    #[test]
    fn the_fewer_before_a_long_gap_are_cut_off() {
        assert_eq!(stragglers([(50, 0, 1, 0), (50, DAY, 1, 0)]), [50, 0]);
        assert_eq!(stragglers([(10, 0, 1, 0), (10, DAY, 1, 0), (80, 2 * DAY, 1, 0)]), [10, 10, 0]);
        assert_eq!(stragglers([(51, 0, 1, 0), (49, DAY, 1, 0)]), [0, 0]);
        assert_eq!(stragglers([(10, 0, 0, 0), (90, 15, 0, 0)]), [0, 0], "a short pause");
        assert_eq!(stragglers([(10, 0, 0, 0), (90, DAY, 5, 0)]), [0, 0], "a night between slow days");
    }

    #[test]
    fn too_few_get_no_segment_of_their_own() {
        assert_eq!([stragglers([(9, 0, 1, 0)]), stragglers([(10, 0, 1, 0)])], [[9], [0]]);
    }
}
