//! State machines that wait for the store, in the order in which they began to.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use base::Reached;
use storage::{Kv, KvError, ROOM_POLL};

/// Of a node.
#[derive(Default)]
pub(crate) struct RoomWaits(Mutex<Numbers>);

#[derive(Default)]
struct Numbers {
    next: u64,
    waiting: BTreeSet<u64>,
}

/// Also ends when its group does.
pub(crate) struct Wait<'a> {
    all: &'a RoomWaits,
    number: u64,
}

impl RoomWaits {
    /// The wait goes on until it is dropped: who makes room itself, or writes, may hang in there as well.
    pub(crate) async fn until_room(&self, kv: &dyn Kv) -> Result<Wait<'_>, KvError> {
        let wait = self.begin();
        while !kv.make_room()? {
            Reached::StoreWithoutRoom.note();
            tokio::time::sleep(ROOM_POLL).await;
        }
        Ok(wait)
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

#[cfg(test)]
mod tests {
    use storage::MemoryKv;

    use super::*;

    #[tokio::test]
    async fn who_has_room_at_once_counts_until_it_has_written() {
        let waits = RoomWaits::default();
        let wait = waits.until_room(&MemoryKv::new()).await.unwrap();
        assert_eq!(waits.numbers(), 0..1);
        drop(wait);
        assert_eq!(waits.numbers(), 1..1);
    }
}
