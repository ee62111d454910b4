//! State machines that wait for room in the store, in the order in which they began to.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use base::Reached;
use storage::{Kv, KvError};

/// A store that has no room is writing a file, which takes a hundred times as long.
const POLL: Duration = Duration::from_millis(10);

/// Of a node.
#[derive(Default)]
pub(crate) struct RoomWaits(Mutex<Numbers>);

#[derive(Default)]
struct Numbers {
    next: u64,
    waiting: BTreeSet<u64>,
}

/// Also ends when its group does.
struct Wait<'a> {
    all: &'a RoomWaits,
    number: u64,
}

impl RoomWaits {
    pub(crate) async fn until_room(&self, kv: &dyn Kv) -> Result<(), KvError> {
        let mut wait = None;
        while !kv.make_room()? {
            Reached::StoreWithoutRoom.note();
            wait.get_or_insert_with(|| self.begin());
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// From the number of the oldest wait to that of the next one.
    pub(crate) fn numbers(&self) -> Range<u64> {
        let Numbers { next, waiting } = &*self.lock();
        *waiting.first().unwrap_or(next)..*next
    }

    fn begin(&self) -> Wait<'_> {
        let mut numbers = self.lock();
        let number = numbers.next;
        numbers.next += 1;
        numbers.waiting.insert(number);
        Wait { all: self, number }
    }

    fn lock(&self) -> MutexGuard<'_, Numbers> {
        self.0.lock().expect("no panic while held")
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.all.lock().waiting.remove(&self.number);
    }
}
