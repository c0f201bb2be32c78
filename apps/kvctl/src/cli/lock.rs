//! `kvctl lock`.
//!
//! A renewal is due when two thirds of the time to live remain. If only one third remains, the command gets SIGTERM. It
//! gets SIGKILL before the lease can expire, so that it never runs while another client holds the lock.

use std::ffi::OsString;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};
use serde_json::json;
use stdio::eprintln;

use super::output::{done, print};
use crate::client::{Connection, Error, Lease, Lock};

/// How often signals and the command's exit are checked.
const POLL: Duration = Duration::from_millis(10);

const SIGNALS: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

/// The last signal that has arrived, as its position in [`SIGNALS`] plus one.
struct Signals(Arc<AtomicUsize>);

impl Signals {
    fn catch() -> Self {
        let last = Arc::new(AtomicUsize::new(0));
        for (number, signal) in (1..).zip(SIGNALS) {
            // Without a handler the signal ends kvctl, and the lease expires.
            let _ = signal_hook::flag::register_usize(signal.as_raw(), Arc::clone(&last), number);
        }
        Self(last)
    }

    fn take(&self) -> Option<Signal> {
        SIGNALS.get(self.0.swap(0, Relaxed).checked_sub(1)?).copied()
    }
}

struct Holder<'a> {
    lock: Lock,
    lease: &'a Lease,
    ttl: Duration,
    signals: Signals,
}

pub(super) fn run(
    connection: &mut Connection,
    name: &str,
    ttl: Duration,
    program: &[OsString],
    is_json: bool,
) -> Result<ExitCode, Error> {
    let signals = Signals::catch();
    let lease = Lease::grant(connection, ttl)?;
    let result = Lock::new(connection, &lease, name.as_bytes()).and_then(|lock| {
        let mut holder = Holder { lock, lease: &lease, ttl, signals };
        let token = loop {
            if let Some(signal) = holder.signals.take() {
                return Ok(killed_by(signal.as_raw()));
            }
            if let Some(token) = holder.lock.acquire(connection, 10 * POLL)? {
                break token;
            }
        };
        if let [program, arguments @ ..] = program {
            let mut command = Command::new(program);
            command
                .args(arguments)
                .env("KVCTL_LOCK_TOKEN", token.to_string())
                .env("KVCTL_LEASE", lease.id().to_string());
            return holder.run(&mut command);
        }
        print(&done(&[token.to_string()], json!({"token": token, "lease": lease.id()})), is_json);
        while holder.signals.take().is_none() {
            holder.check()?;
        }
        Ok(ExitCode::SUCCESS)
    });
    // A lost lease ends by itself, and the cluster may be unreachable.
    if !matches!(result, Err(Error::LeaseLost { .. }))
        && let (Err(error), Ok(_)) = (lease.revoke(connection), &result)
    {
        eprintln!("kvctl: cannot release the lock: {error}. It is released when its lease expires");
    }
    result
}

impl Holder<'_> {
    /// Waits briefly. Fails if the lease is lost or nearly so.
    fn check(&mut self) -> Result<(), Error> {
        self.lock.poll(POLL)?;
        if self.lease.remaining()? > self.ttl / 3 {
            Ok(())
        } else {
            Err(Error::LeaseLost { lease: self.lease.id() })
        }
    }

    fn run(&mut self, command: &mut Command) -> Result<ExitCode, Error> {
        // In a process group of its own, signals reach its children too. It could not read a terminal there.
        let has_group = File::open("/dev/tty").is_err();
        if has_group {
            command.process_group(0);
        }
        let mut running = match command.spawn() {
            Ok(child) => Running { child, has_group },
            Err(error) => {
                eprintln!("kvctl: cannot run {}: {error}", command.get_program().display());
                return Ok(ExitCode::from(if error.kind() == ErrorKind::NotFound {
                    127
                } else {
                    126
                }));
            }
        };
        // The command's exit status is not a failure of kvctl.
        stdio::fail_in_json(false);
        loop {
            if let Err(error) = self.check() {
                // A lease that has ended leaves no time, so the command then gets a short one.
                let left = self.lease.remaining().map(|left| left.saturating_sub(self.ttl / 10));
                running.terminate(left.unwrap_or(10 * POLL));
                return Err(error);
            }
            if let Some(status) = running.try_wait() {
                return Ok(status);
            }
            if let Some(signal) = self.signals.take() {
                running.signal(signal);
            }
        }
    }
}

struct Running {
    child: Child,
    has_group: bool,
}

impl Running {
    fn signal(&self, signal: Signal) {
        let kill = if self.has_group { kill_process_group } else { kill_process };
        // It fails only if no process is left.
        let _ = kill(Pid::from_child(&self.child), signal);
    }

    fn try_wait(&mut self) -> Option<ExitCode> {
        let Ok(status) = self.child.try_wait() else { return Some(ExitCode::FAILURE) };
        Some(match (status?.code(), status?.signal()) {
            (Some(code), _) => u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from),
            (None, signal) => killed_by(signal.unwrap_or(0)),
        })
    }

    /// Sends SIGTERM, and SIGKILL after `grace` to whatever is left.
    fn terminate(&mut self, grace: Duration) {
        self.signal(Signal::TERM);
        // The child is not reaped yet, so that its ID cannot be reused before the second signal.
        let (started, id) = (Instant::now(), WaitId::Pid(Pid::from_child(&self.child)));
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while started.elapsed() < grace && matches!(waitid(id.clone(), options), Ok(None)) {
            thread::sleep(POLL);
        }
        self.signal(Signal::KILL);
        let _ = self.child.wait();
    }
}

/// The exit status by which a shell reports this signal.
fn killed_by(signal: i32) -> ExitCode {
    u8::try_from(128 + signal).map_or(ExitCode::FAILURE, ExitCode::from)
}
