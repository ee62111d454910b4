//! How urgent a task is. Shards and matching must agree on it, or the one would reorder what the other keeps in order.

/// What a priority key comes to: 1 goes first, 5 last.
///
/// Clients may send any key that is not negative. Whatever is kept for each priority is kept by level, and so is bounded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PriorityLevel(u8);

impl PriorityLevel {
    /// The most urgent first.
    pub const ALL: [Self; 5] = [Self(1), Self(2), Self(3), Self(4), Self(5)];
    /// Of tasks that name none.
    pub const DEFAULT: Self = Self(3);
    /// Also of all keys beyond it.
    pub const LAST: Self = Self(5);

    /// The level of a task with this `priority_key`, where 0 is none.
    #[must_use]
    pub fn of(key: i32) -> Self {
        if key < 1 { Self::DEFAULT } else { u8::try_from(key).map_or(Self::LAST, Self).min(Self::LAST) }
    }

    /// 1 to 5.
    #[must_use]
    pub const fn key(self) -> u8 {
        self.0
    }

    /// Its place in [`Self::ALL`].
    #[must_use]
    pub fn index(self) -> usize {
        usize::from(self.0 - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_one_of_five_levels() {
        let keys = [-1, 0, 1, 2, 5, 6, 255, 256, 257, i32::MAX];
        assert_eq!(keys.map(|key| PriorityLevel::of(key).key()), [3, 3, 1, 2, 5, 5, 5, 5, 5, 5]);
        assert_eq!(PriorityLevel::ALL.map(PriorityLevel::index), [0, 1, 2, 3, 4]);
    }
}
