//! The index against the dumb model: the walk over all rows that answers while there is no
//! index. Both get the same requests and must give the same bytes.

mod crowds;
mod heavy;
mod names;
mod narrow;
mod rest;
mod room;
mod stragglers;
mod tally;
mod words;
mod zones;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::internal::visibility_request::Ask;
use api::internal::{Cells, CountExecutions, ListExecutions, VisibilityRequest, VisibilityResponse};
use base::{AttributeType, Entropy, SeededEntropy, cell_of};
use bytes::Bytes;
use cluster::VisibilityService;
use proptest::prelude::*;
use prost::Message;
use storage::{Batch, Kv, MemoryKv, Pairs, Scan};
use temporalio_protos::temporal::api::common::v1::{Memo, Payload, SearchAttributes, WorkflowExecution, WorkflowType};
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1::{
    CountWorkflowExecutionsResponse, ListWorkflowExecutionsResponse,
};
use tokio::time::Instant;

use super::*;
use crate::rows::{RowsPage, Run};
use crate::service::Service;

/// Rows under keys of the same kind as history's: `cell | namespace | workflow id | run id`.
struct Stored {
    kv: Arc<MemoryKv>,
    decoded: AtomicUsize,
    /// Each workflow seems to have too many runs to be read by its name.
    is_walked: bool,
}

impl Stored {
    fn in_store(kv: &Arc<MemoryKv>) -> Arc<Self> {
        Arc::new(Self { kv: Arc::clone(kv), decoded: AtomicUsize::new(0), is_walked: false })
    }
}

const PAGE_ROWS: usize = 7;

impl Rows for Stored {
    fn page(&self, namespace_id: Option<&str>, cursor: Option<Bytes>) -> Result<RowsPage, api::Error> {
        let start = cursor.unwrap_or_default();
        let pairs = self.kv.scan(&Scan::range(start, vec![0x10, 0], PAGE_ROWS)).expect("memory gives it");
        let next = (pairs.len() == PAGE_ROWS).then(|| [&pairs[PAGE_ROWS - 1].0[..], &[0]].concat().into());
        let rows = pairs.iter().map(|(key, value)| {
            let run = self.run(key).expect("a key");
            let info = self.info(&run, value).expect("a row");
            (run, info)
        });
        let rows = rows.filter(|(run, _)| namespace_id.is_none_or(|id| run.namespace_id == id)).collect();
        Ok(RowsPage { rows, next })
    }

    fn get(&self, run: &Run) -> Result<Option<WorkflowExecutionInfo>, api::Error> {
        Ok(self.kv.get(&self.key(run)).expect("memory gives it").and_then(|value| self.info(run, &value)))
    }

    fn of_workflow(
        &self,
        namespace_id: &str,
        workflow_id: &str,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Pairs, api::Error> {
        if self.is_walked {
            return Ok(vec![Default::default(); rows_max]);
        }
        let (namespace_id, workflow_id) = (namespace_id.to_owned(), workflow_id.to_owned());
        let scan = Scan::prefix(self.key(&Run { namespace_id, workflow_id, run_id: String::new() }), rows_max);
        Ok(self.kv.scan(&scan.up_to_bytes(bytes_max).reversed()).expect("memory gives it"))
    }

    fn is_row(&self, key: &[u8]) -> bool {
        key[0] < 0x10
    }

    fn has_rows(&self, start: &[u8], _: &[u8]) -> bool {
        self.is_row(start)
    }

    fn run(&self, key: &[u8]) -> Option<Run> {
        let ids = std::str::from_utf8(&key[2..]).ok()?;
        let [namespace_id, workflow_id, run_id] = ids.split('/').collect::<Vec<_>>()[..] else { return None };
        let owned = |id: &str| id.to_owned();
        Some(Run { namespace_id: owned(namespace_id), workflow_id: owned(workflow_id), run_id: owned(run_id) })
    }

    fn key(&self, run: &Run) -> Bytes {
        let ids = format!("{}/{}/{}", run.namespace_id, run.workflow_id, run.run_id);
        [&cell_of(&run.namespace_id, &run.workflow_id).to_be_bytes(), ids.as_bytes()].concat().into()
    }

    fn info(&self, _: &Run, value: &[u8]) -> Option<WorkflowExecutionInfo> {
        self.decoded.fetch_add(1, Ordering::Relaxed);
        WorkflowExecutionInfo::decode(value).ok()
    }
}

/// Choices of a seed.
struct Dice(SeededEntropy);

impl Dice {
    fn below(&self, end: u64) -> u64 {
        self.0.next_u64() % end
    }

