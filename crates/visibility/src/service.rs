//! Answers lists and counts.
//!
//! ```text
//! request ─▶ any node: asks each node of a covering set for its share ─▶ merges ─▶ response
//!              └─▶ share: from the rows of the workflows that it names, else from the index, or while that is built from every row
//! ```

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::internal::visibility_request::Ask;
use api::internal::{Cells, ListExecutions, VisibilityRequest, VisibilityResponse};
use archive::Archives;
use async_trait::async_trait;
use base::{AttributeType, CELLS, CellRange, CustomAttributes, Planted, ShardId, cell_of};
use bytes::Bytes;
use cluster::{Router, VisibilityService};
use futures_util::future::{try_join, try_join_all};
use prost::Message;
use temporalio_protos::temporal::api::common::v1::Payload;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1::{
    CountWorkflowExecutionsResponse, ListWorkflowExecutionsResponse, count_workflow_executions_response,
};
use tokio::time::{Instant, sleep, timeout_at};

use crate::archived;
use crate::document::Document;
use crate::index::{Found, Index, Question, ShelfError, View};
use crate::list::{BadToken, Counts, Place, Ranking};
use crate::query::Query;
use crate::room::Room;
use crate::rows::{Rows, Run};
use crate::share::{Bounds, Share, bytes_of};
use crate::turn::{Seats, Turn, until};

/// Before others are asked in the place of a node that is lost.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// See the module. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    rows: Arc<dyn Rows>,
    index: Index,
    /// None: there is only what is here.
    router: Option<Router>,
    archives: Archives,
    room: Room,
    /// Apart, since an archive may hang.
    archive_room: Room,
    seats: Seats,
}

/// A request, understood.
#[derive(Clone)]
struct Asked {
    namespace_id: String,
    query: Arc<Query>,
    ask: Ask,
    cells: Vec<CellRange>,
    bounds: Bounds,
    deadline: Instant,
}

impl Service {
    #[must_use]
    pub fn new(rows: Arc<dyn Rows>, index: Index, router: Option<Router>) -> Self {
        let [room, archive_room] = [usize::MAX; 2].map(Room::new);
        Self { rows, index, router, archives: Archives::default(), room, archive_room, seats: Seats::new() }
    }

    /// Lists what is in these, too.
    #[must_use]
    pub fn with_archives(self, archives: Archives) -> Self {
        Self { archives, ..self }
    }

    /// Large pages wait while others with so many bytes have not reached their clients; those of archives have as many again. Without this none does.
    #[must_use]
    pub fn with_room(self, bytes_max: usize) -> Self {
        Self { room: Room::new(bytes_max), archive_room: Room::new(bytes_max), ..self }
    }

    /// The public response to a list, see [`crate::room`].
    async fn page(
        &self,
        asked: &Asked,
        request: &VisibilityRequest,
        custom: &CustomAttributes,
    ) -> Result<Bytes, Error> {
        let claim = self.room.claim();
        if !claim.is_granted() {
            let bounds = Bounds { unwanted_bytes_min: NonZeroU64::new(self.room.large_bytes_min()), ..asked.bounds };
            let shares = self.shares(&Asked { bounds, ..asked.clone() }, request).await?;
            if !shares.iter().any(|share| share.is_unwanted) {
                return Ok(asked.response(shares, custom)?.into());
            }
            drop(shares);
            timeout_at(asked.deadline, claim.decided()).await.map_err(|_| Error::DeadlineExceeded)?;
        }
        let page = asked.response(self.shares(asked, request).await?, custom)?;
        Ok(self.room.holding(page.into(), claim))
    }

