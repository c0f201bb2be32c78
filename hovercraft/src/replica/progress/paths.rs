//! Detects paths to other members that drop long packets, such as a tunnel with a small MTU (design HC27d).
//!
//! Like path MTU discovery in RFC 8899, this needs no ICMP. A node that sends long packets to a member also sends it a
//! long and a short probe once per election timeout. If only short probes come back, the path is *narrow*, and the
//! outbox sends each long message there in two halves. A leader and its followers also probe each other without long
//! packets, half as often. A transfer or a `drain` then finds the result ready.
//!
//! Invariants:
//! - M1. A member that answers no probe is down or cut off, which says nothing about its path.
//! - M2. Random loss almost never makes a path narrow. That takes [`MISSES`] consecutive samples in which a short probe
//!   arrives and no long one does.
//! - M3. A narrow path is probed until a long probe arrives.
//! - M4. A narrow path also gets a long probe in halves. If those are lost as in M2, the path is *blocked*, and the node
//!   tells its other end.
//! - M5. A follower with a blocked path to or from its leader offers to lead, if its own probes reach a majority without
//!   that leader. One end of a path cannot tell which end is at fault, so it takes those other paths to decide.
//!   Those probes are younger than an election timeout, so a voter that has died meanwhile still counts for the leader.
//! - M6. A leader accepts such an offer if blocked paths leave it no majority, at most once in [`TRANSFER_EVERY`] election
//!   timeouts.
//! - M7. Followers otherwise exchange no packets, so a tool can ask for short probes to all voters. Their echoes are only
//!   counted, and affect no decision.

use planted::Bug;
use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq};

use super::SAMPLES;
use crate::replica::{Replica, Settings};
use crate::wire::{Notice, PACKET_MAX, PROGRESS, SPLIT_PROBES, Splitter, TIMED_PROBES};

/// M2.
const MISSES: u32 = 3;

/// The long probes that are sent together after one was lost.
const COPIES: usize = 3;

/// M6.
const TRANSFER_EVERY: u32 = 8;

/// The samples between two probes of a path between a leader and a follower, while no long packet uses it.
const UNUSED_EVERY: u32 = 2 * SAMPLES;

/// A report holds for this many samples.
const VALID_FOR: u32 = 2 * SAMPLES;

/// The number of the probes that a tool asks for (M7). It is below that of any sample.
const ON_REQUEST: u64 = 0;

/// The state of the paths to all members.
#[derive(Clone, Debug)]
pub(super) struct Paths {
    to: [Path; NodeId::MAX_NODES as usize],
    /// The number of the current sample, which its probes carry.
    number: u64,
    /// For how many more samples a member's report holds that its path to this node is narrow.
    reported_narrow: u32,
    /// M6.
    next_transfer: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct Path {
    /// The number of the last probes. A later echo of a short one counts as a miss.
    probed: u64,
    /// Whether an echo of those probes has been counted.
    is_answered: bool,
    /// The probes up to this number were sent before the last echo of a long one.
    confirmed: u64,
    misses: u32,
    /// Whether a long packet was sent since the last probes.
    is_used: bool,
    /// The same as `confirmed` and `misses`, for the probes in halves (M4).
    split_confirmed: u64,
    split_misses: u32,
    /// For how many more samples the member's report holds that its path to this node is blocked.
    reported_blocked: u32,
    /// M7.
    requested_echoes: u32,
}

impl Path {
    fn is_blocked(&self) -> bool {
        self.split_misses >= MISSES || self.reported_blocked > 0
    }

    /// Whether the last long probe has arrived, whole or in halves.
    fn carries_long_messages(&self) -> bool {
        self.probed > 0 && self.confirmed.max(self.split_confirmed) == self.probed
    }
}

/// The number of the probes in halves that go with the probes of this number.
fn split_number(number: u64) -> u64 {
    SPLIT_PROBES | (number & !TIMED_PROBES)
}

impl Paths {
    pub(super) fn new(settings: &Settings) -> Self {
        // Echoes for an earlier run of this node must not match.
        let number = settings.seed >> 1 | u64::from(SAMPLES);
        Self { to: Default::default(), number, reported_narrow: 0, next_transfer: Instant::ZERO }
    }

