//! Pacing of multi-packet messages. They are sent in bursts and retained for a while for retransmission (wire.md 6).
//!
//! Clients use this for long requests, and servers for long replies. [`LongSends::push`] queues a message,
//! [`LongSends::poll`] returns the packets that may be sent now, and [`LongSends::wanted`] handles a retransmission
//! request.
//!
//! This module holds only clones of bodies. The caller still returns its own clone to the pool.
//!
//! Invariants:
//! - L1. At most `burst` packets are sent within `gap`, across all messages. Messages take turns by bursts. After
//!   [`LongSends::enable_feedback`], the burst size follows the receivers' loss reports, and short messages are not
//!   paced.
//! - L2. The numbers of stored messages and bytes are bounded. At the limit, the oldest retained message is evicted. If
//!   there is none, the new message is rejected.
//! - L3. The packets of a reply go only to the client that it was made for.
//! - L4. A retained reply with index 0 is sent again in place of a later one with its ID. Two executions outside the
//!   log can give different bytes, and a client cannot tell their packets apart (HC3d).

use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;
use crate::ack::Wanted;
use crate::buffer::Body;
use crate::fragment::{Form, Head};
use crate::reassembly::partial::PacketSet;
use crate::request_id::ClientAddress;
use crate::signed::{MAC_LEN, trailer_to};
use crate::table::{Key, Mix, Place, Table};

mod feedback;

use feedback::Feedback;

/// Messages with packets to send.
const ACTIVE: usize = 0;
/// Messages that may be asked for, oldest first.
const KEPT: usize = 1;
/// Messages to forget.
const DONE: usize = 2;
/// Messages with packets to send that are not paced.
const UNPACED: usize = 3;

/// With feedback, a message of up to this many packets leaves at once, like TCP's initial window (RFC 6928).
pub(crate) const UNPACED_MAX: u16 = 10;

/// Bounds of a [`LongSends`].
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Messages held at a time.
    pub messages_max: usize,
    /// Bytes of bodies held at a time.
    pub bytes_max: usize,
    /// Packets that leave at once.
    pub burst: u16,
    /// Time between two bursts.
    pub gap: Duration,
    /// How long a message is kept after its last packet (`answer_ttl`).
    pub keep_for: Duration,
}

/// A packet to send.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Paced<'a> {
    /// Where to.
    pub to: SocketAddr,
    /// Header bytes.
    pub head: Head,
    /// What follows them.
    pub payload: &'a [u8],
}

/// A packet of a message that is too long to leave at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PacedPacket {
    /// The number of its request.
    pub(crate) number: u64,
    pub(crate) to: SocketAddr,
    /// No other packet of the message waits.
    pub(crate) is_last: bool,
}

/// There is no capacity for another long message (L2).
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("no capacity for another multi-packet message")]
pub struct Full;

/// Long messages being sent or kept.
#[derive(Clone, Debug)]
pub struct LongSends {
    settings: Settings,
    table: Table<SendKey, Send>,
    bytes: usize,
    burst_left: u16,
    burst_at: Instant,
    /// Space reserved for a MAC in every packet, for any destination.
    trailer: usize,
    feedback: Option<Feedback>,
}

/// A message to one client under its request's id; requests have no client here.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct SendKey {
    plain: bool,
    client: ClientAddress,
    session: u64,
    number: u64,
}

#[derive(Clone, Debug)]
struct Send {
    form: Form,
    to: SocketAddr,
    body: Body,
    packets: u16,
    /// Packets still to send.
    left: PacketSet,
    keep_until: Instant,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            messages_max: 1_024,
            bytes_max: 64 << 20,
            burst: 32,
            gap: Duration::from_micros(200),
            keep_for: Duration::from_millis(400),
        }
    }
}

impl SendKey {
    fn new(form: &Form, to: SocketAddr) -> Self {
        let nobody = ClientAddress::default();
        match *form {
            Form::PlainRequest { request_id, .. } => {
                Self { plain: true, client: nobody, session: 0, number: request_id.into() }
            }
            Form::PlainResponse { request_id } => {
                Self { plain: true, client: to.into(), session: 0, number: request_id.into() }
            }
            Form::Request { session, number, .. } => {
                Self { plain: false, client: nobody, session, number }
            }
            Form::Response { session, number, .. } | Form::Failure { session, number, .. } => {
                Self { plain: false, client: identity(to), session, number }
            }
        }
    }
}

impl Key for SendKey {
    fn mix(&self, mix: &mut Mix) {
        let [a, b, c, d, e, f, g, h, low @ ..] = self.client.ip;
        mix.word(u64::from_be_bytes([a, b, c, d, e, f, g, h]));
        mix.word(u64::from_be_bytes(low));
        mix.word(u64::from(self.client.port) << 1 | u64::from(self.plain));
        mix.word(self.session);
        mix.word(self.number);
    }
}

