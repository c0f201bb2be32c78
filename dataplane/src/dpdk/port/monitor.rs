//! Detects stalled queues by comparing the queues' counters with the device's. It does no I/O, and works on samples.
//!
//! A driver can report success although the device never reads a transmit queue, or a receive queue has no buffers. The
//! samples are evaluated once per [`WINDOW`], and a stall is reported only when several windows agree.

use core::time::Duration;

use super::PortStats;

const WINDOW: Duration = Duration::from_secs(1);

/// The windows of evidence that are needed to report [`Stall::NothingSent`] or [`Stall::NotDelivered`].
const WINDOWS: u32 = 2;

/// Packets that a transmit queue must have lost. Fewer can be a coincidence where the device's counters lag.
const LOST_MIN: u64 = 5;

/// Windows in which packets left and none arrived. An idle host announces itself in fewer.
const UNANSWERED_WINDOWS: u32 = 6;

/// Windows without a sent packet after which the earlier ones are forgotten. An idle host repeats its IGMP reports less
/// often.
const IDLE_WINDOWS: u32 = 30;

/// A queue that does not work.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Stall {
    /// The device counts arriving frames, and the receive queue delivers none.
    NotDelivered,
    /// The port sends, and no frame arrives.
    NothingReceived,
    /// The transmit queue with this number refuses all packets, or the device sends none of those that it accepts.
    NothingSent(usize),
}

/// Totals of one transmit queue.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Transmitted {
    pub(super) offered: u64,
    pub(super) accepted: u64,
}

/// Totals of a port at one moment. The queues' totals are read before the device's.
#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    pub(super) delivered: u64,
    pub(super) transmitted: Vec<Transmitted>,
    pub(super) device: PortStats,
    /// The driver did not answer, so `device` is an older reading.
    pub(super) is_stale: bool,
}

impl Sample {
    fn accepted(&self) -> u64 {
        self.transmitted.iter().map(|queue| queue.accepted).sum()
    }

    /// Packets that the queues accepted and the device has not sent. The device may also count frames of its own.
    fn unsent(&self) -> i128 {
        i128::from(self.accepted()) - i128::from(self.device.sent)
    }

    fn arrived(&self) -> u64 {
        self.device.received + self.device.missed + self.device.no_buffer
    }
}

/// Evidence against one transmit queue.
#[derive(Clone, Copy, Debug, Default)]
struct Suspicion {
    windows: u32,
    lost: u64,
}

/// Watches a port while its link is up. A change of the link starts a new monitor.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    window_end: Option<Duration>,
    /// The sample with the fewest packets in flight, of the last window and of this one.
    previous: Option<Sample>,
    best: Option<Sample>,
    undelivered: u32,
    unanswered: u32,
    idle: u32,
    suspicions: Vec<Suspicion>,
}

impl Monitor {
    pub(super) fn observe(&mut self, now: Duration, sample: Sample) {
        if self.best.as_ref().is_none_or(|best| sample.unsent() <= best.unsent()) {
            self.best = Some(sample);
        }
        if now < *self.window_end.get_or_insert(now) {
            return;
        }
        self.window_end = Some(now + WINDOW);
        let Some(best) = self.best.take() else { return };
        if let Some(previous) = self.previous.take() {
            self.judge_receive(&previous, &best);
            self.judge_transmit(&previous, &best);
        }
        self.previous = Some(best);
    }

    pub(super) fn stalls(&self) -> Vec<Stall> {
        let is_stalled = |it: &Suspicion| it.windows >= WINDOWS && it.lost >= LOST_MIN;
        let queues = self.suspicions.iter().enumerate().filter(|(_, it)| is_stalled(it));
        let receive = if self.undelivered >= WINDOWS {
            Some(Stall::NotDelivered)
        } else {
            (self.unanswered >= UNANSWERED_WINDOWS).then_some(Stall::NothingReceived)
        };
        receive.into_iter().chain(queues.map(|(queue, _)| Stall::NothingSent(queue))).collect()
    }

    fn judge_receive(&mut self, before: &Sample, after: &Sample) {
        if after.delivered != before.delivered {
            (self.undelivered, self.unanswered) = (0, 0);
            return;
        }
        self.undelivered =
            self.undelivered.saturating_add((after.arrived() > before.arrived()).into());
        if after.accepted() > before.accepted() {
            (self.unanswered, self.idle) = (self.unanswered.saturating_add(1), 0);
        } else {
            self.idle = self.idle.saturating_add(1);
        }
        if self.idle >= IDLE_WINDOWS && self.unanswered < UNANSWERED_WINDOWS {
            self.unanswered = 0;
        }
    }

