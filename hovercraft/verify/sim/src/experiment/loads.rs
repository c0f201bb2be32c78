//! The ways to load a cluster. Each step starts a new cluster with the same seed, so a step's result does not depend on
//! the steps before it, and steps differ only in their rate.

use core::time::Duration;

use anyhow::{Context as _, Result, bail};
use figures::{LEADER_KILLED_P99_US, Point, curve_rates};

use super::Effort;
use crate::timed::{KernelSetup, Outcomes, Setup, Workload, World};

/// Idle time after the start, in which the leader finds its aggregator.
const SETTLE: Duration = Duration::from_millis(100);

/// The same with a middlebox. Clients that start before the first election bypass it for a second.
const SETTLE_WITH_MIDDLEBOX: Duration = Duration::from_millis(1_100);

/// The longest time that a closed loop may take, and that the last requests of a step may take.
const CLOSED_MAX: Duration = Duration::from_secs(600);
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// Each client's requests in flight in the closed loops that measure the capacity. The better of the two counts.
const SATURATING: [usize; 2] = [16, 64];

/// The clients of the closed loop whose throughput is the scale of a paced load.
const PACED_CLIENTS: u16 = 32;

/// A cluster and its workload.
#[derive(Clone, Copy)]
pub(super) struct Testbed {
    pub(super) setup: Setup,
    pub(super) workload: Workload,
    pub(super) effort: Effort,
}

/// The start of a measured interval.
struct Interval {
    begin: Duration,
    cpu_times: Vec<Duration>,
}

