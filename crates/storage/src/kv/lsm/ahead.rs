//! Reading ahead in two steps, where the fences are not at hand: which block is wanted is known only when they have come.
//!
//! The store has no thread for that. Who reads ahead does so again and again, and takes the second step of an earlier call.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};

use super::file::SortedFile;
use super::lock;

/// Between the two steps, as [`crate::Kv::read_ahead`] says.
const CALLS: usize = 8;

/// A key, and the files whose fences were asked for. A file that is open would keep its room.
type Begun = (Box<[u8]>, Vec<Weak<SortedFile>>);

/// What the last calls have left to do, the oldest first.
#[derive(Default)]
pub(super) struct ReadAhead(Mutex<VecDeque<Option<Begun>>>);

impl ReadAhead {
    pub(super) fn begin<'a>(&self, key: &[u8], files: impl Iterator<Item = &'a Arc<SortedFile>>) {
        let mut later = Vec::new();
        for file in files {
            if file.read_fences_ahead(key) { later.push(Arc::downgrade(file)) } else { file.read_ahead(key) }
        }
        let due = {
            let mut calls = lock(&self.0);
            calls.push_back((!later.is_empty()).then(|| (key.into(), later)));
            if calls.len() > CALLS { calls.pop_front().flatten() } else { None }
        };
        if let Some((key, files)) = due {
            files.iter().filter_map(Weak::upgrade).for_each(|file| file.read_ahead(&key));
        }
    }
}
