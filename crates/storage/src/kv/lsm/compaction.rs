//! Which files to merge. See `docs/rfd/0041-cleaning.md`.
//!
//! Files of like size are merged once there are eight of them, so that a row is written again once for each factor of
//! eight by which the store grows. A file with much garbage is *cleaned*: written again by itself, without that.
//! Retention removes rows in the order in which they came, so that the oldest file has next to nothing left by then.

#[cfg(test)]
mod tests;

use std::ops::Range;

use crate::space::{DiskReserve, Space};

/// So many files of like size become one.
const FANOUT: usize = 8;
/// A file is like one that is up to so many times as large. Fixed classes would part files that are nearly the same.
const ALIKE_FACTOR: u64 = 4;
/// Smaller files count as if they had so much.
const SMALL_BYTES: u64 = 128 << 10;
/// No merge makes a file of more than one such part of the room: it has to be cleaned some day, maybe on a full disk.
const ROOM_PARTS: u64 = 8;
/// Left to flushes and to the log, which end the node without. Not the whole reserve: a merge is the only way to more room.
const LEFT_BYTES: u64 = 256 << 20;
/// The share of garbage from which a file is cleaned: at ease, once half of the whole store is garbage, and on a full disk.
/// To give back a byte, a seventh, one and three are written.
const SHARE_AT_EASE: f64 = 0.875;
const SHARE_LITTERED: f64 = 0.5;
const SHARE_FULL: f64 = 0.25;
/// With so much of that share a file is cleaned along with its neighbour.
const NEARLY: f64 = 0.8;
/// A merge that had no room is tried again after so many flushes or changes of room, even if nothing seems to have changed.
const SETBACK_LOOKS: u32 = 64;

/// Of a file, or of several.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Size {
    pub(super) bytes: u64,
    /// What a merge would leave out of them, about.
    pub(super) garbage: u64,
}

impl Size {
    pub(super) fn of_all(files: &[Self]) -> Self {
        Self { bytes: files.iter().map(|file| file.bytes).sum(), garbage: files.iter().map(|file| file.garbage).sum() }
    }

    /// What a merge would write.
    pub(super) fn live(self) -> u64 {
        self.bytes - self.garbage
    }

    /// The same if the estimate is off by an eighth, which is nearly three times its standard error.
    fn live_max(self) -> u64 {
        self.bytes - self.garbage.saturating_sub(self.bytes / 8)
    }

    fn share(self) -> f64 {
        self.garbage as f64 / self.bytes as f64
    }
}

/// What the disk allows.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// What a merge may write.
    written_max: u64,
    /// It is given up when less is free.
    pub(super) free_min: u64,
    file_bytes_max: u64,
    share_min: f64,
}

impl Limits {
    pub(super) fn new(store: Size, Space { free, total }: Space, reserve: DiskReserve) -> Self {
        let free_min = LEFT_BYTES.min(free / 4);
        // Merges need room where the node keeps none, too.
        let spare = free.saturating_sub(reserve.ample_again(total).max(DiskReserve::Automatic.ample_again(total)));
        // What others keep on the same disk is no part of it.
        let room = spare.saturating_add(store.bytes).max(1);
        let usual = if store.share() >= SHARE_LITTERED { SHARE_LITTERED } else { SHARE_AT_EASE };
        // It falls from three quarters of the room on.
        let share_min = (SHARE_FULL + 4.0 * (SHARE_AT_EASE - SHARE_FULL) * spare as f64 / room as f64).min(usual);
        let file_bytes_max = (room / ROOM_PARTS).max(FANOUT as u64 * ALIKE_FACTOR * SMALL_BYTES);
        Self { written_max: free - free_min, free_min, file_bytes_max, share_min }
    }

    pub(super) fn up_to(self, written_max: u64) -> Self {
        Self { written_max: self.written_max.min(written_max), ..self }
    }

    /// Neither is room getting short, nor half of the store garbage.
    pub(super) fn are_at_ease(self) -> bool {
        self.share_min >= SHARE_AT_EASE
    }

    pub(super) fn were_there_room(self) -> Self {
        Self { written_max: u64::MAX, ..self }
    }

