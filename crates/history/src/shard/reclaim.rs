//! Removes what is left of namespaces that were deleted.
//!
//! ```text
//! deleted ─▶ each shard removes its executions, found by their VISIBLE rows, a bounded number at a time
//!              └─▶ the shard of the namespace's own cell asks all others ─▶ all are done ─▶ the record goes, too
//! ```
//! From the moment that a shard's leader knows of the deletion, it lets nothing new begin there. What has begun before
//! may not be in the rows yet, and runs have successors: so the rows are read until a scan has nothing to remove.
//!
//! Once the record is gone nobody looks again, and the next leader may not have heard of the deletion. So a shard writes down
//! what it has answered.

use std::collections::BTreeMap;
use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{HistoryRequest, HistoryResponse, IsReclaimed};
use base::{Cell, cell_of};
use cluster::{Namespace, Namespaces, Router};
use execution::{batch, schedule};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use temporalio_protos::temporal::api::enums::v1::NamespaceState;
use tokio::time::{Instant, sleep};

use super::input::Answer;
use super::leader::{Fault, Leader, Stop};
use super::requests::Caller;
use crate::run::{Kind, RunKey};
use crate::table::reclaimed::{self, Reclaimed};
use crate::table::scan::CellScan;
use crate::table::visible;

/// Before the other shards are asked again.
const RETRY: Duration = Duration::from_secs(10);
/// For all of them together.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What came of a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Left {
    Nothing,
    /// A quarantined execution, which waits for the next leader.
    Something,
}

/// One scan for the executions of a namespace.
struct Pass {
    id: String,
    /// It begins when this proposal is applied.
    after_seq: u64,
    scan: CellScan,
    left: Left,
    has_removed: bool,
}

/// The namespace, and whether its record is gone.
pub(super) type Removal = (String, Result<(), Error>);

#[derive(Default)]
pub(super) struct Reclaim {
    /// Namespaces whose executions were looked for.
    done: BTreeMap<String, Left>,
    current: Option<Pass>,
    is_idle: bool,
    /// Read when it is first needed.
    answered: Option<Reclaimed>,
    /// Of records.
    pub(super) removals: FuturesUnordered<BoxFuture<'static, Removal>>,
}

impl Reclaim {
    /// Namespaces changed: look again.
    pub(super) fn wake(&mut self) {
        self.is_idle = false;
    }
}

impl Leader {
    /// One slice of the work. Says whether there may be more.
    pub(super) fn reclaim(&mut self) -> Result<bool, Stop> {
        if self.reclaim.is_idle || self.building.deletions >= self.context.config.deletions_per_batch_max {
            return Ok(!self.reclaim.is_idle);
        }
        if self.reclaim.current.is_none() {
            let deleted = self.context.namespaces.deleted();
            self.reclaim.done.retain(|id, _| deleted.contains(id));
            let Some(id) = deleted.into_iter().find(|id| !self.reclaim.done.contains_key(id)) else {
                self.reclaim.is_idle = true;
                return Ok(false);
            };
            let (after_seq, scan) = (self.written_seq(), CellScan::new(self.context.cells));
            self.reclaim.current = Some(Pass { id, after_seq, scan, left: Left::Nothing, has_removed: false });
        }
        let may_read = self.store_has(self.reclaim.current.as_ref().map_or(0, |pass| pass.after_seq));
        let Some(mut pass) = self.reclaim.current.take_if(|_| may_read) else { return Ok(false) };
        let rows = pass.scan.slice(&*self.context.kv, |cell: Cell| visible::range(cell, &pass.id))?;
        let bytes_before = self.building.bytes;
        self.begin();
        for (used, (key, _)) in rows.into_iter().enumerate() {
            if self.building.deletions >= self.context.config.deletions_per_batch_max {
                pass.scan.give_back(key, used);
                break;
            }
            let Some(run) = visible::decode(&key) else { return Err(Stop::Corrupt("a key of the VISIBLE table")) };
            match self.remove_run(&run) {
                Ok(()) => {}
                Err(Fault::Stop(stop)) => return Err(stop),
                Err(Fault::Caller(error)) => {
                    tracing::warn!(?run, %error, "a run of a deleted namespace stays");
                    pass.left = Left::Something;
                }
            }
        }
        pass.has_removed |= self.building.bytes > bytes_before;
        if !pass.scan.is_done() {
            self.reclaim.current = Some(pass);
        } else if !pass.has_removed {
            if self.context.cells.contains(cell_of(&pass.id, "")) {
                self.remove_record(pass.id.clone(), Duration::ZERO);
            }
            self.reclaim.done.insert(pass.id, pass.left);
        }
        Ok(true)
    }

