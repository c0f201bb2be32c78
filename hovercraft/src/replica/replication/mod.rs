//! Replication: drives the Raft core, exchanges appends and acknowledgements, and recovers missing bodies.
//!
//! | file | job |
//! |---|---|
//! | `messages.rs` | parsing and routing of messages from other nodes (HC13) |
//! | `notices.rs` | the same for notices, and for messages that arrive in halves (HC27d) |
//! | `acks.rs` | acknowledgements, rejections and votes |
//! | `appends.rs` | a follower's appends, parked while a body is missing (HC1a) |
//! | `binding.rs` | the stages that find and pin the bodies of new entries (HC1a) |
//! | `append_source.rs` | the stage that copies entries into an append |
//! | `bodies.rs` | body recovery (HC1d, HC6c) |
//! | `core_outputs.rs` | outputs of the Raft core: messages, log changes and role changes (HC1a, HC8) |
//! | `progress.rs` | reports of applied and fully replicated indexes (HC1d, HC4) |
//! | `tail_probe.rs` | the tail-loss probe (HC21b) |
//! | `aggregation.rs` | appends through an aggregator (HC9) |
//! | `offload.rs` | the state that the BPF offload program works from (HC17) |

use core::net::SocketAddr;
use core::time::Duration;

use r2p2::Instant;
use r2p2::buffer::Pool;
use raft_core::entry::Entry;
use raft_core::ids::{LogIndex, NodeId};

use super::{Replica, Settings};
use crate::entry::Request;
use crate::parked::Parked;
use crate::recovery::{LostBody, Recovery};
use crate::spans::nanoseconds;
use crate::wire::{CHUNK_LEN, ENTRIES_MAX, GroupConfig, Joiner, PACKET_MAX, Packet};

mod acks;
mod aggregation;
mod append_source;
mod appends;
mod binding;
mod bodies;
mod core_outputs;
mod messages;
mod notices;
mod offload;
mod progress;
mod tail_probe;
#[cfg(test)]
pub(super) mod test_hooks;

use aggregation::Aggregation;
pub(super) use aggregation::AggregationState;
use binding::Found;
pub(super) use core_outputs::Route;
use tail_probe::TailProbe;

/// Bytes of bodies sent to other nodes per turn. This bounds the cost of recovery for a leader (HC6c).
const CHUNK_BYTES_PER_TURN: usize = 128 * CHUNK_LEN;

/// The state of replication.
#[derive(Clone, Debug)]
pub(super) struct Replication {
    /// Appends that wait for a body.
    parked: Parked<GroupConfig>,
    /// A missing body arrived in this burst. Parked appends are resumed and acknowledged once, at the end of the burst.
    unpark_due: bool,
    /// When parked appends are next retried.
    parked_check: Instant,
    /// The missing bodies.
    recovery: Recovery,
    lost_body: Option<LostBody>,
    chunk_bytes_left: usize,
    /// The applied index that this node last reported to its leader, and when, in nanoseconds.
    applied_sent: (LogIndex, u64),
    /// The time from that until a separate report is due.
    report_after_ns: u64,
    /// Every member has acknowledged the log up to here. A follower has the value that its leader last reported.
    held_by_all: LogIndex,
    /// The `held_by_all` that this leader last reported, and when any news is next worth a report, in nanoseconds.
    held_by_all_sent: (LogIndex, u64),
    /// Set when this node becomes leader of a log without a configuration (HC7a).
    wants_configuration: bool,
    /// The commit index that was last traced.
    commit_traced: LogIndex,
    tail_probe: TailProbe,
    joiner: Joiner,
    aggregation: Aggregation,
    /// A reusable buffer for the entries of an append.
    scratch: Vec<Entry<Request>>,
    found: Found,
    /// A reusable buffer for a decrypted message. `None` while it is in use.
    clear_text: Option<Box<Packet>>,
    /// A reusable buffer for an encoded configuration.
    configuration_bytes: Vec<u8>,
    /// The last peer that used another message version, and that version.
    other_version: Option<(SocketAddr, u8)>,
    /// The last leader of another cluster that sent appends to this address, and the ID of its cluster.
    other_leader: Option<(NodeId, u64)>,
}

