//! Sizes and times of the shard runtime.

use std::time::Duration;

use archive::Archives;
use execution::Limits;

/// Every field has a default that suits both one node and a cluster. Counts are per shard,
/// unless they are said to be of the node: those are shared out evenly among its shards.
#[derive(Clone, Debug)]
pub struct Config {
    /// Requests that wait for the loop; more are refused as exhausted.
    pub inputs_max: usize,
    /// Of the node, and not shared out: what large requests may take of all logs together until they are answered. Others
    /// of their kind wait outside of their shards meanwhile. Large errands that the node sends have a third as much.
    pub allowance_bytes: u64,
    /// Of the node, and not shared out: large answers of reads and updates that have not reached their clients yet, and half as much each for tasks and for results of queries. Further callers wait.
    pub answers_bytes_max: usize,
    /// Of the node: large answers, and large runs that were loaded, after which shards let the runtime look at its sockets.
    pub toll_bytes: usize,
    /// Requests evaluated before what they wrote is proposed.
    pub batch_inputs_max: usize,
    /// Bytes of keys and values after which a batch is proposed.
    pub batch_bytes_max: usize,
    /// Batches proposed and not yet committed.
    pub pipeline_depth: usize,
    /// Of the node: bytes of batches that are committed and not yet in the store. Beyond that requests wait.
    pub unapplied_bytes_max: usize,
    /// Of the node: runs kept in memory. Those with a started workflow task are kept beyond it.
    pub cache_runs_max: usize,
    /// Of the node: runs kept in memory that are closed, deleted or far back in a backlog, for those who wait
    /// for their end or read them.
    pub cache_cold_runs_max: usize,
    /// Of the node: state and recent history kept in memory, by their weight in bytes. Schedules have half as much, and so
    /// have batch jobs.
    pub cache_bytes_max: usize,
    /// Of the node: so much is lent beside that, for large runs that are in use.
    pub loans_bytes_max: usize,
    /// Bytes of recent history kept with a run, for workers that follow it.
    pub cache_history_bytes_max: usize,
    /// Rows of a run's state that are read before it is asked whether its receipts can stay unread.
    pub load_first_rows: usize,
    /// From so many events on the core row of a run names its other rows.
    pub inventory_events_min: i64,
    /// From so many bytes on what a row of the state has of an event is stored only with that.
    pub excerpt_bytes_min: usize,
    /// How far ahead wake-ups are read into memory.
    pub timer_window: Duration,
    /// Of the node: timers in memory, and as many ends of retention times; the window shrinks when there are more.
    pub timers_max: usize,
    /// Wake-ups of each lane that are handled before the requests get their turn; after more requests than that, as many
    /// timers as requests. In a flood this sets how long each step of a request waits, and the share of a busy node that timers get.
    pub timers_per_turn_max: usize,
    /// Of the node: tasks that wait in memory for matching; more are found again by a scan.
    pub dispatch_tasks_max: usize,
    /// Tasks in one offer to matching.
    pub offer_tasks_max: usize,
    /// How long an offer may take.
    pub offer_timeout: Duration,
    /// Between two rounds of reports: offers that have failed, and changes of backlogs that matching holds back.
    pub report_interval: Duration,
    /// Of the node: queues in one such round; the others wait for the next.
    pub reports_max: usize,
    /// For so long a new leader leaves the workflow tasks that it finds to the workers that may
    /// have got them from the last one.
    pub adoption_window: Duration,
    /// Of the newest files of the node, in which tasks that were lost are looked for first. More than a checkpoint writes.
    pub glance_bytes: u64,
    /// So often each node that has tasks of the shard, or holds some back, is asked whether it still knows.
    pub lease_check: Duration,
    /// Of the node: errands to other runs that wait in memory; more are found again by a scan.
    pub errands_max: usize,
    /// Errands under way at once.
    pub errands_in_flight_max: usize,
    /// For each thread of the node: errands of all its shards that are sent at once. Requests wait behind those.
    pub errand_places: usize,
    /// How long one try of an errand may take, once it has a place.
    pub errand_timeout: Duration,
    /// Before the second try of an errand; doubles with each further one.
    pub errand_retry_min: Duration,
    /// The longest pause between two tries.
    pub errand_retry_max: Duration,
    /// Events of one page of history, unless the caller wants fewer.
    pub history_page_events_max: usize,
    /// Bytes after which a page of history ends.
    pub history_page_bytes_max: usize,
    /// How long a reader waits for new events before it gets an empty page.
    pub history_long_poll: Duration,
    /// Readers that wait for new events.
    pub history_waiters_max: usize,
    /// Queries of one run that wait for a workflow task.
    pub buffered_queries_max: usize,
    /// Bytes of history after which a reset lets others have their turn.
    pub reset_piece_bytes: usize,
    /// Removed runs in one batch.
    pub deletions_per_batch_max: usize,
    /// Where runs go when their time is over, if their namespace says so.
    pub archives: Archives,
    /// Before the archive is tried again after a failure; doubles with each further one.
    pub archive_retry_min: Duration,
    /// The longest pause between two tries.
    pub archive_retry_max: Duration,
    /// Hand an activity to a waiting poller in the batch that schedules it.
    pub fused_dispatch: bool,
    /// Compare rows with the cache after every proposal; for tests and simulation.
    pub verify_rows: bool,
    /// Limits that decisions depend on.
    pub limits: Limits,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            inputs_max: 4096,
            allowance_bytes: consensus::ALLOWANCE_BYTES,
            answers_bytes_max: 256 << 20,
            toll_bytes: 32 << 20,
            batch_inputs_max: 512,
            batch_bytes_max: 1 << 20,
            pipeline_depth: 4,
            unapplied_bytes_max: 64 << 20,
            cache_runs_max: 50_000,
            cache_cold_runs_max: 1024,
            cache_bytes_max: 144 << 20,
            loans_bytes_max: 512 << 20,
            cache_history_bytes_max: 64 << 10,
            // All of nearly any run that lives for a short time.
            load_first_rows: 16,
            // It makes each step larger, and shorter runs are seldom in many files.
            inventory_events_min: 100,
            // It costs a load one more block. From about here on that is made up for by what is not written.
            excerpt_bytes_min: 4 << 10,
            timer_window: Duration::from_secs(60),
            timers_max: 400_000,
            timers_per_turn_max: 128,
            dispatch_tasks_max: 100_000,
            offer_tasks_max: 256,
            offer_timeout: Duration::from_secs(5),
            report_interval: Duration::from_millis(100),
            reports_max: 2048,
            adoption_window: Duration::from_secs(1),
            glance_bytes: 96 << 20,
            lease_check: Duration::from_secs(1),
            errands_max: 100_000,
            errands_in_flight_max: 64,
            errand_places: 32,
            errand_timeout: Duration::from_secs(5),
            errand_retry_min: Duration::from_millis(50),
            errand_retry_max: Duration::from_secs(10),
            history_page_events_max: 256,
            history_page_bytes_max: 2 << 20,
            history_long_poll: Duration::from_secs(20),
            history_waiters_max: 10_000,
            buffered_queries_max: 1,
            reset_piece_bytes: 128 << 10,
            deletions_per_batch_max: 64,
            archives: Archives::default(),
            archive_retry_min: Duration::from_secs(1),
            archive_retry_max: Duration::from_secs(60),
            fused_dispatch: true,
            verify_rows: false,
            limits: Limits::default(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("history.{0} must not be zero")]
    Zero(&'static str),
}

/// What a shard gets in any case, however many there are.
const RUNS_MIN: usize = 64;
const CACHE_BYTES_MIN: usize = 512 << 10;
const TOLL_BYTES_MIN: usize = 256 << 10;
const TIMERS_MIN: usize = 1000;
const TASKS_MIN: usize = 256;
const REPORTS_MIN: usize = 16;

impl Config {
    /// The same with the node's budgets cut to those of one of `shards` shards. A budget
    /// that is small already stays as it is.
    #[must_use]
    pub(crate) fn per_shard(&self, shards: usize) -> Self {
        let share = |total: usize, min: usize| (total / shards.max(1)).max(min.min(total));
        Self {
            cache_runs_max: share(self.cache_runs_max, RUNS_MIN),
            cache_cold_runs_max: share(self.cache_cold_runs_max, RUNS_MIN),
            cache_bytes_max: share(self.cache_bytes_max, CACHE_BYTES_MIN),
            unapplied_bytes_max: share(self.unapplied_bytes_max, CACHE_BYTES_MIN),
            toll_bytes: share(self.toll_bytes, TOLL_BYTES_MIN),
            timers_max: share(self.timers_max, TIMERS_MIN),
            dispatch_tasks_max: share(self.dispatch_tasks_max, TASKS_MIN),
            reports_max: share(self.reports_max, REPORTS_MIN),
            errands_max: share(self.errands_max, TASKS_MIN),
            ..self.clone()
        }
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        let counts = [
            ("inputs_max", self.inputs_max),
            ("answers_bytes_max", self.answers_bytes_max),
            ("toll_bytes", self.toll_bytes),
            ("batch_inputs_max", self.batch_inputs_max),
            ("batch_bytes_max", self.batch_bytes_max),
            ("pipeline_depth", self.pipeline_depth),
            ("unapplied_bytes_max", self.unapplied_bytes_max),
            ("cache_runs_max", self.cache_runs_max),
            ("load_first_rows", self.load_first_rows),
            ("timers_max", self.timers_max),
            ("timers_per_turn_max", self.timers_per_turn_max),
            ("dispatch_tasks_max", self.dispatch_tasks_max),
            ("offer_tasks_max", self.offer_tasks_max),
            ("reports_max", self.reports_max),
            ("errands_max", self.errands_max),
            ("errands_in_flight_max", self.errands_in_flight_max),
            ("errand_places", self.errand_places),
            ("history_page_events_max", self.history_page_events_max),
            ("history_page_bytes_max", self.history_page_bytes_max),
            ("reset_piece_bytes", self.reset_piece_bytes),
            ("deletions_per_batch_max", self.deletions_per_batch_max),
        ];
        let durations = [
            ("timer_window", self.timer_window),
            ("offer_timeout", self.offer_timeout),
            ("report_interval", self.report_interval),
            ("lease_check", self.lease_check),
            ("errand_timeout", self.errand_timeout),
            ("errand_retry_min", self.errand_retry_min),
            ("errand_retry_max", self.errand_retry_max),
            ("history_long_poll", self.history_long_poll),
            ("archive_retry_min", self.archive_retry_min),
        ];
        if let Some((name, _)) = counts.into_iter().find(|(_, count)| *count == 0) {
            return Err(ConfigError::Zero(name));
        }
        if let Some((name, _)) = durations.into_iter().find(|(_, duration)| duration.is_zero()) {
            return Err(ConfigError::Zero(name));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(Config::default().validate(), Ok(()));
    }

    #[test]
    fn a_zero_is_named() {
        let config = Config { pipeline_depth: 0, ..Config::default() };
        assert_eq!(config.validate(), Err(ConfigError::Zero("pipeline_depth")));
    }

    #[test]
    fn shards_share_what_is_the_nodes() {
        let config = Config { cache_runs_max: 1000, dispatch_tasks_max: 10, ..Config::default() };
        let share = config.per_shard(4);
        assert_eq!((share.cache_runs_max, share.dispatch_tasks_max), (250, 10));
        assert_eq!(config.per_shard(500).cache_runs_max, RUNS_MIN);
        assert_eq!(share.inputs_max, config.inputs_max);
    }
}
