//! Asks the processor for memory that will be read soon. See `docs/rfd/0069-prefetching.md`.
//!
//! What a request has touched is gone from the caches of a busy node when it goes on, and comes back one line after the other.
//! A processor can wait for many lines at once, if it is told of them.
//!
//! **Invariant:** changes nothing but how long things take.

use std::pin::Pin;
use std::task::{Context, Poll};

/// What the processor fetches at once.
const LINE_BYTES: usize = 64;
/// Of one value. The processor sees by itself where a long one goes on.
const BYTES_MAX: usize = 2 << 10;

/// The value itself, and nothing that it points to. Does not wait for it.
#[inline]
pub fn value<T: ?Sized>(value: &T) {
    bytes(std::ptr::from_ref(value).cast(), size_of_val(value));
}

fn bytes(begin: *const u8, len: usize) {
    for line in lines(begin.addr(), len) {
        branches::prefetch_read_data::<u8, 0>(begin.with_addr(line * LINE_BYTES));
    }
}

/// Their numbers. An empty value has none: it may point nowhere.
fn lines(begin: usize, len: usize) -> std::ops::Range<usize> {
    if len == 0 { 0..0 } else { begin / LINE_BYTES..(begin + len.min(BYTES_MAX)).div_ceil(LINE_BYTES) }
}

/// A future that is prefetched whenever it goes on after a wait.
pub struct OnWake<F: ?Sized> {
    future: Pin<Box<F>>,
    has_waited: bool,
}

/// For one that is in a box because it is large, and most often waits.
#[must_use]
pub fn on_wake<F: ?Sized>(future: Pin<Box<F>>) -> OnWake<F> {
    OnWake { future, has_waited: false }
}

impl<F: Future + ?Sized> Future for OnWake<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, has_waited } = self.get_mut();
        if std::mem::replace(has_waited, true) {
            value::<F>(future);
        }
        future.as_mut().poll(ctx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_lines_of_a_small_value_are_asked_for_and_no_others() {
        assert_eq!([lines(64, 1), lines(64, 64), lines(127, 1)], [1..2, 1..2, 1..2]);
        assert_eq!([lines(64, 65), lines(127, 2)], [1..3, 1..3]);
        assert!(lines(1, 0).is_empty());
        assert_eq!(lines(0, 1 << 30).len() * LINE_BYTES, BYTES_MAX);
    }
}
