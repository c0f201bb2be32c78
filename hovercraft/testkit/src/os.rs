//! Child processes, their output, and waiting in real time. Tests without a cluster use these too.
//!
//! ```
//! use std::process::Command;
//!
//! use hovercraft_testkit::os::{Process, Signal, run};
//!
//! run(Command::new("sh").args(["-c", "echo sorry >&2; exit 3"])).exits(3).warns("sorry");
//!
//! let mut sleeper = Process::spawn(Command::new("sleep").arg("100"));
//! sleeper.signal(Signal::TERM);
//! assert_eq!(sleeper.exit_code(), None);
//! ```

use core::fmt::{self, Display};
use core::ops::{Deref, DerefMut};
use core::time::Duration;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

pub use rustix::process::Signal;
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid};
use serde_json::Value;

pub use crate::addresses::reserve_network;
use crate::cluster::{PATIENCE, POLL_INTERVAL};
pub use crate::programs::built;

/// Fails the test if the operating system has refused something.
#[track_caller]
pub(crate) fn must<T>(what: impl Display, result: Result<T, impl Display>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("cannot {what}: {error}"),
    }
}

/// Repeats `attempt` until it returns a value. Panics after [`PATIENCE`], and `what` names that value.
#[track_caller]
pub fn wait_for<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    wait_within(PATIENCE, what, attempt)
}

/// Like [`wait_for`], with another time limit.
#[track_caller]
pub fn wait_within<T>(limit: Duration, what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited {limit:?} for {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// Like [`wait_for`], for a condition.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// Calls `background` in a loop on another thread while `action` runs. The loop also ends if `action` panics.
pub fn meanwhile<T>(mut background: impl FnMut() + Send, action: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
                background();
            }
        });
        let _running = running;
        action()
    })
}

/// A child process, which is killed on drop. If it leads a process group, the whole group is killed.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts the command.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        let child = command.spawn();
        Self(must(format_args!("start {command:?}"), child))
    }

    /// Starts the command, and appends its output and errors to a file.
    #[track_caller]
    pub fn logged(command: &mut Command, log: impl AsRef<Path>) -> Self {
        let open = || must("open a log", File::options().create(true).append(true).open(&log));
        Self::spawn(command.stdout(open()).stderr(open()))
    }

    /// Sends a signal. After `STOP` it waits for all threads. They keep running until the one that got the signal is
    /// scheduled.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        must("send a signal", kill_process(Pid::from_child(&self.0), signal));
        if signal == Signal::STOP {
            wait_until("the stop of all threads", || self.is_stopped());
        }
    }

    fn is_stopped(&self) -> bool {
        let threads = must("list the threads", fs::read_dir(format!("/proc/{}/task", self.id())));
        let mut stats = threads.flatten().flat_map(|it| fs::read_to_string(it.path().join("stat")));
        stats.all(|stat| stat.rsplit_once(')').is_some_and(|it| it.1.starts_with(" T")))
    }

    /// Whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        must("wait for a process", self.0.try_wait()).is_some()
    }

    /// Waits until the process exits. Returns its exit code, or `None` if a signal has ended it.
    #[track_caller]
    pub fn exit_code(&mut self) -> Option<i32> {
        wait_until("the end of the process", || self.has_exited());
        must("wait for a process", self.0.wait()).code()
    }
}

impl From<Child> for Process {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let pid = Pid::from_child(&self.0);
        // After a wait, the ID may belong to another process.
        let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if waitid(WaitId::Pid(pid), peek).is_ok() {
            // There is no such group unless the process leads it.
            let _ = kill_process_group(pid, Signal::KILL);
        }
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Runs the command to its end.
#[track_caller]
pub fn run(command: &mut Command) -> Output {
    let output = command.output();
    let output = must(format_args!("start {command:?}"), output);
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let command = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    Output { code: output.status.code(), stdout, stderr, command }
}

/// The result of [`run`]. Its assertions can be chained, and a failed one shows the command and all its output.
#[derive(Clone, Debug)]
pub struct Output {
    /// The exit code, or `None` if a signal has ended the program.
    pub code: Option<i32>,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
    command: String,
}

impl Output {
    /// The standard output, followed by the standard error.
    #[must_use]
    pub fn text(&self) -> String {
        self.stdout.clone() + &self.stderr
    }

    /// Whether the exit code is 0.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// The standard output, which must be JSON.
    #[must_use]
    #[track_caller]
    pub fn json(&self) -> Value {
        must(format_args!("parse the output of {self}"), serde_json::from_str(&self.stdout))
    }

    /// Asserts that the exit code is 0.
    #[track_caller]
    pub fn succeeds(self) -> Self {
        self.exits(0)
    }

    /// Asserts the exit code.
    #[track_caller]
    pub fn exits(self, code: i32) -> Self {
        assert!(self.code == Some(code), "expected exit code {code} from {self}");
        self
    }

    /// Asserts that the standard output contains this text.
    #[track_caller]
    pub fn prints(self, text: &str) -> Self {
        assert!(self.stdout.contains(text), "expected {text:?} in the output of {self}");
        self
    }

    /// Asserts that the standard error contains this text.
    #[track_caller]
    pub fn warns(self, text: &str) -> Self {
        assert!(self.stderr.contains(text), "expected {text:?} in the errors of {self}");
        self
    }

    /// Asserts that the standard output or the standard error contains this text.
    #[track_caller]
    pub fn says(self, text: &str) -> Self {
        assert!(self.text().contains(text), "expected {text:?} from {self}");
        self
    }

    /// Asserts that the standard error is empty.
    #[track_caller]
    pub fn without_warning(self) -> Self {
        assert!(self.stderr.is_empty(), "expected no errors from {self}");
        self
    }
}

impl Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { command, code, stdout, stderr } = self;
        write!(f, "`{command}` (exit code {code:?})\n{stdout}{stderr}")
    }
}
