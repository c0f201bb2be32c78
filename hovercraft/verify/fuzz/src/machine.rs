//! A state machine whose requests are scripts of calls to its environment, and the snapshots of its runtime (HC23).

use core::net::SocketAddr;
use core::ops::RangeInclusive;
use core::time::Duration;

use hovercraft_machine::harness::Harness;
use hovercraft_machine::{Caller, CloseReason, Env, Machine, Runtime, StreamError, StreamOptions};
use r2p2::service::events::Event;
use r2p2::service::{
    Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes, SnapshotReader,
};

use crate::draw::Draw;

/// Timers and streams have IDs below this.
const IDS: u8 = 3;

/// The operations of a script.
const SET: u8 = 0;
const CANCEL: u8 = 2;
const OPEN: u8 = 3;
const CLOSE: u8 = 5;
const ACKNOWLEDGE: u8 = 6;
const LIMIT: u8 = 7;
const CALLBACK: u8 = 8;
const PANIC: u8 = 9;
const EMIT: u8 = 10;

/// What the machine expects of its environment.
#[derive(Clone, Copy, Default)]
struct State {
    /// The next number of each stream, or 0 if it is closed.
    numbers: [u64; IDS as usize],
    /// One more than the time of each timer, or 0.
    timers: [u64; IDS as usize],
    /// The script of all callbacks.
    callback: [u8; 8],
}

/// With `CHECKS`, it fails if the environment differs from its own state.
#[derive(Default)]
struct Scripted<const CHECKS: bool> {
    state: State,
    /// The state to return to, after a panic that the script asked for.
    undo: Option<State>,
}

impl<const CHECKS: bool> Scripted<CHECKS> {
    /// Each pair of bytes is an operation with its ID, and an argument.
    fn run(&mut self, env: &mut Env, script: &[u8]) {
        let (before, state) = (self.state, &mut self.state);
        for &[code, argument] in script.as_chunks().0 {
            let (at, id) = (usize::from(code / 16 % IDS), u64::from(code / 16 % IDS));
            let (number, timer, value) =
                (&mut state.numbers[at], &mut state.timers[at], u64::from(argument));
            let is_expected =
                env.is_stream_open(id) == (*number > 0) && env.timer(id) == timer.checked_sub(1);
            assert!(!CHECKS || is_expected, "the environment has lost or kept a change");
            match code % 16 {
                SET..CANCEL if env.set_timer(id, env.log_time_us() + value % 16).is_ok() => {
                    *timer = env.log_time_us() + value % 16 + 1;
                }
                CANCEL if env.cancel_timer(id) => *timer = 0,
                OPEN..CLOSE => {
                    let options = [StreamOptions::newest, StreamOptions::until_acknowledged];
                    if env.open_stream(id, options[usize::from(argument % 2)](4 * value)).is_ok() {
                        *number = 1;
                    }
                }
                CLOSE if env.close_stream(id) => *number = 0,
                ACKNOWLEDGE => env.acknowledge(id, number.saturating_sub(value % 4)),
                LIMIT => {
                    env.set_timers_max(u32::from(argument % 8));
                    env.set_stream_bytes_max(64 * value);
                }
                CALLBACK => state.callback = script.last_chunk().copied().unwrap_or_default(),
                PANIC if argument < 128 => {
                    self.undo = Some(before);
                    // Unlike `panic!`, this does not call the hook with which libFuzzer aborts.
                    std::panic::resume_unwind(Box::new(()));
                }
                EMIT.. => {
                    let (body, room) =
                        (&[code; 128][..usize::from(argument / 2)], env.stream_room(id));
                    let result = env.emit(id, &[argument], body);
                    assert_eq!(
                        result.is_ok(),
                        body.len() < room,
                        "{result:?} with room for {room} bytes"
                    );
                    if CHECKS && result != Err(StreamError::NotOpen) {
                        assert_eq!(
                            result.unwrap_or(*number),
                            *number,
                            "events have consecutive numbers"
                        );
                        *number += u64::from(result.is_ok());
                    }
                }
                _ => {}
            }
        }
    }

    fn call_back(&mut self, env: &mut Env) {
        let script = self.state.callback;
        self.run(env, &script);
    }
}

impl<const CHECKS: bool> Machine for Scripted<CHECKS> {
    type Settings = ();
    const VERSIONS: RangeInclusive<u16> = 1..=2;

    fn execute(&mut self, env: &mut Env, request: &[u8], _: &mut Reply<'_>) -> Outcome {
        let is_overdue = |&timer: &u64| (1..env.log_time_us()).contains(&timer);
        assert!(!CHECKS || !self.state.timers.iter().any(is_overdue), "timers fire before writes");
        self.run(env, request);
        Outcome::Done
    }

    fn on_timer(&mut self, env: &mut Env, id: u64) {
        let timer = usize::try_from(id).ok().and_then(|at| self.state.timers.get_mut(at));
        let due_us = timer.and_then(|timer| core::mem::take(timer).checked_sub(1));
        assert!(!CHECKS || due_us.is_some_and(|it| it <= env.log_time_us()), "timer {id} is due");
        self.call_back(env);
    }

