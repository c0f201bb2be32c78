//! Advisory locks between the server's own processes: `flock` and those of `fcntl`.

use alloc::vec::Vec;

use super::InodeId;
use crate::abi::{EAGAIN, EBADF, EINVAL, Result, ensure};
use crate::descriptors::{DescriptionId, Kind};
use crate::kernel::Kernel;
use crate::scheduler::ThreadId;
use crate::sys::{read_words, write_words};
use crate::time::NEVER;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Owner {
    /// The ID of a process.
    Process(u32),
    Description(DescriptionId),
    /// The locks of `flock` conflict only with each other.
    Flock(DescriptionId),
}

#[derive(Clone, Copy, Debug)]
struct Lock {
    inode: InodeId,
    owner: Owner,
    start: u64,
    end: u64,
    is_exclusive: bool,
}

impl Lock {
    fn whole(inode: InodeId, owner: Owner) -> Self {
        Self { inode, owner, start: 0, end: u64::MAX, is_exclusive: false }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.inode == other.inode && self.start < other.end && other.start < self.end
    }
}

#[derive(Debug, Default)]
pub(crate) struct Locks {
    held: Vec<Lock>,
    waiters: Vec<ThreadId>,
}

impl Kernel {
    fn conflict(&self, wanted: &Lock) -> Option<Lock> {
        let is_flock = |lock: &Lock| matches!(lock.owner, Owner::Flock(_));
        let mut rivals = self
            .fs
            .locks
            .held
            .iter()
            .filter(|it| it.owner != wanted.owner && is_flock(it) == is_flock(wanted));
        rivals.find(|it| it.overlaps(wanted) && (it.is_exclusive || wanted.is_exclusive)).copied()
    }

    fn unlock(&mut self, range: Lock) {
        let held = &mut self.fs.locks.held;
        let cut: Vec<Lock> =
            held.extract_if(.., |it| it.owner == range.owner && it.overlaps(&range)).collect();
        let rests = cut
            .iter()
            .flat_map(|&it| [Lock { end: range.start, ..it }, Lock { start: range.end, ..it }]);
        held.extend(rests.filter(|rest| rest.start < rest.end));
        if !cut.is_empty() {
            core::mem::take(&mut self.fs.locks.waiters)
                .into_iter()
                .for_each(|thread| self.wake(thread));
        }
    }

    fn lock(&mut self, wanted: Lock, waits: bool) -> Result {
        if self.conflict(&wanted).is_some() {
            ensure(waits, EAGAIN)?;
            self.fs.locks.waiters.push(self.thread);
            return Err(self.block(NEVER));
        }
        self.unlock(wanted);
        self.fs.locks.held.push(wanted);
        Ok(0)
    }

    pub(crate) fn unlock_process(&mut self, inode: InodeId) {
        self.unlock(Lock::whole(inode, Owner::Process(self.processes[self.process].id)));
    }

    pub(crate) fn unlock_description(&mut self, inode: InodeId, id: DescriptionId) {
        self.unlock(Lock::whole(inode, Owner::Description(id)));
        self.unlock(Lock::whole(inode, Owner::Flock(id)));
    }

    pub(crate) fn flock(&mut self, fd: u64, operation: u64) -> Result {
        let id = self.description(fd)?;
        let Some(inode) = self.descriptions[id].kind.inode() else { return Ok(0) };
        let lock =
            Lock { is_exclusive: operation & 2 != 0, ..Lock::whole(inode, Owner::Flock(id)) };
        // A conversion first gives up the old lock.
        self.unlock(lock);
        if operation & 8 != 0 { Ok(0) } else { self.lock(lock, operation & 4 == 0) }
    }

    /// `F_GETLK`, `F_SETLK` and `F_SETLKW` (5 to 7), and their forms for descriptions (36 to 38).
    pub(crate) fn lock_range(&mut self, id: DescriptionId, command: u32, at: u64) -> Result {
        const UNLOCK: u16 = 2;
        let Kind::File { inode, offset } = self.descriptions[id].kind else { return Err(EBADF) };
        let [head, start, len, rest] = read_words(at)?;
        let origin = *[0, offset, self.fs[inode].size]
            .get(usize::from((head >> 16) as u16))
            .ok_or(EINVAL)?;
        let (start, kind) = (origin.wrapping_add(start), head as u16);
        let other = if len == 0 { u64::MAX } else { start.wrapping_add(len) };
        let (owner, action) = match command {
            5..=7 => (Owner::Process(self.processes[self.process].id), command - 5),
            _ => (Owner::Description(id), command - 36),
        };
        let wanted = Lock {
            inode,
            owner,
            start: start.min(other),
            end: start.max(other),
            is_exclusive: kind == 1,
        };
        match (action, self.conflict(&wanted)) {
            (0, None) => write_words(at, [head & !0xffff | u64::from(UNLOCK)]),
            (0, Some(Lock { owner, start, end, is_exclusive, .. })) => {
                let holder = if let Owner::Process(id) = owner { id } else { u32::MAX };
                let len = if end == u64::MAX { 0 } else { end - start };
                write_words(
                    at,
                    [is_exclusive.into(), start, len, rest & !0xffff_ffff | u64::from(holder)],
                )
            }
            _ if kind == UNLOCK => {
                self.unlock(wanted);
                Ok(0)
            }
            _ => self.lock(wanted, action == 2),
        }
    }
}
