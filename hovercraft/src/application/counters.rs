//! The application half's counters.

use r2p2::refusal::Reason;
use r2p2::service::{Outcome, Reply};

use super::Ended;
use crate::totals::totals;

totals! {
    /// Totals of one application half.
    pub ApplicationCounters {
        /// Feedback packets sent to middleboxes about finished requests.
        feedback_sent,
        /// Entries executed as writes.
        executed,
        /// Entries executed as reads.
        reads,
        /// Queries outside the log.
        queries,
        /// Answers sent, refusals included.
        answers,
        /// Retries answered from a stored reply.
        repetitions_answered,
        /// Replies to standard R2P2 clients that were dropped as too late (HC3c).
        too_late,
        /// Long replies dropped for lack of capacity.
        long_answers_dropped,
        /// Executions that ended in a panic of the service.
        panics,
        /// Replies longer than `reply_max`. Their clients got an error.
        replies_too_long,
        /// The longest such reply, in bytes. This is a maximum, not a total.
        reply_too_long_max,
        /// Snapshots taken.
        snapshots_taken,
        /// Snapshots installed.
        snapshots_applied,
        /// The longest time for which a snapshot blocked this thread, in microseconds. This is a maximum, not a total.
        snapshot_stall_max_us,
        /// Bytes of replies copied: to be kept, or to be sent in many packets.
        reply_bytes_copied,
    }
}

impl ApplicationCounters {
    /// How a request ended that the service came back from.
    #[inline]
    pub(super) fn ended(&mut self, reply: &Reply<'_>, outcome: Outcome) -> Ended {
        if !reply.overflowed() {
            return Ended::Reply(outcome);
        }
        self.replies_too_long += 1;
        self.reply_too_long_max = self.reply_too_long_max.max(reply.wanted() as u64);
        Ended::Refused(Reason::ReplyTooLong)
    }
}
