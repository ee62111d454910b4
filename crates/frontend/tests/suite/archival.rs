//! Archives of namespaces, and what is read from them.

use std::sync::Arc;

use api::Error;
use api::internal::HistoryPageToken;
use archive::{Archives, MemoryStore, Store};
use bytes::Bytes;
use cluster::Feature;
use frontend::Service;
use prost::Message as _;
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::ArchivalState;
use temporalio_protos::temporal::api::history::v1::{History, HistoryEvent};
use temporalio_protos::temporal::api::namespace::v1::NamespaceConfig;
use temporalio_protos::temporal::api::workflowservice::v1::*;

use crate::fake::{DEFAULT_ID, Fake, ask, call};

const RUN: &str = "0199a0b1-0000-7000-8000-000000000001";
const OTHER_RUN: &str = "0199a0b1-0000-7000-8000-000000000002";
const ON: ArchivalState = ArchivalState::Enabled;
const OFF: ArchivalState = ArchivalState::Disabled;
const UNSAID: ArchivalState = ArchivalState::Unspecified;

fn archives(store: &MemoryStore) -> Archives {
    Archives::new(vec![("memory:/a".to_owned(), Arc::new(store.clone()) as Arc<dyn Store>)])
}

fn config(state: ArchivalState, uri: &str) -> NamespaceConfig {
    NamespaceConfig { history_archival_state: state.into(), history_archival_uri: uri.into(), ..Default::default() }
}

fn update(state: ArchivalState, uri: &str) -> UpdateNamespaceRequest {
    UpdateNamespaceRequest { namespace: "default".into(), config: Some(config(state, uri)), ..Default::default() }
}

#[tokio::test]
async fn an_archive_is_used_or_not_and_stays_where_it_is() {
    let fake = Fake::new();
    *fake.archives.lock().unwrap() = archives(&MemoryStore::default());
    let service = fake.service();
    let steps = [
        (UNSAID, "", Ok((OFF, ""))),
        (OFF, "", Ok((OFF, ""))),
        (OFF, "memory:/a/own", Ok((OFF, "memory:/a/own"))),
        (ON, "", Ok((ON, "memory:/a/own"))),
        (ON, "memory:/a", Err("Cannot update existing archival URI")),
        (UNSAID, "memory:/a/own", Ok((ON, "memory:/a/own"))),
        (OFF, "", Ok((OFF, "memory:/a/own"))),
    ];
    for (state, uri, expected) in steps {
        let answer = call(&service, "UpdateNamespace", &update(state, uri)).await;
        let got = answer.map(|answer| {
            let config = UpdateNamespaceResponse::decode(answer).unwrap().config.unwrap();
            (config.history_archival_state(), config.history_archival_uri)
        });
        let got = got.as_ref().map(|(state, uri)| (*state, uri.as_str())).map_err(|status| status.message());
        assert_eq!(got, expected, "{state:?} {uri}");
    }
}

#[tokio::test]
async fn only_archives_of_the_server_can_be_used_and_not_during_an_upgrade() {
    let fake = Fake::new();
    let service = fake.service();
    let updated: UpdateNamespaceResponse = ask(&service, "UpdateNamespace", &update(ON, "")).await;
    assert_eq!(updated.config.unwrap().history_archival_state(), OFF, "no archive is there");
    *fake.archives.lock().unwrap() = archives(&MemoryStore::default());
    let elsewhere = call(&service, "UpdateNamespace", &update(ON, "file:///etc")).await.expect_err("elsewhere");
    assert!(elsewhere.message().contains("archive.locations"), "{elsewhere}");
    *fake.features.lock().unwrap() = Some(vec![Feature::Gossip]);
    let early = call(&service, "UpdateNamespace", &update(ON, "")).await.expect_err("too early");
    assert!(early.message().contains("upgrade finalize"), "{early}");
    *fake.features.lock().unwrap() = None;
    let updated: UpdateNamespaceResponse = ask(&service, "UpdateNamespace", &update(ON, "")).await;
    assert_eq!(updated.config.unwrap().history_archival_uri, "memory:/a");
}

/// Has five events of the run in the archive. The request is for its first two.
async fn with_archived_run() -> (Arc<Fake>, Service, GetWorkflowExecutionHistoryRequest) {
    let (fake, store) = (Fake::new(), MemoryStore::default());
    *fake.archives.lock().unwrap() = archives(&store);
    let service = fake.service();
    call(&service, "UpdateNamespace", &update(ON, "")).await.unwrap();
    let archive = archives(&store).open("memory:/a").unwrap();
    let mut upload = archive.create_history((DEFAULT_ID, "w", RUN), 0).await.unwrap();
    for event_id in 1..=5 {
        let events = vec![HistoryEvent { event_id, ..Default::default() }];
        upload.write(History { events }.encode_to_vec().into()).await.unwrap();
    }
    upload.finish().await.unwrap();
    let execution = Some(WorkflowExecution { workflow_id: "w".into(), run_id: RUN.into() });
    let request = GetWorkflowExecutionHistoryRequest {
        namespace: "default".into(),
        execution,
        maximum_page_size: 2,
        ..Default::default()
    };
    (fake, service, request)
}

