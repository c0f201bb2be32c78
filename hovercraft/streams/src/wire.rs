//! The messages inside [frames](crate::frame) (docs/internals/wire.md, "Event streams").
//!
//! A client's frame has one [`Request`]. A node's frame has one or more [`Record`]s.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use crate::fields::{Fields, put_bytes, put_numbers};
use crate::segments::Stored;
use crate::{Cursor, Listen, Start};

/// The HTTP request that turns a connection to the admin port into one for this protocol.
pub const UPGRADE: &[u8] =
    b"GET /streams HTTP/1.1\r\nHost: hovercraft\r\nConnection: upgrade\r\nUpgrade: hovercraft-streams/1\r\n\r\n";

/// The node's response. Its nonce follows.
pub const UPGRADED: &[u8] =
    b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: hovercraft-streams/1\r\n\r\n";

/// The longest request of a read, in bytes.
pub const READ_MAX: usize = 64 << 10;

/// The longest frame of a client.
pub const REQUEST_FRAME_MAX: usize = READ_MAX + 256;

/// The longest reply to a read, in bytes.
pub const REPLY_MAX: usize = 64 << 20;

/// The longest frame of a node.
pub const RECORD_FRAME_MAX: usize = REPLY_MAX + 4_096;

/// What a client asks for.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Request {
    /// A random value, so that a recorded response cannot be replayed to this client.
    pub nonce: [u8; 16],
    /// The cluster that the client expects, or 0 for any.
    pub cluster: u64,
    /// The longest time for which the node may stay silent, in milliseconds.
    pub heartbeat_ms: u64,
    /// The operation.
    pub operation: Operation,
}

/// The operation of a [`Request`].
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Operation {
    /// Send events until the connection ends.
    Listen(Listen),
    /// Answer a query from a state that includes this log index.
    Read {
        /// The lowest acceptable index.
        index: u64,
        /// The service's request.
        body: Vec<u8>,
    },
    /// Tell which members vote. The reply has one byte for each member in [`Record::Accepted`], which is 1 for a voter.
    Voters,
}

impl Request {
    /// Creates the request from its fields.
    #[must_use]
    pub fn new(nonce: [u8; 16], cluster: u64, heartbeat_ms: u64, operation: Operation) -> Self {
        Self { nonce, cluster, heartbeat_ms, operation }
    }

    /// Appends its bytes.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.nonce);
        put_numbers(out, &[self.cluster, self.heartbeat_ms]);
        match &self.operation {
            Operation::Listen(Listen { stream, start, key, is_prefix }) => {
                out.extend([1, u8::from(*is_prefix)]);
                put_numbers(out, &[*stream]);
                put_bytes(out, &[key]);
                match start {
                    Start::Next => out.push(0),
                    Start::Oldest => out.push(1),
                    Start::AfterIndex(index) => {
                        out.extend([2].into_iter().chain(index.to_be_bytes()))
                    }
                    Start::After(cursor) => out.extend([3].into_iter().chain(cursor.to_bytes())),
                }
            }
            Operation::Read { index, body } => {
                out.push(2);
                put_numbers(out, &[*index]);
                put_bytes(out, &[body]);
            }
            Operation::Voters => out.push(3),
        }
    }

    /// Parses the payload of a frame. `None` if it is malformed.
    #[must_use]
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let fields = &mut Fields(payload);
        let (nonce, cluster, heartbeat_ms) = (fields.array()?, fields.u64()?, fields.u64()?);
        let operation = match fields.u8()? {
            1 => {
                let (is_prefix, stream, key) = (fields.flag()?, fields.u64()?, fields.bytes()?);
                let start = match fields.u8()? {
                    0 => Start::Next,
                    1 => Start::Oldest,
                    2 => Start::AfterIndex(fields.u64()?),
                    3 => Start::After(Cursor::from_bytes(fields.array()?)),
                    _ => return None,
                };
                Operation::Listen(Listen { stream, start, key: key.to_vec(), is_prefix })
            }
            2 => Operation::Read { index: fields.u64()?, body: fields.bytes()?.to_vec() },
            3 => Operation::Voters,
            _ => return None,
        };
        fields.0.is_empty().then_some(Self { nonce, cluster, heartbeat_ms, operation })
    }
}

/// Why a node ends a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum End {
    /// This node cannot serve now. Another one may.
    Unavailable,
    /// The service has closed the stream.
    Closed,
    /// The client expects another cluster.
    OtherCluster,
    /// The client lacks the right.
    Forbidden,
    /// The node or its service cannot serve this request.
    Unsupported,
}

