//! The clients' sockets, with flow control in both directions (X2).
//!
//! Sockets are edge-triggered, and are read only when a batch has room. Unread input therefore stays in the kernel,
//! where it slows the client down.

use std::collections::{HashMap, VecDeque};
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use app_common::pacing::{Pace, Pacing};
use app_common::proxy::prepare_client;
pub(crate) use app_common::proxy::reset;
use foldhash::fast::FixedState;
use rustix::event::epoll::{self, EventData, EventFlags};
use server_host::WINDOW;
use server_service::host_reads::Stamp;
use server_service::wire::Record;

/// Closing a socket with unread input would discard the output that the kernel still holds. So a connection that the
/// server has closed waits this long for the client's end.
const LINGER: Duration = Duration::from_secs(5);

/// An empty output buffer keeps this capacity.
const BUFFER_KEPT: usize = 16 << 10;

/// How far the server has ended a connection.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum ServerSide {
    Open,
    Ended,
    Closed,
}

#[derive(Debug)]
struct Connection {
    socket: TcpStream,
    /// The server's port and the client's address, until they are in a batch.
    opening: Option<(u16, SocketAddr)>,
    /// Input bytes that are in batches, and those that the server has read.
    sent: u64,
    consumed: u64,
    /// Output bytes that the socket has taken, and those that the server knows of.
    written: u64,
    reported: u64,
    output: VecDeque<u8>,
    server: ServerSide,
    pace: Pace,
    may_read: bool,
    may_write: bool,
    /// The client has sent its last byte, so a short read does not mean that nothing follows.
    has_hung_up: bool,
    /// That end has been read.
    has_ended: bool,
    is_shut_down: bool,
    is_broken: bool,
    /// The server has aborted the connection. The client gets the remaining output, and then a reset.
    is_aborted: bool,
    /// Whether it is in [`Clients::readers`] and in [`Clients::writers`].
    is_reader: bool,
    is_writer: bool,
}

impl Connection {
    /// The input bytes that the server accepts now. After its close they are discarded.
    fn window(&self) -> usize {
        let used = if self.server == ServerSide::Closed {
            0
        } else {
            self.sent.saturating_sub(self.consumed)
        };
        usize::try_from(WINDOW.saturating_sub(used)).unwrap_or(usize::MAX)
    }

    fn can_read(&self) -> bool {
        self.may_read && !self.has_ended && self.window() > 0
    }

    fn owes_progress(&self) -> bool {
        self.server == ServerSide::Open && self.written - self.reported >= WINDOW / 4
    }

    fn is_done(&self) -> bool {
        self.is_broken || (self.server == ServerSide::Closed && self.is_shut_down && self.has_ended)
    }

    fn needs_turn(&self) -> bool {
        self.opening.is_some() || self.can_read() || self.owes_progress() || self.is_done()
    }