impl LongSends {
    /// Creates an empty queue. `seed` prevents peers from choosing IDs whose hashes collide.
    ///
    /// # Panics
    ///
    /// When a burst is of no packets.
    #[must_use]
    pub fn new(settings: Settings, seed: u64) -> Self {
        assert!(settings.burst > 0, "a burst of no packets sends nothing");
        Self {
            settings,
            table: Table::new(settings.messages_max, 4, seed),
            bytes: 0,
            burst_left: settings.burst,
            burst_at: Instant::ZERO,
            trailer: 0,
            feedback: None,
        }
    }

    /// From now on the size of a burst starts at [`Settings::burst`] and follows what the network carries.
    pub fn enable_feedback(&mut self) {
        self.feedback.get_or_insert(Feedback::new(self.settings.burst));
    }

    /// Sends the packets of a message from index `first` on, replacing an earlier message with the same ID. A standard
    /// R2P2 reply that is still in flight is not replaced, because the client would mix the packets of the two. For
    /// the same reason, a retained reply with index 0 is sent again in place of another one (L4).
    ///
    /// # Errors
    ///
    /// [`Full`] if there is no capacity, or the body needs more packets than a message may have.
    pub fn push(
        &mut self,
        now: Instant,
        to: SocketAddr,
        mut form: Form,
        mut body: Body,
        first: u16,
    ) -> Result<(), Full> {
        let key = SendKey::new(&form, to);
        if let Some(old) = self.table.find(&key) {
            let answers = matches!(form, Form::PlainResponse { .. });
            if answers && !self.table.value(old).left.is_empty() {
                return Ok(());
            }
            let is_retained = !self.is_over(old, now);
            let old = self.remove(old);
            if is_retained && is_outside_log(&old.form) && is_outside_log(&form) {
                (form, body) = (old.form, old.body);
            }
        }
        let packets =
            form.packets_before(self.trailer.max(trailer_to(to)), body.len()).ok_or(Full)?;
        self.clear(DONE, now);
        while self.table.is_full() || self.bytes + body.len() > self.settings.bytes_max {
            let kept = self.table.first(KEPT).ok_or(Full)?;
            self.remove(kept);
        }
        let mut left = PacketSet::default();
        for index in first..packets {
            left.insert(index);
        }
        self.bytes += body.len();
        let list = match self.feedback {
            _ if left.is_empty() => DONE,
            Some(_) if packets <= UNPACED_MAX => UNPACED,
            _ => ACTIVE,
        };
        let send = Send { form, to, body, packets, left, keep_until: now + self.settings.keep_for };
        self.table.insert(key, send, list).map(|_| ()).ok_or(Full)
    }

