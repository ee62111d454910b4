//! Who is alive, as this node sees it, and what others watch of that. Hints only: nothing
//! here decides what is true. How it is found out: [`Gossip`].

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use api::internal::{Gossip as Message, Rumour};
use base::{Entropy, NodeId};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::gossip::Gossip;
use crate::room::Said;

/// The nodes, this one included, ordered by id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct View {
    /// Those that this node can reach.
    pub(crate) live: Vec<NodeId>,
    /// Where task-queue partitions and leaders go: not about to leave, not out of room, and
    /// reached by all. The same on each node, once the news has gone round.
    pub(crate) eligible: Vec<NodeId>,
    /// Differs when a node is another process than before: that one has forgotten its pollers.
    pub(crate) processes: Vec<u64>,
}

/// The gossip behind a lock, and what others watch of it.
#[derive(Debug)]
pub(crate) struct Liveness {
    gossip: Mutex<Gossip>,
    view: watch::Sender<Arc<View>>,
    version: watch::Sender<u64>,
    /// Changes with each word of a node that is short of room, and no partition moves for it.
    shortage: watch::Sender<Said>,
    has_mail: Notify,
}

impl Liveness {
    /// `start` and `incarnation` are those of the hello.
    pub(crate) fn new(this: NodeId, start: u64, incarnation: u64) -> Arc<Self> {
        let gossip = Gossip::new(this, start, incarnation);
        let view = watch::Sender::new(Arc::new(gossip.view()));
        let (version, shortage) = (watch::Sender::new(0), watch::Sender::new(None));
        Arc::new(Self { gossip: Mutex::new(gossip), view, version, shortage, has_mail: Notify::new() })
    }

    /// The nodes that there are now, this one left out.
    pub(crate) fn follow(&self, nodes: &BTreeSet<NodeId>) {
        self.change(|gossip| gossip.follow(nodes));
    }

    /// Asks whose turn it is. Returns who died since the last time.
    pub(crate) fn tick(&self, entropy: &dyn Entropy) -> Vec<NodeId> {
        self.change(|gossip| gossip.tick(Instant::now(), entropy))
    }

    pub(crate) fn hear(&self, from: NodeId, message: Message) {
        self.change(|gossip| gossip.hear(from, message, Instant::now()));
    }

    /// A peer of protocol version 2 says that it lives.
    pub(crate) fn beat(&self, node: NodeId, said: Rumour) {
        self.change(|gossip| gossip.beat(node, said, Instant::now()));
    }

    pub(crate) fn connected(&self, node: NodeId) {
        self.change(|gossip| gossip.connected(node, Instant::now()));
    }

    pub(crate) fn disconnected(&self, node: NodeId) {
        self.change(|gossip| gossip.disconnected(node, Instant::now()));
    }

    /// `at` is when the last byte arrived.
    pub(crate) fn heard(&self, node: NodeId, at: Instant) {
        self.lock().heard(node, at);
    }

    /// Since when the node owes this one an answer.
    pub(crate) fn asked(&self, node: NodeId) -> Option<Instant> {
        self.lock().asked(node)
    }

    /// What is to be sent. See [`Self::has_mail`].
    pub(crate) fn take_outbox(&self) -> Vec<(NodeId, Message)> {
        self.lock().take_outbox()
    }

    /// Ready when there may be something to send.
    pub(crate) async fn has_mail(&self) {
        self.has_mail.notified().await;
    }

    /// What this node has to say of its disk.
    pub(crate) fn report_disk(&self, shortage: Said) {
        let shortage = shortage.map(|shortage| shortage.encode());
        self.change(|gossip| gossip.say(Instant::now(), |own| own.shortage = shortage));
    }

    /// What this node said last.
    pub(crate) fn own_shortage(&self) -> Said {
        self.lock().own_shortage()
    }

    /// What keeps a majority from taking new work.
    pub(crate) fn cluster_shortage(&self) -> Said {
        self.shortage.borrow().clone()
    }

    pub(crate) fn report_stall(&self, is_stalled: bool) {
        self.change(|gossip| gossip.say(Instant::now(), |own| own.stalled = is_stalled));
    }

    /// See [`Gossip::sound`].
    pub(crate) fn sound(&self) -> Vec<NodeId> {
        self.lock().sound()
    }

    /// Whether this node is about to leave.
    pub(crate) fn drain(&self, draining: bool) {
        self.change(|gossip| gossip.say(Instant::now(), |own| own.draining = draining));
    }

    /// What this node says of itself.
    pub(crate) fn own(&self) -> Rumour {
        self.lock().own().clone()
    }

    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// Counts the changes of the view.
    pub(crate) fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Gossip> {
        self.gossip.lock().expect("no panic while held")
    }

    fn change<T>(&self, change: impl FnOnce(&mut Gossip) -> T) -> T {
        let mut gossip = self.lock();
        let result = change(&mut gossip);
        if gossip.has_mail() {
            self.has_mail.notify_one();
        }
        self.shortage.send_if_modified(|shortage| {
            let now = gossip.cluster_shortage();
            let is_new = *shortage != now;
            *shortage = now;
            is_new
        });
        // Published under the lock, or an older view could overwrite a newer one.
        let view = gossip.view();
        if **self.view.borrow() != view {
            self.view.send_replace(Arc::new(view));
            self.version.send_modify(|version| *version += 1);
        }
        result
    }
}
