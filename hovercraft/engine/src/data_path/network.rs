//! The network half of a node. It feeds packets, time and completions to the replica, and performs the replica's
//! outputs.
//!
//! A turn reads the clock once, receives a burst, reports the application half's progress, ends the burst, and advances
//! the timers. It then performs the outputs in order and sends all packets with one flush.
//!
//! Invariants:
//! - N1. A turn does not allocate, lock or log, except for operator queries, which are rare.
//! - N2. Outputs are performed in the order in which the replica produced them. No output waits for its `needs`. In
//!   memory mode everything is durable immediately, and with a disk the replica holds back outputs that are not
//!   durable.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::Arc;

use dataplane::backend::{ArrivedAt, Instant, Queue};
use dataplane::udp::Waker;
use hovercraft::command::Completion;
use hovercraft::outbox::Output;
use hovercraft::replica::{AddressesVersion, Arrival, Replica};
use hovercraft::ring::Command;
use hovercraft_health::of_replica::answer_progress;
use raft_core::ids::{LogIndex, NodeId};
use rtrb::Producer;

use super::board::{Board, Publisher, queue_totals};
use super::deputy::Deputy;
use super::destinations::Destinations;
use super::link::{Mailbox, Shared, Turn};
use super::progress;
use super::questions::{
    AUDIT_PAGE, AuditPage, HalfTotals, MembersView, NetworkQuestion, RestoreView, View, decide,
};
use super::snapshot_io::SnapshotPort;
use crate::access::{InForce, Publishing};
use crate::os::wall_clock;
use crate::service::machine::SharedStatus;
use crate::shipping::tap::Tap;
use crate::storage::disk::DiskPort;
use crate::storage::recovery::running::Tail;

/// The number of node ID slots.
const NODES: usize = NodeId::MAX_NODES as usize;

/// The network half.
#[derive(Debug)]
pub(crate) struct Network<Q> {
    queue: Q,
    replica: Replica,
    commands: Producer<Command>,
    /// The commands of this turn that are not yet in the ring.
    handed: Vec<Command>,
    shared: Arc<Shared>,
    mailbox: Mailbox<NetworkQuestion>,
    /// Wakes the application thread. `None` if that thread never sleeps.
    wake_application: Option<Waker>,
    /// Whether the application half runs on another thread.
    apart: bool,
    destinations: Destinations,
    addresses_version: AddressesVersion,
    /// Commands that the application half is known to have taken.
    taken: u64,
    /// The output scheduler's values, as last exchanged with the application half.
    link_bytes: u64,
    link_limit: u64,
    snapshot_io: SnapshotPort,
    disk: Option<DiskPort>,
    tap: Tap,
    deputy: Option<Box<Deputy>>,
    publisher: Publisher,
    access: Publishing,
    /// [`Replica::traffic`] after the last turn.
    traffic: (LogIndex, u32),
    /// `None` unless the service is a state machine.
    machine_status: Option<Arc<SharedStatus>>,
}

/// The board's names for each member, by [`NodeId::place`]. The depth is [`UNKNOWN`] if this node is not the leader or
/// has no report from the member.
pub(crate) const PEER: [&str; 3] = ["peer_depth", "peer_applied", "peer_matched"];

/// Marks a peer's queue depth as unknown.
pub(crate) const UNKNOWN: u64 = u64::MAX;

