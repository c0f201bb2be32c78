//! The fault model of the simulated network.

use core::time::Duration;

use super::random::Random;

/// A fault model: probabilities in parts per million, and delays. They apply independently to each copy of a packet,
/// including each member's copy of a multicast.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Weather {
    /// The probability of loss.
    pub loss_ppm: u32,
    /// The probability of duplication. The duplicate has its own delay.
    pub duplicate_ppm: u32,
    /// The minimum delay.
    pub delay_min: Duration,
    /// The maximum delay. Delays are uniformly distributed, so packets can be reordered within this range.
    pub delay_max: Duration,
    /// The probability of an additional delay.
    pub late_ppm: u32,
    /// The maximum additional delay, which is uniformly distributed.
    pub late_max: Duration,
}

impl Weather {
    /// No loss or reordering. Every packet takes 10 µs.
    pub const CALM: Self = Self {
        loss_ppm: 0,
        duplicate_ppm: 0,
        delay_min: Duration::from_micros(10),
        delay_max: Duration::from_micros(10),
        late_ppm: 0,
        late_max: Duration::ZERO,
    };

    /// 2 % loss, 2 % duplicates and a delay of 5 to 100 µs. 1 % of packets take up to 5 ms longer.
    pub const ROUGH: Self = Self {
        loss_ppm: 20_000,
        duplicate_ppm: 20_000,
        delay_min: Duration::from_micros(5),
        delay_max: Duration::from_micros(100),
        late_ppm: 10_000,
        late_max: Duration::from_millis(5),
    };

    /// 10 % loss, 10 % duplicates and a delay of 5 µs to 1 ms. 5 % of packets take up to 50 ms longer.
    pub const STORM: Self = Self {
        loss_ppm: 100_000,
        duplicate_ppm: 100_000,
        delay_min: Duration::from_micros(5),
        delay_max: Duration::from_millis(1),
        late_ppm: 50_000,
        late_max: Duration::from_millis(50),
    };

    /// Panics if a probability exceeds one million ppm, or the minimum delay exceeds the maximum. That is a bug in the
    /// test.
    pub(super) fn assert_possible(&self) {
        let probabilities = [self.loss_ppm, self.duplicate_ppm, self.late_ppm];
        assert!(probabilities.iter().all(|&ppm| ppm <= 1_000_000), "{self:?}");
        assert!(self.delay_min <= self.delay_max, "{self:?}");
    }

    /// The delays of a packet's zero, one or two arriving copies.
    pub(super) fn copies(&self, random: &mut Random) -> [Option<Duration>; 2] {
        if random.chance(self.loss_ppm) {
            return [None, None];
        }
        let twice = random.chance(self.duplicate_ppm);
        let first = self.delay(random);
        [Some(first), twice.then(|| self.delay(random))]
    }

    fn delay(&self, random: &mut Random) -> Duration {
        let drawn = between(random, self.delay_min, self.delay_max);
        if random.chance(self.late_ppm) {
            drawn + between(random, Duration::ZERO, self.late_max)
        } else {
            drawn
        }
    }
}

fn between(random: &mut Random, least: Duration, most: Duration) -> Duration {
    let span = u64::try_from(most.saturating_sub(least).as_nanos()).unwrap_or(u64::MAX);
    least + Duration::from_nanos(random.up_to(span))
}
