//! Cluster bootstrap and discovery: how a node without state finds its cluster (design HC11b, c).
//!
//! A node without state queries every member in its configuration file, and reports the list of incarnations that it
//! has learned. There are three outcomes:
//!
//! - It *bootstraps* a new cluster, if all members report the same list.
//! - It *adopts* an existing cluster whose configuration includes this incarnation.
//! - It stays *silent*, if that configuration has another incarnation of its ID.
//!
//! Pass input to [`Birth::tick`], [`Birth::on_question`] and [`Birth::on_report`], and drain [`Birth::poll_output`].
//! Discovery ends with [`Output::Born`] or [`Output::Adopted`]. After that, [`answer`] replies to queries from the
//! node's state.
//!
//! Invariants:
//! - B1. A report counts only with the nonce of a query that this node sent within the last
//!   [`Settings::election_timeout_max`].
//! - B2. The incarnations in the list never become older, so none is reported after a later one.
//! - B3. A node bootstraps only with the list that it currently reports, after every member has reported the same list
//!   to it, and no sooner than three maximum election timeouts after its first query. For the same time after hearing
//!   from a node whose cluster has its ID, it takes part in no bootstrap, its own or another node's.
//! - B4. An incarnation adopts at most one cluster, and reports no list afterwards.
//! - B5. The members of a bootstrap start from the same state. Each report carries the state's hash, and a different
//!   hash is no agreement. The hash is part of the cluster ID. It changes only when a node gives up renumbering, so
//!   like the list it never returns to an earlier value.
//! - B6. A node that awaits permission reports only itself, so no cluster bootstraps with it. It can still adopt one.
//!
//! B2 to B4 make bootstraps mutually exclusive. Suppose that incarnation a bootstraps with list A, incarnation b with
//! list B, b is in A, and a is in B. Then b reported A before it adopted B, so no entry of A is newer than that of B.
//! Likewise a reported B before it adopted A, so A = B.
//!
//! Reports count for one timeout, but a bootstrap waits for three. This keeps a node from bootstrapping with members
//! that have meanwhile learned of an older cluster from replies in flight.

use core::hash::Hasher;
use std::collections::VecDeque;

use planted::Plant;
use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, NodeSet};
use siphasher::sip::SipHasher24;

use crate::members::VOTERS_MAX;
use crate::wire::{GroupConfig, Head, Report, configuration};

mod incarnations;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

pub use incarnations::LifeList;

use incarnations::Learned;

/// The identity and configured members of a node that starts without state.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node's ID and incarnation. An incarnation is never zero.
    pub me: Member,
    /// The members in the configuration file, including this node.
    pub members: NodeSet,
    /// The maximum election timeout of any member.
    pub election_timeout_max: Instant,
    /// The seed for nonces. It must be random and differ between incarnations.
    pub seed: u64,
}

/// What to do next, in order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Output {
    /// Query a node for its incarnation.
    Question {
        /// The member to query.
        to: NodeId,
        /// To be repeated in the report.
        nonce: u64,
    },
    /// Reply to a query with a stateless report, under cluster ID 0.
    Report {
        /// The node that sent the query.
        to: NodeId,
        /// The question's.
        nonce: u64,
        /// What this node reports now.
        lives: LifeList,
    },
    /// A new, empty cluster was bootstrapped. Log this prominently, because any earlier data is lost.
    Born {
        /// Its id.
        cluster_id: u64,
        /// Its initial members, all of which are voters.
        members: LifeList,
    },
    /// This incarnation belongs to an existing cluster.
    Adopted {
        /// Its id.
        cluster_id: u64,
        /// A configuration of that cluster that includes this incarnation.
        configuration: Box<Configuration<GroupConfig>>,
    },
    /// A cluster has this node's ID but does not know this incarnation. The node neither votes nor acknowledges, and
    /// reports that.
    Silent {
        /// The cluster's id.
        cluster_id: u64,
    },
}

/// This node's discovery status.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Standing {
    /// It is querying the members.
    Asking,
    /// A cluster has its ID, but not its incarnation.
    Silent {
        /// That cluster.
        cluster_id: u64,
    },
    /// It belongs to a cluster.
    Member {
        /// That cluster.
        cluster_id: u64,
    },
}

