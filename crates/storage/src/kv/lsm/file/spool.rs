//! Fences that wait until the last block of their file is written. Those of a large merge wait on the disk.

use std::io;
use std::sync::Arc;

use crate::disk::DiskFile;
use crate::kv::lsm::section::{PIECE_BYTES, Section};

/// More than a usual flush has.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Makes a file that is gone once it is dropped.
pub(in crate::kv::lsm) type Scratch<'a> = &'a dyn Fn() -> io::Result<Arc<dyn DiskFile>>;

#[derive(Default)]
pub(super) struct Spool {
    /// With the older bytes, of which these are the number and the sum.
    file: Option<Arc<dyn DiskFile>>,
    len: u64,
    crc: u32,
    held: Vec<u8>,
}

impl Spool {
    pub(super) fn push(&mut self, bytes: &[u8], scratch: Scratch<'_>) -> io::Result<()> {
        if self.held.len() + bytes.len() > HELD_BYTES_MAX {
            let file = match &self.file {
                Some(file) => file,
                None => self.file.insert(scratch()?),
            };
            file.write_at(self.len, &self.held)?;
            self.len += self.held.len() as u64;
            self.crc = crc32c::crc32c_append(self.crc, &self.held);
            self.held.clear();
        }
        self.held.extend_from_slice(bytes);
        Ok(())
    }

    /// Gives all of them back, in pieces. After an error those are worth nothing.
    pub(super) fn drain(self, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        if let Some(file) = &self.file {
            let mut older = Section::new(&**file, 0..self.len);
            while older.left() > 0 {
                each(older.take(older.left().min(PIECE_BYTES))?)?;
            }
            older.check(self.crc)?;
        }
        self.held.chunks(PIECE_BYTES).try_for_each(each)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk as _, MemoryDisk, OpenMode};

    #[test]
    fn it_holds_little_and_gives_back_all_or_an_error() {
        let all: Vec<_> = (0..HELD_BYTES_MAX as u32).flat_map(u32::to_le_bytes).collect();
        for is_damaged in [false, true] {
            let (disk, mut spool, mut back) = (MemoryDisk::new(), Spool::default(), Vec::new());
            for bytes in all.chunks(1000) {
                spool.push(bytes, &|| disk.open("scratch", OpenMode::CreateNew)).unwrap();
                assert!(spool.held.len() <= HELD_BYTES_MAX);
            }
            if is_damaged {
                disk.open("scratch", OpenMode::Existing).unwrap().write_at(7, b"damage").unwrap();
            }
            let drained = spool.drain(|piece| io::Write::write_all(&mut back, piece));
            assert_eq!((drained.is_err(), back != all), (is_damaged, is_damaged));
        }
    }
}
