//! The disk as a seam. A [`Disk`] is one directory; names are flat. What is written is
//! durable only after [`DiskFile::sync_data`], and a new or removed name only after
//! [`Disk::sync_dir`]. A simulated disk loses the rest at a power cut.
//!
//! What a start reads need not be on the device: the process before may have ended ahead of a sync, or because one failed.
//! After the latter no sync takes it there, until it is written again. See `docs/rfd/0067-what-a-start-finds.md`.

mod cold;
mod memory;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use cold::blocking;
pub use memory::MemoryDisk;

use self::cold::Misses;
use crate::space::{Directory, Space, Volume};

/// Zeros are written in pieces of this size when a file is extended. One page: Linux caches a file in pieces as large as
/// the writes that made it, and books a whole piece to the process for each small commit, though the device gets a page.
const ZERO_CHUNK_BYTES: usize = 4 << 10;
static ZEROS: [u8; ZERO_CHUNK_BYTES] = [0; ZERO_CHUNK_BYTES];
/// Held for as long as the directory is open, so that no second process writes to it.
const LOCK_NAME: &str = "lock";

/// How [`Disk::open`] treats an existing or missing file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Fails when the file exists.
    CreateNew,
    /// Fails when the file is missing.
    Existing,
}

/// One directory of files.
pub trait Disk: Volume {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Names in the directory, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    fn remove(&self, name: &str) -> io::Result<()>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn sync_dir(&self) -> io::Result<()>;
    /// Asked once for each read that can be foreseen, before any [`DiskFile::read_ahead`]. No, while its files seem to be in memory.
    fn wants_announcement(&self) -> bool;
    /// How long a simulated device takes to sync. A real one just takes its time.
    fn simulated_sync_latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// One file, addressed by offset.
pub trait DiskFile: Send + Sync + 'static {
    /// Reads up to `buf.len()` bytes; short only at the end of the file.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize>;
    /// These bytes will be read soon: the device may begin now. Does not wait for it.
    fn read_ahead(&self, offset: u64, len: u64);
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Makes all earlier writes to this file durable.
    fn sync_data(&self) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Cuts or zero-extends, allocating the space.
    fn set_len(&self, len: u64) -> io::Result<()>;
}

/// A directory of the machine's file system.
#[derive(Debug)]
pub struct RealDisk {
    root: PathBuf,
    misses: Arc<Misses>,
    _lock: File,
}

impl RealDisk {
    /// Creates the directory when it is missing, and locks it. A directory that another
    /// process (or another `RealDisk` of this one) holds open is `WouldBlock`.
    pub fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(path.join(LOCK_NAME))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let reason = format!("{} is in use by another process", path.display());
                return Err(io::Error::new(io::ErrorKind::WouldBlock, reason));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
        directories_above(path)?.iter().try_for_each(File::sync_all)?;
        // No wait is a number, too.
        drop(metrics::STORE_COLD_READ_SECONDS.meter([]));
        Ok(Self { root: path.to_owned(), misses: Arc::default(), _lock: lock })
    }
}

/// Those whose names lead to it within its file system. Any of them may be new: the start that made it may have ended
/// before its sync.
fn directories_above(path: &Path) -> io::Result<Vec<File>> {
    let path = path.canonicalize()?;
    let (device, mut above) = (path.metadata()?.dev(), Vec::new());
    for directory in path.ancestors().skip(1) {
        match File::open(directory) {
            Ok(directory) if directory.metadata()?.dev() == device => above.push(directory),
            // Not ours, like the homes of all users. The first has to be.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !above.is_empty() => break,
            Err(error) => return Err(error),
            Ok(_) => break,
        }
    }
    Ok(above)
}

impl Disk for RealDisk {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        if mode == OpenMode::CreateNew {
            options.create_new(true);
        }
        Ok(Arc::new(RealFile { file: options.open(self.root.join(name))?, misses: Arc::clone(&self.misses) }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string()
                && name != LOCK_NAME
                && entry.file_type()?.is_file()
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.root.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.root.join(from), self.root.join(to))
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&self.root)?.sync_all()
    }

    fn wants_announcement(&self) -> bool {
        self.misses.take_announcement()
    }
}

impl Volume for RealDisk {
    fn space(&self) -> io::Result<Option<Space>> {
        Directory::new(&self.root).space()
    }

    fn place(&self) -> String {
        Directory::new(&self.root).place()
    }
}

struct RealFile {
    file: File,
    misses: Arc<Misses>,
}

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match self.misses.read_at(&self.file, offset + done as u64, &mut buf[done..]) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn read_ahead(&self, offset: u64, len: u64) {
        self.misses.read_ahead(&self.file, offset, len);
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_all_at(data, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Writes zeros instead of punching a hole: a later write in place then changes
    /// neither the size nor the extents, so that its sync needs no journal commit.
    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut at = self.len()?;
        if len <= at {
            return self.file.set_len(len);
        }
        while at < len {
            let chunk = (len - at).min(ZERO_CHUNK_BYTES as u64);
            self.file.write_all_at(&ZEROS[..chunk as usize], at)?;
            at += chunk;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where it ends, and that a start syncs it, is seen by `e2e/python/power.py`.
    #[test]
    fn the_way_to_a_directory_is_that_behind_its_links() {
        let top = tempfile::tempdir().unwrap();
        let (real, link) = (top.path().join("a/data/wal"), top.path().join("link"));
        fs::create_dir_all(&real).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let above: Vec<_> = directories_above(&link).unwrap().iter().map(|one| one.metadata().unwrap().ino()).collect();
        let expected = ["a/data", "a", ""].map(|name| top.path().join(name).metadata().unwrap().ino());
        assert_eq!(above[..3], expected);
    }
}
