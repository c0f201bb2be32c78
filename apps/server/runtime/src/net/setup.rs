//! The calls that create, name and connect sockets.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;

use super::{
    AF_INET, AF_INET6, AF_UNIX, Address, LOCAL_CAPACITY, SOCK_DGRAM, SOCK_STREAM, Socket, State,
};
use crate::abi::{
    AT_FDCWD, EADDRINUSE, EAFNOSUPPORT, ECONNREFUSED, EEXIST, EINVAL, EISCONN, ENETUNREACH,
    ENOPROTOOPT, ENOTCONN, EOPNOTSUPP, EPROTOTYPE, O_NONBLOCK, O_RDONLY, O_RDWR, O_WRONLY, Result,
    Stop, USER, ensure,
};
use crate::descriptors::Kind;
use crate::kernel::Kernel;
use crate::process::FIRST_ID;
use crate::protocol::{self as p, put};
use crate::sys::{read_u32, read_words, write_u32, write_user};
use crate::time::{NEVER, SECOND};

const SOL_SOCKET: u32 = 1;
const SO_REUSEPORT: u32 = 15;

impl Kernel {
    pub(crate) fn socket(&mut self, domain: u64, flags: u64) -> Result {
        let (domain, style) = (domain as u16, flags as u8 & 15);
        // libc asks netlink for the interfaces, and does without them.
        ensure(domain != 16, EAFNOSUPPORT)?;
        if !matches!(domain, AF_UNIX | AF_INET | AF_INET6)
            || !matches!(style, SOCK_STREAM | SOCK_DGRAM | 5)
        {
            return self.unsupported(
                format_args!("socket of domain {domain} and type {style}"),
                EAFNOSUPPORT,
            );
        }
        self.open_description(
            Kind::Socket(Box::new(Socket::new(domain, style))),
            flags & !15 | O_RDWR,
        )
    }

    /// Creates a pair of Unix sockets, or a pipe if there is no style.
    pub(crate) fn make_pair(&mut self, style: Option<u8>, flags: u64, at: u64) -> Result {
        self.free_descriptor(self.free_descriptor(0)? + 1)?;
        let new = || style.map_or(Socket::new(0, SOCK_STREAM), |style| Socket::new(AF_UNIX, style));
        let ends = [new(), new()].map(|socket| self.add_socket(socket));
        self.socket_at(ends[0]).is_shut = style.is_none();
        for (index, mode) in [O_RDONLY, O_WRONLY].into_iter().enumerate() {
            self.socket_at(ends[index]).state = State::Local(ends[1 - index]);
            self.descriptions[ends[index]].flags =
                style.map_or(mode, |_| O_RDWR) | flags & O_NONBLOCK;
        }
        let fds = [self.install(ends[0], flags, 0)?, self.install(ends[1], flags, 0)?];
        write_user(at, &(fds[0] | fds[1] << 32).to_le_bytes()).map(|()| 0)
    }

    fn ephemeral_port(&mut self) -> u16 {
        self.last_port = (self.last_port + 1) % 28_000;
        32_768 + self.last_port
    }

    pub(crate) fn bind(&mut self, fd: u64, at: u64, len: u64) -> Result {
        let id = self.socket_id(fd)?;
        let &Socket { domain, style, reuses_port, .. } = self.socket_ref(id);
        let mut address = Address::read(domain, at, len)?;
        let local = &self.socket_ref(id).local;
        ensure(!self.is_corrected || (local.port == 0 && local.name.is_empty()), EINVAL)?;
        if domain != AF_UNIX && address.port == 0 {
            address.port = self.ephemeral_port();
        } else if address.name.first().is_some_and(|&first| first != 0) {
            let file = self.create_socket_file(&address.name);
            address.inode = file.map_err(|stop| if stop == EEXIST { EADDRINUSE } else { stop })?;
        } else if domain != AF_UNIX && style == SOCK_DGRAM {
            self.reply.notice(format_args!(
                "the server has opened UDP port {}, but clients reach only TCP ports",
                address.port
            ));
        }
        let is_rival =
            |it: &Socket| (it.domain, it.style) == (domain, style) && it.local == address;
        ensure(
            reuses_port || !self.listeners.iter().any(|&it| is_rival(self.socket_ref(it))),
            EADDRINUSE,
        )?;
        self.socket_at(id).local = address;
        Ok(0)
    }

