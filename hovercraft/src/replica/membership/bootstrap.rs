//! Cluster discovery: a node bootstraps a new cluster, or joins an existing one as a new incarnation (design HC11).
//!
//! A follower forwards a joining node's query, because the leader may be missing from that node's configuration file.
//! If a joining node hears from a member that its file does not lead to, it queries that member too. This prevents a
//! second cluster from bootstrapping beside the first.

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Seq};
use raft_core::raft::Start;

use super::releases::FirstUpgrade;
use crate::birth::{self, Birth, Output, Standing};
use crate::entry::{ENTRY_LEN, Request};
use crate::replica::{Arrival, Core, Mode, Replica, Settings, Stage, is_leader};
use crate::wire::{self, GroupConfig, Head, PACKET_MAX, Report, ReportHead, Way};

/// Starts cluster discovery for a node without state.
pub(super) fn undiscovered(settings: &Settings, now: Instant) -> Birth {
    let mut members = NodeSet::EMPTY;
    for address in &settings.group.addresses {
        members.insert(address.id);
    }
    let settings = birth::Settings {
        me: Member { id: settings.me, incarnation: settings.incarnation },
        members,
        election_timeout_max: settings.election_timeout_max,
        seed: settings.seed,
    };
    Birth::new(settings, now)
}

/// The placeholder core of a node that is in no cluster.
pub(in crate::replica) fn no_member(settings: &Settings, now: Instant) -> Core {
    let me = Member { id: settings.me, incarnation: settings.incarnation };
    let data = GroupConfig { addresses: Vec::new(), ..settings.group.clone() };
    Core::outside(me, settings.raft.clone(), data, now)
}

/// The configuration that precedes the log.
fn initial_configuration(voters: Vec<Member>, data: GroupConfig) -> Configuration<GroupConfig> {
    let (outgoing, learners) = (Vec::new(), Vec::new());
    Configuration { epoch: LogIndex::ZERO, voters, outgoing, learners, data }
}

impl Replica {
    pub(in crate::replica) fn me(&self) -> Member {
        Member { id: self.settings.me, incarnation: self.settings.incarnation }
    }

    /// Whether this node accepts requests: it is in a cluster, or runs unreplicated.
    pub(in crate::replica) fn takes_requests(&self) -> bool {
        self.membership.stage != Stage::Joining
    }

    /// Whether a cluster exists that does not know this incarnation yet (HC11b).
    pub(in crate::replica) fn is_silent(&self) -> bool {
        matches!(self.membership.bootstrap.standing(), Standing::Silent { .. })
    }

    pub(super) fn bootstrap_deadline(&self) -> Option<Instant> {
        let is_member = matches!(self.membership.bootstrap.standing(), Standing::Member { .. });
        (!is_member && self.settings.mode != Mode::Unreplicated)
            .then(|| self.membership.bootstrap.deadline())
    }

    pub(in crate::replica) fn tick_bootstrap(&mut self, now: Instant) {
        if self.membership.bootstrap.deadline() <= now {
            self.membership.bootstrap.tick(now);
            self.drain_bootstrap(now, None);
        }
    }

    /// Queries a cluster member whose address is not in this node's configuration file. This keeps an outdated file
    /// from bootstrapping a second cluster (HC11c).
    pub(in crate::replica) fn ask_unlisted_member(
        &mut self,
        now: Instant,
        head: &Head,
        at: SocketAddr,
    ) {
        // A switch does not answer discovery queries.
        let speaks = head.way == Way::Direct && head.sender != Member::default();
        if self.membership.stage != Stage::Joining
            || !speaks
            || self.address_of(head.sender.id) == Some(at)
        {
            return;
        }
        if let Some(nonce) = self.membership.bootstrap.ask_stranger(now) {
            let mut packet = [0; PACKET_MAX];
            let len = self.encoder.question(&mut packet, &self.head(now), nonce);
            self.outbox.to_client(at, &[&packet[..len]]);
        }
    }

