//! Routing of requests that any server may answer: random, round-robin, or join-bounded-shortest-queue (JBSQ, R2P2
//! paper, section 4).
//!
//! With JBSQ, each server has a bounded number of requests in flight. Other requests wait here in order for the first
//! free slot. A server executes requests in order and reports the one that it finished last, so all earlier ones are
//! finished or lost. If it reports the same request again, it is idle, and any request sent to it in between was lost.
//!
//! Invariants:
//! - J1. No server has more requests in flight than slots, and no request waits here while a slot is free. The slot of
//!   a long request that is still in transit may count as free, because shorter requests overtake it.
//! - J2. A slot is never lost for longer than [`SLOT_LIFE`]. While the server sends feedback, it is lost for only a few
//!   milliseconds.
//! - J3. All packets of one request go to the same server.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;

use r2p2::Instant;
use r2p2::feedback::Feedback;
use r2p2::header::{DATAGRAM_MAX, Header, Place};

use crate::middlebox::{Routing, Sent};

/// A request that is not finished after this time no longer counts as in flight.
pub const SLOT_LIFE: Duration = Duration::from_secs(1);

/// What was sent to a server so long ago has arrived, or never will.
const IN_FLIGHT: Duration = Duration::from_millis(1);

/// Requests that wait, at most.
const WAITING_MAX: u32 = 4_096;

/// Long requests whose server is remembered, by client and id.
const LONG: usize = 1_024;

#[derive(Clone, Debug)]
struct Server {
    address: SocketAddr,
    /// Oldest first.
    open: VecDeque<Open>,
    /// The count of finished requests in its last feedback.
    finished: Option<u32>,
}

/// A request that a server has.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Open {
    sent: Instant,
    client_port: u16,
    request_id: u16,
}

#[derive(Clone, Debug)]
struct Waiting {
    from: SocketAddr,
    header: Header,
    bytes: Vec<u8>,
}

