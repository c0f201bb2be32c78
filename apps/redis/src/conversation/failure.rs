//! Ends a conversation with errors (D3 to D5).
//!
//! No error may make a library repeat a write that the cluster has executed. ioredis and Lettuce send all unanswered
//! commands again after a reconnect, and redis-py and go-redis the whole pipeline. So each command gets a reply.
//! go-redis also retries after `CLUSTERDOWN`, so an unknown outcome has an error code of its own.

use std::{iter, mem};

use redis_machine::resp;
use redis_machine::users::{LOAD, QUEUE};
use redis_machine::wire::INTERNAL;

use super::{Conversation, Phase};

/// Consumes a step of a job. Returns whether it yields the reply to a command of the client.
fn take_step(steps: &mut &[u8]) -> Option<bool> {
    let mut words = Vec::new();
    match *steps.first()? {
        b'*' => {
            resp::words(steps, &mut words)?;
            // This step only ends the watches. The reply follows it as a line.
            Some(words != [b"discard"])
        }
        b'#' => {
            let count = resp::length(steps, b'#')?;
            (0..count).try_for_each(|_| resp::words(steps, &mut words)).map(|()| true)
        }
        INTERNAL => {
            *steps = &steps[1..];
            resp::words(steps, &mut words)?;
            Some([QUEUE, LOAD].map(str::as_bytes).contains(words.first()?))
        }
        _ => resp::line(steps).map(|_| true),
    }
}

impl Conversation {
    /// Whether the client only gets errors until its connection is closed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// The number of commands that were taken from the input, and have no reply yet.
    fn unanswered(&self) -> usize {
        let mut steps = &self.job.bytes[..];
        let in_job = iter::from_fn(|| take_step(&mut steps)).filter(|&replies| replies).count();
        in_job + usize::from(self.phase == Phase::Blocked) + usize::from(self.question.is_some())
    }

    /// Fails the client, because the cluster will no longer answer for it (D3).
    pub(crate) fn abandon(&mut self, why: &str) {
        let error = match self.phase {
            Phase::Idle => format!("CLUSTERDOWN {why}; subscriptions and watches are lost"),
            Phase::Sent if !self.job.writes => {
                format!("CLUSTERDOWN {why}; the command had no effect")
            }
            Phase::Ready => format!("CLUSTERDOWN {why}; the command was not executed"),
            Phase::Sent | Phase::Blocked => {
                format!("INDOUBT {why}; the command may or may not have been executed")
            }
        };
        // A client that awaits no reply also has to learn the reason.
        let count = if self.is_muted || self.phase == Phase::Idle { 1 } else { self.unanswered() };
        (0..count).for_each(|_| resp::put_error(&mut self.output, &error));
        *self = Self {
            output: mem::take(&mut self.output),
            failure: Some(error),
            is_over: self.is_over,
            has_password: self.has_password,
            ..Self::new(self.id)
        };
    }

    /// Fails a client of which the cluster knows nothing (D4, D5). The Sentinel port has its own password.
    pub(crate) fn deny_access(&mut self, error: &str) {
        if self.sentinel.is_none() && !self.has_failed() {
            resp::put_error(&mut self.output, error);
            *self =
                Self { output: mem::take(&mut self.output), is_over: true, ..Self::new(self.id) };
        }
    }
}
