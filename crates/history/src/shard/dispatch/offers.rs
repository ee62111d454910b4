//! What a shard says to matching, and when. Tasks that only wait cost no message, in however many queues.
//!
//! ```text
//! offers ──all accepted──▶ offers on
//!    ├──held────▶ waits for a demand; *reports* if its backlog changes meanwhile
//!    └──failed──▶ offers again with the next reports
//! ```
//! Each answer names the shard's *lease* at that node. One queue of each lease asks now and then; if it has changed, all of
//! them report. A partition that was loaded anew has lost what it had accepted. See `docs/rfd/0029-demands.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::Error;
use api::internal::matching_request::Request;
use api::internal::matching_response::Response;
use api::internal::{DemandTasks, MatchingRequest, MatchingResponse, OfferTasks, OfferTasksResponse};
use base::Reached;
use tokio::time::Instant;

use super::queue::{Pause, Queue};
use super::{Dispatch, QueueKey, Stage};
use crate::shard::{Context, count};

/// For so many queues a table keeps its room.
const PLACES_MIN: usize = 64;

/// What came of an offer.
pub(in crate::shard) struct Offered {
    queue: Arc<QueueKey>,
    result: Result<MatchingResponse, Error>,
}

impl Dispatch {
    /// Makes the offers that are possible now.
    pub(in crate::shard) fn pump(&mut self, context: &Context) {
        let (config, now) = (&context.config, Instant::now());
        self.begun = 0;
        while let Some(key) = self.ready.pop() {
            self.attend(key, now, context);
        }
        if self.next_check.is_none_or(|at| now >= at) {
            self.next_check = Some(now + config.lease_check);
            self.check_leases(now, context);
            self.shrink();
        }
        if self.next_reports.take_if(|at| now >= *at).is_some() {
            for key in self.listed.drain(..config.reports_max.min(self.listed.len())).collect::<Vec<_>>() {
                self.report(key, now, context);
            }
        }
        if !self.listed.is_empty() {
            self.next_reports.get_or_insert(now + config.report_interval);
        }
    }

    pub(in crate::shard) fn next_retry(&self) -> Option<Instant> {
        self.next_reports.into_iter().chain(self.next_check.filter(|_| !self.queues.is_empty())).min()
    }

    /// Tables that once had very many queues give their memory back.
    fn shrink(&mut self) {
        if self.queues.capacity() > PLACES_MIN + 8 * self.queues.len() {
            self.queues.shrink_to_fit();
            self.ready.shrink_to_fit();
            self.wanting.shrink_to_fit();
            self.census.shrink();
        }
    }

    /// Something has happened to the queue.
    fn attend(&mut self, key: Arc<QueueKey>, now: Instant, context: &Context) {
        // The answer brings it here again.
        let Some(queue) = self.queues.get(&key).filter(|queue| queue.offered.is_none()) else { return };
        let in_rows = || self.census.tasks(&key);
        if queue.pause.is_none() && !(queue.waiting.is_empty() && queue.withdrawn.is_empty()) {
            self.send(key, now, context);
        } else if queue.is_idle() {
            self.queues.swap_remove(&key);
        } else if queue.pause == Some(Pause::Failed) || queue.has_news(in_rows()) {
            self.list(key);
        }
    }

    fn list(&mut self, key: Arc<QueueKey>) {
        if self.queues.get_mut(&key).is_some_and(Queue::list) {
            self.listed.push_back(key);
        }
    }

    fn list_all(&mut self, is_among: impl Fn(&Queue) -> bool) {
        for (key, queue) in self.queues.iter_mut().filter(|(_, queue)| is_among(queue)) {
            queue.lease = 0;
            if queue.list() {
                self.listed.push_back(Arc::clone(key));
            }
        }
    }

    /// A round has found out how old those are that have not ended. Their number is no news.
    pub(super) fn report_ages(&mut self) {
        for (key, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.may_be_younger) {
            // Some may have ended behind the search.
            queue.may_be_younger = self.review.is_some();
            if queue.list() {
                self.listed.push_back(Arc::clone(key));
            }
        }
    }

