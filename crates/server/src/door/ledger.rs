//! Who is connected: how many in all, how many from each address, and who has not said
//! yet what he wants, oldest first.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::task::AbortHandle;

use crate::handles::{Handle, Handles};

/// How many may be connected to a port, whether they still knock or were let in.
#[derive(Clone)]
pub(crate) struct Capacity {
    pub(crate) connections_max: usize,
    pub(crate) per_address_max: usize,
    pub(crate) handles: Handles,
}

pub(super) struct Ledger {
    capacity: Capacity,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    open: usize,
    addresses: BTreeMap<IpAddr, Address>,
    /// By id, which is by age.
    knocking: BTreeMap<u64, Knock>,
}

#[derive(Default)]
struct Address {
    open: usize,
    knocking: BTreeSet<u64>,
}

struct Knock {
    address: IpAddr,
    /// None until the task runs.
    task: Option<AbortHandle>,
}

impl Ledger {
    pub(super) fn new(capacity: Capacity) -> Arc<Self> {
        Arc::new(Self { capacity, state: Mutex::default() })
    }

    /// Counts a connection; it is uncounted with its ticket. Without room it takes the place of the one that was
    /// silent longest, whose task is returned and must be aborted. With room nobody gives way: in a crowd those who mean it are slow, too.
    pub(super) fn enter(self: &Arc<Self>, address: IpAddr) -> Result<(Ticket, Option<AbortHandle>), &'static str> {
        let mut state = self.lock();
        let oldest = state.knocking.keys().next();
        let gives_way = match state.addresses.get(&address) {
            Some(known) if known.open >= self.capacity.per_address_max => {
                Some(*known.knocking.first().ok_or("too many connections from this address")?)
            }
            _ if state.open >= self.capacity.connections_max => Some(*oldest.ok_or("too many connections")?),
            _ if self.capacity.handles.are_short() => {
                Some(*oldest.ok_or("too many connections for the limit of open files (`ulimit -Hn`)")?)
            }
            _ => None,
        };
        let gives_way = gives_way.and_then(|id| state.remove_knock(id)?.task);
        state.open += 1;
        state.last_id += 1;
        let id = state.last_id;
        state.knocking.insert(id, Knock { address, task: None });
        let known = state.addresses.entry(address).or_default();
        known.open += 1;
        known.knocking.insert(id);
        Ok((Ticket { ledger: Arc::clone(self), address, id, _handle: self.capacity.handles.take() }, gives_way))
    }

    /// Notes the task of somebody who knocks.
    pub(super) fn knocks(&self, id: u64, task: AbortHandle) {
        if let Some(knock) = self.lock().knocking.get_mut(&id) {
            knock.task = Some(task);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while held")
    }
}

impl State {
    fn remove_knock(&mut self, id: u64) -> Option<Knock> {
        let knock = self.knocking.remove(&id)?;
        if let Some(known) = self.addresses.get_mut(&knock.address) {
            known.knocking.remove(&id);
        }
        Some(knock)
    }
}

/// A place among the connections.
pub(super) struct Ticket {
    ledger: Arc<Ledger>,
    address: IpAddr,
    id: u64,
    _handle: Handle,
}

impl Ticket {
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Has said who he is. Returns whether the place is still his.
    pub(super) fn let_in(&self) -> bool {
        self.ledger.lock().remove_knock(self.id).is_some()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.ledger.lock();
        state.remove_knock(self.id);
        state.open -= 1;
        if let Some(known) = state.addresses.get_mut(&self.address) {
            known.open -= 1;
            if known.open == 0 {
                state.addresses.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handles::Shares;

    fn ledger(connections_max: usize, per_address_max: usize, handles: &Handles) -> Arc<Ledger> {
        Ledger::new(Capacity { connections_max, per_address_max, handles: handles.clone() })
    }

    /// Also the id of its task, and of the one that gives way to it.
    fn knock(ledger: &Arc<Ledger>, last: u8) -> Result<(Ticket, [Option<tokio::task::Id>; 2]), &'static str> {
        let (ticket, gives_way) = ledger.enter(IpAddr::from([10, 0, 0, last]))?;
        let task = tokio::task::JoinSet::new().spawn(async {});
        let ids = [Some(task.id()), gives_way.map(|task| task.id())];
        ledger.knocks(ticket.id(), task);
        Ok((ticket, ids))
    }

    fn guest(ledger: &Arc<Ledger>, last: u8) -> Result<Ticket, &'static str> {
        knock(ledger, last).map(|(ticket, _)| ticket).inspect(|ticket| assert!(ticket.let_in()))
    }

    #[tokio::test]
    async fn connections_are_counted_in_all_and_per_address() {
        let ledger = ledger(3, 2, &Shares::of(1000).clients);
        let (first, _second) = (guest(&ledger, 1).unwrap(), guest(&ledger, 1).unwrap());
        assert_eq!(guest(&ledger, 1).err(), Some("too many connections from this address"));
        let _third = guest(&ledger, 2).unwrap();
        assert_eq!(guest(&ledger, 3).err(), Some("too many connections"));
        drop(first);
        let _again = guest(&ledger, 1).unwrap();
        assert_eq!(ledger.lock().addresses.len(), 2);
    }

    #[tokio::test]
    async fn the_one_that_was_silent_longest_gives_way_when_there_is_no_room() {
        let ledger = ledger(3, 2, &Shares::of(1000).clients);
        let [(oldest, of_oldest), (older, of_older), (_old, of_old)] =
            [2, 1, 1].map(|last| knock(&ledger, last).unwrap());
        assert_eq!([of_oldest[1], of_older[1], of_old[1]], [None; 3]);
        let (_same_address, ids) = knock(&ledger, 1).unwrap();
        assert_eq!(ids[1], of_older[0], "its own oldest goes, not that of another");
        assert!(!older.let_in(), "it speaks too late");
        drop(older);
        let (_other_address, ids) = knock(&ledger, 3).unwrap();
        assert_eq!(ids[1], of_oldest[0]);
        drop(oldest);
        assert_eq!(ledger.lock().knocking.len(), 3);
    }

    #[tokio::test]
    async fn ports_share_the_handles_and_clients_leave_some_to_the_others() {
        let Shares { clients, others } = Shares::of(1024);
        let [grpc, http, peer] = [&clients, &clients, &others].map(|handles| ledger(9999, 9999, handles));
        let fill = |ledger| std::iter::from_fn(|| guest(ledger, 1).ok()).collect::<Vec<_>>();
        let mut crowd = fill(&grpc);
        assert!(guest(&http, 1).err().unwrap().contains("open files"));
        assert_eq!([crowd.len(), fill(&peer).len()], [672, 96]);
        crowd.pop();
        assert_eq!(fill(&http).len(), 1);
    }
}
