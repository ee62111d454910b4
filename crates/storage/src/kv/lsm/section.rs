//! A part of a file that is read from its beginning to its end, piece by piece: the index of a large one has gigabytes.

use std::io;
use std::ops::Range;

use crate::disk::DiskFile;

/// Of what is read or written at once.
pub(super) const PIECE_BYTES: usize = 256 << 10;

/// Takes what is to be such a part, piece by piece.
pub(super) type Put<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<()>;

/// Nothing that it gives is to be believed before [`Section::check`]. Errors of the kind `InvalidData` do not name the file.
pub(super) struct Section<'a> {
    file: &'a dyn DiskFile,
    unread: Range<u64>,
    piece: Vec<u8>,
    taken: usize,
    /// Of all that is read.
    crc: u32,
}

impl<'a> Section<'a> {
    pub(super) fn new(file: &'a dyn DiskFile, bytes: Range<u64>) -> Self {
        Self { file, unread: bytes, piece: Vec::new(), taken: 0, crc: 0 }
    }

    /// In the file, of what is taken next.
    pub(super) fn offset(&self) -> u64 {
        self.unread.start - (self.piece.len() - self.taken) as u64
    }

    pub(super) fn left(&self) -> usize {
        usize::try_from(self.unread.end.saturating_sub(self.offset())).unwrap_or(usize::MAX)
    }

    pub(super) fn take(&mut self, len: usize) -> io::Result<&[u8]> {
        let (kept, left) = (self.piece.len() - self.taken, self.left());
        if len > kept {
            ensure(len <= left)?;
            self.piece.drain(..std::mem::take(&mut self.taken));
            self.piece.resize(len.max(PIECE_BYTES).min(left), 0);
            let more = &mut self.piece[kept..];
            ensure(self.file.read_at(self.unread.start, more)? == more.len())?;
            self.unread.start += more.len() as u64;
            self.crc = crc32c::crc32c_append(self.crc, more);
        }
        self.taken += len;
        Ok(&self.piece[self.taken - len..self.taken])
    }

    pub(super) fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        Ok(self.take(N)?.try_into().expect("as many as were asked for"))
    }

    pub(super) fn u32(&mut self) -> io::Result<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> io::Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// That all is taken, and was what is summed up in `crc`.
    pub(super) fn check(self, crc: u32) -> io::Result<()> {
        ensure(self.left() == 0 && self.crc == crc)
    }
}

pub(super) fn ensure(is_whole: bool) -> io::Result<()> {
    if is_whole { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
}
