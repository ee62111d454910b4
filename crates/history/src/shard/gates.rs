//! What keeps the chores of a node's shards from crowding out its requests.
//!
//! A request waits for the runtime at each of its steps, and there for all that is ready to run. Each shard bounds its own
//! chores, but floods come to all shards at once: at midnight, or after an outage. So those pass gates of the node.
//! See `docs/rfd/0027-sweep.md` and `docs/rfd/0028-floods.md`.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base::Reached;
use consensus::{Allowance, Claim, Terms};
use futures_util::future::BoxFuture;
use storage::{Kv, ROOM_POLL};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::Config;

/// A slot is so many times as long as its piece. Applying that, the index and merges take about twice as much again.
const SLOT_FACTOR: u32 = 6;
const SLOT_MIN: Duration = Duration::from_millis(1);
/// A piece that would get more has waited, most likely for the device, and that takes nothing from other shards.
const SLOT_MAX: Duration = Duration::from_millis(10);
/// An errand that takes longer most likely waits for a node that is far or away, and gives its place to one that can be done.
const PLACE_MAX: Duration = Duration::from_millis(50);
/// An errand is large when so many of its kind make the allowance for requests.
const LARGE_ERRANDS_MAX: u64 = 1024;
/// Large errands have one of so many parts of that. A flood of them keeps it full, and each commit of the node waits behind it.
const LARGE_ERRANDS_PARTS: u64 = 3;
/// A large errand that takes longer most likely waits for a shard that is away, and counts no more.
const ERRAND_ROOM_MAX: Duration = Duration::from_millis(500);
/// After so long a reset goes to the end of the line. Were that short, all of a crowd would end late.
const RESET_PLACE_MAX: Duration = Duration::from_secs(5);
/// One reads while another one writes. Who keeps a place for much longer than it may cannot commit.
const RESETS: Terms = Terms { bytes_max: 2, large_bytes_min: 1, lapses_after: RESET_PLACE_MAX.saturating_mul(2) };

pub(crate) struct Gates {
    /// When the last time slot is that was given out.
    last_slot: Mutex<Option<Instant>>,
    /// For timers and the search.
    pub(super) chores: Turnstile,
    /// For shards whose toll is due. Not the same one: their requests wait meanwhile, and must not for a flood.
    pub(super) toll: Turnstile,
    places: Semaphore,
    /// For errands with large requests.
    pub(super) large_errands: Arc<Allowance>,
    resets: Arc<Allowance>,
}

/// Lets one shard through each time that a thread has done all else it had to do, in the order in which they came.
/// It is free again before the piece begins, so that pieces run side by side on threads that are idle.
pub(super) struct Turnstile(Arc<Semaphore>);

impl Turnstile {
    fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    /// Who keeps this without polling it holds up all others.
    pub(super) fn pass(&self) -> BoxFuture<'static, ()> {
        let gate = Arc::clone(&self.0);
        Box::pin(async move {
            let _inside = gate.acquire().await;
            yield_now().await;
        })
    }
}

/// Of a shard among those that prepare long resets, or in the line for that, until it is dropped.
pub(super) struct ResetPlace {
    of: Arc<Allowance>,
    claim: Claim,
    held_since: Option<Instant>,
}

impl ResetPlace {
    fn new(of: &Arc<Allowance>) -> Self {
        Self { of: Arc::clone(of), claim: of.claim(1, || 1).expect("each is large"), held_since: None }
    }

    /// Whether the shard may do a piece. One that has had its time is at the end of the line afterwards.
    pub(super) fn try_hold(&mut self) -> bool {
        if self.held_since.is_some_and(|since| since.elapsed() >= RESET_PLACE_MAX) {
            *self = Self::new(&self.of);
        }
        if self.claim.is_granted() {
            self.held_since.get_or_insert_with(Instant::now);
        }
        self.held_since.is_some()
    }

    /// Until it is worth trying again.
    pub(super) fn granted(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.claim.decided())
    }
}

