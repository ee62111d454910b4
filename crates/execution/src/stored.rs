//! The messages of `proto/perpetuo/execution/v1/state.proto`: the stored form of a run, also
//! used in memory for the items of its state.
#![allow(clippy::all, unreachable_pub, reason = "generated")]

use base::Timestamp;

include!(concat!(env!("OUT_DIR"), "/perpetuo.execution.v1.rs"));
include!(concat!(env!("OUT_DIR"), "/shapes.rs"));

/// A message that is kept decoded.
pub(crate) trait Shaped: Sized {
    /// In `SHAPES`.
    const PLACE: usize;

    /// About how many bytes it takes in memory.
    fn footprint(encoded: &[u8]) -> usize {
        size_of::<Self>() + SHAPES.footprint(Self::PLACE, encoded)
    }
}

/// A stored time; 0 is none.
pub(crate) fn time(nanos: u64) -> Option<Timestamp> {
    (nanos != 0).then(|| Timestamp::from_nanos(nanos))
}
