//! A conversation's exchange with the cluster: its job goes out, and replies and messages come back.

use std::mem;

use redis_machine::wire::{Finished, Job, News, Task};

use super::{Conversation, OUTPUT_FULL, Phase, READ_BEFORE_WRITE_WEIGHT, Steps};
use crate::input::ROOM;

impl Conversation {
    /// Whether the job must run on all nodes, given that a request holds `max` bytes of it.
    pub(crate) fn writes(&self, max: usize) -> bool {
        self.job.writes || self.resets || self.job.bytes.len() > max
    }

    /// Whether the job needs the current log time.
    pub(crate) fn reads_clock(&self) -> bool {
        self.job.reads_clock
    }

    /// The job's unsent bytes and its weight.
    pub(crate) fn size(&self) -> (usize, usize) {
        let Steps { bytes, weight, writes, reads_before_write, .. } = &self.job;
        (
            bytes.len() - self.sent,
            if *writes { reads_before_write * READ_BEFORE_WRITE_WEIGHT } else { *weight },
        )
    }

    /// Whether the rest of its job waits until the client has read more of its replies.
    pub(crate) fn waits_for_reader(&self) -> bool {
        self.job.is_remainder && self.output.len() >= OUTPUT_FULL
    }

    /// The job, or its next `max` bytes.
    pub(crate) fn send(&mut self, max: usize) -> Job<'_> {
        let rest = &self.job.bytes[self.sent..];
        let whole = if mem::take(&mut self.resets) { Task::Reset } else { Task::Run };
        let (task, steps) =
            if rest.len() > max { (Task::Part, &rest[..max]) } else { (whole, rest) };
        (self.phase, self.sent) = (Phase::Sent, self.sent + steps.len());
        Job { client: self.id, task, db: self.db, resp3: self.resp3, steps }
    }

    /// The last `postponed` bytes of the job were not executed. Returns whether any were.
    pub(crate) fn finished(&mut self, finished: &Finished<'_>, postponed: usize) -> bool {
        (self.db, self.is_subscribed) = (finished.db, finished.is_subscribed);
        let (header, mut is_for_proxy) = (self.job.header_len, false);
        let executed = self.job.bytes.len().saturating_sub(header + postponed);
        if postponed > 0 {
            self.job.bytes.drain(header..header + executed);
            (self.job.writes, self.job.is_remainder) = (false, true);
            (self.phase, self.sent) = (Phase::Ready, 0);
        } else if self.sent < self.job.bytes.len() {
            self.phase = Phase::Ready;
        } else {
            self.drop_job();
            is_for_proxy = self.takes_replies(finished.replies);
            self.phase = if finished.is_blocked { Phase::Blocked } else { Phase::Idle };
        }
        let held = mem::take(&mut self.held);
        let (before, after) =
            held.split_at(held.partition_point(|(number, ..)| *number < finished.mail));
        before.iter().for_each(|(number, news, bytes)| self.mail(*number, *news, bytes));
        if !self.is_muted && !is_for_proxy {
            self.output.extend_from_slice(finished.replies);
        }
        after.iter().for_each(|(number, news, bytes)| self.mail(*number, *news, bytes));
        executed > 0
    }

    /// Marks a read-only job that got no reply for sending again.
    pub(crate) fn resend(&mut self) {
        let Self { db, is_subscribed, .. } = *self;
        let nothing = Finished { db, is_subscribed, is_blocked: false, mail: 0, replies: &[] };
        self.finished(&nothing, self.job.bytes.len());
    }

    fn drop_job(&mut self) {
        let mut bytes = mem::take(&mut self.job.bytes);
        bytes.clear();
        bytes.shrink_to(ROOM);
        (self.job, self.sent) = (Steps { bytes, ..Steps::default() }, 0);
    }

    pub(crate) fn mail(&mut self, number: u64, news: News, bytes: &[u8]) {
        match news {
            _ if self.phase == Phase::Sent => {
                return self.held.push((number, news, bytes.to_vec()));
            }
            News::Message if self.take_invalidation(bytes) => return,
            News::Message => self.output.push(if self.resp3 { b'>' } else { b'*' }),
            News::Reply if self.phase == Phase::Blocked => self.phase = Phase::Idle,
            News::Reply => {}
            News::Overflow => {
                self.is_over = true;
                self.tracking.overflow();
            }
        }
        if news == News::Reply {
            self.count_late_reply(bytes);
        }
        if news == News::Message || !self.is_muted {
            self.output.extend_from_slice(bytes);
        }
    }

    /// Whether the client can receive mail.
    pub(crate) fn listens(&self) -> bool {
        self.is_subscribed || self.phase == Phase::Blocked || self.tracking.is_used()
    }

    /// Whether the cluster may hold state for this client, or its next job may rely on such state.
    pub(crate) fn is_known(&self) -> bool {
        self.listens() || self.watches || matches!(self.phase, Phase::Ready | Phase::Sent)
    }

    /// Stops accepting commands and makes the cluster drop the client's state. Must not be called while there is a job.
    pub(crate) fn leave(&mut self) {
        self.is_over = true;
        if self.is_known() {
            (self.phase, self.resets, self.watches) = (Phase::Ready, true, false);
        }
        self.tracking.end();
    }
}
