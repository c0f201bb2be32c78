//! The network half of a node: one value fed with packets and time, drained of outputs (design, sections 4 and 5).
//!
//! ```text
//!   packets ──► receive ──► end_burst ──► poll_output ──► packets, commands
//!                  ▲            ▲                              │
//!    time ──► tick ┘            └── completed ◄── application half (crate::application)
//! ```
//!
//! The driver feeds it all that arrived, says that the burst has ended, and does what [`Replica::poll_output`] says, in order.
//! No socket, clock, thread, random source or logger inside. The rules of design.md are named where they are kept:
//!
//! | file | rules |
//! |---|---|
//! | `client.rs` | HC6d reassembly, HC10 admission |
//! | `repetitions.rs` | HC7c and d repetitions seen early |
//! | `contacts.rs` | HC13 clients told who the members are |
//! | `ordering.rs` | HC4 repliers and bounds, HC6a entries, HC7e log time |
//! | `nodes.rs` | HC1a bodies before acknowledgement, HC13 strange packets |
//! | `bodies.rs` | HC1d, HC6c recovery |
//! | `forwarding.rs` | mode `raft`: what clients sent to a follower |
//! | `commit.rs` | HC3a repliers, HC5 reads, HC7a to c what is decided when applied |
//! | `core_outputs.rs` | HC1a bodies pinned, HC8 bodies returned |
//! | `gate.rs` | HC16 clients' keys |
//! | `keys.rs` | HC6b the hash key under another cluster key, HC13 two cluster keys |
//! | `mandate.rs` | HC17 what is left to the kernel between two turns |
//! | `membership.rs` | HC11a, b fresh lives, learners, joint configurations |
//! | `leave.rs` | HC11e a node that is to end, and who lets it go |
//! | `lag.rs` | HC1d bodies let go, HC4 applied indexes told, HC12 a log full of what is not applied |
//! | `snapshots.rs` | HC1d, HC3b snapshots given, got and taken over |
//! | `standing.rs` | HC11 birth, lives, who may vote |
//! | `suspects.rs` | HC18 members that diverged, were rolled back or were copied |
//! | `reconfigure.rs` | HC7a limits changed through the log |
//! | `usual.rs` | the same as `client.rs`, by fewer steps, where nothing is in the way |
//! | `succession.rs` | hints that the leader is dead |
//! | `announce.rs` | HC19d clients told of a new leader |
//! | `overload.rs` | HC20 admission by queueing delay, cancellations |
//! | `retransmit.rs` | HC21b the tail-loss probe |
//! | `catch_up.rs` | HC21c writers slowed for a node that returns |
//! | `deaf_leader.rs` | requests that reach followers and not their leader |
//! | `disk.rs` | HC1c, HC11d, HC15 what is durable before a message rests on it; full and slow disks |

#![allow(
    clippy::expect_used,
    reason = "each says which invariant of ours it holds by: a broken one stops the node"
)]

use core::net::SocketAddr;

use r2p2::Instant;
use r2p2::buffer::Pool;
use r2p2::reassembly::Reassembly;
use raft_core::election::Role as CoreRole;
use raft_core::entry::Entry;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Term};
use raft_core::raft::Raft;
use std::collections::VecDeque;

use crate::audit::AuditEntry;
use crate::birth::Birth;
use crate::command::AnswerTo;
use crate::entry::Request;
use crate::forwards::Forwards;
use crate::limits::Limits;
use crate::log_meta::{LogMeta, Unapplied};
use crate::log_time::Heard;
use crate::members::Roster;
use crate::outbox::Outbox;
use crate::parked::Parked;
use crate::recovery::Recovery;
use crate::replier::Repliers;
use crate::spans::{Span, Spans};
use crate::spare::SpareBoxes;
use crate::store::{BodyRef, Store};
use crate::table::Table;
use crate::totals::Refusals;
use crate::trace::Trace;
use crate::wire::{ClusterKeys, Encoder, GroupConfig, Head, PROTOCOL, Way};

