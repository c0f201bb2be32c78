//! Clients whose multicast reaches followers and not their leader: a member of the group cut off, a switch that forgot it.
//!
//! The leader lives, so nobody stands for election, and it orders nothing, for it hears nothing. A follower that holds a request for
//! longer than clients wait to repeat one says so, and a leader that has heard no request since then hands over to it. What waits there
//! is ordered at once (HC8). So does a follower that heard the first packet of a long plain request, which the leader alone answers
//! (HC6d), when nothing was ordered since.
//!
//! Invariants:
//! - N1. A leader that hears clients, has requests waiting itself, or refused some of late, stays: requests that wait at a follower do
//!   not prove that the leader is deaf.
//! - N2. Only a message about one of its last rounds moves it, so that nothing recorded does (HC13), from a member that heard the group after
//!   it did, so that nothing sent to one node does. A process may stand still: what waited unread counts from the earliest moment at which
//!   it can have come, and before a leader believes that it missed something it reads on.
//! - N3. It hands over only to who has its whole log: a member that catches up holds requests that were answered long ago.

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Seq};

use crate::replica::{Mode, Replica, is_leader};
use crate::store::BodyRef;
use crate::wire::{PACKET_MAX, RequestsWait};

/// Longer than a client waits, by default, before it repeats a request, and shorter than it takes most clusters to elect. Where
/// requests expire sooner, nobody speaks.
const PATIENCE: Duration = Duration::from_millis(100);

/// What came to two members by the group came within this.
const SPREAD: Duration = Duration::from_millis(5);

/// Rounds that a word may be old.
const ROUNDS: u64 = 3;

/// What a node knows of who hears clients, and who does not.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeafLeader {
    /// When the group's address last brought a request: a leader knows by when, the others since when at the earliest.
    pub(super) group_heard: Instant,
    /// Whether a request was refused in this burst, and when one was last.
    pub(super) declined: bool,
    declined_at: Option<Instant>,
    /// The body that waits the longest to be ordered, with its age, and since when that is known.
    pub(super) oldest_waiting: (Option<(BodyRef, Instant)>, Instant),
    /// None when the log has grown since.
    long_plain: Option<LongPlain>,
    missed: Option<Missed>,
}

impl DeafLeader {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            group_heard: now,
            declined: false,
            declined_at: None,
            oldest_waiting: (None, now),
            long_plain: None,
            missed: None,
        }
    }

    /// The burst ends.
    pub(super) fn end_burst(&mut self, now: Instant) {
        if core::mem::take(&mut self.declined) {
            self.declined_at = Some(now);
        }
    }
}

/// The first packet of a long plain request, which is the leader's.
#[derive(Clone, Copy, Debug)]
struct LongPlain {
    read: Instant,
    heard: Instant,
    /// The end of the log then.
    last: LogIndex,
}

/// A leader that seems to have missed what others heard.
#[derive(Clone, Copy, Debug)]
struct Missed {
    /// Who says so.
    by: NodeId,
    /// When it had last heard the group itself.
    heard: Instant,
    /// Everything that came before the word was read since.
    read_on: bool,
}

impl Replica {
    /// A follower heard the first packet of a request whose rest the leader has to ask for.
    pub(super) fn note_long_plain(&mut self, now: Instant) {
        let long_plain = LongPlain {
            read: now,
            heard: self.intake.deaf_leader.group_heard,
            last: self.core.last_index(),
        };
        self.intake.deaf_leader.long_plain.get_or_insert(long_plain);
    }

    /// A follower with a request that nobody orders says so, as often as it has waited for so long.
    #[inline]
    pub(in crate::replica) fn send_requests_wait(&mut self, now: Instant) {
        // A body that comes later may get the same place.
        let oldest = self.store.next_waiting(None);
        let oldest = oldest.map(|at| (at, self.store.origin(at).age_from));
        let Some((since, heard)) = self.waits_since(now, oldest) else { return };
        if now < since + PATIENCE || self.settings.mode != Mode::Hovercraft {
            return;
        }
        (self.intake.deaf_leader.oldest_waiting, self.intake.deaf_leader.long_plain) =
            ((oldest, now), None);
        // What came to this node's own address came to nobody else's, and does not show that the leader is deaf.
        if now > self.intake.deaf_leader.group_heard + self.dispatch.limits().unordered_expiry {
            return;
        }
        let core = &self.core;
        if is_leader(core) {
            return;
        }
        let Some(leader) = core.leader() else { return };
        let heard = now.saturating_sub(heard).as_millis();
        let heard_ms = u16::try_from(heard).unwrap_or(u16::MAX);
        let said = RequestsWait { term: core.term(), round: core.heard_round(), heard_ms };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.requests_wait(&mut packet, &self.head(now), &said);
        self.outbox.to_nodes(NodeSet::only(leader), &packet[..len], Seq::ZERO);
    }

    /// Since when something waits, and when the leader must have heard the group as well; none when that is news, or nothing waits.
    #[inline]
    fn waits_since(
        &mut self,
        now: Instant,
        oldest: Option<(BodyRef, Instant)>,
    ) -> Option<(Instant, Instant)> {
        if oldest != self.intake.deaf_leader.oldest_waiting.0 {
            self.intake.deaf_leader.oldest_waiting = (oldest, now);
            return None;
        }
        if oldest.is_some() {
            return Some((
                self.intake.deaf_leader.oldest_waiting.1,
                self.intake.deaf_leader.group_heard,
            ));
        }
        let LongPlain { read, heard, last } = self.intake.deaf_leader.long_plain?;
        if self.core.last_index() == last {
            return Some((read, heard));
        }
        self.intake.deaf_leader.long_plain = None;
        None
    }

    /// N1 to N3. `came`: the word was not here before.
    pub(in crate::replica) fn on_requests_wait(
        &mut self,
        now: Instant,
        came: Instant,
        from: Member,
        said: &RequestsWait,
    ) {
        let core = &self.core;
        let (newest, _) = core.newest_round();
        let fresh =
            said.round.to_wire().saturating_add(ROUNDS) >= newest.to_wire() && said.round <= newest;
        if !is_leader(core) || core.term() != said.term || !fresh {
            return self.counters.unexpected_packets += 1;
        }
        // Followers hold what it refused until that expires.
        let expiry = self.dispatch.limits().unordered_expiry;
        let declined = self.intake.deaf_leader.declined_at.map_or(Instant::ZERO, |at| at + expiry);
        let deaf_since =
            self.intake.deaf_leader.group_heard.max(self.ordering.elected_at()).max(declined);
        let silent = self.store.unordered() == 0 && now >= deaf_since + PATIENCE;
        let heard = Duration::from_millis(said.heard_ms.into());
        let missed = came > self.intake.deaf_leader.group_heard + heard + SPREAD;
        let able = core.configuration().voters.contains(&from)
            && core.match_index(from.id) == Some(core.last_index());
        if silent && missed && able {
            let heard = self.intake.deaf_leader.group_heard;
            self.intake.deaf_leader.missed = Some(Missed { by: from.id, heard, read_on: false });
        }
    }

    /// At the end of the burst after the word the leader goes, if nothing came meanwhile (N2).
    #[inline]
    pub(in crate::replica) fn check_deaf_leader(&mut self, now: Instant) {
        let Some(missed) = self.intake.deaf_leader.missed.take() else { return };
        if !missed.read_on {
            self.intake.deaf_leader.missed = Some(Missed { read_on: true, ..missed });
        } else if self.intake.deaf_leader.group_heard == missed.heard {
            let started = self.hand_leadership_over(now, Some(missed.by));
            self.counters.handed_over_deaf += u64::from(started);
        }
    }
}
