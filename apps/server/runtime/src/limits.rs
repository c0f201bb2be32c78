//! The limits on memory and disk space. They count only the runtime's own state, so all nodes refuse the same call.

use crate::abi::{ENOMEM, ENOSPC, Result, ensure};
use crate::kernel::Kernel;

/// In bytes. 0 is no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    pub(crate) memory: u64,
    pub(crate) disk: u64,
}

impl Kernel {
    pub(crate) fn used_memory(&self) -> u64 {
        // On Linux, the child of `vfork` has no memory of its own.
        let owners = self.processes.iter().filter(|(_, it)| it.vfork_waiter.is_none());
        owners.map(|(_, it)| it.memory.charged).sum::<u64>() + self.fs.usage.memory
    }

    /// The part of `wanted` that fits a limit. Files that nothing uses any more are freed first if necessary.
    fn grant(&mut self, wanted: u64, limit: u64, used: fn(&Self) -> u64, name: &str) -> u64 {
        if limit == 0 || wanted <= limit.saturating_sub(used(self)) {
            return wanted;
        }
        self.collect_files();
        let granted = wanted.min(limit.saturating_sub(used(self)));
        if granted < wanted {
            self.reply.notice(format_args!(
                "a system call has failed, because the server would exceed its {name} of {} MiB. To raise it, edit \
                 cluster.ron and run `hovercraft-ctl settings apply`",
                limit >> 20
            ));
        }
        granted
    }

    /// Call it before the server's memory grows.
    pub(crate) fn reserve_memory(&mut self, bytes: u64) -> Result<()> {
        let granted = self.grant(bytes, self.limits.memory, Self::used_memory, "memory_max");
        ensure(granted == bytes, ENOMEM)
    }

    /// Returns the part of these bytes by which the server's files may grow.
    pub(crate) fn grant_disk(&mut self, bytes: u64) -> u64 {
        self.grant(bytes, self.limits.disk, |it| it.fs.usage.disk, "disk_max")
    }

    /// Call it before the server's files grow.
    pub(crate) fn reserve_disk(&mut self, bytes: u64) -> Result<()> {
        ensure(self.grant_disk(bytes) == bytes, ENOSPC)
    }
}
