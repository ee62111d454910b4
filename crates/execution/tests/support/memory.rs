//! Footprints, held to what the allocator counts.

use std::ops::RangeInclusive;

/// Makes a state of rows with these footprints. It must take so many percent of their sum, and may take what an empty one does besides.
pub(crate) fn within<T: Default>(
    percent: RangeInclusive<usize>,
    footprints: impl Iterator<Item = usize>,
    make: impl FnOnce() -> T,
) -> T {
    let (empty, (state, taken), told) = (counted(T::default).1, counted(make), footprints.sum::<usize>());
    let bounds = told * percent.start() / 100..=empty + told * percent.end() / 100;
    assert!(bounds.contains(&taken), "it takes {taken} bytes, and its footprints are {told}");
    state
}

fn counted<T>(make: impl FnOnce() -> T) -> (T, usize) {
    let mut made = None;
    let bytes = allocation_counter::measure(|| made = Some(make())).bytes_current;
    (made.expect("it was called"), usize::try_from(bytes).expect("nothing else is freed"))
}
