//! The sequencer holds the requests of ordered sessions that arrive before a predecessor (design HC22b).
//!
//! It only saves work, because the tables skip an entry that is out of order. Held requests are outside the body store.
//! So they are not scanned in every burst, and do not count as load against the request that they wait for.
//!
//! Invariants:
//! - Q1. A lane's expected number is the one that the tables will have after the last entry of this leader's log.
//! - Q2. A lane has at most one request per number, sorted by number.
//! - Q3. Held and released requests are bounded in count and bytes, and expire like unordered ones (HC8).

use core::ops::Range;
use std::collections::{BTreeMap, VecDeque};

use r2p2::buffer::{Body, Pool};
use r2p2::cancel;

use crate::entry::{EntryKind, Request};
use crate::store::{BodyKey, Origin, StoreSettings};
use crate::totals::totals;

totals! {
    /// Counters of requests that reached the leader before a predecessor in an ordered session.
    pub(in crate::replica) SequencerCounters {
        /// Requests that were held for an earlier one.
        early_requests_held,
        /// Early requests that were dropped, because they expired or too many were held.
        early_requests_dropped,
    }
}

/// A request that waits for a predecessor.
#[derive(Clone, Debug)]
pub(in crate::replica) struct Held {
    pub(in crate::replica) key: BodyKey,
    pub(in crate::replica) origin: Origin,
    pub(in crate::replica) body: Body,
}

/// The leader's view of one ordered session.
#[derive(Clone, Debug)]
pub(super) struct Lane {
    expected: u64,
    /// Each missing number below this one was reported to the client.
    reported_to: u64,
    held: VecDeque<Held>,
}

/// A lane or the released requests, as a model checker sees them: session, expected, reported and held.
pub(in crate::replica) type LaneState = (u64, u64, u64, Vec<(BodyKey, u16)>);

#[derive(Clone, Debug, Default)]
pub(super) struct Sequencer {
    /// By session.
    lanes: BTreeMap<u64, Lane>,
    /// Requests that have no missing predecessor any more, in order.
    released: VecDeque<Held>,
    count: u32,
    bytes: usize,
    pub(super) counters: SequencerCounters,
}

impl Held {
    /// A cancellation only raises the floor, so it does not wait for its predecessors (HC20c).
    pub(in crate::replica) fn is_cancellation(&self) -> bool {
        is_cancellation(&self.origin, &self.body)
    }

    fn number(&self) -> u64 {
        self.key.id.number
    }

    fn floor(&self) -> u64 {
        self.number().saturating_sub(self.origin.above_floor.into())
    }
}

pub(super) fn is_cancellation(origin: &Origin, body: &[u8]) -> bool {
    origin.kind == EntryKind::Read && body == cancel::BODY
}

/// The expected number after an entry with this number and floor.
pub(super) fn expected_after(expected: u64, number: u64, floor: u64) -> u64 {
    let expected = expected.max(floor);
    if number == expected { expected.saturating_add(1) } else { expected }
}

