//! Readers that wait for the history of a run to grow. Who waits for the end is given the answer with its commit; any
//! other that is woken asks again.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::cache::EventBatch;
use super::history::last_event_page;
use crate::run::RunKey;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Awaited {
    AnyEvent,
    /// As every client does that wants the result.
    End,
}

/// What a commit brings a run.
pub(super) enum Come {
    Events,
    /// The last of these closes it.
    End(EventBatch),
    Removal,
}

/// Ordered, so that they are woken in one order when a term ends. Dropping the sender has a reader ask again.
#[derive(Default)]
pub(super) struct Readers(BTreeMap<RunKey, Vec<(Awaited, oneshot::Sender<Bytes>)>>);

impl Readers {
    /// `None` when `max` runs have readers, or this one has so many.
    pub(super) fn add(&mut self, run: &RunKey, awaited: Awaited, max: usize) -> Option<oneshot::Receiver<Bytes>> {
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

    /// Wakes those who wait for what is committed now, and says whether the end was told to anybody. That needs no proof
    /// of leadership: they came before it was decided, so that its commit is one.
    pub(super) fn wake(&mut self, run: &RunKey, come: &Come) -> bool {
        if matches!(come, Come::Events) {
            let Some(readers) = self.0.get_mut(run) else { return false };
            readers.retain(|(awaited, _)| *awaited == Awaited::End);
            if !readers.is_empty() {
                return false;
            }
        }
        let (Some(mut readers), Come::End(batch)) = (self.0.remove(run), come) else { return false };
        readers.retain(|(awaited, _)| *awaited == Awaited::End);
        let Some(page) = readers.first().and_then(|_| last_event_page(batch)) else { return false };
        // They may have given up.
        readers.into_iter().for_each(|(_, reader)| drop(reader.send(page.clone())));
        true
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use temporalio_protos::temporal::api::history::v1::HistoryEvent;
    use temporalio_protos::temporal::api::workflowservice::v1::GetWorkflowExecutionHistoryResponse;
    use tokio::sync::oneshot::error::TryRecvError::{Closed, Empty};

    use super::*;
    use crate::run::WorkflowKey;
    use crate::wire;

    #[test]
    fn who_waits_for_the_end_sleeps_through_all_before() {
        let (mut readers, run) = (Readers::default(), WorkflowKey::new("ns", "w").run("r"));
        let [mut any, mut end] =
            [Awaited::AnyEvent, Awaited::End].map(|awaited| readers.add(&run, awaited, 2).unwrap());
        assert!(readers.add(&run, Awaited::End, 2).is_none());
        assert!(!readers.wake(&run, &Come::Events));
        assert_eq!((any.try_recv(), end.try_recv()), (Err(Closed), Err(Empty)));
        let mut any = readers.add(&run, Awaited::AnyEvent, 2).unwrap();
        let events = [7, 8, 9].map(|event_id| HistoryEvent { event_id, ..HistoryEvent::default() });
        let batch = EventBatch { first: 7, next: 10, bytes: wire::encode_history(events.iter()), seq: 1 };
        assert!(readers.wake(&run, &Come::End(batch)));
        assert_eq!(any.try_recv(), Err(Closed));
        let page = GetWorkflowExecutionHistoryResponse::decode(end.try_recv().unwrap()).unwrap();
        assert_eq!((&page.history.unwrap().events[..], &page.next_page_token[..]), (&events[2..], &[][..]));
        assert!(readers.0.is_empty());
    }

    #[test]
    fn readers_of_a_run_that_is_removed_ask_again() {
        let (mut readers, run) = (Readers::default(), WorkflowKey::new("ns", "w").run("r"));
        let mut end = readers.add(&run, Awaited::End, 1).unwrap();
        assert!(!readers.wake(&run, &Come::Removal));
        assert_eq!(end.try_recv(), Err(Closed));
        assert!(readers.0.is_empty());
    }
}
