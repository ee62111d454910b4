//! One node's share of an answer, as it travels between nodes.

use api::Error;
use api::internal::{CountedGroup, ListedExecution, VisibilityShare, counted_group};
use prost::Message;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use crate::list::{Counts, Group, PAGE_BYTES_MAX, Place};
use crate::query::Query;

type Listed = (Place, Option<WorkflowExecutionInfo>);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Share {
    /// The first of the page, and one more. What is gone, or has changed and does not match
    /// any more, has a place only.
    pub(crate) listed: Vec<Listed>,
    /// They are fewer, for their bytes.
    pub(crate) is_cut: bool,
    pub(crate) count: i64,
    pub(crate) groups: Vec<(Group, i64)>,
}

impl Share {
    pub(crate) fn counted(counts: Counts<'_>) -> Self {
        Self { count: counts.total, groups: counts.into_groups(), ..Self::default() }
    }

    /// If it `may_cut`, no more are taken than the bytes of a page need.
    pub(crate) fn listed(
        mut first: impl ExactSizeIterator<Item = Result<Listed, Error>>,
        may_cut: bool,
    ) -> Result<Self, Error> {
        let (mut listed, mut bytes) = (Vec::new(), 0);
        while (bytes < PAGE_BYTES_MAX || !may_cut)
            && let Some((place, info)) = first.next().transpose()?
        {
            bytes += info.as_ref().map_or(0, Message::encoded_len);
            listed.push((place, info));
        }
        Ok(Self { listed, is_cut: first.len() > 0, ..Self::default() })
    }

    pub(crate) fn encode(self) -> VisibilityShare {
        let executions = self.listed.into_iter().map(|(place, info)| ListedExecution {
            place: place.encode().into(),
            execution: info.map(|info| info.encode_to_vec().into()),
        });
        let groups = self.groups.into_iter().map(|(group, count)| CountedGroup {
            group: Some(match group {
                Group::Status(status) => counted_group::Group::Status(status),
                Group::Named(name) => counted_group::Group::Name(name),
            }),
            count,
        });
        VisibilityShare {
            executions: executions.collect(),
            count: self.count,
            groups: groups.collect(),
            is_cut: self.is_cut,
        }
    }

    pub(crate) fn decode(share: VisibilityShare, query: &Query) -> Result<Self, Error> {
        let unreadable = |what| Error::Internal(format!("{what} in another node's share of a list"));
        let listed = share.executions.into_iter().map(|listed| {
            let place = Place::decode(&listed.place, query.order_by.len()).ok_or_else(|| unreadable("a place"))?;
            let info = listed.execution.map(WorkflowExecutionInfo::decode).transpose();
            Ok((place, info.map_err(|_| unreadable("an execution"))?))
        });
        let groups = share.groups.into_iter().filter_map(|group| {
            let key = match group.group? {
                counted_group::Group::Status(status) => Group::Status(status),
                counted_group::Group::Name(name) => Group::Named(name),
            };
            Some((key, group.count))
        });
        Ok(Self {
            listed: listed.collect::<Result<_, Error>>()?,
            is_cut: share.is_cut,
            count: share.count,
            groups: groups.collect(),
        })
    }
}
