//! Reassembly of packets into messages (HC6d, wire.md 1.4 and 6).
//!
//! A server passes every REQUEST to [`Reassembly::request`], and a client every RESPONSE to [`Reassembly::response`]. A
//! one-packet message is returned immediately and never stored. The packets of longer messages may be reordered and
//! duplicated.
//!
//! Call [`Reassembly::expire`] at [`Reassembly::deadline`]. A client or leader, which may request missing packets, also
//! calls [`Reassembly::poll_wanted`] at [`Reassembly::ask_deadline`].
//!
//! Invariants:
//! - M1. Two messages are never mixed. Packets are combined only if ID, source and type match. In a session the packet
//!   count must also match, and in a reply the execution index (HC3d). A first packet that differs from the stored one
//!   restarts the message.
//! - M2. A standard R2P2 message starts with its first packet, and a message with the extension with any packet. They
//!   expire `plain_ttl` or `extended_ttl` after the last new packet or the last retransmission request.
//! - M3. The numbers of stored messages and bytes are bounded. At the limit, a stalled message is evicted. If there is
//!   none, the new packet is dropped. A standard R2P2 request of which only the first packet has arrived holds only
//!   that packet's bytes.
//! - M4. Retransmission is requested at most once per `ask_after`, and at most `ask_tries` times between two new
//!   packets. For a request, the first packet must have arrived (HC10).
//! - M5. The packets of a standard R2P2 message differ only by index. A program may die in mid-message, and the next
//!   one may reuse its port and ID. So a second first packet restarts the message, unless nothing else has arrived and
//!   it may be a network duplicate. A later packet that differs from the stored one discards the message.
//! - M6. Replies with index 0 can come from two executions. A later packet that differs from the stored one discards
//!   such a reply too. So does a retry of a request that may run again.

use core::hash::{Hash, Hasher};
use core::ops::Range;
use core::time::Duration;

use alloc::vec;
use alloc::vec::Vec;

use crate::Instant;
use crate::ack::emit_wanted;
use crate::buffer::{BodyMut, Pool};
use crate::drops::{DropCounters, DropReason};
use crate::header::{MessageKind, Place as PacketPlace};
use crate::packet::Packet;
use crate::service::Outcome;
use crate::signed::MAC_LEN;
use crate::table::{Place, Table};

mod expected;
mod message;
pub(crate) mod partial;

use expected::Expected;
pub use message::{Arrived, Ask, MessageKey, Progress, Request, Response, Settings};
use message::{Taken, Whole};
use partial::{Fit, Partial};

/// Plain messages, least active first.
const PLAIN: usize = 0;
/// Messages with the extension whose sender may not be asked (any more); least active first.
const WAITING: usize = 1;
/// Messages whose sender may be asked; least active first.
const ASKING: usize = 2;

/// How many completed messages with the extension are remembered, and for how long. Late duplicates of their packets
/// start no new message, but a client's retry is still processed.
const FINISHED: usize = 256;
const FINISHED_FOR: Duration = Duration::from_millis(5);

/// A message counts as stalled (M3) after this long without a new packet or a retransmission request. Senders normally
/// do not pause, but the sender of a standard R2P2 request waits for the ACK and may be slow to continue.
const STILL: Duration = Duration::from_millis(5);
const STILL_PLAIN: Duration = Duration::from_millis(50);

/// Partial messages.
#[derive(Clone, Debug)]
pub struct Reassembly {
    settings: Settings,
    table: Table<MessageKey, Partial>,
    bytes: usize,
    finished: Vec<Option<(MessageKey, Instant)>>,
    expected: Option<Expected>,
    drops: DropCounters,
    /// Every packet is signed, regardless of its sender.
    pub(crate) signed: bool,
}

/// Lists of partial messages, each in the order of their ends.
const LISTS: usize = 3;

impl Reassembly {
    /// Feeds `state` with what is held of which messages, in the order of their ends: no times, no counters.
    pub fn hash_protocol_state(&self, state: &mut impl Hasher) {
        for list in 0..LISTS {
            let mut next = self.table.first(list);
            while let Some(place) = next {
                next = self.table.next(place);
                let partial = self.table.value(place);
                (list, self.table.key(place), partial.packets, partial.set).hash(state);
                (partial.above_floor, partial.tries_left).hash(state);
            }
        }
    }

