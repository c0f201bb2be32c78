//! Runs each follower's [`LeaderWatch`] (design HC19c) on a model of its TCP connection.
//!
//! TCP repeats lost segments, so a connection works unless its link is cut. A node dies either with its host, which is
//! then silent, or as a process, whose kernel closes its connections and refuses new ones.

use core::time::Duration;

use hovercraft::leader_watch::{Action, Facts, LeaderWatch};
use raft_core::ids::Term;

use crate::cluster::Cluster;
use crate::node::ELECTION_TIMEOUT;
use crate::random::Random;
use crate::steps::ms;
use crate::workload::Workload;

/// How often a node checks whether it has another leader.
const CHECK_EVERY: Duration = ms(50);

/// How long an attempt to connect blocks if nothing answers.
const CONNECT_TIMEOUT: Duration = ms(2_000);

/// The share of the deaths that take the host too.
const HOST_DIES_PERCENT: u64 = 40;

/// The thread that watches one node's leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watcher {
    pub(crate) wake_at: Duration,
    watched: Option<Watched>,
}

#[derive(Clone, Debug)]
struct Watched {
    watch: LeaderWatch,
    term: Term,
    leader: u8,
    /// The run of the leader's process that has accepted the connection.
    connection: Option<u64>,
    is_unacknowledged: bool,
}

/// What a segment to a node's admin port meets.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Port {
    Unreachable,
    Closed,
    /// This run of the node's process has it open.
    Open(u64),
}

impl<W: Workload> Cluster<W> {
    /// From now on, each follower watches its leader, as a real node does.
    pub fn watch_leaders(&mut self) {
        self.watchers.resize_with(self.nodes.len(), Watcher::default);
    }

    /// Whether a dead node's host has died with it.
    #[must_use]
    pub fn is_host_down(&self, node: u8) -> bool {
        let death = u64::from(node) << 32 ^ self.node(node).lives << 40;
        !self.node(node).alive && Random::new(self.knobs.seed ^ death).chance(HOST_DIES_PERCENT)
    }

    /// A node has died. Its own watch ends, and the others look at their connections.
    pub(crate) fn wake_watchers(&mut self, dead: u8) {
        let delay = self.network_delay();
        for (node, watcher) in (1..).zip(&mut self.watchers) {
            if node == dead {
                *watcher = Watcher::default();
            } else if watcher.watched.as_ref().is_some_and(|it| it.connection.is_some()) {
                watcher.wake_at = watcher.wake_at.min(self.now + delay * u32::from(node));
            }
        }
    }

    fn network_delay(&self) -> Duration {
        crate::steps::links(self.knobs.seed).delay_max
    }

    pub(crate) fn step_watchers(&mut self) {
        for place in 0..self.watchers.len() {
            if self.watchers[place].wake_at <= self.now {
                let mut watched = self.watchers[place].watched.take();
                let wait = self.step_watcher(self.nodes[place].id.number(), &mut watched);
                self.watchers[place] = Watcher { wake_at: self.now + wait, watched };
            }
        }
    }

    /// Performs a node's due actions. Returns the time until its next step.
    fn step_watcher(&mut self, id: u8, watched: &mut Option<Watched>) -> Duration {
        let node = self.node(id);
        if !node.alive || node.paused_until > self.now {
            return CHECK_EVERY;
        }
        let status = self.status(id);
        watched.take_if(|it| status.term > it.term);
        if let (None, Some(leader)) = (&watched, status.leader.filter(|&it| it != node.id)) {
            *watched = Some(Watched {
                watch: LeaderWatch::new(ELECTION_TIMEOUT.0),
                term: status.term,
                leader: leader.number(),
                connection: None,
                is_unacknowledged: false,
            });
        }
        let Some(watched) = watched else { return CHECK_EVERY };
        loop {
            if let Some(wait) = self.perform_watch(id, watched) {
                return wait;
            }
        }
    }

    /// Performs one action. Returns its duration, if it takes time.
    fn perform_watch(&mut self, id: u8, watched: &mut Watched) -> Option<Duration> {
        let (now, port) = (self.own_time(id), self.admin_port(id, watched.leader));
        if port != Port::Unreachable {
            watched.is_unacknowledged = false;
            if watched.connection.take_if(|run| port != Port::Open(*run)).is_some() {
                watched.watch.closed(now);
            }
        }
        let mut facts = Facts::default();
        facts.heard = self.node(id).replica.leader_heard_at();
        facts.is_unacknowledged = watched.is_unacknowledged;
        match watched.watch.poll(now, facts) {
            Action::Connect => return self.connect_watch(now, port, watched),
            Action::Probe => watched.is_unacknowledged = true,
            Action::Close => watched.connection = None,
            Action::Hint(evidence) if evidence.holds(facts.heard) => {
                let is_true = !self.node(watched.leader).alive;
                self.checks.coverage.note(if is_true { "true_hints" } else { "false_hints" });
                self.node_mut(id).replica.suspect_leader(now, watched.term);
                self.node_mut(id).touched = true;
            }
            Action::Hint(_) => {}
            Action::Wait(time) => return Some(time.min(CHECK_EVERY)),
            other => unreachable!("{other:?} is not simulated"),
        }
        None
    }

    fn connect_watch(&self, now: Duration, port: Port, watched: &mut Watched) -> Option<Duration> {
        watched.is_unacknowledged = false;
        match port {
            Port::Open(run) if self.node(watched.leader).paused_until <= self.now => {
                watched.connection = Some(run);
                watched.watch.connected();
                None
            }
            Port::Closed => {
                watched.watch.failed(now, true);
                None
            }
            Port::Open(_) | Port::Unreachable => {
                watched.watch.failed(now, false);
                Some(CONNECT_TIMEOUT)
            }
        }
    }

    fn admin_port(&self, from: u8, to: u8) -> Port {
        let (one, other) = (self.endpoint(from), self.endpoint(to));
        let has_link = !self.network.is_blocked(one, other) && !self.network.is_blocked(other, one);
        if !self.has_tcp_between(from, to).unwrap_or(has_link) || self.is_host_down(to) {
            Port::Unreachable
        } else if self.node(to).alive {
            Port::Open(self.node(to).lives)
        } else {
            Port::Closed
        }
    }
}
