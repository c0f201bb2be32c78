//! The fast-path parser for the common request: one packet, in a session, to be ordered.
//!
//! Nearly all packets of a busy server are of this kind. For them, [`UsualRequest::parse`] reads three machine words
//! and gives the same result as [`crate::packet::Packet::parse`]. It declines every other packet (invariant U1, tested
//! in `tests/round_trips.rs`).

use crate::extension::EXTENDED_LEN;
use crate::fragment::{EXTENDED_PAYLOAD, EXTENDED_RESPONSE_PAYLOAD};
use crate::header::MAGIC;
use crate::service::Outcome;

/// A whole request in a session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct UsualRequest<'a> {
    /// Its session, not 0.
    pub session: u64,
    /// Its number in the session.
    pub number: u64,
    /// `number` minus the lowest number neither answered nor given up.
    pub above_floor: u16,
    /// Reads only; else it may change state.
    pub reads: bool,
    /// The request is a retry.
    pub repeats: bool,
    /// Every server gets a copy at its own address.
    pub copies: bool,
    /// Its bytes.
    pub body: &'a [u8],
}

/// The expected values of machine words 0 and 3 in every fast-path request, and their masks. The masks leave out the
/// policy (2 or 3), the request ID, the distance from the floor, and the flags `repeats` and `copies`.
const FIRST: [u64; 2] = [
    u64::from_be_bytes([MAGIC, 32, 0x02, 0xC0, 0, 0, 0, 1]),
    u64::from_be_bytes([0xFF, 0xFF, 0xFE, 0xC0, 0, 0, 0xFF, 0xFF]),
];
const LAST: [u64; 2] = [
    u64::from_be_bytes([0, 1, 0, 0, 1, 0, 0, 0]),
    u64::from_be_bytes([0xFF, 0xFF, 0, 0, 0xFF, !(REPEATS | COPIES), 0xFF, 0xFF]),
];
const REPEATS: u8 = 8;
const COPIES: u8 = 32;

const _: () = assert!(EXTENDED_LEN == 32);

impl<'a> UsualRequest<'a> {
    /// Parses a datagram if it qualifies for the fast path.
    #[inline]
    #[must_use]
    pub fn parse(datagram: &'a [u8]) -> Option<Self> {
        let (head, body) = datagram.split_first_chunk::<EXTENDED_LEN>()?;
        let [first, session, number, last] = words(head);
        // The constants are swapped instead of the words, which the compiler then need not swap.
        let matches =
            |word: u64, [value, mask]: [u64; 2]| word.to_be() & mask.to_be() == value.to_be();
        let above_floor = u16::from_be_bytes([head[26], head[27]]);
        let is_named = head[4..6] == head[22..24] && number > above_floor.into();
        let is_fast = matches(first, FIRST) && matches(last, LAST);
        if !is_fast || !is_named || session == 0 || body.len() > EXTENDED_PAYLOAD {
            return None;
        }
        Some(Self {
            session,
            number,
            above_floor,
            reads: head[2] & 1 != 0,
            repeats: head[29] & REPEATS != 0,
            copies: head[29] & COPIES != 0,
            body,
        })
    }
}

/// An answer that is one packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct FastAnswer<'a> {
    pub(crate) session: u64,
    pub(crate) number: u64,
    pub(crate) executed: u64,
    pub(crate) outcome: Outcome,
    pub(crate) body: &'a [u8],
}

impl<'a> FastAnswer<'a> {
    /// `None` for any other packet, valid or not.
    #[inline]
    pub(crate) fn parse(datagram: &'a [u8]) -> Option<Self> {
        const FAILED: u64 = 1 << 32;
        let (head, rest) = datagram.split_first_chunk::<EXTENDED_LEN>()?;
        let (executed, body) = rest.split_first_chunk()?;
        let [first, session, number, last] = words(head);
        let usual =
            u64::from_be_bytes([MAGIC, 40, 0x11, 0xC0, 0, 0, 0, 1]) | (number & 0xFFFF) << 16;
        let outcome = if last & FAILED == 0 { Outcome::Done } else { Outcome::Failed };
        let is_fast =
            first == usual && last & !FAILED == LAST[0] && body.len() <= EXTENDED_RESPONSE_PAYLOAD;
        is_fast.then_some(Self {
            session,
            number,
            executed: u64::from_be_bytes(*executed),
            outcome,
            body,
        })
    }
}

#[inline]
fn words(head: &[u8; EXTENDED_LEN]) -> [u64; 4] {
    let (words, _) = head.as_chunks::<8>();
    core::array::from_fn(|at| u64::from_be_bytes(words[at]))
}