    /// Reports at most four records, with the data of one read into `buffer`.
    fn collect(&mut self, id: u64, buffer: &mut [u8], mut report: impl FnMut(Record<'_>)) {
        if let Some((port, peer)) = self.opening.take() {
            report(Record::Open(id, port, peer));
        }
        if self.owes_progress() {
            self.reported = self.written;
            report(Record::Progress(id, self.written));
        }
        if self.can_read() {
            let max = buffer.len().min(self.window());
            match self.socket.read(&mut buffer[..max]) {
                Ok(0) => {
                    self.has_ended = true;
                    report(Record::End(id));
                }
                Ok(len) => {
                    (self.sent, self.may_read) =
                        (self.sent + len as u64, len == max || self.has_hung_up);
                    report(Record::Data(id, &buffer[..len]));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.may_read = false,
                Err(error) => self.is_broken |= error.kind() != ErrorKind::Interrupted,
            }
        }
        if self.is_broken {
            report(Record::Closed(id));
        }
    }

    /// Writes as much as the socket takes, and then passes on the server's end.
    fn write(&mut self) -> io::Result<()> {
        while self.may_write && !self.output.is_empty() {
            let (front, back) = self.output.as_slices();
            let written = match back {
                [] => self.socket.write(front),
                _ => self.socket.write_vectored(&[IoSlice::new(front), IoSlice::new(back)]),
            };
            match written {
                Ok(len) => {
                    self.output.drain(..len);
                    self.written += len as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.may_write = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.output.is_empty() {
            self.output.shrink_to(BUFFER_KEPT);
            if self.is_aborted {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            if self.server > ServerSide::Open && !core::mem::replace(&mut self.is_shut_down, true) {
                self.socket.shutdown(Shutdown::Write)?;
            }
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Clients {
    connections: HashMap<u64, Connection, FixedState>,
    last_id: u64,
    /// The connections that have something for the next batch, or that are done. They take turns.
    readers: VecDeque<u64>,
    /// The connections that have records in the next batch.
    batched: Vec<u64>,
    /// The connections that may have something to write.
    writers: Vec<u64>,
    /// The connections that the server has closed, each with the end of its [`LINGER`].
    lingering: VecDeque<(Instant, u64)>,
    buffer: Vec<u8>,
    /// The host hash of the last output, and its stamp until a batch takes that to the nodes.
    released: Option<u64>,
    unreported: Option<Stamp>,
}

fn enqueue(readers: &mut VecDeque<u64>, id: u64, one: &mut Connection) {
    if one.needs_turn() && !core::mem::replace(&mut one.is_reader, true) {
        readers.push_back(id);
    }
}

impl Clients {
    pub(crate) fn len(&self) -> usize {
        self.connections.len()
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.readers.is_empty()
    }

    /// A socket that is already broken is dropped.
    pub(crate) fn add(&mut self, epoll: &OwnedFd, socket: TcpStream, port: u16) {
        let (id, flags) = (
            self.last_id + 1,
            EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET,
        );
        let registered = prepare_client(&socket)
            .and_then(|()| Ok(epoll::add(epoll, &socket, EventData::new_u64(id), flags)?))
            .and_then(|()| socket.peer_addr());
        let Ok(peer) = registered else { return };
        let connection = Connection {
            socket,
            opening: Some((port, peer)),
            sent: 0,
            consumed: 0,
            written: 0,
            reported: 0,
            output: VecDeque::new(),
            server: ServerSide::Open,
            pace: Pace::default(),
            may_read: false,
            may_write: true,
            has_hung_up: false,
            has_ended: false,
            is_shut_down: false,
            is_broken: false,
            is_aborted: false,
            is_reader: true,
            is_writer: false,
        };
        self.last_id = id;
        self.connections.insert(id, connection);
        self.readers.push_back(id);
    }

    /// Handles what epoll reports for a connection.
    pub(crate) fn notice(&mut self, id: u64, flags: EventFlags) {
        let Some(one) = self.connections.get_mut(&id) else { return };
        one.has_hung_up |= flags.intersects(EventFlags::RDHUP | EventFlags::HUP);
        one.may_read |= one.has_hung_up || flags.contains(EventFlags::IN);
        one.is_broken |= flags.contains(EventFlags::ERR);
        if flags.contains(EventFlags::OUT) && !core::mem::replace(&mut one.may_write, true) {
            one.is_writer = true;
            self.writers.push(id);
        }
        enqueue(&mut self.readers, id, one);
    }

    /// Handles what the server has done on a connection.
    pub(crate) fn deliver(&mut self, record: Record<'_>, now: Instant) {
        if let Some(stamp) = Stamp::in_record(&record)
            && self.released.replace(stamp.hash) != Some(stamp.hash)
        {
            self.unreported = Some(stamp);
        }
        let id = record.connection();
        let Some(one) = self.connections.get_mut(&id) else { return };
        match record {
            Record::Data(_, bytes) => one.output.extend(bytes),
            Record::Progress(_, offset) => one.consumed = offset,
            Record::End(_) => one.server = one.server.max(ServerSide::Ended),
            Record::Reset(_) => {
                (one.is_aborted, one.server) = (true, ServerSide::Closed);
                reset(&one.socket);
            }
            Record::Closed(_) => {
                one.server = ServerSide::Closed;
                self.lingering.push_back((now + LINGER, id));
            }
            _ => {}
        }
        if !core::mem::replace(&mut one.is_writer, true) {
            self.writers.push(id);
        }
    }

    /// Appends records to a batch, until their data exceeds `room`.
    pub(crate) fn collect(
        &mut self,
        batch: &mut Vec<u8>,
        room: usize,
        pacing: &mut Pacing,
        now: Instant,
    ) {
        let end = batch.len() + room;
        self.unreported.take_if(|_| room > 0).into_iter().for_each(|stamp| stamp.put(batch));
        self.buffer.resize(self.buffer.len().max(room), 0);
        // Discarded input fills no batch, so each connection gets one turn.
        for _ in 0..self.readers.len() {
            let Some(id) = self.readers.pop_front_if(|_| batch.len() < end) else { return };
            let Some(one) = self.connections.get_mut(&id) else { continue };
            let (is_known, left) = (one.server != ServerSide::Closed, end - batch.len());
            one.collect(id, &mut self.buffer[..left], |record| {
                if is_known {
                    record.put(batch);
                }
            });
            if end.checked_sub(batch.len()) != Some(left) {
                pacing.queued(&mut one.pace, now);
                self.batched.push(id);
            }
            one.is_reader = false;
            if one.is_done() {
                self.connections.remove(&id);
            } else {
                enqueue(&mut self.readers, id, one);
            }
        }
    }

    /// Notes that the records collected so far are on their way.
    pub(crate) fn seal(&mut self, pacing: &mut Pacing, now: Instant) {
        for id in self.batched.drain(..) {
            if let Some(one) = self.connections.get_mut(&id) {
                pacing.sent(&mut one.pace, now);
            }
        }
    }

    /// Writes the pending output, and closes the connections that have lingered long enough.
    pub(crate) fn write(&mut self, pacing: &mut Pacing, now: Instant) {
        for id in self.writers.drain(..) {
            let Some(one) = self.connections.get_mut(&id) else { continue };
            one.is_writer = false;
            let before = one.written;
            one.is_broken |= one.write().is_err();
            if one.written > before {
                // Writing to many sockets takes longer than a round trip, so `now` is too early.
                pacing.answered(&mut one.pace, Instant::now());
            }
            enqueue(&mut self.readers, id, one);
        }
        while let Some((_, id)) = self.lingering.pop_front_if(|(end, _)| *end <= now) {
            match self.connections.get(&id) {
                Some(one) if !one.output.is_empty() => self.lingering.push_back((now + LINGER, id)),
                _ => drop(self.connections.remove(&id)),
            }
        }
    }

    /// X3.
    pub(crate) fn reset_all(self) {
        let is_complete = |one: &Connection| one.server == ServerSide::Closed && one.is_shut_down;
        self.connections
            .values()
            .filter(|one| !is_complete(one))
            .for_each(|one| reset(&one.socket));
    }
}
