//! Makes a sorted file of the rows in memory: at full speed if somebody waits for it, and else with pauses, so that
//! those who go on writing keep the cores. See `docs/rfd/0065-leisurely-checkpoints.md`.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use super::garbage::{Newer, Older};
use super::layer::Layer;
use super::throttle::LEAD_MIN;
use super::writing::LOOK_UP_BYTES;
use super::{Shared, lock};

impl Shared {
    /// Makes everything written so far a sorted file, durably.
    pub(super) fn flush(&self) -> io::Result<()> {
        self.flush_with(self.wait_to_flush(), &mut || {})
    }

    pub(super) fn flush_at_leisure(&self, pause: &mut dyn FnMut()) -> io::Result<()> {
        let mut done = 0;
        self.flush_with(self.wait_to_flush(), &mut || {
            done += LOOK_UP_BYTES;
            if self.flush_can_pause(done) {
                pause();
            }
        })
    }

    fn wait_to_flush(&self) -> MutexGuard<'_, ()> {
        self.flushes_waiting.fetch_add(1, Ordering::Relaxed);
        let alone = lock(&self.flushing);
        self.flushes_waiting.fetch_sub(1, Ordering::Relaxed);
        alone
    }

    /// After so many bytes of rows: it is well ahead of those that have come since, memory is not short, and nobody waits.
    fn flush_can_pause(&self, done: usize) -> bool {
        let state = self.read();
        done as u64 / LEAD_MIN >= state.active.bytes() as u64
            && state.bytes() < self.config.memtable_bytes
            && self.flushes_waiting.load(Ordering::Relaxed) == 0
    }

    /// `look_up` is called after each [`LOOK_UP_BYTES`] of rows.
    pub(super) fn flush_with(&self, _alone: MutexGuard<'_, ()>, look_up: &mut dyn FnMut()) -> io::Result<()> {
        let version = {
            let mut state = self.write();
            state.seal();
            Arc::clone(&state.version)
        };
        let layers: Vec<_> = version.sealed.iter().map(|table| Layer::Memory(table)).collect();
        if layers.is_empty() {
            return Ok(());
        }
        let extractor = self.config.prefixes;
        let older = Older { files: &version.files, extractor, may_read: false };
        let file = self.write_file(Newer::new(&[], extractor), &layers, older, &mut |_| {
            look_up();
            Ok(())
        })?;
        self.flushed_bytes.fetch_add(file.as_ref().map_or(0, |file| file.facts.bytes), Ordering::Relaxed);
        tracing::debug!(written = ?file.as_ref().map(|file| file.facts), "flushed rows of the state");
        self.change_files(layers.len(), |files| drop(files.splice(0..0, file)))
    }
}
