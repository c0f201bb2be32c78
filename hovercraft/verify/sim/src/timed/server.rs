//! A node: a network half and an application half, each busy for as long as its work costs.
//!
//! Each half has its own thread, except on kernel UDP. There one thread alternates between them (`threads: inline`).
//! The halves and the snapshot transfers come from `hovercraft-sim-core`. This module decides when they run.

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::backend::{ArrivedAt, Queue as _};
use figures::costs::Work;
use hovercraft::application::{Application, ApplicationSettings};
use hovercraft::command::Completion;
use hovercraft::outbox::Output;
use hovercraft::replica::{Arrival, Mode, Settings};
use hovercraft_sim_core::courier::Courier;
use hovercraft_sim_core::node;
use hovercraft_sim_core::workload::Depth;
use raft_core::election::Role;
use raft_core::ids::{NodeId, Term};

use super::Setup;
use super::kernel::Kernel;
use super::network::{Network, Packet, is_client};
use super::port::Port;
use super::service::{Ballast, Executed};
use super::worker::{BURST, INLINE_BURST, Worker};
use crate::beside::Beside;
use crate::cluster::address;
use crate::knobs::Knobs;

pub(super) struct Server {
    pub(super) place: u8,
    pub(super) lives: u64,
    pub(super) is_alive: bool,
    pub(super) replica: Beside,
    setup: Setup,
    port: Port,
    pub(super) worker: Worker,
    kernel: Option<Box<Kernel>>,
    /// When the network half can take its next turn, and when a timer or an event other than a packet needs one.
    free_at: Duration,
    due_at: Duration,
    /// The next steps of the network half and the application half.
    next: (Duration, Duration),
    /// Whether the only thread is with the application half.
    is_workers_turn: bool,
    /// The application half's progress since the last turn.
    completed: Option<Completion>,
    busy: Duration,
    destinations: Vec<SocketAddr>,
    courier: Courier<Ballast>,
}

/// The halves with a node's default settings, but with a smaller log.
fn halves(setup: &Setup, place: u8, lives: u64, now: Duration) -> (Beside, Application<Ballast>) {
    let mut knobs = Knobs::usual(setup.seed, setup.nodes, setup.mode);
    (knobs.replier, knobs.bound, knobs.key) = (setup.replier, setup.bound, false);
    (knobs.switch, knobs.middlebox) = (setup.has_aggregator, setup.middlebox);
    let room = &mut knobs.room;
    (room.log_entries, room.unordered_max, room.in_system_max) =
        (setup.log_entries, 16_384, 16_384);
    (room.parked_max, room.wants_max) = (256, 2_048);
    room.commands_max = if setup.mode == Mode::Unreplicated { room.in_system_max } else { 512 };
    let raft = raft_core::config::Settings {
        heartbeat_interval: Duration::from_millis(40),
        log_capacity: setup.log_entries,
        append_entries_max: setup.append_entries_max,
        ..raft_core::config::Settings::default()
    };
    let id = NodeId::new(place + 1).expect("from 1 on");
    let settings = Settings {
        audit_max: 0,
        body_bytes: 384 << 20,
        raft: raft.try_into().expect("valid Raft settings"),
        ..node::settings(id, &knobs, lives)
    };
    let application =
        ApplicationSettings { long_answer_bytes: 64 << 20, ..node::application_settings(&knobs) };
    let service = Ballast(setup.state_bytes);
    let (mut replica, mut application) =
        node::halves(service, (settings, application), &knobs, Depth::Service, now);
    application.set_limits(&knobs.limits);
    if setup.kernel.is_some() {
        replica.expect_no_multicast();
    } else {
        replica.expect_prompt_members();
    }
    (replica, application)
}

