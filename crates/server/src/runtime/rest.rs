//! Workers that rest while one is enough. See `docs/rfd/0020-rest.md`.
//!
//! Tokio wakes a parked worker for nearly every task that becomes ready. Under moderate load that one mostly finds nothing, or
//! takes a task whose data is in the cache of another core. A worker that rests is not woken, since for tokio it runs a task.
//!
//! ```text
//! a lull under moderate load ─▶ rests, and looks ─▶ nobody has run out of work since, or the load is another ─▶ at work
//! ```
//! Meanwhile the one that is left helps the log whenever it runs out of work: see `docs/rfd/0025-help.md`.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{io, thread};

use storage::{HelpConfig, Helper, Wal};
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use super::load::{Limits, Load};

thread_local! {
    /// This worker has run no task since it was parked. Otherwise one that has yielded may wait for it, where no other
    /// worker can find it.
    static MAY_REST: Cell<bool> = const { Cell::new(false) };
}

/// Those of one runtime.
pub(super) struct Workers {
    origin: Instant,
    limits: Limits,
    load: Mutex<Load>,
    /// Held by the one that looks for all who rest.
    looking: Mutex<()>,
    log: OnceLock<Helper>,
}

impl Workers {
    pub(super) fn new(limits: Limits) -> Arc<Self> {
        let load = Mutex::new(Load::new(limits));
        Arc::new(Self { origin: Instant::now(), limits, load, looking: Mutex::new(()), log: OnceLock::new() })
    }

    pub(super) fn build(self: &Arc<Self>, mut builder: Builder) -> io::Result<Runtime> {
        let (parking, unparking) = (Arc::clone(self), Arc::clone(self));
        builder.on_thread_park(move || parking.park());
        builder.on_thread_unpark(move || unparking.unpark());
        #[cfg(tokio_unstable)]
        builder.on_after_task_poll(|_| MAY_REST.set(false));
        let runtime = builder.build()?;
        self.load().set_workers(u32::try_from(runtime.metrics().num_workers()).map_err(io::Error::other)?);
        Ok(runtime)
    }

    /// Only the first log gets help.
    pub(super) fn help(&self, log: &Wal) {
        let Limits { look, sync_max, .. } = self.limits;
        self.log.get_or_init(|| log.helper(HelpConfig { sync_max, look }));
    }

    pub(super) fn busy(&self) -> Duration {
        self.load().busy()
    }

    fn load(&self) -> MutexGuard<'_, Load> {
        let mut load = self.load.lock().unwrap_or_else(PoisonError::into_inner);
        load.pass_to(self.origin.elapsed());
        load
    }

    fn park(self: &Arc<Self>) {
        let offers = self.help_log().park();
        // Not here and now: tokio takes this worker for one that is looking for tasks, and would wake no other for them.
        if offers && cfg!(tokio_unstable) {
            let workers = Arc::clone(self);
            spawn(async move {
                if workers.takes_offer() {
                    workers.rest();
                }
            });
        }
    }

    /// Here, and not in a task: no other is ready or has yielded, so that none waits for this thread. Tokio looks for
    /// those that the log has woken before it parks.
    fn help_log(&self) -> MutexGuard<'_, Load> {
        let mut load = self.load();
        let Some(log) = self.log.get() else { return load };
        if !load.begin_help() {
            log.decline();
            return load;
        }
        drop(load);
        log.help();
        let mut load = self.load();
        load.end_help();
        load
    }

    fn unpark(&self) {
        self.load().unpark();
        MAY_REST.set(true);
    }

    fn takes_offer(&self) -> bool {
        self.load().answer_offer(MAY_REST.get());
        MAY_REST.get()
    }

    /// Blocks the worker for as long as it is not needed.
    fn rest(&self) {
        // Wakes another worker, for the tasks that are queued here and for the sockets and timers that this one has watched.
        spawn(async {});
        let _looking = self.looking.lock().unwrap_or_else(PoisonError::into_inner);
        let mut load = self.load();
        while load.is_moderate() {
            let parks = load.parks();
            drop(load);
            thread::sleep(self.limits.look);
            load = self.load();
            // The others are stuck; or they are parked, and may have missed a task that came just as they were about to.
            if load.parks() == parks {
                break;
            }
        }
        load.end_rest();
    }
}

#[expect(clippy::disallowed_methods, reason = "these belong to the runtime itself, and are over when first polled")]
fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(task);
}

#[cfg(test)]
#[cfg(tokio_unstable)]
mod tests {
    use std::sync::mpsc;

    use storage::{LogEntry, MemoryDisk, WalConfig};

    use super::*;

    /// Only for a test that fails.
    const PATIENCE: Duration = Duration::from_secs(60);

    /// However busy the machine is, it is not too much.
    const ANY_BUSY: Limits = Limits { busy_percent_max: u32::MAX, ..Limits::USUAL };