    fn pick<T: Copy>(&self, of: &[T]) -> T {
        of[usize::try_from(self.below(of.len() as u64)).expect("small")]
    }

    fn time(&self) -> prost_types::Timestamp {
        let (seconds, nanos) = (1_700_000_000 + self.below(6).cast_signed(), self.pick(&[0, 1_000_000, 7]));
        prost_types::Timestamp { seconds, nanos }
    }

    fn run(&self) -> Run {
        let number = self.below(40);
        let workflow_id = if number.is_multiple_of(3) { "w".to_owned() } else { format!("w-{}", number % 7) };
        let run_id = format!("0199a0b1-0000-7000-8000-{number:012}");
        let run_id = if number == 13 { "no uuid".to_owned() } else { run_id };
        Run { namespace_id: self.pick(&["one", "two"]).to_owned(), workflow_id, run_id }
    }

    fn info(&self, run: &Run) -> WorkflowExecutionInfo {
        let execution = WorkflowExecution { workflow_id: run.workflow_id.clone(), run_id: run.run_id.clone() };
        let other = WorkflowExecution { workflow_id: "w-1".to_owned(), run_id: "r".to_owned() };
        let is_closed = self.below(2) == 0;
        let fields = (0..self.below(5)).map(|_| {
            let (name, values) = self.pick::<(&str, &[&str])>(&[
                ("Color", &["\"red\"", "\"reddish\"", "\"blue\"", "[\"red\"]", "\"\"", "7", "null"]),
                ("Tags", &["[\"a\"]", "[\"a\",\"b\"]", "[\"b\",\"ab\"]", "[]", "\"a\"", "[null]", "[\"\\u0061\"]"]),
                ("Note", &["\"A quick brown fox\"", "\"brown, quick\"", "\"Foxes\"", "\"\""]),
                ("Size", &["1", "2", "-3", "2.5", "\"large\"", "[2]", "99999999999999999999"]),
                ("Price", &["1", "2.5", "-0.5", "1e3"]),
                ("Urgent", &["true", "false", "0"]),
                ("Due", &["\"2030-01-02T03:04:05Z\"", "\"2023-11-14T22:13:22.000000007Z\"", "\"soon\""]),
                ("TemporalNamespaceDivision", &["\"hidden\"", "\"\""]),
                ("BuildIds", &["[\"v1\"]", "[\"v1\",\"v2\"]"]),
            ]);
            (name, self.pick(values).as_bytes().to_vec())
        });
        let fields = fields.map(|(name, data)| (name.to_owned(), Payload { data, ..Payload::default() })).collect();
        WorkflowExecutionInfo {
            root_execution: Some(if self.below(3) == 0 { other.clone() } else { execution.clone() }),
            parent_execution: (self.below(3) == 0).then_some(other),
            execution: Some(execution),
            r#type: Some(WorkflowType { name: self.pick(&["Order", "Refund", ""]).to_owned() }),
            task_queue: self.pick(&["orders", "refunds"]).to_owned(),
            start_time: Some(self.time()),
            execution_time: Some(self.time()),
            close_time: is_closed.then(|| self.time()),
            execution_duration: is_closed.then_some(prost_types::Duration { seconds: 2, nanos: 5 }),
            status: if is_closed { 2 + i32::try_from(self.below(4)).expect("small") } else { 1 },
            history_length: self.below(20).cast_signed(),
            search_attributes: Some(SearchAttributes { indexed_fields: fields }),
            memo: (self.below(16) == 0).then(|| memo(self.pick(&[3000, 20_000]))),
            ..WorkflowExecutionInfo::default()
        }
    }

