//! Gathers from the simulated nodes what the engine gathers over HTTP. `hovercraft-health` judges it.

use core::net::SocketAddr;
use core::ops::ControlFlow;
use core::time::Duration;

use hovercraft::disk::Room;
use hovercraft::replica::Mode;
use hovercraft::wire::MemberAddress;
use hovercraft_health::diagnosis::{Health, ServiceHealth, diagnose};
use hovercraft_health::facts::{ClusterFile, Facts, Failure, FailureKind, MemberFacts};
use hovercraft_health::noticed::{DiskReport, Noticed};
use hovercraft_health::of_replica::{self, ProgressQuery};
use hovercraft_health::probe::Probe;
use hovercraft_health::progress::ProgressReport;
use hovercraft_health::readiness::{STUCK_AFTER, Vitals};
use hovercraft_health::report::{Members, NodeStatus};
use hovercraft_health::survey::Views;

use crate::checks::{Found, Violation};
use crate::cluster::{Cluster, address, group};
use crate::lasting::TIMEOUT;
use crate::node::Node;
use crate::workload::Workload;

fn admin(node: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 1, node], 9_000))
}

/// The diagnosis for a service without checks of its own.
pub(super) fn health_of(facts: &Facts) -> Health {
    diagnose(facts, |_, _| ServiceHealth::default())
}

impl<W: Workload> Cluster<W> {
    /// Does what `hovercraft-ctl health` does. Its probe takes some time.
    ///
    /// # Errors
    ///
    /// The first thing that a check finds wrong meanwhile.
    #[doc(hidden)]
    pub fn health(&mut self) -> Result<Health, Violation> {
        Ok(health_of(&self.facts_with_probe()?))
    }

    /// What a node's `/readyz` rests on.
    pub(crate) fn vitals(&self, id: u8) -> Vitals {
        let node = self.node(id);
        let mut vitals = Vitals::default();
        vitals.gauges = node.replica.gauges();
        vitals.stall = self.progress_of(id).stall;
        if node.application_paused_until > self.now {
            vitals.application_turn_age = self.now.saturating_sub(node.application_ran_at);
        }
        vitals.in_system_max = self.knobs.room.in_system_max as u64;
        vitals.has_disk = node.disk.is_some();
        vitals.is_disk_full = node.disk.as_ref().is_some_and(|disk| disk.room() != Room::Writes);
        vitals.has_log_conflict = node.replica.suspicions(self.own_time(id)).conflict.is_some();
        vitals
    }

    /// Connects to a node's admin port.
    fn connect(&self, node: u8) -> Result<(), Failure> {
        let has_tcp = self.lasting.as_ref().is_none_or(|it| !it.without_tcp.contains(&node));
        let is_reached = self.is_running(node) && has_tcp;
        is_reached.then_some(()).ok_or_else(|| Failure::new(FailureKind::Silent, "no answer"))
    }

    fn ids(&self) -> impl Iterator<Item = u8> {
        self.nodes.iter().map(|node| node.id.number())
    }

    fn node_at(&self, at: SocketAddr) -> u8 {
        self.ids().find(|&id| admin(id) == at).expect("each admin address belongs to a node")
    }

    /// Each node's response to `GET /members`.
    pub(super) fn views(&self) -> Views<Failure> {
        let view = |id| -> Result<Members, Failure> {
            self.connect(id)?;
            let replica = &self.node(id).replica;
            let (members, wish) = replica.members();
            let is_committed = replica.is_configuration_committed();
            Ok(of_replica::members(&replica.status(), &members, wish.as_ref(), is_committed))
        };
        Views::new(self.ids().map(|id| (admin(id), view(id))).collect())
    }

    /// The members' own reports. The file lists the spares too.
    pub(super) fn facts(&self) -> Facts {
        let listed = |node: &Node<W>| {
            let id = node.id.number();
            MemberAddress { id: node.id, data: address(id), admin: admin(id) }
        };
        let mut file = ClusterFile::default();
        file.members = self.nodes.iter().map(listed).collect();
        file.is_on_disk = self.knobs.disk.is_some();
        file.sessions_max = self.knobs.limits.sessions_max;
        file.election_max = TIMEOUT;
        Facts::new(file, self.views(), self.ids().map(|id| self.member_facts(id)).collect())
    }

    fn member_facts(&self, id: u8) -> MemberFacts {
        if let Err(failure) = self.connect(id) {
            return MemberFacts::silent(id, admin(id), failure);
        }
        let mut member = MemberFacts::new(id, admin(id), self.status_response(id));
        member.faults = self.vitals(id).faults().collect();
        member.noticed = Some(self.noticed_response(id));
        member
    }

    fn status_response(&self, id: u8) -> Result<NodeStatus, Failure> {
        let node = self.node(id);
        if node.application_paused_until > self.now + STUCK_AFTER {
            return Err(Failure::new(FailureKind::Unavailable, "the application does not reply"));
        }
        let gauges = node.replica.gauges();
        let mut status = of_replica::status(&node.replica.status(), node.replica.rules());
        status.multicast = (self.knobs.mode == Mode::Hovercraft).then(group);
        status.deaf = gauges.deaf != 0;
        status.narrow = gauges.narrow != 0;
        let totals = node.replica.totals().filter(|&(_, total)| total > 0);
        status.counters.replica = totals.map(|(name, total)| (name.to_owned(), total)).collect();
        Ok(status)
    }

    fn noticed_response(&self, id: u8) -> Noticed {
        let Node { replica, disk, .. } = self.node(id);
        let suspicions = replica.suspicions(self.own_time(id));
        let mut noticed = of_replica::noticed(replica.limits(), replica.log_end(), &suspicions);
        noticed.disk = disk.as_ref().map(|disk| {
            let mut report = DiskReport::default();
            report.full = disk.room() as u8;
            // A simulated disk has either no free space, or enough for anything.
            report.free_bytes = disk.is_full().then_some(0);
            report.wanted_bytes = 1;
            report
        });
        noticed
    }

    /// The members' own reports, and then a probe.
    pub(super) fn facts_with_probe(&mut self) -> Result<Facts, Violation> {
        let (mut facts, began) = (self.facts(), self.now);
        let Some(mut probe) = Probe::new(&facts, TIMEOUT) else { return Ok(facts) };
        loop {
            let response = self.ask_for_probe(self.node_at(probe.leader()), probe.through());
            self.step_nodes()?;
            let is_running = |at| self.connect(self.node_at(at)).is_ok();
            match probe.on_response(self.now.saturating_sub(began), response, is_running) {
                ControlFlow::Continue(pause) => self.wait(pause)?,
                ControlFlow::Break(measurement) => {
                    facts.probe = Some(measurement);
                    return Ok(facts);
                }
            }
        }
    }

    fn ask_for_probe(&mut self, id: u8, through: Option<u64>) -> Result<ProgressReport, Failure> {
        self.connect(id)?;
        let (own, node) = (self.own_time(id), self.node_mut(id));
        node.touched = true;
        Ok(of_replica::answer_progress(&mut node.replica, own, ProgressQuery::new(through, true)))
    }

    /// Lets time pass for a tool.
    pub(super) fn wait(&mut self, time: Duration) -> Found {
        if self.lasting.is_some() { self.run_watched(time) } else { self.run_for(time) }
    }
}
