//! The gateway thread's event loop. It applies journals to its mirror, and feeds all listeners from that.

use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use crossbeam_channel::{self as channel, Receiver, TryRecvError};
use hovercraft_streams::wire::End;
use hovercraft_streams::{JOURNAL_MAX, Mirror};
use hovercraft_tls::Stream;
use rtrb::{Consumer, RingBuffer};
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::connection::{Connection, State};
use super::port::{Bell, Question, Read, ReadResult, Wanted};
use super::{Host, HostStatus, Statistics};
use crate::http::{self, Answer, Status};

/// The most connections of one node.
const CONNECTIONS_MAX: u64 = 16_384;

/// The file descriptors that are left for the rest of the node.
const DESCRIPTORS_RESERVED: u64 = 512;

/// The interval of heartbeats, timeouts and the host's status.
const CHECK_EVERY: Duration = Duration::from_millis(25);

/// The age from which the host's status is too old for a request.
const STATUS_EVERY: Duration = Duration::from_millis(1);

/// Reads wait while their clients have not taken this many bytes of replies.
const REPLY_BYTES_MAX: usize = 256 << 20;

/// How long the mirror is kept after the last listener has gone.
const LINGER: Duration = Duration::from_secs(5);

/// After this many entries without an event for any listener, the node stops asking for prompt commit notifications
/// (HC24e). They cost a message and a wake-up per entry.
const SILENT_ENTRIES: u64 = 256;

/// The bytes of journals that are applied before the listeners are fed.
const JOURNALS_AT_ONCE: usize = 64 << 10;

/// The most reads that the executing thread answers at once.
const READS_AT_ONCE: usize = 16;

/// The token of the bell. Connections count from 1.
const BELL: u64 = 0;

enum Following {
    No,
    Asked(Consumer<u8>, Receiver<Option<Mirror>>),
    Yes(Consumer<u8>, Mirror),
}

pub(super) struct Hub {
    host: Arc<dyn Host>,
    statistics: Arc<Statistics>,
    bell: Arc<Bell>,
    epoll: OwnedFd,
    connections: BTreeMap<u64, Connection>,
    connections_max: usize,
    last_token: u64,
    following: Following,
    journal: Vec<u8>,
    /// The answer to the reads that the executing thread has.
    reads: Option<Receiver<Vec<(u64, ReadResult)>>>,
    status: HostStatus,
    status_at: Instant,
    checked_at: Instant,
    stalled_since: Option<Instant>,
    /// When it last had a listener.
    listened_at: Option<Instant>,
    /// The applied index in the first status after a listener last got an event. It is `None` until that status.
    event_index: Option<u64>,
}

