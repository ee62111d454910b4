//! A namespace over weeks, with runs of all lives and a retention: what has to stay awake, and that lists are right.

use std::collections::BTreeMap;

use base::Timestamp;

use super::*;

/// So that full segments have up to 255 rows, and the merges are like those of a server.
const HEAD: usize = 16;
const MINUTE: u64 = 60;
const DAY: u64 = 24 * 60 * MINUTE;
const RETENTION: u64 = 4 * DAY;

/// A segment fills in a few hours.
struct Weeks {
    small: Small,
    dice: Dice,
    /// In seconds, as all times here.
    now: u64,
    each_minute: u64,
    /// What is to be written, by its time and its key. None: the run is removed.
    due: BTreeMap<(u64, Bytes), Option<WorkflowExecutionInfo>>,
}

fn time(seconds: u64) -> Option<prost_types::Timestamp> {
    Some(prost_types::Timestamp { seconds: seconds.cast_signed(), nanos: 0 })
}

impl Weeks {
    fn new() -> Self {
        let (small, dice) = (Small::with_heads(HEAD), Dice(SeededEntropy::new(1)));
        Self { small, dice, now: 1_700_000_000, each_minute: 0, due: BTreeMap::new() }
    }

    fn start(&mut self, prefix: &str, life: u64) {
        let run_id = format!("{prefix}{}", self.dice.0.uuid_at(Timestamp::from_millis(self.now * 1000)));
        let execution = Some(WorkflowExecution { workflow_id: "w".to_owned(), run_id: run_id.clone() });
        let key = self.small.rows.key(&Run { namespace_id: "one".to_owned(), workflow_id: "w".to_owned(), run_id });
        let open = WorkflowExecutionInfo { execution, start_time: time(self.now), status: 1, ..Default::default() };
        let closed = WorkflowExecutionInfo { close_time: time(self.now + life), status: 2, ..open.clone() };
        let writes = [(0, Some(open)), (life, Some(closed)), (life + RETENTION, None)];
        self.due.extend(writes.map(|(after, row)| ((self.now + after, key.clone()), row)));
    }

