//! Clocks and timers. All of them follow the log time.

use alloc::collections::BTreeSet;

use crate::abi::{EINTR, EINVAL, ETIMEDOUT, Result, SIGALRM, ensure};
use crate::descriptors::{DescriptionId, Kind};
use crate::kernel::Kernel;
use crate::process::ProcessId;
use crate::scheduler::ThreadId;
use crate::signals::Info;
use crate::sys::{read_words, write_words};

pub(crate) const NEVER: u64 = u64::MAX;
pub(crate) const SECOND: u64 = 1_000_000_000;
/// The monotonic clock at log time 0. Some servers take a small value for "never".
const UPTIME: u64 = 1_000 * SECOND;
/// Each reading advances the clock by this much, so that a loop which waits for it ends.
const READING: u64 = 50;
/// A sleep that ends this soon after a step's time ends within the step, and needs no log entry.
const SLACK: u64 = 100_000;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Timer {
    Thread(ThreadId),
    Alarm(ProcessId),
    Descriptor(DescriptionId),
    Posix(ProcessId, u32),
}

/// The setting of an alarm or a timerfd. A deadline of 0 disarms it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Period {
    pub(crate) deadline: u64,
    pub(crate) interval: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// The monotonic time in nanoseconds. All deadlines use it.
    pub(crate) now: u64,
    /// The log time of the current step.
    pub(crate) step_us: u64,
    /// The calendar time minus the monotonic time.
    calendar: u64,
    pub(crate) timers: BTreeSet<(u64, Timer)>,
}

impl Clock {
    pub(crate) fn begin_step(&mut self, log_time_us: u64) {
        self.step_us = self.step_us.max(log_time_us);
        self.now = self.now.max(self.step_time());
    }

    fn step_time(&self) -> u64 {
        UPTIME + self.step_us * 1_000
    }

    pub(crate) fn set_date(&mut self, date_us: u64) {
        self.calendar = date_us.saturating_mul(1_000).saturating_sub(self.step_time());
    }

    pub(crate) fn read(&mut self) -> u64 {
        self.now += READING;
        self.now
    }

    pub(crate) fn date(&mut self) -> u64 {
        self.read() + self.calendar
    }

    /// The difference between a POSIX clock and the monotonic time.
    pub(crate) fn offset(&self, clock: u64) -> u64 {
        if matches!(clock as u32, 0 | 5 | 8 | 11) { self.calendar } else { 0 }
    }

    /// The log time of the first timer.
    pub(crate) fn next_us(&self) -> u64 {
        self.timers
            .first()
            .map_or(NEVER, |&(deadline, _)| deadline.saturating_sub(UPTIME).div_ceil(1_000))
    }

    pub(crate) fn after(&self, duration: u64) -> u64 {
        self.now.saturating_add(duration)
    }

    /// The deadline for a `timespec` or `timeval` that may be null. `unit` is the length of its fraction's unit.
    pub(crate) fn after_user(&self, address: u64, unit: u64) -> Result {
        Ok(if address == 0 { NEVER } else { self.after(duration(read_words(address)?, unit)?) })
    }

    pub(crate) fn after_ms(&self, milliseconds: u64) -> u64 {
        u64::try_from(milliseconds as i32).map_or(NEVER, |it| self.after(it * 1_000_000))
    }

    /// The deadline for an absolute `timespec` that may be null.
    pub(crate) fn at_user(&self, address: u64, clock: u64) -> Result {
        let time = if address == 0 { NEVER } else { duration(read_words(address)?, 1)? };
        Ok(if time == NEVER { NEVER } else { time.saturating_sub(self.offset(clock)) })
    }

    /// Replaces the setting of a timer.
    pub(crate) fn set(&mut self, timer: Timer, period: &mut Period, new: Period) {
        self.timers.remove(&(period.deadline, timer));
        *period = new;
        if new.deadline != 0 && new.deadline != NEVER {
            self.timers.insert((new.deadline, timer));
        }
    }

    /// Rearms a timer that has fired. Returns the number of its expirations.
    pub(crate) fn repeat(&mut self, timer: Timer, period: &mut Period) -> u64 {
        let Period { deadline, interval } = *period;
        let count = (self.now - deadline).checked_div(interval).map_or(1, |missed| missed + 1);
        let deadline = if interval == 0 { 0 } else { deadline.saturating_add(count * interval) };
        self.set(timer, period, Period { deadline, interval });
        count
    }

    /// The interval and the remaining time, as `itimerspec` or `itimerval`.
    pub(crate) fn describe(&self, period: Period, unit: u64) -> [u64; 4] {
        let left = if period.deadline == 0 {
            0
        } else {
            period.deadline.saturating_sub(self.now).max(unit)
        };
        let ([a, b], [c, d]) = (split(period.interval, unit), split(left, unit));
        [a, b, c, d]
    }

