//! Sends and receives on sockets and pipes.

use alloc::vec::Vec;

use super::{ATOMIC, Client, LOCAL_CAPACITY, Message, SOCK_DGRAM, SOCK_STREAM, State};
use crate::abi::{
    EAGAIN, EINVAL, EMSGSIZE, ENETUNREACH, ENOTCONN, EOPNOTSUPP, EPIPE, O_CLOEXEC, O_NONBLOCK,
    Result, SIGPIPE, Stop, ensure,
};
use crate::descriptors::{DescriptionId, Kind};
use crate::io::{Buffers, read_vectors};
use crate::kernel::Kernel;
use crate::protocol::{self as p, WINDOW, put};
use crate::sys::{read_u32, read_words, write_u32, write_words};

const MSG_OOB: u64 = 1;
const MSG_PEEK: u64 = 2;
const MSG_TRUNC: u64 = 0x20;
const MSG_DONTWAIT: u64 = 0x40;
const MSG_WAITALL: u64 = 0x100;
const MSG_NOSIGNAL: u64 = 0x4000;
/// The level and the type of `SCM_RIGHTS`.
const RIGHTS: u64 = 1 | 1 << 32;
/// The most bytes of control messages in one call.
const CONTROL_MAX: u64 = 64 << 10;
/// A step ends after this much output. The heap never shrinks, and each checkpoint copies it.
const STEP_OUTPUT_MAX: usize = 15 << 20;

impl Kernel {
    /// The result of a call that cannot go on. It returns the bytes that it has transferred, unless it blocks.
    fn pause_transfer(&mut self, id: DescriptionId, flags: u64, direction: usize) -> Result {
        let stop =
            self.wait_for(id, flags & MSG_DONTWAIT != 0, self.socket_ref(id).timeouts[direction]);
        Some(self.call().progress).filter(|&done| done > 0 && stop != Stop::Blocked).ok_or(stop)
    }

    /// Appends the descriptions that come with the bytes to `rights`, or releases them if it has no capacity.
    pub(crate) fn receive_bytes(
        &mut self,
        id: DescriptionId,
        to: Buffers<'_>,
        flags: u64,
        rights: &mut Vec<DescriptionId>,
    ) -> Result {
        ensure(flags & MSG_OOB == 0, EINVAL)?;
        let (done, peeks) = (self.call().progress, flags & MSG_PEEK != 0);
        // Another thread may have shortened the buffers while the call was blocked.
        if done > 0 && done >= to.len() {
            return Ok(done);
        }
        let is_corrected = self.is_corrected;
        if is_corrected
            && done == 0
            && let Some(result) = self.check_receive(id)
        {
            return result;
        }
        let waits = flags & MSG_DONTWAIT == 0 && self.descriptions[id].flags & O_NONBLOCK == 0;
        let socket = self.socket_at(id);
        if !socket.has_input() {
            if let Some(error) = socket.error.take_if(|_| done == 0) {
                return Err(error);
            }
            return match socket.state {
                _ if is_corrected && socket.style == SOCK_DGRAM && !waits => Err(EAGAIN),
                State::Unconnected | State::Listening(_) if socket.style != SOCK_DGRAM => {
                    Err(ENOTCONN)
                }
                _ if socket.is_ended || to.len() == 0 => Ok(done),
                _ => self.pause_transfer(id, flags, 0),
            };
        }
        // A read never spans the start or the end of a message.
        let (available, is_message) = match socket.messages.front() {
            Some(next) if next.start == socket.consumed => (next.len, true),
            Some(next) => ((next.start - socket.consumed) as usize, false),
            None => (socket.input.len(), false),
        };
        let (len, (front, back)) =
            (available.min((to.len() - done) as usize), socket.input.as_slices());
        let first = to.scatter(done, &front[..len.min(front.len())])?;
        to.scatter(done + first, &back[..len - first as usize])?;
        if peeks {
            return Ok(len as u64);
        }
        let removed = if socket.style == SOCK_STREAM { len } else { available };
        socket.input.drain(..removed);
        socket.consumed += removed as u64;
        if socket.input.is_empty() {
            socket.input.shrink_to(4 * ATOMIC);
        }
        let (consumed, waits_for_all) =
            (socket.consumed, flags & MSG_WAITALL != 0 && socket.style == SOCK_STREAM);
        let received = is_message
            .then(|| socket.messages.pop_front())
            .flatten()
            .map(|it| it.rights)
            .unwrap_or_default();
        match &mut socket.state {
            State::Client(Client { connection, reported, .. })
                if consumed - *reported >= WINDOW / 4 =>
            {
                *reported = consumed;
                let connection = *connection;
                put(&mut self.reply.clients, p::OFFSET, connection, consumed, &[]);
            }
            &mut State::Local(peer) => self.notify(peer),
            _ => {}
        }
        self.call().progress += len as u64;
        if rights.capacity() == 0 {
            received.into_iter().for_each(|right| self.release(right));
        } else {
            rights.extend(received);
        }
        if waits_for_all && !is_message && self.call().progress < to.len() {
            return self.receive_bytes(id, to, flags, rights);
        }
        Ok(self.call().progress)
    }

