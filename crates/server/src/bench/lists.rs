//! The scenario `visibility`: makes workflows, most of them closed, and measures how long it
//! takes to find some of them among all.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use temporalio_protos::temporal::api::common::v1::{Payload, SearchAttributes, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::IndexedValueType;
use temporalio_protos::temporal::api::operatorservice::v1::AddSearchAttributesRequest;
use temporalio_protos::temporal::api::workflowservice::v1::{
    CountWorkflowExecutionsRequest, CountWorkflowExecutionsResponse, ListWorkflowExecutionsRequest,
    ListWorkflowExecutionsResponse, StartWorkflowExecutionRequest,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Args;
use super::process::Usage;
use super::remote::Remote;
use super::report::{percentiles, row};
use crate::output;

/// One of so many stays open.
const OPEN: u64 = 11;
/// Workflows of one customer.
const OF_CUSTOMER: u64 = 100;
const TYPES: [&str; 4] = ["Order", "Refund", "Shipment", "Invoice"];
const PAGE_SIZE: i32 = 100;
/// Between two looks whether all are there.
const PAUSE: Duration = Duration::from_millis(100);
/// A list takes no longer, or it has failed.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// What is asked: a name for it, whether it is counted, the query.
const QUESTIONS: [(&str, bool, &str); 8] = [
    ("list", false, ""),
    ("list type, status", false, "WorkflowType = 'Refund' AND ExecutionStatus = 'Terminated'"),
    ("list customer", false, "BenchCustomer = 'customer-17' AND ExecutionStatus = 'Terminated'"),
    ("list amount, open", false, "BenchAmount > 990 AND ExecutionStatus = 'Running'"),
    ("list nothing", false, "BenchCustomer = 'nobody' AND WorkflowType = 'Order'"),
    ("count", true, ""),
    ("count type, amount", true, "WorkflowType = 'Refund' AND BenchAmount < 500"),
    ("count by status", true, "GROUP BY ExecutionStatus"),
];

pub(super) async fn run(args: &Args, remote: Arc<Remote>) -> anyhow::Result<()> {
    let begun = Instant::now();
    let before = Usage::of(&args.server_pid)?;
    if args.workflows > 0 {
        fill(args, &remote).await?;
    }
    let filled = Usage::of(&args.server_pid)?;
    let mut json =
        json!({ "scenario": "visibility", "made": args.workflows, "made_in_seconds": begun.elapsed().as_secs_f64() });
    if !args.server_pid.is_empty() && args.workflows > 0 {
        let cpu = filled.server_cpu.saturating_sub(before.server_cpu);
        json["server_cpu_ms_each"] = (cpu.as_secs_f64() * 1000.0 / args.workflows as f64).into();
        json["server_resident_bytes"] = filled.server_resident_bytes.into();
    }
    let all = count(&remote, "").await?.count;
    json["workflows"] = all.into();
    let mut text = format!("{all} workflows in the namespace\n");
    for (name, is_count, query) in QUESTIONS {
        let mut latency: Histogram<u64> = Histogram::new(3)?;
        let mut found = 0;
        let until = Instant::now() + args.duration / u32::try_from(QUESTIONS.len())?;
        while latency.is_empty() || Instant::now() < until {
            let asked = Instant::now();
            found = if is_count { count(&remote, query).await?.count } else { list(&remote, query).await? };
            latency.record(u64::try_from(asked.elapsed().as_micros())?)?;
        }
        let percentiles = percentiles(&latency);
        row(&mut text, name, &percentiles);
        json["questions"][name] = json!({ "query": query, "found": found, "latency_ms": percentiles });
    }
    if let Some(cpu) = json["server_cpu_ms_each"].as_f64() {
        let _ = writeln!(text, "server CPU         {cpu:.3} ms for each workflow made");
    }
    output::line(if args.json { json.to_string() } else { text }.trim_end());
    Ok(())
}

async fn fill(args: &Args, remote: &Arc<Remote>) -> anyhow::Result<()> {
    let types = [("BenchCustomer", IndexedValueType::Keyword), ("BenchAmount", IndexedValueType::Int)];
    let request = AddSearchAttributesRequest {
        namespace: remote.namespace(),
        search_attributes: types.iter().map(|(name, kind)| ((*name).to_owned(), *kind as i32)).collect(),
    };
    let path = "/temporal.api.operatorservice.v1.OperatorService/AddSearchAttributes";
    remote.at_first(path, &request, args.timeout).await.context("no attributes")?;
    let expected = count(remote, "").await?.count + i64::try_from(args.workflows)?;
    let next = Arc::new(AtomicU64::new(0));
    let mut loops = JoinSet::new();
    for _ in 0..args.concurrency {
        let (remote, next, workflows, timeout) = (Arc::clone(remote), Arc::clone(&next), args.workflows, args.timeout);
        loops.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= workflows {
                    return anyhow::Ok(());
                }
                make(&remote, number, Instant::now() + timeout).await?;
            }
        });
    }
    while let Some(ended) = loops.join_next().await {
        ended?.context("a workflow could not be made")?;
    }
    let patience = Instant::now() + args.timeout;
    loop {
        let found = count(remote, "").await?.count;
        if found == expected {
            return Ok(());
        }
        if Instant::now() > patience {
            bail!("{found} workflows are found, and there are {expected}");
        }
        sleep(PAUSE).await;
    }
}

async fn make(remote: &Remote, number: u64, deadline: Instant) -> anyhow::Result<()> {
    let payload = |json: Value| {
        let metadata = [("encoding".to_owned(), b"json/plain".to_vec())].into_iter().collect();
        Payload { metadata, data: json.to_string().into_bytes(), ..Payload::default() }
    };
    let fields = [
        ("BenchCustomer".to_owned(), payload(customer(number).into())),
        ("BenchAmount".to_owned(), payload((number * 7919 % 1000).into())),
    ];
    let request = StartWorkflowExecutionRequest {
        workflow_type: Some(WorkflowType { name: TYPES[(number % TYPES.len() as u64) as usize].to_owned() }),
        search_attributes: Some(SearchAttributes { indexed_fields: fields.into() }),
        ..Default::default()
    };
    remote.start(number, request, deadline).await?;
    if !number.is_multiple_of(OPEN) {
        remote.terminate(number, deadline).await?;
    }
    Ok(())
}

/// The last digit first: ids of customers say nothing about when those came.
fn customer(number: u64) -> String {
    "customer-".chars().chain((number / OF_CUSTOMER).to_string().chars().rev()).collect()
}

async fn count(remote: &Remote, query: &str) -> anyhow::Result<CountWorkflowExecutionsResponse> {
    let request = CountWorkflowExecutionsRequest { namespace: remote.namespace(), query: query.to_owned() };
    Ok(remote.persist("CountWorkflowExecutions", request, Instant::now() + LIST_TIMEOUT).await?)
}

/// How many are on the first page.
async fn list(remote: &Remote, query: &str) -> anyhow::Result<i64> {
    let request = ListWorkflowExecutionsRequest {
        namespace: remote.namespace(),
        page_size: PAGE_SIZE,
        query: query.to_owned(),
        ..Default::default()
    };
    let page: ListWorkflowExecutionsResponse =
        remote.persist("ListWorkflowExecutions", request, Instant::now() + LIST_TIMEOUT).await?;
    Ok(i64::try_from(page.executions.len())?)
}
