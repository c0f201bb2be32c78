//! Checks of progress: what goes wrong in each case, and the bound that each figure must keep.

use core::fmt;
use core::time::Duration;

use hovercraft::replica::Mode;
use hovercraft::replier::ReplierPolicy;

use super::clients::TIMEOUT;
use super::{Link, Outcomes, Setup, Workload, World};

/// A case: its name, and how to run it with a mode and a seed.
pub type Case = (&'static str, fn(Setup) -> Vec<Figure>);

/// All cases. Each runs in the modes `raft` and `hovercraft`.
pub const ALL: [Case; 10] = [
    ("loss", loss),
    ("kill", kill),
    ("overload", overload),
    ("overload-many", overload_of_many_clients),
    ("snapshot", snapshot_under_load),
    ("interrupted", interrupted_snapshot),
    ("slow-source", slow_source),
    ("backlog", backlog),
    ("long-replies", long_replies),
    ("slow-links", repliers_on_slow_links),
];

/// A result, and its bounds.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Figure {
    /// What it is.
    pub name: &'static str,
    /// What came out.
    pub value: f64,
    /// The least and the most that it may be.
    pub bounds: (f64, f64),
}

impl Figure {
    /// Whether it is within its bounds.
    #[must_use]
    pub fn holds(&self) -> bool {
        (self.bounds.0..=self.bounds.1).contains(&self.value)
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, value, bounds: (least, most) } = *self;
        let (word, bound) = if most.is_finite() { ("most", most) } else { ("least", least) };
        let verdict = if self.holds() { "" } else { "  FAILED" };
        write!(f, "{name:<52} {value:>9.3}  at {word} {bound}{verdict}")
    }
}

fn at_most(name: &'static str, value: f64, most: f64) -> Figure {
    Figure { name, value, bounds: (0.0, most) }
}

fn at_least(name: &'static str, value: f64, least: f64) -> Figure {
    Figure { name, value, bounds: (least, f64::INFINITY) }
}

fn real(count: impl TryInto<u32>) -> f64 {
    count.try_into().map_or(f64::INFINITY, f64::from)
}

fn seconds(time: Option<Duration>) -> f64 {
    time.map_or(f64::INFINITY, |time| time.as_secs_f64())
}

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn measure(world: &mut World, time: Duration) -> Outcomes {
    world.take_outcomes();
    world.run(time);
    world.take_outcomes()
}

fn follower(world: &World) -> usize {
    usize::from(world.leader() == Some(0))
}

fn loss(setup: Setup) -> Vec<Figure> {
    let mut world = World::new(setup);
    world.offer(Some(Workload { rate: 3_000, ..Workload::default() }));
    let clean = measure(&mut world, ms(3_000));
    world.set_loss(10);
    let lossy = measure(&mut world, ms(4_000));
    let over_p50 = |per_mille| lossy.latency(per_mille).div_duration_f64(clean.latency(500));
    vec![
        at_most(
            "no loss: retries per request",
            real(clean.retries) / real(clean.latencies.len()),
            0.01,
        ),
        at_most("1 % loss: p99 over the p50 without loss", over_p50(990), 10.0),
        at_most("1 % loss: p99.9 over the p50 without loss", over_p50(999), 30.0),
        at_most(
            "1 % loss: retries per request",
            real(lossy.retries) / real(lossy.latencies.len()),
            0.04,
        ),
    ]
}

fn kill(setup: Setup) -> Vec<Figure> {
    let mut world = World::new(setup);
    world.offer(Some(Workload { rate: 5_000, ..Workload::default() }));
    world.run(ms(300));
    world.kill(world.leader().expect("a leader"));
    world.run(ms(300));
    let outcomes = world.take_outcomes();
    vec![
        at_most("longest gap between answers, ms", outcomes.longest_gap.as_secs_f64() * 1e3, 5.0),
        at_most("longest latency, ms", outcomes.latency(1_000).as_secs_f64() * 1e3, 5.0),
    ]
}

