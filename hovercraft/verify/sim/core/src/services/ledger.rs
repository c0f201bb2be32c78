//! The one sequence of calls that every instance of the service must get, and a reference instance that executes it.
//!
//! The reference never restarts and restores no snapshot, so it has whatever a snapshot loses.
//!
//! Invariants:
//! - L1. Every instance gets the ledger's calls in order, and gives the reference's replies.
//! - L2. An instance that has applied an index has the reference's state at that index.
//! - L3. A client's reply is that of its request at the index that it names, and these indexes respect real time.
//! - L4. A write is executed at most as often as clients have submitted it without a final refusal.
//!
//! L1 is checked at once. A node may be far behind the reference, so its reads and states are only sampled. A second
//! reference executes the ledger after the run, and is compared with them and with the clients' histories.

use core::time::Duration;
use std::collections::BTreeMap;

use evidence::history::{Operation, OperationKind, OperationOutcome};
use hovercraft::application::Application;
use hovercraft_streams::{Journaled, Streams};
use r2p2::service::{Service as _, state_hash};
use raft_core::ids::NodeId;

use super::{Call, Emitted, Histories, Input, Model, Recorder, Services, Simulation, Step};
use crate::checks::{Found, Violation, holds};
use crate::client::SimClient;
use crate::coverage::Coverage;
use crate::knobs::Knobs;
use crate::run::last_panic;

/// A node's state is sampled after this many calls, after a restore, and at the end.
const SAMPLE_EVERY: usize = 32;

const CAUSES: &str = "The service is not deterministic, a read changes its state, or its snapshot omits state. \
    `Harness` compares after every request, and names the first that differs";

/// A member, or `None` for the observer.
type Who = Option<NodeId>;

pub(super) struct Ledger {
    pub(super) knobs: Knobs,
    pub(super) fastest_clock: u64,
    pub(super) model: Box<dyn Model>,
    pub(super) streams: Histories,
    /// The calls that may change the state, each with the true time of its first execution.
    pub(super) calls: Vec<(Duration, Call)>,
    /// The longest delay of a timer that was due at or after the log time `.0`, in microseconds.
    pub(super) latest: (u64, u64),
    reference: Recorder,
    /// The number of calls that an earlier cluster has made.
    inherited: usize,
    /// By log index.
    samples: BTreeMap<u64, Vec<(Who, Sample)>>,
    coverage: Coverage,
}

enum Sample {
    Read(Duration, Call),
    State(u64),
}

fn differs(who: Who, text: &str) -> Violation {
    match who {
        Some(node) => Violation::new("state machine safety", format!("{node} {text}. {CAUSES}")),
        None => Violation::new("observer", format!("the observer {text}. {CAUSES}")),
    }
}

fn streams_of(service: &Recorder) -> Option<&Streams> {
    service.machine_info()?.streams()?.downcast_ref()
}

impl Ledger {
    pub(super) fn new(simulation: &Simulation, knobs: &Knobs, fastest_clock: u64) -> Self {
        let (reference, model) = (simulation.instance(u16::MAX), (simulation.model)());
        // This starts the journal.
        drop(streams_of(&reference).map(|streams| streams.mirror(0)));
        let (streams, calls, inherited, samples, mut coverage): (_, _, _, _, Coverage) =
            Default::default();
        coverage.declare(super::STATES);
        coverage.declare(model.states());
        let (knobs, latest) = (knobs.clone(), (u64::MAX, 0));
        Self {
            knobs,
            fastest_clock,
            model,
            streams,
            calls,
            latest,
            reference,
            inherited,
            samples,
            coverage,
        }
    }

    /// Takes over the calls up to the backup's index from the ledger of an earlier cluster.
    pub(super) fn inherit(&mut self, earlier: &[(Duration, Call)], backup: u64) {
        for (at, call) in earlier.iter().take_while(|(_, call)| call.context.index <= backup) {
            self.execute((*at, None), call).expect("the earlier run has passed");
        }
        self.inherited = self.calls.len();
    }

