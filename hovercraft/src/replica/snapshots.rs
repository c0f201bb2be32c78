//! Snapshots between nodes: who needs one, who gives one, and how a node goes on behind one (design, section 4; HC1d, HC3b).

use planted::Plant;
use r2p2::Instant;
use raft_core::Installed;
use raft_core::SnapshotPoint;
use raft_core::ids::{LogIndex, Member, NodeSet, Seq, Term};
use raft_core::progress::Progress;

use super::{Replica, is_leader};
use crate::command::{Command, Install};
use crate::disk::CHECKPOINT;
use crate::log_time::LastStamp;
use crate::snapshot::fetch::Fetch;
use crate::snapshot::serve::{Admitted, Serve};
use crate::snapshot::{
    ApplicationPart, Beginning, Built, NetworkPart, OPERATORS, Part, SnapshotHead, Start, Unwanted,
};
use crate::table::{Known, Table};
use crate::wire::{NoSnapshot, NodeMessage, Notice, PACKET_MAX, SnapshotChunk, SnapshotRequest};

/// Chunks that leave in one turn, so that requests have their turns in between.
const BATCH: usize = 64;
/// Receivers of earlier releases have no congestion window. They get so many chunks at a time, with a pause after them.
const PACED_BATCH: usize = 16;
const PAUSE: Instant = Instant::from_micros(200);

/// The snapshots that a node gives and gets.
#[derive(Clone, Debug)]
pub(super) struct Snapshots {
    /// The one that it gives, and when its next chunks may leave.
    pub(super) serve: Serve,
    chunks_due: Instant,
    /// The one that it gets, and what was built of it and waits for room in the ring.
    pub(super) fetch: Fetch,
    built: Option<(u64, Built)>,
    /// States that are of no use any more: large, to be dropped where nobody waits.
    unwanted: Vec<Unwanted>,
    /// The state with which a cluster begins that is born with this node, until that is decided.
    origin: Option<Box<Beginning>>,
}

impl Snapshots {
    pub(super) fn new(seed: u64, now: Instant) -> Self {
        Self {
            serve: Serve::default(),
            chunks_due: now,
            fetch: Fetch::new(seed),
            built: None,
            unwanted: Vec::new(),
            origin: None,
        }
    }
}

impl Replica {
    /// The snapshot that this node gives, and whether another block of it has room.
    #[must_use]
    pub fn giving(&self) -> Option<(u64, bool)> {
        self.snapshots
            .serve
            .stream()
            .map(|stream| (stream, self.snapshots.serve.wants_block() == Some(stream)))
    }

    /// The next [`crate::snapshot::BLOCK_LEN`] bytes of a snapshot that this node gives; fewer in the `last` block only.
    pub fn snapshot_block(&mut self, stream: u64, bytes: Vec<u8>, last: bool) {
        self.snapshots.serve.block(stream, bytes, last);
    }

    /// The stream of the snapshot that this node gets, from the first part on until it is installed or given up.
    #[must_use]
    pub fn getting(&self) -> Option<u64> {
        self.snapshots.fetch.stream()
    }

    /// Bytes of it that follow those taken before. To be asked for whenever there is room for them.
    pub fn take_snapshot_part(&mut self) -> Option<Part> {
        self.snapshots.fetch.take_part()
    }

    /// What was built of a whole snapshot. Taken over as soon as the ring to the application half has room.
    pub fn install(&mut self, now: Instant, stream: u64, built: Built) {
        if self.snapshots.fetch.stream() == Some(stream) {
            self.snapshots.built = Some((stream, built));
            self.install_built(now);
        } else {
            self.snapshots.unwanted.push(built.into());
        }
    }

    /// A state that this half lets go, to be dropped on a thread that may take its time.
    #[inline]
    pub fn take_unwanted(&mut self) -> Option<Unwanted> {
        self.snapshots.unwanted.pop()
    }

    /// Nothing could be built of it.
    pub fn snapshot_failed(&mut self, now: Instant, stream: u64) {
        self.counters.snapshots_failed += 1;
        self.snapshots.fetch.ended(now, stream);
    }

