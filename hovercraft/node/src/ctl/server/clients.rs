//! The TCP connections of `server try`.
//!
//! A connection holds at most [`WINDOW`] bytes in each direction, as it does in the proxy.

use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

use app_common::proxy::{accept_all, prepare_client, prepare_listener, reset};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use server_host::{Input, Output, WINDOW};

/// The most bytes that one entry takes from one connection.
const READ_MAX: u64 = 64 << 10;

/// An [`Input`] that owns its bytes.
pub(super) enum Event {
    Data(u64, Vec<u8>),
    Other(Input<'static>),
}

impl Event {
    pub(super) fn input(&self) -> Input<'_> {
        match self {
            Self::Data(connection, bytes) => Input::Data { connection: *connection, bytes },
            Self::Other(input) => *input,
        }
    }
}

/// The progress of one connection.
#[derive(Default)]
struct Flow {
    /// Bytes from the client, and how many of them the server has read.
    received: u64,
    consumed: u64,
    /// Bytes for the client, and how many it has taken before them.
    unsent: Vec<u8>,
    taken: u64,
    has_client_ended: bool,
    /// The server has half-closed, and the client does not know yet.
    is_end_pending: bool,
    is_closed: bool,
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}

impl Flow {
    /// The number of bytes that may be read from the client.
    fn room(&self) -> usize {
        let room = (WINDOW + self.consumed).saturating_sub(self.received).min(READ_MAX);
        if self.has_client_ended || self.is_closed { 0 } else { room.try_into().unwrap_or(0) }
    }

    /// Moves bytes in both directions. Returns whether the connection is still needed.
    fn exchange(
        &mut self,
        connection: u64,
        mut socket: &TcpStream,
        buffer: &mut [u8],
        events: &mut Vec<Event>,
    ) -> io::Result<bool> {
        if !self.unsent.is_empty()
            && let Some(count) = unless_blocked(socket.write(&self.unsent))?
        {
            self.unsent.drain(..count);
            self.taken += count as u64;
            events.push(Event::Other(Input::Taken { connection, offset: self.taken }));
        }
        if self.unsent.is_empty() && core::mem::take(&mut self.is_end_pending) {
            socket.shutdown(Shutdown::Write)?;
        }
        if let room @ 1.. = self.room()
            && let Some(count) = unless_blocked(socket.read(&mut buffer[..room]))?
        {
            self.received += count as u64;
            self.has_client_ended = count == 0;
            events.push(match count {
                0 => Event::Other(Input::End { connection }),
                _ => Event::Data(connection, buffer[..count].to_vec()),
            });
        }
        Ok(!self.is_closed || !self.unsent.is_empty())
    }
}

/// The listeners and their connections.
#[derive(Default)]
pub(super) struct Clients {
    /// Each has the server's port.
    listeners: Vec<(TcpListener, u16)>,
    open: BTreeMap<u64, (TcpStream, Flow)>,
    buffer: Vec<u8>,
    /// The number of connections so far.
    pub(super) opened: u64,
}

impl Clients {
    /// Accepts clients for a port of the server. Returns the address that was bound.
    pub(super) fn listen(&mut self, address: SocketAddr, port: u16) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind(address)?;
        prepare_listener(&listener)?;
        let bound = listener.local_addr()?;
        self.listeners.push((listener, port));
        Ok(bound)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Refuses new clients, and closes each connection after its output.
    pub(super) fn close(&mut self) {
        self.listeners.clear();
        self.open.values_mut().for_each(|(_, flow)| flow.is_closed = true);
    }

    fn wait(&self, at_most: Duration) {
        let listeners = self.listeners.iter().map(|(it, _)| PollFd::new(it, PollFlags::IN));
        let sockets = self.open.values().filter_map(|(socket, flow)| {
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::IN, flow.room() > 0);
            flags.set(
                PollFlags::OUT,
                !flow.unsent.is_empty() || flow.is_end_pending || flow.is_closed,
            );
            (!flags.is_empty()).then(|| PollFd::new(socket, flags))
        });
        let mut waits: Vec<_> = listeners.chain(sockets).collect();
        let _interrupted = poll(&mut waits, Some(&Timespec::try_from(at_most).unwrap_or_default()));
    }

    /// Waits for the clients, and returns what they did.
    pub(super) fn events(&mut self, wait: Duration) -> Result<Vec<Event>, String> {
        self.wait(wait);
        let mut events = Vec::new();
        for (listener, port) in &self.listeners {
            let accepted = accept_all(listener, |socket| {
                let Ok(peer) = prepare_client(&socket).and_then(|()| socket.peer_addr()) else {
                    return;
                };
                self.opened += 1;
                events.push(Event::Other(Input::Open {
                    connection: self.opened,
                    port: *port,
                    peer,
                }));
                self.open.insert(self.opened, (socket, Flow::default()));
            });
            accepted
                .map_err(|error| format!("cannot accept a client: {error}. Check `ulimit -n`"))?;
        }
        self.buffer.resize(READ_MAX.try_into().unwrap_or(0), 0);
        self.open.retain(|&connection, (socket, flow)| {
            flow.exchange(connection, socket, &mut self.buffer, &mut events).unwrap_or_else(|_| {
                events.push(Event::Other(Input::Reset { connection }));
                false
            })
        });
        Ok(events)
    }

    /// The number of bytes that the server has written to a connection, if it is open.
    pub(super) fn written(&self, connection: u64) -> Option<u64> {
        self.open.get(&connection).map(|(_, flow)| flow.taken + flow.unsent.len() as u64)
    }

    pub(super) fn deliver(&mut self, output: Output<'_>) {
        let (Output::Data { connection, .. }
        | Output::End { connection }
        | Output::Reset { connection }
        | Output::Closed { connection }
        | Output::Consumed { connection, .. }) = output
        else {
            return;
        };
        let Some((socket, flow)) = self.open.get_mut(&connection) else { return };
        match output {
            Output::Data { bytes, .. } => flow.unsent.extend_from_slice(bytes),
            Output::End { .. } => flow.is_end_pending = true,
            Output::Consumed { offset, .. } => flow.consumed = offset,
            Output::Reset { .. } => reset(socket),
            _ => flow.is_closed = true,
        }
    }
}
