//! `kvctl lock`.
//!
//! A renewal is due when two thirds of the time to live remain. If only one third remains, the command gets SIGTERM. It
//! gets SIGKILL before the lease can expire, so that it never runs while another client holds the lock. The
//! [`watchdog`] enforces these deadlines, and kvctl moves them after each renewal.

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use kv::CommandResponse;
use rustix::process::{Rlimit, Signal};
use serde_json::json;
use stdio::eprintln;

use super::LockOptions;
use super::output::{done, print};
use super::processes::{descendants, kill_all, killed_by, signal_all};
use super::signals::{Caught, Signals};
use super::watchdog::{self, Channel, Closed, Deadlines, Message, POLL, SHORT_GRACE, now};
use crate::answer::Outcome;
use crate::client::{Connection, Error, Lease, Lock};

struct Holder<'a> {
    lock: Lock,
    lease: &'a Lease,
    ttl: Duration,
    signals: Signals,
}

pub(super) fn holder(connection: &mut Connection, name: &str) -> Result<Outcome, Error> {
    Ok(match connection.call(kv::Command::LockHolder { name: name.as_bytes() })? {
        CommandResponse::Holder { lease, token } => done(
            &[format!("held by lease {lease} with token {token}")],
            json!({"lease": lease, "token": token}),
        ),
        _ => Outcome::no("the lock is free", json!({"error": "free"})),
    })
}

pub(super) fn run(
    connection: &mut Connection,
    &LockOptions { ref name, ttl, wait, ref program, .. }: &LockOptions,
    core_limit: Rlimit,
    is_json: bool,
) -> Result<ExitCode, Error> {
    let signals = Signals::catch();
    let lease = Lease::grant(connection, ttl)?;
    let result = Lock::new(connection, &lease, name.as_bytes()).and_then(|lock| {
        let mut holder = Holder { lock, lease: &lease, ttl, signals };
        let started = Instant::now();
        let token = loop {
            if let Some(Caught { signal, .. }) = holder.signals.take() {
                return Ok(killed_by(signal.as_raw()).into());
            }
            let left = wait.unwrap_or(Duration::MAX).saturating_sub(started.elapsed());
            if let Some(token) = holder.lock.acquire(connection, left.min(10 * POLL))? {
                break token;
            }
            if left.is_zero() {
                let message = "the lock was not acquired within --wait. --holder shows who has it";
                print(&Outcome::no(message, json!({"error": "lock_timeout"})), is_json);
                return Ok(ExitCode::FAILURE);
            }
        };
        if !program.is_empty() {
            holder.check()?;
            let environment =
                [("KVCTL_LOCK_TOKEN", token.to_string()), ("KVCTL_LEASE", lease.id().to_string())];
            return match watchdog::spawn(program, environment, core_limit, holder.deadlines()?) {
                Ok(channel) => holder.run(&channel),
                Err(error) => {
                    eprintln!("kvctl: cannot start the lock's watchdog, /proc/self/exe: {error}");
                    Ok(ExitCode::from(126))
                }
            };
        }
        print(&done(&[token.to_string()], json!({"token": token, "lease": lease.id()})), is_json);
        while holder.signals.take().is_none() {
            holder.check()?;
        }
        Ok(ExitCode::SUCCESS)
    });
    // A lost lease ends by itself, and the cluster may be unreachable. A new cluster may have reused its ID.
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

    fn deadlines(&self) -> Result<Deadlines, Error> {
        // The clock is read first, so a pause in between only makes the deadlines earlier.
        let expiry = now() + self.lease.remaining()?;
        Ok(Deadlines {
            term_at: expiry.saturating_sub(self.ttl / 3),
            kill_at: expiry.saturating_sub(self.ttl / 10),
        })
    }

    /// Keeps the watchdog informed until the command has ended.
    fn run(&mut self, watchdog: &Channel) -> Result<ExitCode, Error> {
        // The command's exit status is not a failure of kvctl.
        stdio::fail_in_json(false);
        loop {
            match watchdog.receive() {
                Ok(None) => {}
                Ok(Some(Message::Exited(status))) => return Ok(status.into()),
                Ok(Some(_)) => return Err(Error::LeaseLost { lease: self.lease.id() }),
                Err(Closed) => {
                    signal_all(Signal::TERM);
                    kill_all_at(now() + SHORT_GRACE);
                    eprintln!("kvctl: the lock's watchdog has died, so the command was terminated");
                    return Ok(ExitCode::FAILURE);
                }
            }
            match self.check().and_then(|()| self.deadlines()) {
                Ok(deadlines) => watchdog.send(Message::Deadlines(deadlines)),
                Err(error) => {
                    // A lease that has ended leaves no time, so the command then gets a short one.
                    let kill_at = self.deadlines().map_or(now() + SHORT_GRACE, |last| last.kill_at);
                    watchdog.send(Message::Deadlines(Deadlines { term_at: now(), kill_at }));
                    kill_all_at(kill_at);
                    return Err(error);
                }
            }
            if let Some(caught) = self.signals.take() {
                watchdog.send(Message::Signal(caught));
            }
        }
    }
}

/// Waits for the end of the watchdog and the command's processes, and kills those that are left at this time.
fn kill_all_at(time: Duration) {
    while now() < time && !descendants().is_empty() {
        thread::sleep(POLL.min(time.saturating_sub(now())));
    }
    kill_all();
}
