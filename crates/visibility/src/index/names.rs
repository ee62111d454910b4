//! Which execution a row of a segment is. Names take the most room of all columns, megabytes in a full segment, and a page
//! whose executions are far apart wants one of them. So large ones are kept in small pieces, and the record of the segment
//! says where in those to look. See `docs/rfd/0048-filters-and-tallies.md`.

use std::ops::Range;

use api::internal::{IndexColumn, IndexOffsets};
use prost::Message as _;

use super::segment::{RUN_ID, Segment, WORKFLOW_ID};
use super::shelf::{Shelf, ShelfError, Stored};
use super::texts;

pub(super) const NAMES: [&str; 2] = [WORKFLOW_ID, RUN_ID];

const DAMAGED: ShelfError = ShelfError::Damaged("a column");

/// Where the parts of a column of texts are when it is encoded. The bytes of each are its last field.
pub(super) fn offsets(index: usize, column: &IndexColumn, piece_bytes: usize) -> Option<IndexOffsets> {
    let (codes, ends) = (column.codes.as_ref()?, column.ends.as_ref()?);
    let behind_codes = IndexColumn { codes: Some(codes.clone()), ..IndexColumn::default() }.encoded_len();
    let behind_ends = IndexColumn { entries: Default::default(), ..column.clone() }.encoded_len();
    Some(IndexOffsets {
        column: index.try_into().ok()?,
        piece_bytes: piece_bytes.try_into().ok()?,
        codes: (behind_codes - codes.bytes.len()) as u64,
        code_bytes: codes.width,
        ends: (behind_ends - ends.bytes.len()) as u64,
        end_bytes: ends.width,
        entries: (column.encoded_len() - column.entries.len()) as u64,
    })
}

/// Those of one segment, read when they are needed.
pub(super) struct Names<'a> {
    shelf: &'a Shelf,
    stored: &'a Stored,
    /// The columns without offsets.
    whole: Option<Segment>,
}

impl<'a> Names<'a> {
    pub(super) fn new(shelf: &'a Shelf, stored: &'a Stored) -> Self {
        Self { shelf, stored, whole: None }
    }

    /// `name` is one of [`NAMES`].
    pub(super) fn get(&mut self, name: &str, row: usize) -> Result<String, ShelfError> {
        if let Some(offsets) = self.stored.offsets(name) {
            return self.picked(offsets, row as u64);
        }
        let whole = match self.whole.take() {
            Some(whole) => whole,
            None => {
                self.shelf.read(self.stored, |name, _| NAMES.contains(&name) && self.stored.offsets(name).is_none())?
            }
        };
        Ok(self.whole.insert(whole).text(name, row))
    }

    /// As [`texts::Texts::get`] finds it.
    fn picked(&self, offsets: &IndexOffsets, row: u64) -> Result<String, ShelfError> {
        let number = |start: u64, width: u32, index: u64| -> Result<u64, ShelfError> {
            let start = start.saturating_add(index.saturating_mul(width.into()));
            let bytes = self.bytes(offsets, start..start.saturating_add(width.into()))?;
            Ok(bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
        };
        let end = |code: u64| -> Result<u64, ShelfError> {
            let end = code.checked_sub(1).map_or(Ok(0), |index| number(offsets.ends, offsets.end_bytes, index))?;
            Ok(offsets.entries.saturating_add(end))
        };
        let code = number(offsets.codes, offsets.code_bytes, row)?;
        let entry = self.bytes(offsets, end(code.saturating_sub(1))?..end(code)?)?;
        Ok(texts::text_of(&entry).unwrap_or_default().into_owned())
    }

    fn bytes(&self, offsets: &IndexOffsets, mut range: Range<u64>) -> Result<Vec<u8>, ShelfError> {
        let (mut bytes, piece_bytes) = (Vec::new(), u64::from(offsets.piece_bytes).max(1));
        while !range.is_empty() {
            let number = u32::try_from(range.start / piece_bytes).map_err(|_| DAMAGED)?;
            let piece = self.shelf.piece(self.stored, offsets.column as usize, number)?;
            let rest =
                piece.get((range.start % piece_bytes) as usize..).filter(|rest| !rest.is_empty()).ok_or(DAMAGED)?;
            let taken = (range.end - range.start).min(rest.len() as u64);
            bytes.extend_from_slice(&rest[..taken as usize]);
            range.start += taken;
        }
        Ok(bytes)
    }
}
