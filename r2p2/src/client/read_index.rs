//! The client's part of ReadIndex reads (design HC28e).
//!
//! Such a read is a request of the session like any other. Only its first attempts differ: each goes to one server,
//! with a flag.
//!
//! Invariants:
//! - I1. A read is ordered once its retry timer has expired, or after [`TRIES_MAX`] attempts. So it succeeds whenever an
//!   ordered one would. An early retry, which is often needless, costs no entry.
//! - I2. Reads go to the servers in turn. A server that has not answered one in time, or has ordered it, is skipped.
//!   It gets single reads at doubling intervals, until it answers one before any other server does.
//! - I3. A reply renews no session, so reads are ordered once no entry has renewed it for a quarter of its expiry.
//! - I4. These attempts and their replies are no evidence about the group address or a middlebox.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::link::Link;
use super::own_writes::OwnWrites;
use super::{Client, Mode, SHORT_MAX};
use crate::Instant;
use crate::extension::Flags;
use crate::fragment::Form;
use crate::header::Policy;
use crate::members::MEMBERS_MAX;
use crate::reassembly::Response;
use crate::table::Place;

/// So many reads that leave at the same time go to the same server, so that they can share a datagram.
const RUN_MAX: u8 = 16;
/// I1.
const TRIES_MAX: u32 = 3;
/// I2: the first interval. It is short, because the cause is usually one lost packet.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The longest such time, in multiples of `retry_max`.
const PAUSE_MAX: u32 = 16;

/// What has become of the reads of a client that uses ReadIndex.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ReadIndexCounters {
    /// Reads that were answered without a log entry.
    pub answered: u64,
    /// Reads that fell back to the log.
    pub ordered: u64,
}

/// The state of a client that uses ReadIndex.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadIndex {
    /// By server index. Empty after a change of members.
    pub(super) servers: Vec<Server>,
    /// The server that was chosen last, when that was, and how many more reads it may get then.
    turn: usize,
    run: (Instant, u8),
    counters: ReadIndexCounters,
    /// Set if reads must not overtake this client's writes.
    pub(super) own_writes: Option<OwnWrites>,
}

/// I2.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Server {
    skipped_until: Instant,
    /// Zero while it answers.
    pause: Duration,
    failed_at: Instant,
}

impl ReadIndex {
    /// I2: the server for the next read. `None` if all are skipped, and have each failed twice.
    fn choose(&mut self, now: Instant, count: usize, pause_max: Duration) -> Option<usize> {
        self.servers.resize(count, Server::default());
        let answers = self.servers.get(self.turn).is_some_and(|server| server.pause.is_zero());
        if self.run.0 == now && self.run.1 > 0 && answers {
            self.run.1 -= 1;
            return Some(self.turn);
        }
        let in_turn = || (1..=count).map(|step| (self.turn + step) % count);
        let usable = in_turn().find(|&at| self.servers[at].skipped_until <= now);
        self.turn = usable.or_else(|| in_turn().find(|&at| self.servers[at].pause == PAUSE_MIN))?;
        let server = &mut self.servers[self.turn];
        self.run = (now, RUN_MAX - 1);
        if !server.pause.is_zero() {
            // The time since the failure counts too, so that a client with few reads does not send half of them there.
            server.pause =
                (2 * server.pause).max(now.saturating_sub(server.failed_at)).min(pause_max);
        }
        server.skipped_until = now + server.pause;
        Some(self.turn)
    }
}

impl Client {
    /// Lets one server answer each [`Policy::ReplicatedRead`] without a log entry, where that is possible. The read is
    /// still linearizable, but it can overtake this client's writes in flight. Its reply names the index of the last
    /// entry that it has seen, and the service gets that entry's log time.
    ///
    /// It has no effect on an [ordered](Self::set_ordered) session.
    ///
    /// # Panics
    ///
    /// If the client does not use sessions.
    pub fn enable_read_index(&mut self) {
        assert_eq!(self.config.mode, Mode::Session, "only sessions have ReadIndex reads");
        let servers = Vec::with_capacity(MEMBERS_MAX.max(self.config.servers.len()));
        // Clients that start together begin at different servers.
        let turn = usize::from(crate::fragment::low_16(self.random.next()));
        self.read_index = Some(Box::new(ReadIndex { servers, turn, ..ReadIndex::default() }));
    }

    /// Like [`Self::enable_read_index`], but a read gets a log entry while it could overtake a write of this client.
    ///
    /// # Panics
    ///
    /// If the client does not use sessions, or has a request in flight.
    pub fn prefer_read_index(&mut self) {
        assert_eq!(self.open(), 0, "earlier writes would go unnoticed");
        self.enable_read_index();
        self.read_index.iter_mut().for_each(|it| it.own_writes = Some(OwnWrites::default()));
    }

    /// Gives a log entry to each read whose body meets this condition, or that of an earlier call.
    pub fn log_reads_if(&mut self, condition: fn(&[u8]) -> bool) {
        self.logged_reads.push(condition);
    }

    /// When the session was opened, or last got a reply from the log. `None` unless it is open.
    #[must_use]
    pub fn session_used_at(&self) -> Option<Instant> {
        if let Link::Open(link) = &self.link { Some(link.used_at) } else { None }
    }