    pub(crate) fn send_bytes(
        &mut self,
        id: DescriptionId,
        from: Buffers<'_>,
        flags: u64,
        rights: &[DescriptionId],
    ) -> Result {
        ensure(flags & MSG_OOB == 0, EOPNOTSUPP)?;
        let (done, total) = (self.call().progress, from.len());
        if self.is_corrected
            && done == 0
            && let Some(result) = self.check_send(id, total, flags & MSG_NOSIGNAL == 0)
        {
            return result;
        }
        let socket = self.socket_ref(id);
        let (room, is_stream) = (self.room(socket) as u64, socket.style == SOCK_STREAM);
        match socket.state {
            // The file of a blocked `sendfile` may have shrunk.
            _ if done > 0 && done >= total => return Ok(done),
            State::Unconnected | State::Listening(_) if !is_stream => return Err(ENETUNREACH),
            State::Local(_) | State::Client(_) if !socket.is_shut => {}
            _ if done > 0 => return Ok(done),
            State::Unconnected | State::Listening(_) => return Err(ENOTCONN),
            _ => {
                self.socket_at(id).error.take().map_or(Ok(()), Err)?;
                (flags & MSG_NOSIGNAL == 0).then(|| self.signal_me(SIGPIPE));
                return Err(EPIPE);
            }
        }
        ensure(is_stream || total <= LOCAL_CAPACITY as u64, EMSGSIZE)?;
        let len = (total - done).min(room);
        if len < total - done && (!is_stream || room < ATOMIC as u64) {
            return self.pause_transfer(id, flags, 1);
        }
        let bytes = from.gather(done, len, &mut self.spare_bytes)?;
        let Kind::Socket(socket) = &mut self.descriptions[id].kind else { return Err(EINVAL) };
        match &mut socket.state {
            State::Client(client) if len > 0 => {
                client.sent += len;
                put(&mut self.reply.clients, p::DATA, client.connection, 0, bytes);
                if self.reply.clients.len() >= STEP_OUTPUT_MAX {
                    self.end_step();
                }
            }
            &mut State::Local(peer_id) if len > 0 || !is_stream => {
                let Kind::Socket(peer) = &mut self.descriptions[peer_id].kind else {
                    return Err(EINVAL);
                };
                let (start, rights) =
                    (peer.consumed + peer.input.len() as u64, if done == 0 { rights } else { &[] });
                peer.input.extend(bytes);
                if !is_stream || !rights.is_empty() {
                    peer.messages.push_back(Message {
                        start,
                        len: len as usize,
                        rights: rights.to_vec(),
                    });
                }
                rights.iter().for_each(|&right| self.descriptions[right].references += 1);
                self.notify(peer_id);
            }
            _ => {}
        }
        self.call().progress += len;
        if done + len < total { self.pause_transfer(id, flags, 1) } else { Ok(total) }
    }

    pub(crate) fn sendto(&mut self, fd: u64, from: Buffers<'_>, flags: u64) -> Result {
        let id = self.socket_id(fd)?;
        self.send_bytes(id, from, flags, &[])
    }

    /// Returns the result of a receiving call, and `MSG_TRUNC` if a datagram did not fit.
    fn receive_message(
        &mut self,
        id: DescriptionId,
        to: Buffers<'_>,
        flags: u64,
        rights: &mut Vec<DescriptionId>,
    ) -> Result<(u64, u32)> {
        let socket = self.socket_ref(id);
        let next =
            socket.messages.front().filter(|_| self.is_corrected && socket.style != SOCK_STREAM);
        let whole = next.map_or(0, |it| it.len as u64);
        let len = self.receive_bytes(id, to, flags, rights)?;
        let result = if flags & MSG_TRUNC == 0 { len } else { len.max(whole) };
        Ok((result, if len < whole { MSG_TRUNC as u32 } else { 0 }))
    }

    pub(crate) fn recvfrom(
        &mut self,
        fd: u64,
        to: Buffers<'_>,
        flags: u64,
        address_len_at: u64,
    ) -> Result {
        let id = self.socket_id(fd)?;
        let (len, _) = self.receive_message(id, to, flags, &mut Vec::new())?;
        write_u32(address_len_at, 0).map(|_| len)
    }

    pub(crate) fn sendmsg(&mut self, fd: u64, at: u64, flags: u64) -> Result {
        let (id, [_, _, vectors, count, mut control, control_len]) =
            (self.socket_id(fd)?, read_words(at)?);
        ensure(control_len <= CONTROL_MAX, EINVAL)?;
        let (mut rights, end) = (Vec::new(), control.saturating_add(control_len));
        while control + 16 <= end {
            let [len, kind] = read_words(control)?;
            ensure((16..=end - control).contains(&len), EINVAL)?;
            for at in (control + 16..control + len).step_by(4).filter(|_| kind == RIGHTS) {
                rights.push(self.description(read_u32(at)?.into())?);
            }
            control += len.next_multiple_of(8);
        }
        self.send_bytes(id, Buffers::User(&read_vectors(vectors, count)?), flags, &rights)
    }

    pub(crate) fn recvmsg(&mut self, fd: u64, at: u64, flags: u64) -> Result {
        const TRUNCATED_CONTROL: u32 = 8;
        let (id, [_, _, vectors, count, control, control_len]) =
            (self.socket_id(fd)?, read_words(at)?);
        let mut rights = Vec::with_capacity(1);
        let (len, mut result_flags) = self.receive_message(
            id,
            Buffers::User(&read_vectors(vectors, count)?),
            flags,
            &mut rights,
        )?;
        let mut used = 16;
        for right in rights {
            if used + 4 > control_len {
                self.release(right);
            } else if let Ok(fd) =
                self.install(right, if flags >> 30 & 1 == 0 { 0 } else { O_CLOEXEC }, 0)
            {
                let _ = write_u32(control + used, fd as u32);
                used += 4;
                continue;
            }
            result_flags |= TRUNCATED_CONTROL;
        }
        if used > 16 {
            write_words(control, [used, RIGHTS])?;
        }
        write_u32(at + 8, 0)?;
        write_words(
            at + 40,
            [if used > 16 { used.next_multiple_of(8).min(control_len) } else { 0 }],
        )?;
        write_u32(at + 48, result_flags).map(|_| len)
    }
}
