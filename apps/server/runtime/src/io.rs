//! Reads and writes on any descriptor.

use alloc::vec::Vec;

use crate::abi::{
    EAGAIN, EBADF, EINVAL, EISDIR, ESPIPE, O_ACCMODE, O_APPEND, O_NONBLOCK, O_PATH, O_RDONLY,
    O_WRONLY, Result, Stop, ensure,
};
use crate::descriptors::{Description, DescriptionId, Device, Kind};
use crate::fs::{InodeId, content};
use crate::kernel::Kernel;
use crate::protocol::{self as p, put, word};
use crate::sys::{read_user, read_words, write_user, write_words};
use crate::time::NEVER;

/// Long transfers pass through the runtime in parts of this size.
pub(crate) const PART: u64 = 256 << 10;
/// A step's log beyond this size is dropped.
const LOG_MAX: usize = 16 << 20;

/// The memory or the file of a transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Buffers<'a> {
    /// Addresses and lengths.
    User(&'a [[u64; 2]]),
    /// The source of `sendfile`.
    File { inode: InodeId, offset: u64, len: u64 },
}

impl Buffers<'_> {
    pub(crate) fn len(self) -> u64 {
        match self {
            Self::User(parts) => {
                parts.iter().fold(0, |sum, part| part[1].saturating_add(sum)).min(0x7fff_f000)
            }
            Self::File { len, .. } => len,
        }
    }

    /// Calls `copy` with the address and the range of each piece of `len` bytes, from `skip` on.
    fn pieces(
        self,
        mut skip: u64,
        len: usize,
        mut copy: impl FnMut(u64, core::ops::Range<usize>) -> Result<()>,
    ) -> Result<()> {
        let (Self::User(parts), mut done) = (self, 0) else { return Ok(()) };
        for &[address, size] in parts {
            let count = size.saturating_sub(skip).min((len - done) as u64) as usize;
            if count > 0 {
                copy(address.wrapping_add(skip), done..done + count)?;
            }
            (skip, done) = (skip.saturating_sub(size), done + count);
        }
        Ok(())
    }

    /// Reads `len` bytes into the start of `spare`.
    pub(crate) fn gather(self, skip: u64, len: u64, spare: &mut Vec<u8>) -> Result<&[u8]> {
        spare.resize(spare.len().max(len as usize), 0);
        let bytes = &mut spare[..len as usize];
        if let Self::File { inode, offset, .. } = self {
            content::read(inode, offset + skip, bytes);
        }
        self.pieces(skip, bytes.len(), |address, range| read_user(address, &mut bytes[range]))?;
        Ok(bytes)
    }

    /// Returns the number of bytes.
    pub(crate) fn scatter(self, skip: u64, bytes: &[u8]) -> Result {
        self.pieces(skip, bytes.len(), |address, range| write_user(address, &bytes[range]))
            .map(|()| bytes.len() as u64)
    }
}

/// Reads an array of `iovec`.
pub(crate) fn read_vectors(at: u64, count: u64) -> Result<Vec<[u64; 2]>> {
    ensure(count <= 1_024, EINVAL)?;
    (0..count).map(|index| read_words(at + 16 * index)).collect()
}

impl Kernel {
    /// Blocks until a description changes. The call's first argument must be its descriptor.
    pub(crate) fn wait_for(
        &mut self,
        id: DescriptionId,
        is_nonblocking: bool,
        timeout: u64,
    ) -> Stop {
        if is_nonblocking || self.descriptions[id].flags & O_NONBLOCK != 0 {
            return EAGAIN;
        }
        self.watch(id);
        self.call().serial = Some(self.descriptions[id].serial);
        match self.block(self.clock.after(timeout)) {
            crate::abi::ETIMEDOUT => EAGAIN,
            stop => stop,
        }
    }

    /// The description of a descriptor whose access mode is not `wrong_mode`.
    fn usable(&mut self, fd: u64, wrong_mode: u64, position: Option<u64>) -> Result<DescriptionId> {
        let id = self.description(fd)?;
        let description = &self.descriptions[id];
        ensure(
            description.flags & O_ACCMODE != wrong_mode && description.flags & O_PATH == 0,
            EBADF,
        )?;
        ensure(
            position.is_none() || matches!(description.kind, Kind::File { .. } | Kind::Device(_)),
            ESPIPE,
        )?;
        ensure(position.is_none_or(|position| position as i64 >= 0), EINVAL).map(|()| id)
    }

