//! Simulates clusters of a state machine with timers, streams, session events and versions (design HC23, HC24).
//!
//! The main simulator is built around the key-value service, so this one has its own small driver. A run has packet
//! loss, partitions, leadership transfers, stalled applications, and restarts with either release of the program. An
//! operator keeps trying to upgrade. The log is short, so restarted nodes catch up from snapshots.
//!
//! Every call on every node is checked against an independent model. After the faults end, all timers must fire in
//! time, all sessions must end, the nodes must agree, and the log must stop growing.
//!
//! Listeners move between the nodes, and the model checks each notification. At the end they must have everything.
//! Then a new cluster starts from an earlier snapshot. It must refuse their cursors, and serve new listeners.

use core::time::Duration;
use std::collections::BTreeMap;

use dataplane::backend::ArrivedAt;
use dataplane::sim::{SimNetwork, Weather};
use hovercraft::replica::{Arrival, Mode, Role};
use hovercraft::snapshot::Beginning;
use r2p2::service::{SnapshotBytes, state_hash};
use raft_core::ids::NodeId;

use crate::checks::{Found, Violation};
use crate::cluster::{address, group};
use crate::knobs::Knobs;
use crate::random::Random;

mod clients;
mod gateway;
mod host;
mod listeners;
mod oracle;
mod probe;

use clients::Visitor;
use host::Host;
use listeners::Listeners;
use oracle::Oracle;
use probe::{Input, Release};

/// The faults of a run, and the longest time between two.
const FAULTS: u32 = 24;
const FAULT_EVERY: Duration = Duration::from_millis(600);

/// The time that a cluster without faults may take for anything.
const PATIENCE: Duration = Duration::from_secs(20);

/// The longest delay of a timer without faults. A packet takes 10 us, and an application up to 20 us per step.
const LATE_MAX_US: u64 = 300;

/// What a run has exercised.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Summary {
    /// Timers that fired.
    pub timers: usize,
    /// Sessions that their client closed.
    pub closed: usize,
    /// Sessions that expired.
    pub expired: usize,
    /// Snapshots that nodes installed.
    pub snapshots: u64,
    /// Attempts to upgrade that the leader refused.
    pub upgrades_refused: u64,
    /// Events that listeners received.
    pub events: u64,
    /// Gaps that they were told of.
    pub gaps: u64,
    /// Their connections that continued from a cursor.
    pub moves: u64,
    /// Listeners whose stream was closed.
    pub streams_closed: u64,
    /// Cursors that a restored cluster refused.
    pub cursors_refused: u64,
}

struct World {
    knobs: Knobs,
    network: SimNetwork,
    hosts: Vec<Host>,
    visitors: Vec<Visitor>,
    visits: u16,
    listeners: Listeners,
    /// The release of each incarnation.
    releases: BTreeMap<u64, u16>,
    now: Duration,
    random: Random,
    oracle: Oracle,
    summary: Summary,
}

