//! What it takes to make bytes durable.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const LOG_BYTES: u64 = 64 << 20;

/// A ring in a file that has its size already, so that a sync writes nothing else.
pub(crate) struct Log {
    file: File,
    written: u64,
}

impl Log {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        io::copy(&mut io::repeat(0).take(LOG_BYTES), &mut file)?;
        file.sync_all()?;
        Ok(Self { file, written: 0 })
    }

    /// Says how many bytes are durable then.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        self.file.write_all_at(bytes, self.written % LOG_BYTES)?;
        self.written += bytes.len() as u64;
        self.file.sync_data().map(|()| self.written)
    }
}
