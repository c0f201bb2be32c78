//! System V shared memory, on unnamed files.

use crate::abi::{EEXIST, EINVAL, ENOENT, PROT_READ, PROT_WRITE, Result, USER, ensure, page_up};
use crate::fs::InodeId;
use crate::kernel::Kernel;
use crate::memory::Backing;
use crate::sys::write_words;

/// A segment. Its ID is its inode.
#[derive(Debug)]
pub(crate) struct Segment {
    key: u32,
    size: u64,
}

impl Kernel {
    pub(crate) fn shmget(&mut self, key: u64, size: u64, flags: u64) -> Result {
        let (key, creates, is_exclusive) = (key as u32, flags & 0o1000 != 0, flags & 0o2000 != 0);
        if let Some((&id, segment)) =
            self.segments.iter().find(|(_, segment)| key != 0 && segment.key == key)
        {
            ensure(!(creates && is_exclusive), EEXIST)?;
            return ensure(size <= segment.size, EINVAL).map(|()| id);
        }
        ensure(creates || key == 0, ENOENT)?;
        ensure(size > 0 && flags & 0o4000 == 0, EINVAL)?;
        let inode = self.create_unnamed(page_up(size))?;
        self.segments.insert(inode, Segment { key, size });
        Ok(inode)
    }

    pub(crate) fn shmat(&mut self, inode: InodeId, address: u64, flags: u64) -> Result {
        let inode = inode & 0xffff_ffff;
        let len = page_up(self.segments.get(&inode).ok_or(EINVAL)?.size);
        let start = match address {
            0 => self.memory().place(len)?,
            _ => self.memory().find_gap(len, address, address.saturating_add(len)).ok_or(EINVAL)?,
        };
        ensure(start == page_up(start), EINVAL)?;
        let is_writable = flags & 0o10_000 == 0;
        let protection = if is_writable { PROT_READ | PROT_WRITE } else { PROT_READ };
        self.map(start, len, protection, Backing::Shared { inode, offset: 0, is_writable });
        Ok(start)
    }

    pub(crate) fn shmdt(&mut self, address: u64) -> Result {
        let region = *self.memory().regions.get(&address).ok_or(EINVAL)?;
        ensure(matches!(region.backing, Backing::Shared { offset: 0, .. }), EINVAL)?;
        self.munmap(address, region.end - address)
    }

    pub(crate) fn shmctl(&mut self, inode: InodeId, command: u64, at: u64) -> Result {
        let inode = inode & 0xffff_ffff;
        let &Segment { key, size } = self.segments.get(&inode).ok_or(EINVAL)?;
        match command & 0xff {
            0 => {
                self.segments.remove(&inode);
                self.fs.release(inode);
                Ok(0)
            }
            1 => Ok(0),
            2 => {
                let regions =
                    self.processes.iter().flat_map(|(_, process)| process.memory.regions.values());
                let attached =
                    regions.filter(|region| region.backing.inode() == Some(inode)).count() as u64;
                let owner = [u64::from(key) | USER << 32, USER | USER << 32, USER | 0o600 << 32];
                write_words(
                    at,
                    [owner[0], owner[1], owner[2], 0, 0, 0, size, 0, 0, 0, 0, attached, 0, 0],
                )
            }
            _ => Err(EINVAL),
        }
    }
}
