//! The network between the nodes and the client. Packets sent in one step arrive in the next.
//!
//! [`Memory`] uses vectors, so that only the nodes' own cost is measured. `ports.rs` uses DPDK.

use core::net::SocketAddr;
use core::time::Duration;

use anyhow::Result;
use hovercraft::application::ApplicationCounters;
use hovercraft::replica::Replica;
use r2p2::Instant;
use raft_core::ids::NodeSet;

use crate::machine::{Inbox, Machine, Wire};
use crate::services::Running;
use crate::shape::Shape;
use crate::switch::{SWITCH, Switch};
use crate::tape::Tape;
use crate::world::{CLIENT, GROUP, World, address};

/// Packets that a machine got and sent in a turn.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Passed {
    pub came: u64,
    pub left: u64,
}

/// A node's recorded run, to be replayed on copies of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rerun<'a> {
    /// The node's state at the start of `warm`.
    pub first: &'a Machine,
    /// The warm-up iterations.
    pub warm: &'a Tape,
    /// The measured iterations.
    pub measured: &'a Tape,
}

/// What the benchmark reads from a node.
pub(crate) trait Node {
    fn replica(&self) -> &Replica;
    /// `None` if the node takes an operator's requests only through its control plane.
    fn replica_mut(&mut self) -> Option<&mut Replica>;
    fn counters(&self) -> &ApplicationCounters;
    /// A copy of the service.
    fn state(&self) -> Running;
    /// When the next turn is due if no packet arrives.
    fn deadline(&self) -> Instant;
}

/// Carries packets between nodes and a client.
pub(crate) trait Network: Sized {
    type Node: Node;

    /// The function in which callgrind counts during [`Self::count`].
    const COUNTED: &str;

    /// Creates a fully connected network for this shape.
    ///
    /// # Errors
    ///
    /// DPDK fails.
    fn open(shape: Shape) -> Result<Self>;
    /// Starts a node. The nodes start in the order of their IDs.
    fn start(&mut self, shape: Shape, id: u8, now: Instant) -> Result<Self::Node>;
    /// Delivers the sent packets, and runs the switch if there is one.
    fn deliver(&mut self, now: Instant);
    /// Whether no packet is in flight.
    fn is_idle(&self) -> bool;
    /// Whether there is something for this node.
    fn waits_for(&self, place: usize) -> bool;
    /// Runs one iteration of a node on its received packets.
    fn turn(
        &mut self,
        place: usize,
        node: &mut Self::Node,
        now: Instant,
        tape: Option<&mut Tape>,
    ) -> Passed;
    /// Passes the client's received packets to `take`.
    fn client_takes(&mut self, take: &mut impl FnMut(SocketAddr, &[u8]));
    /// The client sends a packet, in two parts.
    fn client_sends(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]);
    /// Called when the client has sent all packets of a step.
    fn client_done(&mut self) {}
    /// The time of the measured node for so many batches, as the best of `rounds`.
    fn time(world: World<Self>, batches: u64, rounds: u32) -> Result<Duration>;
    /// Runs the measured node's part of so many batches in the function [`Self::COUNTED`].
    fn count(world: World<Self>, batches: u64) -> Result<()>;
}

/// Datagrams in vectors.
#[derive(Debug)]
pub(crate) struct Memory {
    /// What arrives in this step, and what was sent meanwhile.
    inboxes: Vec<Inbox>,
    sent: Vec<Inbox>,
    switch: Option<Switch>,
    client_inbox: Inbox,
    client_sent: Inbox,
}

/// Carries what one node sends.
struct Links<'a> {
    from: SocketAddr,
    sent: &'a mut [Inbox],
    switch: Option<&'a mut Switch>,
    client: &'a mut Inbox,
    packets: u64,
}

impl Wire for Links<'_> {
    fn to_nodes(&mut self, nodes: NodeSet, packet: &[u8]) {
        for node in nodes.iter() {
            self.packets += 1;
            self.sent[usize::from(node.number()) - 1].push(self.from, false, &[packet]);
        }
    }

    fn to_client(&mut self, to: SocketAddr, packet: &[u8]) {
        match &mut self.switch {
            Some(switch) if to == SWITCH => {
                self.packets += 1;
                switch.push(self.from, packet);
            }
            // A node that is joining is known only by its address.
            _ => match (0..self.sent.len()).find(|&place| address(place) == to) {
                Some(place) => {
                    self.packets += 1;
                    self.sent[place].push(self.from, false, &[packet]);
                }
                None => self.answer(to, packet, &[]),
            },
        }
    }

    fn answer(&mut self, _to: SocketAddr, head: &[u8], payload: &[u8]) {
        self.packets += 1;
        self.client.push(self.from, false, &[head, payload]);
    }
}

