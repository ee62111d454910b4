//! Readers that wait for the history of a run to grow. One that is woken asks again.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use crate::run::RunKey;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Awaited {
    AnyEvent,
    /// As every client does that wants the result.
    End,
}

/// Ordered, so that they are woken in one order when a term ends. Dropping the sender wakes a reader.
#[derive(Default)]
pub(super) struct Readers(BTreeMap<RunKey, Vec<(Awaited, oneshot::Sender<()>)>>);

impl Readers {
    /// `None` when `max` runs have readers, or this one has so many.
    pub(super) fn add(&mut self, run: &RunKey, awaited: Awaited, max: usize) -> Option<oneshot::Receiver<()>> {
        if self.0.len() >= max && !self.0.contains_key(run) {
            self.0.retain(|_, readers| readers.iter().any(|(_, reader)| !reader.is_closed()));
            if self.0.len() >= max {
                return None;
            }
        }
        let readers = self.0.entry(run.clone()).or_default();
        readers.retain(|(_, reader)| !reader.is_closed());
        if readers.len() >= max {
            return None;
        }
        let (wake_up, wake) = oneshot::channel();
        readers.push((awaited, wake_up));
        Some(wake)
    }

    /// Wakes those who wait for what is committed now. The end is an event, too.
    pub(super) fn wake(&mut self, run: &RunKey, come: Awaited) {
        let Some(readers) = self.0.get_mut(run) else { return };
        readers.retain(|(awaited, _)| (*awaited, come) == (Awaited::End, Awaited::AnyEvent));
        if readers.is_empty() {
            self.0.remove(run);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError::{Closed, Empty};

    use super::*;
    use crate::run::WorkflowKey;

    #[test]
    fn who_waits_for_the_end_sleeps_through_all_before() {
        let (mut readers, run) = (Readers::default(), WorkflowKey::new("ns", "w").run("r"));
        let [mut any, mut end] =
            [Awaited::AnyEvent, Awaited::End].map(|awaited| readers.add(&run, awaited, 2).unwrap());
        assert!(readers.add(&run, Awaited::End, 2).is_none());
        readers.wake(&run, Awaited::AnyEvent);
        assert_eq!((any.try_recv(), end.try_recv()), (Err(Closed), Err(Empty)));
        let mut any = readers.add(&run, Awaited::AnyEvent, 2).unwrap();
        readers.wake(&run, Awaited::End);
        assert_eq!((any.try_recv(), end.try_recv()), (Err(Closed), Err(Closed)));
        assert!(readers.0.is_empty());
    }
}
