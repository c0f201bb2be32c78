//! Decides when a log write may start while earlier ones are in flight, from the measured durations of writes.
//!
//! A cloud volume completes several writes in the time of one. Other devices queue them, and then one large write is
//! faster than several small ones. The caller passes the time, so the simulator runs the same code.
//!
//! Invariants:
//! - P1. A write may always start if none is in flight.
//! - P2. Overlapping writes start at even intervals, so that a burst does not use up the limit at once.
//! - P3. The limit halves if overlapping writes took longer by more than half of their overlap. Otherwise it doubles,
//!   unless it has halved recently.
//! - P4. A few writes regularly run alone. Under steady load, P3 would otherwise keep comparing with an old duration.

use core::time::Duration;

/// The shortest interval between overlapping writes. It bounds the CPU time that they take.
const INTERVAL_MIN: Duration = Duration::from_micros(250);

/// The limit is reviewed when at least so many writes have overlapped, for this multiple of a lone write's duration.
const REVIEW_AFTER: u32 = 8;

/// A limit that was too high is tried again after this multiple of a lone write's duration. Jitter can make one review
/// fail, so the first pause is short. It grows with each further failure.
const RETRY_AFTER_FIRST: u32 = 16;
const RETRY_AFTER_MAX: u32 = 256;

/// So many writes run alone at the start, and after each [`MEASURE_AFTER`] overlapping ones in a row (P4).
const LONE_WRITES: u32 = 4;
const MEASURE_AFTER: u32 = 512;

/// The number and the spacing of the log writes in flight.
#[derive(Debug, Default)]
pub struct Overlap {
    /// Whether the limit is 1, whatever the measurements show.
    is_disabled: bool,
    /// The limit is 2 to this power.
    level: u32,
    /// The last time that the limit was too high. It does not rise for a while.
    pause: Option<Pause>,
    /// The smoothed duration of writes that overlapped no other.
    lone: Option<Duration>,
    /// The writes that have overlapped no other since a measurement began, and the other writes since the last of them.
    lone_writes: u32,
    overlapping_writes: u32,
    in_flight: u32,
    /// The last start or end of a write.
    changed_at: Duration,
    last_started_at: Duration,
    /// The overlap of a write that had been in flight from the beginning. Writes in flight share it equally.
    overlap_each: Duration,
    /// The writes that have started, in all and before the last review. The latter do not count for the next review.
    started: u64,
    reviewed: u64,
    since_review: Sample,
}

/// Totals of the writes that overlapped another one.
#[derive(Debug, Default)]
struct Sample {
    writes: u32,
    took: Duration,
    /// The time that the writes would have waited for each other.
    overlapped: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Duration,
    /// The duration of a lone write at that time.
    lone: Duration,
    /// The length of the pause, in lone writes.
    writes: u32,
}

/// A write in flight.
#[derive(Debug)]
pub struct Started {
    at: Duration,
    number: u64,
    began_alone: bool,
    /// [`Overlap::overlap_each`] at the start.
    overlap_before: Duration,
}

impl Overlap {
    /// The highest limit.
    pub const WRITES_MAX: u32 = 4;

    /// Sets whether writes may overlap at all. They may by default.
    pub fn set_enabled(&mut self, is_enabled: bool) {
        self.is_disabled = !is_enabled;
    }

    /// The number of writes that may be in flight.
    #[must_use]
    pub fn limit(&self) -> u32 {
        if self.is_disabled {
            return 1;
        }
        let by_interval = self.lone.unwrap_or_default().as_nanos() / INTERVAL_MIN.as_nanos();
        u32::try_from(by_interval).unwrap_or(u32::MAX).clamp(1, 1 << self.level)
    }

    /// The time from which the next write may start. `None` if a write must end first.
    #[must_use]
    pub fn next_start(&self, now: Duration) -> Option<Duration> {
        if self.in_flight == 0 {
            return Some(now); // P1
        }
        let limit = if self.lone_writes < LONE_WRITES { 1 } else { self.limit() };
        let interval = self.lone.filter(|_| self.in_flight < limit)? / limit; // P2
        Some(now.max(self.last_started_at + interval))
    }

