//! How connections end under the corrected rules, and what calls on an ended or unconnected socket return.

use super::{AF_INET, AF_INET6, SOCK_DGRAM, SOCK_STREAM, Socket, State};
use crate::abi::{
    ECONNREFUSED, ECONNRESET, EINVAL, ENOTCONN, EPIPE, POLLHUP, POLLOUT, Result, SIGPIPE, Stop,
    ensure,
};
use crate::descriptors::DescriptionId;
use crate::kernel::Kernel;

impl Socket {
    pub(super) fn is_tcp(&self) -> bool {
        matches!(self.domain, AF_INET | AF_INET6) && self.style == SOCK_STREAM
    }

    /// Whether a TCP connection has been reset, or has ended in both directions.
    pub(super) fn is_over(&self) -> bool {
        self.is_tcp() && self.is_shut && (self.has_peer_ended || self.was_reset)
    }

    /// Whether closing it resets the connection.
    pub(super) fn aborts(&self) -> bool {
        (self.has_input() || self.is_refused || (self.is_tcp() && self.options.linger == [1, 0]))
            && !self.is_over()
    }

    pub(super) fn receive_end(&mut self) {
        (self.is_ended, self.has_peer_ended) = (true, true);
    }

    pub(super) fn receive_reset(&mut self) {
        if !self.is_over() {
            self.error =
                Some(if self.is_tcp() && self.has_peer_ended { EPIPE } else { ECONNRESET });
        }
        (self.is_ended, self.is_shut, self.was_reset) = (true, true, true);
    }

    /// The events that a socket has because it is not connected.
    pub(super) fn idle_events(&self) -> u32 {
        let is_idle = matches!(self.state, State::Unconnected) && self.style != SOCK_DGRAM;
        if is_idle { POLLOUT | POLLHUP } else { 0 }
    }
}

impl Kernel {
    /// Tells a socket that its peer has closed. A datagram socket learns that only when it sends.
    pub(super) fn lose_peer(&mut self, id: DescriptionId, is_abort: bool) {
        let socket = self.socket_at(id);
        socket.state = State::Abandoned;
        if socket.style != SOCK_DGRAM {
            if is_abort {
                socket.receive_reset();
            } else {
                socket.receive_end();
            }
            socket.is_shut |= !socket.is_tcp();
        }
        self.notify(id);
    }

    /// The result of a receiving call that the state of the socket decides.
    pub(super) fn check_receive(&mut self, id: DescriptionId) -> Option<Result> {
        let socket = self.socket_at(id);
        match socket.state {
            State::Unconnected | State::Listening(_) if socket.style == SOCK_STREAM => {
                Some(Err(if socket.is_tcp() { ENOTCONN } else { EINVAL }))
            }
            State::Unconnected | State::Listening(_) if socket.style != SOCK_DGRAM => {
                Some(Err(ENOTCONN))
            }
            _ if socket.style != SOCK_STREAM => socket.error.take().map(Err),
            _ => (socket.is_tcp() && socket.has_peer_ended && !socket.has_input()).then_some(Ok(0)),
        }
    }

    /// The result of a sending call that the state of the socket decides.
    pub(super) fn check_send(
        &mut self,
        id: DescriptionId,
        len: u64,
        signals: bool,
    ) -> Option<Result> {
        let is_peer_deaf = matches!(self.socket_ref(id).state, State::Local(peer) if self.socket_ref(peer).is_ended);
        let socket = self.socket_at(id);
        let (is_tcp, is_stream) = (socket.is_tcp(), socket.style == SOCK_STREAM);
        let pending = socket.error.take_if(|_| is_tcp || !is_stream);
        let error = match (pending, &socket.state) {
            _ if socket.is_pipe() => return None,
            (Some(error), _) => error,
            (_, State::Unconnected | State::Listening(_)) if is_tcp => EPIPE,
            // A UDP socket.
            (_, State::Unconnected) if socket.domain != super::AF_UNIX => return None,
            _ if socket.is_shut && socket.style == SOCK_DGRAM => EPIPE,
            (_, State::Unconnected | State::Listening(_)) => ENOTCONN,
            _ if socket.is_shut => EPIPE,
            // The closed peer answers these bytes with a reset.
            (_, State::Abandoned) if is_tcp => {
                if len > 0 {
                    socket.receive_reset();
                    self.notify(id);
                }
                return Some(Ok(len));
            }
            (_, State::Abandoned) => self.disconnect_datagrams(id),
            _ if !is_stream && is_peer_deaf => EPIPE,
            _ => return None,
        };
        if error == EPIPE && is_stream && signals {
            self.signal_me(SIGPIPE);
        }
        Some(Err(error))
    }

    /// Linux also discards what the closed peer has sent.
    fn disconnect_datagrams(&mut self, id: DescriptionId) -> Stop {
        let socket = self.socket_at(id);
        socket.state = State::Unconnected;
        socket.input.clear();
        let messages = core::mem::take(&mut socket.messages);
        messages.into_iter().flat_map(|it| it.rights).for_each(|right| self.release(right));
        ECONNREFUSED
    }

    /// Does what the original `shutdown` lacks. Returns whether nothing else is left to do.
    pub(super) fn prepare_shutdown(&mut self, id: DescriptionId, how: u32) -> Result<bool> {
        let socket = self.socket_at(id);
        ensure(how <= 2, EINVAL)?;
        ensure(!socket.is_over(), ENOTCONN)?;
        match socket.state {
            _ if socket.domain != super::AF_UNIX => return Ok(false),
            State::Listening(_) => return Ok(false),
            _ => {
                (socket.is_ended, socket.is_shut) =
                    (socket.is_ended || how != 1, socket.is_shut || how != 0)
            }
        }
        if let State::Local(peer_id) = socket.state
            && socket.style != SOCK_DGRAM
        {
            let peer = self.socket_at(peer_id);
            (peer.is_ended, peer.is_shut) = (peer.is_ended || how != 0, peer.is_shut || how != 1);
            self.notify(peer_id);
        }
        self.notify(id);
        Ok(true)
    }
}