impl Sequencer {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.lanes.is_empty() && self.released.is_empty()
    }

    /// The session's expected number after the last entry. `decided` is that of the tables. For a new lane, `replay`
    /// applies the undecided entries to that.
    pub(super) fn expected(
        &mut self,
        session: u64,
        decided: u64,
        replay: impl FnOnce() -> u64,
    ) -> u64 {
        let new = || Lane { expected: replay(), reported_to: 0, held: VecDeque::new() };
        let lane = self.lanes.entry(session).or_insert_with(new);
        lane.expected = lane.expected.max(decided);
        lane.expected
    }

    /// Holds a request, in place of an earlier copy whose floor may be lower. Half of the unordered set's capacity
    /// applies (Q3). Returns the missing numbers that the client has not been told about.
    pub(super) fn hold(
        &mut self,
        mut request: Held,
        capacity: &StoreSettings,
        pool: &mut Pool,
    ) -> Range<u64> {
        let (number, len) = (request.number(), request.body.len());
        let has_room = self.count < capacity.unordered_max / 2
            && self.bytes + len <= capacity.unordered_bytes / 2;
        let lane = self.lanes.get_mut(&request.key.id.session).expect("`expected` made the lane");
        let first_missing = lane.reported_to.max(lane.expected).max(request.floor());
        match lane.held.binary_search_by_key(&number, Held::number) {
            Ok(place) => {
                let copy = &mut lane.held[place];
                if copy.key == request.key {
                    request.origin.above_floor =
                        request.origin.above_floor.min(copy.origin.above_floor);
                    copy.origin = request.origin;
                }
                pool.give_back(request.body);
            }
            Err(place) if has_room => {
                lane.held.insert(place, request);
                (self.count, self.bytes) = (self.count + 1, self.bytes + len);
                self.counters.early_requests_held += 1;
            }
            Err(_) => {
                pool.give_back(request.body);
                self.counters.early_requests_dropped += 1;
            }
        }
        lane.reported_to = lane.reported_to.max(number.saturating_add(1));
        first_missing..number
    }

    /// Accounts for a new entry (Q1), and releases the requests that follow it without a gap.
    pub(super) fn pass(&mut self, entry: &Request) {
        let Some(lane) = self.lanes.get_mut(&entry.id.session) else { return };
        lane.expected = expected_after(lane.expected, entry.id.number, entry.floor());
        let mut expected = lane.expected;
        while let Some(next) =
            lane.held.pop_front_if(|next| next.number() <= expected.max(next.floor()))
        {
            expected = expected_after(expected, next.number(), next.floor());
            self.released.push_back(next);
        }
    }

    /// The oldest released request, if `fits` accepts its length.
    pub(super) fn pop_released(&mut self, fits: impl FnOnce(usize) -> bool) -> Option<Held> {
        let request = self.released.pop_front_if(|next| fits(next.body.len()))?;
        (self.count, self.bytes) = (self.count - 1, self.bytes - request.body.len());
        Some(request)
    }

    /// Releases every request and forgets the lanes, which held only for the log of one term's leader.
    pub(super) fn release_all(&mut self) {
        for lane in core::mem::take(&mut self.lanes).into_values() {
            self.released.extend(lane.held);
        }
    }

    /// Drops the requests that have expired, and the idle lanes of sessions that are no longer open.
    pub(super) fn sweep(
        &mut self,
        is_expired: impl Fn(&Origin) -> bool,
        is_open: impl Fn(u64) -> bool,
        pool: &mut Pool,
    ) {
        let Self { lanes, released, count, bytes, counters } = self;
        let mut keep = |request: &mut Held| {
            if !is_expired(&request.origin) {
                return true;
            }
            (*count, *bytes) = (*count - 1, *bytes - request.body.len());
            counters.early_requests_dropped += 1;
            pool.take_buffer(&mut request.body);
            false
        };
        released.retain_mut(&mut keep);
        lanes.retain(|&session, lane| {
            lane.held.retain_mut(&mut keep);
            if lane.held.is_empty() {
                // Expired requests are missing again. The memory is freed gradually, because the next loss reuses it.
                lane.reported_to = 0;
                lane.held.shrink_to(lane.held.capacity() / 2);
            }
            !lane.held.is_empty() || is_open(session)
        });
    }

    pub(super) fn protocol_state(&self) -> Vec<LaneState> {
        let of = |all: &VecDeque<Held>| -> Vec<_> {
            all.iter().map(|one| (one.key, one.origin.above_floor)).collect()
        };
        let lanes = self.lanes.iter();
        let lanes = lanes.map(|(&id, lane)| (id, lane.expected, lane.reported_to, of(&lane.held)));
        lanes.chain((!self.released.is_empty()).then(|| (0, 0, 0, of(&self.released)))).collect()
    }
}
