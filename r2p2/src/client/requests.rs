//! The requests in flight, indexed by number.
//!
//! Each request is in one list: unsent, due for a retry, or a one-millisecond bucket of a timer wheel. The bucket is
//! that of its next attempt or its final timeout. Every operation takes constant time. A tick visits the buckets that
//! are due.

use alloc::vec::Vec;
use core::time::Duration;

use crate::Instant;
use crate::buffer::Body;
use crate::fragment::Form;
use crate::header::Policy;
use crate::table::{Key, Mix, Place, Table};

/// Not yet sent, in the order of submission.
const FRESH: usize = 0;
/// To be sent again, and stale reads that are not yet sent.
const REPEAT: usize = 1;
/// Found due by a tick.
const DUE: usize = 2;
/// First bucket of the wheel.
const WHEEL: usize = 3;

/// Buckets of the wheel; one whose time is more than a turn away is passed over until then.
const BUCKETS: usize = 512;

const LISTS: usize = WHEEL + BUCKETS;

/// Milliseconds of a turn.
const TURN: u64 = BUCKETS as u64;

/// A request's number, for plain ones its id.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Number(pub(super) u64);

/// The timeout of a request that does not use the configured one.
#[derive(Clone, Copy, Debug, Default)]
struct OwnTimeout {
    submitted_at: Instant,
    /// It may have begun before the submission.
    length: Duration,
}

/// A request that has no outcome yet.
#[derive(Clone, Debug)]
pub(super) struct Open {
    pub(super) number: u64,
    pub(super) tag: u64,
    pub(super) policy: Policy,
    /// Closes the session: the client's own, not reported.
    pub(super) closes: bool,
    /// For a stale read: its current attempt, modulo 256.
    pub(super) stale_attempt: Option<u8>,
    /// The index of the server that got its last attempt, if that was a ReadIndex read.
    pub(super) read_index_server: Option<u8>,
    pub(super) body: Body,
    /// How often it was sent.
    pub(super) tries: u32,
    /// How many of its retries did not wait for the retry timer.
    pub(super) early: u32,
    /// How many of its tries the leader refused for overload.
    pub(super) turned_away: u32,
    /// Its timed tries before the last restart of its backoff.
    earlier_tries: u32,
    /// The last attempt was refused with a retry time.
    pub(super) awaits_turn: bool,
    /// It is in the list of those to be sent again.
    pub(super) is_queued: bool,
    /// It is there for an early retry.
    pub(super) is_early: bool,
    /// It waits for room in the congestion window.
    pub(super) is_held: bool,
    /// Whether [`Requests::own_timeouts`] has an entry for it.
    pub(super) has_own_timeout: bool,
    /// The number of its cancellation, once that was sent.
    pub(super) cancellation: Option<u64>,
    /// How often it was refused.
    pub(super) refusals: u32,
    /// How many of its first attempts in a row were refused. After any other attempt, a reply may be on its way.
    pub(super) refused_first: u32,
    /// The last attempt was refused. The request waits for a retry, and no server counts as unresponsive.
    pub(super) refused: bool,
    /// When it was last sent.
    pub(super) sent_at: Instant,
    /// To which of the servers, by place; `None` = the group.
    pub(super) sent_to: Option<usize>,
    /// A long plain request waits for an ACK, to send the rest to its source.
    pub(super) wants_ack: bool,
    /// The number of paced packets of all requests, up to its own last one.
    pub(super) uploaded_through: u64,
    /// Its retry timer has expired while its packets were on their way.
    pub(super) is_upload_slow: bool,
    /// When a packet of a long answer last came.
    pub(super) heard_at: Option<Instant>,
    /// No try after this.
    pub(super) repeat_until: Instant,
    pub(super) give_up_at: Instant,
    /// Time in the wheel.
    due: Instant,
}

#[derive(Clone, Debug)]
pub(super) struct Requests {
    table: Table<Number, Open>,
    /// Last bucket looked at, counted from the epoch.
    turned_to: u64,
    /// All buckets after that one and before this one are empty. It is the maximum for an empty wheel.
    filled_from: u64,
    /// Before this time, the unsent requests time out in the order of their list.
    pub(super) scan_at: Instant,
    /// By place. They are outside the table, because a larger entry slows down every request.
    own_timeouts: Vec<OwnTimeout>,
}

impl Key for Number {
    fn mix(&self, mix: &mut Mix) {
        mix.word(self.0);
    }

    /// They are our own, and follow each other.
    fn hash(&self, _: u64) -> u32 {
        crate::fragment::low_16(self.0).into()
    }
}