/// Runs one seed.
///
/// # Errors
///
/// The first rule that was broken.
pub fn run(seed: u64) -> Result<Summary, Violation> {
    let mut world = World::new(seed);
    for _ in 0..FAULTS {
        world.visit();
        world.strike()?;
        let pause = world.random.time_below(FAULT_EVERY);
        world.run(pause)?;
    }
    world.recover()?;
    world.come_to_rest()?;
    world.finish_listening()?;
    world.restore(seed)?;
    let count = |is_it: fn(Input) -> bool| {
        world.oracle.calls.iter().filter(|call| is_it(call.input)).count()
    };
    Ok(Summary {
        timers: count(|input| matches!(input, Input::Timer { .. })),
        closed: count(|input| matches!(input, Input::Close { is_expired: false, .. })),
        expired: count(|input| matches!(input, Input::Close { is_expired: true, .. })),
        ..world.summary
    })
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x71C4);
        let mut knobs = Knobs::usual(
            seed,
            random.one_of(&[3, 3, 5]),
            random.one_of(&[Mode::Raft, Mode::Hovercraft]),
        );
        (knobs.room.log_entries, knobs.bound) = (128, 32);
        knobs.room.commands_max = random.one_of(&[4, 5, 1_024]);
        let limits = &mut knobs.limits;
        [
            limits.unordered_expiry,
            limits.answer_ttl,
            limits.packet_life,
            limits.plain_window,
            limits.session_expiry,
        ] = [80, 80, 20, 200, 2_000].map(Duration::from_millis);
        (limits.plain_ids_max, limits.sessions_max) = (1_024, 64);
        let mut world = Self {
            network: SimNetwork::new(seed, Weather::CALM),
            hosts: Vec::new(),
            visitors: Vec::new(),
            visits: 0,
            listeners: Listeners::new(seed),
            releases: BTreeMap::new(),
            now: Duration::ZERO,
            oracle: Oracle::default(),
            summary: Summary::default(),
            knobs,
            random,
        };
        world.oracle.latest.0 = u64::MAX;
        for id in (1..=world.knobs.nodes).filter_map(NodeId::new) {
            let endpoint = world.network.add_endpoint(address(id.number()), &[group()]);
            let host = Host::new((id, endpoint), &world.knobs, (0, 1), world.now);
            world.releases.insert(host.member.incarnation.to_wire(), 1);
            world.hosts.push(host);
        }
        world
    }

    fn visit(&mut self) {
        self.visits += 1;
        let visitor =
            Visitor::new(self.visits, &self.knobs, &mut self.network, (self.now, &mut self.random));
        self.visitors.push(visitor);
    }

    fn run(&mut self, time: Duration) -> Found {
        let end = self.now + time;
        while self.now < end {
            let hosts = self.hosts.iter().map(Host::next_event);
            let events = hosts
                .chain(self.visitors.iter().map(Visitor::next_event))
                .chain(self.network.next_due())
                .chain([self.listeners.next_at]);
            self.now = events.fold(end, Duration::min).max(self.now + Duration::from_micros(1));
            self.deliver();
            for host in &mut self.hosts {
                host.step(self.now, &mut self.network, &mut self.random);
                let calls = host.application.service().calls();
                self.oracle.see(calls, core::mem::replace(&mut host.checked, calls.len()))?;
                if host.application.is_stopped() {
                    return Err(Violation::new(
                        "HC23a",
                        format!("the service of {} has stopped", host.member.id),
                    ));
                }
            }
            for visitor in &mut self.visitors {
                visitor.step(self.now, &mut self.network, &self.oracle, &mut self.random);
            }
            if self.listeners.next_at <= self.now {
                self.listeners.step(self.now, &mut self.hosts, &self.oracle, &mut self.summary)?;
            }
            self.visitors.retain(|visitor| !visitor.has_left());
        }
        Ok(())
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Found {
        let end = self.now + PATIENCE;
        while !is_done(self) {
            if self.now > end {
                let nodes: Vec<_> = self.hosts.iter().map(|host| host.replica.status()).collect();
                return Err(Violation::new(
                    "liveness",
                    format!("no {what} within {PATIENCE:?}: {nodes:?}"),
                ));
            }
            self.run(Duration::from_millis(20))?;
        }
        Ok(())
    }

    fn deliver(&mut self) {
        while let Some(delivery) = self.network.pop_due(self.now) {
            let (arrival, now) = (delivery.arrival(), self.now);
            let (from, bytes, group) = (arrival.from, arrival.bytes, arrival.to != ArrivedAt::Own);
            if let Some(host) = self.hosts.get_mut(delivery.to.place()) {
                host.replica.receive(now, &Arrival { from, group, not_before: now, bytes });
                host.is_touched = true;
            } else if let Some(visitor) =
                self.visitors.iter_mut().find(|it| it.endpoint == delivery.to)
            {
                visitor.client.receive(now, from, bytes);
            }
            self.network.recycle(delivery);
        }
    }

    fn leader(&self) -> Option<usize> {
        let statuses = self.hosts.iter().map(|host| host.replica.status()).enumerate();
        let leaders = statuses.filter(|(_, status)| status.role == Role::Leader);
        leaders.max_by_key(|(_, status)| status.term).map(|(at, _)| at)
    }

    /// Whether all nodes but `except` vote, by every such node's committed configuration.
    fn all_vote(&self, except: Option<usize>) -> bool {
        let others = || {
            self.hosts
                .iter()
                .enumerate()
                .filter(|&(at, _)| Some(at) != except)
                .map(|(_, host)| host)
        };
        others().all(|host| {
            let Some(core) = host.replica.core() else { return false };
            let members = core.configuration();
            let is_settled = !members.is_joint()
                && members.epoch <= core.commit()
                && members.epoch.to_wire() > 0;
            is_settled && others().all(|other| members.voters.contains(&other.member))
        })
    }

    fn restart(&mut self, at: usize, release: u16) {
        let (old, starts) = (&self.hosts[at], self.releases.len() as u64);
        self.summary.snapshots += old.application.counters.snapshots_applied;
        self.hosts[at] =
            Host::new((old.member.id, old.endpoint), &self.knobs, (starts, release), self.now);
        self.releases.insert(self.hosts[at].member.incarnation.to_wire(), release);
    }

    fn strike(&mut self) -> Found {
        let any = usize::try_from(self.random.below(self.hosts.len() as u64)).expect("few nodes");
        let at = self.leader().filter(|_| self.random.chance(40)).unwrap_or(any);
        let now = self.now;
        match self.random.below(10) {
            0 => self.network.set_weather(self.random.one_of(&[Weather::ROUGH, Weather::CALM])),
            1 => self.network.isolate(self.hosts[at].endpoint),
            2 => self.hosts[at].serves_at = now + self.random.time_below(FAULT_EVERY),
            3 => {
                self.hosts[at].is_touched |= self.hosts[at].replica.hand_leadership_over(now, None)
            }
            4..=7 => {
                let old = self.hosts.iter().position(|host| host.release == 1);
                let at = old.filter(|_| self.random.chance(70)).unwrap_or(at);
                if self.all_vote(Some(at)) {
                    let release = self.random.one_of(&[1, 2, 2, 2, 2]);
                    self.restart(at, release);
                }
            }
            _ => {}
        }
        if self.random.chance(50) {
            self.network.heal();
        }
        self.upgrade().map(drop)
    }

    /// Asks the leader for version 2. Returns whether it has accepted.
    fn upgrade(&mut self) -> Result<bool, Violation> {
        let Some(host) = self.leader().map(|at| &mut self.hosts[at]) else { return Ok(false) };
        host.is_touched = true;
        if host.replica.configure_service(self.now, 2, None).is_err() {
            self.summary.upgrades_refused += 1;
            return Ok(false);
        }
        let members = host.replica.core().expect("it leads").configuration();
        let mut all = members.voters.iter().chain(&members.outgoing).chain(&members.learners);
        match all.find(|member| self.releases[&member.incarnation.to_wire()] < 2) {
            Some(old) => Err(Violation::new(
                "HC23a",
                format!("version 2 was appended, and {old:?} lacks it"),
            )),
            None => Ok(true),
        }
    }

    /// Ends the faults, and finishes the upgrade.
    fn recover(&mut self) -> Found {
        self.network.heal();
        self.network.set_weather(Weather::CALM);
        while self.hosts.iter().any(|host| host.release == 1) {
            let may_restart = |world: &Self| {
                (0..world.hosts.len())
                    .find(|&at| world.hosts[at].release == 1 && world.all_vote(Some(at)))
            };
            self.run_until("chance to restart a node", |world| may_restart(world).is_some())?;
            self.restart(may_restart(self).expect("it was just found"), 2);
        }
        self.run_until("full membership", |world| world.all_vote(None))?;
        self.run(2 * FAULT_EVERY)?;
        if !self.upgrade()? {
            return Err(Violation::new("liveness", "the leader refuses to upgrade".to_owned()));
        }
        Ok(())
    }

    /// Every listener must reach the end of its stream.
    fn finish_listening(&mut self) -> Found {
        self.run_until("complete delivery", |world| world.listeners.have_all(&world.oracle))
    }

    /// Bootstraps a new cluster from a snapshot of this one, and moves the listeners there.
    fn restore(&mut self, seed: u64) -> Found {
        let Some(backup) = self.hosts.iter().find_map(|host| host.received.clone()) else {
            return Ok(());
        };
        let mut new = Self::new(!seed);
        for at in 0..new.hosts.len() {
            new.restart(at, 2);
            let origin = Beginning::read(Release::new(2), &mut SnapshotBytes::new(backup.clone()));
            new.hosts[at].replica.begin_with(origin.expect("a snapshot is a backup"));
        }
        new.run_until("bootstrap from a backup", |world| world.all_vote(None))?;
        let cluster = new.hosts[0].replica.status().cluster_id;
        self.summary.cursors_refused = self.listeners.refused_by(cluster)?;
        new.visit();
        new.run(FAULT_EVERY)?;
        new.finish_listening()
    }

    fn come_to_rest(&mut self) -> Found {
        self.oracle.latest.0 =
            self.hosts.iter().map(|host| host.replica.heard_us()).max().unwrap_or(0);
        self.visit();
        self.run_until("end of all timers and sessions", |world| {
            world.visitors.is_empty() && world.oracle.is_at_rest()
        })?;
        self.run(FAULT_EVERY)?;
        let states = |world: &Self| -> Vec<_> {
            let state = |host: &Host| {
                (host.replica.status().applied, state_hash(host.application.service()))
            };
            world.hosts.iter().map(state).collect()
        };
        // The opening of a session that its client has abandoned may have been in flight.
        self.run_until("end of all sessions", |world| world.oracle.is_at_rest())?;
        self.run(FAULT_EVERY)?;
        let before = states(self);
        self.run(2 * FAULT_EVERY)?;
        let (late_us, version) =
            (self.oracle.latest.1, self.oracle.calls.last().map(|call| call.version));
        if before.iter().any(|state| *state != before[0]) {
            Err(Violation::new("state machine safety", format!("the nodes end with {before:?}")))
        } else if states(self) != before {
            Err(Violation::new("HC23c", "an idle cluster appends entries".to_owned()))
        } else if late_us > LATE_MAX_US || version != Some(2) {
            Err(Violation::new(
                "liveness",
                format!("version {version:?}, and a timer {late_us} us late"),
            ))
        } else {
            Ok(())
        }
    }
}