fn gone() -> Result<Bytes, Error> {
    Err(Error::NotFound("gone".to_owned()))
}

/// Of all pages from that one on.
async fn archived_events(service: &Service, mut request: GetWorkflowExecutionHistoryRequest) -> Vec<i64> {
    let mut seen = Vec::new();
    loop {
        let page: GetWorkflowExecutionHistoryResponse = ask(service, "GetWorkflowExecutionHistory", &request).await;
        assert!(page.archived);
        seen.extend(page.history.unwrap().events.into_iter().map(|event| event.event_id));
        request.next_page_token = page.next_page_token;
        if request.next_page_token.is_empty() {
            return seen;
        }
    }
}

/// Found by the simulation: such a reader was given all events from the first on.
#[tokio::test]
async fn who_has_begun_to_read_here_goes_on_in_the_archive() {
    let (fake, service, request) = with_archived_run().await;
    // A reader of the current run names none.
    for (run_id, first_event_id) in [RUN, ""].into_iter().flat_map(|run_id| (1..=7).map(move |first| (run_id, first))) {
        let token = HistoryPageToken { run_id: RUN.into(), first_event_id, ..Default::default() };
        let request = GetWorkflowExecutionHistoryRequest {
            execution: Some(WorkflowExecution { workflow_id: "w".into(), run_id: run_id.into() }),
            next_page_token: token.encode_to_vec(),
            ..request.clone()
        };
        fake.will_answer(gone());
        assert_eq!(archived_events(&service, request).await, Vec::from_iter(first_event_id..=5));
    }
}

#[tokio::test]
async fn a_place_in_the_archive_is_of_one_run() {
    let (fake, service, mut request) = with_archived_run().await;
    let token = HistoryPageToken { run_id: OTHER_RUN.into(), archived_from: 4, ..Default::default() };
    request.next_page_token = token.encode_to_vec();
    fake.will_answer(Err(Error::InvalidArgument("of another run".to_owned())));
    let status = call(&service, "GetWorkflowExecutionHistory", &request).await.expect_err("the shard refuses it");
    assert_eq!(status.message(), "of another run");
}

#[tokio::test]
async fn a_history_that_is_gone_here_is_read_from_the_archive() {
    let (fake, service, mut request) = with_archived_run().await;
    fake.will_answer(Ok(Bytes::new()));
    let here: GetWorkflowExecutionHistoryResponse = ask(&service, "GetWorkflowExecutionHistory", &request).await;
    assert!(!here.archived);
    fake.will_answer(gone());
    let seen = archived_events(&service, request.clone()).await;
    assert_eq!((seen, fake.history.lock().unwrap().len()), (vec![1, 2, 3, 4, 5], 2));
    request.skip_archival = true;
    fake.will_answer(gone());
    let status = call(&service, "GetWorkflowExecutionHistory", &request).await.expect_err("it is not here");
    assert_eq!(status.message(), "gone");
    request.skip_archival = false;
    request.execution = Some(WorkflowExecution { workflow_id: "w".into(), run_id: OTHER_RUN.into() });
    fake.will_answer(gone());
    let status = call(&service, "GetWorkflowExecutionHistory", &request).await.expect_err("it is nowhere");
    assert_eq!(status.message(), "gone");
}

#[tokio::test]
async fn lists_of_the_archive_need_one() {
    let fake = Fake::new();
    let service = fake.service();
    let list = ListArchivedWorkflowExecutionsRequest { namespace: "default".into(), ..Default::default() };
    let refused = async |request: &ListArchivedWorkflowExecutionsRequest| {
        let status = call(&service, "ListArchivedWorkflowExecutions", request).await.expect_err("no archive");
        status.message().to_owned()
    };
    assert_eq!(refused(&list).await, "Cluster is not configured for visibility archival.");
    *fake.archives.lock().unwrap() = archives(&MemoryStore::default());
    assert_eq!(refused(&list).await, "Namespace is not configured for visibility archival.");
    let huge = ListArchivedWorkflowExecutionsRequest { page_size: 10_001, ..list };
    assert_eq!(refused(&huge).await, "PageSize is larger than allowed 10000.");
}