    fn members_where(&self, holds: impl Fn(&Path) -> bool) -> NodeSet {
        let members = NodeId::all().filter(|id| holds(&self.to[id.place()]));
        members.map(NodeSet::only).fold(NodeSet::EMPTY, NodeSet::or)
    }

    /// The members whose paths are narrow.
    pub(super) fn narrow(&self) -> NodeSet {
        self.members_where(|path| path.misses >= MISSES)
    }

    /// The members whose paths are narrow, and not known to carry halves.
    pub(super) fn possibly_blocked(&self) -> NodeSet {
        self.members_where(|path| {
            path.misses >= MISSES && (path.split_confirmed <= path.confirmed || path.is_blocked())
        })
    }

    /// The members with a blocked path to or from this node (M4).
    pub(super) fn blocked(&self) -> NodeSet {
        self.members_where(Path::is_blocked)
    }

    /// Whether the path to or from this member is blocked (M4).
    pub(super) fn is_blocked(&self, member: NodeId) -> bool {
        self.to[member.place()].is_blocked()
    }

    pub(super) fn is_reported_narrow(&self) -> bool {
        self.reported_narrow > 0
    }
}

impl Replica {
    /// Sends the probes that are due at this sample.
    pub(super) fn probe_paths(&mut self, now: Instant) {
        let others = self.core.configuration().everybody().without(NodeSet::only(self.settings.me));
        let able = self.membership.that_understand(PROGRESS, others);
        let is_stuck = self.monitor.stuck > 1;
        let used = self.outbox.take_long_destinations().or(self.paths_in_demand(is_stuck));
        let leader = self.core.leader().map_or(NodeSet::EMPTY, NodeSet::only);
        let watched = if self.leads() { others } else { leader };
        let paths = &mut self.monitor.paths;
        paths.number += 1;
        paths.reported_narrow = paths.reported_narrow.saturating_sub(1);
        let number = paths.number;
        for id in NodeId::all() {
            let path = &mut self.monitor.paths.to[id.place()];
            if !able.contains(id) {
                *path = Path::default();
                continue;
            }
            path.is_used |= used.contains(id);
            let (is_in_doubt, is_narrow) = (path.misses > 0, path.misses >= MISSES);
            path.reported_blocked = path.reported_blocked.saturating_sub(1);
            let is_blocked = path.split_misses >= MISSES;
            let is_urgent = if is_narrow {
                let is_undecided = path.split_misses > 0 || path.split_confirmed <= path.confirmed;
                is_undecided && !is_blocked && path.is_answered
            } else {
                (is_in_doubt && path.is_answered) || (path.is_used && is_stuck)
            };
            let age = number - path.probed;
            let is_due = ((path.is_used || is_in_doubt) && age >= SAMPLES.into())
                || (watched.contains(id) && age >= UNUSED_EVERY.into());
            if !is_urgent && !is_due {
                continue;
            }
            (path.probed, path.is_answered, path.is_used) = (number, false, false);
            if is_blocked {
                // It goes first, so that a long probe that arrives after all revokes it.
                let number = split_number(number);
                self.send_notice(now, id, Notice::Probe { number, is_long: false, is_narrow });
            }
            for _ in 0..if is_in_doubt { COPIES } else { 1 } {
                self.send_notice(now, id, Notice::Probe { number, is_long: true, is_narrow });
            }
            if is_narrow {
                self.probe_with_halves(now, id);
            }
            self.send_notice(now, id, Notice::Probe { number, is_long: false, is_narrow });
        }
        self.update_splitter(now);
        self.offer_to_lead(now);
    }

    /// Sends a short probe to each other voter (M7). Returns how many earlier ones each has echoed, as a wrapping count.
    pub fn probe_voters(&mut self, now: Instant) -> Vec<(NodeId, u32)> {
        let voters = self.core.configuration().electorate();
        let others = voters.without(NodeSet::only(self.settings.me));
        let able = self.membership.that_understand(PROGRESS, others);
        for id in able.iter() {
            let probe = Notice::Probe { number: ON_REQUEST, is_long: false, is_narrow: false };
            self.send_notice(now, id, probe);
        }
        able.iter().map(|id| (id, self.monitor.paths.to[id.place()].requested_echoes)).collect()
    }

