//! A node: a network thread and an application thread, each busy for as long as its work costs.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use hovercraft::application::{Application, ApplicationSettings};
use hovercraft::command::{Command, Completion};
use hovercraft::outbox::Output;
use hovercraft::replica::{Arrival, Replica, Settings};
use hovercraft::snapshot::{self, BLOCK_LEN, Taken};
use r2p2::service::{Snapshot, SnapshotBytes};
use raft_core::ids::NodeId;

use super::Setup;
use super::network::{Network, Packet};
use super::service::{Ballast, Request};
use crate::cluster::address;
use crate::knobs::Knobs;
use crate::node;

/// Packets that may wait for the network thread, and how many of them one turn takes.
const RECEIVE_QUEUE: usize = 4_096;
const BURST: usize = 64;

pub(super) struct Server {
    pub(super) place: u8,
    pub(super) lives: u64,
    pub(super) is_alive: bool,
    pub(super) replica: Replica,
    setup: Setup,
    application: Application<Ballast>,
    received: VecDeque<(Duration, Packet)>,
    /// When the network thread can take its next turn, and whether it has a reason to besides packets and time.
    free_at: Duration,
    is_woken: bool,
    commands: VecDeque<Command>,
    /// When the application thread will have finished what.
    executing: Option<(Duration, Completion)>,
    /// The snapshot that it gives, and when that can be read.
    giving: Option<(Duration, Taken)>,
    /// The stream that it gets, and the bytes so far.
    getting: (u64, Vec<u8>),
}

impl Server {
    pub(super) fn new(setup: &Setup, place: u8, lives: u64, now: Duration) -> Self {
        let mut knobs = Knobs::usual(setup.seed, setup.nodes, setup.mode);
        // As a node's defaults have it, but without a key: a MAC is part of the costs, and slow to compute.
        (knobs.replier, knobs.bound, knobs.key) = (setup.replier, 1_024, false);
        let room = &mut knobs.room;
        (room.log_entries, room.unordered_max, room.in_system_max) =
            (setup.log_entries, 16_384, 16_384);
        (room.parked_max, room.wants_max, room.commands_max) = (256, 2_048, 512);
        let id = NodeId::new(place + 1).expect("from 1 on");
        let settings =
            Settings { audit_max: 0, body_bytes: 384 << 20, ..node::settings(id, &knobs, lives) };
        let application = ApplicationSettings {
            long_answer_bytes: 64 << 20,
            ..node::application_settings(&knobs)
        };
        Self {
            place,
            lives,
            is_alive: true,
            replica: Replica::new(settings, now),
            setup: *setup,
            application: Application::new(Ballast(setup.state_bytes), application),
            received: VecDeque::new(),
            free_at: now,
            is_woken: true,
            commands: VecDeque::new(),
            executing: None,
            giving: None,
            getting: (0, Vec::new()),
        }
    }

    pub(super) fn enqueue(&mut self, now: Duration, packet: Packet) {
        if self.is_alive && self.received.len() < RECEIVE_QUEUE {
            self.received.push_back((now, packet));
        }
    }

    pub(super) fn suspect_leader(&mut self, now: Duration) {
        self.replica.suspect_leader(now, self.replica.status().term);
        self.is_woken = true;
    }

    pub(super) fn next_event(&self) -> Duration {
        if !self.is_alive {
            return Duration::MAX;
        }
        let application = match self.executing {
            Some((until, _)) => until,
            None if self.commands.is_empty() => {
                self.application.deadline().unwrap_or(Duration::MAX)
            }
            None => Duration::ZERO,
        };
        self.next_turn().min(application)
    }

    fn next_turn(&self) -> Duration {
        let is_due = self.is_woken || !self.received.is_empty();
        let wants_block = self.replica.giving().is_some_and(|(_, has_room)| has_room);
        let block =
            self.giving.as_ref().filter(|_| wants_block).map_or(Duration::MAX, |(ready, _)| *ready);
        self.free_at.max(if is_due { Duration::ZERO } else { self.replica.deadline().min(block) })
    }

