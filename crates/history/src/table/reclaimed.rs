//! Table RECLAIMED: `first cell of the shard | 11 -> ids of namespaces`, the oldest first.
//!
//! The shard has said that it has nothing of these. A later leader may have a copy of group 0 from before their deletion.

use base::CellRange;
use bytes::Bytes;

use super::key::{Table, header, put_id, take_id};

/// A node that has missed more deletions than this may let something begin in an older namespace, where it stays.
const IDS_MAX: usize = 64;

pub(crate) fn key(cells: CellRange) -> Bytes {
    header(base::Cell::new(cells.start).expect("a shard has a cell"), Table::Reclaimed).into()
}

#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Reclaimed(Vec<String>);

impl Reclaimed {
    pub(crate) fn has(&self, id: &str) -> bool {
        self.0.iter().any(|known| known == id)
    }

    pub(crate) fn add(&mut self, id: &str) {
        self.0.drain(..self.0.len().saturating_sub(IDS_MAX - 1));
        self.0.push(id.to_owned());
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut value = Vec::new();
        self.0.iter().for_each(|id| put_id(&mut value, id));
        value.into()
    }

    pub(crate) fn decode(mut value: &[u8]) -> Option<Self> {
        let ids = std::iter::from_fn(|| (!value.is_empty()).then(|| take_id(&mut value)));
        ids.collect::<Option<_>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_ones_are_kept() {
        let id = |number: usize| uuid::Uuid::from_u128(number as u128).to_string();
        let mut reclaimed = Reclaimed::default();
        (0..=IDS_MAX).for_each(|number| reclaimed.add(&id(number)));
        assert_eq!([0, 1, IDS_MAX].map(|number| reclaimed.has(&id(number))), [false, true, true]);
        let value = reclaimed.encode();
        assert_eq!(value.len(), 17 * IDS_MAX);
        assert_eq!(Reclaimed::decode(&value[..20]), None);
        assert_eq!(Reclaimed::decode(&value), Some(reclaimed));
    }
}
