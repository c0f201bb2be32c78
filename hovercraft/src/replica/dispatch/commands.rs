//! Queues commands for the application half, and handles its completions.

use planted::Plant;
use r2p2::Instant;
use raft_core::ids::LogIndex;

use crate::command::{AnswerTo, Completion};
use crate::replica::{Replica, Stage};
use crate::ring::Command;

impl Replica {
    /// Queues the command of an entry, and the reply to a retry that has arrived meanwhile (HC7d).
    #[inline]
    pub(in crate::replica) fn give(
        &mut self,
        index: LogIndex,
        command: Command,
        asked_again: Option<AnswerTo>,
    ) {
        self.dispatch.pending.push(index);
        self.command(command);
        if let Some(to) = asked_again {
            self.command(Command::Also(to));
        }
    }

    /// Queues a command for the application half.
    #[inline]
    pub(in crate::replica) fn command(&mut self, command: Command) {
        self.dispatch.outstanding += 1;
        self.outbox.push_command(command);
    }

    /// Appends all queued commands to `to` at once. [`Self::poll_output`] then returns only packets.
    #[inline]
    pub fn drain_commands(&mut self, to: &mut Vec<Command>) {
        self.outbox.drain_commands(to);
    }

    /// Takes the oldest queued command.
    pub fn poll_command(&mut self) -> Option<Command> {
        self.outbox.poll_command()
    }

    /// Reports that the application half has consumed commands and applied entries.
    pub fn completed(&mut self, now: Instant, completion: Completion) {
        self.trace.at(now);
        self.dispatch.outstanding = self.dispatch.outstanding.saturating_sub(completion.commands);
        self.dispatch.consumed += u64::from(completion.commands);
        self.dispatch.stopped |= completion.stopped;
        self.dispatch.pending.complete(completion.applied);
        let applied = self.dispatch.pending.before_first().unwrap_or(self.dispatch.dispatched);
        self.set_applied(applied);
        self.dispatch_committed();
        self.hear_own(now);
        self.spans.flush();
    }

    /// Notes that this node has applied every entry up to `index`.
    pub(super) fn set_applied(&mut self, index: LogIndex) {
        if index <= self.dispatch.applied {
            return;
        }
        self.tap_applied(index);
        self.meta.drain_applied(index, &mut self.store);
        self.dispatch.applied = index;
        if planted::is(Plant::Hc1dEvicted) {
            self.store.release(index, &mut self.pool);
        }
        if self.membership.stage() == Stage::Unreplicated {
            return;
        }
        self.core.release(index);
        self.check_caught_up();
    }

    /// Notes that this node has applied all that a leader reported as committed. After a replay, the report comes last.
    #[inline]
    pub(in crate::replica) fn check_caught_up(&mut self) {
        // The local commit index would not do, because it cannot pass the end of this log (HC2b).
        if !self.dispatch.caught_up
            && self.core.leader_commit().is_some_and(|commit| self.dispatch.applied >= commit)
        {
            self.dispatch.caught_up = true;
        }
    }
}