    pub(super) fn step(
        &mut self,
        now: Duration,
        network: &mut Network,
        executed: &mut BTreeSet<u64>,
    ) {
        if !self.is_alive {
            return;
        }
        if let Some((_, completion)) = self.executing.take_if(|(until, _)| *until <= now) {
            self.replica.completed(now, completion);
            self.replica.set_short_replies(self.application.replies_are_short());
            self.replica.set_long_reply_bytes(self.application.long_reply_bytes());
            self.is_woken = true;
        }
        if self.next_turn() <= now {
            self.turn(now, network);
        }
        if self.executing.is_none() {
            self.execute(now, network, executed);
        }
    }

    fn cost_of(&self, bytes: &[u8]) -> Duration {
        let costs = &self.setup.costs;
        costs.packet + costs.kilobyte * u32::try_from(bytes.len()).expect("a packet") / 1_000
    }

    fn turn(&mut self, now: Duration, network: &mut Network) {
        let mut until = now + self.setup.costs.turn;
        for _ in 0..BURST {
            let Some((not_before, packet)) = self.received.pop_front() else { break };
            until += self.cost_of(&packet.bytes);
            let Packet { from, is_multicast: group, ref bytes, .. } = packet;
            self.replica.receive(now, &Arrival { from, group, not_before, bytes });
        }
        self.is_woken = self.carry_snapshots(now);
        self.replica.end_burst(now);
        if self.replica.deadline() <= now {
            self.replica.tick(now);
        }
        let mut packets: Vec<(SocketAddr, Vec<u8>)> = Vec::new();
        while let Some(output) = self.replica.poll_output() {
            match output {
                Output::ToNodes { nodes, packet, .. } => {
                    packets.extend(nodes.iter().map(|to| (address(to.number()), packet.to_vec())));
                }
                Output::ToClient { to, packet } => packets.push((to, packet.to_vec())),
                Output::Command(command) => self.commands.push_back(command),
            }
        }
        for (to, bytes) in packets {
            until += self.cost_of(&bytes);
            network.send(until, self.place.into(), to, bytes);
        }
        self.free_at = until;
    }

    fn execute(&mut self, now: Duration, network: &mut Network, executed: &mut BTreeSet<u64>) {
        let command = self.commands.pop_front();
        if command.is_none() && self.application.deadline().is_none_or(|due| due > now) {
            return;
        }
        let mut until = now;
        if let Some(Command::Execute(execute)) = &command
            && let Some(request) = Request::parse(&execute.body)
        {
            until += request.service_time;
            executed.insert(request.tag);
        }
        let (heard, mut packets) = (self.replica.heard_us(), Vec::new());
        let mut transmit = |to, head: &[u8], tail: &[u8]| packets.push((to, [head, tail].concat()));
        match command {
            Some(command) => self.application.handle(now, heard, command, &mut transmit),
            None => self.application.tick(now, heard, &mut transmit),
        }
        for (to, bytes) in packets {
            until += self.cost_of(&bytes);
            network.send(until, self.place.into(), to, bytes);
        }
        self.executing = Some((until, self.application.take_completion()));
        drop(self.application.take_replaced());
        if let Some(taken) = self.application.take_snapshot() {
            self.giving = Some((now + self.setup.snapshot_delay, taken));
        }
    }

    /// Does what a node's snapshot threads do, at no cost; whether anything moved.
    fn carry_snapshots(&mut self, now: Duration) -> bool {
        let giving = self.replica.giving();
        self.giving.take_if(|(_, taken)| giving.is_none_or(|(stream, _)| stream != taken.stream));
        let has_room = giving.is_some_and(|(_, has_room)| has_room);
        if let Some((_, taken)) =
            self.giving.as_mut().filter(|(ready, _)| *ready <= now && has_room)
        {
            let mut bytes = vec![0; BLOCK_LEN];
            let len = taken.read(&mut bytes);
            bytes.truncate(len);
            self.replica.snapshot_block(taken.stream, bytes, len < BLOCK_LEN);
        }
        let Some(part) = self.replica.take_snapshot_part() else { return false };
        if self.getting.0 != part.stream {
            self.getting = (part.stream, Vec::new());
        }
        self.getting.1.extend(part.bytes);
        if part.last {
            let mut bytes = SnapshotBytes::new(core::mem::take(&mut self.getting.1));
            let built = snapshot::build(
                Ballast(0),
                &mut bytes,
                &self.replica.snapshot_limits(),
                self.setup.seed,
            );
            self.replica.install(now, part.stream, built.expect("a whole snapshot"));
            while self.replica.take_unwanted().is_some() {}
        }
        true
    }
}
