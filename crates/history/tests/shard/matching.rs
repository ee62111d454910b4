//! A matching service that keeps what it is offered until a test asks for it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use api::Error;
use api::internal::demand_tasks::Demand;
use api::internal::matching_request::Request;
use api::internal::matching_response::Response;
use api::internal::{
    DemandTasks, DispatchQueryResponse, HistoryRequest, MatchingRequest, MatchingResponse, OfferTasks,
    OfferTasksResponse, PartitionKey, ShardBacklog, TaskKind, TaskRef, history_request,
};
use async_trait::async_trait;
use cluster::{FusedTask, MatchingService, Poll, Reservation, Router};
use prost::Message;
use temporalio_protos::temporal::api::workflowservice::v1::{
    PollWorkflowTaskQueueResponse, RespondQueryTaskCompletedRequest,
};
use tokio::sync::Notify;
use tokio::time::Instant;

type Querier =
    Box<dyn Fn(&PartitionKey, PollWorkflowTaskQueueResponse) -> Option<RespondQueryTaskCompletedRequest> + Send>;

#[derive(Default)]
pub(crate) struct FakeMatching {
    state: Mutex<State>,
    changed: Notify,
    demanded: Notify,
}

#[derive(Default)]
struct State {
    queues: BTreeMap<(String, i32), VecDeque<TaskRef>>,
    querier: Option<Querier>,
    reservations: VecDeque<Reservation>,
    taken_back: Vec<FusedTask>,
    /// Tasks that a queue takes before it refuses; none is no limit.
    window: Option<usize>,
    /// A queue for which there is none.
    exempt: String,
    offered: usize,
    refused: usize,
    /// With tasks or without.
    offers: usize,
    /// Those of them in which a shard said that it waits for a demand.
    offers_of_held: usize,
    /// It gives no leases and demands nothing, as before there were any.
    is_old: bool,
    /// What is sent to the shards that wait for room, by queue, kind and shard.
    held: BTreeMap<(String, i32, u32), HistoryRequest>,
    demands: VecDeque<HistoryRequest>,
    /// The shard whose task was accepted last.
    served: u32,
    /// How often everything was lost.
    losses: u64,
    /// Questions that get no answer, since the node is starting.
    deaf: usize,
    /// What the shards told of tasks that they keep back, by queue and shard: the last word counts.
    backlogs: BTreeMap<(String, u32), Vec<ShardBacklog>>,
    /// All that they told of new tasks, by priority.
    added: [u64; 5],
}

impl State {
    fn offer(&mut self, partition: PartitionKey, offer: OfferTasks) -> OfferTasksResponse {
        self.added.iter_mut().zip(&offer.added).for_each(|(all, added)| *all += added);
        let window = self.window.filter(|_| partition.task_queue != self.exempt);
        let queue = self.queues.entry((partition.task_queue.clone(), partition.kind)).or_default();
        let name = |task: &TaskRef| (task.run_id.clone(), task.scheduled_event_id, task.stamp);
        offer.withdrawn.iter().for_each(|withdrawn| queue.retain(|task| name(task) != name(withdrawn)));
        let room = window.unwrap_or(usize::MAX).saturating_sub(queue.len());
        let (accepted, refused) = offer.tasks.split_at(offer.tasks.len().min(room));
        queue.extend(accepted.iter().cloned());
        (self.offered, self.refused) = (self.offered + accepted.len(), self.refused + refused.len());
        self.offers += 1;
        self.offers_of_held += usize::from(offer.was_held);
        self.served = if accepted.is_empty() { self.served } else { offer.shard_id };
        let alone = |task: &TaskRef| ShardBacklog { priority_key: 0, count: 1, oldest: task.scheduled_time };
        let told: Vec<_> = refused.iter().map(alone).chain(offer.backlog).collect();
        let credit = u32::try_from(room - accepted.len()).unwrap_or(u32::MAX);
        let is_held = !self.is_old && credit == 0 && !told.is_empty();
        self.backlogs.insert((partition.task_queue.clone(), offer.shard_id), told);
        let PartitionKey { namespace_id, task_queue, kind, sticky, .. } = partition;
        let place = (task_queue.clone(), kind, offer.shard_id);
        self.held.remove(&place);
        if credit > 0 {
            self.make_room(&task_queue, kind);
        } else if is_held {
            let is_of_activities = kind == i32::from(TaskKind::Activity);
            let demands = vec![Demand { namespace_id, task_queue, is_of_activities, sticky, room: 1 }];
            let request = Some(history_request::Request::DemandTasks(DemandTasks { tenure: offer.tenure, demands }));
            self.held.insert(place, HistoryRequest { cell: offer.cell, request, ..HistoryRequest::default() });
        }
        let (accepted, generation) = (u32::try_from(accepted.len()).unwrap(), self.losses + 1);
        OfferTasksResponse { accepted, credit, generation, is_held, lease: if self.is_old { 0 } else { generation } }
    }

    /// All who wait for it may try, and take turns at being the first.
    fn make_room(&mut self, queue: &str, kind: i32) {
        let mut waiting: Vec<_> = self.held.extract_if(.., |place, _| place.0 == queue && place.1 == kind).collect();
        waiting.sort_by_key(|(place, _)| place.2 == self.served);
        self.demands.extend(waiting.into_iter().map(|(_, demand)| demand));
    }
}

