//! Starts the command, and advances its clock.

use core::sync::atomic::Ordering::SeqCst;
use core::time::Duration;
use std::os::fd::AsRawFd as _;
use std::process::{Command, ExitStatus};
use std::thread;

use crate::clock::{self, Clock, FILE_VARIABLE};
use crate::threads::Threads;
use crate::{Failure, Unsupported, filter, os};

/// The clock advances by this many nanoseconds while all threads sleep. It never advances by more at once, because the
/// kernel can count a stall of a virtual machine as CPU time.
const TICK: u64 = 10_000_000;

/// The real time between two scans. It doubles while threads stay busy.
const PAUSE_MIN: Duration = Duration::from_micros(20);
const PAUSE_MAX: Duration = Duration::from_millis(1);

/// Runs the command to its end.
pub(crate) fn run(mut command: Command) -> Result<ExitStatus, Failure> {
    let library = testing::shared_library("virtual-time")?;
    let file = os::memory_file()?;
    let clock = clock::map(&file)?;
    let [now, realtime] =
        [libc::CLOCK_MONOTONIC, libc::CLOCK_REALTIME].map(|id| os::read_clock(id).unwrap_or(0));
    clock.now.store(now, SeqCst);
    clock.realtime_offset.store(realtime.saturating_sub(now), SeqCst);
    let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    command.env(FILE_VARIABLE, path).env("LD_PRELOAD", library);

    os::adopt_orphans()?;
    let mut threads = Threads::new(clock)?;
    // The filters apply to one thread and its children, and the supervisor itself must stay in real time.
    let starter = thread::spawn(move || -> Result<u32, Failure> {
        filter::install()
            .map_err(|error| Unsupported(format!("cannot install a seccomp filter: {error}")))?;
        let child =
            command.spawn().map_err(|error| format!("cannot start the command: {error}"))?;
        Ok(child.id())
    });
    let child = starter.join().map_err(|_| "cannot start the command")??;
    // They would otherwise wait for a clock that has stopped.
    supervise(child, clock, &mut threads).inspect_err(|_| threads.kill_all())
}

fn supervise(child: u32, clock: &Clock, threads: &mut Threads) -> Result<ExitStatus, Failure> {
    let mut pause = PAUSE_MIN;
    loop {
        while let Some((ended, status)) = os::reap() {
            if ended == child {
                return Ok(status);
            }
        }
        let used_before = threads.take_cpu_time();
        let is_idle = threads.scan()?;
        // A thread can wake one that the scan has passed, and fall asleep before the scan reaches it.
        let used_meanwhile = threads.take_cpu_time();
        let skips = is_idle && used_meanwhile == 0 && threads.are_waiting_for_time();
        let used = used_before + used_meanwhile;
        clock.now.fetch_add(if skips { TICK } else { used.min(TICK) }, SeqCst);
        threads.wake_due();
        pause = if skips { PAUSE_MIN } else { PAUSE_MAX.min(2 * pause) };
        thread::sleep(pause);
    }
}
