//! The receiver thread: it follows one source at a time, checks what arrives, and passes it to the executor.

use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use crossbeam::channel::{self, Sender};
use hovercraft::snapshot::{self, Built, Front, SnapshotError};
use r2p2::service::{Service, Snapshot};
use tracing::{info, warn};

use super::Observer;
use super::connection::{Connection, describe, is_timeout};
use super::sources::{Candidate, NOT_CURRENT, Prober, is_useful};
use crate::service::Make;
use crate::shipping::HEARTBEAT;
use crate::shipping::frames::{Frame, Position, Record, invalid};

/// The first read timeout during a snapshot. It doubles each time that it expires, up to the maximum, because a source
/// may send nothing until its dump is complete.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15);
const SNAPSHOT_TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// The limit on the bytes of entries that arrive while a snapshot is received or stored.
const HELD_BYTES_MAX: usize = 1 << 30;

/// The limit on the bytes of entries that wait for the executor.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// The longest pause between rounds in which sources answer but their streams fail. Each attempt may cost a snapshot.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// What the executor applies, in log order.
pub(super) enum Input {
    /// Consecutive records.
    Entries(Vec<u8>, Credit),
    Snapshot(Box<Built>),
}

/// Returns its bytes to the receiver when it is dropped.
pub(super) struct Credit(usize, Sender<usize>);

impl Drop for Credit {
    fn drop(&mut self) {
        let _ = self.1.send(self.0);
    }
}

pub(super) struct Receiver<S> {
    observer: Arc<Observer>,
    make: Make<S>,
    inputs: Sender<Input>,
    /// The bytes of entries that the executor has not returned.
    queued: usize,
    returned: (Sender<usize>, channel::Receiver<usize>),
    /// The last entry that was passed on, or 0 without a state.
    received: u64,
    /// The index of the last snapshot that was passed on.
    snapshot: u64,
    snapshot_timeout: Duration,
    /// Whether the state must be replaced before it takes another entry. See `State::has_replayed_change`.
    needs_snapshot: bool,
}

