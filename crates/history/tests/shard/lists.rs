//! Visibility in miniature: whatever the query, it finds the open workflows, by their ids.

use api::Error;
use api::internal::visibility_request::Ask;
use api::internal::{VisibilityRequest, VisibilityResponse};
use async_trait::async_trait;
use base::CellRange;
use cluster::{Router, VisibilityService};
use history::VisibleRows;
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus as Status;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1::{
    CountWorkflowExecutionsResponse, ListWorkflowExecutionsResponse,
};
use tokio::time::Instant;

pub(crate) struct Lists {
    pub(crate) rows: VisibleRows,
    pub(crate) router: Router,
}

impl Lists {
    fn open(&self, namespace_id: &str) -> Vec<WorkflowExecutionInfo> {
        let (mut open, mut cursor) = (Vec::new(), None);
        loop {
            let (rows, next) = self.rows.page(Some(namespace_id), cursor).unwrap();
            let infos = rows.into_iter().map(|(_, row)| WorkflowExecutionInfo::decode(row).unwrap());
            open.extend(infos.filter(|info| info.status() == Status::Running && info.task_queue == "queue"));
            cursor = next;
            if cursor.is_none() {
                open.sort_by(|left, right| id(left).cmp(id(right)));
                return open;
            }
        }
    }
}

fn id(info: &WorkflowExecutionInfo) -> &str {
    &info.execution.as_ref().unwrap().workflow_id
}

#[async_trait]
impl VisibilityService for Lists {
    async fn call(&self, request: VisibilityRequest, _: Instant) -> Result<VisibilityResponse, Error> {
        self.router.applied(&[CellRange::part(0, 1)]).await;
        let mut open = self.open(&request.namespace_id);
        let body = match request.ask.unwrap() {
            Ask::Count(_) => {
                let count = i64::try_from(open.len()).unwrap();
                CountWorkflowExecutionsResponse { count, groups: Vec::new() }.encode_to_vec()
            }
            Ask::List(list) => {
                open.retain(|info| id(info).as_bytes() > &list.next_page_token[..]);
                let size = usize::try_from(list.page_size).unwrap();
                let token = if open.len() > size { id(&open[size - 1]).as_bytes().to_vec() } else { Vec::new() };
                open.truncate(size);
                ListWorkflowExecutionsResponse { executions: open, next_page_token: token }.encode_to_vec()
            }
            Ask::Archived(_) => unreachable!("shards ask for what is here"),
        };
        Ok(VisibilityResponse { body: body.into(), share: None })
    }
}