impl Gates {
    /// `config` is that of the node.
    pub(crate) fn new(config: &Config) -> Self {
        let threads = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        let places = Semaphore::new(config.errand_places.saturating_mul(threads).min(Semaphore::MAX_PERMITS));
        let resets = Allowance::new(RESETS);
        let [bytes_max, large_bytes_min] =
            [LARGE_ERRANDS_PARTS, LARGE_ERRANDS_MAX].map(|parts| config.allowance_bytes / parts);
        let large_errands = Allowance::new(Terms { bytes_max, large_bytes_min, lapses_after: ERRAND_ROOM_MAX });
        Self {
            last_slot: Mutex::default(),
            chores: Turnstile::new(),
            toll: Turnstile::new(),
            places,
            large_errands,
            resets,
        }
    }

    pub(super) fn place_for_reset(&self) -> ResetPlace {
        ResetPlace::new(&self.resets)
    }

    /// For the sweep: when a shard may go on whose last piece `began` then, and has just ended. Never at once: the runtime has sockets to look at.
    pub(super) fn next_slot(&self, began: Instant, now: Instant) -> Instant {
        let mut last = self.last_slot.lock().unwrap_or_else(PoisonError::into_inner);
        let from = last.map_or(now, |last| last.max(now));
        *last.insert(from + ((now - began) * SLOT_FACTOR).clamp(SLOT_MIN, SLOT_MAX))
    }

    /// For errands: begins one when it has a place, in the order in which they came.
    ///
    /// Who keeps this without polling it keeps a place.
    pub(super) async fn with_place<T>(&self, mut errand: Pin<&mut impl Future<Output = T>>) -> T {
        let place = self.places.acquire().await;
        if let Ok(outcome) = timeout(PLACE_MAX, &mut errand).await {
            return outcome;
        }
        drop(place);
        errand.await
    }
}

/// For a large errand that has its room in the allowance: waits while the store is short of room, since rows that had none would stop
/// their shard until the flush ends. But only while its claim counts, so that others who keep the store short cannot starve it.
pub(super) async fn leave_room(claim: &Claim, kv: &dyn Kv) {
    while kv.is_short_of_room() && claim.counts() {
        Reached::ErrandLeftRoom.note();
        sleep(ROOM_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::join_all;

    use super::*;

    #[test]
    fn slots_follow_each_other_by_what_their_pieces_took() {
        let (gates, start, millis) = (Gates::new(&Config::default()), Instant::now(), Duration::from_millis);
        let next = |began, now| gates.next_slot(start + millis(began), start + millis(now)) - start;
        assert_eq!([next(0, 1), next(1, 1), next(0, 5)], [7, 8, 18].map(millis));
        assert_eq!(next(999, 1000), millis(1006), "time that was not used is not saved up");
    }

    #[tokio::test(start_paused = true)]
    async fn two_resets_keep_their_places_for_seconds_and_then_go_behind_the_others() {
        let gates = Gates::new(&Config::default());
        let mut places: Vec<_> = (0..5).map(|_| gates.place_for_reset()).collect();
        let held = |places: &mut [ResetPlace]| (0..places.len()).filter(|n| places[*n].try_hold()).collect::<Vec<_>>();
        assert_eq!(held(&mut places), [0, 1]);
        sleep(Duration::from_secs(4)).await;
        assert_eq!(held(&mut places), [0, 1]);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(held(&mut places), [2, 3]);
        places.drain(2..4);
        assert_eq!(held(&mut places), [0, 2], "the last of them has not had one, and the first has waited longest");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn places_grow_with_the_threads() {
        assert_eq!(Gates::new(&Config { errand_places: 5, ..Config::default() }).places.available_permits(), 15);
    }

    #[tokio::test(start_paused = true)]
    async fn an_errand_has_its_place_until_it_is_done_or_takes_too_long() {
        let (gates, start) = (Gates::new(&Config { errand_places: 1, ..Config::default() }), Instant::now());
        let errand = async |millis| {
            let began = start.elapsed().as_millis();
            sleep(Duration::from_millis(millis)).await;
            (began, start.elapsed().as_millis())
        };
        let times = join_all([10, 5000, 10].map(async |millis| gates.with_place(pin!(errand(millis))).await)).await;
        assert_eq!(times, [(0, 10), (10, 5010), (60, 70)]);
    }
}
