//! The timers of `timer_create`. Those of CPU time never fire.

use alloc::collections::BTreeMap;

use crate::abi::{EAGAIN, EINVAL, Result, SIGALRM, ensure};
use crate::kernel::Kernel;
use crate::process::ProcessId;
use crate::signals::Info;
use crate::sys::{read_words, write_u32, write_words};
use crate::time::{Period, Timer};

const TIMERS_MAX: usize = 32_768;
const SI_TIMER: i32 = -2;

#[derive(Clone, Debug)]
struct PosixTimer {
    clock: u64,
    period: Period,
    /// 0 for a timer that sends none.
    signal: u8,
    value: u64,
    /// The ID of the thread that gets the signal, or 0 for the process.
    thread: u32,
    overrun: u64,
}

/// The timers of a process. Its children and its next program inherit none.
#[derive(Clone, Debug, Default)]
pub(crate) struct PosixTimers {
    by_id: BTreeMap<u32, PosixTimer>,
    next_id: u32,
}

impl Kernel {
    pub(crate) fn create_timer(&mut self, clock: u64, event_at: u64, id_at: u64) -> Result {
        let timers = &self.processes[self.process].timers;
        let id = timers.next_id;
        ensure(timers.by_id.len() < TIMERS_MAX && !timers.by_id.contains_key(&id), EAGAIN)?;
        ensure(matches!(clock as i32, i32::MIN..=3 | 7 | 11), EINVAL)?;
        let [value, how, target] =
            if event_at == 0 { [id.into(), SIGALRM.into(), 0] } else { read_words(event_at)? };
        let is_signal = (1..=64).contains(&(how as u32));
        let is_own = self.threads.find(|it| it.id == target as u32 && it.process == self.process);
        // SIGEV_NONE, SIGEV_SIGNAL or SIGEV_THREAD, and SIGEV_THREAD_ID
        let (signal, thread) = match how >> 32 {
            1 => (0, 0),
            0 | 2 if is_signal => (how as u8, 0),
            4 if is_signal && is_own.is_some() => (how as u8, target as u32),
            _ => return Err(EINVAL),
        };
        write_u32(id_at, id)?;
        let (timers, period) = (&mut self.processes[self.process].timers, Period::default());
        timers.by_id.insert(id, PosixTimer { clock, period, signal, value, thread, overrun: 0 });
        timers.next_id = (id + 1) & 0x7fff_ffff;
        Ok(0)
    }

    /// `timer_settime` and `timer_gettime`.
    pub(crate) fn set_timer(&mut self, [id, flags, new_at, old_at]: [u64; 4]) -> Result {
        let timers = &mut self.processes[self.process].timers;
        let timer = timers.by_id.get_mut(&(id as u32)).ok_or(EINVAL)?;
        let absolute = (flags & 1 != 0).then_some(timer.clock);
        let new = (new_at != 0).then(|| self.clock.period(new_at, 1, absolute)).transpose()?;
        write_words(old_at, self.clock.describe(timer.period, 1))?;
        if let Some(new) = new.filter(|_| !matches!(timer.clock as i32, ..0 | 2 | 3)) {
            timer.overrun = 0;
            self.clock.set(Timer::Posix(self.process, id as u32), &mut timer.period, new);
        }
        Ok(0)
    }

    pub(crate) fn timer_overrun(&mut self, id: u64) -> Result {
        Ok(self.processes[self.process].timers.by_id.get(&(id as u32)).ok_or(EINVAL)?.overrun)
    }

    pub(crate) fn delete_timer(&mut self, id: u64) -> Result {
        let timers = &mut self.processes[self.process].timers;
        let mut timer = timers.by_id.remove(&(id as u32)).ok_or(EINVAL)?;
        self.clock.set(Timer::Posix(self.process, id as u32), &mut timer.period, Period::default());
        Ok(0)
    }

    pub(crate) fn delete_timers(&mut self) {
        while let Some((&id, _)) = self.processes[self.process].timers.by_id.first_key_value() {
            let _ = self.delete_timer(id.into());
        }
    }

    /// A timer has at most one pending signal. Further expirations count as its overrun.
    pub(crate) fn fire_posix_timer(&mut self, process: ProcessId, id: u32) {
        let owner = &mut self.processes[process];
        let Some(timer) = owner.timers.by_id.get_mut(&id) else { return };
        let count = self.clock.repeat(Timer::Posix(process, id), &mut timer.period);
        let thread = self.threads.find(|it| it.id == timer.thread && it.process == process);
        let queue = thread.map_or(&mut owner.pending, |it| &mut self.threads[it].signals.pending);
        let pending = queue.iter_mut().find(|it| it.code == SI_TIMER && it.source as u32 == id);
        let overrun = if pending.is_some() { timer.overrun + count } else { count - 1 };
        timer.overrun = overrun.min(0x7fff_ffff);
        let source = u64::from(id) | timer.overrun << 32;
        if let Some(pending) = pending {
            pending.source = source;
        } else if timer.signal != 0 && thread.is_some() == (timer.thread != 0) {
            let info = Info { signal: timer.signal, code: SI_TIMER, source, status: timer.value };
            self.send(process, thread, info);
        }
    }
}