impl Open {
    #[inline(always)]
    pub(super) fn new(
        number: u64,
        tag: u64,
        policy: Policy,
        body: Body,
        give_up_at: Instant,
    ) -> Self {
        Self {
            number,
            tag,
            policy,
            closes: false,
            stale_attempt: None,
            read_index_server: None,
            body,
            tries: 0,
            early: 0,
            turned_away: 0,
            earlier_tries: 0,
            awaits_turn: false,
            is_queued: false,
            is_early: false,
            is_held: false,
            cancellation: None,
            refusals: 0,
            refused_first: 0,
            refused: false,
            sent_at: Instant::ZERO,
            sent_to: None,
            wants_ack: false,
            uploaded_through: 0,
            is_upload_slow: false,
            heard_at: None,
            repeat_until: give_up_at,
            give_up_at,
            has_own_timeout: false,
            due: Instant::ZERO,
        }
    }

    /// Whether it was ever sent. An ordered read that is queued again has no tries.
    pub(super) fn has_left(&self) -> bool {
        self.tries > 0 || (self.is_queued && self.stale_attempt.is_none())
    }

    /// Makes it a request that has not been sent.
    pub(super) fn forget_tries(&mut self) {
        self.tries = 0;
        self.early = 0;
        self.earlier_tries = 0;
        self.turned_away = 0;
        self.refusals = 0;
        self.refused_first = 0;
        self.awaits_turn = false;
    }

    /// Its tries without the early retries.
    pub(super) fn timed_tries(&self) -> u32 {
        self.tries - self.early
    }

    /// How often its retry timer has doubled.
    pub(super) fn backoffs(&self) -> u32 {
        self.timed_tries().saturating_sub(self.earlier_tries)
    }

    /// Its timed tries that may not have arrived. A try that was refused for overload did arrive.
    pub(super) fn silent_tries(&self) -> u32 {
        self.timed_tries().saturating_sub(self.turned_away)
    }

    /// Whether it takes more packets than one.
    pub(super) fn is_long(&self, form: &Form, trailer: usize) -> bool {
        self.body.len() > form.payload_max() - trailer
    }
}

