//! What happens to partitions because time passes. Tens of thousands may be loaded, and all polls wait meanwhile: so a
//! sweep looks at those that are *watched*, and only now and then at all, for what may be forgotten.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Effects, Slot, State};
use crate::Config;
use crate::key::Key;
use crate::matcher::{Input, Rank};

const TIDY_INTERVAL: Duration = Duration::from_secs(10);

impl Slot {
    pub(super) fn note_watch(&self, key: &Key, watched: &mut BTreeSet<Key>) {
        if self.waits_for_time() && !watched.contains(key) {
            watched.insert(key.clone());
        }
    }

    fn waits_for_time(&self) -> bool {
        self.matcher.waits_for_time() || self.line.waits_for_time() || self.disowned.is_some()
    }

    /// Nobody has polled for so long. A query, which would be the first in line, has nobody to offer it again.
    fn is_deserted(&self, time: Duration, now: Duration) -> bool {
        let has_query = self.matcher.unmatched().next().is_some_and(|(rank, _)| rank == Rank::QUERY);
        now >= self.loaded + time && !self.matcher.polled_within(time, now) && !has_query
    }

    fn is_idle(&self, since: Duration) -> bool {
        self.used <= since && self.matcher.pollers().len() == 0 && self.matcher.tasks() == 0 && self.backlogs.is_empty()
    }
}

impl State {
    /// Lets time pass; forgets idle partitions and those that moved long ago.
    pub(crate) fn sweep(&mut self, now: Duration, config: &Config) -> Vec<Effects> {
        let silent = self.leases.expire(now, config.lease);
        if !silent.is_empty() {
            self.forget_shards(&silent);
        }
        let mut all = Vec::new();
        for key in std::mem::take(&mut self.watched) {
            let Some(slot) = self.partitions.get_mut(&key) else { continue };
            slot.line.expire(now);
            let has_moved = slot.disowned.is_some_and(|since| now >= since + config.disowned_keep);
            if slot.disowned.is_some() {
                self.turn_queries_away(&key);
            }
            all.push(self.step(&key, Input::Wake, now));
            if has_moved {
                all.push(self.close(&key, now));
            }
        }
        self.gone_workers.expire(now);
        if now >= self.tidied + TIDY_INTERVAL {
            self.tidy(now, config);
            all.extend(self.make_room(now, config));
        }
        all
    }

    /// Only a poll finds out that a task is not wanted any more, so queues whose workers are gone for good would fill
    /// the node. Their shards hear of the loss and offer again what is still wanted. For that they read a row of
    /// each task, which is why it is rare.
    fn make_room(&mut self, now: Duration, config: &Config) -> Vec<Effects> {
        let is_needed =
            !self.room.loads_for_offers(self.partitions.len()) || self.tasks >= config.tasks_max - config.tasks_max / 4;
        if !is_needed || now < self.cleared + config.idle_unload {
            return Vec::new();
        }
        self.cleared = now;
        let deserted = self.partitions.iter().filter(|(_, slot)| slot.is_deserted(config.idle_unload, now));
        let deserted: Vec<Key> = deserted.map(|(key, _)| key.clone()).collect();
        deserted.iter().map(|key| self.close(key, now)).collect()
    }

    fn tidy(&mut self, now: Duration, config: &Config) {
        self.tidied = now;
        self.partitions.retain(|key, slot| {
            debug_assert!(!slot.waits_for_time() || self.watched.contains(key), "{key:?} is not watched");
            slot.served.expire(now);
            slot.matcher.shrink();
            // An idle one is not among the wakes: those have a task and a poller.
            !now.checked_sub(config.idle_unload).is_some_and(|since| slot.is_idle(since))
        });
        if self.room.loads_for_offers(2 * self.partitions.len()) {
            self.leases.recall_turned_away();
        }
    }
}
