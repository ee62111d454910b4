//! Reading ahead in two steps, where filter or fences are not at hand: which block is wanted is known only when they have come.
//!
//! The store has no thread for that. Who reads ahead does so again and again, and takes the second step of an earlier call.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};

use super::file::SortedFile;
use super::lock;
use super::prefix::Digest;

/// Between the two steps, as [`crate::Kv::read_ahead`] says.
const CALLS: usize = 8;

/// A key, and the files that wait for their second step. One that is open would keep its room.
type Begun = (Box<[u8]>, Option<Digest>, Vec<Weak<SortedFile>>);

/// What the last calls have left to do, the oldest first.
#[derive(Default)]
pub(super) struct ReadAhead(Mutex<VecDeque<Option<Begun>>>);

impl ReadAhead {
    /// `wanted` is the key itself, or the prefix of a scan from there.
    pub(super) fn begin(&self, key: &[u8], wanted: Option<Digest>, files: &[Arc<SortedFile>]) {
        let mut later = Vec::new();
        for file in files.iter().filter(|file| file.may_matter_to(wanted)) {
            if file.read_index_ahead(key, wanted) { later.push(Arc::downgrade(file)) } else { file.read_ahead(key) }
        }
        let due = {
            let mut calls = lock(&self.0);
            calls.push_back((!later.is_empty()).then(|| (key.into(), wanted, later)));
            if calls.len() > CALLS { calls.pop_front().flatten() } else { None }
        };
        if let Some((key, wanted, files)) = due {
            // Errors are left to the read.
            let files = files.iter().filter_map(Weak::upgrade).filter(|file| file.matters_to(wanted).unwrap_or(false));
            files.for_each(|file| file.read_ahead(&key));
        }
    }
}