impl<Q: Queue> Network<Q> {
    #[expect(
        clippy::too_many_arguments,
        reason = "what it shares with its neighbours, each named once"
    )]
    /// Wraps a replica. `commands` must have capacity for all commands that the replica can have in flight (L2).
    pub(crate) fn new(
        mut queue: Q,
        replica: Replica,
        members: impl Iterator<Item = (NodeId, SocketAddr)>,
        commands: Producer<Command>,
        shared: Arc<Shared>,
        mailbox: Mailbox<NetworkQuestion>,
        wake_application: Option<Waker>,
        snapshot_io: SnapshotPort,
    ) -> Self {
        let destinations = Destinations::new(members);
        destinations.pin_others(replica.status().id, &mut queue);
        let names = replica.gauges().iter().chain(replica.totals()).map(|(name, _)| name);
        let peers = (0..NODES).flat_map(|_| PEER);
        let publisher =
            Publisher::new(Board::new(&queue, names.chain(progress::NAMES).chain(peers)));
        let taken = 0;
        let mut access = Publishing::default();
        access.follow(&replica);
        Self {
            queue,
            replica,
            handed: Vec::with_capacity(commands.buffer().capacity()),
            commands,
            shared,
            mailbox,
            wake_application,
            apart: true,
            destinations,
            addresses_version: AddressesVersion::default(),
            taken,
            link_bytes: 0,
            link_limit: u64::MAX,
            snapshot_io,
            disk: None,
            tap: Tap::default(),
            deputy: None,
            publisher,
            access,
            traffic: (LogIndex::ZERO, 0),
            machine_status: None,
        }
    }

    /// The statistics that this half publishes.
    pub(crate) fn board(&self) -> Arc<Board> {
        self.publisher.board()
    }

    /// The current client access settings.
    pub(crate) fn access(&self) -> Arc<InForce> {
        Arc::clone(&self.access.in_force)
    }

    /// Sets whether the application half runs on another thread, which may sleep.
    pub(crate) fn set_apart(&mut self, apart: bool) {
        self.apart = apart;
    }

    /// See [`Replica::expect_prompt_members`].
    pub(crate) fn expect_prompt_members(&mut self) {
        self.replica.expect_prompt_members();
    }

    /// Sets the port for the replica's durable writes.
    pub(crate) fn set_disk(&mut self, disk: DiskPort) {
        self.disk = Some(disk);
    }

    /// Sets where the application half publishes the status of a state machine.
    pub(crate) fn set_machine_status(&mut self, status: Option<Arc<SharedStatus>>) {
        self.machine_status = status;
    }

    /// Sets the BPF offload program that replies for the replica between turns.
    pub(crate) fn set_offload(&mut self, deputy: Option<Box<Deputy>>) {
        self.deputy = deputy;
    }

    /// Runs one iteration of the poll loop.
    pub(crate) fn turn(&mut self) -> Turn {
        let now = self.queue.now();
        let replica = &mut self.replica;
        let mut work = self.deputy.as_mut().map_or(0, |deputy| deputy.recall(now, replica));
        if replica.expects_copies() {
            self.queue.stamp_arrivals();
        }
        work += self.queue.receive_at(
            now,
            #[inline(always)]
            |arrival| {
                let group = matches!(arrival.to, ArrivedAt::Group(_));
                let (from, not_before, bytes) = (arrival.from, arrival.not_before, arrival.bytes);
                replica.receive(now, &Arrival { from, group, not_before, bytes });
            },
        );
        if let Some(completion) = self.shared.completion(&mut self.taken) {
            work += 1;
            self.take_completion(now, completion);
        }
        let link_bytes = self.shared.link_bytes();
        if link_bytes != self.link_bytes {
            self.link_bytes = link_bytes;
            self.replica.set_link_bytes(now, link_bytes);
        }
        let mut stop = false;
        let (replica, queue) = (&mut self.replica, &self.queue);
        work += self.mailbox.take(|question| match question {
            NetworkQuestion::Stop => stop = true,
            NetworkQuestion::Tap(tap, to) => _ = to.try_send(self.tap.replace(replica, *tap)),
            question => {
                self.publisher.at_once(numbers(replica, now));
                answer(replica, queue, now, question);
            }
        });
        work += usize::from(self.snapshot_io.carry(now, &mut self.replica));
        let synced = self.disk.as_mut().is_some_and(|disk| disk.tell(now, &mut self.replica));
        work += usize::from(synced);
        self.replica.end_burst(now);
        if self.replica.is_due(now) {
            self.replica.tick(now);
        }
        // Publish this before the commands, so that the thread that reads a command also sees it (HC3c).
        self.shared.hear(self.replica.heard_us());
        self.access.follow(&self.replica);
        if self.replica.addresses_version() != self.addresses_version {
            self.follow_addresses();
        }
        work += self.perform();
        // Before the packets, whose answers may come at once. The replica gets no more input in this turn (HC17a).
        if let Some(deputy) = self.deputy.as_mut().filter(|_| !stop) {
            deputy.lend(now, &self.replica);
        }
        self.queue.flush();
        // After the packets: the writer may preempt this core, and the path to the peers' disks is longer.
        if let Some(disk) = &mut self.disk {
            disk.take_writes(&mut self.replica);
            stop |= disk.has_failed();
        }
        // The application half must not wait for a network half that has stopped.
        let link_limit = if stop { u64::MAX } else { self.replica.link_limit() };
        if link_limit != self.link_limit {
            self.publish_link_limit(link_limit);
        }
        self.tap.carry(&mut self.replica);
        let (queue, replica, busy) = (&self.queue, &mut self.replica, work > 0);
        self.publisher.leader_heard(replica.leader_heard_at());
        self.publisher.turn(
            now,
            busy,
            |tell| queue_totals(queue, tell),
            || {
                replica.set_executing(self.shared.executing());
                numbers(replica, now)
            },
        );
        let before = core::mem::replace(&mut self.traffic, self.replica.traffic());
        Turn { now, busy, requests: synced || before != self.traffic, stop }
    }

    /// Tells the replica what the application half has executed, and how long its replies are.
    #[inline(always)]
    fn take_completion(&mut self, now: Instant, completion: Completion) {
        if let Some(status) = &self.machine_status {
            self.replica.set_machine_status(status.load());
        }
        self.replica.completed(now, completion);
        let long_bytes = self.shared.long_reply_bytes();
        let short = long_bytes == 0;
        self.replica.set_long_reply_bytes(long_bytes);
        self.replica.set_short_replies(short);
        self.replica.set_answers_hold_up(!short && !self.apart);
    }

    #[cold]
    fn publish_link_limit(&mut self, limit: u64) {
        self.link_limit = limit;
        self.shared.set_link_limit(limit);
        if let Some(waker) = self.wake_application.as_ref().filter(|_| self.apart) {
            waker.wake();
        }
    }

    /// Updates the address table. Members can be added or moved at run time.
    #[cold]
    fn follow_addresses(&mut self) {
        self.addresses_version = self.replica.addresses_version();
        let members = NodeId::all().filter_map(|id| Some((id, self.replica.address_of(id)?)));
        self.destinations = Destinations::new(members);
        self.destinations.pin_others(self.replica.status().id, &mut self.queue);
    }

    /// The replica, for callers that run the turns themselves.
    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Lets a node without state bootstrap, for callers without a control plane.
    pub(crate) fn permit_bootstrap(&mut self) {
        self.replica.permit_bootstrap();
    }

    /// Blocks until the replica's writes are durable. Returns false if it waits for none.
    pub(crate) fn wait_for_disk(&self) -> bool {
        let awaited = self.disk.as_ref().zip(self.replica.awaited_write());
        awaited.map(|(disk, seq)| disk.wait_for(seq)).is_some()
    }

    /// The time of the next turn if no input arrives.
    pub(crate) fn deadline(&self) -> Instant {
        self.replica.deadline()
    }

    /// Sleeps until a packet, a wake-up or the timeout.
    pub(crate) fn wait(&mut self, for_at_most: Duration) {
        let longest = self.publisher.before_sleep(|| numbers(&self.replica, self.queue.now()));
        self.queue.wait(for_at_most.min(longest));
    }

    /// Performs the replica's outputs in order. Returns their number.
    fn perform(&mut self) -> usize {
        self.replica.drain_commands(&mut self.handed);
        let mut done = self.handed.len();
        while let Some(output) = self.replica.poll_output() {
            done += 1;
            match output {
                Output::ToNodes { nodes, packet, needs: _ } => {
                    self.queue.send_all(self.destinations.of(nodes), packet, &[]);
                }
                Output::ToClient { to, packet } => {
                    self.queue.send(to, packet, &[]);
                }
                Output::Command(_) => unreachable!("the commands were moved"),
            }
        }
        if self.handed.is_empty() {
            return done;
        }
        let room = self.commands.write_chunk_uninit(self.handed.len());
        let filled = room.map(|room| room.fill_from_iter(self.handed.drain(..)));
        assert!(filled.is_ok(), "L2: the ring has room for commands_max commands");
        if let Some(waker) = self.wake_application.as_ref().filter(|_| self.apart) {
            waker.wake();
        }
        done
    }
}