    fn runtime(workers: &Arc<Workers>, threads: u32) -> Runtime {
        let mut builder = crate::runtime::builder();
        builder.worker_threads(threads as usize);
        workers.build(builder).unwrap()
    }

    /// The test has the only offer, and the load is always moderate.
    fn with_offer(threads: u32, look: Duration) -> (Runtime, Arc<Workers>) {
        let workers = Workers::new(Limits { look, parks_min: 0, ..ANY_BUSY });
        workers.load().offer();
        let runtime = runtime(&workers, threads);
        until(|| workers.load().is_moderate());
        (runtime, workers)
    }

    fn until(mut holds: impl FnMut() -> bool) {
        let begun = Instant::now();
        while !holds() {
            assert!(begun.elapsed() < PATIENCE, "it does not come to that");
            thread::yield_now();
        }
    }

    fn until_resting(runtime: &Runtime, workers: &Workers, resting: u32) {
        until(|| {
            workers.load().feign_parks();
            runtime.block_on(runtime.spawn(async {})).is_ok() && workers.load().resting() == resting
        });
    }

    #[test]
    fn tasks_that_hold_their_threads_get_all_of_them() {
        const THREADS: u32 = 4;
        let workers = Workers::new(Limits { parks_min: 0, ..ANY_BUSY });
        let runtime = runtime(&workers, THREADS);
        until_resting(&runtime, &workers, THREADS - 1);
        let (begun, all_begun) = mpsc::channel();
        let mut ends = Vec::new();
        for _ in 0..THREADS {
            let ((end, ended), begun) = (mpsc::channel::<()>(), begun.clone());
            ends.push(end);
            runtime.spawn(async move { (begun.send(()), ended.recv()) });
        }
        (0..THREADS).for_each(|_| all_begun.recv_timeout(PATIENCE).expect("a thread for each"));
    }

    #[test]
    fn a_worker_for_which_a_task_has_yielded_does_not_rest() {
        let (runtime, workers) = with_offer(1, Limits::USUAL.look);
        let (answer, answered) = mpsc::channel();
        runtime.spawn(async {
            spawn(tokio::task::yield_now());
            spawn(async move { answer.send(workers.takes_offer()).unwrap() });
        });
        assert_eq!(answered.recv_timeout(PATIENCE), Ok(false));
    }

    #[test]
    fn timers_go_on_when_the_worker_that_has_watched_them_rests() {
        let (runtime, workers) = with_offer(2, 2 * PATIENCE);
        let (fired, has_fired) = mpsc::channel();
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            fired.send(())
        });
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            if workers.takes_offer() {
                workers.rest();
            }
        });
        let fired = has_fired.recv_timeout(PATIENCE);
        runtime.shutdown_background();
        assert_eq!(fired, Ok(()));
    }

    /// A completion runs where its sync has run, and holds the thread as that would.
    #[test]
    fn tasks_and_timers_go_on_while_the_worker_that_helps_hangs() {
        let workers = Workers::new(Limits { parks_min: 0, sync_max: Duration::MAX, ..ANY_BUSY });
        let wal = Wal::open(Arc::new(MemoryDisk::new()), WalConfig::default()).unwrap();
        let writer = wal.spawn_writer_thread().unwrap().thread().id();
        workers.help(&wal);
        let runtime = runtime(&workers, 2);
        let (mut index, mut hanging) = (0, None);
        until(|| {
            until_resting(&runtime, &workers, 1);
            index += 1;
            let ((end, ended), (tell, told)) = (mpsc::channel::<()>(), mpsc::channel());
            let done = Box::new(move |_| {
                let is_helper = thread::current().id() != writer;
                let _ = (tell.send(is_helper), is_helper.then(|| ended.recv()));
            });
            let log = wal.group(1);
            runtime.spawn(async move { log.append(vec![LogEntry { index, payload: "entry".into() }], done) });
            hanging = told.recv_timeout(PATIENCE).unwrap().then_some(end);
            hanging.is_some()
        });
        let (fired, has_fired) = mpsc::channel();
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            fired.send(())
        });
        let fired = has_fired.recv_timeout(PATIENCE);
        drop(hanging);
        wal.shutdown();
        assert_eq!(fired, Ok(()));
    }

    #[test]
    fn silence_ends_a_rest() {
        let (runtime, workers) = with_offer(2, Limits::USUAL.look);
        let (ended, has_ended) = mpsc::channel();
        runtime.spawn(async move {
            workers.load().answer_offer(true);
            workers.rest();
            ended.send(())
        });
        assert_eq!(has_ended.recv_timeout(PATIENCE), Ok(()));
    }

    #[test]
    fn workers_of_an_idle_node_stop_looking() {
        let workers = Workers::new(ANY_BUSY);
        let runtime = runtime(&workers, 2);
        until_resting(&runtime, &workers, 1);
        until(|| !workers.load().is_moderate());
        until(|| workers.load().resting() == 0);
    }
}
