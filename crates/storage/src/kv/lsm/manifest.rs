//! Which files the store consists of. Each change writes a new manifest beside the old one;
//! the newest that is whole counts, so that a crash leaves either the one or the other.
//!
//! `magic | number of files u64 | their numbers, the newest first | crc32c u32`

use std::io;

use crate::disk::{Disk, DiskFile, OpenMode};

const MAGIC: &[u8; 8] = b"PRPTLSM1";
const PREFIX: &str = "manifest-";
const FIRST: u64 = 1;

pub(super) struct Manifest {
    number: u64,
}

fn name(number: u64) -> String {
    format!("{PREFIX}{number:016x}")
}

pub(super) fn number_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()
}

impl Manifest {
    /// The newest that is whole, with the files it names; the others go. Where none is, nothing
    /// does: somebody may still repair what is there.
    pub(super) fn read(disk: &dyn Disk, names: &[String]) -> io::Result<(Self, Option<Vec<u64>>)> {
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_of(name)).collect();
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        for &number in &numbers {
            let file = disk.open(&name(number), OpenMode::Existing)?;
            let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
            file.read_at(0, &mut bytes)?;
            if let Some(files) = decode(&bytes) {
                // Only that its predecessor is gone shows that the device has it. In place: the disk may be full.
                if number == FIRST || numbers.iter().any(|&other| other < number) {
                    write_durably(disk, &*file, &bytes)?;
                }
                numbers.iter().filter(|&&other| other != number).try_for_each(|&other| disk.remove(&name(other)))?;
                return Ok((Self { number }, Some(files)));
            }
        }
        Ok((Self { number: numbers.first().copied().unwrap_or(FIRST - 1) }, None))
    }

    /// Durable when it returns, together with the names of the files.
    pub(super) fn write(&mut self, disk: &dyn Disk, files: impl ExactSizeIterator<Item = u64>) -> io::Result<()> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&(files.len() as u64).to_le_bytes());
        files.for_each(|file| bytes.extend_from_slice(&file.to_le_bytes()));
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        // What it names has to be there before it is.
        disk.sync_dir()?;
        let number = self.number + 1;
        write_durably(disk, &*disk.open(&name(number), OpenMode::CreateNew)?, &bytes)?;
        let before = std::mem::replace(&mut self.number, number);
        match disk.remove(&name(before)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

fn write_durably(disk: &dyn Disk, file: &dyn DiskFile, bytes: &[u8]) -> io::Result<()> {
    file.write_at(0, bytes)?;
    file.sync_data()?;
    disk.sync_dir()
}

fn decode(bytes: &[u8]) -> Option<Vec<u64>> {
    let (covered, crc) = bytes.split_last_chunk()?;
    let (count, files) = covered.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (files, rest) = files.as_chunks::<8>();
    let is_whole = crc32c::crc32c(covered) == u32::from_le_bytes(*crc)
        && rest.is_empty()
        && files.len() as u64 == u64::from_le_bytes(*count);
    is_whole.then(|| files.iter().map(|file| u64::from_le_bytes(*file)).collect())
}
