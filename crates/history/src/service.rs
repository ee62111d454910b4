//! The shards of a node as one service: finds the shard of a request, asks its loop, and
//! does the waiting that no loop should do (long polls, queries).

mod query;
mod update;

use std::future::Future;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{HistoryRequest, HistoryResponse};
use async_trait::async_trait;
use base::{Cell, CellRange, Clock, Entropy, Reached};
use cluster::{HistoryService, Hosted, Namespaces, Place, Router, bind};
use consensus::{Allowance, Claim, Group};
use prost::Message as _;
use storage::Kv;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::query::ResultRoom;
use crate::answers::{self, AnswerRoom};
use crate::shard::{self, Answer, Ask, Attempt, Budget, Context, Gates, Input, Link, NamespaceLimits};
use crate::{Config, ConfigError, error};

/// How long a request waits for a leader that is about to be ready, before the router asks
/// elsewhere.
const LEADER_WAIT: Duration = Duration::from_millis(200);
/// A long poll ends this long before its caller would give up.
const LONG_POLL_MARGIN: Duration = Duration::from_secs(1);

/// All shards of which this node has a copy, as they come and go.
pub struct Service {
    hosted: Hosted,
    common: Common,
    /// They are here, and do not run yet.
    new: Vec<(Arc<Context>, watch::Sender<Link>, CancellationToken)>,
    /// Ends all shards.
    stop: CancellationToken,
    handle: Handle,
}

/// What the shards of a node share.
struct Common {
    config: Config,
    budget: Arc<Budget>,
    gates: Arc<Gates>,
    limits: Arc<NamespaceLimits>,
    answers: AnswerRoom,
    tasks: AnswerRoom,
    kv: Arc<dyn Kv>,
    router: Router,
    namespaces: Namespaces,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

struct Shard {
    cells: CellRange,
    group: Group,
    link: watch::Receiver<Link>,
    stop: CancellationToken,
}

struct Inner {
    /// By their first cell.
    shards: RwLock<Vec<Shard>>,
    allowance: Arc<Allowance>,
    answers: AnswerRoom,
    results: ResultRoom,
    config: Config,
    router: Router,
    namespaces: Namespaces,
}

/// Asks the shards. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    inner: Arc<Inner>,
}

impl Service {
    pub fn new(
        config: Config,
        hosted: Hosted,
        kv: Arc<dyn Kv>,
        router: Router,
        namespaces: Namespaces,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let (budget, gates) = (Budget::new(&config), Arc::new(Gates::new(&config)));
        let config = config.per_shard(hosted.shards_of_cluster());
        let half = config.answers_bytes_max.div_ceil(2);
        let [answers, tasks] = [config.answers_bytes_max, half].map(AnswerRoom::new);
        let inner = Inner {
            shards: RwLock::default(),
            allowance: Allowance::of_log(config.allowance_bytes),
            answers: answers.clone(),
            results: ResultRoom::new(half),
            config: config.clone(),
            router: router.clone(),
            namespaces: namespaces.clone(),
        };
        let limits = Arc::new(NamespaceLimits::new(config.limits.clone()));
        let common = Common { config, budget, gates, limits, answers, tasks, kv, router, namespaces, clock, entropy };
        let (stop, handle) = (CancellationToken::new(), Handle { inner: Arc::new(inner) });
        let mut service = Self { hosted, common, new: Vec::new(), stop, handle };
        service.follow();
        Ok(service)
    }

    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Runs every shard until `shutdown`. A panic outside of a decision is a defect that
    /// the node must not outlive, so it goes on to whoever runs the service.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let mut shards = JoinSet::new();
        while !shutdown.is_cancelled() {
            for (context, link, stop) in self.new.drain(..) {
                shards.spawn(shard::run(context, link, stop));
            }
            tokio::select! {
                biased;
                () = shutdown.cancelled() => {}
                Some(ended) = shards.join_next() => pass_panic(ended),
                () = self.hosted.changed() => self.follow(),
            }
        }
        self.stop.cancel();
        while let Some(ended) = shards.join_next().await {
            pass_panic(ended);
        }
    }

    /// Takes up the shards that came, and ends those that went.
    fn follow(&mut self) {
        let hosted = self.hosted.shards();
        let mut shards = self.handle.inner.shards.write().expect("no panic while held");
        shards.retain(|shard| {
            let is_here = hosted.iter().any(|(_, _, group)| group.is(&shard.group));
            if !is_here {
                shard.stop.cancel();
            }
            is_here
        });
        for (shard, cells, group) in hosted {
            if shards.iter().any(|known| known.group.is(&group)) {
                continue;
            }
            let Common { config, budget, gates, limits, answers, tasks, kv, router, namespaces, clock, entropy } =
                &self.common;
            let context = Context {
                shard,
                cells,
                group: group.clone(),
                config: config.clone(),
                budget: Arc::clone(budget),
                gates: Arc::clone(gates),
                limits: Arc::clone(limits),
                answers: answers.clone(),
                tasks: tasks.clone(),
                kv: Arc::clone(kv),
                router: router.clone(),
                namespaces: namespaces.clone(),
                clock: Arc::clone(clock),
                entropy: Arc::clone(entropy),
            };
            let (sender, link) = watch::channel(Link::Waiting);
            let stop = self.stop.child_token();
            self.new.push((Arc::new(context), sender, stop.clone()));
            shards.push(Shard { cells, group, link, stop });
        }
        shards.sort_by_key(|shard| shard.cells.start);
    }
}

