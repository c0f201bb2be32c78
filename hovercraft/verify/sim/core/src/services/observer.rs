//! An observer: a node outside the configuration that executes the entries which a member has applied.
//!
//! It runs the replica's real part, from the tap to `observe_entry`. Its connection is reduced to moving between
//! members and falling behind. It has no disk, so it starts again from a snapshot.

use core::time::Duration;

use hovercraft::outbox::Output;
use raft_core::ids::{LogIndex, NodeId};

use super::Services;
use crate::checks::{Found, Violation};
use crate::clock::{Clock, TRUE_RATE};
use crate::cluster::Cluster;
use crate::courier::build;
use crate::node::{Node, settings};
use crate::workload::Workload as _;

/// The observers of a run count their starts from here, apart from those of the members.
pub(super) const FIRST_START: u64 = 1 << 11;

pub(super) struct Observer {
    pub(super) node: Node<Services>,
    /// The last executed entry, or 0 without a state.
    pub(super) applied: u64,
    /// The member that it follows.
    source: u8,
    awaits_snapshot: bool,
    sleeps_until: Duration,
}

impl Cluster<Services> {
    pub(super) fn step_observer(&mut self) -> Found {
        let (is_calm, leader) = (self.is_calm || self.lasting.is_some(), self.leader());
        let Services { observer, random, simulation, .. } = &mut self.workload;
        let any = 1 + u8::try_from(random.below(self.knobs.nodes.into())).expect("few nodes");
        let (moves, restarts, backs_up) = (random.chance(8), random.chance(1), random.chance(3));
        let sleep = random.chance(2).then(|| random.time_below(20 * simulation.turn_max()));
        let mut observer = match observer.take() {
            Some(observer) if is_calm || !restarts => observer,
            old => self.start_observer(old.map_or(FIRST_START, |it| it.node.lives + 1), any),
        };
        // During lasting faults, the observer has no other reason to move.
        let leaves = self.is_left_by_listeners(observer.source);
        if leaves.unwrap_or(moves || !self.node(observer.source).alive) {
            (observer.source, observer.awaits_snapshot) =
                (leader.filter(|_| self.is_calm).unwrap_or(any), false);
        }
        // A snapshot request may be replaced by another one, so the observer repeats it.
        observer.awaits_snapshot &= !moves;
        if !is_calm {
            observer.sleeps_until = observer.sleeps_until.max(self.now + sleep.unwrap_or_default());
        }
        let source = self.node(observer.source);
        if source.alive && source.paused_until.max(observer.sleeps_until) <= self.now {
            self.follow(&mut observer)?;
        }
        if backs_up && !is_calm && observer.node.replica.save_snapshot().is_ok() {
            self.execute_observed(&mut observer.node)?;
            self.workload.backup = observer.node.courier.for_operator.take();
        }
        self.workload.observer = Some(observer);
        Ok(())
    }

    fn start_observer(&self, lives: u64, source: u8) -> Box<Observer> {
        let (Self { knobs, workload, now, .. }, id) = (self, NodeId::new(1).expect("from 1 on"));
        let (service, settings) =
            (workload.simulation.instance(workload.new), settings(id, knobs, lives));
        let clock = (Clock::new(*now, *now, TRUE_RATE), *now);
        let mut node = Node {
            lives,
            ..Node::around(service, settings, (knobs, workload), self.endpoint(1), clock)
        };
        workload.prepare(&mut node, false);
        Box::new(Observer { node, applied: 0, source, awaits_snapshot: false, sleeps_until: *now })
    }

    /// Takes the source's snapshot or its next entries, and asks for a snapshot if they leave a gap.
    fn follow(&mut self, observer: &mut Observer) -> Found {
        let (now, seed, place) = (self.now, self.knobs.seed, usize::from(observer.source - 1));
        let refused =
            |index, error| Violation::new("observer", format!("it refuses index {index}: {error}"));
        let snapshot = self.nodes[place].courier.for_operator.take();
        observer.awaits_snapshot &= snapshot.is_none();
        if let Some((point, bytes)) =
            snapshot.filter(|(it, _)| it.index.to_wire() > observer.applied)
        {
            let Services { simulation, new, .. } = &self.workload;
            let built = || build(simulation.instance(*new), &bytes, &self.knobs.limits, seed);
            let installed = observer.node.replica.observe_snapshot(now, built());
            installed.map_err(|error| refused(point.index.to_wire(), error))?;
            self.execute_observed(&mut observer.node)?;
            observer.node.replica.drop_unwanted();
            observer.applied = point.index.to_wire();
            self.checks.coverage.note("observer_snapshots");
            self.workload.backup = Some((point, bytes));
        }
        if observer.awaits_snapshot {
            return Ok(());
        }
        let mut records = Vec::new();
        let applied = self.nodes[place].replica.drain_tap(|bytes| records = bytes.to_vec());
        let mut rest = &records[..];
        while let Some((index, entry, bytes)) = take_record(&mut rest) {
            if observer.applied > 0 && index == observer.applied + 1 {
                let entry = (LogIndex::from_wire(index), entry);
                let observed = observer.node.replica.observe_entry(now, entry, bytes);
                observed.map_err(|error| refused(index, error))?;
                self.execute_observed(&mut observer.node)?;
                observer.applied = index;
                self.checks.coverage.note("observer_entries");
            }
        }
        if applied.to_wire() > observer.applied {
            observer.awaits_snapshot = self.nodes[place].replica.save_snapshot().is_ok();
            self.nodes[place].touched = true;
        }
        Ok(())
    }

    fn execute_observed(&mut self, node: &mut Node<Services>) -> Found {
        while let Some(output) = node.replica.poll_output() {
            let Output::Command(command) = output else { continue };
            node.application.handle(self.now, 0, command, &mut |to, _: &[u8], _: &[u8]| {
                panic!("HC3b: an observer answers {to}")
            });
            node.courier.fetch_taken(&mut node.application);
            node.local.publish(&node.application);
            self.workload.ledger.see(self.now, None, &node.application)?;
            node.complete(self.now);
        }
        Ok(())
    }
}

/// The next record of a tap: its index, its entry, and its body or configuration.
fn take_record<'a>(records: &mut &'a [u8]) -> Option<(u64, &'a [u8; 64], &'a [u8])> {
    let (index, rest) = records.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (entry, rest) = rest.split_first_chunk()?;
    let bytes;
    (bytes, *records) = rest.split_at(u32::from_be_bytes(*len) as usize);
    Some((u64::from_be_bytes(*index), entry, bytes))
}
