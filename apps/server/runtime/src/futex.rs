//! Futexes. Waiters wake in the order of their arrival.

use alloc::collections::BTreeMap;

use crate::abi::{EAGAIN, EINVAL, ENOSYS, Result, Stop, ensure};
use crate::kernel::Kernel;
use crate::memory::Backing;
use crate::scheduler::ThreadId;
use crate::sys::{read_u32, write_u32};

/// A word of a process's private memory, or of a shared file.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Key {
    Private(usize, u64),
    Shared(u64, u64),
}

/// A thread's place in a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wait {
    No,
    Queued(Key, u64),
    Woken,
}

#[derive(Debug, Default)]
pub(crate) struct Futexes {
    /// The thread and its bitset, by word and number of arrival.
    queues: BTreeMap<(Key, u64), (ThreadId, u32)>,
    arrivals: u64,
}

impl Kernel {
    fn futex_key(&self, address: u64, is_private: bool) -> Key {
        let memory = &self.processes[self.process].memory;
        match (!is_private)
            .then(|| memory.region_at(address))
            .flatten()
            .map(|(start, it)| (start, it.backing))
        {
            Some((start, Backing::Shared { inode, offset, .. })) => {
                Key::Shared(inode, offset + address - start)
            }
            _ => Key::Private(self.process, address),
        }
    }

    fn enqueue(&mut self, key: Key, thread: ThreadId, bits: u32) {
        self.futexes.arrivals += 1;
        self.futexes.queues.insert((key, self.futexes.arrivals), (thread, bits));
        self.threads[thread].futex = Wait::Queued(key, self.futexes.arrivals);
    }

    /// Takes a thread out of its queue. Returns whether another thread has woken it.
    pub(crate) fn leave_futex(&mut self, thread: ThreadId) -> bool {
        let wait = core::mem::replace(&mut self.threads[thread].futex, Wait::No);
        if let Wait::Queued(key, arrival) = wait {
            self.futexes.queues.remove(&(key, arrival));
        }
        matches!(wait, Wait::Woken)
    }

    fn dequeue(&mut self, key: Key, bits: u32) -> Option<(ThreadId, u32)> {
        let mut queue = self.futexes.queues.range((key, 0)..=(key, u64::MAX));
        let place = *queue.find(|(_, waiter)| waiter.1 & bits != 0)?.0;
        self.futexes.queues.remove(&place)
    }

    pub(crate) fn futex_wake(
        &mut self,
        address: u64,
        is_private: bool,
        most: u32,
        bits: u32,
    ) -> u64 {
        let (key, mut count) = (self.futex_key(address, is_private), 0);
        while count < most
            && let Some((thread, _)) = self.dequeue(key, bits)
        {
            self.threads[thread].futex = Wait::Woken;
            self.wake(thread);
            count += 1;
        }
        count.into()
    }

    fn futex_wait(
        &mut self,
        key: Key,
        address: u64,
        value: u32,
        bits: u32,
        deadline: u64,
    ) -> Result {
        if self.leave_futex(self.thread) {
            return Ok(0);
        }
        ensure(read_u32(address)? == value, EAGAIN)?;
        let stop = self.block(deadline);
        if stop == Stop::Blocked {
            self.enqueue(key, self.thread, bits);
        }
        Err(stop)
    }

    pub(crate) fn futex(
        &mut self,
        [address, operation, value, fourth, other, last]: [u64; 6],
    ) -> Result {
        let (is_private, value, last) = (operation & 128 != 0, value as u32, last as u32);
        ensure(address % 4 == 0, EINVAL)?;
        let key = self.futex_key(address, is_private);
        match operation & 127 {
            0 => self.futex_wait(key, address, value, u32::MAX, self.clock.after_user(fourth, 1)?),
            9 => {
                let deadline = self.clock.at_user(fourth, u64::from(operation & 256 == 0))?;
                self.futex_wait(key, address, value, last, deadline)
            }
            1 => Ok(self.futex_wake(address, is_private, value.max(1), u32::MAX)),
            10 => Ok(self.futex_wake(address, is_private, value.max(1), last)),
            4 if read_u32(address)? != last => Err(EAGAIN),
            3 | 4 => {
                let woken = self.futex_wake(address, is_private, value, u32::MAX);
                let (target, mut moved) = (self.futex_key(other, is_private), 0);
                while target != key
                    && moved < fourth as u32
                    && let Some((thread, bits)) = self.dequeue(key, u32::MAX)
                {
                    self.enqueue(target, thread, bits);
                    moved += 1;
                }
                Ok(woken + u64::from(moved))
            }
            5 => {
                // FUTEX_WAKE_OP. A futex may wake spuriously, so the comparison is not needed.
                let (old, operand) = (read_u32(other)?, ((last << 8) as i32 >> 20) as u32);
                let operand = if last >> 31 == 0 { operand } else { 1 << (operand % 32) };
                let results = [
                    operand,
                    old.wrapping_add(operand),
                    old | operand,
                    old & !operand,
                    old ^ operand,
                ];
                write_u32(other, *results.get(last as usize >> 28 & 7).ok_or(ENOSYS)?)?;
                let woken = self.futex_wake(address, is_private, value, u32::MAX);
                Ok(woken + self.futex_wake(other, is_private, fourth as u32, u32::MAX))
            }
            other => self.unsupported(format_args!("futex operation {other}"), ENOSYS),
        }
    }
}
