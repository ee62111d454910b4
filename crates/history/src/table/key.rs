//! The parts that keys are made of.
//!
//! An id is written as `0x01 | 16 bytes` when it is a UUID in its canonical text form (run
//! ids and namespace ids are), else as `0x02 | length (u16) | bytes`. Both forms say where
//! they end, so a key prefix that ends behind an id matches that id only.

use base::Cell;
use execution::workflow::RowKey;
use storage::{PrefixExtractor, TimelineName};

use crate::run::{RunKey, WorkflowKey};

/// The second part of every key. Ids are never reused, not even of a table that is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Table {
    Current = 1,
    State = 2,
    History = 3,
    Timer = 4,
    Pending = 5,
    Visible = 6,
    Schedule = 7,
    Batch = 8,
    Expired = 9,
    Retention = 10,
    Reclaimed = 11,
}

const UUID: u8 = 1;
const TEXT: u8 = 2;
/// `cell | table id`.
pub(crate) const HEADER_BYTES: usize = 3;
const CAPACITY: usize = 96;

/// The longest id that fits; the frontend refuses far shorter ones.
const ID_BYTES_MAX: usize = u16::MAX as usize;

pub(crate) fn header(cell: Cell, table: Table) -> Vec<u8> {
    let mut key = Vec::with_capacity(CAPACITY);
    key.extend(cell.to_be_bytes());
    key.push(table as u8);
    key
}

pub(crate) fn put_id(key: &mut Vec<u8>, id: &str) {
    if let Some(uuid) = canonical_uuid(id) {
        key.push(UUID);
        key.extend(uuid.as_bytes());
        return;
    }
    let bytes = &id.as_bytes()[..id.len().min(ID_BYTES_MAX)];
    key.push(TEXT);
    key.extend(u16::try_from(bytes.len()).expect("cut to fit").to_be_bytes());
    key.extend(bytes);
}

/// Takes an id from the front of what is left of a key.
pub(crate) fn take_id<Id: for<'a> From<&'a str>>(rest: &mut &[u8]) -> Option<Id> {
    match take_raw_id(rest)? {
        (UUID, bytes) => {
            let uuid = uuid::Uuid::from_slice(bytes).ok()?;
            Some(Id::from(uuid.hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer())))
        }
        (_, bytes) => str::from_utf8(bytes).ok().map(Id::from),
    }
}

/// Its form and its bytes.
fn take_raw_id<'a>(rest: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let form = take(rest, 1)?[0];
    let length = match form {
        UUID => 16,
        TEXT => u16::from_be_bytes(take(rest, 2)?.try_into().ok()?).into(),
        _ => return None,
    };
    Some((form, take(rest, length)?))
}

pub(crate) fn take_u64(rest: &mut &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(take(rest, 8)?.try_into().ok()?))
}

pub(crate) fn take_i64(rest: &mut &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(take(rest, 8)?.try_into().ok()?))
}

pub(crate) fn put_workflow(key: &mut Vec<u8>, workflow: &WorkflowKey) {
    put_id(key, workflow.namespace_id.as_str());
    put_id(key, workflow.workflow_id.as_str());
}

pub(crate) fn put_run(key: &mut Vec<u8>, run: &RunKey) {
    key.extend_from_slice(run.encoded.get_or_init(|| {
        let mut ids = Vec::with_capacity(CAPACITY);
        put_workflow(&mut ids, &run.workflow);
        put_id(&mut ids, run.run_id.as_str());
        ids
    }));
}

pub(crate) fn take_run(cell: Cell, rest: &mut &[u8]) -> Option<RunKey> {
    let (namespace_id, workflow_id, run_id) = (take_id(rest)?, take_id(rest)?, take_id(rest)?);
    Some(RunKey::new(WorkflowKey { cell, namespace_id, workflow_id }, run_id))
}

/// All rows of one run in one table.
pub(crate) fn run_prefix(table: Table, run: &RunKey) -> Vec<u8> {
    let mut key = header(run.workflow.cell, table);
    put_run(&mut key, run);
    key
}