    pub(crate) fn read(&mut self, fd: u64, to: Buffers<'_>, position: Option<u64>) -> Result {
        let (id, len) = (self.usable(fd, O_WRONLY, position)?, to.len());
        match &mut self.descriptions[id].kind {
            Kind::Socket(_) if len == 0 && self.is_corrected => Ok(0),
            Kind::Socket(_) => self.receive_bytes(id, to, 0, &mut Vec::new()),
            &mut Kind::Fifo { inode, .. } => self.read_fifo(id, inode, to),
            Kind::File { inode, offset } => {
                let start = position.unwrap_or(*offset);
                let len = len.min(self.fs[*inode].size.saturating_sub(start));
                let from = Buffers::File { inode: *inode, offset: start, len };
                for done in (0..len).step_by(PART as usize) {
                    to.scatter(
                        done,
                        from.gather(done, PART.min(len - done), &mut self.spare_bytes)?,
                    )?;
                }
                *offset = position.map_or(start + len, |_| *offset);
                Ok(len)
            }
            Kind::Device(Device::Null | Device::Log) => Ok(0),
            &mut Kind::Device(device) => self.fill(to, device == Device::Random),
            Kind::Event { .. } | Kind::Timer { .. } if len < 8 => Err(EINVAL),
            Kind::Event { count: 0, .. } | Kind::Timer { count: 0, .. } => {
                Err(self.wait_for(id, false, NEVER))
            }
            Kind::Event { count, is_semaphore: true } => {
                *count -= 1;
                self.notify_writers(id);
                to.scatter(0, &1_u64.to_le_bytes())
            }
            Kind::Event { count, .. } | Kind::Timer { count, .. } => {
                let count = core::mem::take(count);
                self.notify_writers(id);
                to.scatter(0, &count.to_le_bytes())
            }
            &mut Kind::Signals { mask } if len >= 128 => {
                let (most, mut done) = (if self.is_corrected { len } else { 128 }, 0);
                while done + 128 <= most
                    && let Some(info) = self.take_signal(mask)
                {
                    done += to.scatter(done, info.fields().map(u32::to_le_bytes).as_flattened())?;
                }
                if done > 0 { Ok(done) } else { Err(self.wait_for(id, false, NEVER)) }
            }
            Kind::Directory { .. } => Err(EISDIR),
            _ => Err(EINVAL),
        }
    }

    /// An eventfd that was read has room again.
    fn notify_writers(&mut self, id: DescriptionId) {
        if self.is_corrected {
            self.notify(id);
        }
    }

    /// Fills buffers with random bytes or zeros.
    pub(crate) fn fill(&mut self, to: Buffers<'_>, is_random: bool) -> Result {
        let len = to.len();
        for done in (0..len).step_by(64) {
            let block = if is_random { self.random.block() } else { [0; 64] };
            to.scatter(done, &block[..(len - done).min(64) as usize])?;
        }
        Ok(len)
    }

    pub(crate) fn write(&mut self, fd: u64, from: Buffers<'_>, position: Option<u64>) -> Result {
        let (id, len) = (self.usable(fd, O_RDONLY, position)?, from.len());
        let appends = self.descriptions[id].flags & O_APPEND != 0;
        match &mut self.descriptions[id].kind {
            kind if len == 0 && self.is_corrected && (kind.is_pipe() || kind.inode().is_some()) => {
                Ok(0)
            }
            Kind::Socket(_) => self.send_bytes(id, from, 0, &[]),
            &mut Kind::Fifo { inode, .. } => self.write_fifo(id, inode, from),
            &mut Kind::File { inode, offset } => {
                let start = if appends { self.fs[inode].size } else { position.unwrap_or(offset) };
                let len = self.fit_write(inode, start, len)?;
                for done in (0..len).step_by(PART as usize) {
                    let bytes = from.gather(done, PART.min(len - done), &mut self.spare_bytes)?;
                    self.fs.write(inode, start + done, bytes, self.clock.date())?;
                }
                let offset = position.map_or(start + len, |_| offset);
                self.descriptions[id].kind = Kind::File { inode, offset };
                Ok(len)
            }
            Kind::Device(Device::Log) => {
                let bytes = from.gather(0, len.min(PART), &mut self.spare_bytes)?;
                if self.reply.others.len() < LOG_MAX {
                    put(&mut self.reply.others, p::LOG, 0, 0, bytes);
                }
                Ok(bytes.len() as u64)
            }
            Kind::Device(_) => Ok(len),
            Kind::Event { count, .. } if len >= 8 => {
                let added = word(from.gather(0, 8, &mut self.spare_bytes)?);
                if self.is_corrected && count.saturating_add(added) == u64::MAX {
                    ensure(added != u64::MAX, EINVAL)?;
                    return Err(self.wait_for(id, false, NEVER));
                }
                *count = count.saturating_add(added);
                self.notify(id);
                Ok(8)
            }
            _ => Err(EINVAL),
        }
    }

    pub(crate) fn sendfile(&mut self, to: u64, from: u64, position_at: u64, count: u64) -> Result {
        let id = self.usable(from, O_WRONLY, None)?;
        let Kind::File { inode, offset } = self.descriptions[id].kind else { return Err(EINVAL) };
        let [offset] = if position_at == 0 { [offset] } else { read_words(position_at)? };
        if self.is_corrected {
            let target = self.usable(to, O_RDONLY, None)?;
            let Description { flags, kind, .. } = &self.descriptions[target];
            ensure(
                offset as i64 >= 0 && (flags & O_APPEND == 0 || !matches!(kind, Kind::File { .. })),
                EINVAL,
            )?;
        }
        let len = count.min(self.fs[inode].size.saturating_sub(offset)).min(0x7fff_f000);
        let sent = self.write(to, Buffers::File { inode, offset, len }, None)?;
        if position_at == 0 {
            self.descriptions[id].kind = Kind::File { inode, offset: offset + sent };
        }
        write_words(position_at, [offset + sent]).map(|_| sent)
    }
}
