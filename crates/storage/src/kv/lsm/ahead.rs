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

/// The files that wait for their second step, each with its key. One that is open would keep its room.
type Begun = (Option<Digest>, Vec<(Weak<SortedFile>, Box<[u8]>)>);

/// What the last calls have left to do, the oldest first.
#[derive(Default)]
pub(super) struct ReadAhead(Mutex<VecDeque<Begun>>);

impl ReadAhead {
    /// `wanted` is the key itself, or the prefix of a scan from there.
    pub(super) fn begin<'a>(
        &self,
        wanted: Option<Digest>,
        places: impl Iterator<Item = (&'a Arc<SortedFile>, &'a [u8])>,
    ) {
        let mut later = Vec::new();
        for (file, key) in places.filter(|(file, _)| file.may_matter_to(wanted)) {
            if file.read_index_ahead(key, wanted) {
                later.push((Arc::downgrade(file), key.into()))
            } else {
                file.read_ahead(key)
            }
        }
        let due = {
            let mut calls = lock(&self.0);
            calls.push_back((wanted, later));
            if calls.len() > CALLS { calls.pop_front() } else { None }
        };
        let (wanted, places) = due.unwrap_or_default();
        for (file, key) in places {
            // Errors are left to the read.
            if let Some(file) = file.upgrade().filter(|file| file.matters_to(wanted).unwrap_or(false)) {
                file.read_ahead(&key);
            }
        }
    }
}
