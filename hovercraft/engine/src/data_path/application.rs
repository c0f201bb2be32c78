//! The application half of a node. It reads commands from the ring, executes them, and sends replies on its own queue.
//!
//! A turn is one iteration of the half's poll loop.
//!
//! Invariants:
//! - P1. A turn does not allocate, lock or log. The exceptions are the service's own work, operator queries, and a
//!   cached reply that is longer than any earlier reply in its slot. One entry in 61 releases that memory.
//! - P2. Progress is reported after each command, or each run of quick executions, so the leader's view of this node's
//!   queue is fresh (HC4).
//! - P3. Replies are flushed between executions as [`Flushing`] says, and at the end of a turn. The clock is read after
//!   every slow execution, also within a run. The replies of a batch leave together.
//! - P4. A batch completes in the turn that started it, so queries see a service state that matches the log position.
//! - P5. No command starts while replies wait for the link (HC20e). Their bytes are reported after the flush, so that
//!   the network half's probe follows them.

use core::net::SocketAddr;
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crossbeam_channel::Sender;
use dataplane::backend::{Instant, Queue};
use dataplane::udp::Waker;
use hovercraft::application::{Application, Flushing};
use hovercraft::ring::Command;
use hovercraft::snapshot::OPERATORS;
use r2p2::service::{Context, Reply, Service};
use rtrb::Consumer;

use super::board::{Board, Publisher, queue_totals};
use super::link::{Mailbox, Shared, Turn};
use super::questions::{ApplicationQuestion, HalfTotals, State, StateView};
use super::snapshot_io::SnapshotDesk;
use crate::gateway::Port;
use crate::os::ffi::cycles;
use crate::service::machine::{ServiceView, SharedStatus};
use crate::service::snapshot_faults::caught;

mod at_index;
mod execution;
mod gathering;
mod output_hashes;
#[cfg(test)]
mod tests;

use at_index::AtIndex;
use execution::Execution;
use gathering::Gathering;
use output_hashes::OutputHashes;

/// Maximum number of commands per batch, and per turn on a thread of its own.
const BURST: usize = 32;

/// Maximum number of commands per turn if both halves share a thread. Each turn then costs system calls or polls of the
/// NIC, which take longer than [`BURST`] quick executions.
const INLINE_BURST: usize = 256;

/// A turn starts no more commands after this time. If both halves share a thread, the network half must not wait long.
const TURN_MAX: Duration = Duration::from_micros(50);

/// A run of quick executions ends after this many cycles, which are 1 to 2 µs.
const RUN_CYCLES: u64 = 4_000;

/// The application half.
#[derive(Debug)]
pub(crate) struct ApplicationHalf<S, Q> {
    queue: Q,
    application: Application<S>,
    commands: Consumer<Command>,
    shared: Arc<Shared>,
    mailbox: Mailbox<ApplicationQuestion>,
    /// Wakes the network thread. `None` if that thread never sleeps.
    wake_network: Option<Waker>,
    /// Whether the network half runs on another thread.
    apart: bool,
    reply_max: usize,
    publisher: Publisher,
    snapshots: SnapshotDesk,
    at_index: AtIndex,
    output_hashes: OutputHashes,
    gathering: Gathering,
    flushing: Flushing,
    /// [`RUN_CYCLES`], except in virtual time.
    run_cycles: u64,
    /// Constant properties of the service. Asking it costs an indirect call.
    takes_batches: bool,
    is_machine: bool,
    machine_status: Arc<SharedStatus>,
    gateway: Port,
}

