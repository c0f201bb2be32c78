//! A leader's word to the middleboxes of how many requests are in the system: it replaces what they counted (HC10).

use core::net::SocketAddr;
use core::time::Duration;

use r2p2::Instant;
use r2p2::request_id::ClientAddress;
use raft_core::entry::Configuration;
use raft_core::ids::LogIndex;

use super::{Life, Replica, is_leader};
use crate::wire::{GroupConfig, InSystem, PACKET_MAX, SLOTS_MAX, Slot, SlotList};

/// Whom a leader tells, and when.
#[derive(Clone, Debug, Default)]
pub(super) struct Admission {
    boxes: Vec<SocketAddr>,
    every: Duration,
    due: Instant,
}

impl Replica {
    /// Tells these middleboxes every so often how many requests there are, while this node leads; nobody before.
    pub fn set_middleboxes(&mut self, boxes: Vec<SocketAddr>, every: Duration) {
        self.admission = Admission { boxes, every, due: Instant::ZERO };
    }

    /// Requests unordered, or in the log and not yet applied here.
    pub(super) fn in_system(&self) -> u64 {
        self.waiting_behind(self.applied)
    }

    /// Requests unordered, or in the log behind `applied`.
    pub(super) fn waiting_behind(&self, applied: LogIndex) -> u64 {
        if self.life == Life::Unreplicated {
            return self.outstanding.into();
        }
        self.core.last_index().since(applied) + u64::from(self.store.unordered())
    }

    pub(super) fn send_in_system(&mut self, now: Instant) {
        if self.admission_deadline().is_none_or(|due| due > now) {
            return;
        }
        self.admission.due = now + self.admission.every;
        // What the fastest member has applied: a leader that stands still itself must not keep all requests from the others.
        let applied = self.applied.max(self.repliers.furthest());
        let requests = u32::try_from(self.waiting_behind(applied)).unwrap_or(u32::MAX);
        let core = &self.core;
        let (mut buffer, term) = (SlotList::buffer(), core.term());
        let voters = SlotList::write(&mut buffer, slots(core.configuration()));
        let said = InSystem { term, requests, voters };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.in_system(&mut packet, &self.head(now), &said);
        self.outbox.to_addresses(&self.admission.boxes, &packet[..len]);
        self.counters.recounts_sent += 1;
    }

    /// When [`Self::send_in_system`] next has something to do.
    pub(super) fn admission_deadline(&self) -> Option<Instant> {
        let leads = is_leader(&self.core);
        (leads && !self.admission.boxes.is_empty()).then_some(self.admission.due)
    }
}

/// The voters as a switch is told of them: the first ones, where there are more than it has places for.
pub(super) fn slots(configuration: &Configuration<GroupConfig>) -> impl Iterator<Item = Slot> + '_ {
    let addresses = &configuration.data.addresses;
    configuration.voters.iter().take(SLOTS_MAX).map(|&member| {
        let address = addresses.iter().find(|address| address.id == member.id);
        let address = address.map(|one| ClientAddress::from(one.data)).unwrap_or_default();
        Slot { member, address }
    })
}
