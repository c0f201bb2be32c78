//! One benchmark node. It runs the network and application sides of a real replica on one thread, as `threads: inline`
//! does.

use core::net::SocketAddr;
use core::ops::Range;

use hovercraft::access::Signer;
use hovercraft::application::{Application, ApplicationCounters, ApplicationSettings};
use hovercraft::outbox::Output;
use hovercraft::replica::{Arrival, Replica};
use hovercraft::ring::Command;
use hovercraft::spans::Spans;
use hovercraft::trace::Trace;
use r2p2::Instant;
use r2p2::service::Service as _;
use raft_core::ids::{NodeId, NodeSet};

use crate::network::Node;
use crate::services::Running;
use crate::setup;
use crate::shape::Shape;

/// A node's default for `trace.events`.
const TRACE_EVENTS: usize = 16_384;

/// Datagrams queued for a node or client, stored in one buffer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inbox {
    bytes: Vec<u8>,
    packets: Vec<Waiting>,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    from: SocketAddr,
    group: bool,
    start: usize,
    end: usize,
}

/// A received datagram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Datagram<'a> {
    pub from: SocketAddr,
    pub group: bool,
    pub bytes: &'a [u8],
}

/// Where a node's packets go.
pub(crate) trait Wire {
    /// To these members.
    fn to_nodes(&mut self, nodes: NodeSet, packet: &[u8]);
    /// To a client, from the network half.
    fn to_client(&mut self, to: SocketAddr, packet: &[u8]);
    /// To a client, from the application half, in two parts.
    fn answer(&mut self, to: SocketAddr, head: &[u8], payload: &[u8]);
    /// The network half has had its turn.
    fn network_done(&mut self) {}
}

/// A replica and its application half.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub replica: Replica,
    pub application: Application<Running>,
    commands: Vec<Command>,
    pub signer: Signer,
    /// See [`Self::use_defaults`].
    pub has_defaults: bool,
}

impl Inbox {
    pub(crate) fn push(&mut self, from: SocketAddr, group: bool, parts: &[&[u8]]) {
        let start = self.bytes.len();
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
        self.packets.push(Waiting { from, group, start, end: self.bytes.len() });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.packets.len()
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.packets.clear();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Datagram<'_>> {
        self.part(0..self.len())
    }

    pub(crate) fn part(&self, packets: Range<usize>) -> impl Iterator<Item = Datagram<'_>> {
        self.packets[packets].iter().map(|packet| Datagram {
            from: packet.from,
            group: packet.group,
            bytes: &self.bytes[packet.start..packet.end],
        })
    }
}

impl Node for Machine {
    fn replica(&self) -> &Replica {
        &self.replica
    }

    fn replica_mut(&mut self) -> Option<&mut Replica> {
        Some(&mut self.replica)
    }

    fn counters(&self) -> &ApplicationCounters {
        &self.application.counters
    }

    fn state(&self) -> Running {
        self.application.service().clone()
    }

    fn deadline(&self) -> Instant {
        let application = self.application.deadline().unwrap_or(Instant::MAX);
        self.replica.deadline().min(application)
    }
}

impl Machine {
    pub(crate) fn new(shape: Shape, id: u8, now: Instant) -> anyhow::Result<Self> {
        let plan = setup::plan(shape, id, None)?;
        let service = Running::new(shape.service);
        let mut replica = Replica::new(setup::settings(&plan, shape), now);
        replica.bootstrap_with_newest_rules();
        if let Some(info) = service.machine_info() {
            replica.set_machine(now, info, "");
        }
        let settings = ApplicationSettings { seed: u64::from(id), ..*plan.application() };
        let mut machine = Self {
            replica,
            application: Application::new(service, settings),
            signer: Signer::default(),
            has_defaults: false,
            commands: Vec::with_capacity(1 << 12),
        };
        machine.count_spans();
        if shape.sessions > 0 {
            machine.use_defaults();
        }
        let access = setup::access(shape)?;
        if !access.is_open() {
            machine.replica.set_first_access(access.clone());
            machine.signer.follow(&access.into());
        }
        Ok(machine)
    }

    /// Enables span counting, as on a real node. It is off in a copy until this is called.
    pub(crate) fn count_spans(&mut self) {
        self.replica.set_spans(Spans::new());
        self.application.set_spans(Spans::new());
    }

    /// Keeps a trace and long replies, and tells the replica the length of replies, as a real node does by default.
    pub(crate) fn use_defaults(&mut self) {
        self.has_defaults = true;
        if let Some(id) = NodeId::new(1) {
            self.replica.set_trace(Trace::new(TRACE_EVENTS, id, 0));
            self.application.set_trace(Trace::new(TRACE_EVENTS, id, 1));
        }
        self.application.set_limits(&self.replica.limits());
    }

    /// Runs one iteration of the network side, then one of the application side, whose results are reported at once.
    pub(crate) fn turn<'a>(
        &mut self,
        now: Instant,
        packets: impl Iterator<Item = Datagram<'a>>,
        wire: &mut impl Wire,
    ) {
        for datagram in packets {
            self.take(now, datagram);
        }
        self.end_turn(now, wire);
    }

    /// The first part of a turn: one packet.
    #[inline]
    pub(crate) fn take(&mut self, now: Instant, datagram: Datagram<'_>) {
        let Datagram { from, group, bytes } = datagram;
        self.replica.receive(now, &Arrival { from, group, not_before: now, bytes });
    }

    /// The rest of the iteration, after all packets were received.
    pub(crate) fn end_turn(&mut self, now: Instant, wire: &mut impl Wire) {
        self.replica.end_burst(now);
        if self.replica.is_due(now) {
            self.replica.tick(now);
        }
        self.perform(wire);
        wire.network_done();
        if self.commands.is_empty() && self.application.deadline().is_none() {
            return;
        }
        let heard = self.replica.heard_us();
        let mut transmit = |to: SocketAddr, head: &[u8], payload: &[u8]| {
            if let Some((to, [head, payload])) = self.signer.sign(to, [head, payload]) {
                wire.answer(to, head, payload);
            }
        };
        let mut rest = &self.commands[..];
        while let [command, later @ ..] = rest {
            match command {
                Command::Execute(execute) => {
                    self.application.handle_execute(now, heard, execute, &mut transmit)
                }
                rare => self.application.handle_command(now, heard, rare.clone(), &mut transmit),
            }
            if !later.first().is_some_and(|next| self.application.runs_on_to(next)) {
                self.application.handled(now);
            }
            rest = later;
        }
        self.commands.clear();
        if self.application.deadline().is_some_and(|deadline| deadline <= now) {
            self.application.tick(now, heard, &mut transmit);
        }
        let completion = self.application.take_completion();
        if let Some(status) = self.application.machine_status() {
            self.replica.set_machine_status(status);
        }
        self.replica.completed(now, completion);
        if self.has_defaults {
            let long_bytes = self.application.long_reply_bytes();
            self.replica.set_long_reply_bytes(long_bytes);
            self.replica.set_short_replies(long_bytes == 0);
        }
    }

    fn perform(&mut self, wire: &mut impl Wire) {
        self.replica.drain_commands(&mut self.commands);
        while let Some(output) = self.replica.poll_output() {
            match output {
                Output::ToNodes { nodes, packet, needs: _ } => wire.to_nodes(nodes, packet),
                Output::ToClient { to, packet } => wire.to_client(to, packet),
                Output::Command(_) => unreachable!("the commands were moved"),
            }
        }
    }
}
