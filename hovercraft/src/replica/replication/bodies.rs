//! Body recovery: requests missing bodies from other nodes, and serves their requests (design HC1d, HC6c).

use core::time::Duration;

use planted::Plant;
use r2p2::Instant;
use r2p2::buffer::Body;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Seq};

use crate::entry::{EntryKind, Request};
use crate::recovery::{Ask, LostBody};
use crate::replica::catch_up::FAR;
use crate::replica::log::key_of;
use crate::replica::membership::newest_configuration;
use crate::replica::{Mode, Replica, body_hashes};
use crate::store::{BodyKey, Origin};
use crate::trace::Phase;
use crate::wire::{BodyQuestion, CHUNK_LEN, Chunk, Head, PACKET_MAX, WANTED_MAX, Wanted};

/// A shorter chunk is charged to its source's budget as this many bytes.
const CHUNK_COST_MIN: usize = CHUNK_LEN / 4;

/// A follower whose appends wait for a body keeps its other requests this many times longer.
const KEPT_WHILE_PARKED: u32 = 8;

impl Replica {
    /// How long a request stays in the unordered set (HC8). The appends behind a missing body name waiting requests. If
    /// those expired, a follower on a full link would have to fetch bodies faster than it can.
    #[inline]
    pub(in crate::replica) fn unordered_for(&self) -> Duration {
        let expiry = self.dispatch.limits().unordered_expiry;
        let keeps = !self.replication.parked.is_empty() && !self.store.is_half_full();
        if keeps { expiry * KEPT_WHILE_PARKED } else { expiry }
    }

    /// Starts to recover the missing bodies of `entries`, which follow the index `previous`.
    pub(super) fn want_missing(
        &mut self,
        now: Instant,
        from: Member,
        previous: LogIndex,
        entries: &[Entry<Request>],
    ) {
        let mut index = previous;
        for entry in entries {
            index = index.next();
            let Payload::Command(request) = entry.payload else { continue };
            let key = BodyKey { id: request.id, hash: request.hash };
            if self.store.find(&key).is_none() {
                let pool = &mut self.pool;
                // No client sends the entries for the service, so they say nothing about multicast.
                let is_own = request.service_entry().is_some();
                let pulled = is_own
                    || (self.settings.mode == Mode::Raft && !self.inlining.covers(request.len));
                if self.replication.recovery.want(now, key, request.len, from.id, index, pool) {
                    self.trace.record(Phase::Missed, index, &request.id);
                    self.counters.bodies_pulled += u64::from(pulled);
                    self.counters.bodies_missed += u64::from(!pulled);
                    if self.settings.mode == Mode::Hovercraft && !is_own {
                        let age_us = self.heard.in_term_us().saturating_sub(request.stamp_us);
                        self.multicast_watch.miss(now, age_us);
                    }
                }
            }
        }
    }

    /// Stores a body from another node. Only an append can bind it to an entry (S3 in `store`).
    pub(in crate::replica) fn take_body(&mut self, now: Instant, key: BodyKey, body: Body) {
        let origin = self.origin_of_recovered(now, &key);
        let _ = self.store.insert(key, origin, body, false, &mut self.pool);
    }

    /// Stores a new body from a client. If a parked append waits for it, its recovery ends.
    #[inline(always)]
    pub(in crate::replica) fn store_from_client(
        &mut self,
        key: BodyKey,
        origin: Origin,
        body: Body,
    ) {
        if self.store.insert(key, origin, body, true, &mut self.pool).is_ok() {
            self.end_recovery_of(&key);
        } else if self.replication.recovery.is_wanted(&key) {
            self.replication.recovery.forget(&key, &mut self.pool);
        }
    }

    /// Stops asking other nodes for a body that has now come from its client, and resumes the appends that lack it.
    #[inline(never)]
    pub(in crate::replica) fn end_recovery_of(&mut self, key: &BodyKey) {
        if self.replication.recovery.is_wanted(key) {
            self.replication.recovery.forget(key, &mut self.pool);
            self.replication.unpark_due = true;
        }
    }

