//! Finds the threads of the command and of all its descendants in `/proc`, and reads their states.

use core::sync::atomic::Ordering::SeqCst;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;

use crate::clock::{Clock, WAKE_SIGNAL};
use crate::os;

/// The deadline of a thread that is in no timed wait.
const NO_DEADLINE: u64 = 0;

/// A scan normally ends at the first busy thread. One in this many reads all threads, and forgets those that have ended.
const FULL_SCAN_EVERY: u32 = 64;

/// The kernel assigns an ID shortly before the thread appears in `/proc`. A missing one is sought in so many full scans.
const SEARCHES: u8 = 64;

#[derive(Clone, Copy, Eq, PartialEq)]
enum State {
    /// It runs, waits for a core, or waits for a disk.
    Busy,
    Asleep,
    /// By `SIGSTOP`.
    Stopped,
    Ended,
}

struct Thread {
    id: u32,
    stat: File,
    /// As last read.
    state: State,
}

impl Thread {
    fn read_state(&mut self) -> State {
        let mut buffer = [0; STAT_PREFIX];
        self.state = match fields_of(&self.stat, &mut buffer).and_then(|mut it| it.next()) {
            Some("S") => State::Asleep,
            Some("T" | "t") => State::Stopped,
            Some("Z" | "X") | None => State::Ended,
            Some(_) => State::Busy,
        };
        self.state
    }
}

/// This many bytes of a `stat` file include the thread's state and its parent.
const STAT_PREFIX: usize = 48;

/// The fields of a `stat` file that follow the thread's name. `None` if the thread no longer exists.
fn fields_of<'a>(stat: &File, buffer: &'a mut [u8]) -> Option<impl Iterator<Item = &'a str>> {
    let len = stat.read_at(buffer, 0).ok()?;
    let name_end = buffer[..len].iter().rposition(|&byte| byte == b')')?;
    Some(str::from_utf8(&buffer[name_end + 1..len]).ok()?.split_ascii_whitespace())
}

struct Process {
    id: u32,
    cpu_clock: libc::clockid_t,
    /// The CPU time that has been reported.
    counted: u64,
}

/// An ID that may belong to one of the command's threads.
struct Candidate {
    id: u32,
    searches_left: u8,
}

/// The threads of this program's descendants.
pub(crate) struct Threads {
    clock: &'static Clock,
    threads: Vec<Thread>,
    processes: Vec<Process>,
    scans: u32,
    candidates: Vec<Candidate>,
    /// Its last field is the newest ID of the machine.
    loadavg: File,
    newest_id: u32,
    id_limit: u32,
}

impl Threads {
    /// Call it before the command starts.
    pub(crate) fn new(clock: &'static Clock) -> io::Result<Self> {
        let id_limit = fs::read_to_string("/proc/sys/kernel/pid_max")?;
        let loadavg = File::open("/proc/loadavg")?;
        Ok(Self {
            clock,
            threads: Vec::new(),
            processes: Vec::new(),
            scans: 0,
            candidates: Vec::new(),
            newest_id: newest_id(&loadavg)?,
            loadavg,
            id_limit: id_limit.trim().parse().map_err(io::Error::other)?,
        })
    }

    /// Reads the states of the threads, and adds new ones. Returns whether none is busy.
    pub(crate) fn scan(&mut self) -> io::Result<bool> {
        self.scans = self.scans.wrapping_add(1);
        let is_full = self.scans.is_multiple_of(FULL_SCAN_EVERY);
        if is_full {
            self.threads.iter_mut().for_each(|thread| _ = thread.read_state());
        }
        let is_idle = self.are_idle();
        let known = self.threads.len();
        let mut candidates = match is_idle || is_full {
            true => core::mem::take(&mut self.candidates),
            false => Vec::new(),
        };
        let newest = newest_id(&self.loadavg)?;
        while self.newest_id != newest {
            self.newest_id = (self.newest_id + 1) % self.id_limit;
            candidates.push(Candidate { id: self.newest_id, searches_left: SEARCHES });
        }
        for Candidate { id, searches_left } in candidates {
            if !self.add_if_descendant(id)? && searches_left > 0 {
                // No thread of the command was in the middle of starting another, unless it began after the scan.
                let searches_left = if is_idle { 0 } else { searches_left - 1 };
                self.candidates.push(Candidate { id, searches_left });
            }
        }
        Ok(is_idle && self.threads.len() == known)
    }

