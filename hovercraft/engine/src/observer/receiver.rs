//! The receiver thread: it performs the steps of the observer's feed, checks what arrives, and passes it to the executor.

use core::net::SocketAddr;
use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::thread;

use crossbeam_channel::{self as channel, Sender};
use hovercraft::snapshot::{self, Built, Front, SnapshotError};
use hovercraft_health::observer::Step;
use r2p2::service::{Service, Snapshot};
use tracing::{info, warn};

use super::Observer;
use super::connection::{Connection, describe, is_timeout};
use super::sources::probe;
use crate::service::Make;
use crate::shipping::frames::{Frame, Record, invalid};

/// The limit on the bytes of entries that arrive while a snapshot is received or stored.
const HELD_BYTES_MAX: usize = 1 << 30;

/// The limit on the bytes of entries that wait for the executor.
const QUEUED_BYTES_MAX: usize = 32 << 20;

const STOPPED: &str = "the observer has stopped";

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
    /// The index of the last snapshot that was passed on.
    snapshot: u64,
}

impl<S: Service + Send + 'static> Receiver<S> {
    pub(super) fn new(observer: Arc<Observer>, make: Make<S>) -> (Self, channel::Receiver<Input>) {
        let (inputs, outputs) = channel::unbounded();
        let returned = channel::unbounded();
        (Self { observer, make, inputs, queued: 0, returned, snapshot: 0 }, outputs)
    }

    /// Continues after the observer's applied index.
    pub(super) fn run(mut self) {
        let mut state = self.observer.state();
        let (applied, needs_snapshot) = (state.applied, state.has_replayed_change);
        let mut step = state.feed.start(applied, needs_snapshot);
        drop(state);
        while !self.observer.is_stopped() {
            step = self.perform(step);
        }
        // The executor keeps answering queries only while its input is open.
        loop {
            thread::park();
        }
    }

    fn perform(&mut self, step: Step) -> Step {
        match step {
            Step::Probe { timeout } => {
                let survey = probe(&self.observer, timeout);
                self.observer.state().feed.on_survey(&survey)
            }
            Step::Retry { problem, after, timeout } => {
                if self.observer.state().problem.replace(problem.clone()).as_ref() != Some(&problem)
                {
                    warn!("{problem}");
                }
                thread::sleep(after);
                Step::Probe { timeout }
            }
            Step::Follow { source, from, timeout } => {
                let reason = self.follow(source, from, timeout);
                let next = self.observer.state().feed.on_end(self.observer.now(), &reason);
                if matches!(next, Step::Probe { .. }) {
                    info!(%source, reason, "the stream has ended");
                }
                next
            }
            other => unreachable!("{other:?} is not implemented"),
        }
    }

    /// Follows one source. Returns why that has ended.
    fn follow(&mut self, source: SocketAddr, from: u64, timeout: Duration) -> String {
        let opened = Connection::open(&self.observer, source, &format!("&from={from}"), timeout);
        let mut connection = match opened {
            Ok(connection) => connection,
            Err(why) => return why,
        };
        info!(%source, from, "following");
        let mut state = self.observer.state();
        state.problem = None;
        if let Err(departure) = state.feed.on_connected(self.observer.now(), connection.position) {
            return departure.to_string();
        }
        drop(state);
        loop {
            if let Err(error) = self.receive(&mut connection, timeout) {
                return describe(&error);
            }
        }
    }

    /// Handles one frame, or a whole snapshot.
    fn receive(&mut self, connection: &mut Connection, timeout: Duration) -> io::Result<()> {
        match connection.frames.read()? {
            Frame::Position(_) if self.observer.is_stopped() => Err(io::Error::other(STOPPED)),
            Frame::Position(position) => {
                self.observer.state().feed.on_position(position).map_err(io::Error::other)
            }
            Frame::Entries(_) if !self.observer.state().feed.takes_entries() => Ok(()),
            Frame::Entries(records) => self.pass_entries(records.to_vec()),
            Frame::Snapshot([]) => {
                connection.set_timeout(self.observer.state().feed.snapshot_timeout() + timeout)?;
                self.receive_snapshot(connection).inspect_err(|error| {
                    if is_timeout(error) {
                        self.observer.state().feed.on_snapshot_timeout();
                    }
                })?;
                connection.set_timeout(timeout)
            }
            Frame::Error(text) => Err(io::Error::other(text)),
            Frame::Snapshot(_) | Frame::SnapshotEnd => Err(invalid("a frame is out of place")),
        }
    }

    /// Waits while too much is queued. TCP then slows the source down.
    fn pass_entries(&mut self, records: Vec<u8>) -> io::Result<()> {
        let received = self.observer.state().feed.received();
        let end = Record::end_of(&records, received + 1).filter(|_| received > 0);
        let end = end.ok_or_else(|| invalid("the entries do not continue the log"))?; // V1
        self.queued -= self.returned.1.try_iter().sum::<usize>();
        // Waiting for the disk could overrun the source's backlog, which would need another snapshot.
        let is_storing = self.observer.state().applied < self.snapshot;
        while self.queued > if is_storing { HELD_BYTES_MAX } else { QUEUED_BYTES_MAX } {
            self.queued -= self.returned.1.recv().map_err(io::Error::other)?;
        }
        self.queued += records.len();
        let credit = Credit(records.len(), self.returned.0.clone());
        self.observer.state().feed.on_entries(end - 1);
        self.pass(Input::Entries(records, credit))
    }

    fn pass(&self, input: Input) -> io::Result<()> {
        self.inputs.send(input).map_err(|_| io::Error::other(STOPPED))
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
        let received = observer.state().feed.received();
        if is_longer || head.cluster_id != cluster_id || index <= received {
            return Err(invalid("the snapshot does not continue this observer's state")); // V1, V2
        }
        info!(index, "received a snapshot");
        observer.state().snapshots_received += 1;
        observer.state().bound_to = Some(cluster_id);
        observer.state().feed.on_snapshot(index);
        self.snapshot = index;
        self.pass(Input::Snapshot(Box::new(built)))?;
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
