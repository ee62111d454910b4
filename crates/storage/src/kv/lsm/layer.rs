//! The store as layers, newest first: what a layer says of a key hides what older ones say.
//! Reads and compactions are the same merge of them.

use std::ops::Bound;
use std::{io, iter};

use super::file::{FileCursor, LargeValue, SortedFile};
use super::key::{Row, is_until};
use super::memtable::Memtable;
use super::prefix::Digest;
use crate::kv::KeyRange;

/// What one layer says of a key.
pub(super) enum Found<'a> {
    Value(&'a [u8]),
    Deleted,
    /// Ask the next one.
    Nothing,
}

/// Of a row that a cursor is at.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Bytes(&'a [u8]),
    Large(LargeValue<'a>),
    Deleted,
}

impl<'a> From<Option<&'a [u8]>> for Value<'a> {
    fn from(value: Option<&'a [u8]>) -> Self {
        value.map_or(Self::Deleted, Self::Bytes)
    }
}

impl Value<'_> {
    /// What has to be moved to write it.
    pub(super) fn bytes(self) -> usize {
        match self {
            Self::Bytes(value) => value.len(),
            Self::Large(value) => value.stored_bytes(),
            Self::Deleted => 0,
        }
    }
}

/// Keys around one that was asked for, `from <= key < until`, which are in a deleted range
/// of a layer, or not, like it.
pub(super) struct Span {
    /// Not an empty key for none. That points nowhere, and glibc's `memcmp` for AVX-512 takes thirty times as long with such an
    /// address: a quarter of a merge.
    pub(super) from: Option<Box<[u8]>>,
    pub(super) until: Option<Box<[u8]>>,
    pub(super) is_deleted: bool,
}

impl Span {
    /// Nothing is deleted anywhere.
    pub(super) fn free() -> Self {
        Self { from: None, until: None, is_deleted: false }
    }

    pub(super) fn holds(&self, key: &[u8]) -> bool {
        self.from.as_deref().is_none_or(|from| from <= key) && self.until.as_deref().is_none_or(|until| key < until)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Layer<'a> {
    Memory(&'a Memtable),
    File(&'a SortedFile),
}

impl<'a> Layer<'a> {
    /// For who asks only for keys with the prefix, if there is one.
    fn span(self, key: &[u8], prefix: Option<Digest>) -> io::Result<Span> {
        match self {
            Self::Memory(table) => Ok(table.span(key)),
            Self::File(file) if prefix.is_some() && !file.has_ranges_for(prefix)? => Ok(Span::free()),
            Self::File(file) => file.span(key),
        }
    }

    fn rows(self, bounds: KeyRange<'a>, way: Way) -> io::Result<Cursor<'a>> {
        match self {
            Self::Memory(table) if way == Way::Descending => Ok(Cursor::memory(table.rows().range(bounds).rev())),
            Self::Memory(table) if bounds == (Bound::Unbounded, Bound::Unbounded) && way == Way::Bulk => {
                Ok(Cursor::memory(table.rows().all()))
            }
            Self::Memory(table) => Ok(Cursor::memory(table.rows().range(bounds))),
            Self::File(file) => Ok(Cursor::File(file.rows(bounds, way)?)),
        }
    }

    /// The deleted ranges, ascending, each from its key to its value.
    pub(super) fn ranges(self) -> io::Result<Cursor<'a>> {
        match self {
            Self::Memory(table) => Ok(Cursor::memory(table.ranges().all())),
            Self::File(file) => Ok(Cursor::File(file.ranges()?)),
        }
    }
}

/// How rows are gone through.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Ascending,
    Descending,
    /// Ascending and only once: blocks are not worth a place in the cache.
    Bulk,
}

/// A place among the rows of a layer.
pub(super) enum Cursor<'a> {
    Memory { now: Option<Row<'a>>, rest: Box<dyn Iterator<Item = Row<'a>> + 'a> },
    File(FileCursor<'a>),
}

impl<'a> Cursor<'a> {
    fn memory(mut rows: impl Iterator<Item = Row<'a>> + 'a) -> Self {
        Self::Memory { now: rows.next(), rest: Box::new(rows) }
    }

    /// Nothing behind the last row.
    pub(super) fn row(&self) -> Option<(&[u8], Value<'_>)> {
        match self {
            Self::Memory { now, .. } => now.map(|(key, value)| (key, value.into())),
            Self::File(cursor) => cursor.row(),
        }
    }

    pub(super) fn advance(&mut self) -> io::Result<()> {
        match self {
            Self::Memory { now, rest } => *now = rest.next(),
            Self::File(cursor) => cursor.advance()?,
        }
        Ok(())
    }

    /// Leaves a row that is within the span, and maybe others that are.
    fn pass(&mut self, span: &Span) -> io::Result<()> {
        match self {
            Self::Memory { .. } => self.advance(),
            Self::File(cursor) => cursor.pass(span),
        }
    }
}

/// The newest row of each key that no newer layer hides, deletions included.
pub(super) struct Merge<'a> {
    heads: Vec<Head<'a>>,
    /// The heads that have a row left, the next one last. Rows of a run follow each other in one layer, so that a head
    /// most often stays where it is: one comparison, however many layers there are.
    order: Vec<usize>,
    /// Heads whose files are not entered yet, the next one last.
    later: Vec<Later<'a>>,
    way: Way,
    /// If all keys within its bounds have one.
    prefix: Option<Digest>,
    key: Vec<u8>,
    at: Option<usize>,
}

struct Head<'a> {
    layer: Layer<'a>,
    cursor: Cursor<'a>,
    span: Option<Span>,
}

struct Later<'a> {
    /// No row of it is wanted before this key.
    entry: Vec<u8>,
    at: usize,
    file: &'a SortedFile,
    bounds: KeyRange<'a>,
}