    /// Records the start of a write.
    pub fn start(&mut self, now: Duration) -> Started {
        self.advance(now);
        self.in_flight += 1;
        self.started += 1;
        self.last_started_at = now;
        Started {
            at: now,
            number: self.started,
            began_alone: self.in_flight == 1,
            overlap_before: self.overlap_each,
        }
    }

    /// Records the end of a write.
    pub fn end(&mut self, now: Duration, write: Started) {
        let Started { at, number, began_alone, overlap_before } = write;
        self.cancel(now, write);
        let took = now.saturating_sub(at);
        if began_alone && number == self.started {
            return self.measure_lone(now, took);
        }
        self.overlapping_writes += 1;
        if self.overlapping_writes >= MEASURE_AFTER {
            self.lone_writes = 0;
        }
        if number > self.reviewed {
            self.since_review.overlapped += self.overlap_each.saturating_sub(overlap_before);
            self.since_review.writes += 1;
            self.since_review.took += took;
            self.review(now);
        }
    }

    /// Records the end of a write that the disk has refused. Its duration says nothing about the others.
    pub fn cancel(&mut self, now: Duration, _: Started) {
        self.advance(now);
        self.in_flight -= 1;
    }

    fn measure_lone(&mut self, now: Duration, took: Duration) {
        self.lone = Some(self.lone.map_or(took, |lone| (lone * 3 + took) / 4));
        self.lone_writes = self.lone_writes.saturating_add(1);
        self.overlapping_writes = 0;
        if self.level == 0 && !self.is_paused(now) {
            self.level = 1;
        }
    }

    /// A pause is shorter if the device has become faster, and is not longer if it has become slower.
    fn is_paused(&self, now: Duration) -> bool {
        let (Some(pause), Some(lone)) = (self.pause, self.lone) else { return false };
        now < pause.since + pause.lone.min(lone) * pause.writes
    }

    fn advance(&mut self, now: Duration) {
        let passed = now.saturating_sub(core::mem::replace(&mut self.changed_at, now));
        self.overlap_each += passed * self.in_flight.saturating_sub(1) / self.in_flight.max(1);
    }