    /// The origin that is recorded for a body from another node.
    #[inline]
    pub(super) fn origin_of_recovered(&self, now: Instant, key: &BodyKey) -> Origin {
        Origin {
            client: key.id.client,
            plain: false,
            kind: EntryKind::Write,
            above_floor: 0,
            age_from: now,
            age_log_us: self.heard.passed_us(),
        }
    }

    pub(super) fn on_chunk(&mut self, now: Instant, from: NodeId, chunk: &Chunk<'_>) {
        // A chunk that comes too late still shows that long packets arrive.
        self.multicast_watch.get(Some(chunk.bytes.len()));
        let key = BodyKey { id: chunk.id, hash: chunk.hash };
        let Some(index) = self.replication.recovery.index_of(&key) else {
            return self.counters.stale_bodies += 1;
        };
        let lacks_key = self.lacks_hash_key_at(index);
        if lacks_key && self.core.leader() != Some(from) {
            return self.counters.stale_bodies += 1; // B2
        }
        if self.replication.recovery.is_wanted_first(&key) {
            self.monitor.note_chunk();
        }
        let is_it = |body: &[u8]| lacks_key || body_hashes::names(&self.keys, index, &key, body);
        let (number, bytes) = (chunk.chunk, chunk.bytes);
        let body = self.replication.recovery.chunk(now, &key, number, bytes, &mut self.pool, is_it);
        self.counters.body_bytes_copied += bytes.len() as u64;
        if let Some(body) = body {
            self.trace.record(Phase::Recovered, LogIndex::ZERO, &key.id);
            if self.store.find(&key).is_none() {
                self.take_body(now, key, body);
            } else {
                self.pool.give_back(body);
            }
            self.replication.unpark_due = true;
        }
    }

    /// Sends the requested chunks of a body to another node, within this turn's budget (HC6c).
    pub(super) fn give_body(
        &mut self,
        now: Instant,
        to: Member,
        question: &BodyQuestion,
        wanted: &Wanted,
    ) {
        let key = BodyKey { id: wanted.id, hash: wanted.hash };
        let Some(at) = self.store.find(&key) else {
            assert!(!planted::is(Plant::H20), "H20: a body that was let go");
            return self.send_no_body(now, to, question, wanted);
        };
        let head = self.head(now);
        let (origin, body) = (self.store.origin(at), self.store.body(at));
        let mut packet = [0; PACKET_MAX];
        for chunk in wanted.iter() {
            if self.replication.chunk_bytes_left == 0 {
                return self.counters.recovery_throttled += 1;
            }
            let client = if key.id.session == 0 { key.id.client } else { origin.client };
            let plain = origin.plain && key.id.session == 0;
            let chunk = Chunk::of(key.id, client, plain, key.hash, body, chunk);
            let Some(chunk) = chunk.filter(|chunk| chunk.len == wanted.len) else { return };
            let len = self.encoder.body_chunk(&mut packet, &head, &chunk);
            self.outbox.to_nodes(NodeSet::only(to.id), &packet[..len], Seq::ZERO);
            let cost = chunk.bytes.len().max(CHUNK_COST_MIN);
            self.replication.chunk_bytes_left =
                self.replication.chunk_bytes_left.saturating_sub(cost);
            self.counters.chunks_sent += 1;
        }
    }

    /// Reports that this node does not have a body (HC1d). The message header shows whether this node has applied the
    /// entry.
    ///
    /// A node in another term does not answer, because the append that named the body may be obsolete. A leader whose
    /// log does not name the body does not answer either. An append that the leader never sent, or lost in a power
    /// failure before the sync, must not stop a node.
    fn send_no_body(&mut self, now: Instant, to: Member, question: &BodyQuestion, wanted: &Wanted) {
        self.counters.bodies_not_here += 1;
        let core = &self.core;
        let key = BodyKey { id: wanted.id, hash: wanted.hash };
        let named = || core.entry(question.index).and_then(key_of) == Some(key);
        let applied = question.index <= self.dispatch.applied();
        let may_have_led = core.leader().is_none_or(|leader| leader == core.me().id);
        if core.term() != question.term || (may_have_led && !applied && !named()) {
            return;
        }
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.no_body(&mut packet, &self.head(now), question, wanted);
        self.outbox.to_nodes(NodeSet::only(to.id), &packet[..len], Seq::ZERO);
    }