/// The published statistics, in board order.
fn numbers(replica: &Replica, now: Instant) -> impl Iterator<Item = u64> + '_ {
    let named = replica.gauges().iter().chain(replica.totals()).map(|(_, value)| value);
    let peers = NodeId::all().flat_map(|id| {
        let queue = replica.queue_of(id);
        queue.map_or([UNKNOWN, 0, 0], |queue| {
            [queue.depth, queue.applied.to_wire(), queue.matched.to_wire()]
        })
    });
    named.chain(progress::values(replica, now)).chain(peers)
}

/// In this order, a stall between the two clocks cannot move the date forward.
fn read_clock(replica: &mut Replica, queue: &impl Queue) {
    let date_us = wall_clock::date_us();
    replica.set_wall_clock(queue.now(), date_us);
}

/// Answers a query. A requester that has gone away is ignored (L3).
#[cold]
fn answer<Q: Queue>(replica: &mut Replica, queue: &Q, now: Instant, question: NetworkQuestion) {
    match question {
        NetworkQuestion::View(to) => _ = to.try_send(View::of(replica, now)),
        NetworkQuestion::Progress(it, to) => _ = to.try_send(answer_progress(replica, now, it)),
        NetworkQuestion::Paths(to) => _ = to.try_send(replica.probe_voters(now)),
        NetworkQuestion::Totals(to) => {
            let totals = replica.totals().collect();
            let _ = to.try_send(HalfTotals::new(totals, queue));
        }
        NetworkQuestion::Audit(from, to) => _ = to.try_send(audit_page(replica, from)),
        NetworkQuestion::HandOver(node, to) => {
            let _ = to.try_send(replica.hand_leadership_over(now, node));
        }
        NetworkQuestion::Bootstrap(to) => _ = to.try_send(replica.permit_bootstrap()),
        NetworkQuestion::Upgrade(to) => {
            let _ = to.try_send(replica.take_newer_rules(now));
        }
        NetworkQuestion::Access(change, by, to) => {
            let _ = to.try_send(replica.request_access(now, &change, by.as_ref()));
        }
        NetworkQuestion::KeyUses(to) => _ = to.try_send(replica.key_uses(now)),
        NetworkQuestion::Configure(version, settings, to) => {
            let _ = to.try_send(replica.configure_service(now, version, settings.as_deref()));
        }
        NetworkQuestion::ReadClock => read_clock(replica, queue),
        NetworkQuestion::Restores(to) => _ = to.try_send(RestoreView::of(replica)),
        NetworkQuestion::Upload(to) => _ = to.try_send(replica.restores().1.upload.clone()),
        NetworkQuestion::Restore(it, to) => _ = to.try_send(replica.request_restore(now, &it)),
        NetworkQuestion::Step(id, wish, to) => _ = to.try_send(decide(replica, now, id, wish)),
        NetworkQuestion::Leave(to) => {
            replica.wants_leave(now);
            let _ = to.try_send(replica.leaving());
        }
        NetworkQuestion::Keys(keys, to) => {
            replica.set_keys(now, keys);
            let _ = to.try_send(());
        }
        NetworkQuestion::Rotation(to) => _ = to.try_send(replica.rotation_status()),
        NetworkQuestion::Listeners(has_listeners, to) => {
            replica.set_has_listeners(has_listeners);
            answer(replica, queue, now, NetworkQuestion::Members(to));
        }
        NetworkQuestion::Members(to) => {
            let (members, wish) = replica.members();
            let (status, committed) = (replica.status(), replica.is_configuration_committed());
            let _ = to.try_send(MembersView { status, members, wish, committed });
        }
        NetworkQuestion::LeaderAdmin(to) => {
            let _ = to.try_send(replica.leader_admin());
        }
        NetworkQuestion::SuspectLeader(term, evidence) => {
            if evidence.holds(replica.leader_heard_at()) {
                replica.suspect_leader(now, term);
            }
        }
        NetworkQuestion::Moved(to) => replica.moved(to),
        NetworkQuestion::MemberChange(wish, to) => {
            let _ = to.try_send(replica.wish(now, wish));
        }
        NetworkQuestion::Snapshot(to) => _ = to.try_send(replica.save_snapshot()),
        NetworkQuestion::Tail(to) => {
            let _ = to.try_send(Tail {
                term: replica.status().term,
                entries: replica.unapplied_entries(),
            });
        }
        NetworkQuestion::Limits(limits, to) => {
            let _ = to.try_send(replica.change_limits(now, &limits));
        }
        NetworkQuestion::AdminAddress(id, admin, to) => {
            let _ = to.try_send(replica.change_admin_address(now, id, admin));
        }
        NetworkQuestion::Diverged(members, to) => {
            replica.set_diverged(members);
            let _ = to.try_send(());
        }
        NetworkQuestion::Repair(sources, to) => _ = to.try_send(replica.repair_from(now, sources)),
        NetworkQuestion::CancelRepair => replica.cancel_repair(),
        NetworkQuestion::Stop | NetworkQuestion::Tap(..) => {}
    }
}

fn audit_page(replica: &Replica, from: LogIndex) -> AuditPage {
    let audit = replica.audit();
    let begin = audit.partition_point(|entry| entry.index < from);
    let applied = replica.status().applied;
    let end = audit.partition_point(|entry| entry.index <= applied);
    // A snapshot advances the applied index without adding entries.
    let applied = audit.range(..end).next_back().map_or(LogIndex::ZERO, |entry| entry.index);
    let entries = audit.range(begin..end.max(begin)).take(AUDIT_PAGE).copied().collect();
    AuditPage { entries, applied }
}