impl Server {
    fn forget_sent_by(&mut self, by: Instant) {
        while self.open.front().is_some_and(|open| open.sent <= by) {
            self.open.pop_front();
        }
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Router {
    routing: Routing,
    slots: usize,
    servers: Vec<Server>,
    /// The server that is looked at first.
    turn: usize,
    random: u64,
    waiting: VecDeque<Waiting>,
    /// Buffers of requests that no longer wait.
    spare: Vec<Vec<u8>>,
    /// Where the later packets of a request go.
    long: Vec<Option<(SocketAddr, u16, SocketAddr)>>,
    routed: u64,
    waited: u64,
}

impl Router {
    pub(crate) fn new(routing: Routing, slots: u32, limit: u32) -> Self {
        let waiting_max = limit.min(WAITING_MAX) as usize;
        Self {
            routing,
            slots: slots.max(1) as usize,
            servers: Vec::new(),
            turn: 0,
            random: 0x9E37_79B9_7F4A_7C15,
            waiting: VecDeque::with_capacity(waiting_max),
            spare: (0..waiting_max).map(|_| Vec::with_capacity(DATAGRAM_MAX)).collect(),
            long: vec![None; LONG],
            routed: 0,
            waited: 0,
        }
    }

    /// Requests given to a server, and those of them that had waited.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.routed, self.waited)
    }

    /// Servers that remain keep their requests in flight.
    pub(crate) fn take_servers(&mut self, servers: &[SocketAddr]) {
        let mut old = core::mem::take(&mut self.servers);
        let slots = self.slots;
        let server = |&address| match old.iter().position(|server| server.address == address) {
            Some(place) => old.swap_remove(place),
            None => Server { address, open: VecDeque::with_capacity(slots), finished: None },
        };
        self.servers = servers.iter().map(server).collect();
    }

    /// Returns `false` if there is no capacity for the request.
    pub(crate) fn route(
        &mut self,
        now: Instant,
        from: SocketAddr,
        header: &Header,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) -> bool {
        if !matches!(header.place, Place::First { .. }) {
            let (client, id) = (from, header.request_id);
            match self.long[place_of(client, id)] {
                Some((other, number, to)) if (other, number) == (client, id) => {
                    send(Sent { from: Some(from), to: &[to], bytes });
                }
                _ => {} // Its first packet was lost, or refused.
            }
            return true;
        }
        self.expire(now);
        if let Some(server) = self.choose().filter(|_| self.waiting.is_empty()) {
            self.give(now, server, from, header, bytes, send);
            return true;
        }
        let Some(mut copy) = self.spare.pop().filter(|_| !self.servers.is_empty()) else {
            return false;
        };
        copy.clear();
        copy.extend_from_slice(bytes);
        self.waited += 1;
        self.waiting.push_back(Waiting { from, header: *header, bytes: copy });
        true
    }

    /// A server has done something; whether it is one of ours.
    pub(crate) fn finished(
        &mut self,
        now: Instant,
        from: SocketAddr,
        word: &Feedback,
        send: &mut impl FnMut(Sent<'_>),
    ) -> bool {
        let Some(server) = self.servers.iter_mut().find(|server| server.address == from) else {
            return false;
        };
        let said_again = word.count.is_some() && word.count == server.finished;
        server.finished = word.count;
        let named = (word.client_port, word.request_id);
        match server.open.iter().position(|open| (open.client_port, open.request_id) == named) {
            Some(place) => drop(server.open.drain(..=place)),
            None if said_again => server.forget_sent_by(now.saturating_sub(IN_FLIGHT)),
            None => {} // Its slot was taken back by time.
        }
        self.serve_waiting(now, send);
        true
    }

    /// J2.
    pub(crate) fn tick(&mut self, now: Instant, send: &mut impl FnMut(Sent<'_>)) {
        self.expire(now);
        self.serve_waiting(now, send);
    }

    /// While requests wait, the time at which the oldest slot expires.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let oldest = || self.servers.iter().filter_map(|server| server.open.front()).min();
        if self.waiting.is_empty() { None } else { oldest().map(|open| open.sent + SLOT_LIFE) }
    }

    fn expire(&mut self, now: Instant) {
        if let Some(by) = now.checked_sub(SLOT_LIFE) {
            self.servers.iter_mut().for_each(|server| server.forget_sent_by(by));
        }
    }

    fn serve_waiting(&mut self, now: Instant, send: &mut impl FnMut(Sent<'_>)) {
        while !self.waiting.is_empty()
            && let Some(server) = self.choose()
            && let Some(Waiting { from, header, bytes }) = self.waiting.pop_front()
        {
            self.give(now, server, from, &header, &bytes, send);
            self.spare.push(bytes);
        }
    }

    fn choose(&mut self) -> Option<usize> {
        let count = self.servers.len();
        if count == 0 {
            return None;
        }
        match self.routing {
            Routing::Jbsq => {
                let from = self.turn;
                let places = (0..count).map(|step| (from + step) % count);
                let shortest = places.min_by_key(|&place| self.servers[place].open.len())?;
                (self.servers[shortest].open.len() < self.slots).then_some(shortest)
            }
            Routing::Random => {
                self.random ^= self.random << 13;
                self.random ^= self.random >> 7;
                self.random ^= self.random << 17;
                usize::try_from(self.random % count as u64).ok()
            }
            Routing::Rotation => Some(self.turn % count),
        }
    }

    fn give(
        &mut self,
        now: Instant,
        server: usize,
        from: SocketAddr,
        header: &Header,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) {
        self.routed += 1;
        self.turn = (server + 1) % self.servers.len();
        let server = &mut self.servers[server];
        if self.routing == Routing::Jbsq {
            let (client_port, request_id) = (from.port(), header.request_id);
            server.open.push_back(Open { sent: now, client_port, request_id });
        }
        let to = server.address;
        if !header.place.is_single() {
            self.long[place_of(from, header.request_id)] = Some((from, header.request_id, to));
        }
        send(Sent { from: Some(from), to: &[to], bytes });
    }
}

/// J3: where the server of a long request is remembered; two that meet there are rare, and the later one wins.
fn place_of(client: SocketAddr, id: u16) -> usize {
    usize::from(client.port() ^ id) % LONG
}

#[cfg(test)]
mod tests;