fn pass_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        std::panic::resume_unwind(error.into_panic());
    }
}

#[async_trait]
impl HistoryService for Handle {
    async fn call(&self, request: Box<HistoryRequest>, deadline: Instant) -> Result<HistoryResponse, Error> {
        let is_repeatable = cluster::is_repeatable(&request);
        // The future of every call would have room for the largest kind, were these not boxed.
        let answer = match &request.request {
            Some(Request::GetHistory(_)) => self.read_history(request, deadline).await,
            Some(Request::Reset(_) | Request::ResetTo(_)) => Box::pin(self.reset(&request, deadline)).await,
            Some(Request::Query(_)) => Box::pin(self.query(request, deadline)).await,
            Some(Request::Update(_) | Request::PollUpdate(_) | Request::UpdateWithStart(_)) => {
                Box::pin(self.update(request, deadline)).await
            }
            Some(read) if shard::waits_for_room(read) => self.read(&request, deadline).await.and_then(response),
            _ => match self.ask(request, Attempt::First, deadline).await {
                Ok(Answer::WaitToBegin(claim, request)) => Box::pin(self.begin_in_turn(claim, request, deadline)).await,
                answer => answer.and_then(response),
            },
        };
        if is_repeatable { answer.map_err(error::ask_the_next_leader) } else { answer }
    }
}

