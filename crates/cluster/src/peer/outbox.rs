//! What waits to be written to one connection, in four bounded queues. Raft messages of one
//! group keep their order, whatever their sizes; nothing else does across queues.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use storage::GroupId;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use super::wire::{CHUNK_BYTES_MAX, FRAME_BYTES_MAX, Lane, put_chunk};

/// Up to this size a frame is small: heartbeats, votes, most appends, most calls and answers.
const SMALL_BYTES_MAX: usize = 16 << 10;
const _: () = assert!(SMALL_BYTES_MAX <= CHUNK_BYTES_MAX, "small calls share their lane");
/// What may wait in each queue of small frames, and of large ones.
const SMALL_QUEUE_BYTES_MAX: usize = 8 << 20;
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// Counted on top of each frame, so that a flood of tiny frames is bounded too.
const FRAME_OVERHEAD_BYTES: usize = 64;
/// Beats and cancels carry no request; past this many they are dropped.
const CONTROL_FRAMES_MAX: usize = 4096;

/// The frame was not queued and never will be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Refused {
    #[error("the connection is closed")]
    Closed,
    #[error("the queue to the node is full")]
    Full,
}

/// The first goes ahead of the others, which take turns.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Queue {
    /// Gossip, cancels and small Raft messages.
    Urgent,
    #[default]
    SmallCalls,
    LargeCalls,
    /// The other Raft messages.
    Bulk,
}

struct Queued {
    frame: Bytes,
    kind: Kind,
    /// Gives the bytes back when the last chunk is taken.
    _room: Option<OwnedSemaphorePermit>,
}

enum Kind {
    Control,
    Small,
    /// Nobody waits for it after the deadline; none once its first chunk is taken.
    LargeCall {
        deadline: Option<Instant>,
    },
    Bulk {
        group: GroupId,
        _queued: oneshot::Sender<()>,
    },
}

/// Resolves, with an error, when a frame that may wait for long has left its queue.
pub(crate) type Departure = oneshot::Receiver<()>;

#[derive(Default)]
struct State {
    queues: [VecDeque<Queued>; 4],
    /// Groups with messages in the bulk queue: their small ones must wait behind.
    bulk_groups: BTreeMap<GroupId, usize>,
    control_frames: usize,
    /// Whose turn it is, and how many bytes it has had of that.
    turn: (Queue, usize),
    is_closed: bool,
    /// Frames ever queued, and how many there were when the socket had taken everything.
    queued: u64,
    written: u64,
}

pub(crate) struct Outbox {
    state: Mutex<State>,
    wake: Notify,
    /// Of each queue, in bytes.
    rooms: [Arc<Semaphore>; 4],
}

impl Queue {
    /// A small call is one chunk, and goes only when nothing urgent is begun.
    const fn lane(self) -> Lane {
        match self {
            Self::Urgent | Self::SmallCalls => Lane::Short,
            Self::LargeCalls => Lane::Calls,
            Self::Bulk => Lane::Bulk,
        }
    }

    const fn next(self) -> Self {
        match self {
            Self::Urgent | Self::Bulk => Self::SmallCalls,
            Self::SmallCalls => Self::LargeCalls,
            Self::LargeCalls => Self::Bulk,
        }
    }
}

impl Outbox {
    pub(crate) fn new() -> Self {
        let rooms = [SMALL_QUEUE_BYTES_MAX, SMALL_QUEUE_BYTES_MAX, QUEUE_BYTES_MAX, QUEUE_BYTES_MAX];
        Self { state: Mutex::default(), wake: Notify::new(), rooms: rooms.map(|bytes| Arc::new(Semaphore::new(bytes))) }
    }

    /// Drops the frame when too many wait: the next beat says the same, and a request
    /// that is not cancelled ends at its deadline.
    pub(crate) fn push_control(&self, frame: Bytes) -> Result<(), Refused> {
        let mut state = self.open()?;
        if state.control_frames >= CONTROL_FRAMES_MAX {
            return Err(Refused::Full);
        }
        state.control_frames += 1;
        self.push(state, Queue::Urgent, Queued { frame, kind: Kind::Control, _room: None });
        Ok(())
    }

    /// Queues before it returns, so that the order of the calls is the order on the wire.
    pub(crate) fn push_raft(&self, group: GroupId, frame: Bytes) -> Result<Option<Departure>, Refused> {
        let mut state = self.open()?;
        let is_bulk = frame.len() > SMALL_BYTES_MAX || state.bulk_groups.contains_key(&group);
        let queue = if is_bulk { Queue::Bulk } else { Queue::Urgent };
        let room = self.room(queue).try_acquire_many_owned(cost(frame.len())).map_err(|_| Refused::Full)?;
        let (kind, departure) = if is_bulk {
            *state.bulk_groups.entry(group).or_default() += 1;
            let (queued, departure) = oneshot::channel();
            (Kind::Bulk { group, _queued: queued }, Some(departure))
        } else {
            (Kind::Small, None)
        };
        self.push(state, queue, Queued { frame, kind, _room: Some(room) });
        Ok(departure)
    }