    pub(crate) fn listen(&mut self, fd: u64) -> Result {
        let id = self.socket_id(fd)?;
        let socket = self.socket_ref(id);
        ensure(socket.style != SOCK_DGRAM, EOPNOTSUPP)?;
        if matches!(socket.state, State::Listening(_)) {
            return Ok(0);
        }
        ensure(matches!(socket.state, State::Unconnected), EINVAL)?;
        ensure(
            !self.is_corrected || socket.domain != AF_UNIX || !socket.local.name.is_empty(),
            EINVAL,
        )?;
        if socket.domain != AF_UNIX && socket.local.port == 0 {
            self.socket_at(id).local.port = self.ephemeral_port();
        }
        self.socket_at(id).state = State::Listening(VecDeque::new());
        self.listeners.push(id);
        self.have_listeners_changed = true;
        let mut waiting = core::mem::take(&mut self.waiting);
        waiting.retain(|&connection| !self.offer(connection));
        self.waiting = waiting;
        Ok(0)
    }

    pub(crate) fn accept(&mut self, fd: u64, at: u64, len_at: u64, flags: u64) -> Result {
        let listener = self.socket_id(fd)?;
        self.free_descriptor(0)?;
        ensure(!self.is_corrected || self.socket_ref(listener).style != SOCK_DGRAM, EOPNOTSUPP)?;
        let Socket { state: State::Listening(backlog), timeouts, .. } = self.socket_at(listener)
        else {
            return Err(EINVAL);
        };
        let (Some(id), timeout) = (backlog.pop_front(), timeouts[0]) else {
            let timeout = self.socket_ref(listener).timeouts[0];
            return Err(self.wait_for(listener, false, timeout));
        };
        self.socket_at(id).timeouts[0] = timeout;
        self.descriptions[id].flags |= flags & O_NONBLOCK;
        let (fd, socket) = (self.install(id, flags, 0)?, self.socket_ref(id));
        socket.remote.write(socket.domain, at, len_at).map(|_| fd)
    }

    fn style_of_listener(&self, address: &Address) -> Option<u8> {
        let mut listeners = self.listeners.iter().map(|&id| self.socket_ref(id));
        let is_it = |it: &Address| {
            if address.inode == 0 { it.name == address.name } else { it.inode == address.inode }
        };
        listeners.find(|it| it.domain == AF_UNIX && is_it(&it.local)).map(|it| it.style)
    }

    /// A server can connect only to itself.
    pub(crate) fn connect(&mut self, fd: u64, at: u64, len: u64) -> Result {
        let id = self.socket_id(fd)?;
        let &Socket { domain, style, ref state, .. } = self.socket_ref(id);
        // Linux first looks for the listener of a Unix socket.
        let is_late = self.is_corrected && domain == AF_UNIX;
        let verdict = match state {
            State::Unconnected => Ok(()),
            State::Listening(_) if is_late => Err(EINVAL),
            _ => Err(EISCONN),
        };
        verdict.or_else(|stop| ensure(is_late, stop))?;
        let mut remote = Address::read(domain, at, len)?;
        if remote.name.first().is_some_and(|&first| first != 0) {
            remote.inode = self.resolve(AT_FDCWD, &remote.name, true)?;
        }
        if is_late && let Some(listening) = self.style_of_listener(&remote) {
            ensure(listening == style, if remote.inode == 0 { ECONNREFUSED } else { EPROTOTYPE })?;
            verdict?;
        }
        let is_local = remote.ip.is_none_or(|ip| ip.is_loopback() || ip.is_unspecified());
        if is_local && style != SOCK_DGRAM && verdict.is_ok() {
            let mut local = self.socket_ref(id).local.clone();
            if domain != AF_UNIX && local.port == 0 {
                local = Address { port: self.ephemeral_port(), ..remote.clone() };
            }
            let accepted = Socket {
                local: remote.clone(),
                remote: local.clone(),
                ..Socket::new(domain, style)
            };
            let peer = self.add_socket(accepted);
            if self.offer(peer) {
                self.socket_at(peer).state = State::Local(id);
                let socket = self.socket_at(id);
                (socket.state, socket.local, socket.remote) = (State::Local(peer), local, remote);
                self.notify(id);
                return Ok(0);
            }
            self.release(peer);
        }
        match remote.ip {
            // libc connects UDP sockets to sort the results of `getaddrinfo`.
            Some(_) if is_local && style == SOCK_DGRAM && remote.port != 53 => {}
            Some(ip) => self.reply.notice(format_args!(
                "refused a connection to {ip} port {}: a replicated server can connect only to itself",
                remote.port
            )),
            None => self.reply.notice(format_args!("nothing listens on {}", String::from_utf8_lossy(&remote.name))),
        }
        Err(if style == SOCK_DGRAM && domain != AF_UNIX { ENETUNREACH } else { ECONNREFUSED })
    }

