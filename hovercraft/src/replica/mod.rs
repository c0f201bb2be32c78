//! The network half of a node: a state machine that consumes packets and time, and produces packets and commands
//! (design sections 4 and 5).
//!
//! ```text
//!   packets ──► receive ──► end_burst ──► poll_output ──► packets, commands
//!                  ▲            ▲                              │
//!    time ──► tick ┘            └── completed ◄── application half (crate::application)
//! ```
//!
//! The driver passes in every packet of a burst, calls [`Replica::end_burst`], and performs the outputs of
//! [`Replica::poll_output`] in order. The replica has no socket, clock, thread, random source or logger.
//!
//! # Structure
//!
//! A request passes through the first four of these private modules:
//!
//! | module | job |
//! |---|---|
//! | `intake` | authenticates, reassembles and admits client requests |
//! | `ordering` | appends requests to the leader's log, and chooses repliers |
//! | `replication` | drives the Raft core, and recovers missing bodies |
//! | `dispatch` | decides committed entries, and sends them to the application half |
//! | `reads` | confirms and executes reads that have no log entry |
//! | `membership` | bootstrap, joining, membership changes, addresses and mixed releases |
//! | `machine` | ticks, session events, versions and settings of a state machine |
//! | `catch_up` | snapshot transfer and installation |
//! | `storage` | the log on disk |
//! | `progress` | measures progress, and detects paths that drop long packets |
//! | `scheduler` | holds long replies back, so that messages between nodes do not wait behind them |
//! | `peers` | one record of each member, which decides who counts, replies and leads next |
//! | `status` | read-only reports |
//!
//! Each module except `peers` and `status` has a state struct whose fields are private to it. Other modules use the methods in its
//! `mod.rs`, and its `Replica` methods that are marked `pub(in crate::replica)`. `turn.rs` calls the modules in order.
//! Comments cite the rules of design.md, such as HC7c, where the code enforces them.
//!
//! Ordering and dispatch work on runs of consecutive requests. An unusual request ends a run and is handled alone, and
//! the next run starts after it. In memory mode the Raft core's log is volatile: an entry is durable as soon as the
//! core submits it.

#![allow(
    clippy::expect_used,
    reason = "each says which invariant of ours it holds by: a broken one stops the node"
)]

use r2p2::Instant;
use r2p2::buffer::Pool;
use raft_core::election::Role as CoreRole;
use raft_core::raft::Raft;

use crate::entry::Request;
use crate::log_meta::{LogMeta, Unapplied};
use crate::log_time::Heard;
use crate::outbox::Outbox;
use crate::spans::{Span, Spans};
use crate::store::Store;
use crate::trace::Trace;
use crate::wire::{Encoder, GroupConfig, Head, PROTOCOL, Verifier, Way};

mod body_hashes;
mod catch_up;
mod dispatch;
#[cfg(test)]
mod fixtures;
mod hash_keys;
mod intake;
mod keys;
mod log;
mod machine;
mod membership;
mod multicast_watch;
mod ordering;
mod peers;
mod planted_bugs;
mod progress;
mod reads;
mod replication;
mod restore;
mod rotation;
mod scheduler;
mod settings;
mod status;
mod storage;
mod turn;

pub use crate::recovery::LostBody;
use catch_up::CatchUp;
pub use catch_up::RepairStatus;
use dispatch::Dispatch;
use intake::Intake;
pub use intake::{AccessError, Arrival};
use keys::Keys;
pub use keys::KeysStatus;
use log::Inlining;
use machine::Machine;
pub use machine::{ConfigureError, StepFate, StepWish};
pub use membership::{
    AddressesVersion, Conflict, Leaving, NotNewer, ReconfigureError, Rules, Suspicions,
};
use membership::{Membership, Stage};
pub use multicast_watch::FanOut;
use multicast_watch::MulticastWatch;
use ordering::Ordering;
use progress::Monitor;
pub use progress::{Progress, Stall};
use reads::Reads;
use replication::Replication;
use restore::Hold;
pub use restore::RestoreRefusal;
#[doc(hidden)]
pub use rotation::RotationStatus;
use scheduler::Scheduler;
pub use settings::{Mode, Settings};
pub use status::{Counters, Gauges, ProtocolState, Queue, Role, Standing, Status};
use storage::Storage;

/// The Raft core, with this crate's entries and configurations.
pub type Core = Raft<Request, GroupConfig>;

/// The capacity of the outbox: bytes of packets between two drains of the outputs.
const OUTBOX_BYTES: usize = 4 << 20;

/// One node's replica.
#[derive(Clone, Debug)]
pub struct Replica {
    // The state of each module. Its fields are private to that module.
    intake: Intake,
    ordering: Ordering,
    replication: Replication,
    dispatch: Dispatch,
    reads: Reads,
    membership: Membership,
    machine: Machine,
    catch_up: CatchUp,
    storage: Storage,
    monitor: Monitor,
    scheduler: Scheduler,
    keys: Keys,
    /// Set while this leader holds writes for a restore.
    hold: Option<Hold>,

