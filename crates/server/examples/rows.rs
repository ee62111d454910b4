//! Fills the store of a stopped node with what lists show of executions that never were, so
//! that lists can be measured with more of them than anybody has the patience to start:
//!
//!     cargo run --release --package server --example rows -- DATA_DIRECTORY NAMESPACE_ID ROWS
//!
//! Every node of a cluster gets the same ones. The index is made anew at the next start. Use
//! data that nobody needs: the rows have no histories behind them.

use std::path::Path;

use anyhow::Context as _;
use history::{VisibleRows, VisibleRun};
use prost::Message as _;
use prost_types::Timestamp;
use storage::{Batch, DiskReserve, Engine};
use temporalio_protos::temporal::api::common::v1::{Payload, SearchAttributes, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

const BATCH_ROWS: u64 = 1000;
/// One of so many stays open, as `perpetuo bench --scenario visibility` has it.
const OPEN: u64 = 11;
const OF_CUSTOMER: u64 = 100;
const TYPES: [&str; 4] = ["Order", "Refund", "Shipment", "Invoice"];
/// One is started each second, from 2026 on.
const FIRST_START: i64 = 1_767_225_600;
const SECONDS_OPEN: i64 = 30;
/// The index of executions.
const INDEX: [u8; 1] = [0xF2];
const BEHIND_INDEX: [u8; 1] = [0xF3];

fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [directory, namespace_id, rows] = &words[..] else {
        anyhow::bail!("usage: rows DATA_DIRECTORY NAMESPACE_ID ROWS");
    };
    let rows: u64 = rows.replace('_', "").parse().context("ROWS is a number")?;
    let kv =
        storage::open_kv(Engine::Lsm, &Path::new(directory).join("state"), history::PREFIXES, DiskReserve::Automatic)
            .context("cannot open the store")?;
    for first in (0..rows).step_by(BATCH_ROWS as usize) {
        let mut batch = Batch::default();
        for number in first..(first + BATCH_ROWS).min(rows) {
            let run = run(namespace_id, number);
            batch.put(VisibleRows::key(&run), info(number, FIRST_START + i64::try_from(number)?).encode_to_vec());
        }
        kv.write(batch)?;
    }
    let mut batch = Batch::default();
    batch.delete_range(INDEX.to_vec(), BEHIND_INDEX.to_vec());
    kv.write(batch)?;
    kv.checkpoint()?;
    Ok(())
}

fn run(namespace_id: &str, number: u64) -> VisibleRun {
    let run_id = uuid::Uuid::from_u64_pair(number.wrapping_mul(0x9E37_79B9_7F4A_7C15), number);
    VisibleRun {
        namespace_id: namespace_id.to_owned(),
        workflow_id: format!("row-{number}"),
        run_id: run_id.hyphenated().to_string(),
    }
}

fn info(number: u64, start: i64) -> WorkflowExecutionInfo {
    let payload = |json: String| {
        let metadata = [("encoding".to_owned(), b"json/plain".to_vec())].into_iter().collect();
        Payload { metadata, data: json.into_bytes(), ..Payload::default() }
    };
    let fields = [
        ("BenchCustomer".to_owned(), payload(format!("\"customer-{}\"", number / OF_CUSTOMER))),
        ("BenchAmount".to_owned(), payload((number * 7919 % 1000).to_string())),
    ];
    let at = |seconds: i64| Some(Timestamp { seconds, nanos: 0 });
    let is_open = number.is_multiple_of(OPEN);
    let status = if is_open { WorkflowExecutionStatus::Running } else { WorkflowExecutionStatus::Terminated };
    WorkflowExecutionInfo {
        r#type: Some(WorkflowType { name: TYPES[(number % TYPES.len() as u64) as usize].to_owned() }),
        start_time: at(start),
        execution_time: at(start),
        close_time: if is_open { None } else { at(start + SECONDS_OPEN) },
        status: status.into(),
        history_length: if is_open { 2 } else { 3 },
        search_attributes: Some(SearchAttributes { indexed_fields: fields.into() }),
        task_queue: "bench".to_owned(),
        ..WorkflowExecutionInfo::default()
    }
}
