//! One node's share of an answer, as it travels between nodes.

use std::num::NonZeroU64;

use api::Error;
use api::internal::{CountedGroup, ListedExecution, VisibilityShare, counted_group};
use prost::Message;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use crate::document::Document;
use crate::filter::Filter;
use crate::list::{Counts, Group, PAGE_BYTES_MAX, Place};
use crate::query::Query;
use crate::turn::Turn;

type Listed = (Place, Option<Document>);

/// How large a share of a list may be.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bounds {
    /// No more are taken than the bytes of a page need.
    pub(crate) may_cut: bool,
    /// Nothing is, if it comes to so many.
    pub(crate) unwanted_bytes_min: Option<NonZeroU64>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Share {
    /// The first of the page, and one more. What is gone, or has changed and does not match
    /// any more, has a place only.
    pub(crate) listed: Vec<Listed>,
    /// They are fewer, for their bytes.
    pub(crate) is_cut: bool,
    /// There are none, for the same reason.
    pub(crate) is_unwanted: bool,
    pub(crate) count: i64,
    pub(crate) groups: Vec<(Group, i64)>,
}

impl Share {
    pub(crate) fn counted(counts: Counts<'_>) -> Self {
        Self { count: counts.total, groups: counts.into_groups(), ..Self::default() }
    }

    pub(crate) async fn listed(
        mut first: impl ExactSizeIterator<Item = Result<Listed, Error>>,
        Bounds { may_cut, unwanted_bytes_min }: Bounds,
        turn: &mut Turn,
    ) -> Result<Self, Error> {
        let (mut listed, mut bytes) = (Vec::new(), 0);
        while (bytes < PAGE_BYTES_MAX || !may_cut)
            && let Some((place, document)) = first.next().transpose()?
        {
            bytes += bytes_of(document.as_ref());
            if unwanted_bytes_min.is_some_and(|min| bytes as u64 >= min.get()) {
                return Ok(Self { is_unwanted: true, ..Self::default() });
            }
            listed.push((place, document));
            turn.step_seated().await;
        }
        Ok(Self { listed, is_cut: first.len() > 0, ..Self::default() })
    }

    /// Leaves only the place of what does not match.
    pub(crate) async fn narrow(&mut self, filter: &Filter, turn: &mut Turn) {
        let documents: Vec<&Document> = self.listed.iter().filter_map(|(_, document)| document.as_ref()).collect();
        let matching = filter.matching(&documents, turn).await;
        for (row, (_, document)) in self.listed.iter_mut().filter(|(_, document)| document.is_some()).enumerate() {
            document.take_if(|_| !matching.has(row));
        }
    }

    pub(crate) fn encode(self) -> VisibilityShare {
        let executions = self.listed.into_iter().map(|(place, document)| ListedExecution {
            place: place.encode().into(),
            execution: document.map(|document| document.info.encode_to_vec().into()),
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
            is_unwanted: self.is_unwanted,
        }
    }

    pub(crate) fn decode(share: VisibilityShare, query: &Query) -> Result<Self, Error> {
        let unreadable = |what| Error::Internal(format!("{what} in another node's share of a list"));
        let listed = share.executions.into_iter().map(|listed| {
            let place = Place::decode(&listed.place, query.order_by.len()).ok_or_else(|| unreadable("a place"))?;
            let info = listed.execution.map(WorkflowExecutionInfo::decode).transpose();
            Ok((place, info.map_err(|_| unreadable("an execution"))?.map(|info| Document { info })))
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
            is_unwanted: share.is_unwanted,
            count: share.count,
            groups: groups.collect(),
        })
    }
}

/// What it takes of a page.
pub(crate) fn bytes_of(document: Option<&Document>) -> usize {
    document.map_or(0, |document| document.info.encoded_len())
}