    /// Checks the calls that an instance has got since the last time (L1).
    pub(super) fn see(
        &mut self,
        now: Duration,
        who: Who,
        application: &Application<Recorder>,
    ) -> Found {
        holds("panic", !application.is_stopped(), || {
            // Outside a search, the panic was printed as usual.
            let cause = Some(last_panic()).filter(|text| !text.is_empty());
            let (index, cause) = (application.started().to_wire(), cause.as_deref());
            format!(
                "the service has stopped at index {index}: {}",
                cause.unwrap_or("see its panic")
            )
        })?;
        let (service, applied) = (application.service(), application.applied().to_wire());
        let (calls, before) = (service.calls.take(), service.position.get());
        // A ReadIndex read has the index of an entry that the state already includes.
        let first = calls.iter().find(|call| !matches!(call.input, Input::Read(_)));
        let next = first.map_or(applied + 1, |call| call.context.index);
        let mut position =
            before.unwrap_or_else(|| self.calls.partition_point(|(_, it)| it.context.index < next));
        for call in calls {
            if matches!(call.input, Input::Read(_)) {
                self.samples
                    .entry(call.context.index)
                    .or_default()
                    .push((who, Sample::Read(now, call)));
                continue;
            }
            if position == self.calls.len() {
                self.execute((now, None), &call)?;
            }
            let (_, known) = &self.calls[position];
            if *known != call {
                return Err(differs(
                    who,
                    &format!("has executed {call}, and the reference {known}"),
                ));
            }
            position += 1;
        }
        service.position.set(Some(position));
        if before.is_none_or(|before| before / SAMPLE_EVERY != position / SAMPLE_EVERY) {
            self.sample_state(who, application);
        }
        Ok(())
    }

    /// Notes an instance's state for L2, unless it is empty or inside an entry.
    pub(super) fn sample_state(&mut self, who: Who, application: &Application<Recorder>) {
        let applied = application.applied();
        if application.started() == applied && applied.to_wire() > 0 {
            let state = Sample::State(state_hash(application.service()));
            self.samples.entry(applied.to_wire()).or_default().push((who, state));
        }
    }

    /// Lets the reference make a call, and the model check it. Returns the call with the reference's reply.
    fn execute(
        &mut self,
        (executed_at, sent_at): (Duration, Option<Duration>),
        call: &Call,
    ) -> Result<Call, Violation> {
        let due_us = self.reference.machine_info().and_then(|it| it.status().next_timer_us);
        let call = self.reference.repeat(call);
        let emitted = self.follow_streams(call.context.index);
        self.model.check(&mut Step {
            call: &call,
            service: &*self.reference.service,
            streams: &self.streams,
            emitted: &emitted,
            executed_at,
            sent_at,
            fastest_clock: self.fastest_clock,
            coverage: &mut self.coverage,
        })?;
        if !matches!(call.input, Input::Read(_)) {
            if let Some(due_us) = due_us.filter(|&due_us| due_us >= self.latest.0) {
                self.latest.1 = self.latest.1.max(call.context.log_time_us.saturating_sub(due_us));
            }
            self.calls.push((executed_at, call.clone()));
        }
        Ok(call)
    }

    /// Adds the reference's last changes to the histories, and returns its new events.
    fn follow_streams(&mut self, index: u64) -> Vec<(u64, Emitted)> {
        let (histories, mut emitted) = (&mut self.streams, Vec::new());
        let Some(streams) = streams_of(&self.reference) else { return emitted };
        let is_whole = streams.take_changes(|stream, change| match change {
            Journaled::Opened => histories.open(stream),
            Journaled::Emitted { key, body } => {
                let opening = histories.get_mut(stream).expect("an event's stream is open");
                emitted.push((stream, opening.emit(index, key, body).clone()));
            }
            Journaled::Acknowledged(number) => {
                histories.get_mut(stream).into_iter().for_each(|it| it.drop_up_to(number, index));
            }
            _ => histories.close(stream, index),
        });
        assert!(
            is_whole,
            "entry {index} emits over 2 MiB of events. The simulator needs smaller ones"
        );
        for (&stream, &at) in &histories.open {
            histories.openings[at].drop_up_to(streams.dropped(stream), index);
        }
        emitted
    }