    fn report(&mut self, key: Arc<QueueKey>, now: Instant, context: &Context) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        if queue.offered.is_some() {
            // That may have gone to the last owner.
            return self.listed.push_back(key);
        }
        queue.is_listed = false;
        queue.pause = queue.pause.filter(|pause| *pause == Pause::Held);
        self.send(key, now, context);
    }

    /// One queue asks for all that have the same lease. Each that has tasks out without one asks for itself.
    fn check_leases(&mut self, now: Instant, context: &Context) {
        let mut asked = BTreeSet::new();
        let relying = self.queues.iter().filter(|(_, queue)| queue.relies_on_lease() && queue.offered.is_none());
        let asking =
            relying.filter(|(_, queue)| if queue.lease == 0 { queue.out > 0 } else { asked.insert(queue.lease) });
        for (key, lease) in asking.map(|(key, queue)| (Arc::clone(key), queue.lease)).collect::<Vec<_>>() {
            if lease == 0 { self.list(key) } else { self.send(key, now, context) }
        }
    }

    /// Tells all that there is to tell, with as many tasks as are worth offering.
    fn send(&mut self, key: Arc<QueueKey>, now: Instant, context: &Context) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let tasks_max = queue.worth_offering().min(context.config.offer_tasks_max);
        let (places, tasks): (Vec<_>, Vec<_>) =
            queue.waiting.iter().take(tasks_max).map(|(place, task)| (*place, task.reference())).unzip();
        let backlog = queue.backlog(&places, self.census.of(&key));
        let waiting = places.len() as u64 + backlog.iter().map(|told| told.count).sum::<u64>();
        let namespace = context.namespaces.by_id(key.namespace_id.as_str());
        if namespace.is_none() && waiting > 0 {
            // This node has not heard of it yet, or it is gone; a worker could not poll it.
            queue.pause = Some(Pause::Failed);
            return self.list(key);
        }
        let offer = OfferTasks {
            tasks,
            shard_id: context.shard.0,
            backlog,
            added: queue.take_added(),
            withdrawn: std::mem::take(&mut queue.withdrawn),
            tenure: self.tenure,
            cell: context.cells.start.into(),
            was_held: queue.pause == Some(Pause::Held),
        };
        (queue.offered, queue.told) = (Some(places), waiting);
        let request = Box::new(MatchingRequest {
            namespace_id: key.namespace_id.as_str().to_owned(),
            namespace: namespace.map(|namespace| namespace.name.clone()).unwrap_or_default(),
            partition: Some(key.partition()),
            request: Some(Request::Offer(offer)),
            ..MatchingRequest::default()
        });
        let (router, deadline) = (context.router.clone(), now + context.config.offer_timeout);
        self.offers.push(Box::pin(async move {
            let result = router.matching(request, deadline).await;
            Offered { queue: key, result }
        }));
    }

    pub(in crate::shard) fn on_offered(&mut self, Offered { queue: key, result }: Offered) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let lease = queue.lease;
        match result {
            Ok(MatchingResponse { response: Some(Response::Offer(answer)) }) => self.on_answer(&key, answer),
            other => {
                tracing::debug!(queue = key.task_queue, error = ?other.err(), "offer of tasks failed, it is made again");
                (queue.offered, queue.lease, queue.pause) = (None, 0, Some(Pause::Failed));
            }
        }
        if lease != 0 && self.queues[&key].lease != lease {
            Reached::LeaseChanged.note();
            self.list_all(|queue| queue.lease == lease);
        }
        self.ready.insert(key);
    }

    fn on_answer(&mut self, key: &Arc<QueueKey>, answer: OfferTasksResponse) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        let sent = queue.offered.take().unwrap_or_default();
        let accepted = usize::try_from(answer.accepted).unwrap_or(usize::MAX).min(sent.len());
        metrics::TASK_REQUESTS.add([count::task_name(key.kind), count::TRANSFER], accepted as u64);
        if queue.out > 0 && queue.generation != answer.generation {
            tracing::debug!(queue = key.task_queue, tasks = queue.out, "the partition has lost its tasks");
            self.losses.report(key, self.last_accepted);
        }
        (queue.generation, queue.lease) = (answer.generation, answer.lease);
        queue.told -= accepted as u64;
        for place in &sent[..accepted] {
            // One that is being started already is not there any more.
            let Some(task) = queue.remove(place) else { continue };
            self.waiting -= 1;
            if let Some(standing) = self.outstanding.get_mut(&task.key) {
                self.last_accepted += 1;
                standing.stage = Stage::Accepted(self.last_accepted);
                queue.out += 1;
            }
        }
        if !std::mem::take(&mut queue.is_demanded) {
            // Its credit says nothing of tasks with a priority of their own.
            queue.room = Some((answer.credit as usize).max(2 * accepted));
            let is_refused = accepted < sent.len();
            queue.pause = answer.is_held.then_some(Pause::Held).or(is_refused.then_some(Pause::Failed));
        }
        self.wanting.extend(queue.wants_more().then(|| Arc::clone(key)));
    }

    pub(in crate::shard) fn on_demands(&mut self, request: DemandTasks) -> Result<(), Error> {
        if request.tenure != self.tenure {
            return Err(Error::FailedPrecondition("tasks are demanded of an earlier leader".to_owned()));
        }
        for demand in request.demands {
            let room = demand.room as usize;
            let key = Arc::new(QueueKey::demanded(demand));
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            Reached::TasksDemanded.note();
            (queue.pause, queue.room, queue.is_demanded) = (None, Some(room), queue.offered.is_some());
            self.wanting.extend(queue.wants_more().then(|| Arc::clone(&key)));
            self.ready.insert(key);
        }
        Ok(())
    }

    /// Partitions may have new owners. Their answers tell whether they lost what was accepted before.
    pub(in crate::shard) fn owners_changed(&mut self) {
        self.list_all(|_| true);
        self.next_reports = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use api::internal::demand_tasks::Demand;
    use base::PriorityLevel;

    use super::super::queue::Cut;
    use super::super::tests::{push, start, task, waiting};
    use super::*;

    /// The partition takes so many of those that wait.
    fn accept(dispatch: &mut Dispatch, accepted: u32, generation: u64) {
        let (key, queue) = dispatch.queues.first_mut().unwrap();
        (queue.offered, queue.told) = (Some(queue.waiting.keys().copied().collect()), queue.waiting.len() as u64);
        let key = Arc::clone(key);
        dispatch.on_answer(&key, OfferTasksResponse { accepted, generation, ..OfferTasksResponse::default() });
    }

    #[test]
    fn only_what_was_lost_and_is_still_wanted_is_recalled() {
        let mut dispatch = Dispatch::new(1);
        push(&mut dispatch, "q", 0..6);
        accept(&mut dispatch, 5, 1);
        accept(&mut dispatch, 1, 2);
        assert_eq!(dispatch.lost_runs().count(), 1);
        push(&mut dispatch, "q", 6..7);
        // The last owner hands one out, and a search comes by another.
        start(&mut dispatch, "q", 0);
        push(&mut dispatch, "q", 2..3);
        assert_eq!(waiting(&dispatch, "q"), [6]);
        dispatch.recall(&[0, 1, 2, 4, 5].map(|number| task("q", number).1), 16);
        assert_eq!(waiting(&dispatch, "q"), [1, 2, 4, 6]);
        assert_eq!((dispatch.outstanding.len(), dispatch.queues[0].out, dispatch.lost_runs().count()), (5, 1, 0));
    }

    #[test]
    fn a_recalled_task_goes_first_in_a_queue_that_is_cut_unless_that_is_dormant() {
        for (kept, expected, in_rows) in [(2, &[0, 1, 2, 3][..], 2), (0, &[], 6)] {
            let mut dispatch = Dispatch::new(1);
            push(&mut dispatch, "q", 0..4);
            accept(&mut dispatch, 2, 1);
            dispatch.queues[0].pause = Some(Pause::Held);
            dispatch.make_room(2 * kept + 1);
            dispatch.queues[0].cut.get_or_insert(Cut { kept, priority: PriorityLevel::of(0) });
            push(&mut dispatch, "q", 4..6);
            accept(&mut dispatch, 0, 2);
            assert_eq!(dispatch.lost_runs().count(), 1);
            dispatch.recall(&[0, 1].map(|number| task("q", number).1), 16);
            assert_eq!((&waiting(&dispatch, "q")[..], dispatch.census.all()), (expected, in_rows));
        }
    }

    #[test]
    fn a_demand_that_has_overtaken_the_answer_counts() {
        let (mut dispatch, demand) = (Dispatch::new(7), Demand { room: 5, ..Demand::default() });
        let key = Arc::new(QueueKey::demanded(demand.clone()));
        dispatch.queues.entry(Arc::clone(&key)).or_default().offered = Some(Vec::new());
        assert!(dispatch.on_demands(DemandTasks { tenure: 6, demands: vec![demand.clone()] }).is_err());
        dispatch.on_demands(DemandTasks { tenure: 7, demands: vec![demand] }).unwrap();
        let worth_offering = [(); 2].map(|()| {
            dispatch.on_answer(&key, OfferTasksResponse { is_held: true, ..OfferTasksResponse::default() });
            dispatch.queues[&key].worth_offering()
        });
        assert_eq!(worth_offering, [5, 0]);
    }
}
