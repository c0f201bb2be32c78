//! The connections of clients, as the node reports them.

use alloc::vec::Vec;
use core::net::IpAddr;

use super::{AF_INET, AF_INET6, AF_UNIX, ATOMIC, Address, Client, SOCK_STREAM, Socket, State};
use crate::abi::ECONNRESET;
use crate::descriptors::DescriptionId;
use crate::kernel::Kernel;
use crate::protocol::{self as p, Record, WINDOW, put};

/// A connection to a port on which the server does not listen yet.
pub(crate) type Waiting = DescriptionId;

/// A longer backlog drops connections when they are reset. It would grow forever if the server stopped accepting.
const BACKLOG_MAX: usize = 128;

impl Kernel {
    pub(crate) fn apply_to_connection(
        &mut self,
        Record { kind, a: connection, b, bytes }: Record<'_>,
    ) {
        let Some(&id) = self.connections.get(&connection) else {
            if kind == p::OPEN {
                self.open_connection(connection, b, bytes);
            }
            return;
        };
        let socket = self.socket_at(id);
        let State::Client(client) = &mut socket.state else { return };
        match kind {
            p::DATA if socket.is_ended => return,
            p::DATA if (socket.input.len() + bytes.len()) as u64 <= WINDOW => {
                socket.input.extend(bytes)
            }
            p::DATA | p::CLOSED => return self.reset(id, connection),
            p::END => socket.receive_end(),
            p::OFFSET => {
                let was_full = client.taken + WINDOW - client.sent < ATOMIC as u64;
                client.taken = b.clamp(client.taken, client.sent);
                if !was_full {
                    return;
                }
            }
            _ => return,
        }
        self.notify(id);
    }

    fn open_connection(&mut self, connection: u64, ports: u64, ip: &[u8]) {
        let ip = <[u8; 4]>::try_from(ip)
            .map(IpAddr::from)
            .or(<[u8; 16]>::try_from(ip).map(IpAddr::from));
        let id = self.add_socket(Socket {
            local: Address::loopback(ports as u16),
            remote: Address { ip: ip.ok(), port: (ports >> 16) as u16, ..Address::default() },
            state: State::Client(Client { connection, ..Client::default() }),
            ..Socket::new(AF_INET, SOCK_STREAM)
        });
        self.connections.insert(connection, id);
        if !self.offer(id) {
            self.waiting.push(id);
        }
    }

    fn reset(&mut self, id: DescriptionId, connection: u64) {
        self.connections.remove(&connection);
        put(&mut self.reply.clients, p::CLOSED, connection, 0, &[]);
        if self.is_corrected {
            self.lose_peer(id, true);
        } else {
            self.socket_at(id).error = Some(ECONNRESET);
            self.abandon(id);
        }
        if let Some(index) = self.waiting.iter().position(|&waiting| waiting == id) {
            self.waiting.remove(index);
            return self.release(id);
        }
        for index in 0..self.listeners.len() {
            if let State::Listening(backlog) = &mut self.socket_at(self.listeners[index]).state
                && backlog.len() > BACKLOG_MAX
                && let Some(place) = backlog.iter().rposition(|&other| other == id)
            {
                backlog.remove(place);
                return self.release(id);
            }
        }
    }

    /// Puts a connection into the backlog of a listener on its local address. Returns whether there is one.
    pub(super) fn offer(&mut self, id: DescriptionId) -> bool {
        let Socket { local, remote, .. } = self.socket_ref(id);
        let preferred = if remote.ip.is_some_and(|ip| ip.is_ipv6()) { AF_INET6 } else { AF_INET };
        let is_match = |listener: &Socket| match listener.domain {
            AF_UNIX if local.inode != 0 => listener.local.inode == local.inode,
            AF_UNIX => local.port == 0 && listener.local.name == local.name,
            _ => listener.local.port == local.port,
        };
        let mut found: Vec<_> =
            self.listeners.iter().copied().filter(|&it| is_match(self.socket_ref(it))).collect();
        if found.iter().any(|&it| self.socket_ref(it).domain == preferred) {
            found.retain(|&it| self.socket_ref(it).domain == preferred);
        }
        // Listeners that share a port take turns.
        let Some(&listener) = found.first() else { return false };
        self.listeners.retain(|&other| other != listener);
        self.listeners.push(listener);
        let &Socket { domain, options, .. } = self.socket_ref(listener);
        let socket = self.socket_at(id);
        socket.domain = domain;
        if socket.is_tcp() {
            socket.options = options;
        }
        if let State::Listening(backlog) = &mut self.socket_at(listener).state {
            backlog.push_back(id);
        }
        self.notify(listener);
        true
    }

    fn ports(&self) -> impl Iterator<Item = u16> {
        self.listeners.iter().map(|&id| self.socket_ref(id).local.port).filter(|&port| port != 0)
    }

    pub(crate) fn is_listening(&self) -> bool {
        self.program.ports.iter().all(|&wanted| self.ports().any(|port| port == wanted))
    }

    pub(crate) fn report_ports(&mut self) {
        if core::mem::take(&mut self.have_listeners_changed) {
            let ports: alloc::collections::BTreeSet<u16> = self.ports().collect();
            let bytes: Vec<u8> = ports.into_iter().flat_map(u16::to_le_bytes).collect();
            put(&mut self.reply.others, p::LISTENING, 0, 0, &bytes);
        }
    }
}
