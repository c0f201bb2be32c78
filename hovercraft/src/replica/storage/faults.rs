//! Full, slow and stalled disks (design HC15d, HC15e).
//!
//! Invariants:
//! - T1. A leader orders only the requests for which it and a majority of the live voters have disk space. It refuses
//!   the others with `DiskFull`.
//! - T2. A follower stores no requests in the space that is reserved for elections. No node accepts requests into its
//!   log while [`WAITING_MAX`] writes are queued.
//! - T3. A leader transfers leadership if its own disk holds the cluster back. A disk that is merely as slow as the
//!   others does not.

use core::time::Duration;

use r2p2::Instant;
use r2p2::refusal::Reason;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{NodeId, NodeSet};
use raft_core::progress::Progress;

use crate::command::AnswerTo;
use crate::disk::Room;
use crate::entry::{EntryKind, Request};
use crate::replica::Replica;
use crate::replica::peers::{Peer, answered_recently, has_yet_to_answer};

/// The number of writes that may be queued for the driver before T2 applies.
const WAITING_MAX: usize = 4_096;

/// T3: a leader's disk is slower than those of a majority if one sync takes as long as this many commits.
const COMMITS_PER_STALL: u32 = 2;

/// The free disk space of each node, by [`NodeId::place`]. Followers report theirs in their answers to rounds.
pub(super) type FreeSpace = [Room; NodeId::MAX_NODES as usize];

impl Replica {
    /// Sets what this node's disk has free space for.
    pub fn set_room(&mut self, room: Room) {
        if let Some(disk) = &mut self.storage.disk {
            disk.free_space[self.settings.me.place()] = room;
        }
    }

    pub(in crate::replica) fn space_of(&self, id: NodeId) -> Room {
        self.storage.disk.as_ref().map_or(Room::Writes, |disk| disk.free_space[id.place()])
    }

    /// Whether this member's disk has no space for writes. Only a leader knows that of other members.
    pub(in crate::replica) fn is_disk_full(&self, id: NodeId) -> bool {
        self.space_of(id) > Room::Writes
    }

    /// Whether the disk of this leader, or of a voter that answers it, is full.
    pub(in crate::replica) fn is_any_disk_full(&self) -> bool {
        let others = self.voters_that_answer().map(|one| one.member.id);
        others.chain([self.settings.me]).any(|id| self.is_disk_full(id))
    }

    pub(super) fn space_on_wire(&self) -> u64 {
        (self.space_of(self.settings.me) as u64) << 56
    }

    /// Notes the free space that a follower reports in its answer to a new round.
    pub(in crate::replica) fn hear_space(&mut self, from: NodeId, state_hash: u64) {
        if let Some(disk) = &mut self.storage.disk {
            disk.free_space[from.place()] = Room::from_wire(state_hash.to_be_bytes()[0]);
        }
    }

    /// Forgets the reports of members that no longer answer this leader. Their disks may have space by now.
    pub(in crate::replica) fn forget_space_of_silent_members(&mut self) {
        let answering = self.peers_that(Peer::answers);
        let Some(disk) = &mut self.storage.disk else { return };
        for id in NodeId::all().filter(|&id| !answering.contains(id)) {
            disk.free_space[id.place()] = Room::Writes;
        }
    }

    /// Whether a pending sync has made no progress for an election timeout.
    pub(super) fn disk_stalls(&self, now: Instant) -> bool {
        self.is_sync_older_than(now, self.settings.election_timeout_max)
    }

    #[inline]
    fn is_sync_older_than(&self, now: Instant, age: Duration) -> bool {
        let owed = self.storage.disk.as_ref().and_then(|disk| disk.owed);
        owed.is_some_and(|(_, since)| now >= since + age)
    }

    /// Whether this node's disk is full or stalled. The node is then a poor candidate, and cannot use a snapshot.
    #[inline]
    pub(in crate::replica) fn has_disk_trouble(&self, now: Instant) -> bool {
        self.storage.disk.is_some()
            && (self.space_of(self.settings.me) > Room::Writes || self.disk_stalls(now))
    }