impl<S: Service + Send + 'static> Receiver<S> {
    /// Continues after the observer's applied index.
    pub(super) fn new(observer: Arc<Observer>, make: Make<S>) -> (Self, channel::Receiver<Input>) {
        let (inputs, outputs) = channel::unbounded();
        let received = observer.state().applied;
        observer.state().received = received;
        let needs_snapshot = observer.state().has_replayed_change;
        (
            Self {
                observer,
                make,
                inputs,
                queued: 0,
                returned: channel::unbounded(),
                received,
                snapshot: 0,
                snapshot_timeout: SNAPSHOT_TIMEOUT,
                needs_snapshot,
            },
            outputs,
        )
    }

    pub(super) fn run(mut self) {
        let (mut prober, mut pause) = (Prober::new(), HEARTBEAT);
        while !self.observer.is_stopped() {
            let (candidates, mut reasons) = prober.probe(&self.observer);
            let has_followed = candidates.iter().any(|candidate| {
                let (before, began) = (self.received, Instant::now());
                let reason = self.follow(candidate);
                reasons.push(format!("{}: {reason}", candidate.address));
                let was_connected = self.observer.state().source.take().is_some();
                let has_lasted = was_connected && began.elapsed() > candidate.timeout;
                let has_followed = self.received > before || has_lasted;
                if has_followed {
                    info!(source = %candidate.address, reason, "the stream has ended");
                }
                has_followed || self.observer.is_stopped()
            });
            let has_failed = !has_followed && !candidates.is_empty();
            pause = if has_failed { PAUSE_MAX.min(2 * pause) } else { HEARTBEAT };
            if !has_followed {
                let problem = format!("no source is available. {}", reasons.join("; "));
                if self.observer.state().problem.replace(problem.clone()).as_ref() != Some(&problem)
                {
                    warn!("{problem}");
                }
                thread::sleep(pause);
            }
        }
        // The executor keeps answering queries only while its input is open.
        loop {
            thread::park();
        }
    }

    /// Follows one source. Returns why that has ended.
    fn follow(&mut self, candidate: &Candidate) -> String {
        let Candidate { address, timeout, .. } = *candidate;
        let from = if self.wants_snapshot() { 0 } else { self.received + 1 };
        let opened = Connection::open(&self.observer, address, &format!("&from={from}"), timeout);
        let mut connection = match opened {
            Ok(connection) => connection,
            Err(why) => return why,
        };
        info!(source = %address, from, "following");
        let mut state = self.observer.state();
        (state.source, state.problem) = (Some((address, connection.position)), None);
        (state.catch_up_to, state.ready_follower) = (connection.position.applied, None);
        state.source_applied = state.source_applied.max(connection.position.applied);
        state.connections += 1;
        drop(state);
        while from == 0 || !self.wants_snapshot() {
            if let Err(error) = self.receive(&mut connection, timeout) {
                return describe(&error);
            }
        }
        drop(connection);
        self.follow(candidate)
    }

    /// Only a snapshot that is ahead of the state can replace it.
    fn wants_snapshot(&self) -> bool {
        self.received == 0
            || (self.needs_snapshot && self.observer.state().source_applied > self.received)
    }

    /// Handles one frame, or a whole snapshot.
    fn receive(&mut self, connection: &mut Connection, timeout: Duration) -> io::Result<()> {
        match connection.frames.read()? {
            Frame::Position(position) => self.note(position),
            // The next position leads to a snapshot.
            Frame::Entries(_) if self.needs_snapshot => Ok(()),
            Frame::Entries(records) => self.pass_entries(records.to_vec()),
            Frame::Snapshot([]) => {
                connection.set_timeout(self.snapshot_timeout + timeout)?;
                self.receive_snapshot(connection).inspect_err(|error| {
                    if is_timeout(error) {
                        self.snapshot_timeout = SNAPSHOT_TIMEOUT_MAX.min(2 * self.snapshot_timeout);
                    }
                })?;
                connection.set_timeout(timeout)
            }
            Frame::Error(text) => Err(io::Error::other(text)),
            Frame::Snapshot(_) | Frame::SnapshotEnd => Err(invalid("a frame is out of place")),
        }
    }

    /// Records the source's position. Returns an error if the observer should leave the source.
    fn note(&self, position: Position) -> io::Result<()> {
        let mut state = self.observer.state();
        state.source = state.source.map(|(address, _)| (address, position));
        state.source_applied = state.source_applied.max(position.applied);
        if state.stopped.is_some() {
            Err(io::Error::other("the observer has stopped"))
        } else if !is_useful(&position, self.received) {
            Err(io::Error::other(NOT_CURRENT))
        } else if position.leads && state.ready_follower.is_some() {
            Err(io::Error::other("it is the leader, and a follower can take over"))
        } else {
            Ok(())
        }
    }

    /// Waits while too much is queued. TCP then slows the source down.
    fn pass_entries(&mut self, records: Vec<u8>) -> io::Result<()> {
        let end = Record::end_of(&records, self.received + 1).filter(|_| self.received > 0);
        let end = end.ok_or_else(|| invalid("the entries do not continue the log"))?; // V1
        self.queued -= self.returned.1.try_iter().sum::<usize>();
        // Waiting for the disk could overrun the source's backlog, which would need another snapshot.
        let is_storing = self.observer.state().applied < self.snapshot;
        while self.queued > if is_storing { HELD_BYTES_MAX } else { QUEUED_BYTES_MAX } {
            self.queued -= self.returned.1.recv().map_err(io::Error::other)?;
        }
        self.queued += records.len();
        let credit = Credit(records.len(), self.returned.0.clone());
        self.pass(Input::Entries(records, credit), end - 1)
    }

    fn pass(&mut self, input: Input, last: u64) -> io::Result<()> {
        self.received = last;
        self.observer.state().received = last;
        self.inputs.send(input).map_err(|_| io::Error::other("the observer has stopped"))
    }

    fn receive_snapshot(&mut self, connection: &mut Connection) -> io::Result<()> {
        let (observer, cluster_id) = (Arc::clone(&self.observer), connection.position.cluster_id);
        let stop = |why: String| {
            observer.stop(why.clone());
            io::Error::other(why)
        };
        let mut incoming = Incoming::new(connection);
        let built = build(&observer, (self.make)(), &mut incoming);
        // Reads the end frame.
        let is_longer = built.is_ok() && incoming.read(&mut [0]) > 0;
        let Incoming { held, error, .. } = incoming;
        error.map_or(Ok(()), Err)?;
        let built = built.map_err(|error| {
            stop(format!(
                "it cannot use the snapshot of its source: {error}. Run the same program as the members do"
            ))
        })?;
        let head = &built.network.head;
        let index = head.point.index.to_wire();
        if is_longer || head.cluster_id != cluster_id || index <= self.received {
            return Err(invalid("the snapshot does not continue this observer's state")); // V1, V2
        }
        info!(index, "received a snapshot");
        observer.state().snapshots_received += 1;
        observer.state().bound_to = Some(cluster_id);
        (self.snapshot, self.needs_snapshot) = (index, false);
        self.pass(Input::Snapshot(Box::new(built)), index)?;
        held.into_iter().try_for_each(|records| self.pass_entries(records))
    }
}