    /// P3.
    fn review(&mut self, now: Duration) {
        let Some(lone) = self.lone else { return };
        if self.since_review.writes < REVIEW_AFTER
            || self.since_review.overlapped < lone * REVIEW_AFTER
        {
            return;
        }
        let Sample { writes, took, overlapped } = core::mem::take(&mut self.since_review);
        let delay = took.saturating_sub(lone * writes);
        self.reviewed = self.started;
        if delay > overlapped / 2 {
            self.level = self.level.saturating_sub(1);
            let writes = self.pause.map_or(RETRY_AFTER_FIRST, |last| 4 * last.writes);
            self.pause = Some(Pause { since: now, lone, writes: writes.min(RETRY_AFTER_MAX) });
        } else if self.limit() == Self::WRITES_MAX {
            self.pause = None;
        } else if !self.is_paused(now) {
            self.level = Self::WRITES_MAX.ilog2().min(self.level + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// A device with `lanes` that each take `sync` per write. A request arrives in every hundredth of that time.
    struct Device {
        overlap: Overlap,
        now: Duration,
        in_flight: Vec<(Duration, Started)>,
        /// Each write takes up to this percentage more or less time.
        jitter: u32,
        random: u32,
    }

    impl Device {
        fn new() -> Self {
            let (overlap, in_flight) = Default::default();
            Self { overlap, now: Duration::ZERO, in_flight, jitter: 0, random: 1 }
        }

        /// The duration of the next write, in percent of the mean.
        fn draw_percent(&mut self) -> u32 {
            self.random = self.random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            100 - self.jitter + (self.random >> 16) % (2 * self.jitter + 1)
        }

        /// Runs for 2,000 syncs. Returns the mean time until a request is durable, in hundredths of a sync.
        fn mean_latency(&mut self, sync: Duration, lanes: usize) -> u32 {
            let (step, mut lanes) = (sync / 100, vec![self.now; lanes]);
            let (mut waiting, mut total, mut requests) = (Vec::new(), Duration::ZERO, 0);
            for _ in 0..200_000 {
                self.now += step;
                let now = self.now;
                for (_, write) in self.in_flight.extract_if(.., |write| write.0 <= now) {
                    self.overlap.end(now, write);
                }
                waiting.push(now);
                if self.overlap.next_start(now) == Some(now) {
                    let lane = lanes.iter_mut().min().unwrap();
                    *lane = now.max(*lane) + step * self.draw_percent();
                    self.in_flight.push((*lane, self.overlap.start(now)));
                    requests += u32::try_from(waiting.len()).unwrap();
                    total += waiting.drain(..).map(|arrived| lane.saturating_sub(arrived)).sum();
                }
                assert!(self.in_flight.len() <= Overlap::WRITES_MAX as usize);
            }
            u32::try_from((total / requests).as_nanos() / step.as_nanos()).unwrap()
        }
    }

    #[test]
    fn a_parallel_device_adds_an_eighth_of_a_sync() {
        for sync in [MILLISECOND, 100 * MILLISECOND] {
            let latency = Device::new().mean_latency(sync, 16);
            assert!((100..=115).contains(&latency), "{latency} at {sync:?}");
        }
    }

    #[test]
    fn a_device_that_queues_writes_is_as_fast_as_without_overlap() {
        let latency = Device::new().mean_latency(10 * MILLISECOND, 1);
        assert!((149..=155).contains(&latency), "{latency}");
    }

    #[test]
    fn p4_a_device_that_queues_writes_is_recognized_after_slower_lone_writes() {
        for lone_ms in [17, 30] {
            let mut device = Device::new();
            device.mean_latency(lone_ms * MILLISECOND, 16);
            device.mean_latency(10 * MILLISECOND, 1);
            let latency = device.mean_latency(10 * MILLISECOND, 1);
            assert!(latency <= 155, "{latency} after {lone_ms} ms");
        }
    }

    #[test]
    fn a_device_with_two_lanes_is_faster_than_without_overlap() {
        let latency = Device::new().mean_latency(10 * MILLISECOND, 2);
        assert!(latency < 130, "{latency}");
    }

    #[test]
    fn p3_jitter_is_not_taken_for_queueing_and_does_not_hide_it() {
        for random in 1..=20 {
            let latency = |lanes| {
                Device { jitter: 66, random, ..Device::new() }.mean_latency(60 * MILLISECOND, lanes)
            };
            let (parallel, queueing) = (latency(16), latency(1));
            assert!(
                parallel <= 122 && queueing <= 170,
                "{parallel}, {queueing} with seed {random}"
            );
        }
    }

    #[test]
    fn writes_to_a_fast_device_do_not_overlap() {
        let mut device = Device::new();
        assert_eq!(device.mean_latency(Duration::from_micros(200), 16), 149);
        assert_eq!(device.overlap.limit(), 1);
    }

    #[test]
    fn writes_overlap_only_while_that_is_enabled() {
        let mut device = Device::new();
        device.overlap.set_enabled(false);
        assert_eq!(device.mean_latency(10 * MILLISECOND, 16), 149);
        assert_eq!(device.overlap.limit(), 1);
        device.overlap.set_enabled(true);
        let latency = device.mean_latency(10 * MILLISECOND, 16);
        assert!(latency <= 115, "{latency}");
    }

    #[test]
    fn the_limit_follows_a_device_that_changes() {
        let mut device = Device::new();
        for (sync, lanes, most) in [(1, 16, 115), (100, 16, 118), (100, 1, 157), (2, 16, 150)] {
            let latency = device.mean_latency(sync * MILLISECOND, lanes);
            assert!(latency <= most, "{latency} at {sync} ms with {lanes} lanes");
        }
        assert_eq!(device.overlap.limit(), Overlap::WRITES_MAX);
    }
}
