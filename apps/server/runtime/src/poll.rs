//! Readiness: `epoll`, `poll` and `select`.

use alloc::collections::BTreeMap;

use crate::abi::{
    EBADF, EEXIST, EINVAL, ELOOP, ENOENT, EPERM, ETIMEDOUT, O_PATH, POLLERR, POLLHUP, POLLIN,
    POLLOUT, Result, ensure,
};
use crate::descriptors::{DescriptionId, Kind};
use crate::kernel::Kernel;
use crate::sys::{read_u32, read_user, read_words, write_user, write_words};
use crate::time::{NEVER, split};

const EDGE_TRIGGERED: u32 = 1 << 31;
const ONE_SHOT: u32 = 1 << 30;
/// Epoll instances that watch each other are followed this deep.
const DEPTH_MAX: u32 = 4;

/// A description, and the descriptor under which it was registered.
type Key = (DescriptionId, u32);

#[derive(Debug)]
struct Interest {
    events: u32,
    data: u64,
    /// Its key in [`Epoll::queue`], if it is there.
    place: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Epoll {
    interests: BTreeMap<Key, Interest>,
    /// The interests that may be ready, in the order of their arrival.
    queue: BTreeMap<u64, Key>,
}

/// Adds an interest at the end of a queue, and returns its place.
fn enqueue(queue: &mut BTreeMap<u64, Key>, key: Key) -> u64 {
    let place = queue.last_key_value().map_or(0, |(last, _)| last + 1);
    queue.insert(place, key);
    place
}

impl Kernel {
    fn readiness_within(&self, id: DescriptionId, depth: u32) -> u32 {
        let readable = |is_readable: bool| if is_readable { POLLIN } else { 0 };
        let events = match &self.descriptions[id].kind {
            Kind::Socket(socket) => self.socket_readiness(socket),
            Kind::Event { count, .. } if self.is_corrected && *count == u64::MAX - 1 => POLLIN,
            Kind::Event { count, .. } => readable(*count > 0) | POLLOUT,
            &Kind::Fifo { inode, had_partner } => {
                self.fifo_readiness(inode, had_partner, self.descriptions[id].flags)
            }
            Kind::Timer { count, .. } => readable(*count > 0),
            Kind::Signals { mask } => readable(self.pending() & mask != 0),
            Kind::Epoll(epoll) => {
                let is_ready = |key: &Key| {
                    self.readiness_within(key.0, depth - 1) & epoll.interests[key].events != 0
                };
                readable(depth > 0 && epoll.queue.values().any(is_ready))
            }
            _ => POLLIN | POLLOUT,
        };
        // POLLRDNORM and POLLWRNORM
        events | (events & (POLLIN | POLLOUT)) << 6
    }

    fn readiness(&self, id: DescriptionId) -> u32 {
        self.readiness_within(id, DEPTH_MAX)
    }

    /// Wakes the current thread at the description's next change.
    pub(crate) fn watch(&mut self, id: DescriptionId) {
        let waiters = &mut self.descriptions[id].waiters;
        if !waiters.contains(&self.thread) {
            waiters.push(self.thread);
        }
    }

    /// Reports that a description may have become ready.
    pub(crate) fn notify(&mut self, id: DescriptionId) {
        self.notify_within(id, DEPTH_MAX);
    }

    fn notify_within(&mut self, id: DescriptionId, depth: u32) {
        for index in 0..self.descriptions[id].waiters.len() {
            self.wake(self.descriptions[id].waiters[index]);
        }
        self.descriptions[id].waiters.clear();
        for index in 0..self.descriptions[id].watchers.len() {
            let (epoll, fd) = self.descriptions[id].watchers[index];
            if depth > 0 && self.queue_interest(epoll, (id, fd)) {
                self.notify_within(epoll, depth - 1);
            }
        }
    }

    fn epoll(&mut self, id: DescriptionId) -> Result<&mut Epoll> {
        if let Kind::Epoll(epoll) = &mut self.descriptions[id].kind {
            Ok(epoll)
        } else {
            Err(EINVAL)
        }
    }