mod addresses;
mod admission;
mod aggregation;
mod announce;
mod bodies;
mod catch_up;
mod client;
mod commit;
mod contacts;
mod core_outputs;
mod counters;
mod deaf_leader;
mod disk;
mod forwarding;
mod gate;
mod inspect;
mod keys;
mod lag;
mod leave;
mod light;
mod mandate;
mod membership;
mod multicast_watch;
mod nodes;
mod numbers;
mod ordering;
mod overload;
mod planted_bugs;
mod protocol_state;
mod reconfigure;
mod releases;
mod repetitions;
mod retransmit;
mod settings;
mod snapshots;
mod standing;
mod status;
mod succession;
mod suspects;
mod turn;
mod unreplicated;
mod usual;
mod usual_messages;

pub use crate::recovery::LostBody;
pub use addresses::AddressesVersion;
use addresses::Senders;
use admission::Admission;
use aggregation::Aggregation;
use catch_up::CatchUp;
pub use client::Arrival;
pub use counters::Counters;
use deaf_leader::DeafLeader;
use disk::Disk;
pub use gate::AccessError;
use gate::Gate;
use keys::Keys;
pub use keys::KeysStatus;
use lag::Still;
use leave::Leavers;
pub use leave::Leaving;
pub use multicast_watch::FanOut;
pub use numbers::Gauges;
use overload::Overload;
pub use protocol_state::ProtocolState;
pub use reconfigure::ReconfigureError;
pub use releases::{NotNewer, Rules};
use retransmit::TailProbe;
pub use settings::{Mode, Settings};
use snapshots::Snapshots;
pub use status::{Queue, Role, Standing, Status};
use suspects::Suspects;
pub use suspects::{Conflict, Suspicions};

/// Raft over this crate's entries and configurations.
pub type Core = Raft<Request, GroupConfig>;

/// Bytes of packets between two drains of the outputs.
const OUTBOX_BYTES: usize = 4 << 20;
/// Bytes of bodies given to other nodes per turn: bounds what recovery costs a leader (HC6c).
const CHUNK_BYTES_PER_TURN: usize = 128 * crate::wire::CHUNK_LEN;

/// Others who speak differently, each the last one, for the operator.
#[derive(Clone, Copy, Debug, Default)]
struct Noticed {
    /// Who spoke another version of the messages between nodes, and which.
    other_version: Option<(SocketAddr, u8)>,
    /// Whose request was of a session that another cluster opened.
    stranger: Option<SocketAddr>,
    /// Who reported that it runs another mode.
    other_mode: Option<NodeId>,
    /// Who reported that it keeps its log elsewhere, in memory or on disk.
    other_durability: Option<NodeId>,
    /// Who leads another cluster, and takes this node's address for a member's; and that cluster's id.
    other_leader: Option<(NodeId, u64)>,
    /// Plain requests that were taken for the network's copy of an earlier one (HC7c).
    copies_dropped: u64,
    /// Writes that reused the session and number of another body (HC7f).
    shared_sessions: u64,
}

/// What a replica is in the life that it has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Life {
    /// In no cluster yet: it asks who the others are, and takes no requests (HC11).
    Joining,
    /// Its cluster knows it: it has a log, with others.
    Member,
    /// It serves alone, mode `unreplicated`: without a log.
    Unreplicated,
}

