//! Times each turn of a node's two halves, by replaying the packets that the node received.

use std::hint::black_box;
use std::time::Duration;

use anyhow::{Result, ensure};
use dataplane::clock::Clock;
use figures::costs::Work;
use hovercraft::outbox::Output;
use hovercraft::ring::Command;
use r2p2::Instant;

use super::Sample;
use super::stacks::median;
use crate::machine::{Datagram, Machine};
use crate::network::{Memory, Rerun};
use crate::shape::Shape;
use crate::tape::Tape;
use crate::world::{CLIENT, World};

/// Batches for the warm-up, and again for the measurement.
const BATCHES: u32 = 400;

/// The node that is measured.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Leader,
    Follower,
}

/// The turns of one node.
#[derive(Debug, Default)]
pub(super) struct Turns {
    pub network: Vec<Sample>,
    pub application: Vec<Sample>,
    /// The requests that the cluster served meanwhile.
    pub requests: u32,
}

/// The packets that one node of a cluster received, and the times of its turns in each replay.
pub(super) struct Recording {
    shape: Shape,
    first: Machine,
    warm: Tape,
    measured: Tape,
    executed: u64,
    replays: Vec<Turns>,
}

impl Recording {
    pub(super) fn new(shape: Shape, role: Role) -> Result<Self> {
        let mut world = World::<Memory>::start(shape)?;
        world.run(BATCHES.into(), None)?;
        if let Role::Follower = role {
            world.measure_follower();
        }
        let first = world.machines[world.measured].clone();
        let (mut warm, mut measured) = (Tape::default(), Tape::default());
        world.run(BATCHES.into(), Some(&mut warm))?;
        world.run(BATCHES.into(), Some(&mut measured))?;
        let executed = world.machines[world.measured].application.counters.executed;
        Ok(Self { shape, first, warm, measured, executed, replays: Vec::new() })
    }

    /// Times each turn once more.
    pub(super) fn replay(&mut self) -> Result<()> {
        let rerun = Rerun { first: &self.first, warm: &self.warm, measured: &self.measured };
        let mut replay = Replay::new(rerun.machine(), self.shape);
        replay.run(rerun.warm);
        let turns = replay.run(rerun.measured);
        let (again, executed) = (replay.machine.application.counters.executed, self.executed);
        ensure!(again == executed, "a replay executed {again} writes instead of {executed}");
        self.replays.push(Turns { requests: BATCHES * u32::try_from(self.shape.batch)?, ..turns });
        Ok(())
    }

    /// Each turn with its median time over the replays.
    pub(super) fn into_medians(self) -> Turns {
        let medians = |half: fn(&Turns) -> &Vec<Sample>| {
            let turns = self.replays.iter().take(1).flat_map(half).enumerate();
            let times = |at: usize| self.replays.iter().map(|replay| half(replay)[at].1).collect();
            turns.map(|(at, &(work, _))| (work, median(times(at)))).collect()
        };
        Turns {
            network: medians(|turns| &turns.network),
            application: medians(|turns| &turns.application),
            requests: self.replays.first().map_or(0, |turns| turns.requests),
        }
    }
}

/// A copy of a node, with tracing enabled as in a real one.
struct Replay {
    machine: Machine,
    commands: Vec<Command>,
    reply_bytes: usize,
    clock: Clock,
}

impl Replay {
    fn new(mut machine: Machine, shape: Shape) -> Self {
        machine.use_defaults();
        let commands = Vec::with_capacity(1 << 12);
        Self { machine, commands, reply_bytes: shape.reply, clock: Clock::start() }
    }

    /// Each interval includes one reading of the clock, as each turn of a real node does.
    fn run(&mut self, tape: &Tape) -> Turns {
        let mut turns = Turns::default();
        for (now, packets) in tape.turns() {
            let begin = self.clock.now();
            let network = self.network_turn(now, packets);
            let handed_over = self.clock.now();
            let application = self.application_turn(now);
            let executed = self.clock.now();
            let mut time = handed_over.saturating_sub(begin);
            if let Some(work) = application {
                let completion = self.machine.application.take_completion();
                self.machine.replica.completed(now, completion);
                time += self.clock.now().saturating_sub(executed);
                turns.application.push((work, executed.saturating_sub(handed_over)));
            }
            turns.network.push((network, time.max(Duration::from_nanos(1))));
        }
        turns
    }

    fn network_turn<'a>(
        &mut self,
        now: Instant,
        packets: impl Iterator<Item = Datagram<'a>>,
    ) -> Work {
        let mut work = Work::default();
        work.turns = 1;
        for datagram in packets {
            *(if datagram.from == CLIENT { &mut work.requests } else { &mut work.messages }) += 1;
            work.add_bytes(datagram.bytes.len());
            self.machine.take(now, datagram);
        }
        let replica = &mut self.machine.replica;
        replica.end_burst(now);
        if replica.deadline() <= now {
            replica.tick(now);
        }
        replica.drain_commands(&mut self.commands);
        while let Some(output) = replica.poll_output() {
            match output {
                Output::ToNodes { packet, .. } | Output::ToClient { packet, .. } => {
                    work.packets += 1;
                    work.add_bytes(packet.len());
                }
                Output::Command(_) => unreachable!("the commands were moved"),
            }
        }
        work.commands = u32::try_from(self.commands.len()).unwrap_or(u32::MAX);
        work
    }

    /// Reads the clock after each run of executions, as a node does for a service that takes about a microsecond.
    fn application_turn(&mut self, now: Instant) -> Option<Work> {
        let (heard, application) = (self.machine.replica.heard_us(), &mut self.machine.application);
        if self.commands.is_empty() && application.deadline().is_none() {
            return None;
        }
        let (mut work, mut packets) = (Work::default(), 0);
        let mut transmit = |_, head: &[u8], payload: &[u8]| {
            packets += 1;
            black_box((head, payload));
        };
        for (at, command) in self.commands.iter().enumerate() {
            match command {
                Command::Execute(execute) => {
                    work.add_bytes(self.reply_bytes);
                    application.handle_execute(now, heard, execute, &mut transmit);
                }
                other => application.handle_command(now, heard, other.clone(), &mut transmit),
            }
            work.commands += 1;
            if !self.commands.get(at + 1).is_some_and(|next| application.runs_on_to(next)) {
                black_box(self.clock.now());
                application.handled(now);
            }
        }
        self.commands.clear();
        if application.deadline().is_some_and(|deadline| deadline <= now) {
            application.tick(now, heard, &mut transmit);
        }
        (work.turns, work.packets) = (1, packets);
        Some(work)
    }
}