#[expect(clippy::cast_precision_loss, reason = "counts of requests are far below 2^52")]
fn real(count: u64) -> f64 {
    count as f64
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole_rate(rate: f64) -> u32 {
    (rate.round() as u32).max(1)
}

/// Sets the point's percentiles from ascending latencies. Unanswered requests rank above all of them.
fn set_latencies(point: &mut Point, latencies: &[Duration], unanswered: u64) {
    let percentile = |percent: u64| {
        let rank = ((latencies.len() as u64 + unanswered) * percent).div_ceil(100);
        let latency = latencies.get(usize::try_from(rank.checked_sub(1)?).ok()?)?;
        Some(latency.as_secs_f64() * 1e6)
    };
    (point.p50_us, point.p99_us) = (percentile(50), percentile(99));
}

fn unanswered(outcomes: &Outcomes) -> u64 {
    outcomes.not_executed + outcomes.unknown
}

impl Interval {
    fn begin(world: &mut World) -> Self {
        world.take_outcomes();
        Self { begin: world.now(), cpu_times: world.cpu_times() }
    }

    /// Returns a point with the interval's rates and CPU use, and the requests that ended in it.
    fn end(self, world: &mut World, setup: &Setup) -> (Point, Outcomes) {
        let (time, outcomes) = (world.now().saturating_sub(self.begin), world.take_outcomes());
        let mut point = Point::default();
        point.achieved_rps = real(outcomes.latencies.len() as u64) / time.as_secs_f64();
        point.refused_rps = real(outcomes.not_executed + outcomes.refused) / time.as_secs_f64();
        if let Some(leader) = world.leader().filter(|_| !outcomes.latencies.is_empty()) {
            let busy = world.cpu_times()[leader].saturating_sub(self.cpu_times[leader]);
            point.leader_busy_ns =
                Some(busy.as_secs_f64() * 1e9 / real(outcomes.latencies.len() as u64));
        }
        // On DPDK every thread polls all the time.
        if let Some(leader) = world.leader().filter(|_| setup.kernel.is_some()) {
            let percent = |(now, then): (Duration, _)| {
                100.0 * now.saturating_sub(then).div_duration_f64(time)
            };
            let mut nodes: Vec<_> =
                world.cpu_times().into_iter().zip(self.cpu_times).map(percent).collect();
            point.leader_cpu_percent = Some(nodes.remove(leader));
            let mean = nodes.iter().sum::<f64>() / real(nodes.len() as u64);
            point.follower_cpu_percent = (!nodes.is_empty()).then_some(mean);
        }
        (point, outcomes)
    }
}

impl Testbed {
    fn is_quick(&self) -> bool {
        self.effort == Effort::Quick
    }

    /// The requests that an open loop measures.
    fn requests(&self) -> u32 {
        if self.is_quick() { 4_000 } else { 30_000 }
    }

    fn start(&self) -> Result<World> {
        let mut world = World::start(self.setup).context(
            "the simulated cluster did not start within ten seconds. Use faster links or lower costs",
        )?;
        world.run(if self.setup.middlebox.is_some() { SETTLE_WITH_MIDDLEBOX } else { SETTLE });
        Ok(world)
    }

    /// A closed loop in which each client has `open` requests in flight.
    fn saturate(&self, open: usize) -> Result<Point> {
        let (mut world, requests) = (self.start()?, self.requests() as usize / 3);
        world.offer(Some(Workload { rate: 0, open, ..self.workload }));
        let run = |world: &mut World, count| {
            world.run_until(CLOSED_MAX, |world| world.answered() >= count).context(
                "the simulated cluster answers almost no requests. Use faster links or shorter service times",
            )
        };
        run(&mut world, requests / 2)?;
        let interval = Interval::begin(&mut world);
        run(&mut world, requests)?;
        let (mut point, outcomes) = interval.end(&mut world, &self.setup);
        set_latencies(&mut point, &outcomes.latencies, unanswered(&outcomes));
        Ok(point)
    }

    /// The highest throughput of the saturating closed loops.
    fn capacity(&self) -> Result<f64> {
        SATURATING
            .iter()
            .try_fold(0.0, |best, &open| Ok(self.saturate(open)?.achieved_rps.max(best)))
    }

    /// A closed loop with one request in flight per client.
    pub(super) fn closed(&self, clients: u16) -> Result<Point> {
        let mut point = Self { setup: Setup { clients, ..self.setup }, ..*self }.saturate(1)?;
        point.clients = Some(clients.into());
        Ok(point)
    }

    /// An open loop. After the interval the arrivals stop, and the requests in flight count with their full latency.
    fn open(&self, rate: f64, requests: u32) -> Result<Point> {
        let (mut world, rate) = (self.start()?, whole_rate(rate));
        let time = Duration::from_secs(requests.into()) / rate;
        world.offer(Some(Workload { rate, ..self.workload }));
        world.run(time / 5);
        let interval = Interval::begin(&mut world);
        world.run(time);
        let (mut point, mut outcomes) = interval.end(&mut world, &self.setup);
        world.offer(None);
        world.run_until(DRAIN_MAX, |world| world.in_flight() == 0);
        let rest = world.take_outcomes();
        outcomes.latencies.extend(&rest.latencies);
        outcomes.latencies.sort_unstable();
        let missing = unanswered(&outcomes) + unanswered(&rest) + world.in_flight() as u64;
        set_latencies(&mut point, &outcomes.latencies, missing);
        point.offered_rps = Some(rate.into());
        Ok(point)
    }

    pub(super) fn curve(&self) -> Result<Vec<Point>> {
        let capacity = self.capacity()?;
        let step = |rate: f64| {
            // Queues are short at low load, so fewer requests give the same precision.
            let is_low = rate < 0.75 * capacity;
            self.open(rate, if is_low { self.requests() / 2 } else { self.requests() })
        };
        curve_rates(capacity, self.is_quick()).into_iter().map(step).collect()
    }

    /// Brackets the highest rate whose p99 is within the limit, and bisects. Returns the last step that met the limit.
    pub(super) fn under_slo(&self, p99_us: u32) -> Result<Point> {
        let capacity = self.capacity()?;
        let precision = if self.is_quick() { 1.05 } else { 1.011 };
        let (mut passed, mut failed) = (None::<(f64, Point)>, None::<f64>);
        let (mut rate, mut stride) = (capacity, 1.04);
        loop {
            let point = self.open(rate, self.requests())?;
            // A short step can end before an overload has filled the queues.
            let keeps_up = point.achieved_rps >= 0.9 * rate;
            if keeps_up && point.p99_us.is_some_and(|p99| p99 <= p99_us.into()) {
                passed = Some((rate, point));
            } else {
                failed = Some(rate);
            }
            rate = match (passed, failed) {
                (Some((low, point)), Some(high)) if high <= low * precision => return Ok(point),
                (Some((low, _)), Some(high)) => (low * high).sqrt(),
                (Some(_), None) => rate * stride,
                (None, _) if rate > capacity / 100.0 => rate / stride,
                (None, _) => bail!(
                    "no rate has a p99 of at most {p99_us} us, not even {rate:.0} requests/s. Raise the limit"
                ),
            };
            stride *= stride;
        }
    }

    pub(super) fn paced(&self, utilizations: &[f64]) -> Result<Vec<Point>> {
        let without_bpf =
            |kernel| KernelSetup { has_tc: false, duties: Default::default(), ..kernel };
        let setup = Setup { kernel: self.setup.kernel.map(without_bpf), ..self.setup };
        let capacity = Self { setup, ..*self }.closed(PACED_CLIENTS)?.achieved_rps;
        let setup = Setup { clients: PACED_CLIENTS, ..self.setup };
        let paced = Self { setup, workload: Workload { is_paced: true, ..self.workload }, ..*self };
        utilizations.iter().map(|share| paced.open(share * capacity, self.requests() / 3)).collect()
    }

    pub(super) fn bursts(&self, burst: u32, rate: u32) -> Result<Point> {
        let workload = Workload { is_paced: true, burst, ..self.workload };
        Self { workload, ..*self }.open(rate.into(), self.requests())
    }

    /// Each point covers the requests that ended in the interval around its time.
    pub(super) fn leader_killed(&self, utilization: f64) -> Result<Vec<Point>> {
        let highest = self.under_slo(LEADER_KILLED_P99_US)?.offered_rps.unwrap_or_default();
        let (mut world, rate) = (self.start()?, whole_rate(utilization * highest));
        // Even a quick run outlasts an election timeout.
        let (steps, length) =
            (if self.is_quick() { -1..4 } else { -11..11 }, Duration::from_millis(100));
        world.offer(Some(Workload { rate, ..self.workload }));
        world.run(length / 5);
        let mut points = Vec::new();
        for step in steps {
            if step == 0 {
                world.kill(world.leader().context("the cluster lost its leader before the kill")?);
            }
            let interval = Interval::begin(&mut world);
            world.run(length);
            let (mut point, outcomes) = interval.end(&mut world, &self.setup);
            set_latencies(&mut point, &outcomes.latencies, 0);
            point.seconds = Some((f64::from(step) + 0.5) * length.as_secs_f64());
            point.offered_rps = Some(rate.into());
            points.push(point);
        }
        Ok(points)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_requests_rank_above_all_replies() {
        let latencies: Vec<_> = (1..=990).map(Duration::from_secs).collect();
        let seconds = |latencies, unanswered| {
            let mut point = Point::default();
            set_latencies(&mut point, latencies, unanswered);
            [point.p50_us, point.p99_us].map(|us| us.map(|us| us / 1e6))
        };
        assert_eq!(seconds(&latencies, 0), [Some(495.0), Some(981.0)]);
        assert_eq!(seconds(&latencies, 10), [Some(500.0), Some(990.0)]);
        assert_eq!(seconds(&latencies, 11), [Some(501.0), None]);
        assert_eq!(seconds(&[], 0), [None, None]);
    }
}
