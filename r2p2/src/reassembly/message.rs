//! The input and output types of reassembly.

use core::time::Duration;

use crate::Instant;
use crate::buffer::Body;
use crate::drops::DropReason;
use crate::extension::Flags;
use crate::fragment::{EXTENDED_PAYLOAD, EXTENDED_RESPONSE_PAYLOAD, PLAIN_PAYLOAD};
use crate::header::{MessageKind, Policy};
use crate::pacing::UNPACED_MAX;
use crate::packet::Packet;
use crate::request_id::{ClientAddress, RequestId};
use crate::service::Outcome;
use crate::table::{Key, Mix};
use planted::Plant;

/// Bounds of a [`super::Reassembly`].
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Partial messages held at a time.
    pub messages_max: usize,
    /// Bytes of buffers that partial messages may hold.
    pub bytes_max: usize,
    /// Longest message, in bytes.
    pub body_max: usize,
    /// Lifetime of a partial standard R2P2 message without a new packet (`reassembly_ttl`).
    pub plain_ttl: Duration,
    /// Lifetime of a partial message with the extension without a new packet (unordered expiry).
    pub extended_ttl: Duration,
    /// Time without progress after which retransmission may be requested.
    pub ask_after: Duration,
    /// Maximum number of retransmission requests until a new packet arrives.
    pub ask_tries: u8,
}

/// The source and arrival time of a packet.
#[derive(Clone, Copy, Debug)]
pub struct Arrived {
    /// The time.
    pub now: Instant,
    /// A lower bound on the time at which the packet reached this host (HC8).
    pub not_before: Instant,
    /// Its source.
    pub from: ClientAddress,
}

/// The result of processing a packet.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Progress<T> {
    /// The message is whole.
    Whole(T),
    /// More packets are needed. The lone first packet of a plain request wants an ACK now.
    Partial,
    /// It was held already, more are needed.
    Duplicate,
    /// The packet was dropped and counted. This includes a network duplicate of a standard R2P2 request's first packet,
    /// which must not get a second ACK.
    Dropped(DropReason),
}

/// A whole request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Request {
    /// The request ID. For an opening request it is (0, nonce) at the client's address.
    pub id: RequestId,
    /// Who sent it.
    pub client: ClientAddress,
    /// Plain R2P2, without the extension.
    pub plain: bool,
    /// Who may serve it.
    pub policy: Policy,
    /// Opening, closing, repeated.
    pub flags: Flags,
    /// Number minus floor.
    pub above_floor: u16,
    /// Its bytes.
    pub body: Body,
    /// `not_before` of its first packet (HC8, age).
    pub age_from: Instant,
}

impl Request {
    /// Counts the age of a paced session request from its last packet, which was not queued here before `not_before`.
    /// On a slow link it would otherwise expire while it arrives. A session needs no age to detect late copies (HC8).
    #[doc(hidden)]
    #[inline]
    pub fn start_age_at_last_packet(&mut self, not_before: Instant) {
        if self.id.session != 0 && self.body.len() > usize::from(UNPACED_MAX) * EXTENDED_PAYLOAD {
            self.age_from = self.age_from.max(not_before);
        }
    }
}

/// A whole answer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Response {
    /// Plain R2P2, without the extension.
    pub plain: bool,
    /// The session, 0 without one.
    pub session: u64,
    /// Number of the request; of a plain one its 16-bit id.
    pub number: u64,
    /// Log index of the execution; 0 = outside the log, or plain.
    pub executed: u64,
    /// The outcome that the service reported. Standard R2P2 does not carry it.
    pub outcome: Outcome,
    /// Who answered.
    pub from: ClientAddress,
    /// Its bytes.
    pub body: Body,
}

/// Identifies a partial message (M1).
#[derive(Clone, Copy, Debug, Eq)]
pub struct MessageKey {
    pub(super) kind: MessageKind,
    pub(super) plain: bool,
    pub(super) from: ClientAddress,
    pub(super) session: u64,
    pub(super) number: u64,
    /// Packets of an answer with the extension; else 0.
    packets: u16,
    pub(super) executed: u64,
}

