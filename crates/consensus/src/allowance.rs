//! Bounds the large proposals of a node that are not committed yet, of all groups together.
//!
//! The log is shared and keeps its order. What stands in its queue holds up all that comes later: small proposals, and
//! votes, without which nobody is elected. So large proposals stand in a line of their own before they get there.
//!
//! Whoever makes proposals can have one for what they are made of, so that they need not wait once they have their order.
//! Other large things can have one on terms of their own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Three batches of the log, and a tenth of a second of a plain cloud disk.
pub const ALLOWANCE_BYTES: u64 = 12 << 20;
/// A proposal is large when no more than so many of its kind make the allowance.
const LARGE_ONES_MAX: u64 = 256;
/// A proposal that takes longer is of a group that cannot commit.
const LAPSES_AFTER: Duration = Duration::from_secs(1);
/// The client of an answer that takes longer is probably gone. Were that short, a line that is merely slow would get more and more.
pub const ANSWER_LAPSES_AFTER: Duration = Duration::from_secs(10);

/// Of a node.
pub struct Allowance {
    terms: Terms,
    claims: Mutex<Claims>,
    /// All was taken when they changed last. Some may have lapsed since.
    was_short: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// Claims are granted while less is.
    pub bytes_max: u64,
    /// What is smaller needs none.
    pub large_bytes_min: u64,
    /// From its grant until a claim counts no longer, so that those who are stuck do not hold up the others.
    pub lapses_after: Duration,
}

/// By number, which is by age.
#[derive(Default)]
struct Claims {
    last: u64,
    line: BTreeMap<u64, (u64, watch::Sender<bool>)>,
    /// The bytes, and since when.
    granted: BTreeMap<u64, (u64, Instant)>,
    granted_bytes: u64,
}

/// Of one large thing, until it is dropped.
pub struct Claim {
    of: Arc<Allowance>,
    number: u64,
    is_granted: watch::Receiver<bool>,
}

impl Terms {
    /// For answers that have not reached their client.
    #[must_use]
    pub fn of_answers(bytes_max: usize, large_bytes_min: usize) -> Self {
        let (bytes_max, large_bytes_min) = (bytes_max as u64, large_bytes_min.min(bytes_max) as u64);
        Self { bytes_max, large_bytes_min, lapses_after: ANSWER_LAPSES_AFTER }
    }
}

impl Allowance {
    #[must_use]
    pub fn new(terms: Terms) -> Arc<Self> {
        Arc::new(Self { terms, claims: Mutex::default(), was_short: AtomicBool::new(false) })
    }

    /// For what goes into the log.
    #[must_use]
    pub fn of_log(bytes_max: u64) -> Arc<Self> {
        Self::new(Terms { bytes_max, large_bytes_min: bytes_max / LARGE_ONES_MAX, lapses_after: LAPSES_AFTER })
    }

    #[must_use]
    pub fn large_bytes_min(&self) -> u64 {
        self.terms.large_bytes_min
    }

    /// What is small needs none. A large proposal counts for each of its copies, since each log also gets what other
    /// nodes propose.
    pub fn claim(self: &Arc<Self>, bytes: usize, copies: impl FnOnce() -> usize) -> Option<Claim> {
        if (bytes as u64) < self.terms.large_bytes_min {
            return None;
        }
        let (bytes, (grant, is_granted)) = ((bytes * copies().max(1)) as u64, watch::channel(false));
        let mut claims = self.lock();
        claims.last += 1;
        let number = claims.last;
        claims.line.insert(number, (bytes, grant));
        self.grant(&mut claims);
        Some(Claim { of: Arc::clone(self), number, is_granted })
    }

    /// Whether a claim would have to wait. It takes no lock if not.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.was_short.load(Ordering::Relaxed) && self.grant(&mut self.lock())
    }

    /// Says whether all is taken now.
    fn grant(&self, claims: &mut Claims) -> bool {
        claims.grant(self.terms);
        let is_short = claims.granted_bytes >= self.terms.bytes_max.max(1);
        self.was_short.store(is_short, Ordering::Relaxed);
        is_short
    }

    fn lock(&self) -> MutexGuard<'_, Claims> {
        self.claims.lock().expect("no panic while held")
    }
}