/// A service that serves 2,000 requests a second is offered 10,000.
fn overloaded(setup: Setup, open: usize, latency_max: f64) -> Vec<Figure> {
    let mut world = World::new(setup);
    let slow = Workload { service_time: Duration::from_micros(500), open, ..Workload::default() };
    world.offer(Some(Workload { rate: 10_000, ..slow }));
    let (first, later) = (measure(&mut world, ms(2_500)), measure(&mut world, ms(2_000)));
    world.offer(Some(Workload { rate: 1_000, ..slow }));
    let (ending, after) = (measure(&mut world, ms(1_000)), measure(&mut world, TIMEOUT));
    let sum = |of: fn(&Outcomes) -> u64| {
        real([&first, &later, &ending, &after].map(of).iter().sum::<u64>())
    };
    let answered = first.latencies.len() + later.latencies.len();
    vec![
        at_least("throughput over capacity", real(answered) / 9_000.0, 0.9),
        at_most(
            "p99 in the first 2.5 s, ms",
            first.latency(990).as_secs_f64() * 1e3,
            latency_max.max(1_000.0),
        ),
        at_most("p99 afterwards, ms", later.latency(990).as_secs_f64() * 1e3, latency_max),
        at_most("unknown outcomes per request", sum(|it| it.unknown) / 45_000.0, 0.01),
        at_least("a second later: answers per request", real(after.latencies.len()) / 2_000.0, 0.9),
        at_most("a second later: p50, ms", after.latency(500).as_secs_f64() * 1e3, 2.0),
    ]
}

fn overload(setup: Setup) -> Vec<Figure> {
    overloaded(setup, 4_096, 150.0)
}

/// No client's window can get small enough, so requests are refused until they are cancelled.
fn overload_of_many_clients(setup: Setup) -> Vec<Figure> {
    overloaded(Setup { clients: 1_000, ..setup }, 1, TIMEOUT.as_secs_f64() * 1e3)
}

/// Restarts a follower when the log no longer reaches back to its first entry.
fn restart_follower(world: &mut World, setup: &Setup, then: Option<Workload>) -> usize {
    let away = follower(world);
    world.kill(away);
    world.offer(Some(Workload { open: 64, ..Workload::default() }));
    let leader = world.leader().expect("a leader");
    world.run_until(ms(10_000), |world| world.total(leader, "ordered") > setup.log_entries.into());
    world.offer(then);
    world.restart(away);
    away
}

/// The writers would go round the log several times while the snapshot travels.
fn snapshot_under_load(setup: Setup) -> Vec<Figure> {
    let link = Link { bits_per_s: 1_000_000_000, ..setup.link };
    let setup = Setup { state_bytes: 60 << 20, link, ..setup };
    let mut world = World::new(setup);
    let away =
        restart_follower(&mut world, &setup, Some(Workload { open: 64, ..Workload::default() }));
    let term = world.term();
    let took = world.run_until(ms(10_000), |world| world.has_caught_up(away));
    let during = world.take_outcomes();
    world.run(ms(1_000));
    let after = measure(&mut world, ms(100));
    vec![
        at_most("back after, s (the link needs 0.6)", seconds(took), 2.0),
        at_most("snapshots", real(world.total(away, "snapshots_installed")), 1.0),
        at_most(
            "failed writes and elections",
            real(during.unknown + during.not_executed + world.term() - term),
            0.0,
        ),
        at_least("writes per second afterwards", real(after.latencies.len()) * 10.0, 100_000.0),
    ]
}

/// The receiver is unplugged for longer than a source used to wait, in the middle of a transfer with loss.
fn interrupted_snapshot(setup: Setup) -> Vec<Figure> {
    let link = Link { bits_per_s: 40_000_000, ..setup.link };
    let setup = Setup { state_bytes: 16 << 20, log_entries: 1 << 10, link, ..setup };
    let mut world = World::new(setup);
    let away = restart_follower(&mut world, &setup, None);
    let before = world.bytes_to(away);
    world.set_loss(10);
    world.run(ms(3_000));
    world.set_unplugged(away, true);
    world.run(ms(2_500));
    world.set_unplugged(away, false);
    let took = world.run_until(ms(10_000), |world| world.has_caught_up(away));
    vec![
        at_most("back after the interruption, s", seconds(took), 3.0),
        at_most(
            "bytes over the state's",
            real(world.bytes_to(away) - before) / real(setup.state_bytes),
            1.25,
        ),
    ]
}

