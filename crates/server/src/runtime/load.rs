//! What the worker threads are doing, and whether one of them would be enough. Times are since any one instant.

use std::time::Duration;

/// When workers rest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Between two looks of one that rests. With 2 ms they cost a part of what is saved.
    pub(super) look: Duration,
    /// The load is judged anew after so long.
    pub(super) window: Duration,
    /// Of one thread, what all together may use.
    pub(super) busy_percent_max: u32,
    /// How often in a window a thread must have run out of work. With fewer wake-ups to spare, a resting thread's looks cost more.
    pub(super) parks_min: u64,
    /// A disk that usually takes longer for a sync is left to the log's own thread.
    pub(super) sync_max: Duration,
}

impl Limits {
    pub(super) const USUAL: Self = Self {
        look: Duration::from_millis(5),
        window: Duration::from_millis(100),
        busy_percent_max: 80,
        parks_min: 100,
        sync_max: Duration::from_micros(400),
    };
}

/// Totals at one time.
#[derive(Clone, Copy, Default)]
struct Count {
    at: Duration,
    busy: Duration,
    parks: u64,
}

/// See the module. A worker is parked, resting, helping the log, or else at work.
pub(super) struct Load {
    limits: Limits,
    /// Zero until that is known.
    workers: u32,
    parked: u32,
    resting: u32,
    helping: u32,
    /// Rests that were asked for and have not begun.
    offered: u32,
    now: Count,
    window_begin: Count,
    is_moderate: bool,
}

impl Load {
    pub(super) fn new(limits: Limits) -> Self {
        let (now, window_begin) = Default::default();
        Self {
            limits,
            workers: 0,
            parked: 0,
            resting: 0,
            helping: 0,
            offered: 0,
            now,
            window_begin,
            is_moderate: false,
        }
    }

    pub(super) fn set_workers(&mut self, workers: u32) {
        self.workers = workers;
    }

    /// Before anything else is told or asked.
    pub(super) fn pass_to(&mut self, at: Duration) {
        self.now.busy += at.saturating_sub(self.now.at) * self.at_work();
        self.now.at = self.now.at.max(at);
        let Self { now, window_begin: begin, limits, .. } = *self;
        let length = now.at - begin.at;
        if length >= limits.window {
            // A window is longer than it should be when nothing has happened at its end.
            let is_lively = u128::from(now.parks - begin.parks) * limits.window.as_nanos()
                >= u128::from(limits.parks_min) * length.as_nanos();
            self.is_moderate = is_lively && (now.busy - begin.busy) * 100 <= length * limits.busy_percent_max;
            self.window_begin = now;
        }
    }

    fn at_work(&self) -> u32 {
        self.workers.saturating_sub(self.parked + self.resting + self.helping)
    }

    pub(super) fn busy(&self) -> Duration {
        self.now.busy
    }

    pub(super) fn parks(&self) -> u64 {
        self.now.parks
    }

    #[cfg(test)]
    pub(super) fn resting(&self) -> u32 {
        self.resting
    }

    /// Enough for a window, however slow the machine is.
    #[cfg(test)]
    pub(super) fn feign_parks(&mut self) {
        self.now.parks += 1000 * self.limits.parks_min;
    }

    #[cfg(test)]
    pub(super) fn offer(&mut self) {
        self.offered += 1;
    }

    /// A worker is about to park. True: it helps the log first. That takes one who rests, and will take over should the disk hang.
    pub(super) fn begin_help(&mut self) -> bool {
        let helps = self.is_moderate && self.resting > 0 && self.helping == 0;
        self.helping += u32::from(helps);
        helps
    }

    pub(super) fn end_help(&mut self) {
        self.helping -= 1;
    }

    /// A worker has run out of work. True: a rest is to be offered, to whichever worker finds it.
    pub(super) fn park(&mut self) -> bool {
        self.parked += 1;
        self.now.parks += 1;
        // Beside one that is still at work there may soon be more to do, and one that helps may not come back soon.
        let is_lull = self.parked + self.resting == self.workers;
        let offers = self.is_moderate && is_lull && self.resting + self.offered + 1 < self.workers;
        self.offered += u32::from(offers);
        offers
    }

    pub(super) fn unpark(&mut self) {
        self.parked -= 1;
    }

    /// A worker has found the offer.
    pub(super) fn answer_offer(&mut self, is_taken: bool) {
        self.offered -= 1;
        self.resting += u32::from(is_taken);
    }

    pub(super) fn end_rest(&mut self) {
        self.resting -= 1;
    }

    pub(super) fn is_moderate(&self) -> bool {
        self.is_moderate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All are parked.
    fn load(workers: u32) -> Load {
        let mut load = Load::new(Limits::USUAL);
        load.set_workers(workers);
        (0..workers).for_each(|_| assert!(!load.park()));
        load
    }

    /// One worker works and waits by turns, in microseconds, for a second. Returns how many rests were offered.
    fn work(load: &mut Load, (busy, idle): (u64, u64)) -> usize {
        let turns = (0..1_000_000 / (busy + idle)).filter(|_| {
            load.pass_to(load.now.at + Duration::from_micros(idle));
            load.unpark();
            load.pass_to(load.now.at + Duration::from_micros(busy));
            load.park()
        });
        turns.count()
    }

    #[test]
    fn a_load_is_moderate_between_a_trickle_and_most_of_a_thread() {
        let mut load = load(2);
        for (turn, is_moderate) in [((10, 2000), false), ((10, 900), true), ((85, 15), false), ((75, 25), true)] {
            work(&mut load, turn);
            assert_eq!(load.is_moderate(), is_moderate, "{turn:?}");
        }
        load.pass_to(load.now.at + Duration::from_secs(60));
        assert!(!load.is_moderate(), "a burst before a silence is none");
    }

    #[test]
    fn one_worker_never_rests() {
        for workers in [1, 2, 8] {
            assert_eq!(work(&mut load(workers), (50, 50)), workers as usize - 1);
        }
    }

    #[test]
    fn nobody_begins_to_rest_while_another_is_at_work() {
        let mut load = load(2);
        assert_eq!(work(&mut load, (25, 75)), 1);
        load.answer_offer(false);
        load.unpark();
        load.unpark();
        assert_eq!([load.park(), load.park()], [false, true]);
    }

    #[test]
    fn an_offer_that_is_not_taken_is_made_again_and_a_rest_is_no_work() {
        let mut load = load(2);
        assert_eq!(work(&mut load, (25, 75)), 1);
        load.answer_offer(false);
        assert_eq!(work(&mut load, (25, 75)), 1);
        load.unpark();
        load.answer_offer(true);
        assert_eq!(work(&mut load, (25, 75)), 0);
        assert_eq!(load.busy(), Duration::from_millis(750));
    }

    #[test]
    fn one_worker_helps_at_a_time_while_another_rests_and_that_is_no_work() {
        let mut load = load(3);
        assert_eq!(work(&mut load, (25, 75)), 2);
        load.unpark();
        assert!(!load.begin_help(), "who would take over?");
        load.answer_offer(true);
        load.answer_offer(false);
        load.unpark();
        load.unpark();
        assert_eq!([load.begin_help(), load.begin_help()], [true, false]);
        assert!(!load.park(), "the last that can work must not rest");
        let before = load.busy();
        load.pass_to(load.now.at + Duration::from_millis(1));
        assert_eq!(load.busy(), before);
        load.end_help();
        load.pass_to(load.now.at + Duration::from_secs(60));
        assert!(!load.begin_help(), "the load is another");
    }
}