/// For the store: rows that are read together. They are the state or the history of one run, all that a schedule or a
/// batch job has, or what is to be done in one cell. A new leader looks for that in every cell, and old files have next to none.
pub const PREFIXES: PrefixExtractor =
    PrefixExtractor { name: "executions-2", prefix_of, date_of, is_read_alone, is_timeline };

/// The wake-ups of a cell in one lane, by their times.
fn is_timeline(name: TimelineName) -> bool {
    [Table::Timer, Table::Retention].into_iter().any(|table| split(&name, table).is_some())
}

/// Retention reads a CURRENT row for each run that it removes, and each read of wake-ups a few in each file that it enters. A run that is open will
/// be read again, often from every file that has a row of it; most that are closed will not, and stay together for compression.
fn is_read_alone(key: &[u8], value: &[u8]) -> bool {
    if let Some(row) = row_of_state(key) {
        return RowKey::begins_a_read(row, value);
    }
    [Table::Current, Table::Timer, Table::Retention].into_iter().any(|table| split(key, table).is_some())
}

/// What follows the run in a key of the table STATE.
pub(crate) fn row_of_state(key: &[u8]) -> Option<&[u8]> {
    split(key, Table::State)?;
    Some(&key[prefix_of(key)?.len()..])
}

fn prefix_of(key: &[u8]) -> Option<&[u8]> {
    /// How many ids belong to the prefix.
    const IDS: [(Table, usize); 7] = [
        (Table::State, 3),
        (Table::History, 3),
        (Table::Schedule, 2),
        (Table::Batch, 2),
        (Table::Timer, 0),
        (Table::Pending, 0),
        (Table::Expired, 0),
    ];
    let (mut rest, ids) = IDS.into_iter().find_map(|(table, ids)| Some((split(key, table)?.1, ids)))?;
    for _ in 0..ids {
        take_raw_id(&mut rest)?;
    }
    Some(&key[..key.len() - rest.len()])
}

/// The millisecond in which the run began, as its id tells. Files depend on the answers.
fn date_of(key: &[u8]) -> Option<u64> {
    /// How many bytes come before the ids.
    const TABLES: [(Table, usize); 7] = [
        (Table::History, 0),
        (Table::State, 0),
        (Table::Pending, 0),
        (Table::Visible, 0),
        (Table::Timer, 8),
        (Table::Retention, 8),
        (Table::Expired, 0),
    ];
    let (table, before) = TABLES.into_iter().find(|(table, _)| key.get(HEADER_BYTES - 1) == Some(&(*table as u8)))?;
    let mut rest = split(key, table)?.1.get(before..)?;
    take_raw_id(&mut rest)?;
    take_raw_id(&mut rest)?;
    let (UUID, run_id) = take_raw_id(&mut rest)? else { return None };
    let run_id = uuid::Uuid::from_slice(run_id).ok()?;
    // It begins with 48 bits of time. `get_timestamp` would make seconds of them, for each key of each write.
    (run_id.get_version_num() == 7).then_some(run_id.as_u64_pair().0 >> 16)
}

/// The key behind every key that begins with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    storage::behind_prefix(prefix).expect("a prefix begins with a cell, which is below 0xffff")
}

/// The cell of a key of `table` and what follows its header.
pub(crate) fn split(key: &[u8], table: Table) -> Option<(Cell, &[u8])> {
    let (head, rest) = key.split_at_checked(HEADER_BYTES)?;
    let cell = Cell::new(u16::from_be_bytes([head[0], head[1]]))?;
    (head[2] == table as u8).then_some((cell, rest))
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (front, behind) = rest.split_at_checked(count)?;
    *rest = behind;
    Some(front)
}

/// Only the text that printing the UUID gives back may be stored as its 16 bytes.
fn canonical_uuid(id: &str) -> Option<uuid::Uuid> {
    const LENGTH: usize = uuid::fmt::Hyphenated::LENGTH;
    if id.len() != LENGTH || id.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return None;
    }
    uuid::Uuid::try_parse(id).ok()
}