    /// Checks L2 to L4, and shows the model the reads too. Returns the states that the run has reached.
    pub(super) fn verify(
        &self,
        simulation: &Simulation,
        clients: &[SimClient<Services>],
    ) -> Result<Coverage, Violation> {
        let (earlier, calls) = self.calls.split_at(self.inherited);
        let mut answered = answers_in_order(clients)?;
        executes_once(calls, clients)?;
        let mut again = Self::new(simulation, &self.knobs, self.fastest_clock);
        let nothing = again.coverage.clone();
        again.inherit(earlier, u64::MAX);
        again.coverage = nothing;
        let mut repeat = |again: &mut Self, who, at, call: &Call| {
            let at_index = answered.get_mut(&call.context.index);
            let operation = at_index.and_then(|all| {
                Some(all.remove(all.iter().position(|operation| is_answer(call, operation))?))
            });
            let expected = again
                .execute((at, operation.map(|it| Duration::from_micros(it.invoked_us))), call)?;
            if expected != *call {
                return Err(differs(
                    who,
                    &format!("has executed {call}, and the reference {expected}"),
                ));
            }
            Ok(())
        };
        let (mut calls, first) = (calls.iter().peekable(), NodeId::new(1));
        for (&index, samples) in self.samples.iter().chain([(&u64::MAX, &Vec::new())]) {
            while let Some((at, call)) = calls.next_if(|(_, call)| call.context.index <= index) {
                repeat(&mut again, first, *at, call)?;
            }
            let mut state = None;
            for &(who, ref sample) in samples {
                match *sample {
                    Sample::Read(at, ref call) => repeat(&mut again, who, at, call)?,
                    Sample::State(hash)
                        if hash == *state.get_or_insert_with(|| state_hash(&again.reference)) =>
                    {
                        again.coverage.note("service_states_compared");
                    }
                    Sample::State(_) => {
                        return Err(differs(
                            who,
                            &format!("has another state than the reference at index {index}"),
                        ));
                    }
                }
            }
        }
        let left = answered.values().flatten().next();
        holds("history", left.is_none(), || format!("no node has given the reply of {left:?}"))?;
        Ok(again.coverage)
    }
}

/// L3.
fn is_answer(call: &Call, operation: &Operation) -> bool {
    let request = match operation.kind {
        OperationKind::Write => Input::Write(operation.request.clone()),
        OperationKind::Read => Input::Read(operation.request.clone()),
    };
    call.input == request
        && call.reply.as_ref().is_some_and(|(_, bytes)| *bytes == operation.reply)
        && call.caller.is_none_or(|(_, caller)| {
            operation.is_read_index() || caller.session() == Some(operation.session)
        })
}

/// The answered operations by log index, if no two have the same entry and the indexes respect real time (L3). The
/// ReadIndex reads at an index follow its entry, in any order.
fn answers_in_order(
    clients: &[SimClient<Services>],
) -> Result<BTreeMap<u64, Vec<&Operation>>, Violation> {
    let mut all: Vec<_> =
        clients.iter().flat_map(|it| &it.history).filter(|it| it.is_answered()).collect();
    all.sort_by_key(|it| (it.index, it.is_read_index(), it.invoked_us));
    let (mut answered, mut last_begin) = (BTreeMap::<_, Vec<_>>::new(), 0);
    for operation in all {
        let others = answered.entry(operation.index).or_default();
        holds("history", others.is_empty() || operation.is_read_index(), || {
            format!("{operation:?} has the index of {others:?}")
        })?;
        others.push(operation);
        holds("history", operation.completed_us >= Some(last_begin), || {
            format!(
                "{operation:?} follows a request in the log that was submitted later, at {last_begin} us"
            )
        })?;
        last_begin = last_begin.max(operation.invoked_us);
    }
    Ok(answered)
}

/// L4.
fn executes_once(calls: &[(Duration, Call)], clients: &[SimClient<Services>]) -> Found {
    let mut left = BTreeMap::<&[u8], u64>::new();
    for client in clients {
        let ended = client.history.iter().filter(|it| it.outcome != OperationOutcome::Refused);
        for request in ended.map(|it| &it.request[..]).chain(client.in_flight()) {
            *left.entry(request).or_default() += 1;
        }
    }
    for (_, call) in calls {
        if let Input::Write(request) = &call.input {
            let left = left.entry(request).or_default();
            holds("HC7", *left > 0, || {
                format!("{call} was executed more often than it was submitted")
            })?;
            *left -= 1;
        }
    }
    Ok(())
}
