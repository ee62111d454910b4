//! The limits of the index are in rows, and one with much to be found by counts as several: it may have a hundred times
//! the bytes of a usual one. See `docs/rfd/0061-heavy-rows.md`.

/// So a full head has 8 MiB at most.
const STORED_ROW_BYTES: usize = 2 << 10;
/// So a merge makes about 32 MiB at most. A usual row takes far less in a segment.
const INDEXED_ROW_BYTES: u64 = 512;

/// Of a row that has so many bytes in the store. Its memo counts, since a start reads all rows of heads again.
pub(super) fn of_row(bytes: usize) -> usize {
    bytes.div_ceil(STORED_ROW_BYTES).max(1)
}

/// Of so many rows that take so many bytes in the columns of a segment.
pub(super) fn of_columns(rows: usize, bytes: u64) -> usize {
    rows.max(usize::try_from(bytes / INDEXED_ROW_BYTES).unwrap_or(usize::MAX))
}