    /// Returns whether the interest may be ready.
    fn queue_interest(&mut self, epoll: DescriptionId, key: Key) -> bool {
        // The readiness of a signalfd depends on who asks.
        let events = if matches!(self.descriptions[key.0].kind, Kind::Signals { .. }) {
            POLLIN
        } else {
            self.readiness(key.0)
        };
        let Ok(epoll) = self.epoll(epoll) else { return false };
        let Some(interest) = epoll.interests.get_mut(&key).filter(|it| it.events & events != 0)
        else {
            return false;
        };
        interest.place.get_or_insert_with(|| enqueue(&mut epoll.queue, key));
        true
    }

    fn remove_interest(&mut self, epoll_id: DescriptionId, key: Key) -> Result {
        let epoll = self.epoll(epoll_id)?;
        if let Some(place) = epoll.interests.remove(&key).ok_or(ENOENT)?.place {
            epoll.queue.remove(&place);
        }
        self.descriptions[key.0].watchers.retain(|&watcher| watcher != (epoll_id, key.1));
        Ok(0)
    }

    /// Removes the interests in a description that closes, and its own.
    pub(crate) fn leave_epolls(&mut self, id: DescriptionId) {
        while let Some((epoll, fd)) = self.descriptions[id].watchers.pop() {
            let _ = self.remove_interest(epoll, (id, fd));
        }
        while let Some(key) =
            self.epoll(id).ok().and_then(|epoll| epoll.interests.keys().next().copied())
        {
            let _ = self.remove_interest(id, key);
        }
    }

    fn is_watched_by(&self, id: DescriptionId, epoll: DescriptionId, depth: u32) -> bool {
        let mut watchers = self.descriptions[id].watchers.iter();
        depth > 0
            && watchers.any(|&(it, _)| it == epoll || self.is_watched_by(it, epoll, depth - 1))
    }

    pub(crate) fn epoll_ctl(
        &mut self,
        epoll_fd: u64,
        operation: u64,
        fd: u64,
        event_at: u64,
    ) -> Result {
        let (id, key) = (self.description(epoll_fd)?, (self.description(fd)?, fd as u32));
        let kind = &self.descriptions[key.0].kind;
        ensure(
            kind.is_pipe() || (kind.inode().is_none() && !matches!(kind, Kind::Device(_))),
            EPERM,
        )?;
        ensure(id != key.0, EINVAL)?;
        if self.is_corrected && operation as u32 == 1 {
            self.epoll(id)?;
            ensure(!self.is_watched_by(id, key.0, DEPTH_MAX), ELOOP)?;
        }
        if operation as u32 == 2 {
            return self.remove_interest(id, key);
        }
        let (events, [data]) = (read_u32(event_at)? | POLLERR | POLLHUP, read_words(event_at + 4)?);
        let interests = &mut self.epoll(id)?.interests;
        match (operation as u32, interests.get_mut(&key)) {
            (1, None) => {
                interests.insert(key, Interest { events, data, place: None });
                self.descriptions[key.0].watchers.push((id, key.1));
            }
            (1, Some(_)) => return Err(EEXIST),
            (3, Some(interest)) => (interest.events, interest.data) = (events, data),
            (3, None) => return Err(ENOENT),
            _ => return Err(EINVAL),
        }
        if self.queue_interest(id, key) {
            self.notify(id);
        }
        Ok(0)
    }

