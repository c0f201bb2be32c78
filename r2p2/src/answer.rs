//! A server's responses to one request, built without allocation.
//!
//! [`AnswerForm`] is all the state that a server needs to respond. One-packet responses, refusals and the handshake's
//! ACK are built here as [`Short`] values. A reply is split into packets by its [`Form`].

use core::ops::Deref;

use crate::ack::ACK_PAYLOAD;
use crate::extension::{Extension, Flags, HEAD_MAX};
use crate::fragment::{Form, Head, low_16};
use crate::header::{HEADER_LEN, Header, MessageKind, Place, Policy};
use crate::opening::{OPENING_REPLY_LEN, OpeningReply};
use crate::packet::ParseError;
use crate::refusal::{PLAIN_DROP, Refusal};
use crate::request_id::RequestId;
use crate::service::Outcome;

/// Bytes of the longest [`Short`].
const SHORT_MAX: usize = HEAD_MAX + OPENING_REPLY_LEN;

/// The wire format in which a request must be answered.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum AnswerForm {
    /// Standard R2P2.
    Plain {
        /// Id of the request.
        request_id: u16,
    },
    /// With the extension.
    Extended {
        /// Its session; 0 for an opening and for requests without a session.
        session: u64,
        /// Its number, or an opening's nonce.
        number: u64,
    },
}

/// A whole short datagram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Short {
    bytes: [u8; SHORT_MAX],
    len: u8,
}

impl AnswerForm {
    /// The form for request `id`, which came as plain R2P2 or with the extension.
    #[inline]
    #[must_use]
    pub fn new(id: &RequestId, plain: bool) -> Self {
        if plain {
            Self::Plain { request_id: low_16(id.number) }
        } else {
            Self::Extended { session: id.session, number: id.number }
        }
    }

    /// The form of the reply to a request that was executed at log index `executed` (0 = outside the log). Standard
    /// R2P2 does not carry the index.
    #[must_use]
    pub fn response(self, executed: u64) -> Form {
        self.response_of(executed, Outcome::Done)
    }

    /// Like `response`, with the service's outcome. Standard R2P2 does not carry the outcome either.
    #[inline]
    #[must_use]
    pub fn response_of(self, executed: u64, outcome: Outcome) -> Form {
        match self {
            Self::Plain { request_id } => Form::PlainResponse { request_id },
            Self::Extended { session, number } => match outcome {
                Outcome::Done => Form::Response { session, number, executed },
                Outcome::Failed => Form::Failure { session, number, executed },
            },
        }
    }

    /// A refusal. Standard R2P2 does not carry the reason.
    #[must_use]
    pub fn refusal(self, refusal: Refusal) -> Short {
        match self {
            Self::Plain { request_id } => {
                let header = Header::single(MessageKind::Drop, Policy::Fixed, request_id);
                Short::new(&Head::new(&header, None), &PLAIN_DROP)
            }
            Self::Extended { session, number } => {
                let header = Header::single(MessageKind::Drop, Policy::Fixed, low_16(number));
                let extension = Extension { session, number, packets: 1, ..Extension::default() };
                Short::new(&Head::new(&header, Some(&extension)), &refusal.emit())
            }
        }
    }
}

/// The form in which to refuse a request with an unknown extension version or unknown flags. Session and number have
/// the same offsets in every version, so the sender can learn that it must use an earlier version.
#[must_use]
#[cold]
pub fn not_understood(datagram: &[u8], error: ParseError) -> Option<AnswerForm> {
    let header = Header::parse(datagram).ok()?;
    let first = matches!(header.place, Place::First { .. });
    if header.kind != MessageKind::Request
        || !first
        || !matches!(error, ParseError::Version(_) | ParseError::Reserved)
    {
        return None;
    }
    let word = |from: usize| {
        let bytes = datagram.get(from..from + 8)?;
        Some(u64::from_be_bytes(bytes.try_into().ok()?))
    };
    Some(AnswerForm::Extended { session: word(HEADER_LEN)?, number: word(HEADER_LEN + 8)? })
}

/// The ACK to the lone first packet of a long plain request: its sender may send the rest here (wire.md 1.4).
#[must_use]
pub fn ack(request_id: u16) -> Short {
    let header = Header::single(MessageKind::Ack, Policy::Fixed, request_id);
    Short::new(&Head::new(&header, None), &ACK_PAYLOAD)
}

/// The reply to the opening request with this nonce: `session` was opened at log index `executed`.
#[must_use]
pub fn opened(session: u64, nonce: u64, executed: u64, reply: OpeningReply) -> Short {
    let header = Header::single(MessageKind::Response, Policy::Fixed, low_16(nonce));
    let extension =
        Extension { session, number: nonce, packets: 1, executed, ..Extension::default() };
    Short::new(&Head::new(&header, Some(&extension)), &reply.emit())
}

/// The head of an ACK that asks the sender of a long message for packets; the payload is a list of
/// [`crate::ack::emit_wanted`].
#[must_use]
pub fn wanted(session: u64, number: u64) -> Head {
    let header = Header::single(MessageKind::Ack, Policy::Fixed, low_16(number));
    let flags = Flags { wanted: true, ..Flags::NONE };
    let extension = Extension { session, number, packets: 1, flags, ..Extension::default() };
    Head::new(&header, Some(&extension))
}

impl Short {
    pub(crate) fn new(head: &Head, payload: &[u8]) -> Self {
        let mut bytes = [0; SHORT_MAX];
        let len = head.len() + payload.len();
        bytes[..head.len()].copy_from_slice(head);
        bytes[head.len()..len].copy_from_slice(payload);
        Self { bytes, len: u8::try_from(len).unwrap_or(0) }
    }
}

impl Deref for Short {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::packet::Packet;

    #[test]
    fn who_speaks_a_later_version_is_told() {
        let form = Form::Request {
            session: 7,
            number: 9,
            above_floor: 1,
            policy: Policy::Replicated,
            flags: Flags::NONE,
        };
        let heads: Vec<Head> =
            form.fragments(2_000).unwrap().map(|fragment| fragment.head).collect();
        let refused = |packet: usize, at: usize, byte: u8| {
            let mut datagram = heads[packet].to_vec();
            datagram[at] = byte;
            not_understood(&datagram, Packet::parse(&datagram).unwrap_err())
        };
        let told = Some(AnswerForm::Extended { session: 7, number: 9 });
        assert_eq!(refused(0, 28, 2), told, "version");
        assert_eq!(refused(0, 29, 128), told, "a flag");
        assert_eq!(refused(1, 28, 2), None, "once for each request");
        assert_eq!(refused(0, 24, 99), None, "no version has such a count");
    }
}
