//! Snapshot transfer between nodes, as source and as receiver (design section 4, HC1d, HC3b).

use r2p2::Instant;
use raft_core::ids::{LogIndex, Member, NodeSet, Seq, Term};
use raft_core::progress::Progress;

use crate::disk::CHECKPOINT;
use crate::replica::{Replica, is_leader};
use crate::snapshot::serve::Admitted;
use crate::snapshot::{Part, Unwanted, fetch};
use crate::wire::{NoSnapshot, NodeMessage, Notice, PACKET_MAX, SnapshotChunk, SnapshotRequest};

/// Chunks sent per turn. The bound keeps a snapshot from delaying requests.
const BATCH: usize = 64;
/// Receivers of earlier releases have no congestion window. They get this many chunks at a time, followed by a pause.
const PACED_BATCH: usize = 16;
const PAUSE: Instant = Instant::from_micros(200);

/// The protocol level from which a source confirms a request before it takes its snapshot (HC27f).
const PROMPT_SOURCES: u16 = 7;

impl Replica {
    /// The stream number of the snapshot that this node sends, and whether the replica can accept another block of it.
    #[must_use]
    pub fn giving(&self) -> Option<(u64, bool)> {
        self.catch_up
            .serve
            .stream()
            .map(|stream| (stream, self.catch_up.serve.wants_block() == Some(stream)))
    }

    /// Supplies the next [`crate::snapshot::BLOCK_LEN`] bytes of the snapshot that this node sends. Only the `last`
    /// block may be shorter.
    pub fn snapshot_block(&mut self, stream: u64, bytes: Vec<u8>, last: bool) {
        self.catch_up.serve.block(stream, bytes, last);
    }

    /// The stream number of the snapshot that this node receives, from its first part until it is installed or
    /// abandoned.
    #[must_use]
    pub fn getting(&self) -> Option<u64> {
        self.catch_up.fetch.stream()
    }

    /// Returns the next bytes of the snapshot that this node receives. Call this whenever there is space for them.
    pub fn take_snapshot_part(&mut self) -> Option<Part> {
        self.catch_up.fetch.take_part()
    }

    /// As leader, notifies the followers that need entries from before the start of the log. Resumes replication to
    /// those that have installed a snapshot.
    pub(in crate::replica) fn send_snapshot_needed(&mut self, now: Instant) {
        let core = &mut self.core;
        if !is_leader(core) {
            return;
        }
        let behind = |one: &&Progress| one.needs_snapshot && one.reachable();
        let behind = core.followers().iter().filter(behind).map(|one| one.member);
        let behind: Vec<Member> = behind.collect();
        if behind.is_empty() {
            return;
        }
        let mut to = NodeSet::EMPTY;
        for member in behind {
            to.insert(member.id);
            if let Some(applied) = self.ordering.repliers().applied_by(member) {
                core.resume(member, applied);
            }
        }
        core.end_burst(now);
        self.drain_core(now, now);
        let core = &self.core;
        let (term, before) = (core.term(), core.snapshot_floor());
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.snapshot_needed(&mut packet, &self.head(now), term, before);
        self.outbox.to_nodes(to, &packet[..len], Seq::ZERO);
    }

    pub(in crate::replica) fn on_snapshot_message(
        &mut self,
        now: Instant,
        from: Member,
        message: &NodeMessage<'_>,
    ) {
        match *message {
            NodeMessage::SnapshotRequest(ref request) => {
                self.on_snapshot_request(now, from, request);
            }
            NodeMessage::SnapshotChunk(ref chunk) => self.on_snapshot_chunk(now, from, chunk),
            NodeMessage::NoSnapshot { stream, .. } => {
                self.multicast_watch.get(None);
                self.catch_up.fetch.refused(now, from.id, stream);
            }
            NodeMessage::SnapshotNeeded { term, index } => {
                self.on_snapshot_needed(now, from, term, index);
            }
            _ => self.counters.unexpected_packets += 1,
        }
    }

    /// Handles the leader's notification that its log no longer has the entries that this node needs.
    fn on_snapshot_needed(&mut self, now: Instant, from: Member, term: Term, before: LogIndex) {
        let core = &self.core;
        if core.term() != term || core.leader_member() != Some(from) {
            return self.counters.unexpected_packets += 1;
        }
        // A service that has panicked executes nothing more, so a snapshot would not help.
        if before > core.commit() && !self.dispatch.is_stopped() && !self.has_disk_trouble(now) {
            // No entry has followed the last snapshot, so the leader's log wrapped around during that transfer.
            let is_bare = core.last_index() < core.first_index() && core.commit() > LogIndex::ZERO;
            self.counters.snapshots_overtaken +=
                u64::from(is_bare && self.catch_up.fetch.is_idle());
            self.catch_up.fetch.want(now, before);
            // This leader may be unable to commit further without this node.
            if self.catch_up.repair.sources.is_none() {
                self.catch_up.fetch.accept_from(before);
            }
        }
    }