impl Hub {
    pub(super) fn new(
        host: Arc<dyn Host>,
        statistics: Arc<Statistics>,
        bell: Arc<Bell>,
    ) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&epoll, &*bell, EventData::new_u64(BELL), EventFlags::IN | EventFlags::ET)?;
        let connections_max = connections_max(host.raises_file_limit());
        Ok(Self {
            host,
            statistics,
            bell,
            epoll,
            connections: BTreeMap::new(),
            connections_max,
            last_token: BELL,
            following: Following::No,
            journal: Vec::new(),
            reads: None,
            status: HostStatus::default(),
            status_at: Instant::now(),
            checked_at: Instant::now(),
            stalled_since: None,
            listened_at: None,
            event_index: None,
        })
    }

    /// Runs until the sender of `incoming` is dropped.
    pub(super) fn run(mut self, incoming: &Receiver<Stream>) {
        self.refresh_status(Instant::now());
        let (mut events, mut timeout) = (Vec::with_capacity(256), Some(Duration::ZERO));
        loop {
            let wait = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
            // An interrupted wait just ends early.
            let _ = epoll::wait(&self.epoll, spare_capacity(&mut events), wait.as_ref());
            let now = Instant::now();
            for event in events.drain(..) {
                self.on_ready(now, event.data.u64(), event.flags);
            }
            loop {
                match incoming.try_recv() {
                    Ok(socket) => self.admit(now, socket),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
            if now >= self.checked_at + CHECK_EVERY {
                self.check(now);
            }
            let has_journals = self.follow(now);
            timeout = self.serve(now).map(|wait| if has_journals { Duration::ZERO } else { wait });
        }
    }

    fn on_ready(&mut self, now: Instant, token: u64, flags: EventFlags) {
        if token == BELL {
            return self.bell.reset();
        }
        if now >= self.status_at + STATUS_EVERY && flags != EventFlags::OUT {
            self.refresh_status(now);
        }
        if let Some(connection) = self.connections.get_mut(&token) {
            connection.flush();
            if flags != EventFlags::OUT {
                connection.receive(now, &self.status);
            }
        }
    }

    fn admit(&mut self, now: Instant, socket: Stream) {
        if self.connections.len() >= self.connections_max {
            self.statistics.refused.fetch_add(1, Relaxed);
            let text = format!(
                "the node has its limit of {} listeners and readers. Raise its limit on open files, or add an observer",
                self.connections_max
            );
            return http::refuse(socket, &Answer::text(Status::ServiceUnavailable, &text));
        }
        self.last_token += 1;
        let data = EventData::new_u64(self.last_token);
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::ET;
        if let Ok(connection) = Connection::new(socket, now)
            && epoll::add(&self.epoll, &connection.socket, data, flags).is_ok()
        {
            self.connections.insert(self.last_token, connection);
        }
    }

    fn refresh_status(&mut self, now: Instant) {
        let is_silent = self
            .event_index
            .is_some_and(|index| self.status.applied.saturating_sub(index) >= SILENT_ENTRIES);
        self.status = self.host.status(self.listened_at.is_some() && !is_silent);
        self.status_at = now;
        self.event_index.get_or_insert(self.status.applied);
        self.stalled_since = self.status.stall.as_ref().map(|_| self.stalled_since.unwrap_or(now));
    }

    fn check(&mut self, now: Instant) {
        self.checked_at = now;
        if self.listened_at.take_if(|at| now >= *at + LINGER).is_some() {
            self.following = Following::No;
        }
        self.refresh_status(now);
        self.connections.values_mut().for_each(|connection| connection.check(now, &self.status));
    }

    /// Applies a new access list. Call it between getting state and sending it, because the list came no later.
    fn check_access(&mut self, now: Instant) {
        if !Arc::ptr_eq(&self.host.access().list, &self.status.access.list) {
            self.check(now);
        }
    }

    /// Keeps the mirror current while there are listeners. Returns whether more journals are waiting.
    fn follow(&mut self, now: Instant) -> bool {
        self.following = match core::mem::replace(&mut self.following, Following::No) {
            Following::Asked(ring, answer) => match answer.try_recv() {
                Ok(Some(mirror)) => Following::Yes(ring, mirror),
                Ok(None) => {
                    let text =
                        "the service has no event streams, because it is not a state machine";
                    self.end_listeners(now, End::Unsupported, text);
                    self.listened_at = None;
                    Following::No
                }
                Err(TryRecvError::Empty) => Following::Asked(ring, answer),
                Err(TryRecvError::Disconnected) => Following::No,
            },
            Following::Yes(ring, _) if ring.is_abandoned() && ring.is_empty() => {
                self.statistics.resyncs.fetch_add(1, Relaxed);
                Following::No
            }
            following => following,
        };
        let Following::Yes(ring, _) = &self.following else { return false };
        // The status is older than these journals, and the access list is newer.
        let (applied, is_whole, waiting) =
            (self.status.applied, !ring.is_abandoned(), ring.slots());
        self.check_access(now);
        let Following::Yes(ring, mirror) = &mut self.following else { return false };
        let (mut len, mut total) = ([0; 4], 0);
        while total < waiting.min(JOURNALS_AT_ONCE) {
            let read = ring.read_exact(&mut len).and_then(|()| {
                self.journal.resize(u32::from_be_bytes(len) as usize, 0);
                ring.read_exact(&mut self.journal)
            });
            assert!(read.is_ok(), "the port writes whole journals");
            total += len.len() + self.journal.len();
            mirror.apply(&self.journal, |mirror, closing| {
                for connection in self.connections.values_mut() {
                    if matches!(&connection.state, State::Listening(it) if it.stream() == closing) {
                        while connection.feed(now, mirror) {}
                    }
                }
            });
        }
        if is_whole && total == waiting {
            mirror.advance(applied);
        }
        total < waiting || !is_whole
    }

    fn end_listeners(&mut self, now: Instant, end: End, text: &str) {
        for connection in self.connections.values_mut() {
            if matches!(connection.state, State::Listening(_)) {
                connection.end(now, end, text);
            }
        }
    }

    /// Feeds the listeners and continues the reads. Returns how long the thread may sleep, or `None` for ever.
    fn serve(&mut self, now: Instant) -> Option<Duration> {
        if self.stalled_since.is_some_and(|since| now >= since + self.status.patience) {
            let stall = self.status.stall.clone().unwrap_or_default();
            self.end_listeners(now, End::Unavailable, &stall);
        }
        self.take_replies(now);
        let (mut listeners, mut blocked, mut reads, mut reply_bytes) = (0, 0, Vec::new(), 0);
        let mut has_reads = false;
        let mut wait = (self.checked_at + CHECK_EVERY).saturating_duration_since(now);
        self.connections.retain(|&token, connection| {
            if let Following::Yes(_, mirror) = &self.following
                && connection.feed(now, mirror)
            {
                wait = Duration::ZERO;
            }
            if core::mem::take(&mut connection.has_got_events) {
                self.event_index = None;
            }
            match &connection.state {
                State::Listening(_) => {
                    listeners += 1;
                    blocked += u64::from(connection.is_blocked());
                }
                State::Reading(read) => {
                    (wait, has_reads) = (wait.min(STATUS_EVERY), true);
                    if self.reads.is_none() && (!read.is_early || read.index <= self.status.applied)
                    {
                        let (index, body) = (read.index, Arc::clone(&read.body));
                        reads.push((read.since, Read { connection: token, index, body }));
                    }
                }
                _ => reply_bytes += connection.output_len(),
            }
            !matches!(connection.state, State::Closed)
        });
        self.statistics.listeners.store(listeners, Relaxed);
        self.statistics.blocked.store(blocked, Relaxed);
        if listeners > 0 {
            self.keep_following(now);
        }
        if has_reads && now >= self.status_at + STATUS_EVERY {
            self.refresh_status(now);
        }
        if !reads.is_empty() && reply_bytes < REPLY_BYTES_MAX {
            self.ask_for_replies(reads);
        }
        (!self.connections.is_empty() || self.listened_at.is_some()).then_some(wait)
    }

    fn keep_following(&mut self, now: Instant) {
        if self.listened_at.replace(now).is_none() {
            self.refresh_status(now);
        }
        if matches!(self.following, Following::No) {
            let (producer, ring) = RingBuffer::new(2 * JOURNAL_MAX);
            let (to, answer) = channel::bounded(1);
            self.ask(Wanted::Mirror(producer, to));
            self.following = Following::Asked(ring, answer);
        }
    }

    fn take_replies(&mut self, now: Instant) {
        match self.reads.as_ref().map(Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return,
            Some(Err(TryRecvError::Disconnected)) => {}
            Some(Ok(results)) => {
                self.check_access(now);
                for (token, result) in results {
                    if let Some(connection) = self.connections.get_mut(&token) {
                        connection.finish_read(now, &result);
                    }
                }
            }
        }
        self.reads = None;
    }

    /// Passes on the reads that have waited longest.
    fn ask_for_replies(&mut self, mut due: Vec<(Instant, Read)>) {
        due.sort_by_key(|&(since, _)| since);
        let reads = due.into_iter().take(READS_AT_ONCE).map(|(_, read)| read).collect();
        let (to, answer) = channel::bounded(1);
        self.ask(Wanted::Reads(self.status.applied, reads, to));
        self.reads = Some(answer);
    }

    fn ask(&self, what: Wanted) {
        self.host.ask(Question { what, bell: Arc::clone(&self.bell) });
    }
}

/// Raises the soft limit on open files as far as needed and allowed. Returns the connections that fit.
fn connections_max(may_raise: bool) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = (CONNECTIONS_MAX + DESCRIPTORS_RESERVED).min(maximum.unwrap_or(u64::MAX));
    let mut files = current.unwrap_or(u64::MAX);
    if may_raise
        && files < wanted
        && setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok()
    {
        files = wanted;
    }
    let free = files.saturating_sub(DESCRIPTORS_RESERVED).max(files / 4);
    usize::try_from(free.min(CONNECTIONS_MAX)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64};

    use super::*;
    use crate::access::Access;

    #[derive(Default)]
    struct Recorder {
        applied: AtomicU64,
        has_listeners: AtomicBool,
    }

    impl Host for Recorder {
        fn status(&self, has_listeners: bool) -> HostStatus {
            self.has_listeners.store(has_listeners, Relaxed);
            HostStatus { applied: self.applied.load(Relaxed), ..HostStatus::default() }
        }

        fn access(&self) -> Access {
            Access::default()
        }

        fn ask(&self, _: Question) {}
    }

    #[test]
    fn hc24e_listeners_are_not_announced_after_many_entries_without_an_event() {
        let (host, now) = (Arc::new(Recorder::default()), Instant::now());
        let mut hub = Hub::new(host.clone(), Arc::default(), Bell::new().unwrap().into()).unwrap();
        hub.listened_at = Some(now);
        // The second check knows the index.
        let announces_after = |hub: &mut Hub, entries| {
            host.applied.fetch_add(entries, Relaxed);
            (0..2).for_each(|_| hub.check(now));
            host.has_listeners.load(Relaxed)
        };
        assert!(announces_after(&mut hub, 5_000));
        assert!(announces_after(&mut hub, SILENT_ENTRIES - 1));
        assert!(!announces_after(&mut hub, 1));
        hub.event_index = None;
        assert!(announces_after(&mut hub, 5_000));
    }
}
