//! Birth and lives: which cluster this node belongs to, and whether its present life is a member (design HC11).

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Seq};
use raft_core::raft::Start;

use crate::birth::{self, Birth, Output, Standing};
use crate::entry::Request;
use crate::replica::{Arrival, Core, Mode, Replica, Settings, Stage, is_leader};
use crate::wire::{self, GroupConfig, Head, PACKET_MAX, Report, ReportHead, Way};

/// A node without memory begins to ask who the others are.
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

/// The core of a node that is in no cluster.
pub(in crate::replica) fn no_member(settings: &Settings, now: Instant) -> Core {
    let me = Member { id: settings.me, incarnation: settings.incarnation };
    let data = GroupConfig { addresses: Vec::new(), ..settings.group.clone() };
    Core::outside(me, settings.raft.clone(), data, now)
}

/// A configuration before any that the log has.
fn initial_configuration(voters: Vec<Member>, data: GroupConfig) -> Configuration<GroupConfig> {
    let (outgoing, learners) = (Vec::new(), Vec::new());
    Configuration { epoch: LogIndex::ZERO, voters, outgoing, learners, data }
}

impl Replica {
    pub(in crate::replica) fn me(&self) -> Member {
        Member { id: self.settings.me, incarnation: self.settings.incarnation }
    }

    /// Whether requests have a place here: in a cluster, or alone.
    pub(in crate::replica) fn takes_requests(&self) -> bool {
        self.membership.stage != Stage::Joining
    }

    /// Whether the cluster that lives does not know this life (HC11b).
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

    /// A cluster lives, and its member stands elsewhere than this node's file says: it is asked, so that nobody is born beside a cluster
    /// because of an old file (HC11c).
    pub(in crate::replica) fn ask_unlisted_member(
        &mut self,
        now: Instant,
        head: &Head,
        at: SocketAddr,
    ) {
        // A switch answers no question.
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

    /// Somebody asks who this node is: from memory when it has one, else as the birth says.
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
        // A question that another member passed on says nothing of the asker's place.
        let of_member = configuration.data.addresses.iter().any(|one| one.data == arrival.from);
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
        let head = Head { state_hash: self.membership.bootstrap.origin(), ..self.head(now) };
        let mut packet = [0; PACKET_MAX];
        let lives = [head.sender];
        let about =
            ReportHead { nonce, memory: answer.memory, raft: self.settings.mode == Mode::Raft };
        let report = self.encoder.report(&mut packet, &head, about, &lives, carried);
        self.outbox.to_nodes(NodeSet::only(from.id), &packet[..report], Seq::ZERO);
        self.on_applicant(now, from, arrival.from);
        self.pass_question_on(from, arrival);
    }

    /// The file of a fresh life may be older than whoever leads: its question goes on to the leader, once, as it came.
    fn pass_question_on(&mut self, asker: Member, arrival: &Arrival<'_>) {
        let core = &self.core;
        if is_leader(core) {
            return;
        }
        let configuration = core.configuration();
        let mut addresses = configuration.data.addresses.iter();
        let passed_on = addresses.any(|one| one.data == arrival.from && one.id != asker.id);
        let leader = core.leader().filter(|_| !configuration.names(asker) && !passed_on);
        if let Some(leader) = leader {
            self.outbox.to_nodes(NodeSet::only(leader), arrival.bytes, Seq::ZERO);
            self.counters.questions_passed_on += 1;
        }
    }

    pub(in crate::replica) fn on_report(&mut self, now: Instant, head: &Head, report: &Report<'_>) {
        if report.disk != self.storage.is_on_disk() {
            self.membership.other_durability = Some(head.sender.id);
            return self.counters.other_mode += 1; // HC11d
        }
        // Its requests would take another way: no cluster, no place in one, with a node of another mode.
        if report.head.raft != (self.settings.mode == Mode::Raft) {
            self.membership.other_mode = Some(head.sender.id);
            return self.counters.other_mode += 1;
        }
        if self.membership.stage == Stage::Member {
            // Without memory of any cluster: HC11b.
            if report.head.memory
                || !self.membership.roster.answers(now, head.sender, report.head.nonce)
            {
                self.counters.stale_reports += 1;
            }
            return;
        }
        // Whose configuration cannot be read is heard as a node with memory, and adopted once it wraps the key anew.
        let sealed = report.configuration.is_some_and(|bytes| self.is_sealed(head, bytes));
        let configuration = report.configuration.filter(|_| !sealed);
        self.membership.bootstrap.on_report(now, head, &Report { configuration, ..*report });
        self.drain_bootstrap(now, None);
    }

    /// `asked_from`: where the question at hand came from.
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
                    // The file may list a leader where it is no more, or not at all.
                    match asked_from.filter(|&from| self.address_of(to) != Some(from)) {
                        Some(asker) => self.outbox.to_client(asker, &[&packet[..len]]),
                        None => self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO),
                    }
                }
                Output::Born { cluster_id, members } => {
                    self.counters.births += 1;
                    // HC14: who is not born yet has to read it in a report.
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

    /// The cluster is known and names this life: Raft begins, with an empty log.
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
        self.core = Core::new(me, config, birth, start, seed, now);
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

    /// HC7a: a leader whose log has no configuration appends one from its file.
    pub(in crate::replica) fn propose_configuration(&mut self, now: Instant) {
        let (wrapped_hash_key, limits) = (self.wrapped_hash_key(), self.first_limits());
        let core = &mut self.core;
        let birth = core.configuration();
        let configuration = Configuration {
            data: GroupConfig { wrapped_hash_key, limits, ..self.settings.group.clone() },
            ..birth.clone()
        };
        let appended = core.propose_configuration(now, configuration);
        debug_assert!(appended.is_ok(), "the first configuration: {appended:?}");
    }

    /// A node that runs another mode than this one: neither takes the other into a cluster.
    #[must_use]
    pub fn other_mode(&self) -> Option<NodeId> {
        self.membership.other_mode
    }

    /// A node that keeps its log elsewhere than this one, in memory or on disk: neither takes the other into a cluster (HC11d).
    #[must_use]
    pub fn other_durability(&self) -> Option<NodeId> {
        self.membership.other_durability
    }

    /// Who would begin a cluster with another state than this node, and the hash of that; 0 = an empty one.
    #[must_use]
    pub fn other_origin(&self) -> Option<(NodeId, u64)> {
        self.membership.bootstrap.other_origin().filter(|_| self.membership.stage != Stage::Member)
    }

    /// Hash of the state with which this node's cluster begins, or began; 0 = an empty one.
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