/// The discovery state of a node that belongs to no cluster yet.
#[derive(Clone, Debug)]
pub struct Birth {
    settings: Settings,
    standing: Standing,
    /// The reported list. It has every member, with zero for unknown incarnations (B2).
    list: LifeList,
    /// For each place of the list, when the question was asked to which this member reported the list as it is now.
    agreed: [Option<Instant>; NodeId::MAX_NODES as usize],
    /// The questions that may still be answered, newest last (B1).
    questions: VecDeque<(u64, Instant)>,
    next_round: Instant,
    /// When a member that is not in the configuration file may next be queried.
    next_outsider: Instant,
    /// Since when no node with memory was heard.
    quiet_since: Instant,
    /// Hash of the cluster's initial state. 0 means an empty state (B5).
    origin: u64,
    /// A member with a different initial state, and that state's hash.
    other_origin: Option<(NodeId, u64)>,
    /// B6.
    is_permitted: bool,
    random: u64,
    older_lives: u64,
    outputs: VecDeque<Output>,
}

/// [`Birth`] as a model checker sees it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct BootstrapState {
    standing: Standing,
    list: Vec<Member>,
    origin: u64,
    /// For each member its place in the order of agreeing.
    agreed: Vec<Option<usize>>,
    asked: bool,
}

/// Questions within one election timeout.
const ROUNDS: u32 = 4;

/// Number of maximum election timeouts to wait before a bootstrap.
const WAIT: u32 = 3;

impl Birth {
    /// Starts discovery immediately.
    ///
    /// # Panics
    ///
    /// When the members do not include this node, or its incarnation is zero.
    #[must_use]
    pub fn new(settings: Settings, now: Instant) -> Self {
        let me = settings.me;
        assert!(settings.members.contains(me.id), "{} is not among the members", me.id);
        assert_ne!(me.incarnation, Incarnation::ZERO, "an incarnation is never zero");
        let mut list = LifeList::unknown(settings.members);
        list.learn(me);
        Self {
            standing: Standing::Asking,
            list,
            agreed: [None; NodeId::MAX_NODES as usize],
            questions: VecDeque::with_capacity(4 * ROUNDS as usize),
            next_round: now,
            next_outsider: now,
            quiet_since: now,
            origin: 0,
            other_origin: None,
            is_permitted: true,
            random: settings.seed,
            older_lives: 0,
            outputs: VecDeque::new(),
            settings,
        }
    }

    /// Sets the hash of the state from which to bootstrap, instead of an empty one. Call it before discovery ends.
    pub fn begin_with(&mut self, origin: u64) {
        (self.origin, self.other_origin) = (origin, None);
        self.agreed.fill(None);
    }

    /// Sets whether this node takes part in a bootstrap (B6). It does by default.
    pub fn permit(&mut self, is_permitted: bool) {
        self.is_permitted = is_permitted;
    }

    /// Records that an earlier run of this incarnation belonged to a cluster (HC11d). Call it before any other method.
    pub(crate) fn remember(&mut self, cluster_id: u64, origin: u64) {
        self.standing = Standing::Member { cluster_id };
        self.origin = origin;
    }

    /// Hash of the cluster's initial state. 0 means an empty state.
    #[must_use]
    pub fn origin(&self) -> u64 {
        self.origin
    }

    /// A member that reports a different initial state, and that state's hash. It prevents the bootstrap (B5).
    #[must_use]
    pub fn other_origin(&self) -> Option<(NodeId, u64)> {
        self.other_origin
    }

    /// Runs the timers that are due. Calling it early is harmless.
    pub fn tick(&mut self, now: Instant) {
        if matches!(self.standing, Standing::Member { .. }) {
            return;
        }
        if self.is_quiet(now) {
            self.standing = Standing::Asking;
        }
        if now >= self.next_round {
            self.ask_all(now);
        }
        self.try_bootstrap(now);
    }

    /// Handles a cluster member that is not in the configuration file. Returns the nonce for querying it, if a query is
    /// due.
    pub fn ask_stranger(&mut self, now: Instant) -> Option<u64> {
        if matches!(self.standing, Standing::Member { .. }) || now < self.next_outsider {
            return None;
        }
        self.next_outsider = now + self.settings.election_timeout_max / ROUNDS;
        Some(self.new_question(now))
    }

