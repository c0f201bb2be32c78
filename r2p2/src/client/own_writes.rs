//! Keeps a ReadIndex read from overtaking its own client's writes (design HC28f).
//!
//! Invariants:
//! - O1. A read gets a log entry while a write of its session may be in flight.
//! - O2. A write that was given up can still be executed, until an entry raises the session's floor above it. Reads
//!   therefore get entries until one with such a floor is answered.

/// What the reads of one session need to know about its writes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OwnWrites {
    /// The number of the newest write, or 0.
    newest: u64,
    abandoned: Abandoned,
}

/// O2.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Abandoned {
    #[default]
    None,
    /// A write has ended without a reply.
    Unsettled,
    /// The read with this number carries a floor above that write.
    SettledBy(u64),
}

impl OwnWrites {
    pub(super) fn note_write(&mut self, number: u64) {
        self.newest = number;
    }

    /// Notes that a request has ended without a reply.
    pub(super) fn note_unanswered(&mut self, number: u64, is_write: bool) {
        if is_write || self.abandoned == Abandoned::SettledBy(number) {
            self.abandoned = Abandoned::Unsettled;
        }
    }

    /// Whether the read with this number may be sent without a log entry. Otherwise the caller must order it.
    pub(super) fn let_pass(&mut self, number: u64, floor: u64) -> bool {
        if floor <= self.newest {
            return false; // O1
        }
        self.abandoned = match self.abandoned {
            Abandoned::Unsettled => Abandoned::SettledBy(number),
            Abandoned::SettledBy(read) if read < floor => Abandoned::None,
            unchanged => unchanged,
        };
        self.abandoned == Abandoned::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o1_a_read_waits_for_the_floor_to_pass_the_newest_write() {
        let mut writes = OwnWrites::default();
        assert!(writes.let_pass(1, 1));
        writes.note_write(2);
        assert!(!writes.let_pass(3, 1) && !writes.let_pass(4, 2));
        assert!(writes.let_pass(5, 3));
    }

    #[test]
    fn o2_reads_are_ordered_until_one_has_settled_an_abandoned_write() {
        let mut writes = OwnWrites::default();
        writes.note_write(1);
        writes.note_unanswered(1, true);
        assert!(!writes.let_pass(2, 2) && !writes.let_pass(3, 2));
        writes.note_unanswered(2, false);
        assert!(!writes.let_pass(4, 4), "read 2 may have had no entry");
        assert!(writes.let_pass(5, 5));
        writes.note_unanswered(5, false);
        assert!(writes.let_pass(6, 6));
    }
}
