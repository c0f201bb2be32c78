//! Counts the space of the server's files, and keeps their growth within the limit.

use super::{Body, FileSystem, InodeId};
use crate::abi::{ENOSPC, PAGE, Result, ensure, page_up};
use crate::kernel::Kernel;

/// In bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// The files that stand for shared memory.
    pub(crate) memory: u64,
    pub(crate) disk: u64,
}

impl FileSystem {
    /// Counts an inode at its present size. A host file counts once it is copied.
    pub(crate) fn account(&mut self, id: InodeId) {
        let inode = &self[id];
        let charge = match inode.body {
            Body::File { .. } => page_up(inode.size).max(PAGE),
            _ if inode.is_changed => PAGE,
            _ => 0,
        };
        self.set_charge(id, charge);
    }

    pub(super) fn set_charge(&mut self, id: InodeId, charge: u64) {
        let old = core::mem::replace(&mut self[id].charge, charge);
        let total = if self[id].is_memory { &mut self.usage.memory } else { &mut self.usage.disk };
        *total = *total - old + charge;
    }

    /// Counts everything anew, at a start.
    pub(crate) fn account_all(&mut self) {
        self.usage = Usage::default();
        self.inodes.values_mut().for_each(|inode| inode.charge = 0);
        let all: alloc::vec::Vec<InodeId> = self.inodes.keys().copied().collect();
        all.into_iter().for_each(|id| self.account(id));
    }
}

impl Kernel {
    /// The part of a write that fits the limit. It fails if that is nothing.
    pub(crate) fn fit_write(&mut self, id: InodeId, start: u64, len: u64) -> Result {
        let (charge, end) = (self.fs[id].charge, start.saturating_add(len));
        if self.limits.disk == 0 || len == 0 || end <= charge {
            return Ok(len);
        }
        let end = end.min(charge + self.grant_disk(page_up(end) - charge) / PAGE * PAGE);
        ensure(end > start, ENOSPC).map(|()| end - start)
    }
}
