//! The size of a burst, from the packets that receivers ask for again.

use core::time::Duration;

use crate::Instant;

/// The burst changes once in this time. A receiver reports a loss within about half of it.
const PERIOD: Duration = Duration::from_millis(10);
/// A path that loses more than one packet in this many is congested. Less is taken for random loss.
const TOLERATED: usize = 8;
/// The burst stays within this factor of its first size. All receivers share it, so one of them must not stop the
/// others.
const RANGE: u16 = 16;

#[derive(Clone, Debug)]
pub(super) struct Feedback {
    burst: u16,
    first: u16,
    since: Instant,
    /// Packets in this period.
    sent: usize,
    lost: usize,
    /// A burst was used up in this period.
    was_limited: bool,
}

impl Feedback {
    pub(super) fn new(burst: u16) -> Self {
        Self { burst, first: burst, since: Instant::ZERO, sent: 0, lost: 0, was_limited: false }
    }

    pub(super) fn sent(&mut self, ends_burst: bool) {
        self.sent += 1;
        self.was_limited |= ends_burst;
    }

    pub(super) fn lost(&mut self, packets: usize) {
        self.lost = self.lost.saturating_add(packets);
    }

    /// The size of a burst that begins now.
    pub(super) fn burst(&mut self, now: Instant) -> u16 {
        if now >= self.since + PERIOD {
            if self.lost > self.sent / TOLERATED + 1 {
                self.burst = (self.burst / 2).max(self.first.div_ceil(RANGE));
            } else if self.was_limited {
                let grown = self.burst.saturating_add(self.burst.div_ceil(8));
                self.burst = grown.min(self.first.saturating_mul(RANGE));
            }
            (self.since, self.sent, self.lost, self.was_limited) = (now, 0, 0, false);
        }
        self.burst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The burst after three seconds on a path that carries so many packets of each, and loses one in a hundred.
    fn settles_at(carried: u16) -> u16 {
        let mut feedback = Feedback::new(32);
        for gap in 0..15_000 {
            let burst = feedback.burst(Duration::from_micros(200) * gap);
            (1..=burst).for_each(|sent| feedback.sent(sent == burst));
            feedback.lost(usize::from(burst.saturating_sub(carried) + burst / 100));
        }
        feedback.burst
    }

    #[test]
    fn the_burst_follows_the_path() {
        for carried in [4, 32, 200] {
            let burst = settles_at(carried);
            assert!((carried / 2..=carried * 3 / 2).contains(&burst), "{burst} for {carried}");
        }
        assert_eq!((settles_at(0), settles_at(u16::MAX)), (2, 512));
    }
}
