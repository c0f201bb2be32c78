//! Converts timestamps of another clock to the queue's clock. This module reads no clock itself.
//!
//! Invariants:
//! - V1. A timestamp between two readings is interpolated, so that the drift of the other clock cancels out.
//! - V2. After the other clock was set, a waiting packet may have a timestamp from before or after the step. Nothing is
//!   converted until all those packets have been read.
//! - V3. No converted time is later than the reading that followed the packet's burst.

use core::time::Duration;

use crate::backend::Instant;
use crate::timestamps::{Timestamp, Timestamps};

/// The longest time that a reading may take. Its error is at most half of that.
pub(super) const READING_MAX: Duration = Duration::from_micros(20);

/// A PHC's rate differs from the host's by at most one part in this many. NTP slews by up to 500 ppm.
const NIC_DRIFT: u32 = 1_000;

/// The longest plausible time from the wire to the kernel's timestamp.
const NIC_LEAD_MAX: Duration = Duration::from_millis(100);

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    own: Instant,
    other: Duration,
    error: Duration,
}

/// The relation between another clock and the queue's, for the timestamps of one socket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conversion {
    /// Whether the clocks can run at different rates. The kernel slews the wall clock and the monotonic clock alike.
    drifts: bool,
    /// The last two successful readings.
    earlier: Option<Reading>,
    latest: Option<Reading>,
    /// Whether the current burst's timestamps can be converted.
    is_usable: bool,
    /// V2: the number of bursts that must still empty the socket.
    doubtful: u8,
}

impl Reading {
    /// The other clock showed `other` at some time from `before` to `after`. `None` if that is too imprecise.
    pub(super) fn between(before: Instant, other: Duration, after: Instant) -> Option<Self> {
        let took = after.checked_sub(before).filter(|&took| took <= READING_MAX)?;
        Some(Self { own: before + took / 2, other, error: took / 2 })
    }
}

impl Conversion {
    pub(super) fn of_wall(first: Option<Reading>) -> Self {
        Self { drifts: false, earlier: None, latest: first, is_usable: false, doubtful: 0 }
    }

    pub(super) fn of_nic(first: Reading) -> Self {
        Self { drifts: true, ..Self::of_wall(Some(first)) }
    }

    /// Takes the reading that followed a burst. `is_short` says that the burst emptied the socket.
    pub(super) fn begin_burst(&mut self, reading: Option<Reading>, is_short: bool) {
        self.is_usable = false;
        let Some(reading) = reading else { return };
        self.earlier = self.latest.replace(reading);
        if self.earlier.is_some_and(|earlier| self.was_set(earlier, reading)) {
            // The step may have come after this burst was read, so a later one has to empty the socket.
            (self.earlier, self.doubtful) = (None, if is_short { 2 } else { 1 });
        }
        self.is_usable = self.doubtful == 0;
        self.doubtful = self.doubtful.saturating_sub(is_short.into());
    }

    fn was_set(&self, earlier: Reading, latest: Reading) -> bool {
        let elapsed = latest.own.saturating_sub(earlier.own);
        let drift = if self.drifts { elapsed / NIC_DRIFT } else { Duration::ZERO };
        // The microsecond allows for the clocks' resolution.
        let allowed = earlier.error + latest.error + drift + Duration::from_micros(1);
        (earlier.other + elapsed).abs_diff(latest.other) > allowed
    }

    /// The time on the queue's clock, for a timestamp of the current burst.
    pub(super) fn convert(&self, stamp: Duration) -> Option<Instant> {
        let latest = self.latest.filter(|_| self.is_usable)?;
        let age = latest.other.checked_sub(stamp)?; // V3
        let Some(earlier) = self.earlier.filter(|_| self.drifts) else {
            return latest.own.checked_sub(age);
        };
        let span = latest.other.saturating_sub(earlier.other);
        if age >= span {
            return earlier.own.checked_sub(earlier.other.saturating_sub(stamp));
        }
        let elapsed = latest.own.saturating_sub(earlier.own);
        let age = age.as_nanos().checked_mul(elapsed.as_nanos())? / span.as_nanos(); // V1
        latest.own.checked_sub(Duration::from_nanos(age.try_into().ok()?))
    }
}

