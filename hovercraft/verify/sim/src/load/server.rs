//! A node whose application half takes its time.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;

use dataplane::backend::{Arrival as SimArrival, ArrivedAt};
use dataplane::sim::{EndpointId, SimNetwork};
use hovercraft::application::Application;
use hovercraft::command::Command;
use hovercraft::replica::{Arrival, Replica, Role};
use raft_core::ids::NodeId;
use synthetic::{Pace, Request, Synthetic};

use crate::knobs::Knobs;
use crate::outputs::send_outputs;
use crate::{node, switch};

pub(super) struct Server {
    endpoint: EndpointId,
    replica: Replica,
    application: Application<Synthetic>,
    commands: VecDeque<Command>,
    /// What the application half does now.
    work: Option<Work>,
    alive: bool,
    /// The network half has to end its burst.
    touched: bool,
}

struct Work {
    until: Duration,
    /// What leaves then.
    packets: Vec<(SocketAddr, Vec<u8>)>,
}

impl Server {
    pub(super) fn new(id: u8, endpoint: EndpointId, knobs: &Knobs, resync: Duration) -> Self {
        let id = NodeId::new(id).expect("from 1 on");
        let mut replica = Replica::new(node::settings(id, knobs, 0), Duration::ZERO);
        replica.set_middleboxes(vec![switch::address()], resync);
        let service = Synthetic::new(Pace::NONE);
        let mut application = Application::new(service, node::application_settings(knobs));
        application.set_middleboxes(vec![switch::address()]);
        let commands = VecDeque::new();
        Self { endpoint, replica, application, commands, work: None, alive: true, touched: true }
    }

    pub(super) fn leads(&self) -> bool {
        let role = self.replica.status().role;
        self.alive && matches!(role, Role::Leader | Role::Alone)
    }

    pub(super) fn dies(&mut self) {
        self.alive = false;
    }

    pub(super) fn next_event(&self) -> Duration {
        if !self.alive {
            return Duration::MAX;
        }
        let application = match &self.work {
            Some(work) => work.until,
            None => self.application.deadline().unwrap_or(Duration::MAX),
        };
        self.replica.deadline().min(application)
    }

    pub(super) fn receive(&mut self, now: Duration, arrival: &SimArrival<'_>) {
        if self.alive {
            self.touched = true;
            let &SimArrival { from, bytes, not_before, .. } = arrival;
            let group = arrival.to != ArrivedAt::Own;
            self.replica.receive(now, &Arrival { from, group, not_before, bytes });
        }
    }

    pub(super) fn step(&mut self, now: Duration, network: &mut SimNetwork) {
        if !self.alive {
            return;
        }
        self.end_work(now, network);
        if self.replica.deadline() <= now {
            self.replica.tick(now);
            self.touched = true;
        }
        if core::mem::take(&mut self.touched) {
            self.replica.end_burst(now);
            send_outputs(&mut self.replica, now, (network, self.endpoint), &mut self.commands);
        }
        while self.work.is_none()
            && let Some(command) = self.commands.pop_front()
        {
            self.begin_work(now, command);
            self.end_work(now, network);
        }
        if self.work.is_none() && self.application.deadline().is_some_and(|due| due <= now) {
            let endpoint = self.endpoint;
            self.application.end_turn(now, &mut |to, head, payload| {
                network.send(now, endpoint, to, &[head, payload].concat());
            });
        }
    }

    fn begin_work(&mut self, now: Duration, command: Command) {
        let mut packets = Vec::new();
        let mut transmit = |to: SocketAddr, head: &[u8], payload: &[u8]| {
            packets.push((to, [head, payload].concat()));
        };
        let until = now + time_of(&command);
        let heard = self.replica.heard_us();
        self.application.handle(now, heard, command, &mut transmit);
        self.application.end_turn(now, &mut transmit);
        self.work = Some(Work { until, packets });
    }

    fn end_work(&mut self, now: Duration, network: &mut SimNetwork) {
        if let Some(work) = self.work.take_if(|work| work.until <= now) {
            for (to, bytes) in work.packets {
                network.send(now, self.endpoint, to, &bytes);
            }
            self.replica.completed(now, self.application.take_completion());
            self.replica.set_short_replies(self.application.replies_are_short());
            self.touched = true;
        }
    }
}

/// What a request asks for; all else takes none.
fn time_of(command: &Command) -> Duration {
    let body = match command {
        Command::Execute(execute) => &execute.body,
        Command::Query { body, .. } => body,
        _ => return Duration::ZERO,
    };
    Request::parse(body).map_or(Duration::ZERO, |one| Duration::from_micros(one.service_time_us))
}