    fn allow(self, files: &[Size]) -> bool {
        Size::of_all(files).live() <= self.written_max
    }
}

/// A merge that should have had room had none. Each try writes about as much as is free, so that only smaller ones are made for now.
pub(super) struct Setback {
    merged: Size,
    free: u64,
    live: u64,
    looks: u32,
}

impl Setback {
    /// The merge of `merged` began when the `store` was so, and as much was `free`.
    pub(super) fn new(merged: Size, store: Size, free: u64) -> Self {
        Self { merged, free, live: store.live(), looks: 0 }
    }

    /// Of the merges that are made meanwhile. None is after one that seemed to need nothing.
    pub(super) fn written_max(&self) -> Option<u64> {
        (self.merged.live() > 0).then_some(self.merged.live() / 2)
    }

    /// Asked after each flush or change of room. It is when an eighth more is free, or an eighth less would have to be written; or when
    /// the merge surely fits, since somebody else had taken the room for a while.
    pub(super) fn is_over(&mut self, store: Size, free: u64) -> bool {
        self.looks += 1;
        let has_more_room = free >= self.free.saturating_add(self.free / 8) || free / 2 >= self.merged.live_max();
        has_more_room || store.live() <= self.live - self.live / 8 || self.looks >= SETBACK_LOOKS
    }
}

/// The neighbours to merge, among all files from the newest to the oldest.
pub(super) fn choose(files: &[Size], limits: Limits) -> Option<Range<usize>> {
    choose_alike(files, limits).or_else(|| choose_to_clean(files, limits))
}

/// The same by their sizes alone, the smallest first.
pub(super) fn choose_alike(files: &[Size], limits: Limits) -> Option<Range<usize>> {
    let mut sizes: Vec<_> = files.iter().map(counted).filter(|bytes| *bytes <= limits.file_bytes_max / 2).collect();
    sizes.sort_unstable();
    sizes.dedup();
    sizes.into_iter().filter_map(|largest| alike(files, largest)).find_map(|all| {
        let first = all.clone().find(|first| Size::of_all(&files[*first..all.end]).live() <= limits.file_bytes_max)?;
        limits.allow(&files[first..all.end]).then_some(first..all.end)
    })
}

/// The first files like one of this size that are enough, with smaller ones between them.
fn alike(files: &[Size], largest: u64) -> Option<Range<usize>> {
    let mut found: Vec<usize> = Vec::new();
    for (at, bytes) in files.iter().map(counted).enumerate() {
        if bytes > largest && found.len() >= FANOUT {
            break;
        } else if bytes > largest {
            found.clear();
        } else if bytes >= largest / ALIKE_FACTOR {
            found.push(at);
        }
    }
    (found.len() >= FANOUT).then(|| found[0]..found[found.len() - 1] + 1)
}

fn counted(file: &Size) -> u64 {
    file.live().max(SMALL_BYTES)
}

/// The file that gives back most for what it costs, and neighbours that go along.
fn choose_to_clean(files: &[Size], limits: Limits) -> Option<Range<usize>> {
    let worthy = (0..files.len()).filter(|&at| files[at].share() >= limits.share_min && limits.allow(&files[at..=at]));
    let best = worthy.max_by(|&one, &other| files[one].share().total_cmp(&files[other].share()))?;
    let limits = limits.up_to(limits.file_bytes_max.min(limits.written_max / 2));
    // What hides their rows is most often side by side in the same blocks, which each would read again.
    let is_nearly_due = |at: usize| files[at].share() >= NEARLY * limits.share_min;
    let first =
        (0..best).rev().take_while(|&at| is_nearly_due(at) && limits.allow(&files[at..=best])).last().unwrap_or(best);
    // Small ones below, too, or what is left of each cleaning would stay a file.
    let mut small_bytes = 0;
    let older = (best + 1..files.len()).take_while(|&at| {
        small_bytes += if is_nearly_due(at) { 0 } else { files[at].live() };
        small_bytes <= files[best].garbage / FANOUT as u64 && limits.allow(&files[first..=at])
    });
    Some(first..older.last().unwrap_or(best) + 1)
}
