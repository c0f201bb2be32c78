//! Member discovery: a client's query and a node's reply (wire.md 6).
//!
//! ```text
//! question  REQUEST, flag 16, number = nonce, 199 bytes:
//!   0  flags       1        1  silent members, if the flags have REPORTS_SILENT  2
//! answer    RESPONSE, number = nonce, then:
//!   0  cluster id  8        8  epoch    8
//!  16  leader      1       17  members  1       18  flags  2
//!  20  for each member: id 1, IP 16, port 2
//! ```
//!
//! Invariants:
//! - Q1. No reply is longer than a query that [`question`] accepts, so forged queries cannot amplify traffic (HC13).
//! - Q2. A parsed [`MemberList`] has 1 to [`MEMBERS_MAX`] members, ascending by id from 1, at addresses that one host
//!   may have, and [`MemberList::emit`] writes the same bytes.

use core::net::SocketAddr;
use core::ops::Deref;

use zerocopy::byteorder::network_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::extension::{EXTENDED_LEN, EXTENDED_RESPONSE_LEN, Extension, Flags};
use crate::fragment::{Head, low_16};
use crate::header::{Header, MessageKind, Policy};
use crate::packet::{Packet, ParseError};
use crate::request_id::ClientAddress;

/// Members in one answer, at most.
pub const MEMBERS_MAX: usize = 9;

const FRONT_LEN: usize = size_of::<RawFront>();
const MEMBER_LEN: usize = size_of::<RawMember>();

/// Bytes of the longest answer's payload.
const LIST_MAX: usize = FRONT_LEN + MEMBERS_MAX * MEMBER_LEN;

/// Bytes of the longest answer.
const ANSWER_MAX: usize = EXTENDED_RESPONSE_LEN + LIST_MAX;

/// What follows the header of a question: as many bytes as make it as long as the longest answer (Q1).
pub const QUESTION_PAYLOAD: [u8; ANSWER_MAX - EXTENDED_LEN] = [0; ANSWER_MAX - EXTENDED_LEN];

/// Replaces [`QUESTION_PAYLOAD`] to report that the client bypasses its middleboxes. Earlier releases ignore the bit.
pub(crate) const BYPASS_PAYLOAD: [u8; QUESTION_PAYLOAD.len()] = {
    let mut payload = QUESTION_PAYLOAD;
    payload[0] = 1;
    payload
};

/// Replaces [`QUESTION_PAYLOAD`] to ask whether the server takes short requests alone. Earlier releases ignore the bit.
pub(crate) const LEADER_PAYLOAD: [u8; QUESTION_PAYLOAD.len()] = {
    let mut payload = QUESTION_PAYLOAD;
    payload[0] = 2;
    payload
};

/// The flag of a query whose next two bytes name the members that its client does not hear. Earlier releases ignore it.
const REPORTS_SILENT: u8 = 4;

/// The flag with which a leader answers [`LEADER_PAYLOAD`]. Earlier clients reject a list with any flag.
const TAKES_SHORT_REQUESTS: u16 = 1;

/// The flag with which a node answers a report while long replies fill its link.
const HAS_FULL_LINK: u16 = 2;

/// The longest request, in bytes, that a client sends only to a leader that [offers that](MemberList::takes_short_requests).
/// An append has space for four.
pub const LEADER_ONLY_MAX: usize = 256;

const _: () = assert!(FRONT_LEN == 20 && MEMBER_LEN == 19 && QUESTION_PAYLOAD.len() == 199);

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct RawFront {
    cluster: U64,
    epoch: U64,
    leader: u8,
    members: u8,
    flags: U16,
}

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct RawMember {
    id: u8,
    ip: [u8; 16],
    port: U16,
}

/// The address at which a member accepts requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Contact {
    /// Its number, from 1.
    pub id: u8,
    /// Its data address.
    pub data: SocketAddr,
}

/// The member list, as one member knows it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MemberList {
    /// The cluster ID, which changes at each bootstrap.
    pub cluster: u64,
    /// Log index of this membership configuration. The list with the higher epoch is newer.
    pub epoch: u64,
    /// Number of the leader; 0 = not known.
    pub leader: u8,
    members: [Contact; MEMBERS_MAX],
    len: u8,
    flags: u16,
}

/// A whole answer.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    bytes: [u8; ANSWER_MAX],
    len: usize,
}

/// The head of a question; [`QUESTION_PAYLOAD`] follows.
#[must_use]
pub fn ask(nonce: u64) -> Head {
    let header = Header::single(MessageKind::Request, Policy::Fixed, low_16(nonce));
    let flags = Flags { members: true, ..Flags::NONE };
    let extension = Extension { number: nonce, packets: 1, flags, ..Extension::default() };
    Head::new(&header, Some(&extension))
}

/// The nonce of a membership query. `None` if the packet has the flag but is malformed or too short (Q1).
#[must_use]
pub fn question(packet: &Packet<'_>) -> Option<u64> {
    let extension = packet.extension?;
    let flags = Flags { members: true, ..Flags::NONE };
    let asks = packet.header.kind == MessageKind::Request
        && packet.header.place.is_single()
        && (extension.session, extension.flags) == (0, flags)
        && packet.payload.len() >= QUESTION_PAYLOAD.len();
    asks.then_some(extension.number)
}

