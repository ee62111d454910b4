//! Whether the rows of heads are decoded before a list asks for them. A list that finds a whole head as it was stored takes
//! three times as long as the next one; but where rows keep changing and nobody lists, decoding them early is in vain.

/// A list is taken for the sign of more during so many looks of the upkeep: a minute, and longer if it has other work.
const LOOKS_AFTER_LIST: u32 = 300;

/// See the module.
#[derive(Default)]
pub(super) struct Demand {
    /// A row has come since the last look.
    is_changing: bool,
    /// A row has come since heads were last decoded.
    has_undecoded: bool,
    looks_left: u32,
}

impl Demand {
    pub(super) fn note_row(&mut self) {
        (self.is_changing, self.has_undecoded) = (true, true);
    }

    pub(super) fn note_list(&mut self) {
        self.looks_left = LOOKS_AFTER_LIST;
    }

    /// Asked at regular intervals. True: heads are to be decoded now, since they are being listed or changes have paused.
    pub(super) fn look(&mut self) -> bool {
        let is_due = self.has_undecoded && (self.looks_left > 0 || !self.is_changing);
        self.has_undecoded &= !is_due;
        self.is_changing = false;
        self.looks_left = self.looks_left.saturating_sub(1);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_keep_changing_are_decoded_only_for_a_while_after_a_list() {
        let mut demand = Demand::default();
        let due_while_changing = |demand: &mut Demand| {
            let looks = (0..2 * LOOKS_AFTER_LIST).filter(|_| {
                demand.note_row();
                demand.look()
            });
            looks.count()
        };
        assert_eq!(due_while_changing(&mut demand), 0);
        demand.note_list();
        assert_eq!(due_while_changing(&mut demand), LOOKS_AFTER_LIST as usize);
        assert_eq!([demand.look(), demand.look()], [true, false], "once when changes pause");
    }
}