    /// The members that this node probes as if it had sent them long packets.
    fn paths_in_demand(&self, is_stuck: bool) -> NodeSet {
        let (paths, voters) = (&self.monitor.paths, self.core.configuration().electorate());
        match self.core.leader() {
            // A path may also drop packets that are too short to count as long.
            Some(_) if self.leads() && is_stuck => voters,
            Some(_) if self.leads() => NodeSet::EMPTY,
            Some(leader) if paths.narrow().contains(leader) || paths.is_reported_narrow() => {
                voters.or(NodeSet::only(leader)) // M5
            }
            _ => NodeSet::EMPTY,
        }
    }

    /// M4.
    fn probe_with_halves(&mut self, now: Instant, to: NodeId) {
        let number = split_number(self.monitor.paths.number);
        let probe = Notice::Probe { number, is_long: true, is_narrow: true };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.notice(&mut packet, &self.head(now), probe);
        for _ in 0..COPIES {
            self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO);
        }
    }

    /// M5.
    fn offer_to_lead(&mut self, now: Instant) {
        let paths = &self.monitor.paths;
        let Some(leader) = self.core.leader().filter(|&it| paths.is_blocked(it)) else { return };
        let reached = paths.members_where(|path| {
            path.carries_long_messages()
                && paths.number - path.probed < SAMPLES.into()
                && !path.is_blocked()
        });
        if self.core.configuration().is_quorum(reached.or(NodeSet::only(self.settings.me))) {
            let number = split_number(paths.number);
            let offer = Notice::Probe { number, is_long: false, is_narrow: false };
            self.send_notice(now, leader, offer);
        }
    }

    /// M6.
    pub(in crate::replica) fn on_offer(&mut self, now: Instant, from: NodeId) {
        let paths = &self.monitor.paths;
        if !self.leads() || now < paths.next_transfer {
            return;
        }
        let usable = self.counted(LogIndex::ZERO).without(paths.blocked());
        if !self.core.configuration().is_quorum(usable)
            && self.step_aside(now, |peer| peer.member.id == from)
        {
            self.monitor.paths.next_transfer =
                now + self.settings.election_timeout_max * TRANSFER_EVERY;
        }
    }

    /// Gives the outbox the narrow paths, and the current key and header for the halves.
    fn update_splitter(&mut self, now: Instant) {
        let nodes = self.monitor.paths.narrow();
        let splits = !nodes.is_empty() && !Bug::NoHalves.is_planted();
        let splitter = splits.then(|| Splitter::new(nodes, self.encoder.clone(), self.head(now)));
        self.outbox.set_splitter(splitter);
    }

    /// Answers a probe. `is_narrow` is its sender's conclusion so far.
    pub(in crate::replica) fn on_probe(
        &mut self,
        now: Instant,
        from: NodeId,
        (number, is_long): (u64, bool),
        is_narrow: bool,
    ) {
        if is_narrow {
            self.monitor.paths.reported_narrow = VALID_FOR;
        }
        if is_long {
            self.monitor.paths.to[from.place()].reported_blocked = 0;
        }
        self.send_notice(now, from, Notice::Echo { number, is_long });
    }

    /// Handles a member's report that its path to this node is blocked (M4).
    pub(in crate::replica) fn on_blocked_path(&mut self, now: Instant, from: NodeId) {
        self.monitor.paths.reported_narrow = VALID_FOR;
        self.monitor.paths.to[from.place()].reported_blocked = VALID_FOR;
        self.offer_to_lead(now);
    }

    /// Handles the answer to a probe.
    pub(in crate::replica) fn on_echo(
        &mut self,
        now: Instant,
        from: NodeId,
        number: u64,
        is_long: bool,
    ) {
        let path = &mut self.monitor.paths.to[from.place()];
        if is_long && number == split_number(path.probed) {
            (path.split_confirmed, path.split_misses) = (path.probed, 0);
        }
        if number <= path.confirmed || number > path.probed {
            path.requested_echoes =
                path.requested_echoes.wrapping_add((number == ON_REQUEST).into());
            return;
        }
        if is_long {
            (path.confirmed, path.misses, path.split_misses) = (number, 0, 0);
        } else if !core::mem::replace(&mut path.is_answered, true) {
            let has_lost_halves = path.misses >= MISSES && number > path.split_confirmed;
            path.split_misses = path.split_misses.saturating_add(has_lost_halves.into());
            path.misses = path.misses.saturating_add(1);
        }
        self.update_splitter(now);
    }
}
