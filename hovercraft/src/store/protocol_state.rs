//! Bodies as a model checker sees them.

use core::iter::successors;

use r2p2::Instant;
use r2p2::request_id::ClientAddress;
use raft_core::ids::LogIndex;

use super::{Origin, Slot, Store};
use crate::entry::EntryKind;
use crate::log_time::micros;

/// What decides of one body. Its bytes follow from its name.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct BodyState {
    /// Its place among the waiting.
    waits: Option<usize>,
    hash: u64,
    id: (ClientAddress, u64, u64),
    from: OriginState,
    /// Its place in the order of ages, the oldest first, equal ones alike.
    age: u64,
    again: Option<OriginState>,
    last_entry: LogIndex,
    is_logged: bool,
    is_released: bool,
    from_client: bool,
    is_unchecked: bool,
}

type OriginState = (ClientAddress, bool, u8, u16);

impl Store {
    /// Every body here, those that wait first, in their order. Ages enter as an order, slots and bursts not at all.
    pub(crate) fn protocol_state(&self) -> Vec<BodyState> {
        let used = || self.slots.iter().filter(|slot| slot.is_used());
        let mut ages: Vec<Instant> = used().map(|slot| slot.origin.age_from).collect();
        ages.sort_unstable();
        let state = |slot: &Slot, waits| BodyState {
            age: ages.partition_point(|&age| age < slot.origin.age_from) as u64,
            ..self.state(slot, waits)
        };
        let waiting = self.waiting_slots().enumerate().map(|(at, slot)| state(slot, Some(at)));
        let others = used().filter(|slot| !slot.waiting).map(|slot| state(slot, None));
        let mut bodies: Vec<BodyState> = waiting.chain(others).collect();
        bodies.sort();
        bodies
    }

    /// The bodies that wait, the logged ones, and those kept after `index`, with their ages as they are.
    pub(crate) fn protocol_state_after(&self, index: LogIndex) -> Vec<BodyState> {
        let newer = self.entries.iter().rev().take_while(|it| it.index > index.min(self.applied));
        let others = newer.filter_map(|it| it.body).map(|at| &self.slots[at.place()]);
        let mut bodies = Vec::with_capacity(self.bodies());
        for (at, slot) in self.waiting_slots().enumerate() {
            bodies.push(self.state(slot, Some(at)));
        }
        for slot in others {
            bodies.push(self.state(slot, None));
        }
        bodies
    }

    /// How many bodies are here, in any state.
    pub(crate) fn bodies(&self) -> usize {
        self.listed as usize - self.free.len()
    }

    fn waiting_slots(&self) -> impl Iterator<Item = &Slot> {
        let waiting = successors(self.next_waiting(None), |&at| self.next_waiting(Some(at)));
        waiting.map(|at| &self.slots[at.place()])
    }

    fn state(&self, slot: &Slot, waits: Option<usize>) -> BodyState {
        BodyState {
            waits,
            hash: slot.key.hash,
            id: (slot.key.id.client, slot.key.id.session, slot.key.id.number),
            from: origin(&slot.origin),
            age: micros(slot.origin.age_from),
            again: slot.again.as_deref().map(origin),
            last_entry: slot.last_entry,
            is_logged: slot.last_entry > self.applied,
            is_released: slot.last_entry <= self.released,
            from_client: slot.from_client,
            is_unchecked: slot.burst == super::UNCHECKED,
        }
    }
}

fn origin(origin: &Origin) -> OriginState {
    let kind = match origin.kind {
        EntryKind::Write => 0,
        EntryKind::Read => 1,
        EntryKind::Open => 2,
        EntryKind::Close => 3,
    };
    (origin.client, origin.plain, kind, origin.above_floor)
}
