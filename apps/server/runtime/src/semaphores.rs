//! System V semaphores.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use crate::abi::{
    E2BIG, EAGAIN, EEXIST, EFBIG, EIDRM, EINVAL, ENOENT, ENOSPC, ERANGE, ETIMEDOUT, Result, USER,
    ensure,
};
use crate::kernel::Kernel;
use crate::scheduler::ThreadId;
use crate::sys::{read_user, write_user, write_words};
use crate::time::SECOND;

/// Linux's defaults: the most sets, semaphores in a set and operations in a call, and the highest value.
const SETS_MAX: usize = 32_000;
const SET_MAX: u32 = 32_000;
const OPERATIONS_MAX: u64 = 500;
const VALUE_MAX: i32 = 32_767;

const NO_WAIT: u16 = 0o4000;
const UNDO: u16 = 0x1000;

#[derive(Debug, Default)]
struct Set {
    key: u32,
    /// Each value, and the process that has changed it last.
    values: Vec<(u16, u32)>,
    /// What the end of a process adds to a semaphore.
    adjustments: BTreeMap<(u32, usize), i32>,
    /// The Unix time of the last operation. Programs wait for it to learn that the set is initialized.
    operated: u64,
    waiters: Vec<ThreadId>,
}

#[derive(Debug, Default)]
pub(crate) struct Semaphores {
    sets: BTreeMap<u32, Set>,
    last_id: u32,
}

fn read_shorts(at: u64, count: usize) -> Result<Vec<u16>> {
    let mut pairs = vec![[0; 2]; count];
    read_user(at, pairs.as_flattened_mut())?;
    Ok(pairs.into_iter().map(u16::from_le_bytes).collect())
}

impl Kernel {
    fn wake_set(&mut self, id: u32) {
        let waiters = self.semaphores.sets.get_mut(&id).map(|it| core::mem::take(&mut it.waiters));
        waiters.into_iter().flatten().for_each(|thread| self.wake(thread));
    }

    pub(crate) fn semget(&mut self, key: u64, count: u64, flags: u64) -> Result {
        let (key, count, creates) = (key as u32, count as u32, flags & 0o1000 != 0);
        let Semaphores { sets, last_id } = &mut self.semaphores;
        ensure(count <= SET_MAX, EINVAL)?;
        if let Some((&id, set)) = sets.iter().find(|(_, set)| key != 0 && set.key == key) {
            ensure(!creates || flags & 0o2000 == 0, EEXIST)?;
            return ensure(count as usize <= set.values.len(), EINVAL).map(|()| id.into());
        }
        ensure(creates || key == 0, ENOENT)?;
        ensure(count > 0, EINVAL)?;
        ensure(sets.len() < SETS_MAX, ENOSPC)?;
        while sets.contains_key(last_id) || *last_id == 0 {
            *last_id = (*last_id + 1) & 0x7fff_ffff;
        }
        let id = *last_id;
        *last_id = (id + 1) & 0x7fff_ffff;
        sets.insert(id, Set { key, values: vec![(0, 0); count as usize], ..Set::default() });
        Ok(id.into())
    }

    /// `semtimedop`. All operations take effect, or none.
    pub(crate) fn semop(&mut self, [id, at, count, timeout_at]: [u64; 4]) -> Result {
        ensure(count > 0, EINVAL).and(ensure(count <= OPERATIONS_MAX, E2BIG))?;
        let (shorts, me) = (read_shorts(at, 3 * count as usize)?, self.processes[self.process].id);
        let (operations, deadline) = (shorts.as_chunks().0, self.clock.after_user(timeout_at, 1)?);
        let missing = if self.call().deadline.is_some() { EIDRM } else { EINVAL };
        let set = self.semaphores.sets.get_mut(&(id as u32)).ok_or(missing)?;
        ensure(operations.iter().all(|it| usize::from(it[0]) < set.values.len()), EFBIG)?;
        let mut results = BTreeMap::new();
        for &[index, change, flags] in operations {
            let value = results.entry(index).or_insert(i32::from(set.values[usize::from(index)].0));
            *value += i32::from(change as i16);
            if *value < 0 || (change == 0 && *value != 0) {
                ensure(flags & NO_WAIT == 0, EAGAIN)?;
                set.waiters.extend((!set.waiters.contains(&self.thread)).then_some(self.thread));
                let stop = self.block(deadline);
                return Err(if stop == ETIMEDOUT { EAGAIN } else { stop });
            }
            ensure(*value <= VALUE_MAX, ERANGE)?;
        }
        for (index, value) in results {
            set.values[usize::from(index)] = (value as u16, me);
        }
        for &[index, change, _] in operations.iter().filter(|it| it[2] & UNDO != 0) {
            let adjustment = set.adjustments.entry((me, index.into())).or_default();
            *adjustment = adjustment.saturating_sub((change as i16).into());
        }
        set.operated = self.clock.date() / SECOND;
        self.wake_set(id as u32);
        Ok(0)
    }

    pub(crate) fn semctl(&mut self, [id, index, command, argument]: [u64; 4]) -> Result {
        let (id, index, me) = (id as u32, index as u32 as usize, self.processes[self.process].id);
        let set = self.semaphores.sets.get_mut(&id).ok_or(EINVAL)?;
        match command & 0xff {
            // IPC_RMID, IPC_SET and IPC_STAT
            0 => {
                self.wake_set(id);
                self.semaphores.sets.remove(&id);
            }
            1 => {}
            2 => {
                let [a, b, c] =
                    [u64::from(set.key) | USER << 32, USER | USER << 32, USER | 0o600 << 32];
                let (time, count) = (set.operated, set.values.len() as u64);
                write_words(argument, [a, b, c, 0, 0, 0, time, 0, 0, 0, count, 0, 0])?;
            }
            // GETPID, GETVAL and GETALL
            11 => return Ok(set.values.get(index).ok_or(EINVAL)?.1.into()),
            12 => return Ok(set.values.get(index).ok_or(EINVAL)?.0.into()),
            13 => {
                let bytes: Vec<u8> = set.values.iter().flat_map(|it| it.0.to_le_bytes()).collect();
                write_user(argument, &bytes)?;
            }
            // SETVAL and SETALL
            16 => {
                ensure((0..=VALUE_MAX).contains(&(argument as i32)), ERANGE)?;
                *set.values.get_mut(index).ok_or(EINVAL)? = (argument as u16, me);
                set.adjustments.retain(|&(_, other), _| other != index);
                self.wake_set(id);
            }
            17 => {
                let values = read_shorts(argument, set.values.len())?;
                ensure(values.iter().all(|&it| i32::from(it) <= VALUE_MAX), ERANGE)?;
                set.values = values.into_iter().map(|value| (value, me)).collect();
                set.adjustments.clear();
                self.wake_set(id);
            }
            other => return self.unsupported(format_args!("semctl command {other}"), EINVAL),
        }
        Ok(0)
    }

    /// Applies the adjustments of a process that ends.
    pub(crate) fn undo_semaphores(&mut self, process: u32) {
        let mut changed = Vec::new();
        for (&id, set) in &mut self.semaphores.sets {
            let own = set.adjustments.extract_if((process, 0)..(process + 1, 0), |_, _| true);
            for ((_, index), adjustment) in own.filter(|it| it.1 != 0) {
                let value = i32::from(set.values[index].0).saturating_add(adjustment);
                set.values[index] = (value.clamp(0, VALUE_MAX) as u16, process);
                changed.push(id);
            }
        }
        changed.into_iter().for_each(|id| self.wake_set(id));
    }
}