impl Requests {
    pub(super) fn new(capacity: usize, seed: u64, now: Instant) -> Self {
        let turned_to = ticks(now);
        let table = Table::new(capacity, LISTS, seed);
        Self {
            table,
            turned_to,
            filled_from: u64::MAX,
            scan_at: Instant::MAX,
            own_timeouts: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    #[inline(always)]
    pub(super) fn find(&self, number: u64) -> Option<Place> {
        self.table.find(&Number(number))
    }

    pub(super) fn get(&self, place: Place) -> &Open {
        self.table.value(place)
    }

    pub(super) fn get_mut(&mut self, place: Place) -> &mut Open {
        self.table.value_mut(place)
    }

    /// Records that a request has a timeout of this length.
    pub(super) fn set_own_timeout(
        &mut self,
        place: Place,
        submitted_at: Instant,
        length: Duration,
    ) {
        self.own_timeouts.resize(self.table.capacity(), OwnTimeout::default());
        self.own_timeouts[place.index()] = OwnTimeout { submitted_at, length };
        self.get_mut(place).has_own_timeout = true;
    }

    fn own_timeout(&self, open: &Open) -> Option<OwnTimeout> {
        if !open.has_own_timeout {
            return None;
        }
        Some(self.own_timeouts[self.find(open.number)?.index()])
    }

    /// When a request was submitted, given the configured timeout.
    pub(super) fn submitted_at(&self, open: &Open, give_up_after: Duration) -> Instant {
        match self.own_timeout(open) {
            Some(own) => own.submitted_at,
            None => open.give_up_at.saturating_sub(give_up_after),
        }
    }

    /// Limits a time that is kept in reserve to a quarter of the request's own timeout.
    pub(super) fn limit_reserve(&self, open: &Open, reserve: Duration) -> Duration {
        self.own_timeout(open).map_or(reserve, |own| reserve.min(own.length / 4))
    }

    /// Adds a request to be sent. `None` when there are too many.
    #[inline(always)]
    pub(super) fn add(&mut self, number: u64, open: impl FnOnce() -> Open) -> Option<Place> {
        if self.len() == 0 {
            self.filled_from = u64::MAX;
        }
        self.table.insert_with(Number(number), open, FRESH)
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, place: Place) -> Open {
        self.table.remove(place).1
    }

    #[inline(always)]
    pub(super) fn discard(&mut self, place: Place) {
        self.table.discard(place);
    }

    /// Any request that is `wanted`, for taking all of them out; `list` is 0 at first.
    pub(super) fn any(&self, list: &mut usize, wanted: impl Fn(&Open) -> bool) -> Option<Place> {
        while *list < LISTS {
            let mut places =
                core::iter::successors(self.table.first(*list), |&at| self.table.next(at));
            if let Some(place) = places.find(|&place| wanted(self.get(place))) {
                return Some(place);
            }
            *list += 1;
        }
        None
    }

    /// The number of requests that are `wanted`. This visits all of them.
    pub(super) fn count(&self, wanted: impl Fn(&Open) -> bool) -> usize {
        let places =
            |list| core::iter::successors(self.table.first(list), |&at| self.table.next(at));
        (0..LISTS).flat_map(places).filter(|&place| wanted(self.get(place))).count()
    }

    /// The next to send: again, or if `fresh` allows that one, for the first time.
    pub(super) fn to_send(&self, fresh: impl FnOnce(&Open) -> bool) -> Option<Place> {
        let first = || self.table.first(FRESH).filter(|&place| fresh(self.get(place)));
        self.table.first(REPEAT).or_else(first)
    }

    /// The one that has waited longest to be sent for the first time.
    pub(super) fn oldest_fresh(&self) -> Option<Place> {
        self.table.first(FRESH)
    }

    /// The unsent request that was submitted after this one.
    pub(super) fn next_fresh(&self, place: Place) -> Option<Place> {
        self.table.next(place)
    }

    /// Queues the request for an immediate retry.
    pub(super) fn repeat(&mut self, place: Place) {
        let open = self.table.value_mut(place);
        (open.is_queued, open.is_held) = (true, false);
        self.table.move_to_end(place, REPEAT);
    }

    /// It waits for its timer as it did before an early retry.
    pub(super) fn wait_on(&mut self, place: Place) {
        self.wait_until(place, self.get(place).due);
    }

    /// Restarts the backoff of a request that waits for its retry timer. It comes due at `at`, or earlier.
    pub(super) fn restart_backoff(&mut self, place: Place, at: Instant) {
        let open = self.table.value_mut(place);
        (open.earlier_tries, open.refusals) = (open.timed_tries(), 0);
        self.hasten(place, at);
    }

    /// Lets a request that waits for its retry timer come due at `at`, or earlier.
    pub(super) fn hasten(&mut self, place: Place, at: Instant) {
        let open = self.get(place);
        assert!(open.tries > 0 && !open.is_queued, "the request has no retry timer");
        self.wait_until(place, at.min(open.due));
    }

    /// It comes due at `at`, or when it is given up, if that is earlier.
    pub(super) fn wait_until(&mut self, place: Place, at: Instant) {
        let turned_to = self.turned_to;
        let open = self.table.value_mut(place);
        open.due = at.min(open.give_up_at);
        (open.is_queued, open.is_early) = (false, false);
        let part = u64::from(!open.due.subsec_nanos().is_multiple_of(1_000_000));
        let tick = (ticks(open.due) + part).max(turned_to + 1);
        self.table.move_to_end(place, bucket(tick));
        // One that is more than a turn away is met earlier.
        let met = turned_to + 1 + (tick - turned_to - 1) % TURN;
        while self.filled_from < met && self.table.first(bucket(self.filled_from)).is_none() {
            self.filled_from += 1;
        }
        self.filled_from = self.filled_from.min(met);
    }

    /// A request that has come due; it is to be removed, repeated or to wait again before the next call.
    pub(super) fn poll_due(&mut self, now: Instant) -> Option<Place> {
        let now_tick = ticks(now);
        let turns = now_tick.saturating_sub(self.turned_to).min(TURN);
        for tick in now_tick - turns + 1..=now_tick {
            let mut at = self.table.first(bucket(tick));
            while let Some(place) = at {
                at = self.table.next(place);
                if self.get(place).due <= now {
                    self.table.move_to_end(place, DUE);
                }
            }
        }
        self.turned_to = self.turned_to.max(now_tick);
        self.filled_from = self.filled_from.max(self.turned_to + 1);
        self.table.first(DUE)
    }

    /// When [`Self::poll_due`] next has something to give; sometimes earlier.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.len() == 0 {
            return None;
        }
        let fresh =
            self.table.first(FRESH).map(|place| self.get(place).give_up_at.min(self.scan_at));
        let wheel = (self.filled_from..self.turned_to + TURN + 1)
            .find(|&tick| self.table.first(bucket(tick)).is_some())
            .map(Duration::from_millis);
        match (fresh, wheel) {
            (Some(fresh), Some(wheel)) => Some(fresh.min(wheel)),
            _ => fresh.or(wheel),
        }
    }
}

fn ticks(at: Instant) -> u64 {
    at.as_secs().saturating_mul(1_000).saturating_add(at.subsec_millis().into())
}

fn bucket(tick: u64) -> usize {
    WHEEL + usize::try_from(tick % TURN).unwrap_or(0)
}