impl Claims {
    /// Its own size is not held against a claim.
    fn grant(&mut self, Terms { bytes_max, lapses_after, .. }: Terms) {
        let now = Instant::now();
        while let Some((&oldest, &(_, since))) = self.granted.first_key_value()
            && now >= since + lapses_after
        {
            self.remove(oldest);
        }
        while self.granted_bytes < bytes_max.max(1)
            && let Some((number, (bytes, grant))) = self.line.pop_first()
        {
            self.granted_bytes += bytes;
            self.granted.insert(number, (bytes, now));
            grant.send_replace(true);
        }
    }

    fn remove(&mut self, number: u64) {
        self.line.remove(&number);
        self.granted_bytes -= self.granted.remove(&number).map_or(0, |(bytes, _)| bytes);
    }
}

impl Claim {
    #[must_use]
    pub fn is_granted(&self) -> bool {
        *self.is_granted.borrow()
    }

    /// Whether it is granted, and has not lapsed.
    #[must_use]
    pub fn counts(&self) -> bool {
        let since = self.of.lock().granted.get(&self.number).map(|(_, since)| *since);
        since.is_some_and(|since| since.elapsed() < self.of.terms.lapses_after)
    }

    /// What it was granted for has turned out to have so many.
    pub fn correct(&self, bytes: usize) {
        let mut claims = self.of.lock();
        let Some((counted, _)) = claims.granted.get_mut(&self.number) else { return };
        let before = std::mem::replace(counted, bytes as u64);
        claims.granted_bytes = claims.granted_bytes - before + bytes as u64;
        self.of.grant(&mut claims);
    }

    /// It counts until it lapses: for what nobody sees the end of.
    pub fn leave(mut self) {
        debug_assert!(self.is_granted());
        // No claim has this one.
        self.number = 0;
    }

    /// Resolves when it is granted, or dropped.
    pub fn decided(&self) -> impl Future<Output = ()> + use<> {
        let (allowance, mut is_granted) = (Arc::clone(&self.of), self.is_granted.clone());
        async move {
            while timeout(allowance.terms.lapses_after / 4, is_granted.wait_for(|is_granted| *is_granted))
                .await
                .is_err()
            {
                allowance.grant(&mut allowance.lock());
            }
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut claims = self.of.lock();
        claims.remove(self.number);
        self.of.grant(&mut claims);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn claims_are_granted_in_turn_and_lapse() {
        let (allowance, began) = (Allowance::of_log(1024), Instant::now());
        assert!(allowance.claim(3, || 3).is_none());
        let [first, huge, given_up, next, last] =
            [4, 5000, 400, 340, 400].map(|bytes| allowance.claim(bytes, || 3).unwrap());
        assert_eq!([&first, &huge, &given_up].map(Claim::is_granted), [true, true, false]);
        let decided = given_up.decided();
        drop((given_up, huge));
        decided.await;
        assert_eq!([&next, &last].map(Claim::is_granted), [true, false]);
        assert_eq!([&next, &last].map(Claim::counts), [true, false]);
        last.decided().await;
        assert_eq!([&next, &last].map(Claim::counts), [false, true]);
        assert_eq!((last.is_granted(), began.elapsed()), (true, LAPSES_AFTER));
        drop((first, next));
        assert!(!allowance.claim(4, || 1).unwrap().is_granted(), "nothing is given back twice");
        assert!(allowance.is_short());
        tokio::time::sleep(LAPSES_AFTER).await;
        assert!(!last.counts(), "although nobody has taken it out");
        assert!(!allowance.is_short(), "although nobody has waited for that");
    }

    #[tokio::test(start_paused = true)]
    async fn a_claim_counts_as_it_was_corrected() {
        let allowance = Allowance::new(Terms::of_answers(100, 1));
        let claim = |bytes| allowance.claim(bytes, || 1).unwrap();
        let first = claim(10);
        first.correct(100);
        let second = claim(99);
        assert!(!second.is_granted());
        first.correct(1);
        assert!(second.is_granted() && allowance.is_short());
        drop(first);
        assert!(!allowance.is_short());
    }
}
