//! Many small segments become a large one, and one that is mostly out of date a smaller one. A large merge sets its
//! [stragglers](super::stragglers) apart, and those are merged among themselves.

use std::sync::Arc;

use base::Reached;
use storage::Batch;

use super::part::Part;
use super::segment::{ROWS_MAX, Segment};
use super::shelf::{Shelf, ShelfError, Stored};
use super::stragglers::{Life, Usual};
use super::{Index, Space};

/// As many segments of about the same size become one.
const MERGED: usize = 16;
/// The same of stragglers. They are a small part of all rows, and each query visits each segment.
const STRAGGLERS_MERGED: usize = 4;
/// A merge with the [weight](super::weight) of so many heads is large. What comes of a smaller one is merged again.
const LARGE_HEADS: usize = 4;

/// A new segment, and for each of its rows where that comes from: segment and row.
type Merged = (Part, Vec<(usize, usize)>);

impl Index {
    /// False: none is due.
    pub(super) fn merge(&self, retired: &mut Vec<Arc<Stored>>) -> Result<bool, ShelfError> {
        // Tests have smaller heads, and so get to full segments.
        let weight_max = ROWS_MAX.min(MERGED * self.inner.head_rows - 1);
        let Some((namespace_id, old)) = self.locked().spaces.first_to_merge(|space| space.due(weight_max)) else {
            return Ok(false);
        };
        let new = self.merged(&namespace_id, &old)?;
        if old.len() > 1 {
            Reached::SegmentsMerged.note();
        }
        let mut batch = Batch::default();
        let mut state = self.locked();
        let is_old = |part: &mut Part| old.iter().any(|old| Arc::ptr_eq(&old.stored, &part.stored));
        let gone: Vec<Part> = state.spaces.change(&namespace_id, |space| space.parts.take_those(is_old));
        // Otherwise the index is made anew.
        let is_wanted = gone.len() == old.len();
        for (mut part, origins) in new {
            for (row, (segment, old_row)) in origins.into_iter().enumerate().filter(|_| is_wanted) {
                // What went out of date meanwhile. The segments are still in the same order.
                if !gone[segment].is_alive(old_row) {
                    part.outdate(row);
                }
            }
            if is_wanted && part.rows_alive() > 0 {
                Shelf::place(&mut batch, &part.stored);
                state.spaces.change(&namespace_id, |space| space.parts.push(part));
            } else {
                retired.push(part.stored);
            }
        }
        for part in gone {
            Shelf::displace(&mut batch, &part.stored);
            retired.push(part.stored);
        }
        state.write_down(&mut batch);
        drop(state);
        self.inner.shelf.write(batch)?;
        Ok(true)
    }

    /// Writes what is alive of them. Stragglers come last, so that lists, which begin with open runs, ask them first.
    fn merged(&self, namespace_id: &str, old: &[Part]) -> Result<Vec<Merged>, ShelfError> {
        let segments = old.iter().map(|part| self.inner.shelf.read(&part.stored, |_, _| true));
        let segments: Vec<Segment> = segments.collect::<Result<_, _>>()?;
        let are_stragglers = stragglers(old, &segments, self.inner.head_rows);
        let mut new = Vec::new();
        for is_of_stragglers in [false, true] {
            let is_wanted = |at: usize, row| old[at].is_alive(row) && are_stragglers[at][row] == is_of_stragglers;
            if (0..old.len()).any(|at| (0..segments[at].rows).any(|row| is_wanted(at, row))) {
                let (merged, origins) = Segment::merged(&segments, is_wanted);
                let id = self.locked().new_segment_id();
                new.push((Part::new(self.inner.shelf.put_as(id, namespace_id, &merged, is_of_stragglers)?), origins));
            }
        }
        Ok(new)
    }
}

/// By segment and row.
fn stragglers(old: &[Part], segments: &[Segment], head_rows: usize) -> Vec<Vec<bool>> {
    let are_apart = old.iter().all(|part| part.stored.is_of_stragglers());
    let [rows, weight] = [Part::rows_alive, Part::weight].map(|of| old.iter().map(of).sum::<usize>());
    if are_apart || weight < LARGE_HEADS * head_rows {
        return segments.iter().map(|segment| vec![are_apart; segment.rows]).collect();
    }
    let lives = old.iter().zip(segments).map(|(part, segment)| {
        (0..segment.rows).map(|row| part.is_alive(row).then(|| Life::of(segment, row))?).collect()
    });
    let lives: Vec<Vec<Option<Life>>> = lives.collect();
    let usual = Usual::of(lives.iter().flatten().flatten().copied().collect(), head_rows * rows / weight);
    let is_straggler = |life: &Option<Life>| !life.zip(usual.as_ref()).is_some_and(|(life, usual)| usual.has(life));
    lives.iter().map(|lives| lives.iter().map(is_straggler).collect()).collect()
}

impl Space {
    /// The segments to be merged next, in their order.
    fn due(&self, weight_max: usize) -> Option<Vec<Part>> {
        let all = self.parts.as_slice();
        if let Some(part) = all.iter().find(|part| part.rows_alive() * 2 <= part.stored.rows()) {
            return Some(vec![part.clone()]);
        }
        // Weights that differ by less than a factor of 16. Those of half a full one or more stay as they are.
        let class = |part: &Part| (2 * part.weight()).max(1).ilog(MERGED);
        let classes = (0..=ROWS_MAX.ilog(MERGED)).flat_map(|class| [(class, false), (class, true)]);
        let mut due = classes.filter_map(|wanted @ (_, is_of_stragglers)| {
            let is_wanted = |part: &&Part| {
                (class(part), part.stored.is_of_stragglers()) == wanted && 2 * part.weight() < weight_max
            };
            let count = if is_of_stragglers { STRAGGLERS_MERGED } else { MERGED };
            let parts: Vec<&Part> = all.iter().filter(is_wanted).take(count).collect();
            let mut weight = 0;
            let fits = |part: &&Part| {
                weight += part.weight();
                weight <= weight_max
            };
            (parts.len() == count).then(|| parts.into_iter().take_while(fits).cloned().collect())
        });
        due.next()
    }
}