    /// Answers a discovery query. A member answers from its configuration, any other node from its discovery state.
    pub(in crate::replica) fn on_question(
        &mut self,
        now: Instant,
        head: &Head,
        nonce: u64,
        arrival: &Arrival<'_>,
    ) {
        let from = head.sender;
        self.membership.senders.protocols.hear(head);
        self.counters.questions += 1;
        if self.membership.stage != Stage::Member {
            self.membership.bootstrap.on_question(from.id, nonce);
            return self.drain_bootstrap(now, Some(arrival.from));
        }
        let core = &self.core;
        let configuration = core.committed_configuration();
        // A query that another member forwarded does not show the address of its author.
        let of_member =
            configuration.data.addresses.iter().any(|one| self.is_at(one, arrival.from));
        if !configuration.names(from) && !of_member {
            self.membership.senders.applicant = Some((from.id, arrival.from));
        }
        let answer = birth::answer(configuration, from);
        self.membership.configuration_bytes.clear();
        if answer.configuration {
            wire::configuration::encode(configuration, &mut self.membership.configuration_bytes)
                .expect("a configuration in force was checked");
        }
        let carried = answer.configuration.then_some(&self.membership.configuration_bytes[..]);
        let own = Head { state_hash: self.membership.bootstrap.origin(), ..self.head(now) };
        let mut packet = [0; PACKET_MAX];
        let lives = [own.sender];
        let about =
            ReportHead { nonce, memory: answer.memory, raft: self.settings.mode == Mode::Raft };
        let report = self.encoder.report(&mut packet, &own, about, &lives, carried);
        self.outbox.to_nodes(NodeSet::only(from.id), &packet[..report], Seq::ZERO);
        self.on_applicant(now, from, arrival.from);
        self.pass_question_on(head, nonce, arrival);
    }

    /// Forwards a query to the leader, once and unchanged. The file of a restarted node may not list the leader.
    fn pass_question_on(&mut self, head: &Head, nonce: u64, arrival: &Arrival<'_>) {
        let (core, asker) = (&self.core, head.sender);
        if is_leader(core) {
            return;
        }
        let configuration = core.configuration();
        let mut addresses = configuration.data.addresses.iter();
        let passed_on = addresses.any(|one| self.is_at(one, arrival.from) && one.id != asker.id);
        let leader = core.leader().filter(|_| !configuration.names(asker) && !passed_on);
        if let Some(leader) = leader {
            // The packet that arrived may have been opened, and so lost its MAC.
            let mut packet = [0; PACKET_MAX];
            let len = self.encoder.question(&mut packet, head, nonce);
            self.outbox.to_nodes(NodeSet::only(leader), &packet[..len], Seq::ZERO);
            self.counters.questions_passed_on += 1;
        }
    }

    pub(in crate::replica) fn on_report(&mut self, now: Instant, head: &Head, report: &Report<'_>) {
        if report.disk != self.storage.is_on_disk() {
            self.membership.other_durability = Some(head.sender.id);
            return self.counters.other_mode += 1; // HC11d
        }
        // Nodes of different modes receive requests differently, so they never form one cluster.
        if report.head.raft != (self.settings.mode == Mode::Raft) {
            self.membership.other_mode = Some(head.sender.id);
            return self.counters.other_mode += 1;
        }
        if self.membership.stage == Stage::Member {
            // Only a node without state from any cluster can join (HC11b).
            if report.head.memory
                || !self.membership.roster.answers(now, head.sender, report.head.nonce)
            {
                self.counters.stale_reports += 1;
            }
            return;
        }
        // A report whose hash key cannot be unwrapped still shows that a cluster exists. Its configuration is adopted
        // after the key is rewrapped.
        let sealed = report.configuration.is_some_and(|bytes| self.is_sealed(head, bytes));
        let configuration = report.configuration.filter(|_| !sealed);
        self.membership.bootstrap.on_report(now, head, &Report { configuration, ..*report });
        self.drain_bootstrap(now, None);
        self.follow_other_origin();
    }

