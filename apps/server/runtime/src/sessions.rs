//! The attributes of a process under the corrected rules: its session and group, resource limits, and parent's death.

use crate::abi::{EINVAL, EPERM, ESRCH, Result, ensure};
use crate::identity::FILES_MAX;
use crate::kernel::Kernel;
use crate::loader::STACK_SIZE;
use crate::process::FIRST_ID;
use crate::sys::{read_words, write_u32, write_words};

const FILES: usize = 7;

/// The soft and the hard value of each resource limit. Only that on open files has an effect.
pub(crate) type ResourceLimits = [[u64; 2]; 16];

pub(crate) fn initial_limits(files_max: u64) -> ResourceLimits {
    let mut limits = [[u64::MAX; 2]; 16];
    (limits[3][0], limits[4][0], limits[FILES]) = (STACK_SIZE, 0, [files_max, FILES_MAX]);
    limits
}

impl Kernel {
    /// The first process leads its group from the start, and may still begin a session.
    pub(crate) fn begin_session(&mut self) -> Result {
        let (id, session) = (self.processes[self.process].id, self.processes[self.process].session);
        let is_leader = self.processes.find(|it| it.group == id).is_some();
        ensure(session != id && (!is_leader || id == FIRST_ID), EPERM)?;
        self.processes[self.process].session = id;
        self.set_group(0, 0)
    }

    pub(crate) fn join_group(&mut self, id: u64, group: u64) -> Result {
        ensure(if group as u32 == 0 { id } else { group } as i32 >= 0, EINVAL)?;
        let index = self.find_process(id)?;
        let (target, session) = (&self.processes[index], self.processes[self.process].session);
        ensure(index == self.process || target.parent == Some(self.process), ESRCH)?;
        ensure(target.session == session && target.session != target.id, EPERM)?;
        let exists = self.processes.find(|it| it.group == group as u32 && it.session == session);
        ensure([0, target.id].contains(&(group as u32)) || exists.is_some(), EPERM)?;
        self.set_group(id, group).map(|_| 0)
    }

    /// `prlimit`. A hard limit on open files above the runtime's own becomes that one.
    pub(crate) fn change_limit(&mut self, [id, resource, new_at, old_at]: [u64; 4]) -> Result {
        let (process, resource) = (self.find_process(id)?, resource as u32 as usize);
        let process = &mut self.processes[process];
        let old = *process.resource_limits.get(resource).ok_or(EINVAL)?;
        if new_at != 0 {
            let [soft, hard] = read_words(new_at)?;
            ensure(soft <= hard, EINVAL)?;
            let hard = if resource == FILES { hard.min(FILES_MAX) } else { hard };
            ensure(soft <= hard && hard <= old[1], EPERM)?;
            process.resource_limits[resource] = [soft, hard];
            process.files_max = process.resource_limits[FILES][0];
        }
        write_words(old_at, old)
    }

    /// `PR_SET_PDEATHSIG` (1) and `PR_GET_PDEATHSIG`.
    pub(crate) fn parent_death_signal(&mut self, option: u64, argument: u64) -> Result {
        let signal = &mut self.processes[self.process].parent_death_signal;
        if option as u32 != 1 {
            return write_u32(argument, (*signal).into());
        }
        ensure(argument <= 64, EINVAL)?;
        *signal = argument as u8;
        Ok(0)
    }
}
