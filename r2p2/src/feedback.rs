//! FEEDBACK: a node reports to the router or middlebox that a request has completed (wire.md 1.6 and 6, HC10).
//!
//! ```text
//!   0  0xCC
//!   1  8             uninitialized in the reference implementation
//!   2  0x20, or 0x22 when the request was an ordered one
//!   3  0xC0          uninitialized in the reference implementation
//!   4  count     4   requests that this node finished, wrapping (uninitialized in the reference implementation)
//!   8  id        2   of the finished request
//!  10  port      2   of the client
//!  12  address   4   of the client, IPv4
//! ```
//!
//! An ordered request frees a slot of the group. Any other request frees one of the router's slots for this server. The
//! two have separate counts.
//!
//! All fields are big endian. A client with an IPv6 address is reported as 0.0.0.0, and only the count matters then.

use core::net::Ipv4Addr;

use zerocopy::byteorder::network_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::header::{HEADER_LEN, MAGIC, MessageKind, Policy};
use crate::packet::ParseError;
use crate::request_id::ClientAddress;

/// Bytes of a FEEDBACK packet.
pub const FEEDBACK_LEN: usize = size_of::<RawFeedback>();

const OWN_SIZE: u8 = 8;
const OWN_FLAGS: u8 = 0xC0;

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct RawFeedback {
    magic: u8,
    header_size: u8,
    type_policy: u8,
    flags: u8,
    count: U32,
    request_id: U16,
    client_port: U16,
    client_ip: [u8; 4],
}

const _: () = assert!(FEEDBACK_LEN == 16 && OWN_SIZE as usize == HEADER_LEN);

/// A report that one request has completed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Feedback {
    /// Requests that the sender has finished so far, wrapping. `None` if the sender does not count, like the reference
    /// implementation. Its uninitialized bytes may look like a count, which causes an error until the next resync.
    pub count: Option<u32>,
    /// Id of the request.
    pub request_id: u16,
    /// The client's UDP port.
    pub client_port: u16,
    /// The client's address.
    pub client_ip: Ipv4Addr,
    /// It was an ordered request, and the count is of those.
    pub ordered: bool,
}

impl Feedback {
    /// Feedback about a request of `client`.
    #[must_use]
    pub fn new(count: u32, request_id: u16, client: ClientAddress, ordered: bool) -> Self {
        let ip = core::net::Ipv6Addr::from(client.ip).to_ipv4_mapped();
        Self {
            count: Some(count),
            request_id,
            client_port: client.port,
            client_ip: ip.unwrap_or(Ipv4Addr::UNSPECIFIED),
            ordered,
        }
    }

    /// Reads a whole datagram.
    ///
    /// # Errors
    ///
    /// [`ParseError`] when it is no FEEDBACK packet.
    pub fn parse(datagram: &[u8]) -> Result<Self, ParseError> {
        let Ok((raw, _)) = RawFeedback::read_from_prefix(datagram) else {
            return Err(ParseError::Truncated(datagram.len()));
        };
        if raw.magic != MAGIC {
            return Err(ParseError::Magic(raw.magic));
        }
        if MessageKind::from_nibble(raw.type_policy >> 4)? != MessageKind::Feedback {
            return Err(ParseError::Kind(raw.type_policy >> 4));
        }
        let ours = raw.header_size == OWN_SIZE && raw.flags == OWN_FLAGS;
        Ok(Self {
            count: ours.then(|| raw.count.get()),
            request_id: raw.request_id.get(),
            client_port: raw.client_port.get(),
            client_ip: Ipv4Addr::from(raw.client_ip),
            ordered: ours && raw.type_policy & 0x0F == Policy::Replicated as u8,
        })
    }

    /// The datagram.
    #[must_use]
    pub fn emit(&self) -> [u8; FEEDBACK_LEN] {
        let ours = self.count.is_some();
        let policy = if self.ordered { Policy::Replicated } else { Policy::Unrestricted };
        zerocopy::transmute!(RawFeedback {
            magic: MAGIC,
            header_size: if ours { OWN_SIZE } else { 0 },
            type_policy: (MessageKind::Feedback as u8) << 4 | policy as u8,
            flags: if ours { OWN_FLAGS } else { 0 },
            count: U32::new(self.count.unwrap_or(0)),
            request_id: U16::new(self.request_id),
            client_port: U16::new(self.client_port),
            client_ip: self.client_ip.octets(),
        })
    }
}