fn slow_source(setup: Setup) -> Vec<Figure> {
    let setup =
        Setup { state_bytes: 1 << 20, log_entries: 1 << 10, snapshot_delay: ms(70_000), ..setup };
    let mut world = World::new(setup);
    let away = restart_follower(&mut world, &setup, None);
    let took = world.run_until(ms(100_000), |world| world.has_caught_up(away));
    vec![at_most("back after, s (the source needs 70)", seconds(took), 72.0)]
}

/// A follower misses 10 MB in values of 10 kB, and fetches them over 100 Mbit/s beside a light load.
fn backlog(setup: Setup) -> Vec<Figure> {
    let mut world =
        World::new(Setup { link: Link { bits_per_s: 100_000_000, ..setup.link }, ..setup });
    let (away, term) = (follower(&world), world.term());
    world.set_unplugged(away, true);
    world.offer(Some(Workload { rate: 500, request_bytes: 10_000, ..Workload::default() }));
    let missed = measure(&mut world, ms(2_000)).latencies.len() * 10_000;
    world.offer(Some(Workload { rate: 100, ..Workload::default() }));
    world.run(ms(200));
    world.take_outcomes();
    world.set_unplugged(away, false);
    let before = world.bytes_to(away);
    let recovered = |world: &World| real(world.total(away, "bytes_recovered")) >= real(missed);
    let took = world.run_until(ms(20_000), |world| recovered(world) && world.has_caught_up(away));
    let during = world.take_outcomes();
    vec![
        at_most(
            "bytes over the backlog's",
            real(world.bytes_to(away) - before) / real(missed),
            1.22,
        ),
        at_least("share of the link's rate", real(missed) * 8.0 / 1e8 / seconds(took), 0.7),
        at_most("p99 of the clients, ms", during.latency(990).as_secs_f64() * 1e3, 40.0),
        at_most(
            "failed writes and elections",
            real(during.unknown + during.not_executed + world.term() - term),
            0.0,
        ),
    ]
}

/// Bytes of replies per second.
fn reply_rate(setup: Setup, reply_bytes: usize, open: usize, time: Duration) -> f64 {
    let mut world = World::new(setup);
    world.offer(Some(Workload { open, reply_bytes, ..Workload::default() }));
    world.run(time);
    real(measure(&mut world, time).latencies.len()) * real(reply_bytes) / time.as_secs_f64()
}

fn long_replies(setup: Setup) -> Vec<Figure> {
    let rate = |bytes, open, time| reply_rate(setup, bytes, open, ms(time));
    let short = rate(1_400, 32, 30);
    vec![
        at_least("bytes per second, 6,000 over 1,400 bytes", rate(6_000, 32, 30) / short, 0.95),
        at_least("bytes per second, 100,000 over 1,400 bytes", rate(100_000, 4, 150) / short, 0.95),
    ]
}

fn repliers_on_slow_links(setup: Setup) -> Vec<Figure> {
    if setup.mode == Mode::Raft {
        return Vec::new(); // The leader sends all replies.
    }
    let setup = Setup { nodes: 5, link: Link { bits_per_s: 100_000_000, ..setup.link }, ..setup };
    let rate = |replier| reply_rate(Setup { replier, ..setup }, 6_000, 16, ms(500));
    let jbsq = rate(ReplierPolicy::Jbsq);
    vec![
        at_least("five nodes: jbsq over random", jbsq / rate(ReplierPolicy::Random), 1.0),
        at_least("five nodes: jbsq over one link's rate", jbsq * 8.0 / 1e8, 2.8),
    ]
}
