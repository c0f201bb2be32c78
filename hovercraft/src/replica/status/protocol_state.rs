//! The protocol state of a replica, for a model checker (design section 5).
//!
//! It contains the state that determines the replica's outputs, without absolute times, counters, caches and random
//! state. Local times are left out, or reduced to an order, such as which body is older. Log times are included,
//! because entries contain them. Addresses are left out, because no node moves in the model. Drain the outputs before
//! comparing two states.

use core::hash::Hasher;

use raft_core::ids::{LogIndex, Member};

use crate::birth::BootstrapState;
use crate::entry::Request;
use crate::limits::Limits;
use crate::log_meta::{MetaState, Unapplied};
use crate::parked::ParkedState;
use crate::recovery::{LostBody, WantState};
use crate::replica::ordering::LaneState;
use crate::replica::reads::ReadsState;
use crate::replica::replication::AggregationState;
use crate::replica::{Replica, Stage};
use crate::store::{BodyKey, BodyState};
use crate::wire::{GroupConfig, body_hash};

/// A view of a replica that can be compared and hashed. [`Replica::protocol_state`] returns it.
#[derive(Debug, Eq, Hash, PartialEq)]
pub struct ProtocolState<'a> {
    core: Option<raft_core::ProtocolState<'a, Request, GroupConfig>>,
    birth: BootstrapState,
    cluster_id: u64,
    /// The hash of an empty body, which identifies the hash key.
    hash_key: u64,
    limits: Limits,
    /// The values that the tables and the partial messages write to a hasher.
    table: Vec<u64>,
    partial: Vec<u64>,
    bodies: (usize, Vec<BodyState>),
    forwards: Vec<(BodyKey, (u32, Vec<u64>))>,
    wants: Vec<WantState>,
    parked: Vec<ParkedState>,
    aggregation: AggregationState,
    repliers: (Vec<u64>, Vec<Option<LogIndex>>, u8, u64),
    sequencer: Vec<LaneState>,
    reads: ReadsState,
    meta: Vec<MetaState>,
    heard: (u64, raft_core::ids::Term, u64),
    place: Place,
}

impl ProtocolState<'_> {
    /// The index of the last entry that the tables have decided.
    #[must_use]
    pub fn decided(&self) -> LogIndex {
        self.place.dispatched
    }
}

/// The progress of dispatch, and what was reported of it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Place {
    dispatched: LogIndex,
    applied: LogIndex,
    applied_sent: LogIndex,
    held: (LogIndex, LogIndex),
    pending: Vec<LogIndex>,
    outstanding: u32,
    unapplied: Unapplied,
    caught_up: bool,
    stopped: bool,
    lost_body: Option<LostBody>,
    unpark_due: bool,
    wants_configuration: bool,
    /// This node's shutdown state, and the member that it last allowed to leave.
    leaves: (u8, Option<Member>),
    /// Whether a snapshot is being received, its progress, and the stream of the snapshot being sent.
    snapshots: (bool, u64, Option<u64>),
}

/// A hasher that records its input, so that inputs can be compared.
#[derive(Default)]
struct Words(Vec<u64>);

impl Hasher for Words {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend(bytes.iter().map(|&byte| u64::from(byte)));
    }

    fn write_u64(&mut self, word: u64) {
        self.0.push(word);
    }

    fn finish(&self) -> u64 {
        unreachable!("it is fed, and read by its words")
    }
}

impl Replica {
    /// The state that determines this replica's outputs.
    #[must_use]
    pub fn protocol_state(&self) -> ProtocolState<'_> {
        self.state_with(LogIndex::ZERO, self.store.protocol_state())
    }

    /// The part of the protocol state that can have changed since `index` was [decided](ProtocolState::decided). It
    /// compares two replicas that share a clock and were equal at that point.
    ///
    /// Entries up to `index` are left out, and their retained bodies are only counted. The tables are left out until
    /// another entry is decided.
    #[must_use]
    pub fn protocol_state_after(&self, index: LogIndex) -> ProtocolState<'_> {
        self.state_with(index, self.store.protocol_state_after(index))
    }

    fn state_with(&self, after: LogIndex, bodies: Vec<BodyState>) -> ProtocolState<'_> {
        let (mut table, mut partial) = (Words::default(), Words::default());
        if after == LogIndex::ZERO || after != self.dispatch.dispatched() {
            self.dispatch.table().hash_protocol_state(&mut table);
        }
        let (intake, replication) = (self.intake.view(), self.replication.view());
        let (membership, catch_up) = (self.membership.view(), self.catch_up.view());
        intake.reassembly.hash_protocol_state(&mut partial);
        ProtocolState {
            core: (self.membership.stage() == Stage::Member)
                .then(|| self.core.protocol_state_after(after)),
            birth: self.membership.bootstrap().protocol_state(),
            cluster_id: self.membership.cluster_id(),
            hash_key: body_hash(self.keys.hash_key(), &[]),
            limits: *self.dispatch.limits(),
            table: table.0,
            partial: partial.0,
            bodies: (self.store.bodies(), bodies),
            forwards: intake.forwards.protocol_state(),
            wants: self.replication.recovery().protocol_state(),
            parked: self.replication.parked().protocol_state(),
            aggregation: self.replication.aggregation_state(self.settings.aggregators.len()),
            repliers: self.ordering.repliers().protocol_state(),
            sequencer: self.ordering.sequencer_state(),
            reads: self.reads.protocol_state(),
            meta: self.meta.protocol_state(),
            heard: self.heard.protocol_state(),
            place: Place {
                dispatched: self.dispatch.dispatched(),
                applied: self.dispatch.applied(),
                applied_sent: replication.applied_sent,
                held: replication.held_by_all,
                pending: self.dispatch.pending().collect(),
                outstanding: self.dispatch.outstanding(),
                unapplied: self.unapplied,
                caught_up: self.dispatch.has_caught_up(),
                stopped: self.dispatch.is_stopped(),
                lost_body: self.replication.lost_body(),
                unpark_due: replication.unpark_due,
                wants_configuration: replication.wants_configuration,
                leaves: membership.leaves,
                snapshots: (self.catch_up.is_fetching(), catch_up.fetched, catch_up.serving),
            },
        }
    }
}

#[cfg(test)]
mod tests;
