//! Tasks that a partition had accepted and has no more.
//!
//! The shard knows which they are, but not whether they are still wanted. So their runs are *recalled*, one after the other, and
//! no other row is read for that. Meanwhile they stay outstanding: a search that comes by leaves them alone. See `docs/rfd/0057-recalls.md`.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use base::Reached;
use execution::workflow::Task;
use foldhash::fast::RandomState;
use indexmap::IndexMap;

use super::queue::Queue;
use super::task::{TaskKey, Waiting};
use super::{Dispatch, QueueKey, Stage};
use crate::run::RunKey;

#[derive(Default)]
pub(super) struct Losses {
    /// Of each queue, all that was accepted up to that number. They are looked for together, among all outstanding tasks.
    reported: BTreeMap<Arc<QueueKey>, u64>,
    /// In the order in which their tasks were accepted.
    runs: VecDeque<(RunKey, Vec<TaskKey>)>,
}

impl Losses {
    pub(super) fn report(&mut self, queue: &Arc<QueueKey>, last_accepted: u64) {
        self.reported.insert(Arc::clone(queue), last_accepted);
    }
}

impl Dispatch {
    /// Those that are to be recalled, in that order. More may follow when they are.
    pub(in crate::shard) fn lost_runs(&mut self) -> impl Iterator<Item = &RunKey> {
        if self.losses.runs.is_empty() && !self.losses.reported.is_empty() {
            self.losses.runs = self.mark_lost();
        }
        self.losses.runs.iter().map(|(run, _)| run)
    }

    fn mark_lost(&mut self) -> VecDeque<(RunKey, Vec<TaskKey>)> {
        let (reported, mut lost) = (mem::take(&mut self.losses.reported), Vec::new());
        for (key, standing) in &mut self.outstanding {
            if let Stage::Accepted(number) = standing.stage
                && reported.get(&standing.queue).is_some_and(|last| number <= *last)
            {
                standing.stage = Stage::Lost(number);
                self.queues[&standing.queue].out -= 1;
                lost.push((number, key.clone()));
            }
        }
        // Some may be idle now.
        self.ready.extend(reported.into_keys());
        lost.sort_unstable_by_key(|(number, _)| *number);
        let mut runs = IndexMap::<RunKey, Vec<TaskKey>, RandomState>::default();
        for (_, key) in lost {
            runs.entry(key.run.clone()).or_default().push(key);
        }
        runs.into_iter().collect()
    }

    /// The first of the lost runs waits for these tasks. One that is handed out twice is refused when it starts.
    pub(in crate::shard) fn recall(&mut self, tasks: &[Task], tasks_max: usize) {
        let Some((run, keys)) = self.losses.runs.pop_front() else { return };
        for task in tasks {
            let task = &*self.deserted.divert(&run, task);
            let waiting = Waiting::of(&run, task);
            let Some(number) = self.forget_if_lost(&waiting.key) else { continue };
            Reached::TaskRecalled.note();
            let queue = self.key_of(&run, task);
            // A dormant queue has given its places to others.
            if self.waiting < tasks_max && !self.queues.get(&queue).is_some_and(Queue::is_dormant) {
                self.put(&queue, number, waiting);
            } else {
                self.take(&queue, waiting, tasks_max);
            }
            self.ready.insert(queue);
        }
        // Those were paused or replaced.
        for key in &keys {
            self.forget_if_lost(key);
        }
        if self.losses.runs.is_empty() {
            self.losses.runs = VecDeque::new();
        }
    }

    /// Says as which one it was accepted.
    fn forget_if_lost(&mut self, key: &TaskKey) -> Option<u64> {
        let Stage::Lost(number) = self.outstanding.get(key)?.stage else { return None };
        self.outstanding.remove(key);
        Some(number)
    }
}