    fn condition(&self, depth: u64) -> String {
        if depth > 0 && self.below(2) == 0 {
            let (left, right) = (self.condition(depth - 1), self.condition(depth - 1));
            return match self.below(3) {
                0 => format!("({left} AND {right})"),
                1 => format!("({left} OR {right})"),
                _ => format!("NOT ({left})"),
            };
        }
        let (names, values, operators) = self.pick::<(&[&str], &[&str], u64)>(&[
            (
                &["Color", "WorkflowType", "WorkflowId", "RootWorkflowId", "TaskQueue"],
                &["'red'", "'Order'", "'w'", "'w-1'", "''"],
                12,
            ),
            (
                &["RunId", "RootRunId", "ParentRunId"],
                &["'r'", "'no uuid'", "'0199a0b1-0000-7000-8000-000000000012'"],
                12,
            ),
            (&["Size", "Price", "HistoryLength"], &["1", "2.5", "-3", "7"], 10),
            (
                &["StartTime", "CloseTime", "ExecutionTime", "Due"],
                &["'2023-11-14T22:13:22Z'", "1700000003000000007"],
                10,
            ),
            (&["ExecutionDuration"], &["'2s'", "2000000005"], 8),
            (&["Tags", "BuildIds"], &["'a'", "'b'", "'v1'", "'v'"], 6),
            (&["ExecutionStatus"], &["'Running'", "'Completed'", "4"], 4),
            (&["Note"], &["'fox'", "'fox*'", "'\"quick brown\"'", "'FOXES'", "'\"brown f*\" dog'"], 2),
            (&["Urgent"], &["true", "false"], 2),
            (&["TemporalNamespaceDivision"], &["'hidden'"], 4),
        ]);
        let (name, value, other) = (self.pick(names), self.pick(values), self.pick(values));
        let operator = match self.below(operators + 2) {
            // Lists have no order.
            operator @ 6.. if operators == 6 => operator + 6,
            operator => operator,
        };
        match operator {
            0 => format!("{name} = {value}"),
            1 => format!("{name} != {value}"),
            _ if operators == 2 => format!("{name} IS NOT NULL"),
            2 => format!("{name} IN ({value}, {other})"),
            3 => format!("{name} NOT IN ({value}, {other})"),
            4 => format!("{name} IS NULL"),
            5 => format!("{name} IS NOT NULL"),
            6 => format!("{name} < {value}"),
            7 => format!("{name} >= {value}"),
            8 => format!("{name} > {value}"),
            9 => format!("{name} <= {value}"),
            10 => format!("{name} BETWEEN {value} AND {other}"),
            11 => format!("{name} NOT BETWEEN {value} AND {other}"),
            12 => format!("{name} STARTS_WITH {value}"),
            _ => format!("{name} NOT STARTS_WITH {value}"),
        }
    }

