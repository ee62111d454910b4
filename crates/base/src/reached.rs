//! Rare and interesting moments of a server. A simulation that never gets there proves nothing of
//! them, so it counts how many of its runs did; see [`Reached`].
//!
//! A release notes nothing: there [`Reached::note`] is empty.

use std::sync::atomic::{AtomicU64, Ordering};

/// One bit for each of [`Reached::ALL`], for the whole process.
static REACHED: AtomicU64 = AtomicU64::new(0);
const _: () = assert!(Reached::ALL.len() <= u64::BITS as usize);

macro_rules! moments {
    ($($(#[doc = $about:literal])+ $name:ident,)+) => {
        /// A moment that a good simulation gets to sometimes.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Reached {
            $($(#[doc = $about])+ $name,)+
        }

        impl Reached {
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

moments! {
    /// A leader lost its term while proposals were in flight.
    TermEndedInFlight,
    /// Raft refused a proposal for a moment, and took it later.
    ProposalWaited,
    /// An entry was skipped, since it was evaluated on another state.
    EntryFenced,
    /// A follower had entries that no majority had, and dropped them.
    LogTruncated,
    /// The log ended in a write that a power cut had torn.
    WriteTorn,
    /// A start has read the outline of a file instead of its index.
    OutlineRead,
    /// A scan has passed over the deleted rows at the beginning of a timeline without reading them.
    FrontUsed,
    /// What was stored is not what was written, and is refused.
    DecayFound,
    /// A node that had just started was asked for a vote, and gave none.
    VoteHeldBack,
    /// A leader could not prove to a reader that it still was one.
    ReadRefused,
    /// A group slept while its leader died.
    LeaderDiedAsleep,
    /// Leadership was handed over on purpose.
    LeaderMoved,
    /// A leader that no quorum answered gave up its term.
    LeaderGaveUp,
    /// A copy of the state was installed in the place of the log.
    SnapshotInstalled,
    /// The same for a replica that had just come to its node.
    SnapshotOfMove,
    /// A copy of the state went on where it was before its stream broke.
    SnapshotResumed,
    /// A node started while a change of its group was half done.
    StartedInJointMembership,
    /// A copy was on its way to a node that died or had to leave.
    MoveGivenUp,
    /// Features were switched on in a cluster that had served without them.
    UpgradeFinalized,
    /// A follower took no entries for want of room.
    FollowerWithoutRoom,
    /// A request came again that had been carried out.
    RequestRepeated,
    /// A run that was read without its receipts was asked for one.
    ReceiptLookedUp,
    /// A row of a run was looked up because its core names it.
    InventoryFollowed,
    /// A row of a run was made whole with a part of its history.
    ExcerptRead,
    /// Such a row was stored whole, since little else of its batch was wanted.
    RemnantStored,
    /// A wake-up that had come too early waited for a proposal to go with.
    WakeUpPutOff,
    /// What one run wanted of another one was asked for again, though it was done.
    ErrandRepeated,
    /// A worker completed a task that an earlier leader had handed out.
    TaskAdopted,
    /// A worker that had a workflow task was silent for too long.
    TaskTimedOut,
    /// Committed entries waited for room in the store.
    StoreWithoutRoom,
    /// A node whose disk was stalled left its work to the others.
    StoodAside,
    /// A large proposal waited for those of other groups.
    ProposalHeld,
    /// A large request waited outside of its shard.
    RequestInLine,
    /// A reader waited for room for its large answer.
    ReaderInLine,
    /// A poll waited for room for its large task.
    TaskInLine,
    /// Rows of a long reset were written before it was decided.
    ResetWentAhead,
    /// Some of those were behind its fork.
    ReappliedWentAhead,
    /// A long reset left the last room of the store to others.
    ResetLeftRoom,
    /// The answer to a start of a schedule waited for others, to be recorded with them.
    AnswerGathered,
    /// A large errand found no room, and was made again later.
    ErrandWaitedForRoom,
    /// A large errand left the last room of the store to others.
    ErrandLeftRoom,
    /// A large result found no room, and its query was asked once more.
    QueryRepeated,
    /// A node counted its answer until the one that had asked let go of it.
    AnswerKept,
    /// A shard left requests that it had taken for a later turn.
    RequestsPutOff,
    /// A shard that was held got a demand for its tasks.
    TasksDemanded,
    /// The rows of a short queue were read from its own cells.
    TasksFetched,
    /// A queue took its tasks from rows that were being read for another reason.
    GuestInvited,
    /// A task was found in the rows whose sticky queue nobody polls.
    TaskDiverted,
    /// A shard found out that matching might have forgotten it.
    LeaseChanged,
    /// A task that a partition had lost was still wanted.
    TaskRecalled,
    /// Committed entries waited for more, to be applied with them.
    ApplyPutOff,
    /// The log left a gap between two syncs.
    SyncPutOff,
    /// A leader lost its term while starts lingered.
    TermEndedLingering,
    /// A node stopped because a sync of its state had failed.
    StateSyncFailed,
    /// A disk lost its power while its node started.
    StartCut,
    /// A read of the state failed for want of handles or memory.
    ReadFailed,
    /// The same for a file of the log.
    LogReadFailed,
    /// Several segments of the index for lists became one.
    SegmentsMerged,
    /// A request to the archive, or its answer, was lost.
    ArchiveFailed,
    /// A run went to the archive between two pages of a reader.
    ReadOnInArchive,
    /// A worker got an activity with the answer to its workflow task.
    EagerActivity,
    /// The same for the next workflow task.
    EagerWorkflowTask,
}

impl Reached {
    #[inline]
    pub fn note(self) {
        if cfg!(debug_assertions) {
            REACHED.fetch_or(1 << self as u64, Ordering::Relaxed);
        }
    }

    /// Where a check gets to says nothing of the server. For a process with one thread.
    pub fn unnoted<T>(check: impl FnOnce() -> T) -> T {
        let before = REACHED.load(Ordering::Relaxed);
        let found = check();
        REACHED.store(before, Ordering::Relaxed);
        found
    }

    /// Whether this process has been there.
    #[must_use]
    pub fn is_noted(self) -> bool {
        REACHED.load(Ordering::Relaxed) & (1 << self as u64) != 0
    }
}