    /// Nothing begins in a namespace that is being removed, or of which this node has not heard yet.
    pub(super) fn check_namespace(&mut self, caller: &Caller) -> Result<(), Fault> {
        let found = self.context.namespaces.by_id(&caller.namespace_id).ok_or(Error::NotLeader { hint: None })?;
        if found.state == NamespaceState::Deleted || self.answered()?.has(&caller.namespace_id) {
            return Err(Error::NamespaceNotFound(caller.namespace.clone()).into());
        }
        Ok(())
    }

    fn answered(&mut self) -> Result<&mut Reclaimed, Fault> {
        match &mut self.reclaim.answered {
            Some(answered) => Ok(answered),
            unread => {
                let value = self.context.kv.get(&reclaimed::key(self.context.cells))?.unwrap_or_default();
                let damaged = Fault::Stop(Stop::Corrupt("the row of the RECLAIMED table"));
                Ok(unread.insert(Reclaimed::decode(&value).ok_or(damaged)?))
            }
        }
    }

    /// Answered when the removal is committed.
    pub(super) fn is_reclaimed(&mut self, caller: &Caller) -> Result<Answer, Fault> {
        if self.reclaim.done.get(&caller.namespace_id) != Some(&Left::Nothing) {
            return Err(Error::FailedPrecondition("something is left of the namespace".to_owned()).into());
        }
        let answered = self.answered()?;
        if !answered.has(&caller.namespace_id) {
            answered.add(&caller.namespace_id);
            let value = answered.encode();
            self.building.put(reclaimed::key(self.context.cells), value);
        }
        self.depends = self.next_seq;
        Ok(Answer::Response(HistoryResponse::default()))
    }

    pub(super) fn on_removal(&mut self, (id, result): Removal) {
        match result {
            Ok(()) => tracing::info!(id, "nothing is left of a deleted namespace"),
            Err(error) => {
                tracing::debug!(id, %error, "the record of a deleted namespace stays for now");
                self.remove_record(id, RETRY);
            }
        }
    }

    fn remove_record(&mut self, id: String, pause: Duration) {
        let Some(namespace) = self.context.namespaces.by_id(&id) else { return };
        let wanted = namespace.remove_time.map_or(Duration::ZERO, |time| time.since(self.context.clock.now()));
        let (router, namespaces) = (self.context.router.clone(), self.context.namespaces.clone());
        self.reclaim.removals.push(Box::pin(async move {
            sleep(pause.max(wanted)).await;
            let result = remove(&router, &namespaces, &namespace).await;
            (id, result)
        }));
    }

    /// Its wake-up finds nothing and goes, too.
    fn remove_run(&mut self, run: &RunKey) -> Result<(), Fault> {
        match run.kind() {
            Kind::Schedule => return self.remove_kind::<schedule::State>(&run.workflow, schedule::Command::Delete),
            Kind::Batch => return self.remove_kind::<batch::State>(&run.workflow, batch::Command::Delete),
            Kind::Workflow => {}
        }
        if !self.load(run)? {
            return Ok(());
        }
        self.delete_run(run)
    }
}

/// Once every shard says that it has nothing of it.
async fn remove(router: &Router, namespaces: &Namespaces, namespace: &Namespace) -> Result<(), Error> {
    let deadline = Instant::now() + TIMEOUT;
    for (_, cells) in router.shards() {
        let request = HistoryRequest {
            namespace_id: namespace.id.as_str().to_owned(),
            namespace: namespace.name.clone(),
            cell: cells.start.into(),
            request: Some(Request::IsReclaimed(IsReclaimed {})),
            ..HistoryRequest::default()
        };
        router.history(Box::new(request), deadline).await?;
    }
    namespaces.remove(namespace.id.as_str(), deadline).await
}
