//! Signals between the server's threads and processes. They are delivered only where a call or a fault returns.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::abi::{EAGAIN, EINVAL, EPERM, ESRCH, ETIMEDOUT, Result, SIGCHLD, SIGKILL, USER, ensure};
use crate::descriptors::Kind;
use crate::kernel::Kernel;
use crate::process::ProcessId;
use crate::scheduler::ThreadId;
use crate::sys::ffi::ExtendedState;
use crate::sys::{read_words, write_words};
use crate::time::NEVER;

/// The handler that ignores a signal. The default action is 0.
pub(crate) const IGNORE: u64 = 1;
/// `SIGKILL` and `SIGSTOP`.
pub(crate) const UNBLOCKABLE: u64 = bit(SIGKILL) | bit(19);

pub(crate) const fn bit(signal: u8) -> u64 {
    1 << (signal - 1)
}

/// A pending signal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Info {
    pub(crate) signal: u8,
    pub(crate) code: i32,
    /// The sender and its user, or the address of a fault.
    pub(crate) source: u64,
    /// A child's status, or the value of a queued signal.
    pub(crate) status: u64,
}

impl Info {
    pub(crate) fn kernel(signal: u8) -> Self {
        Self { signal, code: 0x80, source: 0, status: 0 }
    }

    pub(crate) fn sent(signal: u8, code: i32, sender: u32) -> Self {
        Self { signal, code, source: u64::from(sender) | USER << 32, status: 0 }
    }

    /// As `siginfo_t`.
    pub(crate) fn words(self) -> [u64; 16] {
        let mut words = [0; 16];
        words[..4].copy_from_slice(&[
            self.signal.into(),
            (self.code as u32).into(),
            self.source,
            self.status,
        ]);
        words
    }

    /// As `signalfd_siginfo`.
    pub(crate) fn fields(self) -> [u32; 32] {
        let mut fields = [0; 32];
        let ([low, high], value) =
            ([self.source as u32, (self.source >> 32) as u32], self.status as u32);
        [fields[0], fields[2]] = [self.signal.into(), self.code as u32];
        // SI_TIMER has the timer and its overrun.
        let [first, second] = if self.code == -2 { [6, 8] } else { [3, 4] };
        [fields[first], fields[second]] = [low, high];
        if self.code < 0 {
            [fields[11], fields[12], fields[13]] = [value, value, (self.status >> 32) as u32];
        } else {
            fields[10] = value;
        }
        fields
    }
}

/// As the kernel's `struct sigaction`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Action {
    pub(crate) handler: u64,
    pub(crate) flags: u64,
    pub(crate) restorer: u64,
    pub(crate) mask: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ThreadSignals {
    pub(crate) mask: u64,
    /// The mask that returns after a call with a temporary one.
    pub(crate) saved_mask: Option<u64>,
    /// The signals for which it waits in `sigtimedwait`.
    awaited: u64,
    pub(crate) pending: Vec<Info>,
    /// The start and the size of the alternate stack.
    pub(crate) stack: (u64, u64),
    /// The extended state of each interrupted context, by the address of its frame.
    pub(crate) interrupted: Vec<(u64, Box<ExtendedState>)>,
}

impl Kernel {
    pub(crate) fn action(&mut self, signal: u8) -> &mut Action {
        &mut self.processes[self.process].actions[usize::from(signal) - 1]
    }

    /// There is no job control, so the signals that stop a process are ignored too.
    pub(crate) fn is_ignored(&self, process: ProcessId, signal: u8) -> bool {
        let handler = self.processes[process].actions[usize::from(signal) - 1].handler;
        handler == IGNORE || (handler == 0 && matches!(signal, SIGCHLD..=23 | 28))
    }

    pub(crate) fn send(&mut self, process: ProcessId, to: Option<ThreadId>, info: Info) {
        let bit = bit(info.signal);
        let is_addressed = |id, of| of == process && to.is_none_or(|to| to == id);
        let taker = self
            .threads
            .iter()
            .filter(|(id, it)| is_addressed(*id, it.process))
            .find(|(_, it)| (!it.signals.mask | it.signals.awaited) & bit != 0);
        let is_unblocked = taker.is_some_and(|(_, it)| it.signals.mask & bit == 0);
        let taker = taker.map(|(id, _)| id);
        if self.processes[process].status.is_some()
            || (is_unblocked && self.is_ignored(process, info.signal))
        {
            return;
        }
        let pending = to.map_or(&mut self.processes[process].pending, |to| {
            &mut self.threads[to].signals.pending
        });
        // Only real-time signals queue.
        if pending.iter().all(|it| it.signal != info.signal)
            || (info.signal >= 32 && pending.len() < 1_024)
        {
            pending.push(info);
        }
        taker.inspect(|&thread| self.wake(thread));
        if !is_unblocked {
            for id in self
                .descriptions
                .select(|it| matches!(it.kind, Kind::Signals { mask } if mask & bit != 0))
            {
                self.notify(id);
            }
        }
    }

    pub(crate) fn signal_process(&mut self, process: ProcessId, info: Info) {
        self.send(process, None, info);
    }

    pub(crate) fn signal_me(&mut self, signal: u8) {
        self.send(
            self.process,
            Some(self.thread),
            Info::sent(signal, 0, self.processes[self.process].id),
        );
    }

    pub(crate) fn signal_server(&mut self, signal: u8) {
        self.first_process().inspect(|&process| self.send(process, None, Info::sent(signal, 0, 1)));
    }