impl FakeMatching {
    /// Never ends.
    pub(crate) async fn send_demands(&self, router: Router) {
        loop {
            let Some(demand) = self.state.lock().unwrap().demands.pop_front() else {
                self.demanded.notified().await;
                continue;
            };
            router.history(Box::new(demand), Instant::now() + Duration::from_secs(10)).await.unwrap();
        }
    }

    pub(crate) fn be_old(&self) {
        self.state.lock().unwrap().is_old = true;
    }

    pub(crate) fn offers(&self) -> usize {
        self.state.lock().unwrap().offers
    }

    /// The node that has the queues starts anew, and nobody notices.
    pub(crate) fn lose(&self) {
        let mut state = self.state.lock().unwrap();
        (state.queues, state.held, state.backlogs) = Default::default();
        state.losses += 1;
    }

    /// The next so many questions fail.
    pub(crate) fn be_deaf(&self, questions: usize) {
        self.state.lock().unwrap().deaf = questions;
    }

    /// How many workflow tasks wait here and, by their last word, in the shards.
    pub(crate) fn backlog(&self, queue: &str) -> u64 {
        let here =
            self.state.lock().unwrap().queues.get(&(queue.to_owned(), TaskKind::Workflow.into())).map(VecDeque::len);
        here.unwrap_or(0) as u64 + self.told(queue).iter().map(|told| told.count).sum::<u64>()
    }

    /// The last word of each shard, with what was refused then.
    pub(crate) fn told(&self, queue: &str) -> Vec<ShardBacklog> {
        let state = self.state.lock().unwrap();
        state.backlogs.iter().filter(|((name, _), _)| name == queue).flat_map(|(_, told)| told.clone()).collect()
    }

    pub(crate) fn added(&self) -> [u64; 5] {
        self.state.lock().unwrap().added
    }

    /// The oldest task of the queue, once there is one.
    pub(crate) async fn take(&self, queue: &str, kind: i32) -> TaskRef {
        loop {
            let changed = self.changed.notified();
            if let Some(task) = self.try_take(queue, kind) {
                return task;
            }
            changed.await;
        }
    }

    pub(crate) fn try_take(&self, queue: &str, kind: i32) -> Option<TaskRef> {
        let mut state = self.state.lock().unwrap();
        let task = state.queues.get_mut(&(queue.to_owned(), kind)).and_then(VecDeque::pop_front);
        state.make_room(queue, kind);
        self.demanded.notify_one();
        task
    }

    pub(crate) fn answer_queries(
        &self,
        querier: impl Fn(&PartitionKey, PollWorkflowTaskQueueResponse) -> Option<RespondQueryTaskCompletedRequest>
        + Send
        + 'static,
    ) {
        self.state.lock().unwrap().querier = Some(Box::new(querier));
    }

    pub(crate) fn park(&self, reservation: Reservation) {
        self.state.lock().unwrap().reservations.push_back(reservation);
    }

    /// Workflow tasks whose pollers have left.
    pub(crate) fn taken_back(&self) -> Vec<FusedTask> {
        std::mem::take(&mut self.state.lock().unwrap().taken_back)
    }

    pub(crate) fn limit(&self, window: usize) {
        self.state.lock().unwrap().window = Some(window);
    }

    pub(crate) fn exempt(&self, queue: &str) {
        self.state.lock().unwrap().exempt = queue.to_owned();
    }

    pub(crate) fn refused(&self) -> usize {
        self.state.lock().unwrap().refused
    }

    pub(crate) fn offers_of_held(&self) -> usize {
        self.state.lock().unwrap().offers_of_held
    }

    pub(crate) fn offered(&self) -> usize {
        self.state.lock().unwrap().offered
    }
}

#[async_trait]
impl MatchingService for FakeMatching {
    async fn call(&self, request: Box<MatchingRequest>, _deadline: Instant) -> Result<MatchingResponse, Error> {
        let partition = request.partition.expect("requests name their partition");
        let mut state = self.state.lock().unwrap();
        let response = match request.request.expect("requests ask something") {
            Request::Offer(offer) if offer.tasks.is_empty() && state.deaf > 0 => {
                state.deaf -= 1;
                return Err(Error::Unavailable("the node is starting".into()));
            }
            Request::Offer(offer) => {
                self.changed.notify_waiters();
                self.demanded.notify_one();
                Response::Offer(state.offer(partition, offer))
            }
            Request::DispatchQuery(query) => {
                let task = PollWorkflowTaskQueueResponse::decode(query.task).expect("a poll response");
                let answer = state.querier.as_ref().and_then(|querier| querier(&partition, task));
                Response::Query(Box::new(DispatchQueryResponse { no_poller: answer.is_none(), answer }))
            }
            other => panic!("history does not ask {other:?}"),
        };
        Ok(MatchingResponse { response: Some(response) })
    }

    fn reserve_poller(&self, partition: &PartitionKey) -> Option<Reservation> {
        let reservations = &mut self.state.lock().unwrap().reservations;
        let is_activity = partition.kind() == TaskKind::Activity;
        let first = reservations.iter().position(|parked| matches!(parked.poll, Poll::Activity(_)) == is_activity)?;
        reservations.remove(first)
    }

    fn take_back(&self, _partition: &PartitionKey, task: FusedTask) {
        self.state.lock().unwrap().taken_back.push(task);
    }
}
