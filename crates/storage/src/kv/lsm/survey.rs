//! How much of each file is [garbage](super::garbage), by a sample of its bytes. Rows would not tell: one may be ten thousand
//! times as large as the next. Nothing of this is stored. See `docs/rfd/0041-cleaning.md`.
//!
//! A sample is drawn once, and held against each newer file once. So a flush costs about what it has hidden.

use std::collections::BTreeMap;
use std::io;
use std::slice;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::compaction::Size;
use super::file::{Item, Probe, SortedFile};
use super::garbage::{Hidden, Newer, Older};
use super::prefix::PrefixExtractor;

/// Of each file. The standard error is at most 4.4 % of its size, and 2.9 % at seven eighths.
const DRAWS: u64 = 128;

pub(super) struct Survey {
    extractor: PrefixExtractor,
    /// By the number of the file, for all that there were the last time.
    samples: BTreeMap<u64, Sample>,
}

struct Sample {
    drawn: Vec<Drawn>,
    /// The numbers of the files that were below it the last time. While they stay, so do its deletions.
    older: Option<Vec<u64>>,
}

struct Drawn {
    item: Item,
    times: u64,
    /// For good: what hides a row stays for as long as that does, and nothing comes below a deletion.
    is_garbage: bool,
}

impl Survey {
    pub(super) fn new(extractor: PrefixExtractor) -> Self {
        Self { extractor, samples: BTreeMap::new() }
    }

    /// Of all files, newest first. What cannot be read counts as needed: no node ends for an estimate.
    pub(super) fn sizes(&mut self, files: &[Arc<SortedFile>]) -> Vec<Size> {
        let mut before = std::mem::take(&mut self.samples);
        let (mut sizes, mut unseen) = (Vec::new(), Vec::new());
        let mut failure = None;
        for (at, file) in files.iter().enumerate() {
            let (mut sample, newer) = match before.remove(&file.number) {
                Some(sample) => (sample, &unseen[..]),
                None => {
                    unseen.push(Arc::clone(file));
                    (Sample { drawn: draw(file, &mut failure), older: None }, &files[..at])
                }
            };
            let mut newer = Newer::new(newer, self.extractor);
            let older = Older { files: &files[at + 1..], extractor: self.extractor, may_read: true };
            let numbers = older.files.iter().map(|file| file.number).collect();
            let older = (sample.older.replace(numbers) != sample.older).then_some(older);
            for drawn in sample.drawn.iter_mut().filter(|drawn| !drawn.is_garbage) {
                match is_garbage(&drawn.item, &mut newer, older) {
                    Ok(is_garbage) => drawn.is_garbage = is_garbage,
                    Err(error) => failure = Some(error),
                }
            }
            let times: u64 = sample.drawn.iter().filter(|drawn| drawn.is_garbage).map(|drawn| drawn.times).sum();
            sizes.push(Size { bytes: file.facts.bytes, garbage: file.facts.bytes * times / DRAWS });
            self.samples.insert(file.number, sample);
        }
        if let Some(error) = failure {
            tracing::error!(%error, "a file of the state could not be read for an estimate of its garbage");
        }
        sizes
    }

    /// Whether `newer` is known to hide rows of `files`. Most hide none or next to none, and are not worth a look for each row.
    pub(super) fn hides_some(&self, newer: &Arc<SortedFile>, files: &[Arc<SortedFile>]) -> io::Result<bool> {
        let mut newer = Newer::new(slice::from_ref(newer), self.extractor);
        for drawn in files.iter().filter_map(|file| self.samples.get(&file.number)).flat_map(|sample| &sample.drawn) {
            if drawn.is_garbage && is_hidden(&drawn.item, &mut newer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// One byte of each of [`DRAWS`] equal parts. Not the same of each: all cells are laid out alike, and it would always meet one table.
fn draw(file: &SortedFile, failure: &mut Option<io::Error>) -> Vec<Drawn> {
    let (mut probe, bytes, mut sample) = (Probe::new(file), file.blocks_end(), Vec::<Drawn>::new());
    for part in 0..DRAWS {
        let chance = xxh3_64_with_seed(&part.to_le_bytes(), file.number) % bytes;
        match (probe.item_at((part * bytes + chance) / DRAWS), sample.last_mut()) {
            (Ok(item), Some(last)) if last.item == item => last.times += 1,
            (Ok(item), _) => sample.push(Drawn { item, times: 1, is_garbage: false }),
            (Err(error), _) => *failure = Some(error),
        }
    }
    sample
}

/// `older` only if they are to be asked.
fn is_garbage(item: &Item, newer: &mut Newer<'_>, older: Option<Older<'_>>) -> io::Result<bool> {
    let hides_nothing = match (item, older) {
        (Item::Deletion { key }, Some(older)) => !older.may_hold(older.extractor.digest(key))?,
        (Item::Range { start, end }, Some(older)) => !older.may_hold_between(start, end)?,
        _ => false,
    };
    Ok(hides_nothing || is_hidden(item, newer)?)
}

fn is_hidden(item: &Item, newer: &mut Newer<'_>) -> io::Result<bool> {
    let (Item::Value { key } | Item::Deletion { key }) = item else { return Ok(false) };
    let digest = newer.extractor.digest(key);
    Ok(!matches!(newer.hide(key, digest)?, Hidden::No))
}