/// A retransmission request to the sender of a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ask {
    /// The message.
    pub key: MessageKey,
    /// Whom to ask.
    pub to: ClientAddress,
    /// The request's session.
    pub session: u64,
    /// The request's number.
    pub number: u64,
    /// Bytes written into the payload.
    pub len: usize,
}

/// A message that has all its packets.
pub(super) struct Whole {
    pub(super) body: Body,
    pub(super) flags: Flags,
    pub(super) above_floor: u16,
    pub(super) age_from: Instant,
}

/// What a valid packet did to its message.
pub(super) enum Taken {
    Whole(Whole),
    Part,
    Duplicate,
}

impl Whole {
    /// The request that `packet` has completed.
    #[inline]
    pub(super) fn request(self, key: &MessageKey, packet: &Packet<'_>) -> Request {
        let repeats = packet.extension.is_some_and(|extension| extension.flags.repeats);
        Request {
            id: RequestId::new(key.from, key.session, key.number),
            client: key.from,
            plain: key.plain,
            policy: packet.header.policy,
            flags: Flags { repeats, ..self.flags },
            above_floor: self.above_floor,
            body: self.body,
            age_from: self.age_from,
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            messages_max: 1_024,
            bytes_max: 64 << 20,
            body_max: 262_144,
            plain_ttl: Duration::from_millis(400),
            extended_ttl: Duration::from_millis(400),
            ask_after: Duration::from_millis(3),
            ask_tries: 16,
        }
    }
}

impl MessageKey {
    /// The key of a packet from `from`.
    #[must_use]
    pub fn of(packet: &Packet<'_>, from: ClientAddress) -> Self {
        let kind = packet.header.kind;
        match packet.extension {
            None => Self {
                kind,
                plain: true,
                from,
                session: 0,
                number: packet.header.request_id.into(),
                packets: 0,
                executed: 0,
            },
            Some(extension) => {
                let answers = kind == MessageKind::Response;
                let mixed = answers && planted::is(Plant::Hc3dMixed);
                Self {
                    kind,
                    plain: false,
                    from: if mixed { ClientAddress::default() } else { from },
                    session: extension.session,
                    number: extension.number,
                    packets: if answers && !mixed { extension.packets } else { 0 },
                    executed: if mixed { 0 } else { extension.executed },
                }
            }
        }
    }

    /// The key of a request.
    #[must_use]
    pub fn request(client: ClientAddress, session: u64, number: u64, plain: bool) -> Self {
        let kind = MessageKind::Request;
        Self { kind, plain, from: client, session, number, packets: 0, executed: 0 }
    }

    #[inline(always)]
    fn without_sender(&self) -> (MessageKind, bool, u64, u64, u16, u64) {
        let Self { kind, plain, from: _, session, number, packets, executed } = *self;
        (kind, plain, session, number, packets, executed)
    }

    pub(super) fn payload_max(&self) -> usize {
        match (self.plain, self.kind) {
            (true, _) => PLAIN_PAYLOAD,
            (false, MessageKind::Response) => EXTENDED_RESPONSE_PAYLOAD,
            (false, _) => EXTENDED_PAYLOAD,
        }
    }
}

/// A client's retries may use its earlier keys, so the kind of keys is no part of a message's identity. The address keeps
/// that mark, because it selects the keys of the reply.
impl PartialEq for MessageKey {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.without_sender() == other.without_sender()
            && (self.from == other.from
                || self.from.without_hkdf_keys() == other.from.without_hkdf_keys())
    }
}

impl core::hash::Hash for MessageKey {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        (self.without_sender(), self.from.without_hkdf_keys()).hash(state);
    }
}

impl Key for MessageKey {
    fn mix(&self, mix: &mut Mix) {
        let [a, b, c, d, e, f, g, h, low @ ..] = self.from.ip;
        mix.word(u64::from_be_bytes([a, b & !crate::signed::HKDF, c, d, e, f, g, h]));
        mix.word(u64::from_be_bytes(low));
        let small = u64::from(self.from.port) << 32 | u64::from(self.packets) << 16;
        mix.word(small | (self.kind as u64) << 8 | u64::from(self.plain));
        mix.word(self.session);
        mix.word(self.number);
        mix.word(self.executed);
    }
}