impl<S: Service + Send + 'static, Q: Queue> ApplicationHalf<S, Q> {
    /// Wraps an application. `reply_max` limits replies to operator queries, in bytes.
    #[expect(
        clippy::too_many_arguments,
        reason = "what it shares with its neighbours, each named once"
    )]
    pub(crate) fn new(
        queue: Q,
        application: Application<S>,
        commands: Consumer<Command>,
        shared: Arc<Shared>,
        mailbox: Mailbox<ApplicationQuestion>,
        wake_network: Option<Waker>,
        reply_max: usize,
        snapshots: SnapshotDesk,
    ) -> Self {
        let names = application.totals().map(|(name, _)| name);
        let publisher = Publisher::new(Board::new(&queue, names));
        let mut output_hashes = OutputHashes::default();
        output_hashes.restart(application.started(), application.service().output_hash());
        let takes_batches = caught(|| application.service().takes_batches()).unwrap_or_else(|_| {
            tracing::error!("`takes_batches` has panicked, so the service gets no batches");
            false
        });
        Self {
            takes_batches,
            is_machine: application.machine_status().is_some(),
            queue,
            application,
            commands,
            shared,
            mailbox,
            wake_network,
            apart: true,
            reply_max,
            publisher,
            snapshots,
            at_index: AtIndex::default(),
            output_hashes,
            gathering: Gathering::default(),
            flushing: Flushing::default(),
            run_cycles: RUN_CYCLES,
            machine_status: Arc::default(),
            gateway: Port::default(),
        }
    }

    /// The statistics that this half publishes.
    pub(crate) fn board(&self) -> Arc<Board> {
        self.publisher.board()
    }

    /// Where this half publishes the status of a state machine. `None` for an ordinary service.
    pub(crate) fn machine_status(&self) -> Option<Arc<SharedStatus>> {
        self.machine_status.store(self.application.machine_status()?);
        Some(Arc::clone(&self.machine_status))
    }

    /// Sets whether the network half runs on another thread. That thread may be asleep, so it is notified of the work
    /// done so far.
    pub(crate) fn set_apart(&mut self, apart: bool) {
        self.apart = apart;
        if let Some(waker) = self.wake_network.as_ref().filter(|_| apart) {
            waker.wake();
        }
    }

    /// Runs one iteration of the poll loop.
    pub(crate) fn turn(&mut self) -> Turn {
        self.turn_telling(|| {})
    }

    /// Like `turn`, but calls `works` before any step that may take long.
    #[inline]
    pub(crate) fn turn_telling(&mut self, works: impl Fn()) -> Turn {
        let begin = self.queue.now();
        let mut stop = false;
        // Between two commands of one entry, the state belongs to no index.
        let is_inside_entry =
            self.application.started() > self.application.applied() && !self.commands.is_empty();
        let (application, queue, snapshots) =
            (&mut self.application, &self.queue, &mut self.snapshots);
        let (reply_max, at_index, gateway) =
            (self.reply_max, &mut self.at_index, &mut self.gateway);
        let (mut wants, output_hashes) = (None, &self.output_hashes);
        let handle = |question| {
            works();
            match question {
                ApplicationQuestion::Stop => stop = true,
                ApplicationQuestion::AtIndex(wanted, to) => {
                    wants = at_index.told(wanted, application.started()).or(wants.take());
                    let _ = to.try_send(application.started());
                }
                ApplicationQuestion::Snapshot(operator, to) => {
                    snapshots.expect(operator);
                    let _ = to.try_send(());
                }
                ApplicationQuestion::Limits(limits, to) => {
                    application.set_limits(&limits);
                    let _ = to.try_send(());
                }
                ApplicationQuestion::OutputHash(index, to) => {
                    let _ = to.try_send(output_hashes.at(index));
                }
                ApplicationQuestion::Gateway(it) => gateway.answer(application, reply_max, it),
                question => answer(application, queue, reply_max, question),
            }
        };
        let asked = if is_inside_entry { 0 } else { self.mailbox.take(handle) };
        if let Some(to) = wants {
            self.give_state(&to);
        }
        if !self.commands.is_empty() {
            works();
        }
        let link_bytes = self.application.link_bytes();
        let link_limit = self.shared.link_limit();
        if link_limit != self.application.link_limit() {
            self.follow_link_limit(begin, link_limit);
        }
        let done = if self.application.waits_for_link() { 0 } else { self.execute(begin) };
        if done > 0 {
            self.shared.set_long_reply_bytes(self.application.long_reply_bytes());
        }
        if self.application.deadline().is_some_and(|deadline| deadline <= begin) {
            let heard_us = self.shared.heard_us();
            let queue = &mut self.queue;
            self.application.tick(begin, heard_us, &mut |to, head, payload| {
                queue.send(to, head, payload);
            });
        }
        let queue = &mut self.queue;
        self.application.end_turn(begin, &mut |to, head, payload| {
            queue.send(to, head, payload);
        });
        self.queue.flush();
        self.flushing.end_turn();
        self.gateway.wake();
        let has_used_link = self.application.link_bytes() != link_bytes;
        if has_used_link {
            self.shared.set_link_bytes(self.application.link_bytes());
        }
        let has_news = done > 0 || has_used_link;
        if let Some(waker) = self.wake_network.as_ref().filter(|_| has_news && self.apart) {
            waker.wake();
        }
        let (queue, application, busy) = (&self.queue, &self.application, has_news || asked > 0);
        self.publisher.turn(begin, busy, |tell| queue_totals(queue, tell), || numbers(application));
        Turn { now: begin, busy, requests: busy, stop }
    }

    #[cold]
    fn follow_link_limit(&mut self, now: Instant, limit: u64) {
        let (heard_us, queue) = (self.shared.heard_us(), &mut self.queue);
        self.application.set_link_limit(now, heard_us, limit, &mut |to, head, payload| {
            queue.send(to, head, payload);
        });
    }

    /// The application, for callers that run the turns themselves.
    pub(crate) fn application(&self) -> &Application<S> {
        &self.application
    }

    /// Lets no run end by the CPU's cycle counter, which does not follow a virtual clock.
    pub(crate) fn ignore_cycle_counter(&mut self) {
        self.run_cycles = u64::MAX;
    }

    /// The time of the next turn if no input arrives.
    pub(crate) fn deadline(&self) -> Instant {
        let own = self.application.deadline().unwrap_or(Instant::MAX);
        if self.application.waits_for_link() { own } else { own.min(self.gathering.deadline()) }
    }

    /// Sleeps until a wake-up or the timeout.
    pub(crate) fn wait(&mut self, for_at_most: Duration) {
        let longest = self.before_sleep();
        self.queue.wait(for_at_most.min(longest));
    }

    /// Publishes pending statistics before the thread sleeps on another queue.
    pub(crate) fn before_sleep(&mut self) -> Duration {
        self.publisher.before_sleep(|| numbers(&self.application))
    }

    /// Sends the current state for a comparison of nodes. Sends nothing if the receiver is gone or the service panics.
    #[cold]
    fn give_state(&mut self, to: &Sender<State>) {
        let begin = self.queue.now();
        if let Some(snapshot) = self.application.state(begin) {
            let end = self.queue.now();
            self.application.handled(end);
            let _ = to.try_send(State { snapshot, stall: end.saturating_sub(begin) });
        }
    }

    /// Offers the commands in the ring to the service as a batch. Returns the number of commands for this turn.
    fn begin_batch(&mut self, now: Instant) -> usize {
        let waiting = self.commands.slots().min(BURST);
        let Ok(chunk) = self.commands.read_chunk(waiting) else { return 0 };
        let (front, back) = chunk.as_slices();
        let may_wait = (1..BURST).contains(&waiting) && self.at_index.wanted().is_none();
        if self.gathering.goes_on(now, may_wait, front.iter().chain(back)) {
            return 0;
        }
        // A machine can change its state at a tick or a new version, so it must not have worked beyond one.
        let is_machine = self.is_machine;
        let commands = front.iter().chain(back);
        let commands = commands.take_while(|it| !(is_machine && matches!(it, Command::Tell(_))));
        self.shared.set_batch_len(waiting);
        let begun = self.application.announce_batch(commands, self.at_index.wanted());
        // A command that cannot be batched gets its own turn.
        begun.max(waiting.min(1))
    }

    /// Executes commands until the ring is empty or the turn's budget is used. Returns their number.
    fn execute(&mut self, begin: Instant) -> usize {
        let batch = self.takes_batches.then(|| self.begin_batch(begin));
        if self.commands.is_empty() {
            return 0;
        }
        self.flushing.begin_turn(begin);
        // An execution can be slow, and this time suppresses late replies (HC3c). Read it after each execution or run.
        let (mut now, mut done) = (begin, 0);
        let burst = if self.apart { BURST } else { INLINE_BURST };
        let (most, end) = batch.map_or((burst, begin + TURN_MAX), |all| (all, Instant::MAX)); // P4
        while done < most && now <= end {
            let Ok(command) = self.commands.peek() else { break };
            if let Some(to) = self.at_index.before(command) {
                self.give_state(&to);
            }
            if batch.is_none() && self.flushing.is_due() {
                self.queue.flush();
                now = self.queue.now();
                self.flushing.flushed(now);
            }
            let may_run = batch.is_none() && self.at_index.wanted().is_none();
            done += self.handle_next(now, if may_run { most - done } else { 1 });
            if self.is_machine
                && let Some(status) = self.application.poll_machine_status()
            {
                self.machine_status.store(status);
            }
            self.shared.report(self.application.take_completion());
            now = self.queue.now();
            self.application.handled(now);
            self.flushing.executed(now);
            self.publisher.beat(now);
            if batch.is_none() && self.application.waits_for_link() {
                break;
            }
        }
        done
    }

    /// Handles the first command in the ring, or a run of up to `most` quick executions. Returns their number.
    #[inline]
    fn handle_next(&mut self, now: Instant, most: usize) -> usize {
        let waiting = self.commands.slots().min(most);
        let Ok(chunk) = self.commands.read_chunk(waiting) else { return 0 };
        let commands = chunk.as_slices().0;
        let Some(mut current) = Execution::at_front(commands) else {
            self.handle_other(now);
            return 1;
        };
        // The commands were seen, so the log time that was published before them is visible too.
        let heard_us = self.shared.heard_us();
        let began = if current.later.is_empty() { None } else { cycles() };
        for executed in 1.. {
            if let Some(caller) = current.caller {
                self.application.handle_caller(caller);
            }
            let (queue, flushing) = (&mut self.queue, &mut self.flushing);
            self.application.handle_execute(
                now,
                heard_us,
                current.execute,
                &mut transmit(queue, flushing),
            );
            self.output_hashes.follow(&mut self.application);
            self.gateway.publish(&self.application);
            match Execution::at_front(current.later) {
                Some(next)
                    if !self.flushing.is_due()
                        && is_recent(began, self.run_cycles)
                        && self.application.runs_on_execute(next.execute) =>
                {
                    self.shared.set_place_in_run(executed);
                    current = next;
                }
                _ => break,
            }
        }
        self.shared.set_place_in_run(0);
        let count = commands.len() - current.later.len();
        chunk.commit(count);
        count
    }

    /// Handles the first command in the ring, which is not an execution.
    #[inline(never)]
    fn handle_other(&mut self, now: Instant) {
        let Ok(command) = self.commands.pop() else { return };
        let of_snapshots = match &command {
            Command::Snapshot(start) => Some(start.stream == OPERATORS),
            Command::Install(_) => Some(false),
            _ => None,
        };
        let installs = matches!(command, Command::Install(_));
        let heard_us = self.shared.heard_us();
        let (queue, flushing) = (&mut self.queue, &mut self.flushing);
        self.application.handle_command(now, heard_us, command, &mut transmit(queue, flushing));
        if installs {
            let hash = self.application.output_hash();
            self.output_hashes.restart(self.application.applied(), hash);
        }
        if let Some(for_operator) = of_snapshots {
            self.snapshots.fetch(&mut self.application, for_operator);
        }
        self.output_hashes.follow(&mut self.application);
        self.gateway.publish(&self.application);
    }
}

