//! Transfers leadership when client multicast reaches the followers but not the leader.
//!
//! This happens when a switch drops the leader from the multicast group. The leader is alive, so no election starts,
//! but it receives no requests. A follower reports to the leader when it has held a request for longer than a client's
//! retry timeout. If the leader has received no request in that time, it transfers leadership to that follower, which
//! orders the waiting requests at once (HC8). A follower also reports when it saw the first packet of a long standard
//! R2P2 request and the log has not grown since. Only the leader acknowledges such a packet (HC6d).
//!
//! Invariants:
//! - N1. A leader stays if it receives requests, has whole or partial ones waiting, or refused some recently. Requests
//!   that wait at a follower do not prove that multicast misses the leader.
//! - N2. The leader acts only on a report about one of its last rounds, so a replay has no effect (HC13). The follower
//!   must have received multicast later than the leader, so a unicast request has no effect. A process may be paused,
//!   so an unread packet counts from its earliest possible arrival, and the leader reads one more burst before it acts.
//! - N3. The leader transfers only to a follower that has its whole log. A member that is catching up holds requests
//!   that were answered long ago. The follower must also be as fit to lead as the leader is.
//! - N4. A node transfers at most once in the lifetime of a detour. If two client hosts reach different nodes, every
//!   leader misses some requests. The followers then relay them (HC27c).

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::{LogIndex, Member, NodeSet, Seq};

use crate::replica::{Mode, Replica, is_leader};
use crate::store::BodyRef;
use crate::wire::{PACKET_MAX, RequestsWait};

/// Longer than a client's default retry timeout, and shorter than an election in most clusters. If requests expire
/// sooner than this, followers send no report.
pub(super) const PATIENCE: Duration = Duration::from_millis(100);

/// The longest assumed time between the arrivals of one multicast packet at two members.
const SPREAD: Duration = Duration::from_millis(5);

/// The maximum age of a report, in rounds.
const ROUNDS: u64 = 3;

/// The evidence on whether client multicast reaches the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeafLeader {
    /// When the last multicast request arrived. This is an upper bound on a leader, and a lower bound on a follower.
    pub(super) group_heard: Instant,
    /// Whether a request was refused in this burst, and when the last one was.
    pub(super) declined: bool,
    declined_at: Option<Instant>,
    /// The oldest unordered body with its arrival time, and since when it has been the oldest.
    pub(super) oldest_waiting: (Option<(BodyRef, Instant)>, Instant),
    /// `None` if the log has grown since that packet.
    long_plain: Option<LongPlain>,
    missed: Option<Missed>,
    /// N4.
    next_transfer: Instant,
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
            next_transfer: now,
        }
    }

    /// Called at the end of each burst.
    pub(super) fn end_burst(&mut self, now: Instant) {
        if self.declined {
            (self.declined, self.declined_at) = (false, Some(now));
        }
    }
}

/// The first packet of a long standard R2P2 request, which only the leader acknowledges.
#[derive(Clone, Copy, Debug)]
struct LongPlain {
    read: Instant,
    heard: Instant,
    /// The last index of the log at that time.
    last: LogIndex,
}

/// Evidence that this leader has missed requests that a follower received.
#[derive(Clone, Copy, Debug)]
struct Missed {
    /// The followers that have reported it.
    by: NodeSet,
    /// When the leader last received a multicast request.
    heard: Instant,
    /// Whether the leader has since read every packet that arrived before the report.
    read_on: bool,
}

impl Replica {
    /// Notes on a follower the first packet of a long standard R2P2 request. The leader must ask for the rest.
    pub(super) fn note_long_plain(&mut self, now: Instant) {
        let long_plain = LongPlain {
            read: now,
            heard: self.intake.deaf_leader.group_heard,
            last: self.core.last_index(),
        };
        self.intake.deaf_leader.long_plain.get_or_insert(long_plain);
    }

    /// As follower, reports a request that the leader does not order. The report is repeated every [`PATIENCE`].
    #[inline]
    pub(in crate::replica) fn send_requests_wait(&mut self, now: Instant) {
        // A later body may reuse the slot, so the arrival time is compared too.
        let oldest = self.store.next_waiting(None);
        let oldest = oldest.map(|at| (at, self.store.origin(at).age_from));
        let Some((since, heard)) = self.waits_since(now, oldest) else { return };
        if now >= since + PATIENCE && self.settings.mode == Mode::Hovercraft {
            self.report_waiting(now, oldest, heard);
        }
    }

    #[cold]
    fn report_waiting(&mut self, now: Instant, oldest: Option<(BodyRef, Instant)>, heard: Instant) {
        (self.intake.deaf_leader.oldest_waiting, self.intake.deaf_leader.long_plain) =
            ((oldest, now), None);
        // A unicast request reached no other node, so it is no evidence about the leader.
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

    /// Since when a request has waited, and when the leader should have received multicast too. `None` if no request
    /// waits, or if the oldest one has just changed.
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

    /// Handles a follower's report of waiting requests (N1 to N4). `came` is the earliest possible arrival of the
    /// report.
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
        // Followers hold the requests that the leader refused until they expire.
        let expiry = self.dispatch.limits().unordered_expiry;
        let declined = self.intake.deaf_leader.declined_at.map_or(Instant::ZERO, |at| at + expiry);
        let deaf_since =
            self.intake.deaf_leader.group_heard.max(self.ordering.elected_at()).max(declined);
        let has_requests = self.store.unordered() > 0 || !self.intake.reassembly.is_empty();
        let silent = !has_requests && now >= deaf_since + PATIENCE;
        let heard = Duration::from_millis(said.heard_ms.into());
        let missed = came > self.intake.deaf_leader.group_heard + heard + SPREAD;
        let has_log = core.match_index(from.id) == Some(core.last_index());
        if silent && missed && has_log && now >= self.intake.deaf_leader.next_transfer {
            let heard = self.intake.deaf_leader.group_heard;
            let earlier = self.intake.deaf_leader.missed.filter(|it| it.heard == heard);
            let by = earlier.map_or(NodeSet::EMPTY, |it| it.by).or(NodeSet::only(from.id));
            self.intake.deaf_leader.missed = Some(Missed { by, heard, read_on: false });
        }
    }

    /// Transfers leadership at the end of the burst after a report, unless a multicast request has arrived meanwhile
    /// (N2).
    #[inline]
    pub(in crate::replica) fn check_deaf_leader(&mut self, now: Instant) {
        let Some(missed) = self.intake.deaf_leader.missed else { return };
        core::hint::cold_path();
        self.intake.deaf_leader.missed = None;
        if !missed.read_on {
            self.intake.deaf_leader.missed = Some(Missed { read_on: true, ..missed });
        } else if self.intake.deaf_leader.group_heard == missed.heard {
            let started = self.step_aside(now, |peer| missed.by.contains(peer.member.id));
            if started {
                self.counters.handed_over_deaf += 1;
                self.intake.deaf_leader.next_transfer = self.detour_end(now);
            }
        }
    }
}