    /// Returns whether the thread exists.
    fn add_if_descendant(&mut self, id: u32) -> io::Result<bool> {
        let stat = match File::open(format!("/proc/{id}/task/{id}/stat")) {
            Ok(stat) => stat,
            Err(error) if error.raw_os_error() == Some(libc::EMFILE) => return Err(error),
            Err(_) => return Ok(false),
        };
        let mut buffer = [0; STAT_PREFIX];
        let parent = fields_of(&stat, &mut buffer).and_then(|mut it| it.nth(1)?.parse().ok());
        let is_descendant = parent == Some(std::process::id())
            || self.processes.iter().any(|process| Some(process.id) == parent);
        if is_descendant && self.threads.iter().all(|thread| thread.id != id) {
            self.threads.push(Thread { id, stat, state: State::Busy });
            let cpu_clock = os::cpu_clock_of(id);
            self.processes.extend(cpu_clock.map(|cpu_clock| Process { id, cpu_clock, counted: 0 }));
        }
        Ok(true)
    }

    fn are_idle(&mut self) -> bool {
        let busy = self.threads.iter_mut().position(|thread| thread.read_state() == State::Busy);
        // It is likely to be busy at the next scan too, which then reads only one file.
        if let Some(place) = busy {
            self.threads[..=place].rotate_right(1);
        }
        for ended in self.threads.extract_if(.., |thread| thread.state == State::Ended) {
            // The kernel can reuse the ID.
            self.clock.wait_of(ended.id).deadline.store(NO_DEADLINE, SeqCst);
        }
        busy.is_none()
    }

    /// Kills all processes that are known.
    pub(crate) fn kill_all(&self) {
        self.processes.iter().for_each(|process| os::signal_thread(process.id, libc::SIGKILL));
    }

    /// Whether a sleeping thread has a deadline, and none is due already.
    pub(crate) fn are_waiting_for_time(&self) -> bool {
        let sleeping = self.threads.iter().filter(|thread| thread.state == State::Asleep);
        let deadlines = sleeping.map(|thread| self.clock.wait_of(thread.id).deadline.load(SeqCst));
        let earliest = deadlines.filter(|&deadline| deadline != NO_DEADLINE).min();
        earliest.is_some_and(|deadline| deadline > self.clock.now.load(SeqCst))
    }

    /// Signals each sleeping thread whose deadline has passed.
    pub(crate) fn wake_due(&mut self) {
        let now = self.clock.now.load(SeqCst);
        for thread in &mut self.threads {
            let deadline = self.clock.wait_of(thread.id).deadline.load(SeqCst);
            if deadline != NO_DEADLINE && deadline <= now && thread.read_state() == State::Asleep {
                os::signal_thread(thread.id, WAKE_SIGNAL);
            }
        }
    }

    /// The CPU time that all processes have used since the last call. It also forgets those that have ended.
    pub(crate) fn take_cpu_time(&mut self) -> u64 {
        let mut sum = 0;
        self.processes.retain_mut(|process| {
            let Some(total) = os::read_clock(process.cpu_clock) else { return false };
            sum += total.saturating_sub(core::mem::replace(&mut process.counted, total));
            true
        });
        sum
    }
}

fn newest_id(loadavg: &File) -> io::Result<u32> {
    let mut buffer = [0; 128];
    let len = loadavg.read_at(&mut buffer, 0)?;
    let text = str::from_utf8(&buffer[..len]).unwrap_or_default();
    text.split_ascii_whitespace().next_back().unwrap_or_default().parse().map_err(io::Error::other)
}