/// A read-only view of [`Replication`] for status reports.
pub(super) struct View {
    pub(super) applied_sent: LogIndex,
    /// As known, and as last reported.
    pub(super) held_by_all: (LogIndex, LogIndex),
    pub(super) unpark_due: bool,
    pub(super) wants_configuration: bool,
    pub(super) retransmitted: u64,
}

impl Replication {
    pub(super) fn new(settings: &Settings, now: Instant) -> Self {
        Self {
            parked: Parked::new(settings.parked_max, ENTRIES_MAX),
            unpark_due: false,
            parked_check: now,
            recovery: Recovery::new(settings.wants_max, settings.seed),
            lost_body: None,
            chunk_bytes_left: CHUNK_BYTES_PER_TURN,
            applied_sent: (LogIndex::ZERO, nanoseconds(now)),
            report_after_ns: progress::REPORT_AFTER_NS,
            held_by_all: LogIndex::ZERO,
            held_by_all_sent: (LogIndex::ZERO, nanoseconds(now) + progress::HELD_AFTER_NS),
            wants_configuration: false,
            commit_traced: LogIndex::ZERO,
            tail_probe: TailProbe::new(),
            joiner: Joiner::default(),
            aggregation: Aggregation::new(settings, now),
            scratch: Vec::with_capacity(ENTRIES_MAX),
            found: Found::new(),
            clear_text: Some(Box::new([0; PACKET_MAX])),
            configuration_bytes: Vec::new(),
            other_version: None,
            other_leader: None,
        }
    }

    /// The appends that wait for a body.
    #[inline]
    pub(super) fn parked(&self) -> &Parked<GroupConfig> {
        &self.parked
    }

    /// The missing bodies.
    #[inline]
    pub(super) fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// A body that the log needs and no member has. It has stopped this node (HC1d).
    #[inline]
    pub(super) fn lost_body(&self) -> Option<LostBody> {
        self.lost_body
    }

    /// Drops all parked appends, and ends the recovery of their bodies.
    #[inline]
    pub(super) fn clear_parked(&mut self, pool: &mut Pool) {
        self.parked.clear();
        self.recovery.clear(pool);
    }

    /// The smoothed time from an append to its commit.
    #[inline]
    pub(super) fn commit_time(&self) -> Duration {
        self.tail_probe.rtt.smoothed()
    }

    /// The longest of the recent commit times. It follows a slowdown at once.
    pub(super) fn longest_commit_time(&self) -> Duration {
        Duration::from_nanos(self.tail_probe.longest_ns)
    }

    /// The uncommitted entries are sent only now, so their wait so far says nothing about the followers.
    pub(super) fn restart_commit_timer(&mut self, now: Instant) {
        self.tail_probe.restart(now);
    }

    /// Whether appends go through an aggregator.
    #[inline]
    pub(super) fn uses_aggregator(&self) -> bool {
        self.aggregation.takes_appends()
    }

    /// By how many entries the applied indexes from an aggregator can differ in age.
    #[inline]
    pub(super) fn aggregator_slack(&self) -> u64 {
        self.aggregation.slack
    }

    /// The protocol state of aggregation, given the number of configured aggregators.
    #[inline]
    pub(super) fn aggregation_state(&self, aggregators: usize) -> AggregationState {
        self.aggregation.protocol_state(aggregators)
    }

    /// The state that status reports read.
    #[inline]
    pub(super) fn view(&self) -> View {
        View {
            applied_sent: self.applied_sent.0,
            held_by_all: (self.held_by_all, self.held_by_all_sent.0),
            unpark_due: self.unpark_due,
            wants_configuration: self.wants_configuration,
            retransmitted: self.tail_probe.retransmitted,
        }
    }
}

impl Replica {
    /// The first of the timers that every request sets, in nanoseconds.
    #[inline(always)]
    pub(super) fn replication_deadline_ns(&self) -> u64 {
        self.applied_deadline_ns().min(self.replication.tail_probe.due_ns())
    }

    /// Passes each other deadline of replication to `or`.
    #[inline(always)]
    pub(super) fn replication_deadlines(&self, or: &mut impl FnMut(Option<Instant>)) {
        let replication = &self.replication;
        or(replication.recovery.deadline());
        or((!replication.parked.is_empty()).then_some(replication.parked_check));
        or(self.aggregator_deadline());
    }
}