    /// Handles a member's report that it does not have a missing body (HC1d). This node stops if no member has the body
    /// or has applied its entry.
    pub(super) fn on_no_body(
        &mut self,
        now: Instant,
        head: &Head,
        question: &BodyQuestion,
        wanted: &Wanted,
    ) {
        // While a snapshot is awaited, a short answer does not explain why no long packets arrive.
        if !self.catch_up.is_fetching() {
            self.multicast_watch.get(None);
        }
        let core = &self.core;
        let key = BodyKey { id: wanted.id, hash: wanted.hash };
        if question.index <= core.commit()
            && self.replication.recovery.is_asked(&key, question.number)
        {
            // The entry was committed here meanwhile. Further requests would occupy the slot of a body that is missing.
            return self.replication.recovery.forget(&key, &mut self.pool);
        }
        if core.term() == question.term && head.applied >= question.index {
            // The sender has applied the entry and released the body. HC1d: fetch a snapshot if no other member has
            // supplied the body for a long time, or if this node is so far behind that many more bodies will be
            // missing.
            let behind = self.replication.recovery.is_asked(&key, question.number)
                && core.leader_commit().is_some_and(|commit| commit >= question.index.plus(FAR));
            if (behind || self.replication.recovery.is_late(&key, question.number))
                && !self.has_disk_trouble(now)
            {
                self.catch_up.want_snapshot(now, question.index);
            }
            // The body is not urgent while a snapshot is in flight.
            if !self.catch_up.is_fetching() {
                self.replication.recovery.ask_next(now, &key, question.number);
            }
            return;
        }
        let (epoch, others) = self.others();
        let is_one = newest_configuration(core).names(head.sender)
            || core.leader_member() == Some(head.sender);
        let counts = core.term() == question.term && is_one && head.applied < question.index;
        if !counts {
            return self.counters.stale_bodies += 1;
        }
        let from = head.sender.id;
        if self.replication.recovery.lacks(&key, question.number, epoch, from, others) {
            self.replication.lost_body = Some(LostBody { index: question.index, key });
        }
    }

    /// Sends the requests for missing bodies that are due. First attempts share a packet. A retry goes alone, because a
    /// source answers "no body" under the number of the first request in a packet (HC1d).
    pub(in crate::replica) fn send_body_requests(&mut self, now: Instant) {
        if self.replication.recovery.deadline().is_none_or(|due| due > now) {
            return;
        }
        let (epoch, peers) = self.others();
        let patience = self.dispatch.limits().unordered_expiry + self.dispatch.limits().packet_life;
        let mut next = self.replication.recovery.poll(now, peers, epoch, patience);
        while let Some(first) = next {
            let (mut wanted, mut count) = ([first.wanted; WANTED_MAX], 1);
            next = self.replication.recovery.poll(now, peers, epoch, patience);
            let shares = |ask: &Ask| first.is_first && ask.is_first && ask.to == first.to;
            while let Some(ask) = next.filter(|ask| count < WANTED_MAX && shares(ask)) {
                wanted[count] = ask.wanted;
                count += 1;
                next = self.replication.recovery.poll(now, peers, epoch, patience);
            }
            self.send_body_request(now, &first, &wanted[..count]);
        }
    }

    fn send_body_request(&mut self, now: Instant, first: &Ask, wanted: &[Wanted]) {
        if self.core.leader().is_some() {
            self.multicast_watch.ask_for(now, first.wanted.len as usize);
        }
        let question =
            BodyQuestion { term: self.core.term(), index: first.index, number: first.question };
        let (head, mut packet) = (self.head(now), [0; PACKET_MAX]);
        let len = self.encoder.body_request(&mut packet, &head, &question, wanted.iter().copied());
        self.outbox.to_nodes(NodeSet::only(first.to), &packet[..len], Seq::ZERO);
    }
}