    fn judge_transmit(&mut self, before: &Sample, after: &Sample) {
        self.suspicions.resize(after.transmitted.len(), Suspicion::default());
        let is_counted = !before.is_stale && !after.is_stale;
        let lost = after.unsent() - before.unsent();
        let sent_none = after.device.sent == before.device.sent;
        let queues = before.transmitted.iter().zip(&after.transmitted);
        for ((before, after), suspicion) in queues.zip(&mut self.suspicions) {
            let offered = after.offered.saturating_sub(before.offered);
            let accepted = after.accepted.saturating_sub(before.accepted);
            if offered == 0 {
                continue;
            }
            let is_lost = is_counted && (sent_none || lost == i128::from(accepted));
            *suspicion = if accepted == 0 || is_lost {
                Suspicion {
                    windows: suspicion.windows.saturating_add(1),
                    lost: suspicion.lost.saturating_add(offered),
                }
            } else {
                Suspicion::default()
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A port with two transmit queues, sampled ten times a second.
    struct Bench {
        monitor: Monitor,
        sample: Sample,
        ticks: u32,
    }

    impl Bench {
        fn new() -> Self {
            let sample =
                Sample { transmitted: vec![Transmitted::default(); 2], ..Sample::default() };
            Self { monitor: Monitor::default(), sample, ticks: 0 }
        }

        /// Returns the stalls at the end, and whether there was one at any time.
        fn run(
            &mut self,
            seconds: u32,
            mut tick: impl FnMut(&mut Sample, u32),
        ) -> (Vec<Stall>, bool) {
            let mut any = false;
            for _ in 0..10 * seconds {
                self.ticks += 1;
                tick(&mut self.sample, self.ticks);
                self.monitor.observe(WINDOW * self.ticks / 10, self.sample.clone());
                any |= !self.monitor.stalls().is_empty();
            }
            (self.monitor.stalls(), any)
        }
    }

    fn accept(sample: &mut Sample, queue: usize, count: u64) {
        sample.transmitted[queue].offered += count;
        sample.transmitted[queue].accepted += count;
    }

    fn serve(sample: &mut Sample, _tick: u32) {
        accept(sample, 0, 7);
        sample.device.sent += 7;
        sample.device.received += 5;
        sample.delivered += 5;
    }

    #[test]
    fn a_queue_that_the_device_ignores_is_named_until_it_works() {
        let mut bench = Bench::new();
        let broken = |sample: &mut Sample, tick| {
            serve(sample, tick);
            accept(sample, 1, 1);
        };
        assert_eq!(bench.run(4, broken).0, [Stall::NothingSent(1)]);
        assert_eq!(bench.run(9, serve).0, [Stall::NothingSent(1)], "no packet, no news");
        let fixed = |sample: &mut Sample, tick| {
            broken(sample, tick);
            sample.device.sent += 1;
        };
        assert_eq!(bench.run(3, fixed).0, []);
    }

    #[test]
    fn a_queue_that_refuses_everything_is_named() {
        let full = |sample: &mut Sample, tick| {
            serve(sample, tick);
            sample.transmitted[1].offered += 3;
        };
        assert_eq!(Bench::new().run(4, full).0, [Stall::NothingSent(1)]);
    }

    #[test]
    fn a_receive_queue_that_delivers_nothing_is_named_by_its_evidence() {
        assert_eq!(
            Bench::new().run(4, |sample, _| sample.device.no_buffer += 1).0,
            [Stall::NotDelivered]
        );
        let mut bench = Bench::new();
        let unanswered = |sample: &mut Sample, _| {
            accept(sample, 0, 1);
            sample.device.sent += 1;
        };
        assert_eq!(bench.run(4, unanswered), (vec![], false), "announcements get no answer");
        for _ in 0..20 {
            assert_eq!(bench.run(130, |_, _| {}), (vec![], false), "an idle port is not stalled");
            assert_eq!(bench.run(1, unanswered), (vec![], false), "IGMP reports get no answer");
        }
        assert_eq!(bench.run(8, unanswered).0, [Stall::NothingReceived]);
        assert_eq!(bench.run(2, serve).0, []);
    }

    #[test]
    fn a_driver_without_counters_is_no_stall() {
        let uncounted = |sample: &mut Sample, _| {
            accept(sample, 0, 7);
            sample.delivered += 5;
            sample.is_stale = true;
        };
        assert_eq!(Bench::new().run(60, uncounted), (vec![], false));
    }

    #[test]
    fn counters_that_lag_and_packets_in_flight_are_no_stall() {
        for period in [1, 3, 7, 10, 13, 20] {
            let lagging = |sample: &mut Sample, tick: u32| {
                accept(sample, 0, u64::from(tick * 7 % 11));
                accept(sample, 1, u64::from(tick % 3));
                sample.delivered += 1;
                if tick.is_multiple_of(period) {
                    sample.device.sent = sample.accepted().saturating_sub((tick % 4).into());
                }
            };
            assert_eq!(
                Bench::new().run(600, lagging),
                (vec![], false),
                "updated every {period} ticks"
            );
        }
    }
}