/// Prefers the NIC's time if the kernel's confirms it. A packet that came through another NIC has a timestamp of
/// another clock.
pub(super) fn choose(nic: Option<Instant>, kernel: Option<Instant>) -> Option<Timestamp> {
    let kernel = kernel?;
    Some(match nic.filter(|&nic| nic <= kernel + READING_MAX && kernel <= nic + NIC_LEAD_MAX) {
        Some(nic) => Timestamp::new(nic.min(kernel), Timestamps::Nic),
        None => Timestamp::new(kernel, Timestamps::Kernel),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn us(micros: u64) -> Duration {
        Duration::from_micros(micros)
    }

    /// The other clock's lead.
    const LEAD: u64 = 1_700_000_000_000_000;

    fn reading(own: u64, other: u64) -> Option<Reading> {
        Reading::between(us(own - 1), us(other), us(own + 1))
    }

    #[test]
    fn a_timestamp_keeps_its_age() {
        let mut wall = Conversion::of_wall(reading(1_000, LEAD + 1_000));
        wall.begin_burst(reading(60_000, LEAD + 60_000), true);
        assert_eq!(wall.convert(us(LEAD + 10_000)), Some(us(10_000)));
        assert_eq!(wall.convert(us(LEAD + 60_001)), None, "V3");
        assert_eq!(wall.convert(us(LEAD - 1)), None, "before the queue's clock started");
    }

    #[test]
    fn an_interrupted_reading_converts_nothing() {
        let mut wall = Conversion::of_wall(None);
        wall.begin_burst(Reading::between(us(100), us(LEAD + 100), us(121)), true);
        assert_eq!(wall.convert(us(LEAD + 50)), None);
        wall.begin_burst(reading(200, LEAD + 200), true);
        assert_eq!(wall.convert(us(LEAD + 150)), Some(us(150)));
    }

    #[test]
    fn v1_the_drift_of_a_nic_cancels_out() {
        // 200 ppm fast and slow.
        for (second, quarter) in [(1_000_200, 250_050), (999_800, 249_950)] {
            let mut nic = Conversion::of_nic(reading(1_000, LEAD).unwrap());
            nic.begin_burst(reading(1_001_000, LEAD + second), true);
            assert_eq!(nic.convert(us(LEAD + quarter)), Some(us(251_000)));
            assert_eq!(
                nic.convert(us(LEAD - 30)),
                Some(us(970)),
                "from before the earlier reading"
            );
        }
    }

    #[test]
    fn v2_nothing_is_converted_until_the_packets_around_a_step_are_gone() {
        let first = reading(1_000, LEAD + 1_000);
        let shorts_and_usable = [
            [(true, false), (false, false), (true, false), (true, true)],
            [(false, false), (false, false), (true, false), (false, true)],
        ];
        for lead in [LEAD - 37_000_000, LEAD - 10, LEAD + 10, LEAD + 37_000_000] {
            for start in [Conversion::of_wall(first), Conversion::of_nic(first.unwrap())] {
                for bursts in shorts_and_usable {
                    let mut conversion = start;
                    for (now, (is_short, is_usable)) in (2_000..).step_by(1_000).zip(bursts) {
                        conversion.begin_burst(reading(now, lead + now), is_short);
                        let expected = is_usable.then(|| us(now - 500));
                        assert_eq!(
                            conversion.convert(us(lead + now - 500)),
                            expected,
                            "{lead} {now}"
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn the_kernel_must_confirm_the_nic() {
        let kernel = us(500_000);
        let chosen =
            |nic: Option<u64>| choose(nic.map(us), Some(kernel)).map(|it| (it.at, it.source));
        assert_eq!(chosen(Some(499_970)), Some((us(499_970), Timestamps::Nic)));
        assert_eq!(chosen(Some(500_001)), Some((kernel, Timestamps::Nic)), "within the error");
        for nic in [None, Some(100_000), Some(500_100)] {
            assert_eq!(chosen(nic), Some((kernel, Timestamps::Kernel)));
        }
        assert_eq!(choose(Some(kernel), None), None);
    }
}