    fn on_session_open(&mut self, env: &mut Env, _: Caller) {
        self.call_back(env);
    }

    fn on_session_close(&mut self, env: &mut Env, _: Caller, _: CloseReason) {
        self.call_back(env);
    }

    fn on_configure(&mut self, env: &mut Env, _: u16) {
        self.call_back(env);
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        let State { numbers, timers, callback } = self.state;
        let bytes = numbers.into_iter().chain(timers).flat_map(u64::to_be_bytes).chain(callback);
        Box::new(SnapshotBytes::new(bytes.collect()))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::new(snapshot);
        for number in self.state.numbers.iter_mut().chain(&mut self.state.timers) {
            *number = u64::from_be_bytes(reader.array()?);
        }
        self.state.callback = reader.array()?;
        reader.end()
    }

    fn undo_panicked(&mut self) -> bool {
        self.undo.take().map(|before| self.state = before).is_some()
    }
}

/// The body of fuzz target `machine`: any scripts, sessions, upgrades and time. True if a stream has events at the end.
///
/// # Panics
///
/// If replicas differ, a snapshot omits state, or the environment breaks a promise.
#[must_use]
pub fn machine(bytes: &[u8]) -> bool {
    let mut draw = Draw::new(bytes);
    let mut harness = Harness::new(Runtime::<Scripted<true>>::default, draw.u8().into())
        .allow_callback_panics()
        .quiet();
    let mut sessions = Vec::new();
    let mut result = harness.configure(1, "");
    while result.is_ok() && !draw.is_empty() {
        let at = draw.below(sessions.len().max(1));
        result = match if sessions.is_empty() { 0 } else { draw.below(16) } {
            0 => harness.open_session().map(|session| sessions.push(session)),
            1 => harness.close_session(sessions.swap_remove(at)),
            2 => harness.expire_session(sessions.swap_remove(at)),
            3 => harness.configure(draw.pick(&[1, 2]), ""),
            4 => harness.read(sessions[at], &[]).map(drop),
            5 | 6 => harness.advance(Duration::from_micros(u64::from(draw.u8() % 8))),
            _ => harness.write(sessions[at], draw.bytes(32)).map(drop),
        };
    }
    assert_eq!(result, Ok(()));
    (0..IDS).any(|id| !harness.events(id.into()).is_empty())
}

type Unchecked = Runtime<Scripted<false>>;

pub(crate) fn bytes_of(runtime: &impl Service) -> Vec<u8> {
    let (mut snapshot, mut bytes, mut buffer) = (runtime.snapshot(), Vec::new(), [0; 256]);
    while let len @ 1.. = snapshot.read(&mut buffer) {
        bytes.extend_from_slice(&buffer[..len]);
    }
    bytes
}

fn restored(bytes: &[u8]) -> Option<Unchecked> {
    let mut runtime = Unchecked::default();
    runtime.restore(&mut SnapshotBytes::new(bytes.to_vec())).ok().map(|()| runtime)
}

/// Applies an entry of each kind, for this cluster. Its write changes every timer and stream.
fn drive(runtime: &mut Unchecked, cluster: u64) {
    let caller = Caller::new(cluster, SocketAddr::from(([10, 0, 0, 1], 9)).into());
    let script = |id: u8| {
        [
            (OPEN, 30 + id),
            (EMIT, 40),
            (EMIT, 90),
            (ACKNOWLEDGE, 3),
            (EMIT, 70),
            (EMIT, 2),
            (SET, 15),
        ]
        .map(|(code, argument)| [code + 16 * id, argument])
    };
    let script: Vec<u8> = (0..IDS).flat_map(script).flatten().collect();
    let events = [
        Event::Configure { version: 2, settings: None },
        Event::Expired { session: 1 },
        Event::Tick { cluster },
        Event::Closed { session: 7 },
        Event::Opened { cluster, caller },
        Event::Caller { cluster, caller },
    ];
    let mut context = Context::default();
    for (index, event) in (10 * cluster..).zip(events) {
        context = Context { index, log_time_us: 2 * index };
        runtime.handle_event(&context, event);
    }
    runtime.execute(&context, &script, &mut Reply::new(&mut Vec::new(), 0));
}

/// The body of fuzz target `runtime`: a snapshot with timers, sessions and streams. True if it was restored.
///
/// # Panics
///
/// If its own snapshot restores another state, or a later entry fails.
#[must_use]
pub fn runtime(bytes: &[u8]) -> bool {
    let Some(mut runtime) = restored(bytes) else { return false };
    let again = bytes_of(&runtime);
    assert_eq!(restored(&again).as_ref().map(bytes_of), Some(again));
    drive(&mut runtime, 3);
    true
}

/// Snapshots of an empty machine, a used one, and one that has moved to another cluster.
#[must_use]
pub fn snapshots() -> Vec<Vec<u8>> {
    let mut runtime = Unchecked::default();
    let mut all = vec![bytes_of(&runtime)];
    for cluster in [1, 2] {
        drive(&mut runtime, cluster);
        all.push(bytes_of(&runtime));
    }
    all
}