    /// A leader tells those whom its log does not reach, and goes on with those whom it reaches again.
    pub(super) fn send_snapshot_needed(&mut self, now: Instant) {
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
            if let Some(applied) = self.repliers.applied_by(member) {
                core.resume(member, applied);
            }
        }
        core.end_burst(now);
        self.drain_core(now, now);
        let core = &self.core;
        let (term, before) = (core.term(), core.first_index().prev());
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.snapshot_needed(&mut packet, &self.head(now), term, before);
        self.outbox.to_nodes(to, &packet[..len], Seq::ZERO);
    }

    pub(super) fn on_snapshot_message(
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
                self.deaf_leader.multicast_watch.get(None);
                self.snapshots.fetch.refused(now, from.id, stream);
            }
            NodeMessage::SnapshotNeeded { term, index } => {
                self.on_snapshot_needed(now, from, term, index);
            }
            _ => self.counters.unexpected_packets += 1,
        }
    }

    /// The leader's log does not reach back to what this node lacks.
    fn on_snapshot_needed(&mut self, now: Instant, from: Member, term: Term, before: LogIndex) {
        let core = &self.core;
        if core.term() != term || core.leader_member() != Some(from) {
            return self.counters.unexpected_packets += 1;
        }
        // A service that a panic ended executes nothing any more, whatever its state.
        if before > core.commit() && !self.stopped && !self.has_disk_trouble(now) {
            // Nothing has followed the last snapshot: the leader's log went round while that was on its way.
            let is_bare = core.last_index() < core.first_index() && core.commit() > LogIndex::ZERO;
            self.counters.snapshots_overtaken +=
                u64::from(is_bare && self.snapshots.fetch.is_idle());
            self.snapshots.fetch.want(now, before);
        }
    }

    /// Somebody wants a snapshot, or chunks of the one that it gets.
    fn on_snapshot_request(&mut self, now: Instant, from: Member, request: &SnapshotRequest) {
        let named = self.core.configuration().names(from);
        // The highest number is the disk's own.
        if !named || request.stream == CHECKPOINT {
            return self.counters.unexpected_packets += 1;
        }
        let refusal = match self.snapshots.serve.on_request(now, from, request) {
            Admitted::Noted => return,
            Admitted::Pending => {
                return self.send_notice(now, from.id, Notice::SnapshotPending(request.stream));
            }
            Admitted::Busy => NoSnapshot::Busy,
            Admitted::New if self.has_diverged() => NoSnapshot::Busy,
            Admitted::New => match self.begin_snapshot(request.stream, request.needs) {
                Ok(()) => {
                    self.counters.snapshots_given += 1;
                    return self.snapshots.serve.begin(now, from, request);
                }
                Err(refusal) => refusal,
            },
        };
        let mut packet = [0; PACKET_MAX];
        let head = self.head(now);
        let len = self.encoder.no_snapshot(&mut packet, &head, request.stream, refusal);
        self.outbox.to_nodes(NodeSet::only(from.id), &packet[..len], Seq::ZERO);
    }

    /// A cluster that is born with this node begins with this state. To be said before anything else; without it, and in any other
    /// cluster, this node begins empty.
    pub fn begin_with(&mut self, origin: Beginning) {
        self.birth.begin_with(origin.hash);
        self.snapshots.origin = Some(Box::new(origin));
    }

    /// The cluster is known, the log empty: it begins behind the state that all first members have, if this node has it.
    pub(super) fn begin_behind_origin(&mut self, now: Instant) {
        let Some(origin) = self.snapshots.origin.take() else { return };
        let Beginning { hash, head, state } = *origin;
        if hash != self.birth.origin() {
            return self.snapshots.unwanted.push(Unwanted { _table: None, _state: Some(state) });
        }
        let core = &mut self.core;
        let SnapshotHead { point, stamp_us, .. } = head;
        let point = SnapshotPoint { configuration: core.configuration().clone(), ..point };
        let installed = core.install(now, &point);
        assert_eq!(installed, Ok(Installed::Replaced), "an empty log ends before any snapshot");
        self.table.begin_at(stamp_us);
        let head = SnapshotHead { cluster_id: self.cluster_id, point, stamp_us, panicked: None };
        self.go_on_behind(now, &head, state);
        self.drain_core(now, now);
    }

    /// A snapshot for an operator: the application half gives it under the number 0, which no node's request has. Of a service that a
    /// panic ended it is what that left, and says so (P4 of `snapshot`).
    ///
    /// # Errors
    ///
    /// [`NoSnapshot`]: not now, or not here.
    pub fn save_snapshot(&mut self) -> Result<(), NoSnapshot> {
        if self.stopped {
            return self.begin_after_panic();
        }
        self.begin_snapshot(OPERATORS, LogIndex::ZERO)
    }

    /// The snapshot stands where the application half will be when it takes this command from the ring.
    pub(super) fn begin_snapshot(
        &mut self,
        stream: u64,
        needs: LogIndex,
    ) -> Result<(), NoSnapshot> {
        if self.stopped || self.outstanding >= self.settings.commands_max {
            return Err(NoSnapshot::Busy);
        }
        let head = self.head_at(self.handed, needs, None)?;
        let start = Start::new(stream, head, &mut self.table);
        self.command(Command::Snapshot(Box::new(start)));
        Ok(())
    }

    /// The service stands at the last index applied, and the tables further on: what was handed over since was never executed. So the
    /// tables are empty, as they are in whatever cluster begins with this.
    fn begin_after_panic(&mut self) -> Result<(), NoSnapshot> {
        if self.outstanding >= self.settings.commands_max {
            return Err(NoSnapshot::Busy);
        }
        let index = self.applied;
        let head = self.head_at(index, LogIndex::ZERO, Some(index))?;
        let mut table = Table::new(&head.point.configuration.data.limits, 0);
        table.begin_at(head.stamp_us);
        let start = Start::new(OPERATORS, head, &mut table);
        self.command(Command::Snapshot(Box::new(start)));
        Ok(())
    }

    fn head_at(
        &self,
        index: LogIndex,
        needs: LogIndex,
        panicked: Option<LogIndex>,
    ) -> Result<SnapshotHead, NoSnapshot> {
        let core = &self.core;
        let term = core.term_at(index).filter(|_| index > LogIndex::ZERO);
        let term = term.filter(|_| index >= needs).ok_or(NoSnapshot::Behind)?;
        let configuration = core.configuration_at(index).clone();
        Ok(SnapshotHead {
            cluster_id: self.cluster_id,
            point: SnapshotPoint { known_in: core.term(), index, term, configuration },
            stamp_us: self.table.log_time_us(),
            panicked,
        })
    }

    fn on_snapshot_chunk(&mut self, now: Instant, from: Member, chunk: &SnapshotChunk<'_>) {
        let SnapshotChunk { stream, number, last, bytes } = *chunk;
        // The last one may be short, and is not alone.
        self.deaf_leader.multicast_watch.get(Some(bytes.len()).filter(|_| !last));
        if self.snapshots.fetch.chunk(now, from.id, stream, number, last, bytes) {
            self.counters.snapshot_chunks_received += 1;
        } else {
            self.counters.snapshot_chunks_unwanted += 1;
        }
    }

    /// Asks for what is due, and sends what others asked for.
    pub(super) fn check_snapshots(&mut self, now: Instant) {
        if self.has_no_snapshots() {
            return;
        }
        if !self.snapshots.fetch.is_idle() {
            self.install_built(now);
            self.send_snapshot_requests(now);
        }
        self.snapshots.serve.expire(now);
        let receiver = self.snapshots.serve.receiver().filter(|_| now >= self.snapshots.chunks_due);
        let Some(is_paced) = receiver.map(|to| !self.understands_notices(to)) else { return };
        let head = self.head(now);
        let mut packet = [0; PACKET_MAX];
        for _ in 0..if is_paced { PACED_BATCH } else { BATCH } {
            let Some((to, stream, number, last, bytes)) = self.snapshots.serve.poll() else {
                return;
            };
            let chunk = SnapshotChunk { stream, number, last, bytes };
            let len = self.encoder.snapshot_chunk(&mut packet, &head, &chunk);
            self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO);
            self.counters.snapshot_chunks_sent += 1;
        }
        self.snapshots.chunks_due = if is_paced { now + PAUSE } else { now };
    }

    fn send_snapshot_requests(&mut self, now: Instant) {
        let core = &self.core;
        self.snapshots.fetch.reached(core.commit());
        if self.snapshots.fetch.is_idle() {
            // The log has come that far without what waits here.
            self.snapshots
                .unwanted
                .extend(self.snapshots.built.take().map(|(_, built)| Unwanted::from(built)));
            return;
        }
        let leader = core.leader();
        let (_, peers) = self.others();
        let head = self.head(now);
        let mut packet = [0; PACKET_MAX];
        while let Some((to, request)) = self.snapshots.fetch.poll(now, peers, leader) {
            if leader.is_some() {
                self.deaf_leader.multicast_watch.ask_for(now, PACKET_MAX);
            }
            let len = self.encoder.snapshot_request(&mut packet, &head, &request);
            self.outbox.to_nodes(NodeSet::only(to), &packet[..len], Seq::ZERO);
        }
    }

    /// None is given, got or wanted, as nearly always.
    fn has_no_snapshots(&self) -> bool {
        self.snapshots.fetch.is_idle() && self.snapshots.serve.stream().is_none()
    }

    pub(super) fn snapshots_deadline(&self) -> Option<Instant> {
        if self.has_no_snapshots() {
            return None;
        }
        let chunks = self.snapshots.serve.is_ready().then_some(self.snapshots.chunks_due);
        [chunks, self.snapshots.fetch.deadline(), self.snapshots.serve.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn install_built(&mut self, now: Instant) {
        if self.outstanding >= self.settings.commands_max {
            return;
        }
        let Some((stream, built)) = self.snapshots.built.take() else { return };
        self.snapshots.fetch.ended(now, stream);
        let core = &mut self.core;
        let head = &built.network.head;
        if head.cluster_id != self.cluster_id {
            self.counters.snapshots_failed += 1;
            return self.snapshots.unwanted.push(built.into());
        }
        let index = head.point.index;
        let installed = core.install(now, &head.point);
        self.counters.snapshots_failed += u64::from(installed.is_err());
        if installed == Ok(Installed::Replaced) {
            self.take_over(now, built);
        } else {
            self.snapshots.unwanted.push(built.into());
        }
        self.snapshots.fetch.reached(index);
        self.drain_core(now, now);
    }

    /// The core has taken the snapshot: tables, log and state go on behind it.
    pub(super) fn take_over(&mut self, now: Instant, built: Built) {
        let Built { network: NetworkPart { head, table }, application } = built;
        let replaced = core::mem::replace(&mut self.table, table);
        self.follow_access();
        self.snapshots.unwanted.push(Unwanted { _table: Some(replaced), _state: None });
        self.go_on_behind(now, &head, application);
    }

    /// The log begins behind the snapshot: so does all that stands beside it.
    fn go_on_behind(&mut self, now: Instant, head: &SnapshotHead, state: ApplicationPart) {
        let SnapshotPoint { index, term, ref configuration, .. } = head.point;
        let durable = self.perform_outputs(now, now);
        let mut at = self.meta.first().prev();
        while let Some(meta) = self.meta.pop_applied(index) {
            at = at.next();
            if let Some(body) = meta.body {
                self.store.applied(body, at);
            }
            if at > self.handed {
                self.unapplied.subtract(meta.adds);
            }
        }
        // Covered by a snapshot counts as appended now (HC7e).
        let stamped = head.stamp_us > 0;
        let stamp = LastStamp { stamp_us: head.stamp_us, appended_at: now, term };
        self.meta.restart(index, if stamped { stamp } else { LastStamp::default() });
        self.adopt_limits(configuration.data.limits);
        self.follow_configuration(now);
        self.heard.hear(head.stamp_us);
        self.parked.clear();
        self.recovery.clear(&mut self.pool);
        // Applied as soon as the application half has come to it: everything before stays as it is till then.
        self.pending.push_back(self.handed.next());
        if !planted::is(Plant::R13) {
            self.handed = index;
        }
        let install = Install { index, stamp_us: head.stamp_us, state };
        self.command(Command::Install(Box::new(install)));
        self.counters.snapshots_installed += 1;
        self.forget_applied(now);
        if durable > Seq::ZERO {
            self.core.persisted(now, durable);
        }
    }

    /// HC8: what the tables know is not held as unordered.
    fn forget_applied(&mut self, now: Instant) {
        let stamp_us = self.log_time_us(now);
        let mut next = self.store.next_waiting(None);
        while let Some(at) = next {
            next = self.store.next_waiting(Some(at));
            let asked = self.asked(now, &self.store.key(at), &self.store.origin(at));
            let known = self.table.lookup(&asked, stamp_us, &self.limits);
            if matches!(known, Known::Applied(_) | Known::Copy) {
                self.store.drop_waiting(at, &mut self.pool);
            }
        }
    }
}

#[cfg(test)]
mod tests;
