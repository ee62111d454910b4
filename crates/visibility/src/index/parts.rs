//! The segments of one namespace. A node with a hundred million executions has thousands, and each change of a run has
//! to find the one that holds it, if any. Runs that change at the same time were mostly started within the same few
//! minutes, whether they are new or are being removed: so it is remembered which segments span those.

use super::part::{Part, Resting};
use super::runs::{Minute, RunName};

/// So few are asked one by one.
const FEW: usize = 16;
/// Minutes that are remembered.
const SPANS_MAX: usize = 32;

/// See the module. The oldest first.
#[derive(Default)]
pub(super) struct Parts {
    all: Vec<Part>,
    /// Where those are that may have runs of a minute; the one asked for last comes last.
    spans: Vec<(Minute, Vec<usize>)>,
    /// One has come or gone, or has fewer rows, since this was taken.
    is_changed: bool,
}

impl Parts {
    pub(super) fn as_slice(&self) -> &[Part] {
        &self.all
    }

    /// Of those that are there, not of which they are.
    pub(super) fn change_each(&mut self) -> impl Iterator<Item = &mut Part> {
        self.is_changed = true;
        self.all.iter_mut()
    }

    /// Calls `write` for each of which rows went out of date since the last time.
    pub(super) fn write_down(&mut self, mut write: impl FnMut(&Part)) {
        for part in self.all.iter_mut().filter(|part| part.is_changed) {
            write(part);
            part.is_changed = false;
        }
    }

    pub(super) fn resting(&mut self, id: u64) -> Option<&mut Part> {
        self.all.iter_mut().find(|part| part.stored.id == id && part.is_resting())
    }

    pub(super) fn rest_if_quiet(&mut self) {
        self.all.iter_mut().for_each(Part::rest_if_quiet);
    }

    pub(super) fn push(&mut self, part: Part) {
        self.rearrange().push(part);
    }

    pub(super) fn take_those(&mut self, is_wanted: impl FnMut(&mut Part) -> bool) -> Vec<Part> {
        self.rearrange().extract_if(.., is_wanted).collect()
    }

    fn rearrange(&mut self) -> &mut Vec<Part> {
        (self.spans, self.is_changed) = (Vec::new(), true);
        &mut self.all
    }

    pub(super) fn take_is_changed(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    /// What they say of the run is so no more.
    pub(super) fn outdate(&mut self, name: RunName) -> Result<(), Resting> {
        self.is_changed |= if self.all.len() <= FEW {
            let places = 0..self.all.len();
            outdate_among(&mut self.all, places, name)?
        } else {
            self.look_for(name.minute());
            let places = self.spans.last().into_iter().flat_map(|(_, places)| places);
            outdate_among(&mut self.all, places.copied(), name)?
        };
        Ok(())
    }

    /// Makes it the last of the spans.
    fn look_for(&mut self, minute: Minute) {
        if let Some(at) = self.spans.iter().rposition(|(known, _)| *known == minute) {
            return self.spans[at..].rotate_left(1);
        }
        if self.spans.len() >= SPANS_MAX {
            self.spans.remove(0);
        }
        let places = self.all.iter().enumerate().filter(|(_, part)| part.stored.spans(minute));
        self.spans.push((minute, places.map(|(at, _)| at).collect()));
    }
}

/// Says whether the run was alive in one of those. It is in no more than one, so that those which rest may be spared.
fn outdate_among(
    all: &mut [Part],
    places: impl Iterator<Item = usize> + Clone,
    name: RunName,
) -> Result<bool, Resting> {
    if let Some((at, row)) = places.clone().find_map(|at| Some((at, all[at].row_of(name).ok()??))) {
        all[at].outdate(row);
        all[at].keep_awake_for(name);
        return Ok(true);
    }
    places.clone().for_each(|at| all[at].keep_awake_for(name));
    // Those of stragglers first: they are few, and have nearly all old runs that change before their removal.
    let resting = places.filter_map(|at| all[at].row_of(name).err());
    resting.min_by_key(|Resting(stored)| !stored.is_of_stragglers()).map_or(Ok(false), Err)
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::sync::Arc;

    use base::{Entropy, SeededEntropy, Timestamp};
    use storage::MemoryKv;
    use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
    use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

    use super::*;
    use crate::document::Document;
    use crate::index::segment::Segment;
    use crate::index::shelf::{Shelf, Sizes};

    /// With a run of each of these hours.
    fn part(id: u64, hours: &[u64]) -> (Part, Vec<RunName>) {
        let entropy = SeededEntropy::new(id);
        let run_ids: Vec<_> =
            hours.iter().map(|hour| entropy.uuid_at(Timestamp::from_millis(hour * 3_600_000))).collect();
        let documents = run_ids.iter().map(|run_id| {
            let execution = Some(WorkflowExecution { workflow_id: "w".to_owned(), run_id: run_id.clone() });
            Cow::Owned(Document { info: WorkflowExecutionInfo { execution, ..Default::default() } })
        });
        let stored = Shelf::new(Arc::new(MemoryKv::new()), 0, Sizes { zoned_weight_min: 0, piece_bytes: 1000 })
            .put(id, "n", &Segment::of("n", documents))
            .unwrap();
        (Part::new(stored), run_ids.iter().map(|run_id| RunName::of("w", run_id)).collect())
    }

    #[test]
    fn a_run_is_looked_for_in_the_segments_of_its_time_and_found_whatever_came_and_went() {
        let (entropy, mut parts, mut names) = (SeededEntropy::new(1), Parts::default(), Vec::new());
        let alive = |parts: &Parts, name| parts.all.iter().filter(|part| part.row_of(name).unwrap().is_some()).count();
        for id in 0..300 {
            let (part, own) = part(id, &[id, id, id + 1, id + 2]);
            parts.push(part);
            names.extend(own);
            for step in 0..3 {
                if step == 1 && id % 7 == 0 {
                    let first = parts.all[0].stored.id;
                    parts.take_those(|part| part.stored.id == first);
                }
                // Often of the same hours.
                let back = usize::try_from(entropy.next_u64() % [4, 20, 1200][id as usize % 3]).unwrap();
                let name = names[names.len().saturating_sub(1 + back)];
                let was_alive = alive(&parts, name) > 0;
                parts.take_is_changed();
                parts.outdate(name).unwrap();
                assert_eq!((alive(&parts, name), parts.take_is_changed()), (0, was_alive));
            }
        }
        for name in names {
            parts.outdate(name).unwrap();
            assert!(alive(&parts, name) == 0 && parts.spans.len() <= SPANS_MAX);
            assert!(parts.spans.last().unwrap().1.len() <= 3, "of {}", parts.all.len());
        }
    }
}