    /// Handles a request for a new snapshot, or for chunks of the current one.
    fn on_snapshot_request(&mut self, now: Instant, from: Member, request: &SnapshotRequest) {
        let named = self.core.configuration().names(from);
        // The highest stream number is reserved for disk checkpoints.
        if !named || request.stream == CHECKPOINT {
            return self.counters.unexpected_packets += 1;
        }
        // HC27f: a service that hangs in an earlier entry would keep the receiver waiting for minutes.
        let applied = self.dispatch.applied();
        let is_stuck = self.monitor.is_service_stuck(applied);
        let refusal = match self.catch_up.serve.on_request(now, from, request) {
            Admitted::Noted => return,
            Admitted::Pending if is_stuck && applied < self.catch_up.served_at => NoSnapshot::Busy,
            Admitted::Pending => {
                return self.send_notice(now, from.id, Notice::SnapshotPending(request.stream));
            }
            Admitted::Busy => NoSnapshot::Busy,
            Admitted::New if is_stuck || self.has_diverged() => NoSnapshot::Busy,
            Admitted::New => match self.begin_snapshot(request.stream, request.needs) {
                Ok(()) => {
                    self.counters.snapshots_given += 1;
                    self.catch_up.served_at = self.dispatch.dispatched();
                    self.catch_up.serve.begin(now, from, request);
                    // HC27f: this leaves before the service is called, which may block the thread.
                    return self.send_notice(now, from.id, Notice::SnapshotPending(request.stream));
                }
                Err(refusal) => refusal,
            },
        };
        let mut packet = [0; PACKET_MAX];
        let head = self.head(now);
        let len = self.encoder.no_snapshot(&mut packet, &head, request.stream, refusal);
        self.outbox.to_nodes(NodeSet::only(from.id), &packet[..len], Seq::ZERO);
    }

    fn on_snapshot_chunk(&mut self, now: Instant, from: Member, chunk: &SnapshotChunk<'_>) {
        let SnapshotChunk { stream, number, last, bytes } = *chunk;
        // The last chunk may be short, which is no evidence about long packets unless it is the only one.
        if !last || number == 0 {
            self.multicast_watch.get((!last).then_some(bytes.len()));
        }
        if self.catch_up.fetch.chunk(now, from.id, stream, number, last, bytes) {
            self.counters.snapshot_chunks_received += 1;
        } else {
            self.counters.snapshot_chunks_unwanted += 1;
        }
    }

    /// Sends the snapshot requests that are due, and the chunks that another node has requested.
    pub(in crate::replica) fn check_snapshots(&mut self, now: Instant) {
        if self.has_no_snapshots() {
            return;
        }
        if !self.catch_up.fetch.is_idle() {
            self.install_built(now);
            self.send_snapshot_requests(now);
        }
        self.catch_up.serve.expire(now);
        let receiver = self.catch_up.serve.receiver().filter(|_| now >= self.catch_up.chunks_due);
        let Some(is_paced) = receiver.map(|to| !self.membership.understands_notices(to)) else {
            return;
        };
        let head = self.head(now);
        let mut packet = [0; PACKET_MAX];
        for _ in 0..if is_paced { PACED_BATCH } else { BATCH } {
            let Some((to, stream, number, last, bytes)) = self.catch_up.serve.poll() else {
                return;
            };
            let chunk = SnapshotChunk { stream, number, last, bytes };
            let len = self.encoder.snapshot_chunk(&mut packet, &head, &chunk);
            self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO);
            self.counters.snapshot_chunks_sent += 1;
        }
        self.catch_up.chunks_due = if is_paced { now + PAUSE } else { now };
    }

    fn send_snapshot_requests(&mut self, now: Instant) {
        if self.leads() {
            self.cancel_repair();
        }
        let (core, sources) = (&self.core, self.catch_up.repair.sources);
        if sources.is_none() {
            self.catch_up.fetch.reached(core.commit());
        }
        if self.catch_up.fetch.is_idle() {
            // The log has caught up without the snapshot, so a state that waits for installation is obsolete.
            self.catch_up
                .unwanted
                .extend(self.catch_up.built.take().map(|(_, built)| Unwanted::from(built)));
            return;
        }
        let leader = core.leader();
        let peers = sources.unwrap_or(self.others().1);
        let uncounted = self.monitor.uncounted(core.configuration().electorate());
        let (membership, timeout) = (&self.membership, self.settings.election_timeout_max);
        self.catch_up.fetch.skip_unreachable(now, |id| {
            if membership.that_understand(PROMPT_SOURCES, NodeSet::only(id)).contains(id) {
                return Some(timeout / 2);
            }
            membership.understands_notices(id).then(|| (2 * timeout).max(fetch::PATIENCE))
        });
        let head = self.head(now);
        let mut packet = [0; PACKET_MAX];
        while let Some((to, request)) = self.catch_up.fetch.poll(now, peers, (leader, uncounted)) {
            if leader.is_some() {
                self.multicast_watch.ask_for_snapshot(now, request.stream);
            }
            let len = self.encoder.snapshot_request(&mut packet, &head, &request);
            self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO);
        }
    }

    /// Whether this node neither sends, receives nor needs a snapshot. This is the common case.
    fn has_no_snapshots(&self) -> bool {
        self.catch_up.fetch.is_idle() && self.catch_up.serve.stream().is_none()
    }

    pub(super) fn snapshots_deadline(&self) -> Option<Instant> {
        if self.has_no_snapshots() {
            return None;
        }
        core::hint::cold_path();
        let chunks = self.catch_up.serve.is_ready().then_some(self.catch_up.chunks_due);
        [chunks, self.catch_up.fetch.deadline(), self.catch_up.serve.deadline()]
            .into_iter()
            .flatten()
            .min()
    }
}

#[cfg(test)]
mod tests;