    fn request(&self) -> VisibilityRequest {
        let list = ListExecutions { page_size: 1 + u32::try_from(self.below(9)).expect("small"), ..Default::default() };
        let ask = if self.below(3) == 0 { Ask::Count(CountExecutions {}) } else { Ask::List(list) };
        let mut query = if self.below(4) == 0 { String::new() } else { self.condition(2) };
        if self.below(6) == 0 {
            let named = self.pick(&[
                "WorkflowId = 'w'",
                "WorkflowId IN ('w-1', 'w-2', 'x')",
                "(WorkflowId = 'w' OR WorkflowId = 'w-4')",
            ]);
            query = if query.is_empty() { named.to_owned() } else { format!("{named} AND {query}") };
        }
        match (&ask, self.below(3)) {
            (Ask::Count(_), 0) => {
                query += self.pick(&[" GROUP BY ExecutionStatus", " GROUP BY TemporalNamespaceDivision"])
            }
            (Ask::List(_), 0) => {
                let attributes =
                    ["Color", "Size DESC", "Tags", "RootWorkflowId", "CloseTime", "StartTime DESC, Price", "Due DESC"];
                query = format!("{query} ORDER BY {}", self.pick(&attributes));
            }
            _ => {}
        }
        let cells = if self.below(3) == 0 {
            vec![Cells { start: 100, end: 2000 }, Cells { start: 3000, end: 4000 }]
        } else {
            vec![]
        };
        VisibilityRequest {
            namespace_id: "one".to_owned(),
            query,
            custom_attributes: custom(),
            ask: Some(ask),
            cells,
            may_cut: true,
            unwanted_bytes_min: 0,
        }
    }
}

fn memo(bytes: usize) -> Memo {
    Memo { fields: [("note".to_owned(), Payload { data: vec![0; bytes], ..Payload::default() })].into() }
}

fn custom() -> std::collections::HashMap<String, i32> {
    use AttributeType::{Bool, Datetime, Double, Int, Keyword, KeywordList, Text};
    let named = [("Color", Keyword), ("Tags", KeywordList), ("Note", Text), ("Size", Int), ("Price", Double)];
    let more = [("Urgent", Bool), ("Due", Datetime)];
    named.into_iter().chain(more).map(|(name, kind)| (name.to_owned(), kind as i32)).collect()
}

/// Some writes, as replicas do them.
fn write(dice: &Dice, kv: &dyn Kv, rows: &dyn Rows) {
    let mut batch = Batch::default();
    for _ in 0..dice.below(12) {
        let run = dice.run();
        match dice.below(24) {
            0 => {
                let start = u16::try_from(dice.below(4000)).expect("small");
                batch.delete_range(start.to_be_bytes().to_vec(), (start + 96).to_be_bytes().to_vec());
            }
            // Of a part of a cell.
            1 => batch.delete_range(rows.key(&run), [&rows.key(&run)[..], &[0]].concat()),
            2..=4 => batch.delete(rows.key(&run)),
            _ => batch.put(rows.key(&run), dice.info(&run).encode_to_vec()),
        }
    }
    kv.write(batch).expect("memory takes it");
}

/// Maps of attributes are encoded in any order.
fn comparable(response: &VisibilityResponse, is_list: bool) -> impl PartialEq + std::fmt::Debug + use<> {
    let share = response.share.clone().unwrap_or_default();
    let executions = share.executions.into_iter().map(|listed| {
        (listed.place, listed.execution.map(|info| WorkflowExecutionInfo::decode(info).expect("an execution")))
    });
    let page = is_list.then(|| ListWorkflowExecutionsResponse::decode(&response.body[..]).expect("a page"));
    let counts = (!is_list).then(|| CountWorkflowExecutionsResponse::decode(&response.body[..]).expect("counts"));
    (executions.collect::<Vec<_>>(), share.count, share.groups, page, counts)
}

/// Writes what is there less than before.
fn replay(kv: &dyn Kv, before: &MemoryKv) {
    let rows = |kv: &dyn Kv| kv.scan(&Scan::range(vec![0], vec![0x10], usize::MAX)).expect("memory gives it");
    let (now, before) = (rows(kv), rows(before));
    for (key, _) in now.iter().filter(|(key, _)| !before.iter().any(|(other, _)| other == key)) {
        let mut batch = Batch::default();
        batch.delete(key.clone());
        kv.write(batch).expect("memory takes it");
    }
    for (key, value) in before.into_iter().filter(|pair| !now.contains(pair)) {
        let mut batch = Batch::default();
        batch.put(key, value);
        kv.write(batch).expect("memory takes it");
    }
}

/// One request, and for all pages that there are.
async fn compare(mut request: VisibilityRequest, walk: &Service, indexed: &Service) {
    let deadline = Instant::now() + Duration::from_secs(600);
    loop {
        let is_list = matches!(request.ask, Some(Ask::List(_)));
        let expected = walk.call(request.clone(), deadline).await;
        let expected = expected.unwrap_or_else(|error| panic!("{request:?}: {error}"));
        let response = indexed.call(request.clone(), deadline).await.expect("the other found nothing wrong");
        assert_eq!(comparable(&response, is_list), comparable(&expected, is_list), "{request:?}");
        let Some(Ask::List(list)) = &mut request.ask else { return };
        let page = ListWorkflowExecutionsResponse::decode(response.body).expect("a response");
        list.next_page_token = page.next_page_token.into();
        if list.next_page_token.is_empty() {
            return;
        }
    }
}

async fn check(seed: u64) {
    let dice = Dice(SeededEntropy::new(seed));
    let memory = Arc::new(MemoryKv::new());
    let rows: Arc<dyn Rows> = Stored::in_store(&memory);
    for _ in 0..dice.below(20) {
        write(&dice, &*memory, &*rows);
    }
    let head_rows = 1 + usize::try_from(dice.below(12)).expect("small");
    let open = || Index::new(Arc::clone(&memory) as _, Arc::clone(&rows), head_rows, 1 << 20).expect("memory gives it");
    let walked = Arc::new(Stored { kv: Arc::clone(&memory), decoded: AtomicUsize::new(0), is_walked: true });
    let unbuilt =
        Index::new(Arc::clone(&memory) as _, Arc::clone(&walked) as _, HEAD_ROWS, 0).expect("memory gives it");
    let walk = Service::new(walked, unbuilt, None);
    let mut index = open();
    let (mut retired, mut request) = (Vec::new(), dice.request());
    for _ in 0..40 {
        if dice.below(12) == 0 {
            // A crash: what was not written down is gone, and comes again from the log.
            let before = memory.copy();
            memory.power_cut(dice.below(100));
            if dice.below(3) == 0 {
                // Somebody has deleted the index.
                let mut batch = Batch::default();
                batch.delete_range(vec![0xF2], vec![0xF3]);
                memory.write(batch).expect("memory takes it");
            }
            index = open();
            retired.clear();
            replay(&IndexedKv::new(Arc::clone(&memory) as _, index.clone()), &before);
        }
        let kv = IndexedKv::new(Arc::clone(&memory) as _, index.clone());
        let indexed = Service::new(Arc::clone(&rows), index.clone(), None);
        if dice.below(3) == 0 && index.progress().is_none() {
            (0..dice.below(9)).for_each(|_| index.locked().spaces.rest_if_quiet());
        }
        write(&dice, &kv, &*rows);
        // A query that was given up when it found a segment at rest.
        drop(index.try_settled());
        for _ in 0..dice.below(24) {
            index.step(&mut retired).expect("memory gives it");
        }
        if dice.below(6) == 0 {
            memory.checkpoint().expect("memory takes it");
        }
        // The last one again: segments remember what they have answered.
        compare(request, &walk, &indexed).await;
        request = dice.request();
        compare(request.clone(), &walk, &indexed).await;
    }
    let is_done = (0..10_000).any(|_| !index.step(&mut retired).expect("memory gives it") && retired.is_empty());
    assert!(is_done, "there is an end to the work");
    assert_eq!(index.progress(), None, "complete");
    let columns = memory.scan(&Scan::prefix(vec![0xF2, 4], 1 << 20)).expect("memory gives it");
    let kept: usize = columns.iter().map(|(_, piece)| piece.len()).sum();
    assert_eq!(index.size_bytes(), kept as u64, "and nothing else is kept");
}

async fn view(index: &Index) -> View {
    index.view("one", &mut Turn::new()).await.expect("memory gives it").expect("it is complete")
}

/// Their records, in the store.
fn change_segments(kv: &MemoryKv, change: impl Fn(&mut api::internal::IndexSegment)) {
    let mut batch = Batch::default();
    for (key, record) in kv.scan(&Scan::prefix(vec![0xF2, 1], usize::MAX)).expect("memory gives it") {
        let mut record = Message::decode(record).expect("a segment");
        change(&mut record);
        batch.put(key, record.encode_to_vec());
    }
    kv.write(batch).expect("memory takes it");
}

/// A complete index with heads of four rows.
struct Small {
    rows: Arc<Stored>,
    index: Index,
}

impl Small {
    fn new() -> Self {
        Self::with_heads(4)
    }