/// One node's replica.
#[derive(Clone, Debug)]
pub struct Replica {
    settings: Settings,
    encoder: Encoder,
    keys: Keys,
    gate: Gate,
    birth: Birth,
    life: Life,
    is_founder: bool,
    /// Whether usual requests take it (`usual.rs`).
    short_way: bool,
    /// Replies are short, and there is no aggregator (`light.rs`).
    may_be_light: bool,
    /// In no cluster it has no voters, and does nothing.
    core: Core,
    cluster_id: u64,
    limits: Limits,
    pool: Pool,
    store: Store,
    reassembly: Reassembly,
    forwards: Forwards,
    recovery: Recovery,
    parked: Parked<GroupConfig>,
    /// A body that they wait for came in this burst: with the rest of it they are handled and acknowledged once.
    unpark_due: bool,
    /// When parked appends are next looked after.
    parked_check: Instant,
    table: Table,
    repliers: Repliers,
    meta: LogMeta,
    spare_askers: SpareBoxes<AnswerTo>,
    heard: Heard,
    /// The log time that it told last as leader, with the moment and the term.
    own_time: Option<((Instant, Term), u64)>,
    /// Who may answer, by epoch and by what the repliers knew then.
    eligible: ((LogIndex, u64), NodeSet),
    /// Entries up to here were decided and handed to the application half.
    handed: LogIndex,
    /// Entries up to here are applied.
    applied: LogIndex,
    /// The applied index that the leader was last told, and when.
    applied_sent: (LogIndex, Instant),
    /// Every member has acknowledged the log up to here, as the leader knows it, or told it last.
    held_by_all: LogIndex,
    /// What of that a leader told the others last, and when.
    held_by_all_sent: (LogIndex, Instant),
    /// When copies of the last published write have come: a sleeping loop looks then once more, so that it knows the next one for new (HC7c).
    copies_end: Option<Instant>,
    deaf_leader: DeafLeader,
    /// What is on its way to stable storage; none in memory mode.
    disk: Option<Box<Disk>>,
    /// The log found there ended here: nobody is answered unasked from it (HC3b).
    found_to: LogIndex,
    /// Handed over and not yet reported done.
    pending: VecDeque<LogIndex>,
    /// Commands on their way to the application half.
    outstanding: u32,
    /// In the log and not yet decided (HC7c).
    unapplied: Unapplied,
    /// Whether this node once applied all that it had heard to be committed.
    caught_up: bool,
    still: Still,
    stopped: bool,
    /// A body that nobody has ended this node (HC1d).
    lost_body: Option<LostBody>,
    /// Set by taking the lead of a log without a configuration (HC7a).
    wants_configuration: bool,
    /// Own time at which it last took the lead (HC7e).
    elected_at: Instant,
    chunk_bytes_left: usize,
    tail_probe: TailProbe,
    overload: Overload,
    catch_up: CatchUp,
    aggregation: Aggregation,
    admission: Admission,
    /// Who lives, and what the operator wants.
    roster: Roster,
    leavers: Leavers,
    senders: Senders,
    snapshots: Snapshots,
    scratch: Vec<Entry<Request>>,
    /// Bodies of the append at hand, by index, as they were found when it was looked whether they are here.
    found: Vec<(LogIndex, BodyRef)>,
    configuration_bytes: Vec<u8>,
    audit: VecDeque<AuditEntry>,
    noticed: Noticed,
    suspects: Suspects,
    outbox: Outbox,
    counters: Counters,
    refusals: Refusals,
    trace: Trace,
    spans: Spans,
}

