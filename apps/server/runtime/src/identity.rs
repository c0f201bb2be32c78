//! What the server learns about its machine, its user and itself. The answers are the same on every node.

use crate::abi::{EINVAL, EPERM, ESRCH, Result, USER, ensure};
use crate::entry;
use crate::kernel::Kernel;
use crate::loader::STACK_SIZE;
use crate::process::ProcessId;
use crate::sys::ffi::{self, USER_END};
use crate::sys::{read_words, write_user, write_words};
use crate::time::{SECOND, split};

/// The memory that the machine reports if the server has no limit.
const MEMORY: u64 = 8 << 30;
/// The hard limit on open files.
pub(crate) const FILES_MAX: u64 = 1 << 16;

pub(crate) fn uname(at: u64) -> Result {
    let mut fields = [[0; 65]; 6];
    for (field, text) in
        fields.iter_mut().zip(["Linux", "localhost", "5.10.0", "#1 HovercRaft", "x86_64"])
    {
        field[..text.len()].copy_from_slice(text.as_bytes());
    }
    write_user(at, fields.as_flattened()).map(|()| 0)
}

/// A server can set only the IDs that it has.
pub(crate) fn set_ids(ids: &[u64]) -> Result {
    ensure(ids.iter().all(|&id| [USER as u32, u32::MAX].contains(&(id as u32))), EPERM).map(|()| 0)
}

impl Kernel {
    /// The total and the free memory of the machine.
    pub(crate) fn reported_memory(&self) -> [u64; 2] {
        match self.limits.memory {
            0 => [MEMORY, MEMORY / 2],
            limit => [limit, limit.saturating_sub(self.used_memory())],
        }
    }

    pub(crate) fn sysinfo(&mut self, at: u64) -> Result {
        let [total, free] = self.reported_memory();
        write_words(at, [self.clock.read() / SECOND, 0, 0, 0, total, free, 0, 0, 0, 0, 1, 0, 0, 1])
    }

    pub(crate) fn getrusage(&mut self, at: u64) -> Result {
        let [seconds, microseconds] = split(self.cpu_time(), 1_000);
        write_words(
            at,
            core::array::from_fn::<_, 18, _>(|index| {
                [seconds, microseconds].get(index).copied().unwrap_or(0)
            }),
        )
    }

    /// Only the limit on open files can be changed, and has an effect.
    pub(crate) fn prlimit(&mut self, resource: u64, new_at: u64, old_at: u64) -> Result {
        let files_max = &mut self.processes[self.process].files_max;
        let old = match resource as u32 {
            3 => [STACK_SIZE; 2],
            4 => [0; 2],
            7 => [*files_max, FILES_MAX],
            _ => [u64::MAX; 2],
        };
        if resource as u32 == 7 && new_at != 0 {
            let [soft, _] = read_words(new_at)?;
            ensure(soft <= FILES_MAX, EPERM)?;
            *files_max = soft;
        }
        write_words(old_at, old)
    }

    pub(crate) fn prctl(&mut self, option: u64, argument: u64) -> Result {
        match option as u32 {
            16 => write_user(argument, b"server\0\0\0\0\0\0\0\0\0\0").map(|()| 0),
            3 => Ok(1),
            // The parent-death signal, core dumps, names, timer slack, privileges, huge pages and names of mappings.
            1 | 4 | 8 | 15 | 29 | 38 | 41 | 0x5356_4d41 => Ok(0),
            _ => Err(EINVAL),
        }
    }

    pub(crate) fn arch_prctl(&mut self, option: u64, argument: u64) -> Result {
        match option {
            0x1002 if argument < USER_END => {
                self.me().fs_base = argument;
                ffi::set_fs(argument, entry::features().1);
                Ok(0)
            }
            0x1003 => write_words(argument, [self.me().fs_base]),
            _ => Err(EINVAL),
        }
    }

    /// The process with this ID, or the current one for 0.
    pub(crate) fn find_process(&self, id: u64) -> Result<ProcessId> {
        if id as u32 == 0 {
            Ok(self.process)
        } else {
            self.processes.find(|it| it.id == id as u32).ok_or(ESRCH)
        }
    }

    /// Returns the new group.
    pub(crate) fn set_group(&mut self, id: u64, group: u64) -> Result {
        let process = self.find_process(id)?;
        let process = &mut self.processes[process];
        process.group = if group as u32 == 0 { process.id } else { group as u32 };
        Ok(process.group.into())
    }
}
