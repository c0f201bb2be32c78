//! An operator who upgrades the service during the faults (design HC23a), and the end of a run.

use core::time::Duration;

use hovercraft::replica::Standing;
use r2p2::service::events::MachineInfo as _;

use super::Services;
use crate::checks::{Found, holds};
use crate::client::SimClient;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::random::micros;
use crate::run::{LIVENESS, members_agree};
use crate::steps::ms;
use crate::stops::has_quorum;
use crate::workload::Workload as _;

/// The time that a cluster without faults may take for anything.
const PATIENCE: Duration = Duration::from_secs(20);

/// The longest delay of a timer in a fast cluster without faults. A packet takes 10 us, and an application up to 20 us
/// per turn.
const LATE_MAX_US: u64 = 300;

fn version(node: &Node<Services>) -> u16 {
    node.application.machine_status().map_or(0, |status| status.version)
}

impl Cluster<Services> {
    /// One turn: it may replace a program, raise the version, and let a client leave.
    pub(super) fn operate(&mut self) -> Found {
        let Services { random, releases, old, new, finishes, .. } = &mut self.workload;
        let place = usize::try_from(random.below(self.nodes.len() as u64)).expect("few nodes");
        let (node, is_old) = (self.nodes[place].id.number(), releases[place] < *new);
        // An old program cannot read a newer disk. Without a disk, the cluster must keep it out.
        let goes_back = old < new && self.knobs.disk.is_none() && !self.is_calm && random.chance(3);
        // After the faults, voters run undisturbed until the cluster has shown that it serves.
        let is_voter =
            self.nodes[place].alive && self.nodes[place].replica.standing() == Standing::Voter;
        let is_due = if self.is_calm { *finishes || !is_voter } else { random.chance(40) };
        let replaces = goes_back || (is_old && is_due);
        let release = if goes_back { *old } else { *new };
        let client = usize::try_from(random.below(self.clients.len() as u64)).expect("few clients");
        if random.chance(4) && !self.is_calm && self.clients[client].is_idle() {
            self.clients[client].close(self.now, &mut self.network);
            self.checks.coverage.note("sessions_closed_by_client");
        }
        // The voters may be waiting for this node before they stop, and the cluster keeps its old program out.
        let cores = self.nodes.iter().filter(|it| it.alive).filter_map(|it| it.replica.core());
        let (life, mut configurations) =
            (self.node(node).life(), cores.flat_map(|it| it.configurations()));
        let is_kept_out =
            self.is_calm && self.node(node).alive && !configurations.any(|it| it.names(life));
        if replaces && (is_kept_out || self.may_crash(node)) {
            self.stops.forget_asked(node);
            self.crash(node);
            self.workload.releases[place] = release;
            self.restart(node);
            self.checks.coverage.note("programs_replaced");
        } else if !self.node(node).alive {
            self.workload.releases[place] =
                if replaces { release } else { self.workload.releases[place] };
            if self.is_calm && self.leader().is_some() && has_quorum(self, |_| true) {
                self.restart(node);
            }
        }
        self.raise_version()
    }

    /// Asks the leader for a higher version. It must refuse while a member's program lacks that.
    fn raise_version(&mut self) -> Found {
        let Some(leader) = self.leader() else { return Ok(()) };
        let (own, node) = (self.own_time(leader), &mut self.nodes[usize::from(leader - 1)]);
        let Services { random, new, proposed, simulation, .. } = &mut self.workload;
        if version(node) >= *new
            || node.paused_until > self.now
            || !(self.is_calm || random.chance(30))
        {
            return Ok(());
        }
        // An entry for a lower version than one in flight would give that version the wrong settings.
        let wanted = random.one_of(&[version(node) + 1, *new]).max(*proposed);
        let has_settings = !simulation.settings.is_empty() || !simulation.later_settings.is_empty();
        let settings = has_settings.then(|| simulation.settings_of(wanted));
        node.touched = true;
        if node.replica.configure_service(own, wanted, settings).is_err() {
            self.checks.coverage.note("service_upgrades_refused");
            return Ok(());
        }
        if has_settings {
            *proposed = wanted;
        }
        self.checks.coverage.note("service_upgrades");
        let members = self.node(leader).replica.core().expect("it leads").configuration();
        let lacks_it = |node: &&Node<Services>| {
            members.names(node.life())
                && !node.application.service().support().versions.contains(&wanted)
        };
        let old = self.nodes.iter().find(lacks_it).map(Node::life);
        holds("HC23a", old.is_none(), || {
            format!("version {wanted} was appended, and {old:?} lacks it")
        })
    }

    /// Gives a node a program with the versions up to this one, from its next start on.
    pub fn install_release(&mut self, node: u8, version: u16) {
        self.workload.releases[usize::from(node - 1)] = version;
        self.workload.new = self.workload.new.max(version);
    }