    pub(crate) fn epoll_wait(&mut self, fd: u64, out: u64, most: u64, deadline: u64) -> Result {
        let (id, mut count) = (self.description(fd)?, 0);
        ensure(most as i32 > 0, EINVAL)?;
        for _ in 0..self.epoll(id)?.queue.len() {
            let Some((_, key)) = (count < u64::from(most as u32))
                .then(|| self.epoll(id).ok()?.queue.pop_first())
                .flatten()
            else {
                break;
            };
            let (ready, epoll) = (self.readiness(key.0), self.epoll(id)?);
            let Some(interest) = epoll.interests.get_mut(&key) else { continue };
            let (events, data) = (ready & interest.events, interest.data);
            let stays = events != 0 && interest.events & (EDGE_TRIGGERED | ONE_SHOT) == 0;
            interest.place = stays.then(|| enqueue(&mut epoll.queue, key));
            if events != 0 {
                interest.events *= u32::from(interest.events & ONE_SHOT == 0);
                write_user(
                    out + 12 * count,
                    &(u128::from(data) << 32 | u128::from(events)).to_le_bytes()[..12],
                )?;
                count += 1;
            }
        }
        if count == 0 {
            self.watch(id);
        }
        self.ready_or_block(count, deadline)
    }

    fn ready_or_block(&mut self, count: u64, deadline: u64) -> Result {
        match count {
            0 => Some(self.block(deadline)).filter(|&stop| stop != ETIMEDOUT).map_or(Ok(0), Err),
            _ => Ok(count),
        }
    }

    /// The events of a descriptor among those wanted. Without any, the thread wakes at the descriptor's next change.
    fn poll_one(&mut self, fd: u64, wanted: u32) -> Result<u32> {
        let id = self.description(fd)?;
        ensure(!self.is_corrected || self.descriptions[id].flags & O_PATH == 0, EBADF)?;
        let events = self.readiness(id) & wanted;
        if events == 0 {
            self.watch(id);
        }
        Ok(events)
    }

    pub(crate) fn poll(&mut self, at: u64, len: u64, deadline: u64) -> Result {
        const INVALID: u32 = 0x20;
        ensure(len <= 1 << 20, EINVAL)?;
        let mut count = 0;
        for at in (0..len).map(|index| at + 8 * index) {
            let [entry] = read_words(at)?;
            let wanted = u32::from((entry >> 32) as u16) | POLLERR | POLLHUP;
            let events = if (entry as i32) < 0 {
                0
            } else {
                self.poll_one(entry, wanted).unwrap_or(INVALID)
            };
            write_user(at + 6, &(events as u16).to_le_bytes())?;
            count += u64::from(events != 0);
        }
        self.ready_or_block(count, deadline)
    }

    /// `unit` is the length of the timeout's fraction.
    pub(crate) fn select(
        &mut self,
        len: u64,
        sets: [u64; 3],
        timeout_at: u64,
        unit: u64,
    ) -> Result {
        ensure(len as i32 >= 0, EINVAL)?;
        let len = (len as u32 as usize)
            .min(self.processes[self.process].descriptors.len().next_multiple_of(1_024));
        let size = len.div_ceil(64) * 8;
        let (mut bits, mut count) = (alloc::vec![0; 3 * size], 0);
        for ((at, set), wanted) in sets.into_iter().zip(bits.chunks_mut(size.max(1))).zip([
            POLLIN | POLLHUP | POLLERR,
            POLLOUT | POLLERR,
            0,
        ]) {
            if at != 0 {
                read_user(at, set)?;
            }
            for fd in 0..8 * size {
                if set[fd / 8] >> (fd % 8) & 1 != 0 {
                    let is_ready = fd < len && self.poll_one(fd as u64, wanted)? != 0;
                    set[fd / 8] ^= u8::from(!is_ready) << (fd % 8);
                    count += u64::from(is_ready);
                }
            }
        }
        let deadline = self.clock.after_user(timeout_at, unit)?;
        let result = self.ready_or_block(count, deadline);
        let deadline = self.call().deadline.unwrap_or(deadline);
        if !self.me().is_blocked && deadline != NEVER {
            // The timeout may be read-only.
            let _ = write_words(timeout_at, split(deadline.saturating_sub(self.clock.now), unit));
        }
        result?;
        let mut filled = sets.into_iter().zip(bits.chunks(size.max(1))).filter(|&(at, _)| at != 0);
        filled.try_for_each(|(at, set)| write_user(at, set)).map(|()| count)
    }
}