    fn with_heads(head_rows: usize) -> Self {
        let memory = Arc::new(MemoryKv::new());
        let rows = Stored::in_store(&memory);
        let index = Index::new(memory, Arc::clone(&rows) as _, head_rows, 1 << 20).expect("memory gives it");
        let small = Self { rows, index };
        small.catch_up();
        small
    }

    fn catch_up(&self) {
        let mut retired = Vec::new();
        let is_done = (0..100).any(|_| !self.index.step(&mut retired).expect("memory gives it") && retired.is_empty());
        assert!(is_done, "there is an end to the work");
    }

    /// A write, and one look of the upkeep.
    fn put(&self, number: usize, is_readable: bool) {
        self.write(number, is_readable);
        self.catch_up();
    }

    fn write(&self, number: usize, is_readable: bool) {
        let run = Run { namespace_id: "one".to_owned(), workflow_id: "w".to_owned(), run_id: number.to_string() };
        let execution = Some(WorkflowExecution { workflow_id: run.workflow_id.clone(), run_id: run.run_id.clone() });
        let info = WorkflowExecutionInfo { execution, ..Default::default() };
        let mut batch = Batch::default();
        batch.put(self.rows.key(&run), if is_readable { info.encode_to_vec() } else { vec![0xff] });
        IndexedKv::new(Arc::clone(&self.rows.kv) as _, self.index.clone()).write(batch).expect("memory takes it");
    }