impl Network for Memory {
    type Node = Machine;

    const COUNTED: &str = "*::replay_counted";

    fn open(shape: Shape) -> Result<Self> {
        let inboxes = vec![Inbox::default(); shape.nodes.into()];
        Ok(Self {
            sent: inboxes.clone(),
            inboxes,
            switch: Switch::of(shape),
            client_inbox: Inbox::default(),
            client_sent: Inbox::default(),
        })
    }

    fn start(&mut self, shape: Shape, id: u8, now: Instant) -> Result<Machine> {
        Machine::new(shape, id, now)
    }

    fn deliver(&mut self, now: Instant) {
        core::mem::swap(&mut self.inboxes, &mut self.sent);
        core::mem::swap(&mut self.client_inbox, &mut self.client_sent);
        if let Some(switch) = &mut self.switch {
            switch.turn(now, &mut self.sent);
        }
    }

    fn is_idle(&self) -> bool {
        let switch = self.switch.as_ref().is_none_or(Switch::is_idle);
        switch && self.sent.iter().all(Inbox::is_empty) && self.client_sent.is_empty()
    }

    fn waits_for(&self, place: usize) -> bool {
        !self.inboxes[place].is_empty()
    }

    fn turn(
        &mut self,
        place: usize,
        machine: &mut Machine,
        now: Instant,
        tape: Option<&mut Tape>,
    ) -> Passed {
        let inbox = &mut self.inboxes[place];
        if let Some(tape) = tape {
            tape.record(now, inbox);
        }
        let mut links = Links {
            from: address(place),
            sent: &mut self.sent,
            switch: self.switch.as_mut(),
            client: &mut self.client_sent,
            packets: 0,
        };
        machine.turn(now, inbox.iter(), &mut links);
        let passed = Passed { came: inbox.len() as u64, left: links.packets };
        inbox.clear();
        passed
    }

    fn client_takes(&mut self, take: &mut impl FnMut(SocketAddr, &[u8])) {
        for datagram in self.client_inbox.iter() {
            take(datagram.from, datagram.bytes);
        }
        self.client_inbox.clear();
    }

    fn client_sends(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) {
        let group = to == GROUP;
        for (place, inbox) in self.sent.iter_mut().enumerate() {
            if group || to == address(place) {
                inbox.push(CLIENT, group, &[head, tail]);
            }
        }
    }

    fn time(world: World<Self>, batches: u64, rounds: u32) -> Result<Duration> {
        with_replay(world, batches, |_, _, rerun| {
            let mut best = Duration::MAX;
            for _ in 0..rounds {
                let mut machine = rerun.machine();
                rerun.warm.replay(&mut machine);
                let begin = measure::thread_cpu();
                rerun.measured.replay(&mut machine);
                best = best.min(measure::thread_cpu().saturating_sub(begin));
            }
            best
        })
    }

    fn count(world: World<Self>, batches: u64) -> Result<()> {
        with_replay(world, batches, |_, _, rerun| {
            let mut machine = rerun.machine();
            rerun.warm.replay(&mut machine);
            rerun.measured.replay_counted(&mut machine);
        })
    }
}

impl Rerun<'_> {
    /// A copy of the node in its initial state.
    pub(crate) fn machine(&self) -> Machine {
        let mut machine = self.first.clone();
        machine.count_spans();
        if machine.has_defaults {
            machine.use_defaults();
        }
        machine
    }
}

/// Runs the cluster for twice the number of batches, and lets `again` replay the measured node's part. The copy reuses the
/// buffers that the cluster releases first.
pub(crate) fn with_replay<N: Network<Node = Machine>, R>(
    mut world: World<N>,
    batches: u64,
    again: impl FnOnce(&mut N, usize, Rerun<'_>) -> R,
) -> Result<R> {
    let place = world.measured;
    let first = world.machines[place].clone();
    let (mut warm, mut measured) = (Tape::default(), Tape::default());
    world.run(batches, Some(&mut warm))?;
    world.run(batches, Some(&mut measured))?;
    let World { mut network, machines, .. } = world;
    drop(machines);
    Ok(again(&mut network, place, Rerun { first: &first, warm: &warm, measured: &measured }))
}