    /// The shares of all leaders. When one is lost on the way, its successor answers.
    async fn shares(&self, asked: &Asked, request: &VisibilityRequest) -> Result<Vec<Share>, Error> {
        let Some(router) = &self.router else { return Ok(vec![self.share(asked).await?]) };
        loop {
            match self.gathered(router, asked, request).await {
                Err(Error::Unavailable(_) | Error::NotLeader { .. })
                    if Instant::now() + RETRY_PAUSE < asked.deadline =>
                {
                    sleep(RETRY_PAUSE).await;
                }
                Err(Error::NotLeader { .. }) => {
                    return Err(Error::Unavailable("a shard has no leader that could list what it has".to_owned()));
                }
                result => return result,
            }
        }
    }

    async fn gathered(&self, router: &Router, asked: &Asked, request: &VisibilityRequest) -> Result<Vec<Share>, Error> {
        let all: BTreeMap<ShardId, CellRange> = router.shards().into_iter().collect();
        let part = |shards: &[ShardId]| {
            let cells = shards.iter().map(|shard| all[shard]);
            Asked { cells: cells.collect(), ..asked.clone() }
        };
        let cover = router.cover();
        let known = cover.nodes.iter().map(|(node, shards)| {
            let asked = part(shards);
            async move {
                if *node == router.this_node() {
                    return self.share(&asked).await;
                }
                let response = router.visibility_at(*node, shards, asked.request(request), asked.deadline).await?;
                Share::decode(response.share.unwrap_or_default(), &asked.query)
            }
        });
        let others = cover.led_by_others.iter().map(|shard| {
            let asked = part(&[*shard]);
            async move {
                let response = router.visibility_of(*shard, asked.request(request), asked.deadline).await?;
                Share::decode(response.share.unwrap_or_default(), &asked.query)
            }
        });
        let (mut shares, others) = try_join(try_join_all(known), try_join_all(others)).await?;
        shares.extend(others);
        Ok(shares)
    }

    /// What this node has of the answer, for shards that it leads, and does so to the end.
    async fn share(&self, asked: &Asked) -> Result<Share, Error> {
        let Some(router) = &self.router else { return self.found(asked).await };
        if !Planted::ListUnproved.is_on() {
            let proof = timeout_at(asked.deadline, router.prove_leading(&asked.cells)).await;
            proof.unwrap_or(Err(Error::NotLeader { hint: None }))?;
        }
        router.applied(&asked.cells).await;
        let share = self.found(asked).await?;
        router.leads(&asked.cells)?;
        Ok(share)
    }

    async fn found(&self, asked: &Asked) -> Result<Share, Error> {
        let share = self.seats.serve(async |turn| {
            let named = self.index.view_of_named(&asked.namespace_id, &asked.query.filter, &asked.cells, turn).await?;
            let view = if named.is_some() { named } else { self.index.view(&asked.namespace_id, turn).await? };
            turn.pause().await;
            match (&asked.ask, view) {
                (Ask::List(list), Some(view)) => self.listed(asked, list, view, turn).await,
                (Ask::List(list), None) => self.listed_slowly(asked, list, turn).await,
                (_, view) => self.counted(asked, view.as_ref(), turn).await,
            }
        });
        until(asked.deadline, share).await
    }

    async fn counted(&self, asked: &Asked, view: Option<&View>, turn: &mut Turn) -> Result<Share, Error> {
        let mut counts = Counts::new(&asked.query);
        match view {
            Some(view) => {
                let question = Question::new(&asked.query, &asked.cells);
                for piece in 0..view.pieces() {
                    let counted = view.count(piece, &question, &mut counts, turn).await;
                    counted.map_err(|error| self.unreadable(error))?;
                    turn.step().await;
                }
            }
            None => self.each_matching(asked, turn, |document| counts.add_one(&document)).await?,
        }
        Ok(Share::counted(counts))
    }