    async fn count(&self) -> i64 {
        let ask = Some(Ask::Count(CountExecutions {}));
        let request = VisibilityRequest { namespace_id: "one".to_owned(), ask, ..Default::default() };
        let service = Service::new(Arc::clone(&self.rows) as _, self.index.clone(), None);
        let response = service.call(request, Instant::now() + Duration::from_secs(600)).await.expect("a count");
        CountWorkflowExecutionsResponse::decode(response.body).expect("a count").count
    }

    fn decoded(&self) -> usize {
        self.rows.decoded.load(Ordering::Relaxed)
    }
}

#[tokio::test]
async fn a_row_is_decoded_once_and_not_before_somebody_looks() {
    let small = Small::new();
    [0, 1, 0, 1, 0].into_iter().for_each(|number| small.put(number, true));
    assert_eq!(small.decoded(), 0);
    assert_eq!((small.count().await, small.count().await, small.decoded()), (2, 2, 2));
    [2, 3].into_iter().for_each(|number| small.put(number, true));
    assert!(small.index.size_bytes() > 0, "the head is a segment now");
    assert_eq!((small.count().await, small.decoded()), (4, 4));
}

#[tokio::test]
async fn a_row_that_nobody_lists_is_decoded_once_for_its_segment() {
    let small = Small::new();
    [0, 1, 0, 2, 2, 3].into_iter().for_each(|number| small.put(number, true));
    assert!(small.index.size_bytes() > 0, "the head is a segment now");
    assert_eq!((small.decoded(), small.count().await, small.decoded()), (4, 4, 4));
}

#[tokio::test]
async fn rows_are_decoded_ahead_when_changes_pause() {
    let small = Small::with_heads(100);
    (0..3).for_each(|number| small.put(number, true));
    assert_eq!(small.decoded(), 0);
    small.catch_up();
    assert_eq!((small.decoded(), small.count().await, small.decoded()), (3, 3, 3));
}

#[tokio::test]
async fn after_a_list_a_row_is_decoded_at_each_look_that_finds_it_changed() {
    let small = Small::with_heads(100);
    assert_eq!(small.count().await, 0);
    (0..2).for_each(|_| small.put(0, true));
    assert_eq!(small.decoded(), 2);
    (0..5).for_each(|_| small.write(0, true));
    small.catch_up();
    assert_eq!((small.decoded(), small.count().await, small.decoded()), (3, 1, 3));
}

#[tokio::test]
async fn a_large_head_is_looked_at_in_pieces() {
    let small = Small::with_heads(HEAD_ROWS);
    (0..2500).for_each(|number| small.put(number, true));
    assert_eq!(view(&small.index).await.pieces(), 3);
    assert_eq!(small.count().await, 2500);
}

#[test]
fn the_upkeep_looks_only_at_namespaces_that_have_changed_and_forgets_empty_ones() {
    let small = Small::new();
    let kv = IndexedKv::new(Arc::clone(&small.rows.kv) as _, small.index.clone());
    let write = |namespace: usize, runs: std::ops::Range<usize>, is_there: bool| {
        let mut batch = Batch::default();
        for run_id in runs.map(|run| run.to_string()) {
            let execution = Some(WorkflowExecution { workflow_id: "w".to_owned(), run_id: run_id.clone() });
            let key = small.rows.key(&Run { namespace_id: namespace.to_string(), workflow_id: "w".to_owned(), run_id });
            let row = WorkflowExecutionInfo { execution, ..Default::default() }.encode_to_vec();
            if is_there { batch.put(key, row) } else { batch.delete(key) }
        }
        kv.write(batch).expect("memory takes it");
    };
    // For segments to merge, and for those to write down.
    let looks = || {
        let (mut spaces, mut parts) = (0, 0);
        let mut state = small.index.settled().expect("memory gives it");
        state.spaces.write_down(|_| parts += 1);
        state.spaces.first_to_merge(|_| -> Option<()> {
            spaces += 1;
            None
        });
        (spaces, parts)
    };
    (0..40).for_each(|namespace| write(namespace, 0..3, true));
    small.catch_up();
    assert_eq!(small.index.locked().spaces.head_weight(), 15, "no head was full, but all together");
    assert_eq!(looks(), (0, 0));
    write(9, 3..4, true);
    write(9, 3..4, false);
    assert_eq!(looks(), (0, 0), "only its head has changed");
    write(9, 0..1, false);
    assert_eq!(looks(), (1, 1));
    (0..40).for_each(|namespace| write(namespace, 0..3, false));
    small.catch_up();
    let state = small.index.locked();
    assert!((0..40).all(|namespace| state.spaces.get(&namespace.to_string()).is_none()));
    assert_eq!((state.spaces.head_weight(), state.spaces.with_heads().count()), (0, 0));
}

#[tokio::test]
async fn rows_that_cannot_be_read_are_left_out() {
    let small = Small::new();
    // A whole head of them, one with some, and some that stay in a head.
    let mut readable = 0;
    for number in 0..10 {
        let is_readable = [5, 6, 9].contains(&number);
        small.put(number, is_readable);
        readable += i64::from(is_readable);
        assert_eq!(small.count().await, readable);
    }
    small.put(0, true);
    assert_eq!(small.count().await, readable + 1);
}

/// Ten segments of four runs, in the order of their times. The cache keeps no column.
struct Aged {
    rows: Arc<Stored>,
    index: Index,
}

impl Aged {
    const RUNS: i64 = 30;