impl Head<'_> {
    fn key(&self) -> Option<&[u8]> {
        self.cursor.row().map(|(key, _)| key)
    }
}

impl<'a> Merge<'a> {
    /// `layers` are the newest first.
    pub(super) fn new(layers: impl IntoIterator<Item = Layer<'a>>, bounds: KeyRange<'a>, way: Way) -> io::Result<Self> {
        let mut merge = Self::empty(way, None);
        layers.into_iter().try_for_each(|layer| merge.add(layer, bounds))?;
        Ok(merge)
    }

    pub(super) fn empty(way: Way, prefix: Option<Digest>) -> Self {
        Self { heads: Vec::new(), order: Vec::new(), later: Vec::new(), way, prefix, key: Vec::new(), at: None }
    }

    /// Before the first [`Merge::advance`]: a layer that is older than the others.
    pub(super) fn add(&mut self, layer: Layer<'a>, bounds: KeyRange<'a>) -> io::Result<()> {
        let at = self.heads.len();
        self.heads.push(Head { layer, cursor: layer.rows(bounds, self.way)?, span: None });
        self.line_up(at);
        Ok(())
    }

    /// The same on the way up, for a file that is read only once the merge has come to its `entry`, if it has one.
    /// Nor are its deleted ranges, unless it `has_ranges` within the bounds.
    pub(super) fn add_later(
        &mut self,
        file: &'a SortedFile,
        entry: Option<Vec<u8>>,
        has_ranges: bool,
        bounds: KeyRange<'a>,
    ) {
        let (at, span) = (self.heads.len(), (!has_ranges).then(Span::free));
        self.heads.push(Head { layer: Layer::File(file), cursor: Cursor::memory(iter::empty()), span });
        if let Some(entry) = entry.filter(|entry| is_until(entry, bounds.1)) {
            let place = self.later.partition_point(|other| other.entry > entry);
            self.later.insert(place, Later { entry, at, file, bounds });
        }
    }

    /// Before that, too: the first row of the layers so far, even if a deleted range hides it.
    pub(super) fn first(&self) -> Option<(&[u8], Value<'_>)> {
        self.heads[*self.order.last()?].cursor.row()
    }

