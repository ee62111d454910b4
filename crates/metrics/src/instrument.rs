//! What a metric can be: something that is counted, that is as it is now, or that spreads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::family::Family;

/// A build with the feature `off` counts nothing, to measure what counting costs.
const IS_OFF: bool = cfg!(feature = "off");

/// Only goes up.
pub struct Counter<const N: usize> {
    pub(crate) family: Family<N, AtomicU64>,
}

impl<const N: usize> Counter<N> {
    pub(crate) const fn new(names: [&'static str; N], _: &'static [f64]) -> Self {
        Self { family: Family::new(names) }
    }

    pub fn add(&self, labels: [&str; N], count: u64) {
        if IS_OFF {
            return;
        }
        self.family.with(labels, AtomicU64::default, |cell| cell.fetch_add(count, Ordering::Relaxed));
    }

    /// To be kept where it is used all the time.
    #[must_use]
    pub fn tally(&self, labels: [&str; N]) -> Tally {
        Tally(self.family.cell(labels, AtomicU64::default))
    }

    /// Forgets all series but these, if room is short. Not for a counter of which somebody keeps a [`Tally`].
    pub fn make_room(&self, in_use: &[[&str; N]]) {
        self.family.make_room(in_use);
    }

    /// Takes over what is counted elsewhere, and only grows there.
    pub fn follow(&self, labels: [&str; N], total: u64) {
        self.family.with(labels, AtomicU64::default, |cell| cell.fetch_max(total, Ordering::Relaxed));
    }
}

/// One series of a [`Counter`].
pub struct Tally(Arc<AtomicU64>);

impl Tally {
    pub fn add(&self, count: u64) {
        if !IS_OFF {
            self.0.fetch_add(count, Ordering::Relaxed);
        }
    }
}

/// How something is now.
pub struct Gauge<const N: usize> {
    pub(crate) family: Family<N, AtomicU64>,
}

impl<const N: usize> Gauge<N> {
    pub(crate) const fn new(names: [&'static str; N], _: &'static [f64]) -> Self {
        Self { family: Family::new(names) }
    }

    pub fn set(&self, labels: [&str; N], value: f64) {
        if IS_OFF {
            return;
        }
        self.family.with(labels, AtomicU64::default, |cell| cell.store(value.to_bits(), Ordering::Relaxed));
    }

    /// All that there is now: series that are not among these are no more.
    pub fn replace(&self, values: &[([&str; N], f64)]) {
        self.family.keep_only(&values.iter().map(|(labels, _)| *labels).collect::<Vec<_>>());
        for (labels, value) in values {
            self.set(*labels, *value);
        }
    }

    /// One more until the guard is dropped.
    #[must_use]
    pub fn hold(&self, labels: [&str; N]) -> Held {
        self.level(labels).hold()
    }

    /// To be kept where it is used all the time.
    #[must_use]
    pub fn level(&self, labels: [&str; N]) -> Level {
        Level(self.family.cell(labels, AtomicU64::default))
    }
}

/// One series of a [`Gauge`].
#[derive(Clone)]
pub struct Level(Arc<AtomicU64>);

impl Level {
    /// One more until the guard is dropped.
    #[must_use]
    pub fn hold(self) -> Held {
        step(&self.0, 1.0);
        Held(self.0)
    }
}

/// See [`Gauge::hold`].
pub struct Held(Arc<AtomicU64>);

impl Drop for Held {
    fn drop(&mut self) {
        step(&self.0, -1.0);
    }
}

fn step(cell: &AtomicU64, by: f64) {
    let stepped = |bits| Some((f64::from_bits(bits) + by).to_bits());
    // Never fails, since there is always a next value.
    let _ = cell.fetch_update(Ordering::Relaxed, Ordering::Relaxed, stepped);
}

/// How many values fell into each bucket.
pub struct Meter {
    bounds: &'static [f64],
    /// One more than there are bounds.
    buckets: Box<[AtomicU64]>,
    /// Nanoseconds, or the unit itself.
    sum: AtomicU64,
}

impl Meter {
    pub(crate) fn new(bounds: &'static [f64]) -> Self {
        Self { bounds, buckets: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(), sum: AtomicU64::new(0) }
    }

    fn note(&self, value: f64, addend: u64) {
        if IS_OFF {
            return;
        }
        let bucket = self.bounds.partition_point(|bound| *bound < value);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(addend, Ordering::Relaxed);
    }

    pub fn time(&self, duration: Duration) {
        self.note(duration.as_secs_f64(), u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
    }

    /// The upper bound of each bucket with what is in it and in all before it.
    pub(crate) fn cumulated(&self) -> Vec<(f64, u64)> {
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        let counts = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed));
        let mut sum = 0;
        let up_to = |(bound, count)| {
            sum += count;
            (bound, sum)
        };
        bounds.zip(counts).map(up_to).collect()
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum.load(Ordering::Relaxed)
    }
}

/// How long something takes, in seconds.
pub struct Timer<const N: usize> {
    pub(crate) family: Family<N, Meter>,
    pub(crate) bounds: &'static [f64],
}

impl<const N: usize> Timer<N> {
    pub(crate) const fn new(names: [&'static str; N], bounds: &'static [f64]) -> Self {
        Self { family: Family::new(names), bounds }
    }

    pub fn record(&self, labels: [&str; N], duration: Duration) {
        if IS_OFF {
            return;
        }
        self.family.with(labels, || Meter::new(self.bounds), |meter| meter.time(duration));
    }

    /// To be kept where it is used all the time.
    #[must_use]
    pub fn meter(&self, labels: [&str; N]) -> Arc<Meter> {
        self.family.cell(labels, || Meter::new(self.bounds))
    }
}

/// How large something is, or how many there are of it.
pub struct Histogram<const N: usize> {
    pub(crate) family: Family<N, Meter>,
    pub(crate) bounds: &'static [f64],
}

impl<const N: usize> Histogram<N> {
    pub(crate) const fn new(names: [&'static str; N], bounds: &'static [f64]) -> Self {
        Self { family: Family::new(names), bounds }
    }

    #[expect(clippy::cast_precision_loss, reason = "a bucket is not that narrow")]
    pub fn record(&self, labels: [&str; N], value: u64) {
        if IS_OFF {
            return;
        }
        self.family.with(labels, || Meter::new(self.bounds), |meter| meter.note(value as f64, value));
    }
}