    /// The signals that the current thread could take.
    pub(crate) fn pending(&self) -> u64 {
        let (Some(thread), Some(process)) =
            (self.threads.get(self.thread), self.processes.get(self.process))
        else {
            return 0;
        };
        thread
            .signals
            .pending
            .iter()
            .chain(&process.pending)
            .fold(0, |set, info| set | bit(info.signal))
    }

    pub(crate) fn has_signal(&self) -> bool {
        let set = self.pending() & !self.threads[self.thread].signals.mask;
        set != 0
            && (1..=64)
                .any(|signal| set & bit(signal) != 0 && !self.is_ignored(self.process, signal))
    }

    pub(crate) fn take_signal(&mut self, set: u64) -> Option<Info> {
        let queues = [
            &mut self.threads[self.thread].signals.pending,
            &mut self.processes[self.process].pending,
        ];
        queues.into_iter().find_map(|queue| {
            let wanted = queue.iter().enumerate().filter(|(_, info)| set & bit(info.signal) != 0);
            let (index, _) = wanted.min_by_key(|(_, info)| info.signal)?;
            Some(queue.remove(index))
        })
    }

    pub(crate) fn kill(&mut self, target: u64, signal: u64) -> Result {
        let (target, signal, me) = (target as i32, signal as u32, &self.processes[self.process]);
        ensure(signal <= 64, EINVAL)?;
        let (sender, group) = (me.id, me.group);
        let targets = self.processes.select(|it| match target {
            1.. => it.id == target as u32,
            0 => it.group == group,
            -1 => it.id != sender,
            _ => it.group == target.unsigned_abs(),
        });
        for &process in targets.iter().filter(|_| signal != 0) {
            self.send(process, None, Info::sent(signal as u8, 0, sender));
        }
        ensure(!targets.is_empty(), ESRCH).map(|()| 0)
    }

    /// `rt_sigqueueinfo`. Only the kernel may send the codes from 0 on to another process.
    pub(crate) fn queue_signal(&mut self, target: u64, signal: u64, info_at: u64) -> Result {
        let [_, code, source, status] = read_words(info_at)?;
        let process = self.processes.find(|it| it.id == target as u32).ok_or(ESRCH)?;
        ensure((code as i32) < 0 || process == self.process, EPERM)?;
        ensure(signal as u32 <= 64, EINVAL)?;
        if signal as u32 != 0 {
            self.send(
                process,
                None,
                Info { signal: signal as u8, code: code as i32, source, status },
            );
        }
        Ok(0)
    }

    pub(crate) fn tkill(&mut self, target: u64, signal: u64) -> Result {
        ensure(signal as u32 <= 64, EINVAL)?;
        let thread = self.threads.find(|it| it.id == target as u32).ok_or(ESRCH)?;
        if signal as u32 != 0 {
            let info = Info::sent(signal as u8, -6, self.processes[self.process].id);
            self.send(self.threads[thread].process, Some(thread), info);
        }
        Ok(0)
    }

    fn discard_signal(&mut self, signal: u8) {
        self.processes[self.process].pending.retain(|it| it.signal != signal);
        for thread in self.threads.select(|it| it.process == self.process) {
            self.threads[thread].signals.pending.retain(|it| it.signal != signal);
        }
    }

    pub(crate) fn sigaction(&mut self, signal: u64, new_at: u64, old_at: u64) -> Result {
        ensure((1..=64).contains(&(signal as u32)), EINVAL)?;
        let old = *self.action(signal as u8);
        if new_at != 0 {
            ensure(bit(signal as u8) & UNBLOCKABLE == 0, EINVAL)?;
            let [handler, flags, restorer, mask] = read_words(new_at)?;
            let mask = if self.is_corrected { mask & !UNBLOCKABLE } else { mask };
            *self.action(signal as u8) = Action { handler, flags, restorer, mask };
            if self.is_corrected && self.is_ignored(self.process, signal as u8) {
                self.discard_signal(signal as u8);
            }
        }
        write_words(old_at, [old.handler, old.flags, old.restorer, old.mask])
    }

    pub(crate) fn sigprocmask(&mut self, how: u64, new_at: u64, old_at: u64) -> Result {
        let old = self.me().signals.mask;
        if new_at != 0 {
            let [set] = read_words(new_at)?;
            self.me().signals.mask =
                [old | set, old & !set, set].get(how as u32 as usize).ok_or(EINVAL)? & !UNBLOCKABLE;
        }
        write_words(old_at, [old])
    }

    /// Sets the mask for the duration of the current call, unless the pointer is null.
    pub(crate) fn mask_for_call(&mut self, at: u64) -> Result<()> {
        if at != 0 {
            let ([mask], signals) = (read_words(at)?, &mut self.me().signals);
            signals.saved_mask.get_or_insert(signals.mask);
            signals.mask = mask & !UNBLOCKABLE;
        }
        Ok(())
    }

    pub(crate) fn sigsuspend(&mut self, mask_at: u64) -> Result {
        self.mask_for_call(mask_at).and_then(|()| Err(self.block(NEVER)))
    }

    pub(crate) fn sigtimedwait(&mut self, set_at: u64, info_at: u64, timeout_at: u64) -> Result {
        let set = read_words::<1>(set_at)?[0] & !UNBLOCKABLE;
        self.me().signals.awaited = 0;
        if let Some(info) = self.take_signal(set) {
            return write_words(info_at, info.words()).map(|_| info.signal.into());
        }
        let stop = self.block(self.clock.after_user(timeout_at, 1)?);
        if self.me().is_blocked {
            self.me().signals.awaited = set;
        }
        Err(if stop == ETIMEDOUT { EAGAIN } else { stop })
    }
}
