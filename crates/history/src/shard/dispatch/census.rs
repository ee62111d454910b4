//! How many tasks wait in the PENDING rows only, and since when.
//!
//! Counting them as they go there, come back and end is not enough: nobody tells of one that is paused meanwhile, or of the age of the rest.
//! But the search goes round the rows anyway. So they are counted apart, those that it has passed in this round and
//! those ahead of it; what is still ahead at the end of a whole round is not there any more. A fetch is no part of any round.

use std::mem;
use std::sync::Arc;

use base::{Cell, PriorityLevel, Timestamp};

use super::task::{QueueKey, Waiting};
use crate::shard::waiting::Round;

/// Some tasks of one queue and priority.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Count {
    pub(super) tasks: u64,
    /// None of them was scheduled earlier.
    pub(super) oldest: Option<Timestamp>,
}

impl Count {
    pub(super) fn and(self, other: Self) -> Self {
        Self { tasks: self.tasks + other.tasks, oldest: self.oldest.into_iter().chain(other.oldest).min() }
    }
}

#[derive(Default)]
struct Sides {
    passed: Count,
    ahead: Count,
}

impl Sides {
    fn get(&mut self, is_passed: bool) -> &mut Count {
        if is_passed { &mut self.passed } else { &mut self.ahead }
    }
}

#[derive(Default)]
pub(super) struct Census {
    /// Most have tasks of one priority, and there may be very many. Its order is never seen.
    queues: foldhash::HashMap<Arc<QueueKey>, Vec<(PriorityLevel, Sides)>>,
    /// Where the search has last found a task in this round. All of that cell counts as passed.
    reached: Option<Cell>,
}

impl Census {
    /// The task is left to the rows. Of more than `queues_max` queues it is not counted.
    pub(super) fn add(&mut self, queue: &Arc<QueueKey>, task: &Waiting, queues_max: usize) {
        if self.queues.len() >= queues_max && !self.queues.contains_key(queue) {
            return;
        }
        let all = self.queues.entry(Arc::clone(queue)).or_insert_with(|| Vec::with_capacity(1));
        let index = all.iter().position(|(priority, _)| *priority == task.priority()).unwrap_or_else(|| {
            all.push((task.priority(), Sides::default()));
            all.len() - 1
        });
        let side = all[index].1.get(Some(task.cell()) <= self.reached);
        *side = side.and(Count { tasks: 1, oldest: Some(task.scheduled_time) });
    }

    /// A round has come to a task that is in the rows only. Says whether it was counted.
    pub(super) fn find(&mut self, queue: &Arc<QueueKey>, task: &Waiting) -> bool {
        self.reached = Some(task.cell());
        self.subtract_on(queue, task, false)
    }

    /// The same for one that is fetched or has ended. It may be before the round or behind it.
    pub(super) fn subtract(&mut self, queue: &Arc<QueueKey>, task: &Waiting) -> bool {
        self.subtract_on(queue, task, Some(task.cell()) <= self.reached)
    }

    fn subtract_on(&mut self, queue: &Arc<QueueKey>, task: &Waiting, is_passed: bool) -> bool {
        let mut all = self.queues.get_mut(queue).into_iter().flatten();
        let Some((_, sides)) = all.find(|(priority, _)| *priority == task.priority()) else { return false };
        let before = mem::take(sides.get(is_passed));
        if before.tasks > 1 {
            *sides.get(is_passed) = Count { tasks: before.tasks - 1, ..before };
        }
        before.tasks > 0
    }

    /// All are ahead of the search again.
    pub(super) fn end(&mut self, round: Round) {
        self.reached = None;
        self.queues.retain(|_, priorities| {
            priorities.retain_mut(|(_, sides)| {
                let Sides { passed, ahead } = mem::take(sides);
                sides.ahead = if round == Round::Whole { passed } else { passed.and(ahead) };
                sides.ahead.tasks > 0
            });
            !priorities.is_empty()
        });
    }

    /// The others are known to have no tasks there.
    pub(super) fn retain(&mut self, may_have_some: impl Fn(&QueueKey) -> bool) {
        self.queues.retain(|queue, _| may_have_some(queue));
    }

    /// It is known to have no tasks there.
    pub(super) fn remove(&mut self, queue: &QueueKey) {
        self.queues.remove(queue);
    }

    pub(super) fn shrink(&mut self) {
        self.queues.shrink_to_fit();
    }

    /// Of all queues; it looks at each.
    pub(super) fn all(&self) -> u64 {
        self.queues.values().flatten().map(|(_, sides)| sides.passed.tasks + sides.ahead.tasks).sum()
    }

    /// Of all priorities.
    pub(super) fn tasks(&self, queue: &QueueKey) -> u64 {
        self.of(queue).map(|(_, count)| count.tasks).sum()
    }

    pub(super) fn of(&self, queue: &QueueKey) -> impl Iterator<Item = (PriorityLevel, Count)> {
        let priorities = self.queues.get(queue).into_iter().flatten();
        priorities.map(|(priority, sides)| (*priority, sides.passed.and(sides.ahead)))
    }
}