    async fn listed(
        &self,
        asked: &Asked,
        list: &ListExecutions,
        mut view: View,
        turn: &mut Turn,
    ) -> Result<Share, Error> {
        let mut page: Ranking<'_, Found> = asked.page(list)?;
        let question = Question::new(&asked.query, &asked.cells);
        view.arrange(&asked.query);
        for piece in 0..view.pieces() {
            let listed = view.list(piece, &question, &mut page, turn).await;
            listed.map_err(|error| self.unreadable(error))?;
            turn.step().await;
        }
        let listed = page.first().into_iter().map(|(place, found)| {
            let Found { workflow_id, run_id } = found;
            let info = self.rows.get(&Run { namespace_id: asked.namespace_id.clone(), workflow_id, run_id })?;
            Ok((place, info.map(|info| Document { info })))
        });
        let mut share = Share::listed(listed, asked.bounds, turn).await?;
        // They may have changed a moment ago.
        share.narrow(&asked.query.filter, turn).await;
        Ok(share)
    }

    /// Asked again, there is an answer without the index.
    fn unreadable(&self, error: ShelfError) -> Error {
        self.index.give_up(&error);
        error.into()
    }

    async fn listed_slowly(&self, asked: &Asked, list: &ListExecutions, turn: &mut Turn) -> Result<Share, Error> {
        let mut page = asked.page(list)?;
        self.each_matching(asked, turn, |document| page.put(Place::of(&document, &asked.query), || Some(document)))
            .await?;
        Share::listed(page.first().into_iter().map(Ok), asked.bounds, turn).await
    }

    /// Looks at every row of the namespace.
    async fn each_matching(
        &self,
        asked: &Asked,
        turn: &mut Turn,
        mut visit: impl FnMut(Document),
    ) -> Result<(), Error> {
        let mut cursor = None;
        loop {
            let page = self.rows.page(Some(&asked.namespace_id), cursor)?;
            let rows = page.rows.into_iter().filter(|(run, _)| {
                let cell = cell_of(&run.namespace_id, &run.workflow_id);
                asked.cells.iter().any(|cells| cells.contains(cell))
            });
            let documents: Vec<Document> = rows.map(|(_, info)| Document { info }).collect();
            let matching = asked.query.filter.matching(&Vec::from_iter(&documents), turn).await;
            documents
                .into_iter()
                .enumerate()
                .filter(|(row, _)| matching.has(*row))
                .for_each(|(_, document)| visit(document));
            cursor = page.next;
            if cursor.is_none() {
                return Ok(());
            }
            turn.pause().await;
        }
    }
}

impl Asked {
    /// The same, put to another node.
    fn request(&self, whole: &VisibilityRequest) -> VisibilityRequest {
        let cells = self.cells.iter().map(|cells| Cells { start: cells.start.into(), end: cells.end.into() });
        let unwanted_bytes_min = self.bounds.unwanted_bytes_min.map_or(0, NonZeroU64::get);
        VisibilityRequest { cells: cells.collect(), may_cut: true, unwanted_bytes_min, ..whole.clone() }
    }

    fn page<T>(&self, list: &ListExecutions) -> Result<Ranking<'_, T>, Error> {
        let size = usize::try_from(list.page_size).unwrap_or(usize::MAX);
        Ranking::new(&self.query, size, &list.next_page_token)
            .map_err(|BadToken| Error::InvalidArgument("invalid page token".to_owned()))
    }

    /// The public response.
    fn response(&self, shares: Vec<Share>, custom: &CustomAttributes) -> Result<Vec<u8>, Error> {
        if let Ask::List(list) = &self.ask {
            let mut page = self.page(list)?;
            for Share { listed, is_cut, .. } in shares {
                // What the others have behind that place may stand behind what this one has left out.
                if is_cut && let Some((last, _)) = listed.last() {
                    page.cut_behind(last);
                }
                listed.into_iter().for_each(|(place, document)| page.put(place, || document));
            }
            page.cut_by(|document| bytes_of(document.as_ref()));
            let (executions, next_page_token) = page.finish();
            let executions = executions.into_iter().flatten().map(|document| shown(document.info, custom)).collect();
            return Ok(ListWorkflowExecutionsResponse { executions, next_page_token }.encode_to_vec());
        }
        let mut counts = Counts::new(&self.query);
        for share in shares {
            counts.total += share.count;
            share.groups.into_iter().for_each(|(group, count)| counts.add_group(group, count));
        }
        let groups = counts.groups().into_iter().flatten().map(|(name, count)| {
            count_workflow_executions_response::AggregationGroup { group_values: vec![keyword(name)], count }
        });
        Ok(CountWorkflowExecutionsResponse { groups: groups.collect(), count: counts.total }.encode_to_vec())
    }
}

