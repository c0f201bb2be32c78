//! Named pipes. Unlike a pipe of `net`, one can have any number of readers and writers.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::InodeId;
use crate::abi::{
    EINVAL, ENXIO, EPIPE, O_ACCMODE, O_NONBLOCK, O_RDONLY, O_WRONLY, POLLERR, POLLHUP, POLLIN,
    POLLOUT, Result, SIGPIPE, Stop, ensure,
};
use crate::descriptors::{DescriptionId, Kind};
use crate::io::Buffers;
use crate::kernel::Kernel;
use crate::net::{ATOMIC, LOCAL_CAPACITY};
use crate::time::NEVER;

/// A named pipe that is open.
#[derive(Debug, Default)]
pub(crate) struct Fifo {
    pub(crate) bytes: VecDeque<u8>,
    ends: Vec<DescriptionId>,
}

impl Kernel {
    fn fifo(&mut self, inode: InodeId) -> &mut Fifo {
        self.fifos.entry(inode).or_default()
    }

    /// Whether it is open in another mode than this one.
    fn has_end_besides(&self, inode: InodeId, mode: u64) -> bool {
        let mut ends = self.fifos.get(&inode).into_iter().flat_map(|fifo| &fifo.ends);
        ends.any(|&end| self.descriptions[end].flags & O_ACCMODE != mode)
    }

    fn notify_ends(&mut self, inode: InodeId) {
        self.fifo(inode).ends.clone().into_iter().for_each(|end| self.notify(end));
    }

    pub(super) fn open_fifo(&mut self, inode: InodeId, flags: u64) -> Result {
        let (mode, waits) = (flags & O_ACCMODE, flags & O_NONBLOCK == 0);
        let has_partner = mode > O_WRONLY || self.has_end_besides(inode, mode);
        ensure(mode != O_ACCMODE, EINVAL)?;
        ensure(has_partner || waits || mode == O_RDONLY, ENXIO)?;
        let fd = self.open_description(Kind::Fifo { inode, had_partner: has_partner }, flags)?;
        for end in self.fifo(inode).ends.clone() {
            let other = &mut self.descriptions[end];
            if let Kind::Fifo { had_partner, .. } = &mut other.kind {
                *had_partner |= other.flags & O_ACCMODE != mode;
            }
        }
        let id = self.description(fd)?;
        self.fifo(inode).ends.push(id);
        self.notify_ends(inode);
        if waits { self.await_partner(fd) } else { Ok(fd) }
    }

    /// A blocked `open` already has its descriptor. The call's progress is that number plus one.
    pub(super) fn await_partner(&mut self, fd: u64) -> Result {
        let id = self.description(fd)?;
        if !matches!(self.descriptions[id].kind, Kind::Fifo { had_partner: false, .. }) {
            return Ok(fd);
        }
        self.call().progress = fd + 1;
        self.watch(id);
        let stop = self.block(NEVER);
        if stop != Stop::Blocked {
            self.close(fd)?;
        }
        Err(stop)
    }

    pub(crate) fn close_fifo(&mut self, inode: InodeId, id: DescriptionId) {
        self.fifo(inode).ends.retain(|&end| end != id);
        self.notify_ends(inode);
        if self.fifo(inode).ends.is_empty() {
            self.fifos.remove(&inode);
        }
    }

    pub(crate) fn fifo_readiness(&self, inode: InodeId, had_partner: bool, flags: u64) -> u32 {
        let when = |condition: bool, events: u32| if condition { events } else { 0 };
        let (len, mode) =
            (self.fifos.get(&inode).map_or(0, |it| it.bytes.len()), flags & O_ACCMODE);
        let reading = when(len > 0, POLLIN)
            | when(had_partner && !self.has_end_besides(inode, O_RDONLY), POLLHUP);
        let writing = when(len + ATOMIC <= LOCAL_CAPACITY, POLLOUT)
            | when(!self.has_end_besides(inode, O_WRONLY), POLLERR);
        when(mode != O_WRONLY, reading) | when(mode != O_RDONLY, writing)
    }

    pub(crate) fn read_fifo(
        &mut self,
        id: DescriptionId,
        inode: InodeId,
        to: Buffers<'_>,
    ) -> Result {
        let bytes = &mut self.fifo(inode).bytes;
        let len = bytes.len().min(to.len() as usize);
        to.scatter(0, &bytes.make_contiguous()[..len])?;
        bytes.drain(..len);
        if len > 0 {
            self.notify_ends(inode);
        } else if to.len() > 0 && self.has_end_besides(inode, O_RDONLY) {
            return Err(self.wait_for(id, false, NEVER));
        }
        Ok(len as u64)
    }

    pub(crate) fn write_fifo(
        &mut self,
        id: DescriptionId,
        inode: InodeId,
        from: Buffers<'_>,
    ) -> Result {
        let (done, total) = (self.call().progress, from.len());
        if done >= total {
            return Ok(done);
        } else if !self.has_end_besides(inode, O_WRONLY) {
            self.signal_me(SIGPIPE);
            return ensure(done > 0, EPIPE).map(|()| done);
        }
        let fifo = self.fifos.entry(inode).or_default();
        let len = (total - done).min((LOCAL_CAPACITY - fifo.bytes.len()) as u64);
        if len >= (total - done).min(ATOMIC as u64) {
            fifo.bytes.extend(from.gather(done, len, &mut self.spare_bytes)?);
            self.call().progress += len;
            self.notify_ends(inode);
        }
        let done = self.call().progress;
        if done == total {
            return Ok(done);
        }
        let stop = self.wait_for(id, false, NEVER);
        Some(done).filter(|&done| done > 0 && stop != Stop::Blocked).ok_or(stop)
    }
}
