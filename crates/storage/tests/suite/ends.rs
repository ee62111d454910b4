//! How a process can end while its machine goes on, so that the next one reads what the device may not have.

use storage::MemoryDisk;

#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    /// After so many writes. A later sync of their files takes them to the device.
    Killed(u64),
    /// The one with that number, from 1 on. What it was to cover reaches the device only if it is written again.
    SyncFails(u64),
}

impl End {
    /// Within all that was done with the disk.
    pub(crate) fn all(undisturbed: &MemoryDisk) -> impl Iterator<Item = Self> + use<> {
        (0..=undisturbed.writes()).map(Self::Killed).chain((1..=undisturbed.syncs()).map(Self::SyncFails))
    }

    /// Counted from now, and in the place of any that was to come.
    pub(crate) fn comes_to(self, disk: &MemoryDisk) {
        match self {
            Self::Killed(writes) => {
                disk.stop_after_writes(disk.writes().saturating_add(writes));
                disk.fail_sync(0);
            }
            Self::SyncFails(nth) => {
                disk.stop_after_writes(u64::MAX);
                disk.fail_sync(nth);
            }
        }
    }

    pub(crate) const NEVER: Self = Self::Killed(u64::MAX);
}