    /// Reads an `itimerspec` or `itimerval`. `absolute` has the clock of an absolute time.
    pub(crate) fn period(&self, address: u64, unit: u64, absolute: Option<u64>) -> Result<Period> {
        let [a, b, c, d] = read_words(address)?;
        let deadline = match (duration([c, d], unit)?, absolute) {
            (0, _) => 0,
            (time, Some(clock)) => time.saturating_sub(self.offset(clock)).max(1),
            (time, None) => self.after(time),
        };
        Ok(Period { deadline, interval: duration([a, b], unit)? })
    }
}

fn duration([seconds, fraction]: [u64; 2], unit: u64) -> Result {
    ensure(seconds as i64 >= 0 && fraction as i64 >= 0 && (unit > 1 || fraction < SECOND), EINVAL)?;
    Ok(seconds.saturating_mul(SECOND).saturating_add(fraction.saturating_mul(unit)))
}

pub(crate) fn split(time: u64, unit: u64) -> [u64; 2] {
    [time / SECOND, time % SECOND / unit]
}

impl Kernel {
    pub(crate) fn fire_timers(&mut self, limit: u64) {
        while let Some(&(deadline, timer)) =
            self.clock.timers.first().filter(|first| first.0 <= limit)
        {
            self.clock.timers.pop_first();
            self.clock.now = self.clock.now.max(deadline);
            match timer {
                Timer::Thread(thread) => self.wake(thread),
                Timer::Alarm(process) => {
                    self.clock.repeat(timer, &mut self.processes[process].alarm);
                    self.signal_process(process, Info::kernel(SIGALRM));
                }
                Timer::Posix(process, id) => self.fire_posix_timer(process, id),
                Timer::Descriptor(id) => {
                    if let Kind::Timer { period, count, .. } = &mut self.descriptions[id].kind {
                        *count += self.clock.repeat(timer, period);
                    }
                    self.notify(id);
                }
            }
        }
    }

    /// Fires the first timer if it belongs to this step. Returns whether it did.
    pub(crate) fn fire_timers_within_step(&mut self) -> bool {
        let limit = self.clock.now.max(self.clock.step_time() + SLACK);
        let first = self.clock.timers.first().map(|first| first.0).filter(|&first| first <= limit);
        first.map(|first| self.fire_timers(first)).is_some()
    }

    pub(crate) fn clock_gettime(&mut self, clock: u64, at: u64) -> Result {
        // The CPU-time clocks count the server's system calls, because real CPU time differs between nodes.
        let is_cpu_time = matches!(clock as i32, ..0 | 2 | 3);
        let time = if is_cpu_time {
            self.cpu_time()
        } else {
            self.clock.read() + self.clock.offset(clock)
        };
        write_words(at, split(time, 1))
    }

    pub(crate) fn cpu_time(&mut self) -> u64 {
        let process = &mut self.processes[self.process];
        process.cpu_time += 1_000;
        process.cpu_time
    }

    pub(crate) fn sleep(&mut self, deadline: u64, remainder_at: u64) -> Result {
        match self.block(deadline) {
            ETIMEDOUT => Ok(0),
            EINTR => {
                let left = self.call().deadline.unwrap_or(0).saturating_sub(self.clock.now);
                write_words(remainder_at, split(left, 1)).and(Err(EINTR))
            }
            blocked => Err(blocked),
        }
    }

    /// `setitimer` and `getitimer`. The timers of CPU time never fire.
    pub(crate) fn set_alarm(&mut self, which: u64, new_at: u64, old_at: u64) -> Result {
        if which as u32 != 0 {
            return write_words(old_at, [0; 4]);
        }
        let new = (new_at != 0).then(|| self.clock.period(new_at, 1_000, None)).transpose()?;
        let alarm = &mut self.processes[self.process].alarm;
        write_words(old_at, self.clock.describe(*alarm, 1_000))?;
        new.inspect(|&new| self.clock.set(Timer::Alarm(self.process), alarm, new));
        Ok(0)
    }

    pub(crate) fn alarm(&mut self, seconds: u64) -> u64 {
        let deadline = if seconds as u32 == 0 {
            0
        } else {
            self.clock.after(u64::from(seconds as u32) * SECOND)
        };
        let alarm = &mut self.processes[self.process].alarm;
        let left = alarm.deadline.saturating_sub(self.clock.now);
        let is_rounded = self.is_corrected && left > SECOND;
        let left = if is_rounded {
            left.saturating_add(SECOND / 2) / SECOND
        } else {
            left.div_ceil(SECOND)
        };
        self.clock.set(Timer::Alarm(self.process), alarm, Period { deadline, interval: 0 });
        left
    }

    /// `timerfd_settime` and `timerfd_gettime`.
    pub(crate) fn set_timerfd(&mut self, fd: u64, flags: u64, new_at: u64, old_at: u64) -> Result {
        let id = self.description(fd)?;
        let Kind::Timer { period, count, clock } = &mut self.descriptions[id].kind else {
            return Err(EINVAL);
        };
        let absolute = (flags & 1 != 0).then_some(*clock);
        let new = (new_at != 0).then(|| self.clock.period(new_at, 1, absolute)).transpose()?;
        write_words(old_at, self.clock.describe(*period, 1))?;
        if let Some(new) = new {
            *count = 0;
            self.clock.set(Timer::Descriptor(id), period, new);
        }
        Ok(0)
    }
}
