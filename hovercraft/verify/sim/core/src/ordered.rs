//! Ordered sessions (design HC22): which seeds have them, the upgrade that enables them, and the check of their order.

use std::collections::BTreeMap;

use hovercraft::audit::Decided;
use hovercraft::entry::EntryKind;
use r2p2::client::Mode;

use crate::checks::{Found, Violation};
use crate::client::Habits;
use crate::cluster::Cluster;
use crate::random::Random;
use crate::workload::Workload;

/// A request of an ordered client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Submitted {
    /// The client process.
    pub(crate) process: u64,
    pub(crate) session: u64,
    pub(crate) number: u64,
    /// The log index in its reply, or 0 without one.
    pub(crate) index: u64,
}

/// Whether the run of this seed has ordered sessions.
#[must_use]
pub fn is_in(seed: u64) -> bool {
    seed >= 100 && seed.is_multiple_of(7)
}

/// Whether the cluster of this seed is upgraded only during the faults, and declines ordered sessions until then.
pub(crate) fn upgrades_late(seed: u64) -> bool {
    Random::new(seed ^ 0x1A7E).chance(25)
}

impl<W: Workload> Cluster<W> {
    /// Adds a client whose sessions are ordered. Its other habits stay.
    pub fn add_ordered_client(&mut self, habits: Habits) {
        self.add_client(Habits { mode: Mode::Session, ..habits });
        self.clients.last_mut().expect("it was just added").set_ordered();
    }

    /// Adds the client that a seed has drawn. In a run with ordered sessions, most clients get one.
    pub(crate) fn add_drawn_client(&mut self, habits: Habits) {
        let (seed, place) = (self.knobs.seed, self.clients.len() as u64);
        let is_ordered = habits.mode != Mode::Plain && Random::new(seed ^ place << 32).chance(75);
        if is_in(seed) && is_ordered {
            self.add_ordered_client(habits)
        } else if self.draws_read_index(&habits) {
            self.add_read_index_client(habits)
        } else {
            self.add_client(habits)
        }
    }

    /// Upgrades the cluster if its seed has ordered sessions.
    pub(crate) fn upgrade_if_ordered(&mut self) -> Found {
        if is_in(self.knobs.seed) { self.upgrade() } else { Ok(()) }
    }

    /// Does what `hovercraft-ctl upgrade` does. The leader may refuse, and its entry may be lost.
    ///
    /// # Errors
    ///
    /// What the checks find in the leader's step.
    pub fn upgrade(&mut self) -> Found {
        let Some(leader) = self.leader() else { return Ok(()) };
        let now = self.own_time(leader);
        let node = &mut self.nodes[usize::from(leader - 1)];
        if node.paused_until <= self.now {
            node.touched = true;
            let changed = node.replica.take_newer_rules(now);
            self.checks.coverage.add("upgrades", (changed == Ok(true)).into());
        }
        self.step_nodes()
    }

    /// Checks that the requests of each ordered client took effect in the order of submission, across its sessions. A
    /// write counts where any node executed it, even without a reply. A read counts at the index of its accepted reply.
    ///
    /// # Errors
    ///
    /// The first pair of requests that is out of order.
    pub fn check_order(&mut self) -> Found {
        let audits = self
            .nodes
            .iter()
            .flat_map(|node| node.past_audits.iter().flatten().chain(node.replica.audit()));
        let executed: BTreeMap<_, _> = audits
            .filter(|entry| entry.decided == Decided::Executed)
            .filter_map(|entry| Some((entry.request?, entry.index.to_wire())))
            .filter(|(request, _)| request.kind == EntryKind::Write && request.id.session != 0)
            .map(|(request, index)| ((request.id.session, request.id.number), index))
            .collect();
        for client in &self.clients {
            let mut last: Option<Submitted> = None;
            for mut one in client.ordered.iter().flat_map(BTreeMap::values).copied() {
                if let Some(&index) = executed.get(&(one.session, one.number)) {
                    self.checks.coverage.add("ordered_without_reply", (one.index == 0).into());
                    one.index = index;
                }
                if one.index == 0 {
                    continue;
                }
                self.checks.coverage.note("ordered_requests");
                let earlier = last.replace(one).filter(|last| last.process == one.process);
                if let Some(earlier) = earlier.filter(|earlier| earlier.index >= one.index) {
                    let text = format!("{one:?} was submitted after {earlier:?}");
                    return Err(Violation::new("HC22", text));
                }
            }
        }
        Ok(())
    }
}
