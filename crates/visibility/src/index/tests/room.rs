//! Lists with large pages, while others have not reached their clients.

use std::pin::pin;

use api::internal::ListArchived;
use archive::{Archives, MemoryStore};
use tokio::time::timeout;

use super::*;

/// A large page in the namespace `one`, and a small one in `other`.
fn with_memos() -> Small {
    let small = Small::new();
    let mut batch = Batch::default();
    for (namespace_id, run_id) in [("one", "a"), ("one", "b"), ("other", "c")] {
        let run = Run { namespace_id: namespace_id.to_owned(), workflow_id: "w".to_owned(), run_id: run_id.to_owned() };
        let execution = Some(WorkflowExecution { workflow_id: run.workflow_id.clone(), run_id: run.run_id.clone() });
        let info = WorkflowExecutionInfo { execution, memo: Some(memo(600_000)), ..Default::default() };
        batch.put(small.rows.key(&run), info.encode_to_vec());
    }
    IndexedKv::new(Arc::clone(&small.rows.kv) as _, small.index.clone()).write(batch).expect("memory takes it");
    small
}

#[tokio::test(start_paused = true)]
async fn a_large_page_waits_for_room_and_a_small_one_does_not() {
    let small = with_memos();
    // For one.
    let service = Service::new(Arc::clone(&small.rows) as _, small.index.clone(), None).with_room(2 << 20);
    let list = async |namespace_id: &str| {
        let ask = Some(Ask::List(ListExecutions { page_size: 10, ..Default::default() }));
        let request = VisibilityRequest { namespace_id: namespace_id.to_owned(), ask, ..Default::default() };
        service.call(request, Instant::now() + Duration::from_secs(600)).await.expect("a page").body
    };
    let began = Instant::now();
    let (other, first) = (list("other").await, list("one").await);
    assert_eq!(began.elapsed(), Duration::ZERO, "a small page keeps no room");
    let (copy, mut second) = (first.to_vec(), pin!(list("one")));
    assert!(timeout(Duration::from_secs(3), &mut second).await.is_err());
    assert!(list("other").await == other);
    drop(first);
    assert!(second.await == copy);
    assert_eq!(began.elapsed().as_secs(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_list_of_an_archive_waits_for_room_of_its_own() {
    let (small, archives) = (with_memos(), Archives::new(vec![("x:".to_owned(), Arc::new(MemoryStore::default()))]));
    let info = WorkflowExecutionInfo { memo: Some(memo(1_200_000)), ..Default::default() }.encode_to_vec();
    archives.open("x:").expect("it is there").write_closed("one", 1, "a", info.into()).await.expect("written");
    let service = Service::new(Arc::clone(&small.rows) as _, small.index.clone(), None);
    let service = service.with_archives(archives).with_room(2 << 20);
    let call = async |namespace_id: &str, query: &str, ask: Ask| {
        let (namespace_id, query) = (namespace_id.to_owned(), query.to_owned());
        let request = VisibilityRequest { namespace_id, query, ask: Some(ask), ..Default::default() };
        service.call(request, Instant::now() + Duration::from_secs(600)).await
    };
    let archived = || Ask::Archived(ListArchived { uri: "x:".to_owned(), page_size: 10, ..Default::default() });
    let list = async |namespace_id: &str| call(namespace_id, "", archived()).await.expect("a page").body;
    let began = Instant::now();
    let (_empty, first) = (list("other").await, list("one").await);
    let (copy, mut second) = (first.to_vec(), pin!(list("one")));
    assert!(timeout(Duration::from_secs(3), &mut second).await.is_err());
    assert!(matches!(call("one", "ORDER BY StartTime", archived()).await, Err(Error::InvalidArgument(_))));
    let of_index = call("one", "", Ask::List(ListExecutions { page_size: 10, ..Default::default() })).await;
    assert!(of_index.expect("a page").body.len() > 1 << 20);
    drop(first);
    assert!(second.await == copy);
    assert_eq!(began.elapsed().as_secs(), 3, "neither a bad list has waited, nor a large one of the index");
}