#[async_trait]
impl VisibilityService for Service {
    async fn call(&self, request: VisibilityRequest, deadline: Instant) -> Result<VisibilityResponse, Error> {
        let Some(ask) = request.ask.clone() else {
            return Err(Error::Internal("a visibility request without a question".to_owned()));
        };
        let custom: CustomAttributes = request
            .custom_attributes
            .iter()
            .filter_map(|(name, kind)| Some((name.clone(), AttributeType::from_number(*kind)?)))
            .collect();
        let query = if request.query.trim().is_empty() {
            Query::all()
        } else {
            Query::parse(&request.query, &custom).map_err(|error| Error::InvalidArgument(error.to_string()))?
        };
        if let Ask::Archived(list) = &ask {
            let place = archived::Place::of(&self.archives, &query, list)?;
            let page = archived::list((place, &self.seats), &request.namespace_id, &query, list, &custom, deadline);
            let body = until(deadline, self.archive_room.in_turn(page)).await?;
            return Ok(VisibilityResponse { body, ..VisibilityResponse::default() });
        }
        let is_whole = request.cells.is_empty();
        let cells = if is_whole { vec![CellRange { start: 0, end: CELLS }] } else { ranges(&request.cells) };
        let bounds = if is_whole {
            Bounds { may_cut: true, unwanted_bytes_min: None }
        } else {
            Bounds { may_cut: request.may_cut, unwanted_bytes_min: NonZeroU64::new(request.unwanted_bytes_min) }
        };
        let query = Arc::new(query);
        let asked = Asked { namespace_id: request.namespace_id.clone(), query, ask, cells, bounds, deadline };
        if is_whole {
            let body = match asked.ask {
                Ask::List(_) => self.page(&asked, &request, &custom).await?,
                _ => asked.response(self.shares(&asked, &request).await?, &custom)?.into(),
            };
            return Ok(VisibilityResponse { body, ..VisibilityResponse::default() });
        }
        let share = self.share(&asked).await?.encode();
        Ok(VisibilityResponse { share: Some(share), ..VisibilityResponse::default() })
    }
}

fn ranges(cells: &[Cells]) -> Vec<CellRange> {
    let cell = |cell: u32| u16::try_from(cell).unwrap_or(CELLS).min(CELLS);
    cells.iter().map(|cells| CellRange { start: cell(cells.start), end: cell(cells.end) }).collect()
}

/// SDKs decode search attributes by their type, which the server tells them.
pub(crate) fn shown(mut info: WorkflowExecutionInfo, custom: &CustomAttributes) -> WorkflowExecutionInfo {
    if let Some(attributes) = &mut info.search_attributes {
        attributes.indexed_fields.retain(|name, value| {
            let kind = base::shown_type(name, &value.data, custom);
            if let Some(kind) = kind {
                value.metadata.insert("type".to_owned(), kind.name().into());
            }
            kind.is_some()
        });
    }
    info
}

fn keyword(name: &str) -> Payload {
    let metadata = [("encoding", "json/plain"), ("type", AttributeType::Keyword.name())];
    Payload {
        metadata: metadata.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect(),
        data: serde_json::Value::from(name).to_string().into(),
        ..Payload::default()
    }
}

#[cfg(test)]
mod tests {
    use temporalio_protos::temporal::api::common::v1::WorkflowExecution;

    use super::*;
    use crate::list::PAGE_BYTES_MAX;
    use crate::turn::with_pauses;

