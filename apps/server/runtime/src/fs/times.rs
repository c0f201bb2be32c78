//! The times of files under the corrected rules. Reading a file does not change its access time, as with `noatime`.

use super::InodeId;
use crate::abi::{EINVAL, ENOTDIR, Result, ensure};
use crate::kernel::Kernel;
use crate::sys::read_words;
use crate::time::SECOND;

const NOW: u64 = (1 << 30) - 1;
const OMIT: u64 = (1 << 30) - 2;

impl Kernel {
    /// Renews the time of the last status change. The original rules must not read the clock here.
    pub(super) fn renew_status(&mut self, id: InodeId) {
        if self.is_corrected {
            self.fs[id].status_changed = self.clock.date();
        }
    }

    /// The server owns every file, so only the time changes.
    pub(crate) fn chown(&mut self, fd: u64, path: u64, flags: u64) -> Result {
        if path != 0 || self.base(fd) != Err(ENOTDIR) {
            let id = self.inode_at(fd, path, flags)?;
            self.fs.check_writable(id)?;
            self.renew_status(id);
        }
        Ok(0)
    }

    /// `unit` is that of the fraction, or 0 for the times of `utime`.
    pub(crate) fn set_both_times(
        &mut self,
        [fd, path, at]: [u64; 3],
        unit: u64,
        flags: u64,
    ) -> Result {
        let times = match (at, unit) {
            (0, _) => [[0, NOW]; 2],
            (_, 0) => read_words(at)?.map(|seconds| [seconds, 0]),
            _ => [read_words(at)?, read_words(at + 16)?],
        };
        if unit == 1 && times.iter().all(|time| time[1] == OMIT) {
            return Ok(0);
        }
        let id = self.inode_at(fd, path, flags)?;
        self.fs.check_writable(id)?;
        let now = self.clock.date();
        let choose = |[seconds, fraction]: [u64; 2], old| match fraction {
            NOW if at == 0 || unit == 1 => Ok(now),
            OMIT if unit == 1 => Ok(old),
            _ => ensure(fraction.saturating_mul(unit) < SECOND, EINVAL)
                .map(|()| (seconds as i64).clamp(0, 1 << 32) as u64 * SECOND + fraction * unit),
        };
        let inode = &mut self.fs[id];
        (inode.accessed, inode.modified, inode.status_changed) =
            (choose(times[0], inode.accessed)?, choose(times[1], inode.modified)?, now);
        Ok(0)
    }
}
