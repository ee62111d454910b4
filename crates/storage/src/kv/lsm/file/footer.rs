//! The end of a sorted file, or of an outline.
//!
//! `magic | index offset u64 | index length u64 | crc32c of the index u32 | of the footer u32`

use std::io;
use std::ops::Range;

use bytes::Buf as _;

use crate::disk::DiskFile;
use crate::kv::lsm::section::{Section, ensure};

const MAGIC: &[u8; 8] = b"PRPTSST1";
const BYTES: usize = 32;

/// Of the index, which ends where the footer begins.
#[derive(Clone, Copy)]
pub(super) struct Footer {
    pub(super) offset: u64,
    pub(super) len: u64,
    pub(super) crc: u32,
}

impl Footer {
    pub(super) fn read(file: &dyn DiskFile) -> io::Result<Self> {
        let end = file.len()?;
        let at = end.saturating_sub(BYTES as u64);
        let stored = Section::new(file, at..end).array()?;
        let mut fields = &stored[MAGIC.len()..];
        let footer = Self { offset: fields.get_u64_le(), len: fields.get_u64_le(), crc: fields.get_u32_le() };
        ensure(footer.to_bytes() == stored && footer.offset.checked_add(footer.len) == Some(at))?;
        Ok(footer)
    }

    pub(super) fn to_bytes(self) -> [u8; BYTES] {
        let covered =
            [&MAGIC[..], &self.offset.to_le_bytes(), &self.len.to_le_bytes(), &self.crc.to_le_bytes()].concat();
        let stored = [&covered[..], &crc32c::crc32c(&covered).to_le_bytes()].concat();
        stored.try_into().expect("as long as its fields")
    }

    pub(super) fn index(self) -> Range<u64> {
        self.offset..self.offset + self.len
    }

    pub(super) fn file_bytes(self) -> u64 {
        self.index().end + BYTES as u64
    }
}