/// Queues the replies to commands.
#[inline]
fn transmit(
    queue: &mut impl Queue,
    flushing: &mut Flushing,
) -> impl FnMut(SocketAddr, &[u8], &[u8]) {
    |to, head, payload| {
        queue.send(to, head, payload);
        flushing.queued();
    }
}

/// Whether a run that began at this value of the cycle counter may go on without a look at the clock (P3).
#[inline]
fn is_recent(began: Option<u64>, limit: u64) -> bool {
    began.zip(cycles()).is_some_and(|(began, now)| now.wrapping_sub(began) < limit)
}

/// The published statistics, in board order.
fn numbers<S: Service + 'static>(
    application: &Application<S>,
) -> impl Iterator<Item = u64> + use<S> {
    application.totals().map(|(_, value)| value)
}

/// Answers a query. A requester that has gone away is ignored (L3).
fn answer<S: Service + 'static, Q: Queue>(
    application: &Application<S>,
    queue: &Q,
    reply_max: usize,
    question: ApplicationQuestion,
) {
    match question {
        ApplicationQuestion::Totals(to) => {
            let totals = application.totals().collect();
            let _ = to.try_send(HalfTotals::new(totals, queue));
        }
        ApplicationQuestion::State(query, to) => {
            let context = application.context();
            let reply =
                query.and_then(|query| ask(application.service(), &context, &query, reply_max));
            let snapshot = application.service().snapshot();
            let _ = to.try_send(StateView { applied: application.applied(), snapshot, reply });
        }
        ApplicationQuestion::Service(to) => {
            // If `replay_floor` panics, the caller keeps its last view.
            let view = || ServiceView::of(application.service(), application.applied().to_wire());
            let _ = caught(view).map(|view| to.try_send(view).is_ok());
        }
        ApplicationQuestion::CheckSettings(version, text, to) => {
            let machine = application.service().machine_info();
            let _ = to.try_send(machine.map_or(Ok(()), |it| it.check_settings(version, &text)));
        }
        ApplicationQuestion::AtIndex(..)
        | ApplicationQuestion::Gateway(..)
        | ApplicationQuestion::Limits(..)
        | ApplicationQuestion::OutputHash(..)
        | ApplicationQuestion::Snapshot(..)
        | ApplicationQuestion::Stop => {}
    }
}

/// The service's reply. `None` if the service rejects the query, panics, or exceeds the size limit.
fn ask<S: Service>(
    service: &S,
    context: &Context,
    query: &[u8],
    reply_max: usize,
) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, reply_max);
    let asked = catch_unwind(AssertUnwindSafe(|| service.query(context, query, &mut reply)));
    let answered = matches!(asked, Ok(Ok(_))) && !reply.overflowed();
    answered.then_some(bytes)
}