    /// The number of an append's entries that a follower accepts (T2).
    pub(in crate::replica) fn disk_takes(&self, entries: &[Entry<Request>]) -> usize {
        if self.space_of(self.settings.me) < Room::Elections && self.writes_waiting() < WAITING_MAX
        {
            return entries.len();
        }
        entries.iter().take_while(|entry| !matches!(entry.payload, Payload::Command(_))).count()
    }

    /// Whether the disks allow this leader to order requests.
    #[inline(never)]
    pub(in crate::replica) fn check_disks(&mut self, now: Instant) -> bool {
        if self.disk_stalls(now) {
            self.send_held_appends_directly(now);
            self.leave_stalled_disk(now);
        }
        if self.storage.disk.as_ref().is_some_and(|disk| disk.free_space != FreeSpace::default()) {
            let (own, majority) = (self.space_of(self.settings.me), self.space_of_majority());
            // Another leader may reach the voters that do not answer this one.
            let possible =
                majority.min(self.space_of_majority_among(self.core.configuration().electorate()));
            if possible < own {
                self.step_aside(now, |peer| peer.space <= possible); // T3
            }
            // During a leadership transfer, the waiting requests are left to the next leader.
            if own.max(majority) > Room::Writes && !self.core.is_transferring() {
                // A new leader does not know yet whether a follower can take over.
                if self.core.followers().iter().any(|one| has_yet_to_answer(&self.core, one)) {
                    return false;
                }
                self.refuse_disk_full(now, own.max(majority));
            }
        }
        self.writes_waiting() < WAITING_MAX
    }

    /// Whether this leader and a majority can store another write.
    pub(in crate::replica) fn has_space_for_writes(&self) -> bool {
        let room = || self.space_of(self.settings.me).max(self.space_of_majority());
        self.storage.disk.is_none()
            || (room() == Room::Writes && self.writes_waiting() < WAITING_MAX)
    }

    fn voters_that_answer(&self) -> impl Iterator<Item = &Progress> {
        let core = &self.core;
        let counts = |one: &&Progress| {
            core.configuration().is_voter(one.member) && answered_recently(core, one)
        };
        core.followers().iter().filter(counts)
    }

    fn space_of_majority(&self) -> Room {
        let answering = self.voters_that_answer().map(|one| NodeSet::only(one.member.id));
        self.space_of_majority_among(answering.fold(NodeSet::only(self.settings.me), NodeSet::or))
    }

    fn space_of_majority_among(&self, voters: NodeSet) -> Room {
        let suffices = |&room: &Room| {
            let all = NodeId::all().filter(|&id| voters.contains(id));
            let able = all.filter(|&id| self.space_of(id) <= room).map(NodeSet::only);
            self.core.configuration().is_quorum(able.fold(NodeSet::EMPTY, NodeSet::or))
        };
        // If no majority is alive, disk space is not the problem.
        [Room::Writes, Room::Reads, Room::Elections].into_iter().find(suffices).unwrap_or_default()
    }

    /// Transfers leadership if the others commit without this leader, and much faster than its disk syncs (T3).
    #[cold]
    fn leave_stalled_disk(&mut self, now: Instant) {
        // The commit of this burst may be the first slow one.
        self.time_commit();
        let durable = self.core.durable();
        let usual = self.replication.longest_commit_time();
        if durable < self.core.commit() && self.is_sync_older_than(now, usual * COMMITS_PER_STALL) {
            self.step_aside(now, |peer| peer.stored > durable);
        }
    }

    /// T1.
    fn refuse_disk_full(&mut self, now: Instant, room: Room) {
        let mut next = self.store.next_waiting(None);
        while let Some(at) = next {
            next = self.store.next_waiting(Some(at));
            let (id, origin) = (self.store.key(at).id, self.store.origin(at));
            // A client without a session may have reused the ID of an old request.
            let is_old =
                origin.age(now, self.heard.passed_us()) >= self.dispatch.limits().unordered_expiry;
            if self.store.is_orderable(at)
                && !(is_old && id.session == 0)
                && (room == Room::Elections || origin.kind == EntryKind::Write)
            {
                let (client, plain, asked) = (origin.client, origin.plain, origin.age_from);
                let asker =
                    AnswerTo { client, plain, session: id.session, number: id.number, asked };
                self.refuse_asker(&asker, Reason::DiskFull);
                self.store.drop_waiting(at, &mut self.pool);
            }
        }
    }
}