    /// Creates an empty table. `seed` prevents peers from choosing IDs whose hashes collide.
    #[must_use]
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self {
            settings,
            table: Table::new(settings.messages_max, LISTS, seed),
            bytes: 0,
            finished: vec![None; FINISHED],
            expected: None,
            drops: DropCounters::default(),
            signed: false,
        }
    }

    /// Processes a packet of a request.
    #[inline]
    pub fn request(
        &mut self,
        arrived: Arrived,
        packet: &Packet<'_>,
        pool: &mut Pool,
    ) -> Progress<Request> {
        self.take(arrived, packet, pool, MessageKind::Request, |whole, key| {
            whole.request(key, packet)
        })
    }

    /// Processes a packet of a reply.
    pub fn response(
        &mut self,
        arrived: Arrived,
        packet: &Packet<'_>,
        pool: &mut Pool,
    ) -> Progress<Response> {
        self.take(arrived, packet, pool, MessageKind::Response, |whole, key| Response {
            plain: key.plain,
            session: key.session,
            number: key.number,
            executed: key.executed,
            outcome: if whole.above_floor == 0 { Outcome::Done } else { Outcome::Failed },
            from: key.from,
            body: whole.body,
        })
    }

    /// Drops expired partial messages (M2).
    pub fn expire(&mut self, now: Instant, pool: &mut Pool) {
        for list in [PLAIN, WAITING, ASKING] {
            while let Some(place) = self.table.first(list).filter(|&at| self.dies_at(at) <= now) {
                self.drops.count(DropReason::Expired);
                self.remove(place, pool);
            }
        }
    }

    /// When [`Self::expire`] next has something to do.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let fronts = [PLAIN, WAITING, ASKING].into_iter().filter_map(|list| self.table.first(list));
        fronts.map(|place| self.dies_at(place)).min()
    }

    /// Returns the next stalled message for which retransmission may be requested (M4). Call it until it returns
    /// `None`.
    ///
    /// It writes the list of missing packets into `payload`. Send that in an ACK to [`Ask::to`], with the header from
    /// [`crate::answer::wanted`]. If the message is no longer needed, call [`Self::forget`].
    pub fn poll_wanted(&mut self, now: Instant, payload: &mut [u8]) -> Option<Ask> {
        let place = self.table.first(ASKING)?;
        if self.table.value(place).active_at + self.settings.ask_after > now {
            return None;
        }
        let key = *self.table.key(place);
        let partial = self.table.value_mut(place);
        let len = emit_wanted(partial.holes(), payload);
        partial.active_at = now;
        partial.tries_left -= 1;
        let list = if partial.tries_left > 0 { ASKING } else { WAITING };
        self.table.move_to_end(place, list);
        Some(Ask { key, to: key.from, session: key.session, number: key.number, len })
    }

    /// How often [`Self::poll_wanted`] has returned this message since its last new packet.
    pub(crate) fn asks(&self, key: &MessageKey) -> u8 {
        let left = self.table.find(key).map(|place| self.table.value(place).tries_left);
        left.map_or(0, |left| self.settings.ask_tries - left)
    }

    /// When [`Self::poll_wanted`] next has something to give.
    #[must_use]
    pub fn ask_deadline(&self) -> Option<Instant> {
        let place = self.table.first(ASKING)?;
        Some(self.table.value(place).active_at + self.settings.ask_after)
    }

    /// Gives a partial message up; harmless when it is not held.
    pub fn forget(&mut self, key: &MessageKey, pool: &mut Pool) {
        if let Some(place) = self.table.find(key) {
            self.remove(place, pool);
        }
    }

    /// Discards the partial replies with index 0 to one request (M6).
    pub(crate) fn forget_unindexed(&mut self, session: u64, number: u64, pool: &mut Pool) {
        for list in [WAITING, ASKING] {
            let mut next = self.table.first(list);
            while let Some(place) = next {
                next = self.table.next(place);
                let key = self.table.key(place);
                if (key.session, key.number, key.executed) == (session, number, 0) {
                    self.remove(place, pool);
                }
            }
        }
    }

    /// Whether packets of this message are held, and if so, whether the first is among them.
    #[must_use]
    pub fn held(&self, key: &MessageKey) -> Option<bool> {
        self.table.find(key).map(|place| self.table.value(place).has_first())
    }

    /// The packets missing of a message whose first packet is held, lowest first; nothing for any other.
    pub fn missing(&self, key: &MessageKey) -> impl Iterator<Item = Range<u16>> + '_ {
        let partial = self.table.find(key).map(|place| self.table.value(place));
        partial.filter(|partial| partial.has_first()).into_iter().flat_map(Partial::holes)
    }

    /// Partial messages held.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether no partial message is held.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Packets that had no effect, by reason.
    #[must_use]
    pub fn drops(&self) -> &DropCounters {
        &self.drops
    }

    /// Changes the maximum length for messages that start from now on.
    pub fn set_body_max(&mut self, body_max: usize) {
        self.settings.body_max = body_max;
    }

    /// Changes the lifetime of partial messages with the extension.
    pub fn set_extended_ttl(&mut self, extended_ttl: Duration) {
        self.settings.extended_ttl = extended_ttl;
    }

    /// Bytes of a full packet of this message.
    #[inline]
    fn payload_max(&self, key: &MessageKey) -> usize {
        key.payload_max() - if self.signed || key.from.key().is_some() { MAC_LEN } else { 0 }
    }

    fn take<T>(
        &mut self,
        arrived: Arrived,
        packet: &Packet<'_>,
        pool: &mut Pool,
        kind: MessageKind,
        make: impl FnOnce(Whole, &MessageKey) -> T,
    ) -> Progress<T> {
        let key = MessageKey::of(packet, arrived.from);
        let taken = if packet.header.kind != kind {
            Err(DropReason::Unexpected)
        } else if packet.header.place.is_single() {
            self.single(arrived, packet, &key, pool).map(Taken::Whole)
        } else {
            self.part(arrived, packet, &key, pool)
        };
        match taken {
            Ok(Taken::Whole(whole)) => Progress::Whole(make(whole, &key)),
            Ok(Taken::Part) => Progress::Partial,
            Ok(Taken::Duplicate) => {
                self.drops.count(DropReason::Duplicate);
                Progress::Duplicate
            }
            Err(reason) => {
                self.drops.count(reason);
                Progress::Dropped(reason)
            }
        }
    }

    /// A message of one packet: nothing of it is kept.
    #[inline]
    fn single(
        &mut self,
        arrived: Arrived,
        packet: &Packet<'_>,
        key: &MessageKey,
        pool: &mut Pool,
    ) -> Result<Whole, DropReason> {
        if packet.payload.len() > key.payload_max() {
            return Err(DropReason::Payload);
        }
        if packet.payload.len() > self.settings.body_max {
            return Err(DropReason::TooLong);
        }
        // M1: it differs from a longer one with its id. With an empty table this costs nothing.
        if let Some(place) = self.table.find(key) {
            self.drops.count(DropReason::Restarted);
            self.remove(place, pool);
        }
        let body = pool.copy(packet.payload).ok_or(DropReason::PoolFull)?;
        let extension = packet.extension.unwrap_or_default();
        let (flags, above_floor) = (extension.flags, extension.above_floor);
        Ok(Whole { body, flags, above_floor, age_from: arrived.not_before })
    }

    fn part(
        &mut self,
        arrived: Arrived,
        packet: &Packet<'_>,
        key: &MessageKey,
        pool: &mut Pool,
    ) -> Result<Taken, DropReason> {
        let (place, len) = (packet.header.place, packet.payload.len());
        // The reference implementation ends a message that fills its packets with an empty packet, if the application's
        // last fragment is empty.
        let may_be_less = place.is_last() || (key.plain && place.index() == 0);
        if len > self.payload_max(key) || (len < self.payload_max(key) && !may_be_less) {
            return Err(DropReason::Payload);
        }
        let mut held = self.table.find(key);
        if let Some(old) = held.filter(|&at| self.dies_at(at) <= arrived.now) {
            self.drops.count(DropReason::Expired);
            self.remove(old, pool);
            held = None;
        }
        if let Some(at) = held {
            match self.table.value(at).fit(arrived.now, packet) {
                Fit::Part => {}
                Fit::Copy => return Err(DropReason::Duplicate),
                Fit::Other => return Err(DropReason::OtherMessage),
                Fit::Restarts => {
                    self.drops.count(DropReason::Restarted);
                    self.remove(at, pool);
                    held = None;
                }
                Fit::Ends => {
                    self.remove(at, pool);
                    return Err(DropReason::OtherMessage);
                }
            }
        }
        let at = match held {
            Some(at) if self.table.value(at).is_narrow() => self.widen(arrived.now, at, pool)?,
            Some(at) => at,
            None => self.begin(arrived, packet, key, pool)?,
        };
        self.add(arrived.now, packet, at, pool)
    }

    /// Allocates a message that starts with `packet`, without adding the packet.
    fn begin(
        &mut self,
        arrived: Arrived,
        packet: &Packet<'_>,
        key: &MessageKey,
        pool: &mut Pool,
    ) -> Result<Place, DropReason> {
        let packets = match (packet.extension, packet.header.place) {
            (Some(extension), _) => extension.packets,
            (None, PacketPlace::First { packets }) => packets,
            (None, PacketPlace::Later { .. }) => return Err(DropReason::NoFirst),
        };
        if self.is_finished(arrived.now, key) {
            return Err(DropReason::Duplicate);
        }
        let (most, least) = Partial::sizes(packet, packets, self.payload_max(key));
        if least > self.settings.body_max {
            return Err(DropReason::TooLong);
        }
        let most = most.min(self.settings.body_max);
        let waits = key.plain && key.kind == MessageKind::Request;
        let now_held = if waits { packet.payload.len() } else { most };
        let buffer = self.room(arrived.now, now_held, pool)?;
        let times = (arrived.now, arrived.not_before);
        let partial = Partial::new(packet, (packets, most), self.payload_max(key), buffer, times);
        self.bytes += now_held;
        let list = if key.plain { PLAIN } else { WAITING };
        self.table.insert(*key, partial, list).ok_or(DropReason::TableFull)
    }

    /// Obtains a buffer and a table slot, evicting a stalled message if necessary (M3).
    fn room(&mut self, now: Instant, len: usize, pool: &mut Pool) -> Result<BodyMut, DropReason> {
        while self.table.is_full() || self.bytes + len > self.settings.bytes_max {
            let still = self.stands_still(now).ok_or(DropReason::TableFull)?;
            self.drops.count(DropReason::Expired);
            self.remove(still, pool);
        }
        pool.take(len).ok_or(DropReason::PoolFull)
    }

    /// On the second packet of a standard R2P2 request, allocates space for the whole message or drops it.
    fn widen(&mut self, now: Instant, at: Place, pool: &mut Pool) -> Result<Place, DropReason> {
        let (key, mut partial) = self.take_out(at);
        let room = self.room(now, partial.most, pool);
        let (narrow, widened) = match room {
            Ok(buffer) => (partial.widen(buffer), Ok(partial)),
            Err(reason) => (partial.into_buffer(), Err(reason)),
        };
        pool.give_back_unfinished(narrow);
        let partial = widened?;
        self.bytes += partial.charge();
        self.table.insert(key, partial, PLAIN).ok_or(DropReason::TableFull)
    }

    #[inline(always)]
    fn add(
        &mut self,
        now: Instant,
        packet: &Packet<'_>,
        place: Place,
        pool: &mut Pool,
    ) -> Result<Taken, DropReason> {
        let key = *self.table.key(place);
        let partial = self.table.value_mut(place);
        match partial.add(packet) {
            Ok(true) => {}
            Ok(false) => return Ok(Taken::Duplicate),
            Err(reason) => {
                self.remove(place, pool);
                return Err(reason);
            }
        }
        if partial.is_whole() {
            return Ok(Taken::Whole(self.finish(now, place)));
        }
        partial.active_at = now;
        partial.tries_left = self.settings.ask_tries;
        let may_ask = key.kind == MessageKind::Response || partial.has_first();
        let list = match may_ask && partial.tries_left > 0 {
            _ if key.plain => PLAIN,
            true => ASKING,
            false => WAITING,
        };
        self.table.move_to_end(place, list);
        self.expected = Expected::after(packet, key.from, place);
        Ok(Taken::Part)
    }

    fn finish(&mut self, now: Instant, place: Place) -> Whole {
        let (key, partial) = self.take_out(place);
        if !key.plain {
            let at = self.table.hash(&key) as usize % FINISHED;
            self.finished[at] = Some((key, now));
        }
        Whole {
            flags: partial.flags,
            above_floor: partial.above_floor,
            age_from: partial.age_from,
            body: partial.into_body(),
        }
    }

    /// Whether this message was whole a moment ago.
    fn is_finished(&self, now: Instant, key: &MessageKey) -> bool {
        let at = self.table.hash(key) as usize % FINISHED;
        self.finished[at]
            .is_some_and(|(finished, when)| finished == *key && now < when + FINISHED_FOR)
    }

    #[inline]
    fn dies_at(&self, place: Place) -> Instant {
        let plain = self.table.key(place).plain;
        let ttl = if plain { self.settings.plain_ttl } else { self.settings.extended_ttl };
        self.table.value(place).active_at + ttl
    }

    /// The message that has been stalled longest, if any (M3).
    fn stands_still(&self, now: Instant) -> Option<Place> {
        let fronts = [(PLAIN, STILL_PLAIN), (WAITING, STILL), (ASKING, STILL)];
        let active = |place| self.table.value(place).active_at;
        let still = fronts.into_iter().filter_map(|(list, after)| {
            self.table.first(list).filter(|&place| active(place) + after <= now)
        });
        still.min_by_key(|&place| active(place))
    }

    fn remove(&mut self, place: Place, pool: &mut Pool) {
        pool.give_back_unfinished(self.take_out(place).1.into_buffer());
    }

    #[inline(always)]
    fn take_out(&mut self, place: Place) -> (MessageKey, Partial) {
        let (key, partial) = self.table.remove(place);
        (self.bytes, self.expected) = (self.bytes - partial.charge(), None);
        (key, partial)
    }
}