impl Handle {
    /// Puts the request before the loop of its shard.
    async fn ask(&self, request: Box<HistoryRequest>, attempt: Attempt, deadline: Instant) -> Result<Answer, Error> {
        let cell = u16::try_from(request.cell).ok().and_then(Cell::new);
        let cell = cell.ok_or_else(|| Error::Internal("a request without a valid cell".into()))?;
        let inputs = match self.shard(cell, |shard| shard.link.borrow().clone())? {
            Link::Leading(inputs) => inputs,
            Link::Elsewhere(hint) => return Err(Error::NotLeader { hint }),
            Link::Waiting => Box::pin(until_leading(self.shard(cell, |shard| shard.link.clone())?, deadline)).await?,
        };
        // A shard keeps its order: were a large request to wait in there, all small ones would wait behind it.
        let copies = || self.shard(cell, |shard| shard.group.copies()).unwrap_or(1);
        let claim = self.inner.allowance.claim(request.encoded_len(), copies);
        if let Some(claim) = claim.as_ref().filter(|claim| !claim.is_granted()) {
            Reached::RequestInLine.note();
            Box::pin(within(deadline, claim.decided())).await?;
        }
        let (reply, answer) = oneshot::channel();
        // A large one would keep its claim meanwhile, and others from theirs.
        let ask = Ask { request, attempt, may_linger: claim.is_none() };
        match inputs.try_send(Input { ask, reply }) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => return Err(error::shard_busy()),
            Err(TrySendError::Closed(_)) => return Err(Error::NotLeader { hint: None }),
        }
        within(deadline, answer).await?.unwrap_or_else(|_| Err(error::outcome_unknown()))
    }

    /// The same for a read, whose answer may have to wait for room.
    async fn read(&self, request: &HistoryRequest, deadline: Instant) -> Result<Answer, Error> {
        let ask = |attempt| self.ask(Box::new(request.clone()), attempt, deadline);
        let answer = ask(Attempt::First).await?;
        let Answer::WaitForRoom(claim) = answer else { return Ok(answer) };
        Reached::ReaderInLine.note();
        Box::pin(async {
            within(deadline, claim.decided()).await?;
            Ok(answers::holding(ask(Attempt::WithRoom).await?, claim))
        })
        .await
    }

    /// A quarter of the time is left for the rest: a task that begins at the last moment would reach nobody.
    async fn begin_in_turn(
        &self,
        claim: Claim,
        request: Box<HistoryRequest>,
        deadline: Instant,
    ) -> Result<HistoryResponse, Error> {
        Reached::TaskInLine.note();
        metrics::TASKS_IN_LINE.add([], 1);
        within(deadline - deadline.saturating_duration_since(Instant::now()) / 4, claim.decided()).await?;
        response(answers::holding(self.ask(request, Attempt::WithRoom, deadline).await?, claim))
    }

    async fn reset(&self, request: &HistoryRequest, deadline: Instant) -> Result<HistoryResponse, Error> {
        loop {
            let answer = self.ask(Box::new(request.clone()), Attempt::First, deadline).await?;
            let Answer::WaitForReset(mut chore) = answer else { return response(answer) };
            metrics::RESETS_IN_LINE.add([], 1);
            _ = within(deadline, chore.changed()).await?;
        }
    }

    fn shard<T>(&self, cell: Cell, look: impl FnOnce(&Shard) -> T) -> Result<T, Error> {
        let shards = self.inner.shards.read().expect("no panic while held");
        let index = shards.partition_point(|shard| shard.cells.start <= cell.index());
        let shard = index.checked_sub(1).map(|index| &shards[index]).filter(|shard| shard.cells.contains(cell));
        shard.map(look).ok_or(Error::NotLeader { hint: None })
    }

    /// How long a reader waits, as operators of the namespace want it.
    fn long_poll(&self, namespace: &str) -> Duration {
        let place = Place { namespace, ..Place::default() };
        let set = self.inner.namespaces.dynamic().duration("history.longPollExpirationInterval", &place);
        set.unwrap_or(self.inner.config.history_long_poll)
    }

    /// Asks again each time something happened, until there is an answer or the time for
    /// an empty one has come.
    async fn read_history(
        &self,
        mut request: Box<HistoryRequest>,
        deadline: Instant,
    ) -> Result<HistoryResponse, Error> {
        let now = Instant::now();
        let margin = (deadline - now).checked_sub(LONG_POLL_MARGIN).map_or(deadline, |left| now + left);
        let patience = if request.at_once { Duration::ZERO } else { self.long_poll(&request.namespace) };
        let give_up = margin.min(now + patience);
        loop {
            let answer = self.read(&request, deadline).await?;
            let Answer::WaitForEvents { run, next_event_id, wake } = answer else { return response(answer) };
            let body = match timeout_at(give_up, wake).await {
                Ok(Ok(page)) => page,
                Ok(Err(_)) => {
                    bind::to_run(&mut request, run.run_id.as_str());
                    continue;
                }
                Err(_) => shard::empty_page(&run, next_event_id),
            };
            return Ok(HistoryResponse { body, ..HistoryResponse::default() });
        }
    }
}

async fn until_leading(mut link: watch::Receiver<Link>, deadline: Instant) -> Result<mpsc::Sender<Input>, Error> {
    let patience = deadline.min(Instant::now() + LEADER_WAIT);
    loop {
        let now = link.borrow_and_update().clone();
        match now {
            Link::Leading(inputs) => return Ok(inputs),
            Link::Elsewhere(hint) => return Err(Error::NotLeader { hint }),
            Link::Waiting => {}
        }
        if !matches!(timeout_at(patience, link.changed()).await, Ok(Ok(()))) {
            return Err(Error::NotLeader { hint: None });
        }
    }
}

fn response(answer: Answer) -> Result<HistoryResponse, Error> {
    match answer {
        Answer::Response(response) => Ok(response),
        Answer::WaitForEvents { .. }
        | Answer::WaitForRoom(_)
        | Answer::WaitToBegin(..)
        | Answer::WaitForReset(_)
        | Answer::Update(_)
        | Answer::QueryBuffered { .. }
        | Answer::QueryNow(_) => Err(Error::Internal("an answer of the wrong kind".into())),
    }
}

async fn within<T>(deadline: Instant, future: impl Future<Output = T>) -> Result<T, Error> {
    timeout_at(deadline, future).await.map_err(|_| Error::DeadlineExceeded)
}