    /// Waits for room until `deadline`. A large one that is not begun by then is not sent at all.
    pub(crate) async fn push_call(&self, frame: Bytes, deadline: Instant) -> Result<(), Refused> {
        self.push_call_of(frame.len(), || frame, deadline).await
    }

    /// The same for a frame of so many bytes, which is made only when it has room.
    pub(crate) async fn push_call_of(
        &self,
        bytes: usize,
        frame: impl FnOnce() -> Bytes,
        deadline: Instant,
    ) -> Result<(), Refused> {
        let (queue, kind) = if bytes > SMALL_BYTES_MAX {
            (Queue::LargeCalls, Kind::LargeCall { deadline: Some(deadline) })
        } else {
            (Queue::SmallCalls, Kind::Small)
        };
        let cost = cost(bytes);
        let room = match self.room(queue).try_acquire_many_owned(cost) {
            Ok(room) => room,
            Err(_) => timeout_at(deadline, self.room(queue).acquire_many_owned(cost))
                .await
                .map_err(|_| Refused::Full)?
                .map_err(|_| Refused::Closed)?,
        };
        let frame = frame();
        self.push(self.open()?, queue, Queued { frame, kind, _room: Some(room) });
        Ok(())
    }

    fn room(&self, queue: Queue) -> Arc<Semaphore> {
        Arc::clone(&self.rooms[queue as usize])
    }

    fn push(&self, mut state: MutexGuard<'_, State>, queue: Queue, frame: Queued) {
        state.queued += 1;
        state.queues[queue as usize].push_back(frame);
        drop(state);
        self.wake.notify_one();
    }

    /// Appends chunks to `out` until it holds `bytes_max` or nothing waits. A turn is as many bytes as a full chunk has:
    /// counted in chunks, a line that is busy would carry one small call for each of those.
    pub(crate) fn fill(&self, out: &mut BytesMut, bytes_max: usize) {
        let mut state = self.lock();
        while out.len() < bytes_max && !state.is_empty() {
            if state.put_next(Queue::Urgent, out) > 0 {
                continue;
            }
            let (queue, had) = state.turn;
            state.turn = match state.put_next(queue, out) {
                bytes if bytes > 0 && had + bytes < CHUNK_BYTES_MAX => (queue, had + bytes),
                _ => (queue.next(), 0),
            };
        }
    }

    /// The socket has taken all that [`Outbox::fill`] gave.
    pub(crate) fn note_written(&self) {
        let mut state = self.lock();
        if state.is_empty() {
            state.written = state.queued;
        }
    }

    /// Frames queued so far, for [`Outbox::has_written`].
    pub(crate) fn queued(&self) -> u64 {
        self.lock().queued
    }

    /// Whether the socket has taken the first `count` frames, or never will.
    pub(crate) fn has_written(&self, count: u64) -> bool {
        let state = self.lock();
        state.is_closed || state.written >= count
    }

    /// Resolves when there may be something to [`Outbox::fill`].
    pub(crate) async fn ready(&self) {
        self.wake.notified().await;
    }

    /// Drops what waits and refuses everything from now on.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        let queues = std::mem::take(&mut state.queues);
        drop(state);
        drop(queues);
        self.rooms.iter().for_each(|room| room.close());
    }

    fn open(&self) -> Result<MutexGuard<'_, State>, Refused> {
        let state = self.lock();
        if state.is_closed { Err(Refused::Closed) } else { Ok(state) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while held")
    }
}

impl State {
    fn is_empty(&self) -> bool {
        self.queues.iter().all(VecDeque::is_empty)
    }

    /// Returns how many bytes the chunk has with its header; none if that queue is empty.
    fn put_next(&mut self, queue: Queue, out: &mut BytesMut) -> usize {
        let (frames, before) = (&mut self.queues[queue as usize], out.len());
        while let Some(Queued { kind: Kind::LargeCall { deadline }, .. }) = frames.front_mut()
            && deadline.take().is_some_and(|deadline| deadline < Instant::now())
        {
            frames.pop_front();
        }
        if frames.front_mut().is_some_and(|next| put_chunk(out, queue.lane(), &mut next.frame))
            && let Some(done) = frames.pop_front()
        {
            self.forget(&done.kind);
        }
        out.len() - before
    }

    fn forget(&mut self, done: &Kind) {
        match done {
            Kind::Control => self.control_frames -= 1,
            Kind::Bulk { group, .. } => match self.bulk_groups.get_mut(group) {
                Some(waiting @ 2..) => *waiting -= 1,
                _ => drop(self.bulk_groups.remove(group)),
            },
            Kind::Small | Kind::LargeCall { .. } => {}
        }
    }
}