impl Server {
    pub(super) fn new(setup: &Setup, place: u8, lives: u64, now: Duration) -> Self {
        let (replica, application) = halves(setup, place, lives, now);
        let burst = if setup.kernel.is_some() { INLINE_BURST } else { BURST };
        let burst = if setup.load.is_some() { 1 } else { burst };
        let tc_copy = setup.kernel.and_then(|kernel| kernel.tc_copy());
        let port = Port::new(place.into(), setup.costs.stack, tc_copy);
        Self {
            place,
            lives,
            is_alive: true,
            replica,
            setup: *setup,
            worker: Worker::new(application, setup, port.sibling(), burst),
            port,
            kernel: setup.kernel.map(|kernel| Box::new(Kernel::new(kernel, now))),
            free_at: now,
            due_at: now,
            next: (now, Duration::MAX),
            is_workers_turn: false,
            completed: None,
            busy: Duration::ZERO,
            destinations: Vec::new(),
            courier: Courier::default(),
        }
    }

    pub(super) fn leads(&self) -> bool {
        let leads = || self.replica.core().is_some_and(|core| core.role() == Role::Leader);
        self.is_alive && (self.setup.mode == Mode::Unreplicated || leads())
    }

    /// The CPU time of all threads and of the kernel. A thread that never sleeps counts only with its work.
    pub(super) fn cpu_time(&self) -> Duration {
        let kernel = self.kernel.as_ref().map_or(Duration::ZERO, |kernel| kernel.busy);
        self.busy + self.worker.busy + kernel
    }

    pub(super) fn enqueue(&mut self, now: Duration, packet: Packet) {
        match &mut self.kernel {
            _ if !self.is_alive => {}
            Some(kernel) => kernel.enqueue(now, packet),
            None => {
                self.port.enqueue(now, packet);
                self.next.0 = self.free_at;
            }
        }
    }

    pub(super) fn suspect_leader(&mut self, now: Duration, term: Term) {
        if let Some(kernel) = &mut self.kernel {
            kernel.recall(|kept| self.replica.receive_kept(now, kept));
        }
        self.replica.suspect_leader(now, term);
        self.due_at = now;
        self.schedule();
    }

    pub(super) fn next_event(&self) -> Duration {
        let interrupt = self.kernel.as_ref().map_or(Duration::MAX, |kernel| kernel.next_event());
        if self.is_alive { self.next.0.min(self.next.1).min(interrupt) } else { Duration::MAX }
    }

    fn schedule(&mut self) {
        let due = if self.port.has_packets() { Duration::ZERO } else { self.due_at };
        let due = self.worker.flushed_link_bytes.map_or(due, |it| it.at.min(due));
        let free_at = self.free_at.max(self.worker.free_at);
        self.next = match self.kernel {
            None => (due.max(self.free_at), self.worker.next_event()),
            Some(_) if self.is_workers_turn => (Duration::MAX, free_at),
            Some(_) => (due.min(self.worker.next_event()).max(free_at), Duration::MAX),
        };
    }

    /// Does the work that is due.
    pub(super) fn step(&mut self, now: Duration, network: &mut Network, executed: &mut Executed) {
        if let Some(kernel) = &mut self.kernel {
            if kernel.deliver(now, &mut self.port, network) {
                self.due_at = now;
            }
            self.schedule();
        }
        if self.next.1 <= now {
            self.execute(now, network, executed);
            self.schedule();
        }
        if self.next.0 <= now {
            match self.kernel.as_mut().and_then(|kernel| kernel.wake(now)) {
                Some(awake) => (self.free_at, self.due_at) = (awake, awake),
                None => self.turn(now, network),
            }
            self.schedule();
        }
    }

