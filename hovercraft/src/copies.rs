//! Distinguishes a standard R2P2 client's new request from a network duplicate of its last one (design HC7c).
//!
//! Standard R2P2 has no sessions. Its 16-bit IDs start at 1 in each process and can be reused a millisecond after a
//! reply. Its clients never retransmit, so only the network creates duplicates.
//!
//! An equal ID therefore proves nothing, and timing must decide. A request is new if it certainly arrived later than
//! any duplicate of the previous one could. The leader records in each entry how long before its timestamp duplicates
//! may have arrived ([`Reach`]). On apply, each node compares that with the timestamp of the last equal request.
//!
//! - C1. Duplicates of a packet reach one node within `copies_within`, and all nodes within `packet_life`. The first
//!   bound applies to requests that this leader ordered, because it received them itself. The second applies to
//!   requests that were ordered before it became leader.
//! - C2. The time that a request waited before it was ordered counts as in HC8, and is never underestimated.
//! - C3. Timestamps advance no faster than any node's clock (HC7e). An entry of a former leader is at least as old as
//!   it appears.

use core::time::Duration;

use planted::Plant;

use crate::limits::Limits;
use crate::log_time::micros;

/// How long before its entry's timestamp duplicates of a standard R2P2 request may have arrived, rounded up to steps of
/// [`STEP_US`]. The entry stores it in the field for the distance from a session's floor, which such a request does not
/// use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Reach(u16);

/// The resulting range is one second, which is longer than requests wait by default. A request that waited longer
/// counts as a duplicate of any equal one.
const STEP_US: u64 = 16;

impl Reach {
    /// Of a request that waits for `age`; `own`: whether this leader ordered the last equal one itself.
    #[inline]
    pub(crate) fn of(limits: &Limits, age: Duration, own: bool) -> Self {
        let spread = match own || planted::is(Plant::Hc7cElected) {
            _ if planted::is(Plant::Hc7cCopies) => Duration::ZERO,
            true => limits.copies_within,
            false => limits.packet_life, // C1
        };
        let age = if planted::is(Plant::Hc7cWaited) { Duration::ZERO } else { age };
        let steps = micros(age.saturating_add(spread)).div_ceil(STEP_US);
        Self(u16::try_from(steps).unwrap_or(u16::MAX))
    }

    /// Until when copies come of what a leader receives now.
    pub(crate) fn longest(limits: &Limits) -> Duration {
        limits.copies_within.saturating_add(Duration::from_micros(2 * STEP_US))
    }

    /// As an entry has it.
    pub(crate) fn to_wire(self) -> u16 {
        self.0
    }

    /// From an entry.
    pub(crate) fn from_wire(steps: u16) -> Self {
        Self(steps)
    }

    /// Whether a request stamped `stamp_us` may be a copy of an equal one that was stamped `before_us`.
    #[inline]
    pub(crate) fn covers(self, before_us: u64, stamp_us: u64) -> bool {
        let back_us = u64::from(self.0) * STEP_US;
        self.0 == u16::MAX || before_us.saturating_add(back_us) >= stamp_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn reach(age: Duration, own: bool) -> Reach {
        let limits = Limits { copies_within: MS, packet_life: 50 * MS, ..Limits::default() };
        Reach::of(&limits, age, own)
    }

    #[test]
    fn hc7c_a_request_is_new_when_it_came_later_than_copies_do() {
        let reach = reach(2 * MS, true);
        assert!(reach.covers(100_000, 103_008), "3 ms, rounded up");
        assert!(!reach.covers(100_000, 103_009));
        assert!(reach.covers(103_000, 103_000), "ordered together");
    }

    #[test]
    fn hc7c_a_copy_of_what_others_ordered_may_be_as_late_as_a_packet_lives() {
        assert!(reach(2 * MS, false).covers(100_000, 152_000));
        assert!(!reach(2 * MS, false).covers(100_000, 152_017));
    }

    #[test]
    fn hc7c_who_waited_too_long_to_tell_is_a_copy() {
        let reach = reach(1_100 * MS, true);
        assert_eq!(reach, Reach::from_wire(u16::MAX));
        assert!(reach.covers(0, u64::MAX));
    }
}