/// A frame that is larger than usual ones can be costs no more, or it would never have room.
fn cost(bytes: usize) -> u32 {
    u32::try_from(bytes.min(FRAME_BYTES_MAX) + FRAME_OVERHEAD_BYTES).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::wire::Decoder;
    use super::*;

    fn frame(name: u8, size: usize) -> Bytes {
        vec![name; size].into()
    }

    /// The names of the frames in the order in which a reader completes them.
    fn drain(outbox: &Outbox) -> Vec<u8> {
        drain_behind(BytesMut::new(), outbox)
    }

    fn drain_behind(mut bytes: BytesMut, outbox: &Outbox) -> Vec<u8> {
        let (mut decoder, mut names) = (Decoder::new(FRAME_BYTES_MAX), Vec::new());
        outbox.fill(&mut bytes, usize::MAX);
        while let Some(frame) = decoder.decode(&mut bytes).unwrap() {
            names.push(frame[0]);
        }
        names
    }

    #[tokio::test(start_paused = true)]
    async fn small_messages_overtake_big_ones_of_other_groups_only() {
        let outbox = Outbox::new();
        outbox.push_raft(1, frame(1, 10 * CHUNK_BYTES_MAX)).unwrap();
        outbox.push_raft(1, frame(2, 10)).unwrap();
        outbox.push_raft(2, frame(3, 10)).unwrap();
        outbox.push_call(frame(4, 100), Instant::now()).await.unwrap();
        outbox.push_control(frame(5, 10)).unwrap();
        assert_eq!(drain(&outbox), [3, 5, 4, 1, 2]);
        // Once the big one is gone the group is urgent again.
        outbox.push_raft(2, frame(6, 10 * CHUNK_BYTES_MAX)).unwrap();
        outbox.push_raft(1, frame(7, 10)).unwrap();
        assert_eq!(drain(&outbox), [7, 6]);
    }

    #[tokio::test(start_paused = true)]
    async fn small_calls_get_their_share_of_the_bytes_and_no_more() {
        let outbox = Outbox::new();
        outbox.push_raft(1, frame(1, 2 * CHUNK_BYTES_MAX)).unwrap();
        outbox.push_call(frame(2, 3 * CHUNK_BYTES_MAX), Instant::now()).await.unwrap();
        for _ in 0..14 {
            outbox.push_call(frame(3, CHUNK_BYTES_MAX / 4), Instant::now()).await.unwrap();
        }
        assert_eq!(drain(&outbox), [&[3; 8][..], &[1], &[3; 4], &[2], &[3; 2]].concat());
    }

    #[tokio::test]
    async fn a_small_call_does_not_get_into_an_urgent_frame() {
        let (outbox, mut bytes) = (Outbox::new(), BytesMut::new());
        outbox.push_control(frame(1, 2 * CHUNK_BYTES_MAX)).unwrap();
        outbox.push_call(frame(2, 10), Instant::now()).await.unwrap();
        outbox.fill(&mut bytes, usize::MAX);
        let mut decoder = Decoder::new(FRAME_BYTES_MAX);
        let frames = [(); 2].map(|()| decoder.decode(&mut bytes).unwrap().unwrap());
        assert_eq!(frames, [frame(1, 2 * CHUNK_BYTES_MAX), frame(2, 10)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_call_that_nobody_waits_for_is_left_out_unless_it_is_begun() {
        let (outbox, mut bytes, second) = (Outbox::new(), BytesMut::new(), Duration::from_secs(1));
        for (name, patience) in [(1, second), (2, second), (3, second), (4, 3 * second)] {
            outbox.push_call(frame(name, 2 * CHUNK_BYTES_MAX), Instant::now() + patience).await.unwrap();
        }
        outbox.fill(&mut bytes, 1);
        tokio::time::advance(2 * second).await;
        assert_eq!(drain_behind(bytes, &outbox), [1, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn full_queues_refuse_or_wait() {
        let outbox = Arc::new(Outbox::new());
        let half = QUEUE_BYTES_MAX / 2 - FRAME_OVERHEAD_BYTES;
        let soon = || Instant::now() + Duration::from_secs(1);
        for name in [1, 2] {
            outbox.push_raft(1, frame(name, half)).unwrap();
            outbox.push_call(frame(name, half), soon()).await.unwrap();
        }
        assert_eq!(outbox.push_raft(1, frame(3, 1)).err(), Some(Refused::Full));
        outbox.push_raft(2, frame(7, 1)).unwrap();
        let large = || frame(3, SMALL_BYTES_MAX + 1);
        let unmade = || unreachable!("a frame is made only when it has room");
        assert_eq!(outbox.push_call_of(SMALL_BYTES_MAX + 1, unmade, soon()).await, Err(Refused::Full));
        outbox.push_call(frame(8, SMALL_BYTES_MAX), soon()).await.unwrap();
        outbox.push_control(frame(9, 1)).unwrap();
        let (sent, names) = tokio::join!(outbox.push_call(large(), soon()), async { drain(&outbox) });
        sent.unwrap();
        assert_eq!(names.len(), 7);
        assert_eq!(drain(&outbox), [3]);
        outbox.close();
        assert_eq!(outbox.push_control(frame(9, 1)), Err(Refused::Closed));
        assert_eq!(outbox.push_call(frame(9, 1), soon()).await, Err(Refused::Closed));
    }
}