    /// The record of this session's writes, if reads must not overtake them.
    #[inline(always)]
    pub(super) fn own_writes(&mut self) -> Option<&mut OwnWrites> {
        self.read_index.as_mut()?.own_writes.as_mut()
    }

    /// Notes the server that has just opened the session. It is alive, so a client with few reads begins there.
    pub(super) fn begin_reads_at(&mut self, from: SocketAddr) {
        let (servers, state) = (&self.config.servers, self.read_index.as_mut());
        let server = servers.iter().position(|&server| server == from);
        if let Some((state, server)) = state.filter(|it| it.own_writes.is_some()).zip(server) {
            state.turn = server + servers.len() - 1;
        }
    }

    /// What has become of the reads. `None` without [`Self::enable_read_index`].
    #[must_use]
    pub fn read_index_counters(&self) -> Option<ReadIndexCounters> {
        self.read_index.as_ref().map(|it| it.counters)
    }

    /// Whether a request with this policy may be a ReadIndex read.
    #[inline(always)]
    pub(super) fn may_use_read_index(&self, policy: Policy) -> bool {
        policy == Policy::ReplicatedRead && self.read_index.is_some()
    }

    /// Writes the header of a ReadIndex read, and returns its destination and length. `None` if this attempt must be
    /// ordered.
    pub(super) fn send_read_index(&mut self, place: Place) -> Option<(SocketAddr, usize)> {
        let open = self.requests.get(place);
        if open.tries > 0 && open.read_index_server.is_none() {
            return None;
        }
        let repeats = open.tries > 0;
        self.leave_server(place);
        let server = self.choose_server(place);
        let open = self.requests.get_mut(place);
        // I4. An ordered attempt counts its own early retry.
        open.early += u32::from(repeats && (server.is_some() || !open.is_early));
        let (Some(server), Some(session)) = (server, self.link.session()) else {
            self.count_ordered_read();
            return None;
        };
        let (number, policy, len) = (open.number, open.policy, open.body.len());
        let (above_floor, flags) =
            (self.numbers.above_floor(number), Flags { repeats, ..Flags::NONE });
        self.head = Form::Request { session, number, above_floor, policy, flags }.single();
        self.head.set_read_index_flag();
        *if repeats { &mut self.counters.repeated } else { &mut self.counters.sent } += 1;
        let keeps_timer = open.is_early && !open.refused;
        (open.tries, open.sent_at, open.refused) = (open.tries + 1, self.now, false);
        open.read_index_server = u8::try_from(server).ok();
        if keeps_timer {
            self.requests.wait_on(place);
        } else {
            self.requests.wait_until(place, self.now + self.random.jitter(self.loss.timeout));
        }
        Some((self.config.servers[server], len))
    }

    /// The server for a read's next attempt, unless that must be ordered (I1 to I3).
    fn choose_server(&mut self, place: Place) -> Option<usize> {
        let (Link::Open(link), open) = (&self.link, self.requests.get(place)) else { return None };
        let has_timed_out = open.tries > 0 && !open.is_early && !open.refused;
        let may = open.tries < TRIES_MAX
            && !has_timed_out
            && self.now < link.used_at + link.expiry / 4
            && open.body.len() <= SHORT_MAX
            && self.order.is_none()
            && !self.logged_reads.iter().any(|needs_entry| needs_entry(&open.body));
        let (number, floor) = (open.number, self.numbers.floor());
        let may = may && self.own_writes().is_none_or(|it| it.let_pass(number, floor));
        let count = self.config.servers.len().min(usize::from(u8::MAX));
        self.read_index.as_mut().filter(|_| may)?.choose(
            self.now,
            count,
            PAUSE_MAX * self.config.retry_max,
        )
    }

    /// The read's server has not answered it without an entry, and is skipped (I2). One that has refused it is only
    /// busy.
    pub(super) fn leave_server(&mut self, place: Place) {
        let open = self.requests.get_mut(place);
        let left = open.read_index_server.take().zip(self.read_index.as_mut());
        let server = left.and_then(|(server, state)| state.servers.get_mut(usize::from(server)));
        if let Some(server) = server.filter(|it| it.pause.is_zero() && !open.refused) {
            (server.pause, server.failed_at) = (PAUSE_MIN, self.now);
            server.skipped_until = self.now + server.pause;
        }
    }

    fn count_ordered_read(&mut self) {
        self.read_index.iter_mut().for_each(|state| state.counters.ordered += 1);
    }

    /// A server has ordered a read that asked for ReadIndex.
    #[cold]
    pub(super) fn on_read_ordered(&mut self, place: Place) {
        self.leave_server(place);
        self.count_ordered_read();
    }

    /// Handles a complete reply that has no log entry.
    pub(super) fn on_read_index_answer(&mut self, from: SocketAddr, place: Place, reply: Response) {
        let open = self.requests.get(place);
        if let Some(state) = &mut self.read_index {
            // A server that is reached through address translation replies from an unlisted address.
            let listed = self.config.servers.iter().position(|&server| server == from);
            let server = listed.or(open.read_index_server.map(usize::from));
            if let Some(server) = server.and_then(|server| state.servers.get_mut(server)) {
                *server = Server::default(); // I2
            }
            state.counters.answered += u64::from(open.read_index_server.is_some());
        }
        self.loss.answered(self.now, open);
        self.prove(from);
        self.end_answered(from, place, reply);
    }
}
