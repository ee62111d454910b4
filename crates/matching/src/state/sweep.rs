//! What happens to partitions because time passes. Tens of thousands may be loaded, and all polls wait meanwhile: so a
//! sweep looks at those that are *watched*, and only now and then at all, for what may be forgotten.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Effects, Slot, State};
use crate::Config;
use crate::key::Key;
use crate::matcher::Input;

const TIDY_INTERVAL: Duration = Duration::from_secs(10);

impl Slot {
    pub(super) fn note_watch(&self, key: &Key, watched: &mut BTreeSet<Key>) {
        if self.waits_for_time() && !watched.contains(key) {
            watched.insert(key.clone());
        }
    }

    fn waits_for_time(&self) -> bool {
        self.matcher.waits_for_time() || self.backlogs.iter().next().is_some() || self.disowned.is_some()
    }

    fn is_idle(&self, since: Duration) -> bool {
        self.used <= since && self.matcher.pollers().len() == 0 && self.matcher.tasks() == 0
    }
}

impl State {
    /// For who has changed a partition without a step.
    pub(crate) fn watch(&mut self, key: &Key) {
        if let Some(slot) = self.partitions.get(key) {
            slot.note_watch(key, &mut self.watched);
        }
    }

    /// Lets time pass; forgets idle partitions and those that moved long ago.
    pub(crate) fn sweep(&mut self, now: Duration, config: &Config) -> Vec<Effects> {
        let mut all = Vec::new();
        for key in std::mem::take(&mut self.watched) {
            let Some(slot) = self.partitions.get_mut(&key) else { continue };
            slot.backlogs.expire(now);
            let has_moved = slot.disowned.is_some_and(|since| now >= since + config.disowned_keep);
            all.push(self.step(&key, Input::Wake, now));
            if has_moved {
                all.push(self.close(&key, now));
            }
        }
        self.gone_workers.retain(|_, worker| now < worker.until);
        if now >= self.tidied + TIDY_INTERVAL {
            self.tidy(now, config);
        }
        all
    }

    fn tidy(&mut self, now: Duration, config: &Config) {
        self.tidied = now;
        self.partitions.retain(|key, slot| {
            debug_assert!(!slot.waits_for_time() || self.watched.contains(key), "{key:?} is not watched");
            slot.served.expire(now);
            // An idle one is not among the wakes: those have a task and a poller.
            !now.checked_sub(config.idle_unload).is_some_and(|since| slot.is_idle(since))
        });
    }
}