    pub(crate) fn socket_name(&mut self, fd: u64, is_remote: bool, at: u64, len_at: u64) -> Result {
        let id = self.socket_id(fd)?;
        let socket = self.socket_ref(id);
        ensure(
            !is_remote || !matches!(socket.state, State::Unconnected | State::Listening(_)),
            ENOTCONN,
        )?;
        ensure(!(is_remote && self.is_corrected && socket.is_over()), ENOTCONN)?;
        if is_remote { &socket.remote } else { &socket.local }.write(socket.domain, at, len_at)
    }

    pub(crate) fn shutdown(&mut self, fd: u64, how: u64) -> Result {
        let id = self.socket_id(fd)?;
        if self.is_corrected && self.prepare_shutdown(id, how as u32)? {
            return Ok(0);
        }
        let socket = self.socket_at(id);
        ensure(!matches!(socket.state, State::Unconnected), ENOTCONN)?;
        let shuts = how as u32 != 0 && !socket.is_shut;
        (socket.is_ended, socket.is_shut) =
            (socket.is_ended || how as u32 != 1, socket.is_shut || shuts);
        match socket.state {
            State::Client(client) if shuts => {
                put(&mut self.reply.clients, p::END, client.connection, 0, &[])
            }
            State::Local(peer) if shuts => {
                self.socket_at(peer).receive_end();
                self.notify(peer);
            }
            State::Listening(_) => {
                let fresh = Socket::new(socket.domain, socket.style);
                let old = core::mem::replace(socket, fresh);
                self.close_socket(id, old);
            }
            _ => {}
        }
        self.notify(id);
        Ok(0)
    }

    /// Options that only tune a real network have no effect.
    pub(crate) fn setsockopt(&mut self, fd: u64, level: u64, name: u64, at: u64) -> Result {
        let id = self.socket_id(fd)?;
        match (level as u32, name as u32) {
            (SOL_SOCKET, SO_REUSEPORT) => self.socket_at(id).reuses_port = read_u32(at)? != 0,
            (SOL_SOCKET, name @ (20 | 21)) => {
                let [seconds, microseconds] = read_words(at)?;
                let timeout = seconds
                    .saturating_mul(SECOND)
                    .saturating_add(microseconds.saturating_mul(1_000));
                self.socket_at(id).timeouts[name as usize - 20] =
                    if timeout == 0 { NEVER } else { timeout };
            }
            // Zero-copy sends and kernel TLS would change what the calls mean.
            (SOL_SOCKET, 60) | (6, 31) => return Err(ENOPROTOOPT),
            _ => {}
        }
        Ok(0)
    }

    pub(crate) fn getsockopt(
        &mut self,
        fd: u64,
        level: u64,
        name: u64,
        at: u64,
        len_at: u64,
    ) -> Result {
        let id = self.socket_id(fd)?;
        let (socket, mut words) = (self.socket_at(id), [0_u32; 64]);
        let mut len = 4;
        match (level as u32, name as u32) {
            (SOL_SOCKET, 3) => words[0] = socket.style.into(),
            (SOL_SOCKET, 4) => {
                if let Some(Stop::Error(error)) = socket.error.take() {
                    words[0] = error.into();
                }
            }
            (SOL_SOCKET, 7 | 8) => words[0] = LOCAL_CAPACITY as u32,
            (SOL_SOCKET, SO_REUSEPORT) => words[0] = socket.reuses_port.into(),
            (SOL_SOCKET, 30) => words[0] = matches!(socket.state, State::Listening(_)).into(),
            (SOL_SOCKET, 39) => words[0] = socket.domain.into(),
            // SO_PEERCRED, SO_LINGER and the timeouts
            (SOL_SOCKET, 17) => {
                (words[0], words[1], words[2], len) = (FIRST_ID, USER as u32, USER as u32, 12)
            }
            (SOL_SOCKET, 13) => len = 8,
            (SOL_SOCKET, 20 | 21) => len = 16,
            // IP_OPTIONS and TCP_INFO
            (0, 4) => len = 0,
            (6, 11) => (words[0], len) = (1, 232),
            _ => {}
        }
        let len = read_u32(len_at)?.min(len);
        write_user(at, &words.map(u32::to_le_bytes).as_flattened()[..len as usize])?;
        write_u32(len_at, len)
    }
}