    /// The next packet that may leave now.
    pub fn poll(&mut self, now: Instant) -> Option<Paced<'_>> {
        let place = self.next_place(now, true)?;
        self.take_packet(now, place)
    }

    /// The message whose packet may leave now. Without `may_pace`, only a short one may. Call [`Self::take_packet`] next.
    #[inline]
    pub(crate) fn next_place(&mut self, now: Instant, may_pace: bool) -> Option<Place> {
        self.clear(DONE, now);
        self.table.first(UNPACED).or_else(|| if may_pace { self.take_turn(now) } else { None })
    }

    /// Describes the next packet of this message, if the message is too long to leave at once.
    pub(crate) fn paced_packet(&self, place: Place) -> Option<PacedPacket> {
        let send = Some(self.table.value(place)).filter(|send| send.packets > UNPACED_MAX)?;
        let mut later = send.left;
        later.remove(later.first()?);
        let number = self.table.key(place).number;
        Some(PacedPacket { number, to: send.to, is_last: later.is_empty() })
    }

    #[inline]
    pub(crate) fn take_packet(&mut self, now: Instant, place: Place) -> Option<Paced<'_>> {
        let is_unpaced = self.table.first(UNPACED).is_some();
        let plain = self.table.key(place).plain;
        let send = self.table.value_mut(place);
        let index = send.left.first()?;
        send.left.remove(index);
        if send.left.is_empty() {
            send.keep_until = now + self.settings.keep_for;
            self.table.move_to_end(place, if plain { DONE } else { KEPT });
        } else if self.burst_left == 0 && !is_unpaced {
            self.table.move_to_end(place, ACTIVE);
        }
        let send = self.table.value(place);
        let fragment = send.form.fragment_before(
            self.trailer.max(trailer_to(send.to)),
            index,
            send.body.len(),
        )?;
        Some(Paced { to: send.to, head: fragment.head, payload: &send.body[fragment.range] })
    }

    /// The paced message that may send a packet now (L1).
    fn take_turn(&mut self, now: Instant) -> Option<Place> {
        if now >= self.burst_at + self.settings.gap {
            self.burst_at = now;
            self.burst_left =
                self.feedback.as_mut().map_or(self.settings.burst, |it| it.burst(now));
        }
        let place = self.table.first(ACTIVE).filter(|_| self.burst_left > 0)?;
        self.burst_left -= 1;
        // The receivers of plain messages report no loss.
        if let Some(feedback) = self.feedback.as_mut().filter(|_| !self.table.key(place).plain) {
            feedback.sent(self.burst_left == 0);
        }
        Some(place)
    }

    /// Handles a retransmission request from `from`, and sends the packets only to that address. For a reply, `from`
    /// must be its client. For a request, any sender is served once no packets are pending for another one. Returns
    /// `false` if no message is stored for `from`.
    pub fn wanted(
        &mut self,
        now: Instant,
        from: SocketAddr,
        session: u64,
        number: u64,
        wanted: Wanted<'_>,
    ) -> bool {
        let key = |client| SendKey { plain: false, client, session, number };
        let place = self.table.find(&key(identity(from))); // L3
        let place = place.or_else(|| self.table.find(&key(ClientAddress::default())));
        let Some(place) = place.filter(|&place| !self.is_over(place, now)) else { return false };
        let send = self.table.value_mut(place);
        if !send.left.is_empty() && send.to != from && identity(send.to) != identity(from) {
            return true;
        }
        let idle = send.left.is_empty();
        let packets = send
            .form
            .packets_before(self.trailer.max(trailer_to(from)), send.body.len())
            .unwrap_or(0);
        // HC13: an honest list names no packet twice.
        let indexes = wanted.ranges(packets).flatten().take(packets.into());
        let lost = indexes.filter(|&index| send.left.insert(index)).count();
        if let Some(feedback) = self.feedback.as_mut().filter(|_| packets > UNPACED_MAX) {
            feedback.lost(lost);
        }
        send.to = from;
        if idle && !send.left.is_empty() {
            self.table.move_to_end(place, ACTIVE);
        }
        true
    }

    /// Whether packets of the message under `form`'s id to `to` (which matters for answers only) are still to be sent.
    #[must_use]
    pub fn is_sending(&self, form: &Form, to: SocketAddr) -> bool {
        let place = self.table.find(&SendKey::new(form, to));
        place.is_some_and(|place| !self.table.value(place).left.is_empty())
    }

    /// Gives up the message under `form`'s id to `to` (which matters for answers only); harmless when it is not held.
    pub fn forget(&mut self, form: &Form, to: SocketAddr) {
        if let Some(place) = self.table.find(&SendKey::new(form, to)) {
            self.remove(place);
        }
    }

    /// Drops messages whose retention time has passed.
    pub fn expire(&mut self, now: Instant) {
        self.clear(DONE, now);
        self.clear(KEPT, now);
    }

    /// When [`Self::poll`] or [`Self::expire`] next has something to do.
    #[inline]
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline_if(true)
    }

    /// The same for a caller that passes `may_pace` to [`Self::next_place`].
    #[inline]
    pub(crate) fn deadline_if(&self, may_pace: bool) -> Option<Instant> {
        let active = self.table.first(ACTIVE).filter(|_| may_pace).map(|_| {
            if self.burst_left > 0 { self.burst_at } else { self.burst_at + self.settings.gap }
        });
        let kept = self.table.first(KEPT).map(|place| self.table.value(place).keep_until);
        let unpaced = self.table.first(UNPACED).map(|_| Instant::ZERO);
        active.into_iter().chain(kept).chain(unpaced).min()
    }

    /// Changes how long messages are kept: those whose last packet leaves from now on.
    pub fn set_keep_for(&mut self, keep_for: Duration) {
        self.settings.keep_for = keep_for;
    }

    /// Every packet will be signed.
    pub(crate) fn set_signed(&mut self) {
        self.trailer = MAC_LEN;
    }

    /// Messages held.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether no message is held.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn is_over(&self, place: Place, now: Instant) -> bool {
        let send = self.table.value(place);
        send.left.is_empty() && send.keep_until <= now
    }

    fn clear(&mut self, list: usize, now: Instant) {
        let over = |sends: &Self, at: &Place| list == DONE || sends.is_over(*at, now);
        while let Some(place) = self.table.first(list).filter(|at| over(self, at)) {
            self.remove(place);
        }
    }

    fn remove(&mut self, place: Place) -> Send {
        let (_, send) = self.table.remove(place);
        self.bytes -= send.body.len();
        send
    }
}

/// A client's retries may use its earlier keys, so the kind of keys is no part of its identity.
fn identity(client: SocketAddr) -> ClientAddress {
    ClientAddress::from(client).without_hkdf_keys()
}

/// Whether this is a reply with the extension that names no execution (L4).
fn is_outside_log(form: &Form) -> bool {
    matches!(form, Form::Response { executed: 0, .. } | Form::Failure { executed: 0, .. })
}