    /// Replies to a query. A silent node reports only itself, so that no node bootstraps with it.
    pub fn on_question(&mut self, from: NodeId, nonce: u64) {
        let lives = match self.standing {
            Standing::Asking if self.is_permitted => self.list,
            Standing::Asking | Standing::Silent { .. } => self.list.only(self.settings.me),
            Standing::Member { .. } => return,
        };
        self.outputs.push_back(Output::Report { to: from, nonce, lives });
    }

    /// Processes a report. `head` is the header of its packet.
    pub fn on_report(&mut self, now: Instant, head: &Head, report: &Report<'_>) {
        let Some(asked_at) = self.asked_at(now, report.head.nonce) else { return };
        if matches!(self.standing, Standing::Member { .. }) || head.sender.id == self.settings.me.id
        {
            return;
        }
        if report.head.memory {
            self.on_memory(now, head, report);
        } else if self.settings.members.contains(head.sender.id) {
            self.on_incarnation(asked_at, head, report);
            self.try_bootstrap(now);
        }
    }

    /// The next thing to do, oldest first.
    #[must_use]
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Self::tick`] next has something to do.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        match self.standing {
            Standing::Member { .. } => Instant::MAX,
            _ if self.is_unanimous(self.next_round) => {
                self.next_round.min(self.quiet_since + self.wait())
            }
            _ => self.next_round,
        }
    }

    /// This node's discovery status.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// What it reports now.
    #[must_use]
    pub fn list(&self) -> LifeList {
        self.list
    }

    /// Number of reports with an older incarnation than one reported before, which means that a wall clock went back.
    /// Such a node cannot bootstrap with this one.
    #[must_use]
    pub fn older_lives(&self) -> u64 {
        self.older_lives
    }

    /// The state for a model checker: the status, the reported list, and which members agreed in which order.
    pub(crate) fn protocol_state(&self) -> BootstrapState {
        let agreed = self.agreed.iter().map(|at| {
            at.map(|at| self.agreed.iter().flatten().filter(|other| **other < at).count())
        });
        BootstrapState {
            standing: self.standing,
            list: self.list.iter().collect(),
            origin: self.origin,
            agreed: agreed.collect(),
            asked: !self.questions.is_empty(),
        }
    }

    fn on_memory(&mut self, now: Instant, head: &Head, report: &Report<'_>) {
        self.quiet_since = now;
        if let Some(place) = self.list.place(head.sender.id) {
            self.agreed[place] = None;
        }
        let cluster_id = head.cluster_id;
        let decoded = report.configuration.map(configuration::decode);
        if let Some(Ok(configuration)) = decoded
            && admits(&configuration, head, self.settings.me)
        {
            self.standing = Standing::Member { cluster_id };
            self.origin = head.state_hash;
            let configuration = Box::new(configuration);
            self.outputs.push_back(Output::Adopted { cluster_id, configuration });
        } else if self.standing != (Standing::Silent { cluster_id }) {
            self.standing = Standing::Silent { cluster_id };
            self.outputs.push_back(Output::Silent { cluster_id });
        }
    }

    fn on_incarnation(&mut self, asked_at: Instant, head: &Head, report: &Report<'_>) {
        let life = head.sender;
        let same_origin = head.state_hash == self.origin;
        if !same_origin {
            self.other_origin = Some((life.id, head.state_hash));
        } else if self.other_origin.is_some_and(|(other, _)| other == life.id) {
            self.other_origin = None;
        }
        match self.list.learn(life) {
            Learned::Earlier => {
                self.older_lives += 1;
                return;
            }
            // The list changed, so no member has agreed to it yet.
            Learned::Later => self.agreed = [None; NodeId::MAX_NODES as usize],
            Learned::Known => {}
        }
        if let Some(place) = self.list.place(life.id) {
            let same = same_origin && report.lives.iter().eq(self.list.iter());
            let earlier = self.agreed[place].filter(|_| same);
            self.agreed[place] = same.then(|| earlier.map_or(asked_at, |at| at.max(asked_at)));
        }
    }

    /// B3.
    fn try_bootstrap(&mut self, now: Instant) {
        let unanimous = self.is_unanimous(now) || planted::is(Plant::Hc11cBirth);
        if !self.is_quiet(now) || !unanimous {
            return;
        }
        let cluster_id = cluster_id_of(&self.list, self.origin);
        self.standing = Standing::Member { cluster_id };
        self.outputs.push_back(Output::Born { cluster_id, members: self.list });
    }

    fn is_quiet(&self, now: Instant) -> bool {
        now.saturating_sub(self.quiet_since) >= self.wait()
    }

    /// Whether all members may vote and agree to a bootstrap. Another member agrees by reporting our list in answer to a
    /// question that is fresh at `now`.
    fn is_unanimous(&self, now: Instant) -> bool {
        let limit = self.settings.election_timeout_max;
        let may_vote = self.list.iter().count() <= usize::from(VOTERS_MAX);
        may_vote
            && self.is_permitted
            && self.list.iter().zip(self.agreed).all(|(member, agreed)| {
                member.id == self.settings.me.id
                    || agreed.is_some_and(|asked_at| now.saturating_sub(asked_at) <= limit)
            })
    }

    fn ask_all(&mut self, now: Instant) {
        let nonce = self.new_question(now);
        let limit = self.settings.election_timeout_max;
        for to in self.settings.members.iter().filter(|&to| to != self.settings.me.id) {
            self.outputs.push_back(Output::Question { to, nonce });
        }
        let slowly = matches!(self.standing, Standing::Silent { .. });
        self.next_round = now + if slowly { limit } else { limit / ROUNDS };
    }

    /// Its nonce.
    fn new_question(&mut self, now: Instant) -> u64 {
        let nonce = hovercraft_splitmix::next(&mut self.random);
        let limit = self.settings.election_timeout_max;
        self.questions.retain(|&(_, asked_at)| now.saturating_sub(asked_at) <= limit);
        self.questions.push_back((nonce, now));
        nonce
    }

    /// B1.
    fn asked_at(&self, now: Instant, nonce: u64) -> Option<Instant> {
        let limit = self.settings.election_timeout_max;
        let question = self.questions.iter().find(|&&(asked, _)| asked == nonce);
        question.map(|&(_, asked_at)| asked_at).filter(|&at| now.saturating_sub(at) <= limit)
    }

    fn wait(&self) -> Instant {
        self.settings.election_timeout_max * WAIT
    }
}

/// How a cluster member replies to a query.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Answer {
    /// Whether the report claims state, which it does if the cluster has the querying node's ID.
    pub memory: bool,
    /// Whether the report carries the configuration, which it does if that includes the querying incarnation.
    pub configuration: bool,
}

/// A member's reply to `asker`. `configuration` is the newest committed one, or the bootstrap configuration. The member
/// lists only its own incarnation.
#[must_use]
pub fn answer<C>(configuration: &Configuration<C>, asker: Member) -> Answer {
    Answer {
        memory: configuration.everybody().contains(asker.id),
        configuration: configuration.names(asker)
            || (planted::is(Plant::R2) && configuration.everybody().contains(asker.id)),
    }
}

/// The ID of the cluster that these members bootstrap from the state with this hash (0 for none). The members must be
/// sorted by ID. The result is never zero (HC11c).
#[must_use]
pub fn cluster_id_of(members: &[Member], origin: u64) -> u64 {
    assert!(members.is_sorted_by(|a, b| a.id < b.id), "members ascend by id");
    let mut hasher = SipHasher24::new_with_key(b"hovercraft birth");
    for member in members {
        hasher.write(&[member.id.number()]);
        hasher.write(&member.incarnation.to_wire().to_be_bytes());
    }
    if origin != 0 {
        hasher.write(&origin.to_be_bytes());
    }
    hasher.finish().max(1)
}

/// Whether the sender of a report with this head may bring `me` into its cluster by this configuration.
fn admits(configuration: &Configuration<GroupConfig>, head: &Head, me: Member) -> bool {
    let Head { sender, cluster_id, state_hash: origin, .. } = *head;
    let genuine = match configuration.epoch {
        LogIndex::ZERO => cluster_id_of(&configuration.voters, origin) == cluster_id,
        _ => cluster_id != 0,
    };
    let named = configuration.names(me)
        || (planted::is(Plant::R2) && configuration.incarnation_of(me.id).is_some());
    genuine && named && configuration.names(sender)
}
