//! The process between `kvctl lock` and its command. It ends the command even if kvctl is killed or stopped.
//!
//! ```text
//! kvctl ── deadlines, signals ──> lock-watchdog ──> command ──> its children
//!       <────── result ─────────
//! ```
//!
//! The watchdog is another run of this program. Its arguments are the descriptor of its [`Channel`], and the command.
//!
//! Invariants:
//! - W1. Both kvctl and the watchdog adopt orphans. So either one finds all of the command's processes, if the other
//!   one dies.
//! - W2. The watchdog reports only after those processes have ended, and kvctl releases the lock only then.
//! - W3. The watchdog has its own session and name, so a signal for kvctl's process group or name does not reach it.
//!   The command stays in kvctl's group, and can use its terminal.

use std::ffi::{CStr, OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getpid, prlimit, set_child_subreaper, setsid,
};
use stdio::eprintln;

pub(super) use self::channel::{Channel, Closed, Deadlines, Message, now};
use super::processes::{Process, descendants, kill_all, killed_by, reap, signal_all};
use super::signals::{Caught, Signals};

mod channel;
#[allow(unsafe_code, reason = "it takes over an inherited descriptor")]
mod ffi;

/// The watchdog's process name and first argument.
pub(super) const NAME: &CStr = c"lock-watchdog";

/// How often signals, deadlines and the command's exit are checked.
pub(super) const POLL: Duration = Duration::from_millis(10);

/// The time between SIGTERM and SIGKILL if the lease may have ended.
pub(super) const SHORT_GRACE: Duration = Duration::from_millis(100);

/// How long processes may outlast the command before they get SIGTERM, and again before SIGKILL.
const LEFTOVER_GRACE: Duration = Duration::from_secs(1);

/// Starts a watchdog, which runs `program` with these additional environment variables.
pub(super) fn spawn(
    program: &[OsString],
    environment: [(&str, String); 2],
    core_limit: Rlimit,
    deadlines: Deadlines,
) -> io::Result<Channel> {
    set_child_subreaper(Some(getpid()))?; // W1
    let (ours, theirs) = UnixStream::pair()?;
    let ours = Channel::new(ours)?;
    fcntl_setfd(&theirs, FdFlags::empty())?;
    // This path also works after an upgrade has replaced the file.
    let watchdog = Command::new("/proc/self/exe")
        .arg0(OsStr::from_bytes(NAME.to_bytes()))
        .arg(theirs.as_raw_fd().to_string())
        .args(program)
        .envs(environment)
        .spawn()?;
    // Neither the watchdog nor the command has kvctl's keys. If this fails, they only keep the lower limit.
    let _ = prlimit(Some(Pid::from_child(&watchdog)), Resource::Core, core_limit);
    // The command starts only after this message.
    ours.send(Message::Deadlines(deadlines));
    Ok(ours)
}

/// The watchdog's `main`.
pub(super) fn main(socket: &OsStr, program: &OsStr, arguments: &[OsString]) -> ExitCode {
    let socket = socket.to_string_lossy().parse().map_err(io::Error::other);
    let result =
        socket.and_then(ffi::inherited_socket).and_then(Channel::new).and_then(|channel| {
            let result = run(&channel, Command::new(program).args(arguments))?;
            channel.send(result);
            Ok(())
        });
    if let Err(error) = result {
        eprintln!("kvctl: the lock's watchdog cannot start: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(channel: &Channel, command: &mut Command) -> io::Result<Message> {
    // The watchdog survives these signals. It passes on only those that kvctl reports.
    let mut signals = Signals::catch();
    rustix::thread::set_name(NAME)?;
    set_child_subreaper(Some(getpid()))?; // W1
    let group = Process::find(getpid()).ok_or(ErrorKind::NotFound)?.group;
    let deadlines = loop {
        match channel.receive() {
            Ok(None) => thread::sleep(Duration::from_millis(1)),
            Ok(Some(Message::Deadlines(deadlines))) if now() < deadlines.term_at => {
                break deadlines;
            }
            _ => return Ok(Message::Expired),
        }
    };
    if let Some(Caught { signal, .. }) = signals.take() {
        return Ok(Message::Exited(killed_by(signal.as_raw())));
    }
    let child = match command.spawn() {
        Ok(child) => Pid::from_child(&child),
        Err(error) => {
            eprintln!("kvctl: cannot run {}: {error}", command.get_program().display());
            return Ok(Message::Exited(if error.kind() == ErrorKind::NotFound {
                127
            } else {
                126
            }));
        }
    };
    // W3. This fails only in the leader of a group.
    let _ = setsid();
    let result = Watchdog { channel, child, group, deadlines, last_signal: None }.watch();
    kill_all(); // W2
    reap(child);
    Ok(result)
}

struct Watchdog<'a> {
    channel: &'a Channel,
    child: Pid,
    /// The process group of kvctl.
    group: i32,
    deadlines: Deadlines,
    last_signal: Option<Caught>,
}

impl Watchdog<'_> {
    /// Returns when the remaining processes are due for SIGKILL.
    fn watch(&mut self) -> Message {
        let mut exited = None;
        let status = loop {
            self.receive();
            exited = exited.or(reap(self.child));
            if let Some(status) = exited.filter(|_| !self.is_cleaning_up()) {
                break status;
            }
            if now() >= self.deadlines.term_at {
                signal_all(Signal::TERM);
                self.wait_for_all(Duration::MAX);
                return Message::Expired;
            }
            thread::sleep(POLL);
        };
        if !self.wait_for_all(LEFTOVER_GRACE) {
            signal_all(Signal::TERM);
            self.wait_for_all(LEFTOVER_GRACE);
            // The message comes last, because the write can block.
            kill_all();
            eprintln!("kvctl: terminated the processes that the command had left running");
        }
        Message::Exited(status)
    }

    /// After a signal, the command's children may need longer than the command.
    fn is_cleaning_up(&self) -> bool {
        self.last_signal
            .is_some_and(|caught| !descendants().iter().all(|process| caught.spares(process.pid)))
    }

    /// Returns whether all processes have ended within `patience`, and before they are due for SIGKILL.
    fn wait_for_all(&mut self, patience: Duration) -> bool {
        let until = now().saturating_add(patience);
        while !descendants().is_empty() {
            self.receive();
            let left = until.min(self.deadlines.kill_at).saturating_sub(now());
            if left.is_zero() {
                return false;
            }
            thread::sleep(POLL.min(left));
        }
        true
    }

    fn receive(&mut self) {
        loop {
            match self.channel.receive() {
                Ok(Some(Message::Deadlines(deadlines))) => self.deadlines = deadlines,
                Ok(Some(Message::Signal(caught))) => self.pass_on(caught),
                Ok(_) => return,
                Err(Closed) => {
                    // Nobody would notice a revocation of the lease now.
                    self.deadlines.term_at = Duration::ZERO;
                    self.deadlines.kill_at = self.deadlines.kill_at.min(now() + SHORT_GRACE);
                    return;
                }
            }
        }
    }

    /// Signals the processes that did not get the signal along with kvctl.
    fn pass_on(&mut self, caught: Caught) {
        self.last_signal = Some(caught);
        for process in descendants() {
            if !caught.is_from_keyboard || process.group != self.group {
                process.signal(caught.signal);
            }
        }
    }
}