/// Builds the state of a snapshot under the limits that it names. They may be above those of the observer's file.
pub(super) fn build<S: Service + Send + 'static>(
    observer: &Observer,
    service: S,
    bytes: &mut dyn Snapshot,
) -> Result<Built, SnapshotError> {
    let mut bytes = Rewinding { bytes, front: Vec::new(), replayed: None };
    let limits = match snapshot::front(&mut bytes) {
        Front::Snapshot(head) => head.point.configuration.data.limits,
        _ => observer.plan.group.limits,
    };
    bytes.replayed = Some(0);
    snapshot::build(service, &mut bytes, &limits, observer.plan.replica.seed)
}

/// Records the first bytes of a snapshot, and then returns them a second time.
struct Rewinding<'a> {
    bytes: &'a mut dyn Snapshot,
    front: Vec<u8>,
    /// `None` while it records.
    replayed: Option<usize>,
}

impl Snapshot for Rewinding<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        match &mut self.replayed {
            Some(at) if *at < self.front.len() => copy_from(&self.front, at, buffer),
            Some(_) => self.bytes.read(buffer),
            None => {
                let len = self.bytes.read(buffer);
                self.front.extend_from_slice(&buffer[..len]);
                len
            }
        }
    }
}

/// Copies as many bytes from `at` on as fit, and advances `at`.
fn copy_from(bytes: &[u8], at: &mut usize, buffer: &mut [u8]) -> usize {
    let len = buffer.len().min(bytes.len() - *at);
    buffer[..len].copy_from_slice(&bytes[*at..*at + len]);
    *at += len;
    len
}

/// The bytes of a snapshot in a stream. It holds the entries that arrive meanwhile.
struct Incoming<'a> {
    connection: &'a mut Connection,
    block: Vec<u8>,
    at: usize,
    has_ended: bool,
    held: Vec<Vec<u8>>,
    /// The bytes of all entries that have arrived, including those beyond the limit.
    entry_bytes: usize,
    error: Option<io::Error>,
}

impl<'a> Incoming<'a> {
    fn new(connection: &'a mut Connection) -> Self {
        Self {
            connection,
            block: Vec::new(),
            at: 0,
            has_ended: false,
            held: Vec::new(),
            entry_bytes: 0,
            error: None,
        }
    }

    fn next_frame(&mut self) -> io::Result<()> {
        match self.connection.frames.read()? {
            Frame::Snapshot(bytes) => {
                bytes.clone_into(&mut self.block);
                self.at = 0;
            }
            Frame::SnapshotEnd => self.has_ended = true,
            Frame::Entries(records) => {
                self.entry_bytes += records.len();
                // Beyond the limit, the next entries do not continue the log, and the observer connects again.
                if self.entry_bytes <= HELD_BYTES_MAX {
                    self.held.push(records.to_vec());
                }
            }
            Frame::Position(_) => {}
            Frame::Error(text) => return Err(io::Error::other(text)),
        }
        Ok(())
    }
}

impl Snapshot for Incoming<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        while self.at == self.block.len() && !self.has_ended && self.error.is_none() {
            self.error = self.next_frame().err();
        }
        copy_from(&self.block, &mut self.at, buffer)
    }
}
