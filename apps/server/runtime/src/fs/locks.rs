//! Advisory locks between the server's own processes: `flock` and those of `fcntl`.

use alloc::vec::Vec;

use super::InodeId;
use crate::abi::{EAGAIN, EBADF, EINVAL, O_ACCMODE, O_RDONLY, O_WRONLY, Result, ensure};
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

impl Locks {
    /// Adds a lock, joined with its owner's like neighbors. An owner's locks stay together, in ascending order.
    fn merge(&mut self, mut new: Lock) {
        let Lock { inode, owner, start, end, is_exclusive } = new;
        let is_own = |it: &Lock| (it.inode, it.owner) == (inode, owner);
        let at = self.held.iter().position(is_own).unwrap_or(self.held.len());
        let mut own: Vec<Lock> = self.held.extract_if(.., |it| is_own(it)).collect();
        let touches =
            |it: &mut Lock| it.is_exclusive == is_exclusive && (it.end == start || it.start == end);
        for neighbor in own.extract_if(.., touches) {
            (new.start, new.end) = (new.start.min(neighbor.start), new.end.max(neighbor.end));
        }
        own.push(new);
        own.sort_by_key(|it| it.start);
        self.held.splice(at..at, own);
    }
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
        let at = held.iter().position(|it| it.owner == range.owner && it.overlaps(&range));
        let cut: Vec<Lock> =
            held.extract_if(.., |it| it.owner == range.owner && it.overlaps(&range)).collect();
        let rests = cut
            .iter()
            .flat_map(|&it| [Lock { end: range.start, ..it }, Lock { start: range.end, ..it }]);
        let at = at.filter(|_| self.is_corrected).unwrap_or(held.len());
        held.splice(at..at, rests.filter(|rest| rest.start < rest.end));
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
        if self.is_corrected {
            self.fs.locks.merge(wanted);
        } else {
            self.fs.locks.held.push(wanted);
        }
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
        if self.is_corrected {
            let is_negative = (start as i64) < 0 || (len != 0 && (other as i64) < 0);
            ensure(!is_negative && kind <= UNLOCK && (command, kind) != (5, UNLOCK), EINVAL)?;
            let wrong_mode = [O_WRONLY, O_RDONLY, u64::MAX][usize::from(kind)];
            ensure(action == 0 || self.descriptions[id].flags & O_ACCMODE != wrong_mode, EBADF)?;
            ensure(command < 36 || rest as u32 == 0, EINVAL)?;
        }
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