    /// The last run of each segment is open there, and closed in the next.
    fn new() -> Self {
        Self::of((0..=Self::RUNS).flat_map(|number| [(number, false), (number, true)]))
    }

    /// One run of each segment stays open.
    fn with_open_runs() -> Self {
        Self::of((0..40).map(|number| (number, number % 4 != 0)))
    }

    /// Runs by their numbers, and whether they have closed.
    fn of(changes: impl Iterator<Item = (i64, bool)>) -> Self {
        let rows = Stored::in_store(&Arc::new(MemoryKv::new()));
        let aged = Self { index: Self::open(&rows), rows };
        aged.write(|_| {});
        for (number, is_closed) in changes {
            let (workflow_id, run_id) = (number.to_string(), "r".to_owned());
            let execution = Some(WorkflowExecution { workflow_id: workflow_id.clone(), run_id: run_id.clone() });
            let start_time = Some(prost_types::Timestamp { seconds: 1000 + number, nanos: 0 });
            let close_time = start_time.filter(|_| is_closed);
            let info = WorkflowExecutionInfo { execution, start_time, close_time, ..Default::default() };
            let key = aged.rows.key(&Run { namespace_id: "one".to_owned(), workflow_id, run_id });
            aged.write(|batch| batch.put(key, info.encode_to_vec()));
        }
        aged
    }

