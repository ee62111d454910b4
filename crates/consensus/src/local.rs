//! Replicas come to a node and go while it runs. Which one it has is written down before that
//! one answers anybody, and that it goes before anything of it is deleted: no crash makes a
//! replica of one that has forgotten something.
//!
//! ```text
//! nothing ── add ──▶ here ── delete ──▶ ending ── log and state deleted ──▶ gone
//!                     ▲                 (a crash: once more)                  │
//!                     └───────── add, of a later generation ◀─────────────────┘
//! ```

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use prost::Message;
use storage::{Batch, GroupId, Kv, Urgency, blocking, checkpoint_pair};

use crate::codec::proto::replica::State;
use crate::codec::{DecodeError, encode, proto};
use crate::handler::Incoming;
use crate::host::{Inner, Replica};
use crate::{ApplyObserver, Group, Host, HostError, Role, install, keys, log};

/// What a node has of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Local {
    Nothing,
    /// The replica of this generation.
    Replica(u32),
    /// The replica of this generation is to be deleted, and some of it may be left.
    Ending(u32),
    /// It had the replica of this generation, which is deleted.
    Former(u32),
}

type Ranges = Vec<(Vec<u8>, Vec<u8>)>;

impl Host {
    /// What this node has of the group, running or not.
    pub fn local(&self, group: GroupId) -> Result<Local, HostError> {
        let found = read(&*self.inner.kv, group).and_then(|record| match record {
            Some(record) => Ok(match record.state() {
                State::Here => Local::Replica(record.generation),
                State::Ending => Local::Ending(record.generation),
                State::Gone => Local::Former(record.generation),
            }),
            None => {
                let has_state = self.inner.kv.get(&keys::applied(group)).map_err(io::Error::other)?.is_some();
                let has_any = has_state || !log::Log::new(self.inner.wal.group(group), Arc::default(), 0).is_pristine();
                Ok(if has_any { Local::Replica(0) } else { Local::Nothing })
            }
        });
        found.map_err(|error| HostError::Start(group, error.to_string()))
    }

    /// Starts a replica that is empty, and has `generation` for ever. It waits for a leader that
    /// knows of it. Not for one that was here before: [`Host::start_group`] goes on with that.
    pub async fn add_replica(
        &self,
        group: GroupId,
        generation: u32,
        ranges: Ranges,
        observer: Option<ApplyObserver>,
    ) -> Result<Group, HostError> {
        let starting = self.inner.starting.lock().await;
        match self.local(group)? {
            Local::Nothing => {}
            Local::Ending(former) | Local::Former(former) if former < generation => {
                self.inner.delete(group, &ranges).await.map_err(|error| HostError::Delete(group, error.to_string()))?;
            }
            other => return Err(HostError::Start(group, format!("there is {other:?}, not room for {generation}"))),
        }
        let record = proto::Replica { generation, state: State::Here.into() };
        let written = blocking(|| self.inner.write_durably(group, &record));
        written.map_err(|error| HostError::Start(group, error.to_string()))?;
        drop(starting);
        self.start_group(group, Vec::new(), ranges, observer).await
    }

    /// Stops the replica on this node. All it has stays, and [`Host::start_group`] goes on with it.
    pub async fn stop_group(&self, group: GroupId) {
        let replica = self.inner.replicas().remove(&group);
        if let Some(replica) = replica {
            replica.end().await;
        }
    }

    /// Stops the replica on this node for ever and deletes its log and its state. Only for one
    /// that its group does not count on: what it acknowledged is gone.
    pub async fn delete_replica(&self, group: GroupId, ranges: Ranges) -> Result<(), HostError> {
        self.stop_group(group).await;
        let _starting = self.inner.starting.lock().await;
        if let Local::Replica(generation) = self.local(group)? {
            let record = proto::Replica { generation, state: State::Ending.into() };
            let written = blocking(|| self.inner.write_durably(group, &record));
            written.map_err(|error| HostError::Delete(group, error.to_string()))?;
        }
        self.inner.delete(group, &ranges).await.map_err(|error| HostError::Delete(group, error.to_string()))
    }
}

impl Inner {
    /// The generation to go on with.
    pub(crate) fn generation(&self, group: GroupId) -> Result<u32, io::Error> {
        match read(&*self.kv, group)? {
            Some(record) if record.state() != State::Here => {
                Err(io::Error::other(format!("the replica {} of this node was deleted", record.generation)))
            }
            record => Ok(record.map_or(0, |record| record.generation)),
        }
    }

    fn write_durably(&self, group: GroupId, record: &proto::Replica) -> Result<(), io::Error> {
        write(&*self.kv, group, record)?;
        checkpoint_pair(&self.wal, &*self.kv, Urgency::Awaited).map_err(io::Error::other)
    }

    /// Deletes everything of a replica that is ending. The log goes first: a state without a
    /// log is what a node has that begins.
    async fn delete(&self, group: GroupId, ranges: &Ranges) -> Result<(), io::Error> {
        let Some(record) = read(&*self.kv, group)?.filter(|record| record.state() == State::Ending) else {
            return Ok(());
        };
        log::delete(&self.wal, group).await?;
        let ranges: Vec<(Bytes, Bytes)> =
            ranges.iter().map(|(start, end)| (start.clone().into(), end.clone().into())).collect();
        blocking(|| {
            install::erase(&*self.kv, group, &ranges)?;
            write(&*self.kv, group, &proto::Replica { state: State::Gone.into(), ..record })
        })
    }
}

impl Replica {
    pub(crate) fn log(&self) -> &log::Log {
        &self.group.shared.log
    }

    /// Resolves when the replica answers nothing and writes nothing any more.
    async fn end(self) {
        self.dismissed.store(true, Ordering::SeqCst);
        self.stop_raft().await;
        self.ended.cancelled().await;
        *Arc::clone(&self.receiver.incoming).lock_owned().await = Incoming::closed();
        self.log().close();
    }

    /// Its state machine may still apply what it was handed.
    pub(crate) async fn stop_raft(&self) {
        self.log().naps.end();
        let mut role = self.group.role();
        if let Err(error) = self.group.shared.raft.shutdown().await {
            tracing::error!(%error, "a Raft core did not end well");
        }
        // An error says that nobody tells the role any more, which is an end as well.
        role.wait_for(|role| *role == Role::Stopped).await.ok();
    }
}

fn read(kv: &dyn Kv, group: GroupId) -> Result<Option<proto::Replica>, io::Error> {
    let stored = kv.get(&keys::replica(group)).map_err(io::Error::other)?;
    Ok(stored.map(proto::Replica::decode).transpose().map_err(DecodeError::from)?)
}

fn write(kv: &dyn Kv, group: GroupId, record: &proto::Replica) -> Result<(), io::Error> {
    let mut batch = Batch::default();
    batch.put(keys::replica(group), encode(record));
    kv.write(batch).map_err(io::Error::other)
}