impl Replica {
    /// A node with an empty memory (HC11a).
    #[must_use]
    pub fn new(settings: Settings, now: Instant) -> Self {
        let commands = settings.commands_max as usize;
        Self {
            encoder: Encoder::new(settings.keys.as_ref().map(ClusterKeys::first_mac)),
            keys: Keys::new(&settings),
            gate: Gate::default(),
            birth: standing::unborn(&settings, now),
            life: if settings.mode == Mode::Unreplicated {
                Life::Unreplicated
            } else {
                Life::Joining
            },
            is_founder: false,
            short_way: true,
            may_be_light: false,
            core: standing::no_member(&settings, now),
            cluster_id: 0,
            limits: settings.group.limits,
            pool: Pool::new(settings.body_bytes),
            store: Store::new(settings.store),
            reassembly: Reassembly::new(settings.reassembly(), settings.seed),
            forwards: Forwards::new(settings.reassembly_max),
            recovery: Recovery::new(settings.wants_max, settings.seed),
            parked: Parked::new(settings.parked_max, crate::wire::ENTRIES_MAX),
            parked_check: now,
            unpark_due: false,
            table: Table::new(&settings.group.limits, settings.seed),
            repliers: Repliers::new(settings.replier_policy(), settings.bound, settings.seed),
            meta: LogMeta::new(settings.log_entries as usize),
            spare_askers: SpareBoxes::new(AnswerTo::default()),
            heard: Heard::default(),
            own_time: None,
            eligible: ((LogIndex::ZERO, u64::MAX), NodeSet::EMPTY),
            handed: LogIndex::ZERO,
            applied: LogIndex::ZERO,
            applied_sent: (LogIndex::ZERO, now),
            held_by_all: LogIndex::ZERO,
            held_by_all_sent: (LogIndex::ZERO, now),
            copies_end: None,
            deaf_leader: DeafLeader::new(now),
            disk: None,
            found_to: LogIndex::ZERO,
            pending: VecDeque::with_capacity(commands),
            outstanding: 0,
            unapplied: Unapplied::default(),
            caught_up: settings.mode == Mode::Unreplicated,
            still: Still::default(),
            stopped: false,
            lost_body: None,
            wants_configuration: false,
            elected_at: now,
            chunk_bytes_left: CHUNK_BYTES_PER_TURN,
            tail_probe: TailProbe::default(),
            overload: Overload::default(),
            catch_up: CatchUp::default(),
            aggregation: Aggregation::new(&settings, now),
            admission: Admission::default(),
            roster: Roster::new(settings.seed),
            leavers: Leavers::default(),
            senders: Senders::default(),
            snapshots: Snapshots::new(settings.seed, now),
            scratch: Vec::with_capacity(crate::wire::ENTRIES_MAX),
            found: Vec::with_capacity(crate::wire::ENTRIES_MAX),
            configuration_bytes: Vec::new(),
            audit: VecDeque::new(),
            noticed: Noticed::default(),
            suspects: Suspects::default(),
            outbox: Outbox::new(OUTBOX_BYTES, 2 * commands),
            counters: Counters::default(),
            refusals: Refusals::default(),
            trace: Trace::default(),
            spans: Spans::default(),
            settings,
        }
    }

    /// A packet came.
    #[inline]
    pub fn receive(&mut self, now: Instant, arrival: &Arrival<'_>) {
        self.trace.at(now);
        self.counters.packets += 1;
        if self.is_silenced() {
            return;
        }
        let kind = arrival.bytes.get(2).map_or(0, |byte| byte >> 4);
        if (5..=7).contains(&kind) && self.settings.mode != Mode::Unreplicated {
            self.receive_node(now, arrival);
        } else if self.gate.closed {
            self.receive_at_gate(now, arrival);
        } else {
            self.receive_admitted(now, arrival);
        }
    }

    /// The highest log time heard from the newest leader, in microseconds: the application half judges late answers by it (HC3c).
    #[must_use]
    pub fn heard_us(&self) -> u64 {
        self.heard.in_term_us()
    }

    /// What this node decided last, by index, when its settings ask for an audit.
    #[must_use]
    pub fn audit(&self) -> &VecDeque<AuditEntry> {
        &self.audit
    }

    /// Keeps what happens to requests from now on; off before.
    pub fn set_trace(&mut self, trace: Trace) {
        self.trace = trace;
    }

    /// Counts from now on how long requests take; off before.
    pub fn set_spans(&mut self, spans: Spans) {
        self.spans = spans;
    }

    /// A span that began at `since` ends now.
    fn record_span(&mut self, span: Span, since: Instant) {
        self.spans.took(span, since, self.trace.now_ns());
    }

    /// Totals.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Whether it takes no part any more: it misses a body that nobody has (HC1d), was let go (HC11e), or contradicts its leader (HC18a).
    #[inline]
    fn is_silenced(&self) -> bool {
        self.lost_body.is_some() || self.leavers.is_granted() || self.suspects.conflict.is_some()
    }

    fn leads(&self) -> bool {
        is_leader(&self.core)
    }

    /// What stands in every message of this node.
    fn head(&self, now: Instant) -> Head {
        Head {
            way: Way::Direct,
            sender: self.me(),
            cluster_id: self.cluster_id,
            log_time_us: self.log_time_us(now),
            applied: self.applied,
            state_hash: PROTOCOL.into(),
        }
    }
}

/// Whether this node leads.
fn is_leader(core: &Core) -> bool {
    core.role() == CoreRole::Leader
}