    fn open(rows: &Arc<Stored>) -> Index {
        Index::new(Arc::clone(&rows.kv) as _, Arc::clone(rows) as _, 4, 0).expect("memory gives it")
    }

    fn write(&self, fill: impl FnOnce(&mut Batch)) {
        let mut batch = Batch::default();
        fill(&mut batch);
        IndexedKv::new(Arc::clone(&self.rows.kv) as _, self.index.clone()).write(batch).expect("memory takes it");
        while self.index.step(&mut Vec::new()).expect("memory gives it") {}
    }

    /// Whoever reads one of these from now on fails.
    fn lose(&self, segments: std::ops::Range<u64>) {
        let columns_of = |segment: u64| [&[0xF2, 4], &segment.to_be_bytes()[..]].concat();
        self.write(|batch| batch.delete_range(columns_of(segments.start), columns_of(segments.end)));
    }

    /// Of one run; returns the next token.
    async fn page(&self, query: &str, next_page_token: Bytes) -> Bytes {
        let (ask, query) = (Some(Ask::List(ListExecutions { page_size: 1, next_page_token })), query.to_owned());
        let request = VisibilityRequest { namespace_id: "one".to_owned(), query, ask, ..Default::default() };
        let service = Service::new(Arc::clone(&self.rows) as _, self.index.clone(), None);
        let response = service.call(request, Instant::now() + Duration::from_secs(600)).await.expect("a page");
        ListWorkflowExecutionsResponse::decode(response.body).expect("a page").next_page_token.into()
    }
}

#[tokio::test]
async fn a_page_reads_neither_older_nor_newer_segments() {
    for query in ["", "ORDER BY StartTime", "ORDER BY CloseTime DESC", "ORDER BY TaskQueue, StartTime DESC"] {
        let aged = Aged::new();
        let mut token = Bytes::new();
        for _ in 0..Aged::RUNS / 2 {
            token = aged.page(query, token).await;
        }
        [0..3, 7..10].into_iter().for_each(|segments| aged.lose(segments));
        aged.page(query, token).await;
        assert_eq!(aged.index.progress(), None, "no column was missed");
    }
}

#[test]
fn the_index_is_kept_over_a_restart_after_a_replica_has_gone() {
    let aged = Aged::new();
    let cell = cell_of("one", &Aged::RUNS.to_string()).index();
    aged.write(|batch| batch.delete_range(cell.to_be_bytes().to_vec(), (cell + 1).to_be_bytes().to_vec()));
    let index = Aged::open(&aged.rows);
    index.step(&mut Vec::new()).expect("memory gives it");
    assert_eq!(index.progress(), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn the_index_answers_as_a_walk_over_all_rows_does(seed in any::<u64>()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime.block_on(check(seed));
    }
}
