//! The end of a file that grows.

use std::io;
use std::sync::Arc;

use super::footer::Footer;
use crate::disk::DiskFile;
use crate::kv::lsm::section::PIECE_BYTES;

/// Written between two syncs: a device that takes much at once lets the log wait.
const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Output {
    pub(super) file: Arc<dyn DiskFile>,
    /// Not handed to the file yet; `at` is where it belongs.
    pub(super) held: Vec<u8>,
    at: u64,
    synced: u64,
}

impl Output {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, held: Vec::new(), at: 0, synced: 0 }
    }

    /// Of what comes next.
    pub(super) fn offset(&self) -> u64 {
        self.at + self.held.len() as u64
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_if_due()?;
        self.held.extend_from_slice(bytes);
        Ok(())
    }

    /// Some of the bytes of one earlier [`Self::put`].
    pub(super) fn replace(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let Some(start) = offset.checked_sub(self.at) else { return self.file.write_at(offset, bytes) };
        self.held[start as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    pub(super) fn write_if_due(&mut self) -> io::Result<()> {
        if self.held.len() < PIECE_BYTES {
            return Ok(());
        }
        self.file.write_at(self.at, &self.held)?;
        self.at = self.offset();
        self.held.clear();
        if self.at - self.synced > UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.synced = self.at;
        }
        Ok(())
    }

    /// Durably.
    pub(super) fn finish(self) -> io::Result<Arc<dyn DiskFile>> {
        self.file.write_at(self.at, &self.held)?;
        self.file.sync_data()?;
        Ok(self.file)
    }
}

/// The part of which the footer tells.
pub(super) struct Index<'a> {
    out: &'a mut Output,
    begin: u64,
    crc: u32,
}

impl<'a> Index<'a> {
    pub(super) fn new(out: &'a mut Output) -> Self {
        Self { begin: out.offset(), out, crc: 0 }
    }

    pub(super) fn offset(&self) -> u64 {
        self.out.offset()
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.out.put(bytes)
    }

    pub(super) fn put_footer(self) -> io::Result<Footer> {
        let footer = Footer { offset: self.begin, len: self.offset() - self.begin, crc: self.crc };
        self.out.put(&footer.to_bytes())?;
        Ok(footer)
    }
}
