//! Sockets and pipes, all in the runtime's memory. No real socket is involved.
//!
//! A connected socket's peer is another socket of the server, or a client behind a proxy.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::abi::{
    EINVAL, ENOTSOCK, O_RDWR, POLLERR, POLLHUP, POLLIN, POLLOUT, POLLRDHUP, Result, Stop,
};
use crate::descriptors::{DescriptionId, Kind};
use crate::kernel::Kernel;
use crate::protocol::{self as p, WINDOW, put};
use crate::time::NEVER;

mod address;
mod clients;
mod endings;
mod options;
mod setup;
mod transfer;

use address::Address;
pub(crate) use clients::Waiting;

/// The most unread bytes of a pipe, or of a socket between the server's own threads.
pub(crate) const LOCAL_CAPACITY: usize = 256 << 10;
/// A write of up to this size is never split, as for a pipe.
pub(crate) const ATOMIC: usize = 4_096;

const AF_UNIX: u16 = 1;
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;
const SOCK_STREAM: u8 = 1;
const SOCK_DGRAM: u8 = 2;

/// A connection of a client. The numbers are totals of bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Client {
    connection: u64,
    sent: u64,
    taken: u64,
    /// What the proxy knows to be consumed.
    reported: u64,
}

#[derive(Debug)]
enum State {
    Unconnected,
    Listening(VecDeque<DescriptionId>),
    Local(DescriptionId),
    Client(Client),
    /// The peer has closed.
    Abandoned,
}

/// A datagram, or the part of a stream that carries descriptors.
#[derive(Debug)]
struct Message {
    /// The total of bytes before it.
    start: u64,
    len: usize,
    rights: Vec<DescriptionId>,
}

#[derive(Debug)]
pub(crate) struct Socket {
    /// 0 for a pipe.
    domain: u16,
    style: u8,
    local: Address,
    remote: Address,
    state: State,
    input: VecDeque<u8>,
    consumed: u64,
    messages: VecDeque<Message>,
    /// No more input will arrive.
    is_ended: bool,
    /// No more output may be sent.
    is_shut: bool,
    /// The peer has reset the connection, and no call has reported it yet.
    error: Option<Stop>,
    /// How the peer has ended the connection. Only the corrected rules use these.
    has_peer_ended: bool,
    was_reset: bool,
    /// Its listener has closed before it was accepted.
    is_refused: bool,
    options: options::Options,
    reuses_port: bool,
    /// The timeouts for receiving and sending.
    timeouts: [u64; 2],
}

impl Socket {
    fn new(domain: u16, style: u8) -> Self {
        Self {
            domain,
            style,
            local: Address::default(),
            remote: Address::default(),
            state: State::Unconnected,
            input: VecDeque::new(),
            consumed: 0,
            messages: VecDeque::new(),
            is_ended: false,
            is_shut: false,
            error: None,
            has_peer_ended: false,
            was_reset: false,
            is_refused: false,
            options: options::Options::default(),
            reuses_port: false,
            timeouts: [NEVER; 2],
        }
    }

    pub(crate) fn is_pipe(&self) -> bool {
        self.domain == 0
    }

    fn has_input(&self) -> bool {
        !self.input.is_empty() || !self.messages.is_empty()
    }
}

impl Kernel {
    fn socket_at(&mut self, id: DescriptionId) -> &mut Socket {
        let Kind::Socket(socket) = &mut self.descriptions[id].kind else {
            unreachable!("not a socket")
        };
        socket
    }

    fn socket_ref(&self, id: DescriptionId) -> &Socket {
        let Kind::Socket(socket) = &self.descriptions[id].kind else {
            unreachable!("not a socket")
        };
        socket
    }

    fn socket_id(&mut self, fd: u64) -> Result<DescriptionId> {
        let id = self.description(fd)?;
        if matches!(&self.descriptions[id].kind, Kind::Socket(it) if !it.is_pipe()) {
            Ok(id)
        } else {
            Err(ENOTSOCK)
        }
    }

    fn add_socket(&mut self, socket: Socket) -> DescriptionId {
        self.add_description(Kind::Socket(Box::new(socket)), O_RDWR)
    }

    /// The number of bytes that a socket can send now.
    fn room(&self, socket: &Socket) -> usize {
        match socket.state {
            State::Client(client) => (client.taken + WINDOW - client.sent) as usize,
            State::Local(peer) => LOCAL_CAPACITY.saturating_sub(self.socket_ref(peer).input.len()),
            _ => LOCAL_CAPACITY,
        }
    }

    pub(crate) fn socket_readiness(&self, socket: &Socket) -> u32 {
        let when = |condition: bool, events: u32| if condition { events } else { 0 };
        let is_abandoned = matches!(socket.state, State::Abandoned);
        let writable = when(self.room(socket) >= ATOMIC || socket.is_shut, POLLOUT);
        match &socket.state {
            State::Listening(backlog) => when(!backlog.is_empty(), POLLIN),
            // A pipe's reading end is shut from the start.
            _ if socket.is_pipe() && socket.is_shut => {
                when(socket.has_input(), POLLIN) | when(is_abandoned, POLLHUP)
            }
            _ if socket.is_pipe() => writable | when(is_abandoned, POLLERR),
            _ => {
                when(socket.has_input(), POLLIN)
                    | writable
                    | when(socket.is_ended, POLLIN | POLLRDHUP)
                    | when(is_abandoned && !self.is_corrected, POLLHUP)
                    | when(socket.is_ended && socket.is_shut, POLLHUP)
                    | when(socket.error.is_some(), POLLERR)
                    | when(self.is_corrected, socket.idle_events())
            }
        }
    }

    /// `FIONREAD`.
    pub(crate) fn unread(&self, id: DescriptionId) -> Result<usize> {
        let socket = self.socket_ref(id);
        Ok(match socket.state {
            _ if !self.is_corrected => socket.input.len(),
            State::Listening(_) => return Err(EINVAL),
            State::Local(reader) if socket.is_pipe() && !socket.is_shut => {
                self.socket_ref(reader).input.len()
            }
            _ if socket.style == SOCK_DGRAM => socket.messages.front().map_or(0, |it| it.len),
            _ => socket.input.len(),
        })
    }

    /// Tells a socket that its peer is gone. The corrected rules use it only for pipes.
    fn abandon(&mut self, id: DescriptionId) {
        let socket = self.socket_at(id);
        (socket.state, socket.is_ended) = (State::Abandoned, true);
        self.notify(id);
    }

    pub(crate) fn close_socket(&mut self, id: DescriptionId, socket: Socket) {
        let (is_corrected, is_abort) = (self.is_corrected && !socket.is_pipe(), socket.aborts());
        match socket.state {
            State::Listening(backlog) => {
                self.listeners.retain(|&listener| listener != id);
                self.have_listeners_changed = true;
                for connection in backlog {
                    self.socket_at(connection).is_refused = true;
                    self.release(connection);
                }
            }
            State::Local(peer) if is_corrected => self.lose_peer(peer, is_abort),
            State::Local(peer) => self.abandon(peer),
            State::Client(Client { connection, .. }) => {
                self.connections.remove(&connection);
                if is_corrected && is_abort {
                    put(&mut self.reply.clients, p::RESET, connection, 0, &[]);
                }
                put(&mut self.reply.clients, p::CLOSED, connection, 0, &[]);
            }
            State::Unconnected | State::Abandoned => {}
        }
        socket
            .messages
            .into_iter()
            .flat_map(|message| message.rights)
            .for_each(|right| self.release(right));
    }
}
