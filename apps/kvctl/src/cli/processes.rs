//! Finds, signals and reaps the processes that descend from this one.

use std::fs;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};

/// A running process.
#[derive(Clone, Copy)]
pub(super) struct Process {
    pub(super) pid: Pid,
    parent: i32,
    /// Its process group. That is 0 if it belongs to an outer PID namespace.
    pub(super) group: i32,
}

impl Process {
    /// `None` if the process has ended.
    pub(super) fn find(pid: Pid) -> Option<Self> {
        let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        fields.next().filter(|&state| state != "Z")?;
        let parent = fields.next()?.parse().ok()?;
        let group = fields.next()?.parse().ok()?;
        Some(Self { pid, parent, group })
    }

    /// Returns false if the process has exited, or belongs to another user.
    pub(super) fn signal(self, signal: Signal) -> bool {
        kill_process(self.pid, signal).is_ok()
    }
}

/// The running processes that descend from this one, parents first.
pub(super) fn descendants() -> Vec<Process> {
    let find = |entry: fs::DirEntry| {
        Process::find(Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?)
    };
    let mut others: Vec<_> =
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(find).collect();
    let mut found = Vec::new();
    let mut parents = vec![getpid()];
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |process| process.parent == parent.as_raw_pid()) {
            found.push(child);
            parents.push(child.pid);
        }
    }
    found
}

/// Signals all descendants. Returns whether any process got the signal.
pub(super) fn signal_all(signal: Signal) -> bool {
    descendants().into_iter().filter(|process| process.signal(signal)).count() > 0
}

/// Sends SIGKILL until no descendant is left, including those that start meanwhile.
pub(super) fn kill_all() {
    while signal_all(Signal::KILL) {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Waits for the children that have exited, including adopted ones. Returns the exit status if `command` is among them.
pub(super) fn reap(command: Pid) -> Option<u8> {
    let mut found = None;
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) if pid == command => {
                found = Some(match status.exit_status() {
                    Some(code) => u8::try_from(code).unwrap_or(1),
                    None => killed_by(status.terminating_signal().unwrap_or(0)),
                });
            }
            Ok(Some(_)) => {}
            Ok(None) => return found,
            // No child is left. If SIGCHLD is ignored, the kernel has discarded the command's status.
            Err(_) => return found.or(Some(1)),
        }
    }
}

/// The exit status by which a shell reports this signal.
pub(super) fn killed_by(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(1)
}
