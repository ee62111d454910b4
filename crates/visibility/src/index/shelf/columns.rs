//! Columns on their way from the store. What a query has of them stays in memory whatever the cache does, so large ones wait
//! for room, and those who want the same one at the same time share it. See `docs/rfd/0062-seats.md`.

use std::sync::Arc;
use std::time::Duration;

use api::internal::{IndexColumn, IndexColumnName};
use bytes::{Bytes, BytesMut};
use cluster::{Allowance, Claim, Terms};
use prost::Message;

use super::{PIECE_BYTES, RUNS, Shelf, ShelfError, Sizes, Stored, piece_key};
use crate::index::cache::{Column, Size as _};
use crate::index::numbers::Numbers;
use crate::index::segment::Segment;
use crate::index::texts::Texts;
use crate::turn::Turn;

/// Columns with fewer bytes together than so many small pieces, which is 1 MiB, need no room.
const LARGE_PIECES_MIN: usize = 32;
/// A query that takes longer for one segment is not to hold up all others.
const LAPSES_AFTER: Duration = Duration::from_secs(10);

const DAMAGED: ShelfError = ShelfError::Damaged("a column");

/// Some columns of a segment, and the room for them.
pub(in crate::index) struct Held {
    pub(in crate::index) segment: Segment,
    _room: Option<Claim>,
}

/// Half of what the cache has. A column counts for each query that has it, in the cache or not.
pub(super) fn room(cache_bytes_max: usize, sizes: Sizes) -> Arc<Allowance> {
    let (bytes_max, large_bytes_min) = (cache_bytes_max as u64 / 2, (LARGE_PIECES_MIN * sizes.piece_bytes) as u64);
    Allowance::new(Terms { bytes_max, large_bytes_min, lapses_after: LAPSES_AFTER })
}

impl Shelf {
    /// The segment with those of its columns that are wanted, by name and whether it is one of numbers.
    pub(in crate::index) fn read(
        &self,
        stored: &Stored,
        is_wanted: impl Fn(&str, bool) -> bool,
    ) -> Result<Segment, ShelfError> {
        let mut segment = Segment { rows: stored.rows(), ..Segment::default() };
        for (index, name) in wanted(stored, &is_wanted) {
            let column = if let Some(column) = self.cache.get(&(stored.id, index, None)) {
                column
            } else {
                let column = decoded(self.stored_column(stored, index)?, name)?;
                self.cache.insert((stored.id, index, None), column.clone());
                column
            };
            add(&mut segment, name, column)?;
        }
        Ok(segment)
    }

    /// The same for a query, with pauses.
    pub(in crate::index) async fn hold(
        &self,
        stored: &Stored,
        is_wanted: impl Fn(&str, bool) -> bool,
        turn: &mut Turn,
    ) -> Result<Held, ShelfError> {
        let columns: Vec<_> = wanted(stored, &is_wanted).collect();
        let bytes = columns.iter().map(|(index, _)| self.bytes_to_hold(stored, *index)).sum::<usize>();
        let room = self.room.claim(bytes.min(usize::try_from(stored.size_bytes()).unwrap_or(usize::MAX)), || 1);
        if let Some(room) = room.as_ref().filter(|room| !room.is_granted()) {
            turn.wait(room.decided()).await;
        }
        let mut segment = Segment { rows: stored.rows(), ..Segment::default() };
        for (index, name) in columns {
            let column = match turn.wait(self.cache.get_value_or_guard_async(&(stored.id, index, None))).await {
                Ok(column) => column,
                Err(first_to_ask) => {
                    let mut pieces = Pieces::of(stored, index);
                    while pieces.read_next(self)? {
                        turn.step().await;
                    }
                    let column = decoded(pieces.joined()?, name)?;
                    // If it fails, somebody who does not wait has put the same there.
                    _ = first_to_ask.insert(column.clone());
                    column
                }
            };
            add(&mut segment, name, column)?;
        }
        Ok(Held { segment, _room: room })
    }

    fn bytes_to_hold(&self, stored: &Stored, index: usize) -> usize {
        self.cache.peek(&(stored.id, index, None)).map_or_else(|| bytes_at_most(stored, index), |it| it.size_bytes())
    }

    /// Not through the cache.
    pub(super) fn stored_column(&self, stored: &Stored, index: usize) -> Result<IndexColumn, ShelfError> {
        let mut pieces = Pieces::of(stored, index);
        while pieces.read_next(self)? {}
        pieces.joined()
    }
}

/// Of one column, as far as they have been read.
struct Pieces<'a> {
    stored: &'a Stored,
    index: usize,
    read: u32,
    earlier: BytesMut,
    last: Bytes,
}

impl<'a> Pieces<'a> {
    fn of(stored: &'a Stored, index: usize) -> Self {
        Self { stored, index, read: 0, earlier: BytesMut::new(), last: Bytes::new() }
    }

    /// True: there are more.
    fn read_next(&mut self, shelf: &Shelf) -> Result<bool, ShelfError> {
        let piece = shelf.kv.get(&piece_key(self.stored.id, self.index, self.read))?.ok_or(DAMAGED)?;
        let count = self.stored.columns[self.index].pieces;
        self.read += 1;
        if self.read >= count {
            self.last = piece;
            return Ok(false);
        }
        // Once: to grow would copy all of it in one turn.
        self.earlier.reserve(piece.len() * (count - self.read + 1) as usize);
        self.earlier.extend_from_slice(&piece);
        Ok(true)
    }

    fn joined(mut self) -> Result<IndexColumn, ShelfError> {
        if !self.earlier.is_empty() {
            self.earlier.extend_from_slice(&self.last);
            self.last = self.earlier.freeze();
        }
        IndexColumn::decode(self.last).map_err(|_| DAMAGED)
    }
}

fn wanted<'a>(
    stored: &'a Stored,
    is_wanted: &impl Fn(&str, bool) -> bool,
) -> impl Iterator<Item = (usize, &'a IndexColumnName)> {
    stored.columns.iter().enumerate().filter(|(_, name)| name.name != RUNS && is_wanted(&name.name, name.numbers))
}

/// The record of a segment has only the number of pieces.
fn bytes_at_most(stored: &Stored, index: usize) -> usize {
    let column = &stored.columns[index];
    if column.numbers {
        return stored.rows() * size_of::<u64>();
    }
    column.pieces as usize * stored.offsets(&column.name).map_or(PIECE_BYTES, |offsets| offsets.piece_bytes as usize)
}

fn decoded(stored: IndexColumn, name: &IndexColumnName) -> Result<Column, ShelfError> {
    let column = if name.numbers {
        Numbers::decode(stored).map(Column::Numbers)
    } else {
        Texts::decode(stored).map(Column::Texts)
    };
    column.ok_or(DAMAGED)
}

fn add(segment: &mut Segment, name: &IndexColumnName, column: Column) -> Result<(), ShelfError> {
    match column {
        Column::Numbers(numbers) => drop(segment.numbers.insert(name.name.clone(), numbers)),
        Column::Texts(texts) => drop(segment.texts.insert(name.name.clone(), texts)),
        Column::Piece(_) => return Err(ShelfError::Damaged("a segment")),
    }
    Ok(())
}
