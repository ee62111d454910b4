//! Defects that the simulator plants in the server, to prove that it would find them: each is of a
//! class that has bitten systems like this one. They are all named here, and each is done at the one
//! place where a careless change could have done it.
//!
//! The switch is one for the whole process and can only be set by code; no configuration reaches
//! it. A release has no switch: there [`Planted::is_on`] is the constant `false`, and the compiler
//! leaves the defects out.

use std::sync::atomic::{AtomicU8, Ordering};

/// Which defect is planted: its place in [`Planted::ALL`], counted from 1. 0: none.
static PLANTED: AtomicU8 = AtomicU8::new(0);

macro_rules! defects {
    ($($(#[doc = $about:literal])+ $name:ident,)+) => {
        /// A defect that can be planted.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Planted {
            $($(#[doc = $about])+ $name,)+
        }

        impl Planted {
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

defects! {
    /// The planner of copies does not know zones: one failure may take a majority.
    OneZone,
    /// A node that gets a copy again gets the replica id that was there before.
    ReuseReplicaId,
    /// The log is purged up to what is applied, which is not durable yet.
    PurgeEarly,
    /// A leader answers when the entry is in its own log.
    AckBeforeQuorum,
    /// The log says that it has synced, and has not.
    SkipFsync,
    /// The log says that it has synced, and only then does.
    AckBeforeSync,
    /// An entry is applied whatever state it was evaluated on.
    ForgetFence,
    /// A leader of a new term goes on with what it evaluated in an old one.
    KeepOldCache,
    /// A vote is not written down: the node may give another one in the same term.
    ForgetVote,
    /// A node votes right after its start, though it may have acknowledged a leader just before.
    VoteTooSoon,
    /// Who was the leader once answers readers without a proof that it still is.
    TrustStaleLease,
    /// How far the log is applied is written before what was applied.
    AppliedAheadOfData,
    /// A copy of the state lacks its end.
    SnapshotWithoutTail,
    /// A node that comes back with an empty disk is taken for the one it was.
    WelcomeWiped,
    /// A shard answers before what it decided is committed.
    AnswerBeforeCommit,
    /// Readers are shown what is decided and not committed.
    ReadUncommitted,
    /// The next leader does not know which requests were carried out.
    ForgetRequests,
    /// The next leader does not know which run of a workflow is the current one.
    ForgetCurrentRun,
    /// The next leader knows no timers but its own.
    ForgetTimers,
    /// The next leader does not offer the tasks that nobody has taken.
    ForgetTasks,
    /// What a run still had to do at another one is forgotten with the leader.
    DropErrand,
    /// What was done at another run and not answered is done once more.
    DoubleErrand,
    /// A timer's end is rounded down.
    RoundTimerDown,
    /// A task that a worker has is given to the next one, too.
    HandOutTwice,
    /// A task that came back from its sticky queue and had no room in the normal one is offered there again.
    ForgetDeserted,
    /// A run that is removed takes along which one is current, even if that is another.
    RemoveCurrent,
    /// A run that is removed without having been read leaves its history behind.
    LeaveHistory,
    /// A leader asks its copy of group 0 whether a run is to be archived, however old that is.
    TrustOldWishes,
    /// Who was the leader once answers for lists.
    ListUnproved,
    /// A run goes though the archive has failed to take it.
    RemoveUnarchived,
    /// A query does not wait for the workflow task that is to come.
    QueryAhead,
    /// A schedule takes a patch that is sent again for a new one.
    PatchTwice,
    /// A schedule takes an update of what it was before another one.
    IgnoreConflictToken,
    /// A schedule does not know that a workflow of its own is running.
    OverlapActions,
    /// A run cannot tell that a batch job has signalled it before.
    JobSignalsTwice,
    /// A page of a list begins with the execution with which the one before has ended.
    ListEdgeTwice,
    /// Who waits for events is not shown all that have come between two of its requests.
    SkipEventsMeanwhile,
    /// Who reads a history from its end is not shown the event between two pages.
    SkipEventBackwards,
    /// The front of a file lies behind the first wake-up that lives.
    FrontTooFar,
    /// A long reset that has come to the end of its base does not look there again.
    ResetMissesLatecomers,
    /// The run that a reset makes does not know the request ids of the signals that it gets from others.
    ResetForgetsSignals,
}

impl Planted {
    /// Plants the defect in this process, for good.
    ///
    /// # Panics
    /// In a release, which has no defects to plant.
    pub fn plant(self) {
        if !cfg!(debug_assertions) {
            panic!("defects are planted in debug builds only");
        }
        PLANTED.store(self as u8 + 1, Ordering::Relaxed);
    }

    /// Whether this very defect is planted.
    #[inline]
    #[must_use]
    pub fn is_on(self) -> bool {
        cfg!(debug_assertions) && PLANTED.load(Ordering::Relaxed) == self as u8 + 1
    }

    /// Whether any defect is planted: checks of the server's own would find it too early.
    #[inline]
    #[must_use]
    pub fn any() -> bool {
        cfg!(debug_assertions) && PLANTED.load(Ordering::Relaxed) != 0
    }
}
