//! A large answer is counted by the node that has made it, until it has reached its client. What counts it is tied to its bytes, so that
//! it needs no place in any message. Who passes on a copy in their place takes the ties along. See `docs/rfd/0073-large-tasks.md`.

use std::cell::RefCell;

use bytes::Bytes;

/// Less is counted nowhere, so that the usual load never waits.
pub const LARGE_ANSWER_BYTES_MIN: usize = 32 << 10;

/// What was tied to bytes that are gone.
pub struct Ties(Vec<Box<dyn Send>>);

thread_local! {
    /// `Some` only within [`untie`]. `Bytes` tells nobody of its owner, but for dropping it.
    static UNTIED: RefCell<Option<Ties>> = const { RefCell::new(None) };
}

/// The same bytes. `tie` is dropped when nobody has any of them.
pub fn tied(bytes: Bytes, tie: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Tied { bytes, tie: Some(Box::new(tie)) })
}

/// Drops `answer`, but not what is tied to its bytes. Of bytes that somebody else has, too, the ties stay there.
#[must_use]
pub fn untie<T>(answer: T) -> Option<Ties> {
    let outer = UNTIED.replace(Some(Ties(Vec::new())));
    drop(answer);
    UNTIED.replace(outer).filter(|ties| !ties.0.is_empty())
}

/// `copy`, with the ties of `answer`.
#[must_use]
pub fn in_place_of<T>(answer: T, copy: Bytes) -> Bytes {
    match untie(answer) {
        Some(ties) => tied(copy, ties),
        None => copy,
    }
}

struct Tied {
    bytes: Bytes,
    tie: Option<Box<dyn Send>>,
}

impl AsRef<[u8]> for Tied {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Tied {
    fn drop(&mut self) {
        // A thread that is ending unties nothing.
        let _ = UNTIED.try_with(|untied| {
            if let Some(Ties(ties)) = &mut *untied.borrow_mut() {
                ties.extend(self.tie.take());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_copy_has_all_ties_and_none_of_the_bytes() {
        let (bytes, tie) = (Arc::<[u8]>::from([1, 2]), Arc::new(()));
        let counts = || (Arc::strong_count(&bytes) - 1, Arc::strong_count(&tie) - 1);
        let answer = tied(tied(Bytes::from_owner(Arc::clone(&bytes)), Arc::clone(&tie)), Arc::clone(&tie));
        assert!(untie(answer.clone()).is_none() && counts() == (1, 2));
        let copy = in_place_of((answer.slice(1..), answer), "copy".into());
        let copy = in_place_of(copy, "again".into());
        assert_eq!((&copy[..], counts()), (&b"again"[..], (0, 2)));
        drop(copy);
        assert_eq!(counts(), (0, 0));
    }
}