    /// Goes to the next row; false when there is none.
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        self.leave()?;
        while let Some(at) = self.next_head()? {
            self.key.clear();
            self.key.extend_from_slice(self.heads[at].key().unwrap_or_default());
            if !self.pass_hidden(at)? {
                self.at = Some(at);
                return Ok(true);
            }
            // Older layers with the same key come next, and are hidden alike.
            self.line_up(at);
        }
        Ok(false)
    }

    /// Where the last [`Merge::advance`] has got to.
    pub(super) fn row(&self) -> Option<(&[u8], Value<'_>)> {
        self.heads[self.at?].cursor.row()
    }

    /// For who wants no row within the span, where the present one is. Some of them may come all the same, older ones with
    /// this very key among them.
    pub(super) fn pass(&mut self, span: &Span) -> io::Result<()> {
        if let Some(at) = self.at.take() {
            self.heads[at].cursor.pass(span)?;
            self.line_up(at);
        }
        Ok(())
    }

    /// Takes it out of the order, once all files are entered that may have something before its row, or with the same key.
    fn next_head(&mut self) -> io::Result<Option<usize>> {
        while let Some(Later { entry, at, file, bounds }) = self
            .later
            .pop_if(|later| self.order.last().is_none_or(|next| Some(&later.entry[..]) <= self.heads[*next].key()))
        {
            self.heads[at].cursor = Cursor::File(file.rows_from(&entry, bounds, self.way)?);
            self.line_up(at);
        }
        Ok(self.order.pop())
    }

    /// Puts all layers behind the key.
    fn leave(&mut self) -> io::Result<()> {
        while let Some(at) = self.at {
            self.heads[at].cursor.advance()?;
            self.line_up(at);
            self.at = self.order.pop_if(|next| *next != at && self.heads[*next].key() == Some(&self.key));
        }
        Ok(())
    }

    /// Gives a head its place in the order: by its key, and before older layers with the same.
    fn line_up(&mut self, at: usize) {
        let key @ Some(_) = self.heads[at].key() else { return };
        let later = self.order.iter().rposition(|&other| {
            let by_key = key.cmp(&self.heads[other].key());
            let by_key = if self.way == Way::Descending { by_key.reverse() } else { by_key };
            by_key.then(at.cmp(&other)).is_lt()
        });
        self.order.insert(later.map_or(0, |place| place + 1), at);
    }

    /// Moves the head on if a deleted range of a newer layer hides its row, and says so. A range may hide a whole shard.
    fn pass_hidden(&mut self, at: usize) -> io::Result<bool> {
        let (newer, rest) = self.heads.split_at_mut(at);
        for head in newer {
            let span = match &head.span {
                Some(span) if span.holds(&self.key) => span,
                _ => head.span.insert(head.layer.span(&self.key, self.prefix)?),
            };
            if span.is_deleted {
                rest[0].cursor.pass(span)?;
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The deleted ranges of several layers, joined where they touch, ascending.
pub(super) fn join_ranges<'a>(
    layers: impl IntoIterator<Item = Layer<'a>>,
    mut each: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut cursors = layers.into_iter().map(Layer::ranges).collect::<io::Result<Vec<_>>>()?;
    let mut open: Option<(Vec<u8>, Vec<u8>)> = None;
    loop {
        let starts = cursors.iter().enumerate().filter_map(|(at, cursor)| Some((cursor.row()?.0, at)));
        let Some((_, at)) = starts.min() else { break };
        if let Some((start, Value::Bytes(end))) = cursors[at].row() {
            match &mut open {
                Some((_, until)) if start <= &until[..] => {
                    if end > &until[..] {
                        *until = end.to_vec();
                    }
                }
                _ => {
                    if let Some((from, until)) = open.replace((start.to_vec(), end.to_vec())) {
                        each(&from, &until)?;
                    }
                }
            }
        }
        cursors[at].advance()?;
    }
    open.map_or(Ok(()), |(from, until)| each(&from, &until))
}