    // Shared by all modules.
    settings: Settings,
    inlining: Inlining,
    /// Until this node belongs to a cluster, the core has no voters and does nothing.
    core: Core,
    /// Local data for each unapplied entry of the core's log, such as its body.
    meta: LogMeta,
    /// The table capacity that the undecided entries of the log will need (HC7c).
    unapplied: Unapplied,
    /// Request bodies, and the buffers that hold them.
    store: Store,
    pool: Pool,
    /// The log time that this node has seen in messages and entries.
    heard: Heard,
    encoder: Encoder,
    outbox: Outbox,
    /// When the first of the periodic samples is due (`turn.rs`).
    samples_at_ns: u64,

    // Diagnostics, which every module records.
    counters: Counters,
    multicast_watch: MulticastWatch,
    trace: Trace,
    spans: Spans,
}

impl Replica {
    /// Creates a replica without any state from earlier runs (HC11a).
    #[must_use]
    pub fn new(settings: Settings, now: Instant) -> Self {
        Self {
            intake: Intake::new(&settings, now),
            ordering: Ordering::new(&settings, now),
            replication: Replication::new(&settings, now),
            dispatch: Dispatch::new(&settings),
            reads: Reads::new(&settings),
            membership: Membership::new(&settings, now),
            machine: Machine::new(),
            catch_up: CatchUp::new(settings.seed, now),
            storage: Storage::default(),
            monitor: Monitor::new(&settings, now),
            scheduler: Scheduler::new(&settings, now),
            keys: Keys::new(&settings),
            hold: None,
            inlining: Inlining::of(settings.mode),
            core: membership::no_member(&settings, now),
            meta: LogMeta::new(settings.log_entries as usize),
            unapplied: Unapplied::default(),
            store: Store::new(settings.store),
            pool: Pool::new(settings.body_bytes),
            heard: Heard::default(),
            encoder: Encoder::new(settings.keys.as_ref().and_then(Verifier::first_key)),
            outbox: Outbox::new(OUTBOX_BYTES, 2 * settings.commands_max as usize),
            samples_at_ns: 0,
            counters: Counters::default(),
            multicast_watch: MulticastWatch::default(),
            trace: Trace::default(),
            spans: Spans::default(),
            settings,
        }
    }

    /// Handles a received packet.
    #[inline(always)]
    pub fn receive(&mut self, now: Instant, arrival: &Arrival<'_>) {
        self.trace.at(now);
        self.counters.packets = self.counters.packets.wrapping_add(1);
        if self.is_silenced() {
            return;
        }
        let kind = arrival.bytes.get(2).map_or(0, |byte| byte >> 4);
        if (5..=7).contains(&kind) && self.settings.mode != Mode::Unreplicated {
            self.receive_node(now, arrival);
        } else if self.intake.checks_access() {
            self.receive_checked(now, arrival);
        } else {
            self.receive_admitted(now, arrival);
        }
    }

    /// The highest log time from the newest leader, in microseconds. The application half uses it to detect late
    /// replies (HC3c).
    #[must_use]
    pub fn heard_us(&self) -> u64 {
        self.heard.in_term_us()
    }

    /// Enables request tracing, which is off by default.
    pub fn set_trace(&mut self, trace: Trace) {
        self.trace = trace;
    }

    /// Enables latency measurements, which are off by default.
    pub fn set_spans(&mut self, spans: Spans) {
        self.spans = spans;
    }

    /// Records a span from `since` until now.
    fn record_span(&mut self, span: Span, since: Instant) {
        self.spans.took(span, since, self.trace.now_ns());
    }

    /// The event counters of this replica.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Whether this node has stopped taking part: it needs a body that no member has (HC1d), may shut down (HC11e), or
    /// has a log that conflicts with its leader's (HC18a).
    #[inline]
    fn is_silenced(&self) -> bool {
        self.replication.lost_body().is_some() || self.membership.has_withdrawn()
    }

    fn leads(&self) -> bool {
        is_leader(&self.core)
    }

    /// The header of every message from this node.
    #[inline(always)]
    fn head(&self, now: Instant) -> Head {
        Head {
            way: Way::Direct,
            sender: self.me(),
            cluster_id: self.membership.cluster_id(),
            log_time_us: self.log_time_us(now),
            applied: self.dispatch.applied(),
            state_hash: u64::from(PROTOCOL) | self.machine.advertised() | self.keys.advertised(),
        }
    }
}

/// Whether this node is the leader.
fn is_leader(core: &Core) -> bool {
    core.role() == CoreRole::Leader
}
