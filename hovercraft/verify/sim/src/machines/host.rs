//! A node that runs one release of the probe, with a driver for both halves and for snapshots.

use core::time::Duration;
use std::collections::VecDeque;

use dataplane::sim::{EndpointId, SimNetwork};
use hovercraft::application::Application;
use hovercraft::command::Command;
use hovercraft::replica::Replica;
use hovercraft::snapshot::{self, BLOCK_LEN, Taken};
use r2p2::service::{Service as _, Snapshot as _, SnapshotBytes};
use raft_core::ids::{Member, NodeId};

use super::gateway::Gateway;
use super::probe::Release;
use crate::knobs::Knobs;
use crate::node::{application_settings, settings};
use crate::outputs::send_outputs;
use crate::random::Random;

pub(super) struct Host {
    pub(super) member: Member,
    pub(super) endpoint: EndpointId,
    /// The highest version that its program supports.
    pub(super) release: u16,
    pub(super) replica: Replica,
    pub(super) application: Application<Release>,
    pub(super) gateway: Gateway,
    /// The last snapshot that it has received.
    pub(super) received: Option<Vec<u8>>,
    /// The number of its calls that the oracle has seen.
    pub(super) checked: usize,
    pub(super) is_touched: bool,
    commands: VecDeque<Command>,
    commands_max: usize,
    /// When the application half next takes commands.
    pub(super) serves_at: Duration,
    giving: Option<Taken>,
    getting: (u64, Vec<u8>),
}

impl Host {
    pub(super) fn new(
        (id, endpoint): (NodeId, EndpointId),
        knobs: &Knobs,
        (starts, release): (u64, u16),
        now: Duration,
    ) -> Self {
        let (settings, service) = (settings(id, knobs, starts), Release::new(release));
        let member = Member { id, incarnation: settings.incarnation };
        let mut replica = Replica::new(settings, now);
        replica.set_machine(now, service.machine_info().expect("a machine"), "");
        Self {
            member,
            endpoint,
            release,
            replica,
            application: Application::new(service, application_settings(knobs)),
            gateway: Gateway::default(),
            received: None,
            checked: 0,
            is_touched: true,
            commands: VecDeque::new(),
            commands_max: knobs.room.commands_max as usize,
            serves_at: now,
            giving: None,
            getting: Default::default(),
        }
    }

    pub(super) fn next_event(&self) -> Duration {
        let serves = if self.commands.is_empty() { Duration::MAX } else { self.serves_at };
        if self.is_touched { Duration::ZERO } else { self.replica.deadline().min(serves) }
    }

    pub(super) fn step(&mut self, now: Duration, network: &mut SimNetwork, random: &mut Random) {
        if self.serves_at <= now && !self.commands.is_empty() {
            self.serve(now, network, random);
        }
        if !core::mem::take(&mut self.is_touched) && now < self.replica.deadline() {
            return;
        }
        self.carry_snapshots(now);
        self.replica.end_burst(now);
        if self.replica.deadline() <= now {
            self.replica.tick(now);
        }
        send_outputs(&mut self.replica, now, (network, self.endpoint), &mut self.commands);
        assert!(self.commands.len() <= self.commands_max, "HC12: the command ring overflows");
    }

    /// Takes a few commands, so that it often stops inside an entry.
    fn serve(&mut self, now: Duration, network: &mut SimNetwork, random: &mut Random) {
        for _ in 0..=random.below(4) {
            let Some(command) = self.commands.pop_front() else { break };
            let (heard_us, from) = (self.replica.heard_us(), self.endpoint);
            self.application.handle(now, heard_us, command, &mut |to, head, payload| {
                network.send(now, from, to, &[head, payload].concat());
            });
            self.gateway.publish(&self.application);
            self.giving = self.application.take_snapshot().or(self.giving.take());
            if self.application.take_replaced().is_some() {
                self.checked = 0;
            }
        }
        self.replica.set_machine_status(self.application.machine_status().expect("a machine"));
        self.replica.completed(now, self.application.take_completion());
        self.serves_at = now + random.time_below(Duration::from_micros(20));
        self.is_touched = true;
    }

    fn carry_snapshots(&mut self, now: Duration) {
        while let Some((stream, true)) = self.replica.giving()
            && let Some(mut taken) = self.giving.take_if(|taken| taken.stream == stream)
        {
            let mut bytes = vec![0; BLOCK_LEN];
            let len = taken.read(&mut bytes);
            bytes.truncate(len);
            self.replica.snapshot_block(stream, bytes, len < BLOCK_LEN);
            self.giving = (len == BLOCK_LEN).then_some(taken);
        }
        while let Some(part) = self.replica.take_snapshot_part() {
            if self.getting.0 != part.stream {
                self.getting = (part.stream, Vec::new());
            }
            self.getting.1.extend(part.bytes);
            if part.last {
                self.received = Some(self.getting.1.clone());
                let bytes = &mut SnapshotBytes::new(core::mem::take(&mut self.getting.1));
                let limits = self.replica.snapshot_limits();
                let built = snapshot::build(Release::new(self.release), bytes, &limits, 0);
                self.replica.install(
                    now,
                    part.stream,
                    built.expect("HC23a: a member can restore the state"),
                );
            }
        }
        while self.replica.take_unwanted().is_some() {}
    }
}