    /// `run` tells the beginning of an id, and a life.
    fn pass(&mut self, seconds: u64, run: impl Fn(&Dice) -> (&'static str, u64)) {
        for _ in 0..seconds / MINUTE {
            // At an even rate segments would come and go in step.
            if (self.now / MINUTE).is_multiple_of(60) {
                self.each_minute = self.dice.below(4);
            }
            for _ in 0..self.each_minute {
                let (prefix, life) = run(&self.dice);
                self.start(prefix, life);
            }
            self.now += MINUTE;
            let (later, mut batch) = (self.due.split_off(&(self.now, Bytes::new())), Batch::default());
            for ((_, key), row) in std::mem::replace(&mut self.due, later) {
                match row {
                    Some(row) => batch.put(key, row.encode_to_vec()),
                    None => batch.delete(key),
                }
            }
            let Small { rows, index } = &self.small;
            IndexedKv::new(Arc::clone(&rows.kv) as _, index.clone()).write(batch).expect("memory takes it");
            self.small.catch_up();
            index.locked().spaces.rest_if_quiet();
        }
    }

    fn restart(&mut self) {
        self.small = started(&self.small.rows.kv);
        self.small.catch_up();
    }

    /// Of the rows of all segments.
    fn percent_awake(&self) -> usize {
        let state = self.small.index.locked();
        let rows = |is_counted: fn(bool) -> bool| -> usize {
            state.spaces.parts().filter(|part| is_counted(part.is_resting())).map(|part| part.stored.rows()).sum()
        };
        100 * rows(|is_resting| !is_resting) / rows(|_| true)
    }
}

fn started(kv: &Arc<MemoryKv>) -> Small {
    let rows = Stored::in_store(kv);
    let index = Index::new(Arc::clone(kv) as _, Arc::clone(&rows) as _, HEAD, 1 << 20);
    Small { rows, index: index.expect("memory gives it") }
}

async fn check_lists(Small { rows, index }: &Small) {
    let unbuilt = Index::new(Arc::new(MemoryKv::new()), Arc::clone(rows) as _, HEAD_ROWS, 0).expect("memory gives it");
    let [walk, indexed] = [unbuilt, index.clone()].map(|index| Service::new(Arc::clone(rows) as _, index, None));
    let list = |page_size| Ask::List(ListExecutions { page_size, ..Default::default() });
    for (query, ask) in [
        ("ExecutionStatus = 'Running' ORDER BY StartTime", list(20)),
        ("", list(500)),
        ("GROUP BY ExecutionStatus", Ask::Count(CountExecutions {})),
    ] {
        let (namespace_id, query) = ("one".to_owned(), query.to_owned());
        compare(VisibilityRequest { namespace_id, query, ask: Some(ask), ..Default::default() }, &walk, &indexed).await;
    }
}

/// The most that are awake at any hour of a day, in per cent, when retention has been at work for three days.
async fn awake_at_most(run: impl Fn(&Dice) -> (&'static str, u64) + Copy) -> usize {
    let mut weeks = Weeks::new();
    weeks.pass(3 * DAY, run);
    weeks.restart();
    weeks.pass(4 * DAY, run);
    let hours = (0..24).map(|_| {
        weeks.pass(60 * MINUTE, run);
        weeks.percent_awake()
    });
    let most = hours.max().expect("a day has hours");
    check_lists(&weeks.small).await;
    most
}

#[tokio::test]
async fn what_retention_has_left_of_old_segments_keeps_no_new_ones_awake() {
    assert_eq!(awake_at_most(|_| ("", 1)).await, 2);
}

#[tokio::test]
async fn runs_that_live_for_days_keep_only_their_own_segments_awake() {
    let run = |dice: &Dice| ("", if dice.below(20) == 0 { 1 + dice.below(RETENTION) } else { 1 });
    assert_eq!(awake_at_most(run).await, 10);
}

#[tokio::test]
async fn ids_that_are_of_no_time_keep_only_their_own_segments_awake() {
    assert_eq!(awake_at_most(|dice| (if dice.below(100) == 0 { "batch:" } else { "" }, 1)).await, 4);
}

#[tokio::test]
async fn a_crash_after_any_write_of_a_merge_into_two_loses_no_run_and_doubles_none() {
    let mut weeks = Weeks::new();
    let kv = Arc::clone(&weeks.small.rows.kv);
    let kinds = |small: &Small| -> Vec<bool> {
        small.index.locked().spaces.parts().map(|part| part.stored.is_of_stragglers()).collect()
    };
    let has_merged = (0..DAY / MINUTE).any(|_| {
        kv.checkpoint().expect("memory takes it");
        weeks.pass(MINUTE, |dice| ("", if dice.below(4) == 0 { DAY } else { 1 }));
        kinds(&weeks.small).contains(&true)
    });
    assert!(has_merged && kinds(&weeks.small).contains(&false));
    let stored = |kv: &MemoryKv, prefix: &[u8]| kv.scan(&Scan::prefix(prefix.to_vec(), usize::MAX)).expect("it gives");
    let mut were_merged = Vec::new();
    for writes in 0.. {
        let left = Arc::new(kv.copy());
        left.power_cut(writes);
        let is_last = stored(&left, &[0xF2]) == stored(&kv, &[0xF2]);
        let small = started(&left);
        // The first step reads what is stored.
        small.index.step(&mut Vec::new()).expect("memory gives it");
        assert_eq!(small.index.progress(), None, "it is not made anew after {writes} writes");
        were_merged.push(kinds(&small).contains(&true));
        check_lists(&small).await;
        small.catch_up();
        check_lists(&small).await;
        let kept: usize = stored(&left, &[0xF2, 4]).iter().map(|(_, piece)| piece.len()).sum();
        assert_eq!(small.index.size_bytes(), kept as u64, "no other columns are kept after {writes} writes");
        if is_last {
            break;
        }
    }
    were_merged.dedup();
    assert_eq!(were_merged, [false, true]);
}