const ENDS: [End; 5] =
    [End::Unavailable, End::Closed, End::OtherCluster, End::Forbidden, End::Unsupported];

/// A listener's position, without the parts that the connection fixes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Position {
    /// The generation of the stream. It is 0 while the listener has no position.
    pub generation: u64,
    /// The number of the last event that the listener has passed.
    pub number: u64,
}

/// A message from a node.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Record<'a> {
    /// The node serves the request. This is the first record, unless that is [`Self::End`]. A listener gets it again
    /// when the members change.
    Accepted {
        /// The cluster's ID.
        cluster: u64,
        /// The admin addresses of the members.
        members: Vec<SocketAddr>,
    },
    /// All events up to a log index have been sent. It also serves as a heartbeat.
    Progress(Position, u64),
    /// Events were dropped, and their number if it is known.
    Gap(Position, Option<u64>),
    /// An event.
    Event {
        /// Whether no other event of its entry follows.
        is_last: bool,
        /// The position after it.
        position: Position,
        /// Its log index.
        index: u64,
        /// Its key.
        key: &'a [u8],
        /// Its body.
        body: &'a [u8],
    },
    /// The reply to a read.
    Reply {
        /// The log index of the state.
        index: u64,
        /// Whether the service reports a failure.
        is_failed: bool,
        /// The service's reply.
        body: &'a [u8],
    },
    /// The last record, with a message for the user.
    End(End, &'a str),
}

/// The offset of `is_last` in an event's record.
pub(crate) const IS_LAST: usize = 1;

impl<'a> Record<'a> {
    /// Appends its bytes.
    pub fn write(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Accepted { cluster, ref members } => {
                out.extend([1, u8::try_from(members.len()).unwrap_or(u8::MAX)]);
                put_numbers(out, &[cluster]);
                for member in members.iter().take(u8::MAX.into()) {
                    out.extend(match member.ip() {
                        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
                        IpAddr::V6(ip) => ip.octets(),
                    });
                    out.extend(member.port().to_be_bytes());
                }
            }
            Self::Progress(Position { generation, number }, index) => {
                out.push(2);
                put_numbers(out, &[generation, number, index]);
            }
            Self::Gap(Position { generation, number }, missed) => {
                out.push(3);
                put_numbers(out, &[generation, number, missed.unwrap_or(0)]);
            }
            Self::Event { is_last, position, index, key, body } => {
                out.extend([4, is_last.into()]);
                put_numbers(out, &[position.generation, position.number]);
                Stored::write(out, index, key, &[body]);
            }
            Self::Reply { index, is_failed, body } => {
                out.extend([5, is_failed.into()]);
                put_numbers(out, &[index]);
                put_bytes(out, &[body]);
            }
            Self::End(end, text) => {
                out.extend([6, end as u8]);
                put_bytes(out, &[text.as_bytes()]);
            }
        }
    }

    /// Parses the first record of `payload`, and removes its bytes. `None` if it is malformed.
    pub fn take(payload: &mut &'a [u8]) -> Option<Self> {
        let fields = &mut Fields(payload);
        let position =
            |it: &mut Fields<'_>| Some(Position { generation: it.u64()?, number: it.u64()? });
        let record = match fields.u8()? {
            1 => {
                let (count, cluster) = (fields.u8()?, fields.u64()?);
                let member = |_| {
                    let ip = Ipv6Addr::from(fields.array::<16>()?).to_canonical();
                    Some(SocketAddr::new(ip, u16::from_be_bytes(fields.array()?)))
                };
                Self::Accepted { cluster, members: (0..count).map(member).collect::<Option<_>>()? }
            }
            2 => Self::Progress(position(fields)?, fields.u64()?),
            3 => Self::Gap(position(fields)?, Some(fields.u64()?).filter(|&missed| missed > 0)),
            4 => {
                let (is_last, position) = (fields.flag()?, position(fields)?);
                let Stored { index, key, body } = Stored::read(fields)?;
                Self::Event { is_last, position, index, key, body }
            }
            5 => Self::Reply {
                is_failed: fields.flag()?,
                index: fields.u64()?,
                body: fields.bytes()?,
            },
            6 => {
                let end = *ENDS.get(usize::from(fields.u8()?))?;
                Self::End(end, str::from_utf8(fields.bytes()?).ok()?)
            }
            _ => return None,
        };
        *payload = fields.0;
        Some(record)
    }
}