/// Whether a query reports that its client gets replies only by bypassing its middleboxes.
#[must_use]
pub fn reports_bypass(question: &Packet<'_>) -> bool {
    question.payload.first().is_some_and(|flags| flags & BYPASS_PAYLOAD[0] != 0)
}

/// Replaces [`QUESTION_PAYLOAD`] to report the members that the client does not hear.
pub(crate) fn reporting_silent(members: u16) -> [u8; QUESTION_PAYLOAD.len()] {
    let mut payload = QUESTION_PAYLOAD;
    payload[0] = REPORTS_SILENT;
    payload[1..3].copy_from_slice(&members.to_be_bytes());
    payload
}

/// The members that a query's client does not hear, if it reports them. Bit `n` stands for the member with ID `n`.
#[must_use]
pub fn reported_silent(question: &Packet<'_>) -> Option<u16> {
    let &[flags, high, low] = question.payload.first_chunk()?;
    (flags & REPORTS_SILENT != 0).then(|| u16::from_be_bytes([high, low]))
}

impl MemberList {
    /// A list; `None` when it could not be sent (Q2).
    #[must_use]
    pub fn new(
        cluster: u64,
        epoch: u64,
        leader: u8,
        members: impl Iterator<Item = Contact>,
    ) -> Option<Self> {
        let nobody = Contact { id: 0, data: ClientAddress::default().socket() };
        let mut list =
            Self { cluster, epoch, leader, members: [nobody; MEMBERS_MAX], len: 0, flags: 0 };
        for member in members {
            let before = list.members().last().map_or(0, |before| before.id);
            if member.id <= before || !is_one_host(member.data) {
                return None;
            }
            *list.members.get_mut(usize::from(list.len))? = member;
            list.len += 1;
        }
        (list.len > 0).then_some(list)
    }

    /// The members, in ascending order of ID.
    #[must_use]
    pub fn members(&self) -> &[Contact] {
        &self.members[..usize::from(self.len)]
    }

    /// Whether the sender leads, and its appends carry requests of up to [`LEADER_ONLY_MAX`] bytes to the followers.
    #[must_use]
    pub fn takes_short_requests(&self) -> bool {
        self.flags & TAKES_SHORT_REQUESTS != 0
    }

    /// The list of a leader that [takes short requests](Self::takes_short_requests). It says so only if `question` asks.
    #[must_use]
    pub fn offering_short_requests(self, question: &Packet<'_>) -> Self {
        let asks = question.payload.first().is_some_and(|flags| flags & LEADER_PAYLOAD[0] != 0);
        Self { flags: if asks { TAKES_SHORT_REQUESTS } else { 0 }, ..self }
    }

    /// Whether the sender asks for a pause in the client's checks, because its link is full.
    pub(crate) fn has_full_link(&self) -> bool {
        self.flags & HAS_FULL_LINK != 0
    }

    /// The list of a node whose link is full. It says so only if `question` [is a report](reported_silent).
    #[must_use]
    pub fn with_full_link(self, question: &Packet<'_>) -> Self {
        let flag = if reported_silent(question).is_some() { HAS_FULL_LINK } else { 0 };
        Self { flags: self.flags | flag, ..self }
    }

    /// Reads the payload of an answer.
    ///
    /// # Errors
    ///
    /// [`ParseError::Payload`] when Q2 does not hold.
    pub fn parse(payload: &[u8]) -> Result<Self, ParseError> {
        let bad = ParseError::Payload(payload.len());
        let (front, rest) = RawFront::read_from_prefix(payload).map_err(|_| bad)?;
        let members = <[RawMember]>::ref_from_bytes(rest).map_err(|_| bad)?;
        let flags = front.flags.get();
        if flags & !(TAKES_SHORT_REQUESTS | HAS_FULL_LINK) != 0
            || members.len() != usize::from(front.members)
        {
            return Err(bad);
        }
        let contacts = members.iter().map(|raw| Contact {
            id: raw.id,
            data: ClientAddress { ip: raw.ip, port: raw.port.get() }.socket(),
        });
        let list = Self::new(front.cluster.get(), front.epoch.get(), front.leader, contacts);
        Ok(Self { flags, ..list.ok_or(bad)? })
    }

    /// The answer to the question with this nonce.
    #[must_use]
    pub fn emit(&self, nonce: u64) -> Answer {
        let header = Header::single(MessageKind::Response, Policy::Fixed, low_16(nonce));
        let extension = Extension { number: nonce, packets: 1, ..Extension::default() };
        let front = RawFront {
            cluster: U64::new(self.cluster),
            epoch: U64::new(self.epoch),
            leader: self.leader,
            members: self.len,
            flags: U16::new(self.flags),
        };
        let mut answer = Answer { bytes: [0; ANSWER_MAX], len: 0 };
        answer.put(&Head::new(&header, Some(&extension)));
        answer.put(front.as_bytes());
        for member in self.members() {
            let ClientAddress { ip, port } = member.data.into();
            answer.put(RawMember { id: member.id, ip, port: U16::new(port) }.as_bytes());
        }
        answer
    }
}

impl Answer {
    fn put(&mut self, bytes: &[u8]) {
        self.bytes[self.len..][..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }
}

impl Deref for Answer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Whether a packet sent there reaches one host at most.
fn is_one_host(at: SocketAddr) -> bool {
    let broadcast = matches!(at, SocketAddr::V4(at) if at.ip().is_broadcast());
    at.port() != 0 && !at.ip().is_unspecified() && !at.ip().is_multicast() && !broadcast
}
