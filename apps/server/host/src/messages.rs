//! The inputs and outputs of an instance, and their records.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::protocol::{self as p, Record, put, word};
use crate::{Limits, Usage, call_names};

/// An input of the server. Any sequence is safe, because inputs for unknown connections are ignored.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Input<'a> {
    /// A client has connected. The connection waits until the server listens on the port.
    Open {
        /// An ID that no open connection has.
        connection: u64,
        /// The server's port.
        port: u16,
        /// The client's address.
        peer: SocketAddr,
    },
    /// A client has sent bytes. More than [`WINDOW`](crate::WINDOW) unread bytes reset the connection.
    Data {
        /// The connection.
        connection: u64,
        /// The bytes.
        bytes: &'a [u8],
    },
    /// A client will send no more, but still receives.
    End {
        /// The connection.
        connection: u64,
    },
    /// A client is gone.
    Reset {
        /// The connection.
        connection: u64,
    },
    /// A client has received output. The server's writes block [`WINDOW`](crate::WINDOW) bytes after it.
    Taken {
        /// The connection.
        connection: u64,
        /// The total number of bytes.
        offset: u64,
    },
    /// A signal for the server's first process.
    Signal(u8),
    /// A new secret seed for all later randomness.
    Reseed([u8; 32]),
    /// The Unix time of this step, in microseconds. It sets the server's calendar clock.
    Date(u64),
    /// New limits. What the server already uses stays, even if it exceeds them.
    Limits(Limits),
}

impl Input<'_> {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::Open { connection, port, peer } => {
                let ports = u64::from(port) | u64::from(peer.port()) << 16;
                match peer.ip().to_canonical() {
                    IpAddr::V4(ip) => put(out, p::OPEN, connection, ports, &ip.octets()),
                    IpAddr::V6(ip) => put(out, p::OPEN, connection, ports, &ip.octets()),
                }
            }
            Self::Data { connection, bytes } => put(out, p::DATA, connection, 0, bytes),
            Self::End { connection } => put(out, p::END, connection, 0, &[]),
            Self::Reset { connection } => put(out, p::CLOSED, connection, 0, &[]),
            Self::Taken { connection, offset } => put(out, p::OFFSET, connection, offset, &[]),
            Self::Signal(signal) => put(out, p::SIGNAL, signal.into(), 0, &[]),
            Self::Reseed(seed) => put(out, p::SEED, 0, 0, &seed),
            Self::Limits(limits) => limits.put(out),
            Self::Date(date_us) => put(out, p::DATE, date_us, 0, &[]),
        }
    }
}

/// An output of the server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Output<'a> {
    /// Bytes for a client.
    Data {
        /// The connection.
        connection: u64,
        /// The bytes.
        bytes: &'a [u8],
    },
    /// The server will send no more, but still receives.
    End {
        /// The connection.
        connection: u64,
    },
    /// The last output of a connection. It is not sent when the server exits.
    Closed {
        /// The connection.
        connection: u64,
    },
    /// The server has read input. It is sent after each quarter of [`WINDOW`](crate::WINDOW).
    Consumed {
        /// The connection.
        connection: u64,
        /// The total number of bytes.
        offset: u64,
    },
    /// The server's standard output and error.
    Log(&'a [u8]),
    /// A message of the runtime, such as the name of an unsupported system call.
    Notice(&'a str),
    /// A system call has returned. See [`Options::trace`](crate::Options::trace).
    Call(Call),
    /// The server has aborted a connection, so its client must get a reset. [`Self::Closed`] follows.
    Reset {
        /// The connection.
        connection: u64,
    },
}

impl<'a> Output<'a> {
    #[expect(clippy::cast_possible_truncation, reason = "one word holds two numbers")]
    pub(crate) fn of(Record { kind, a, b, bytes }: Record<'a>) -> Option<Self> {
        Some(match kind {
            p::DATA => Self::Data { connection: a, bytes },
            p::END => Self::End { connection: a },
            p::CLOSED => Self::Closed { connection: a },
            p::RESET => Self::Reset { connection: a },
            p::OFFSET => Self::Consumed { connection: a, offset: b },
            p::LOG => Self::Log(bytes),
            p::NOTICE => Self::Notice(str::from_utf8(bytes).ok()?),
            p::CALL => Self::Call(Call {
                thread: (a >> 32) as u32,
                number: a as u32,
                result: b.cast_signed(),
                hash: word(bytes),
            }),
            _ => return None,
        })
    }
}

/// A system call of the server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Call {
    /// The ID of the calling thread, as the server sees it.
    pub thread: u32,
    /// The call's number on x86-64.
    pub number: u32,
    /// Its result, or a negative error number.
    pub result: i64,
    /// The hash of all calls up to this one.
    pub hash: u64,
}

impl Call {
    /// The call's name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        call_names::syscall(self.number.into()).map_or("unknown", call_names::Syscall::name)
    }
}

/// How the server's first process has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Exit {
    /// It exited with this status.
    Status(u8),
    /// This signal killed it.
    Signal(u8),
}

impl Exit {
    /// The usual ends of a server that has obeyed this stop signal. Shells and Java add 128 to its number.
    #[must_use]
    pub fn orderly(signal: u8) -> [Self; 3] {
        [Self::Status(0), Self::Signal(signal), Self::Status(signal.saturating_add(128))]
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "exited with status {status}"),
            Self::Signal(signal) => write!(f, "was killed by signal {signal}"),
        }
    }
}

/// The server's state after a step. It is equal on all instances.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Step {
    /// The log time at which the server wants to run again without input.
    pub next_us: Option<u64>,
    /// Whether the server listens on all its ports.
    pub is_listening: bool,
    /// How the server has ended, if it has.
    pub exit: Option<Exit>,
    /// The hash of all output to clients so far.
    pub output_hash: u64,
    /// The hash of all system calls so far, and of the host files that the server has seen.
    pub call_hash: u64,
    /// What the server uses. The original [`Rules`](crate::Rules) do not report it.
    pub usage: Option<Usage>,
}

impl Step {
    pub(crate) fn of(done: Record<'_>) -> Self {
        let exit = match done.b.to_le_bytes() {
            [_, 0, status, ..] => Exit::Status(status),
            [_, signal, ..] => Exit::Signal(signal),
        };
        Self {
            next_us: Some(done.a).filter(|&next| next != u64::MAX),
            is_listening: done.b & p::IS_LISTENING != 0,
            exit: (done.b & p::HAS_EXITED != 0).then_some(exit),
            output_hash: word(done.bytes),
            call_hash: word(done.bytes.get(8..).unwrap_or_default()),
            usage: Usage::of(done.bytes),
        }
    }
}