    /// Asks the leader for this version. Returns whether it has appended the change.
    pub fn propose_version(&mut self, version: u16) -> bool {
        let Some(leader) = self.leader() else { return false };
        let (now, node) = (self.own_time(leader), &mut self.nodes[usize::from(leader - 1)]);
        node.touched = true;
        node.replica.configure_service(now, version, None).is_ok()
    }

    /// Sets a node's wall clock, in microseconds since 1970.
    pub fn set_wall_clock(&mut self, node: u8, date_us: u64) {
        let now = self.own_time(node);
        self.nodes[usize::from(node - 1)].replica.set_wall_clock(now, date_us);
    }

    /// The version in force on a node.
    #[must_use]
    pub fn service_version(&self, node: u8) -> u16 {
        version(self.node(node))
    }

    fn wait_in_calm(&mut self, what: &str, mut is_done: impl FnMut(&Self) -> bool) -> Found {
        let end = self.now + PATIENCE;
        while !is_done(self) {
            if self.now > end {
                return Err(self.stuck(PATIENCE, &format!("no {what}")));
            }
            self.run_for(ms(20))?;
        }
        Ok(())
    }

    /// The cluster must reach the new version, unless an old program cannot be stopped without losing the state.
    pub(super) fn finish_upgrade(&mut self) -> Found {
        self.workload.finishes = true;
        self.wait_in_calm("upgrade", |cluster| {
            let new = &cluster.workload.new;
            let mut old = cluster
                .nodes
                .iter()
                .filter(|it| it.application.service().release < *new)
                .peekable();
            let is_done = match old.peek() {
                Some(_) => old.all(|it| it.alive && !cluster.may_crash(it.id.number())),
                None => cluster.leader().is_some_and(|it| version(cluster.node(it)) == *new),
            };
            is_done && cluster.nodes.iter().all(|it| it.alive) && members_agree(cluster)
        })
    }

    /// Sends some more requests. Then all timers must fire in time, all sessions must end, and the log must stop.
    pub(super) fn finish_timers(&mut self) -> Found {
        if self.workload.ledger.model.is_at_rest().is_none() {
            return Ok(());
        }
        // A stalled packet would delay a timer until the leader sends it again.
        for kernel in self.nodes.iter_mut().filter_map(|it| it.replica.kernel.as_mut()) {
            kernel.has_faults = false;
        }
        // The leader throttles its log for a while after a node has caught up (HC21c).
        self.run_for(ms(500))?;
        let last_us = self.leader().map_or(0, |leader| self.status(leader).log_time_us);
        self.workload.ledger.latest.0 = last_us;
        // A tick would queue behind the rest of a burst.
        self.clients.iter_mut().for_each(|client| client.hurry(self.now, 0));
        for stopping in [false, true] {
            self.clients.iter_mut().for_each(|client| client.stopping = stopping);
            self.run_for(ms(40))?;
        }
        self.wait_in_calm("end of all timers and sessions", |cluster| {
            cluster.clients.iter().all(SimClient::is_idle)
                && cluster.workload.ledger.model.is_at_rest() == Some(true)
        })?;
        // A late packet may still cause an entry. Ticks would come once per window.
        let (mut last, quiet) = (None, 2 * self.knobs.limits.plain_window);
        let mut since = self.now;
        let idle = self.wait_in_calm("idle log", |cluster| {
            let now = cluster.leader().map(|leader| cluster.status(leader).last);
            if core::mem::replace(&mut last, now) != now {
                since = cluster.now;
            }
            cluster.now > since + quiet
        });
        holds("HC23c", idle.as_ref().err().is_none_or(|it| it.rule != LIVENESS), || {
            "an idle cluster appends entries".to_owned()
        })?;
        idle?;
        let (knobs, late_us) = (&self.knobs, self.workload.ledger.latest.1);
        // A follower waits before it fetches a body that a client has sent to one node only.
        let is_fast = knobs.clients.iter().all(|it| !it.at_nodes)
            && knobs.disk.is_none()
            && !knobs.switch
            && knobs.application_delays.iter().all(|it| micros(*it) <= 20);
        holds(LIVENESS, !is_fast || late_us <= LATE_MAX_US, || {
            format!("a timer is {late_us} us late")
        })
    }

    /// The observer and every listener must reach the last call. The observer must then report no problem.
    pub(super) fn finish_delivery(&mut self) -> Found {
        Services::expect_delivery(self);
        self.wait_in_calm("complete delivery", Services::is_delivered)?;
        self.wait_in_calm("ready observer", |cluster| {
            cluster.workload.observer.as_ref().is_some_and(|it| it.is_ready())
        })?;
        let cluster = self.leader().map_or(0, |leader| self.status(leader).cluster_id);
        let Services { observer, ledger, origin, .. } = &mut self.workload;
        observer.iter().for_each(|it| ledger.sample_state(None, &it.node.application));
        for listen in origin.iter().flat_map(|(_, cursors)| cursors) {
            super::listeners::is_refused(listen, cluster)?;
            self.checks.coverage.note("restores_refused_cursors");
        }
        Ok(())
    }
}