    /// One turn of the network half, in the order of `hovercraft/engine/src/data_path/network.rs`.
    fn turn(&mut self, now: Duration, network: &mut Network) {
        let (mut work, traffic) = (Work::default(), self.replica.traffic());
        work.turns = 1;
        let receive_time = self.receive(now, &mut work);
        if let Some(completion) = self.completed.take() {
            self.replica.completed(now, completion);
            let long_bytes = self.worker.application.long_reply_bytes();
            self.replica.set_long_reply_bytes(long_bytes);
            self.replica.set_short_replies(long_bytes == 0);
            self.replica.set_answers_hold_up(long_bytes > 0 && self.kernel.is_some());
        }
        if let Some(bytes) = self.worker.flushed_link_bytes.take_if(|it| it.at <= now) {
            self.replica.set_link_bytes(now, bytes.value);
        }
        // A node's snapshot threads cost no time.
        self.courier.give(now, &mut self.replica);
        let (seed, pace) = (self.setup.seed, Duration::ZERO);
        let has_received =
            self.courier.receive((now, now), &mut self.replica, (seed, pace), &|| Ballast(0));
        self.replica.end_burst(now);
        if self.replica.deadline() <= now {
            self.replica.tick(now);
        }
        let earlier = self.worker.commands.len();
        self.perform(&mut work);
        let costs = &self.setup.costs;
        let half = if self.leads() { &costs.leader } else { &costs.follower };
        let performed = now + receive_time + half.time(&work);
        self.worker.commands.range_mut(earlier..).for_each(|(ready, _)| *ready = performed);
        self.worker.set_link_limit(performed, self.replica.link_limit());
        // Time advances even if the costs are zero.
        self.free_at = self.port.flush(performed, network).max(now + Duration::from_nanos(1));
        self.busy += self.free_at.saturating_sub(now);
        let next_block = self.courier.next_block(&self.replica);
        self.due_at = if has_received { now } else { self.replica.deadline().min(next_block) };
        if let Some(kernel) = &mut self.kernel {
            kernel.lend(performed, &self.replica);
            kernel.works(now, self.free_at, traffic != self.replica.traffic());
            self.is_workers_turn = self.worker.next_event() <= self.free_at;
        }
    }

    /// Feeds a burst to the replica. Returns the back end's CPU time.
    fn receive(&mut self, now: Duration, work: &mut Work) -> Duration {
        let mut count = |from, bytes: &[u8]| {
            *(if is_client(from) { &mut work.requests } else { &mut work.messages }) += 1;
            work.add_bytes(bytes.len());
        };
        if let Some(kernel) = &mut self.kernel {
            kernel.recall(|kept| {
                count(kept.from, kept.bytes);
                self.replica.receive_kept(now, kept);
            });
        }
        self.port.set_time(now);
        self.port.receive(|arrival| {
            let (from, not_before, bytes) = (arrival.from, arrival.not_before, arrival.bytes);
            count(from, bytes);
            let group = arrival.to != ArrivedAt::Own;
            self.replica.receive(now, &Arrival { from, group, not_before, bytes });
        })
    }

    fn perform(&mut self, work: &mut Work) {
        while let Some(output) = self.replica.poll_output() {
            self.destinations.clear();
            let packet = match output {
                Output::ToNodes { nodes, packet, .. } => {
                    self.destinations.extend(nodes.iter().map(|to| address(to.number())));
                    packet
                }
                Output::ToClient { to, packet } => {
                    self.destinations.push(to);
                    packet
                }
                Output::Command(command) => {
                    work.commands += 1;
                    self.worker.commands.push_back((Duration::MAX, command));
                    continue;
                }
            };
            work.packets += 1;
            work.add_bytes(packet.len());
            self.port.queue.send_all(&self.destinations, packet, &[]);
        }
    }

    fn execute(&mut self, now: Duration, network: &mut Network, executed: &mut Executed) {
        if let Some(finished) = self.worker.step((now, self.replica.heard_us()), network, executed)
        {
            let earlier = self.completed.map_or(0, |earlier| earlier.commands);
            self.completed = Some(Completion { commands: earlier + finished.commands, ..finished });
            self.due_at = now;
        }
        self.courier.fetch(&mut self.worker.application, now + self.setup.snapshot_delay);
        if let Some(kernel) = &mut self.kernel {
            kernel.works(now, self.worker.free_at, true);
            self.is_workers_turn = self.worker.is_in_turn();
        }
    }
}