    fn asked(list: &ListExecutions) -> Asked {
        let (query, ask, deadline) = (Arc::new(Query::all()), Ask::List(list.clone()), Instant::now());
        Asked { namespace_id: String::new(), query, ask, cells: Vec::new(), bounds: Bounds::default(), deadline }
    }

    fn response(asked: &Asked, shares: Vec<Share>) -> ListWorkflowExecutionsResponse {
        let body = asked.response(shares, &CustomAttributes::default()).expect("a page");
        ListWorkflowExecutionsResponse::decode(&body[..]).expect("a page")
    }

    /// The pages of a list, by the numbers of their executions. `nodes` says who has which, and its size in eighths of a page.
    fn pages(nodes: &[&[(i64, usize)]], page_size: u32, may_cut: bool) -> Vec<Vec<i64>> {
        let (mut pages, mut next_page_token) = (Vec::new(), Bytes::new());
        loop {
            let list = ListExecutions { page_size, next_page_token };
            let asked = asked(&list);
            let share = |rows: &&[(i64, usize)]| {
                let mut page = asked.page(&list).expect("a token");
                for &(number, eighths) in *rows {
                    let info = WorkflowExecutionInfo {
                        execution: Some(WorkflowExecution { run_id: number.to_string(), ..Default::default() }),
                        start_time: Some(prost_types::Timestamp { seconds: 100 - number, nanos: 0 }),
                        history_length: number,
                        task_queue: "q".repeat(eighths * PAGE_BYTES_MAX / 8),
                        ..Default::default()
                    };
                    let document = Document { info };
                    page.put(Place::of(&document, &asked.query), || Some(document));
                }
                let (first, bounds) = (page.first().into_iter().map(Ok), Bounds { may_cut, ..Bounds::default() });
                let (share, _) = with_pauses(async |turn| Share::listed(first, bounds, turn).await);
                Share::decode(share.expect("nothing is read").encode(), &asked.query).expect("a share")
            };
            let page = response(&asked, nodes.iter().map(share).collect());
            pages.push(page.executions.iter().map(|info| info.history_length).collect());
            next_page_token = page.next_page_token.into();
            if next_page_token.is_empty() {
                return pages;
            }
        }
    }

    /// Another version may count the bytes in another way.
    #[test]
    fn a_page_goes_no_further_than_a_share_that_was_cut() {
        let place = |number: i128| Place { keys: Vec::new(), close: None, start: -number, run_id: String::new() };
        let share = |numbers: [i128; 2], is_cut| Share {
            listed: numbers
                .map(|number| (place(number), Some(Document { info: WorkflowExecutionInfo::default() })))
                .into(),
            is_cut,
            ..Share::default()
        };
        let shares = vec![share([2, 5], false), share([1, 3], true), share([4, 6], true)];
        let page = response(&asked(&ListExecutions { page_size: 10, ..Default::default() }), shares);
        assert_eq!((page.executions.len(), page.next_page_token), (3, place(3).encode()));
    }

    #[test]
    fn pages_end_by_their_bytes_and_leave_nothing_out() {
        let (large, small): (&[_], &[_]) = (&[(1, 4), (3, 4), (4, 4), (7, 4)], &[(2, 0), (5, 0), (6, 0), (8, 0)]);
        for may_cut in [false, true] {
            for nodes in [[large, small], [small, large]] {
                assert_eq!(pages(&nodes, 100, may_cut), [&[1, 2, 3][..], &[4, 5, 6, 7], &[8]]);
                assert_eq!(pages(&nodes, 2, may_cut), [[1, 2], [3, 4], [5, 6], [7, 8]]);
            }
            assert_eq!(pages(&[large], 100, may_cut), [[1, 3], [4, 7]]);
            assert_eq!(pages(&[&[(1, 5), (4, 0)], &[(2, 5), (3, 0)]], 100, may_cut), [[1, 2], [3, 4]]);
        }
    }
}