    /// Performs the outputs of cluster discovery. `asked_from` is the source address of the current query.
    fn drain_bootstrap(&mut self, now: Instant, asked_from: Option<SocketAddr>) {
        let mut packet = [0; PACKET_MAX];
        while let Some(output) = self.membership.bootstrap.poll_output() {
            let head = self.head(now);
            match output {
                Output::Question { to, nonce } => {
                    let len = self.encoder.question(&mut packet, &head, nonce);
                    self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO);
                }
                Output::Report { to, nonce, lives } => {
                    let head = Head { state_hash: self.membership.bootstrap.origin(), ..head };
                    let raft = self.settings.mode == Mode::Raft;
                    let about = ReportHead { nonce, memory: false, raft };
                    let len = self.encoder.report(&mut packet, &head, about, &lives, None);
                    // The configuration file may have an old address for the leader, or none.
                    match asked_from.filter(|&from| self.address_of(to) != Some(from)) {
                        Some(asker) => self.outbox.to_client(asker, &[&packet[..len]]),
                        None => self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO),
                    }
                }
                Output::Born { cluster_id, members } => {
                    self.counters.births += 1;
                    // HC14: nodes that have not bootstrapped yet must be able to read this configuration in a report.
                    let data =
                        GroupConfig { limits: self.first_limits(), ..self.settings.group.clone() };
                    let birth = initial_configuration(members.to_vec(), data);
                    self.begin(now, cluster_id, birth, Start::default());
                    self.write_membership();
                    self.begin_behind_origin(now);
                }
                Output::Adopted { cluster_id, configuration } => {
                    self.adopt(now, cluster_id, &configuration);
                }
                Output::Silent { .. } => {}
            }
        }
    }

    /// Starts Raft with an empty log, in a cluster that has this incarnation as a member.
    pub(in crate::replica) fn begin(
        &mut self,
        now: Instant,
        cluster_id: u64,
        birth: Configuration<GroupConfig>,
        start: Start<Request, GroupConfig>,
    ) {
        let me = Member { id: self.settings.me, incarnation: self.settings.incarnation };
        let (config, seed) = (self.settings.raft.clone(), self.settings.seed);
        self.membership.cluster_id = cluster_id;
        self.membership.is_founder = birth.is_voter(me);
        self.keys.derive_hash_key(&self.settings, cluster_id);
        self.follow_encryption();
        self.core = Core::new(me, config, birth, start, seed, now);
        self.core.set_volatile(!self.storage.is_on_disk());
        self.core.omit_commit_outputs();
        if !self.inlining.is_on() {
            self.core.set_command_len(ENTRY_LEN);
        }
        self.samples_at_ns = 0;
        self.membership.stage = Stage::Member;
    }

    fn adopt(&mut self, now: Instant, cluster_id: u64, configuration: &Configuration<GroupConfig>) {
        self.planted_at_adoption(configuration);
        let birth = initial_configuration(configuration.voters.clone(), configuration.data.clone());
        self.begin(now, cluster_id, birth, Start::default());
        self.write_membership();
        self.begin_behind_origin(now);
        if configuration.epoch == LogIndex::ZERO {
            return;
        }
        self.take_hash_key(&configuration.data.wrapped_hash_key);
        self.core.adopt(configuration.clone());
        self.write_membership();
    }

    /// Appends the first configuration, from this leader's file (HC7a).
    pub(in crate::replica) fn propose_configuration(&mut self, now: Instant) {
        let (wrapped_hash_key, limits) = (self.first_hash_key(), self.first_limits());
        let core = &mut self.core;
        let birth = core.configuration();
        let configuration = Configuration {
            data: GroupConfig { wrapped_hash_key, limits, ..self.settings.group.clone() },
            ..birth.clone()
        };
        let appended = core.propose_configuration(now, configuration);
        debug_assert!(appended.is_ok(), "the first configuration: {appended:?}");
        self.machine.bootstrap(self.core.term());
        if self.membership.first_upgrade != FirstUpgrade::Off {
            self.membership.first_upgrade = FirstUpgrade::Due(self.core.term());
        }
    }

    /// Makes this node only join a cluster, until [`Self::permit_bootstrap`] (HC11c). Call it before any other input.
    pub fn forbid_bootstrap(&mut self) {
        self.membership.bootstrap.permit(false);
    }

    /// Lets this node take part in a bootstrap. Returns false, and changes nothing, if it knows of a cluster.
    pub fn permit_bootstrap(&mut self) -> bool {
        let is_alone = self.settings.mode == Mode::Unreplicated;
        if is_alone || self.membership.bootstrap.standing() != Standing::Asking {
            return false;
        }
        self.membership.bootstrap.permit(true);
        true
    }

    /// A node that runs in another mode. The two nodes never form a cluster.
    #[must_use]
    pub fn other_mode(&self) -> Option<NodeId> {
        self.membership.other_mode
    }

    /// A node with another durability (memory or disk). The two nodes never form a cluster (HC11d).
    #[must_use]
    pub fn other_durability(&self) -> Option<NodeId> {
        self.membership.other_durability
    }

    /// A node that would bootstrap from another initial state, and the hash of that state. The hash of an empty state
    /// is 0.
    #[must_use]
    pub fn other_origin(&self) -> Option<(NodeId, u64)> {
        self.membership.bootstrap.other_origin().filter(|_| self.membership.stage != Stage::Member)
    }

    /// The hash of the cluster's initial state, or 0 for an empty state.
    #[must_use]
    pub fn origin(&self) -> u64 {
        self.membership.bootstrap.origin()
    }

    /// Whether this incarnation was one of the cluster's first members.
    #[must_use]
    pub fn is_founder(&self) -> bool {
        self.membership.is_founder
    }
}

#[cfg(test)]
mod tests;
