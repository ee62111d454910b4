//! Most of what the engine costs is waiting for memory, one place after the other. A processor can wait for a dozen at
//! once, if they are asked for close together and nothing depends on the answers.

/// What the processor fetches at once.
pub(super) const LINE_BYTES: usize = 64;

/// Reads the values only so that they are at hand afterwards. The instruction for this would need `unsafe`.
pub(super) fn prefetch<T: Into<u64>>(values: impl Iterator<Item = T>) {
    std::hint::black_box(values.fold(0, |all, value| all | value.into()));
}
