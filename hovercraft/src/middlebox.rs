//! The middlebox: admission control in front of the multicast group, and a router for requests that any server may
//! answer (HovercRaft paper, section 6.3, R2P2 paper, section 4, and design 6, HC10).
//!
//! ```text
//!   client --- ordered request ------> middlebox --- the same, from the client's address ---> group
//!   client --- any other request ----> middlebox --- the same, from the client's address ---> one server (router.rs)
//!   client <--- NACK ----------------- middlebox <--- feedback --- repliers,  in system --- leader
//! ```
//!
//! A middlebox serves one group and takes packets and the time as input. It reads only the first eight bytes of a
//! request. It keeps one counter for the group and one per server, and touches each once per packet, so a switch can do
//! the same.
//!
//! Repliers send feedback once per turn, with a running count of finished requests, so the next feedback makes up for a
//! lost one. The leader reports its own count and the list of servers once per `resync`. Between two leaders, the
//! higher term wins.
//!
//! Invariants:
//! - M1. An error in the count lasts only until the leader's next report, which replaces the count (HC10).
//! - M2. Without a leader, the count restarts once all counted requests have expired unordered, and no sooner. At most
//!   twice the limit waits for the next leader, and only if requests were admitted at the end of one count and the
//!   start of the next.
//! - M3. Only first packets are counted and refused. A refusal applies to one packet.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};

pub use hovercraft_types::middlebox::{Routing, Settings};
use planted::Plant;
use r2p2::Instant;
use r2p2::answer::AnswerForm;
use r2p2::feedback::Feedback;
use r2p2::header::{Header, MessageKind, Place};
use r2p2::refusal::{Reason, Refusal};
use raft_core::ids::Term;

use crate::router::Router;
pub use crate::router::SLOT_LIFE;
use crate::totals::totals;
use crate::wire::{Head, InSystem, SLOTS_MAX};

totals! {
    /// The middlebox's counters.
    pub Counters {
        /// Ordered requests admitted.
        admitted,
        /// First packets refused.
        refused,
        /// Requests given to one server.
        routed,
        /// Routed requests that had to wait for a free server.
        waited,
        /// Feedback packets from servers about finished requests.
        feedback,
        /// Leader reports accepted.
        recounts,
        /// Leader reports ignored, and feedback from unknown servers.
        unheeded,
        /// Neither requests nor feedback.
        bad_requests,
    }
}

/// A datagram to send.
#[derive(Clone, Copy, Debug)]
pub struct Sent<'a> {
    /// The source address. `None` is the switch's own.
    pub from: Option<SocketAddr>,
    /// To whom.
    pub to: &'a [SocketAddr],
    /// UDP payload.
    pub bytes: &'a [u8],
}

/// The cluster and term whose reports are accepted.
#[derive(Clone, Copy, Debug)]
struct Heard {
    cluster_id: u64,
    /// When any leader of it last said anything.
    at: Instant,
    /// The term and arrival time of the last accepted report.
    term: (Term, Instant),
}

/// The middlebox of one group. See the module documentation.
#[derive(Clone, Debug)]
pub struct Middlebox {
    settings: Settings,
    in_system: u32,
    /// Since when `in_system` counts.
    since: Instant,
    heard: Option<Heard>,
    /// Each server's running count of ordered requests (wire.md 6).
    finished: Vec<(SocketAddr, u32)>,
    router: Router,
    counters: Counters,
}

/// A running count that jumped further than this is stale or from another incarnation.
const LEAP: u32 = 1 << 16;

impl Middlebox {
    /// Creates a middlebox with no requests in flight.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let router = Router::new(settings.routing, settings.slots, settings.limit);
        let mut new = Self {
            in_system: 0,
            since: Instant::ZERO,
            heard: None,
            finished: Vec::new(),
            router,
            counters: Counters::default(),
            settings,
        };
        let servers = core::mem::take(&mut new.settings.servers);
        new.take_servers(&servers);
        new
    }

    /// Ordered requests in the system, as far as it knows.
    #[must_use]
    pub fn in_system(&self) -> u32 {
        self.in_system
    }

    /// The same, and since when it counts.
    #[must_use]
    pub fn count(&self) -> (u32, Instant) {
        (self.in_system, self.since)
    }

    pub(crate) fn set_count(&mut self, count: (u32, Instant)) {
        (self.in_system, self.since) = count;
    }

    /// A client's packet, or feedback.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) {
        match Header::parse(bytes) {
            Ok(header) if header.kind == MessageKind::Request => {
                self.on_request(now, from, &header, bytes, send);
            }
            Ok(header) if header.kind == MessageKind::Feedback => {
                self.on_feedback(now, from, bytes, send);
            }
            _ => self.counters.bad_requests += 1,
        }
    }

    fn on_request(
        &mut self,
        now: Instant,
        from: SocketAddr,
        header: &Header,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) {
        let first = matches!(header.place, Place::First { .. });
        let taken = match self.settings.group.filter(|_| header.policy.is_replicated()) {
            Some(group) => {
                let taken = !first || self.admits(now);
                if taken {
                    send(Sent { from: Some(from), to: &[group], bytes });
                }
                taken
            }
            None => self.router.route(now, from, header, bytes, send),
        };
        if !taken {
            self.counters.refused += 1;
            // A switch can build only the standard R2P2 refusal, which every client accepts (wire.md 6).
            let form = AnswerForm::Plain { request_id: header.request_id };
            let refusal = form.refusal(Refusal::new(Reason::Overload));
            send(Sent { from: None, to: &[from], bytes: &refusal });
        }
    }

    /// Admits one more request if the limit allows it.
    fn admits(&mut self, now: Instant) -> bool {
        if now >= self.since + self.settings.expiry {
            (self.in_system, self.since) = (0, now); // M2
        }
        if self.in_system >= self.settings.limit {
            return false;
        }
        self.in_system += 1;
        self.counters.admitted += 1;
        true
    }

    /// A running count makes up for lost feedback. Feedback whose count jumps, or that has none, counts as one request.
    fn on_feedback(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) {
        let Ok(feedback) = Feedback::parse(bytes) else {
            return self.counters.bad_requests += 1;
        };
        if !feedback.ordered {
            let known = self.router.finished(now, from, &feedback, send);
            return self.count_feedback(known);
        }
        let server = self.finished.iter_mut().find(|(server, _)| *server == from);
        let known = server.is_some();
        if let Some((_, last)) = server {
            let done = passed(last, feedback.count);
            self.in_system = self.in_system.saturating_sub(done);
        }
        self.count_feedback(known);
    }

    fn count_feedback(&mut self, known: bool) {
        self.counters.feedback += u64::from(known);
        self.counters.unheeded += u64::from(!known);
    }

    /// M1: accepts the report of the cluster's highest term in the last two periods. Another cluster's report is
    /// accepted after this one has been silent for as long.
    pub(crate) fn recount(&mut self, now: Instant, head: &Head, said: &InSystem<'_>) {
        let fresh = |at: Instant| now < at + 2 * self.settings.resync;
        let cluster_id = head.cluster_id;
        if let Some(heard) = self.heard.as_mut().filter(|heard| fresh(heard.at)) {
            let same = heard.cluster_id == cluster_id;
            if same {
                heard.at = now;
            }
            if !same || (heard.term.0 > said.term && fresh(heard.term.1)) {
                return self.counters.unheeded += 1;
            }
        }
        self.counters.recounts += 1;
        self.heard = Some(Heard { cluster_id, at: now, term: (said.term, now) });
        let leaked = if planted::is(Plant::H14) { self.in_system } else { 0 };
        (self.in_system, self.since) = (said.requests.max(leaked), now);
        let mut servers = [from_nobody(); SLOTS_MAX];
        for (server, slot) in servers.iter_mut().zip(said.voters.iter()) {
            *server = slot.address.socket();
        }
        self.take_servers(&servers[..usize::from(said.voters.count())]);
    }

    /// Servers that remain keep their state.
    fn take_servers(&mut self, servers: &[SocketAddr]) {
        if self.finished.iter().map(|(server, _)| server).eq(servers) {
            return;
        }
        let old = core::mem::take(&mut self.finished);
        let of_old = |&server| old.iter().find(|(known, _)| *known == server).copied();
        let new = servers.iter().map(|server| of_old(server).unwrap_or((*server, 0)));
        self.finished = new.collect();
        self.router.take_servers(servers);
    }

    /// Runs the timers that are due. Calling it early is harmless.
    pub(crate) fn tick(&mut self, now: Instant, send: &mut impl FnMut(Sent<'_>)) {
        self.router.tick(now, send);
    }

    /// When [`Self::tick`] next has something to do.
    #[must_use]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.router.deadline()
    }

    /// The counters.
    #[must_use]
    pub fn totals(&self) -> Counters {
        let (routed, waited) = self.router.totals();
        Counters { routed, waited, ..self.counters }
    }
}

const fn from_nobody() -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0)
}

/// By how many requests a server's running count moved on; `last` follows it.
fn passed(last: &mut u32, count: Option<u32>) -> u32 {
    let Some(count) = count else { return 1 };
    let passed = count.wrapping_sub(*last);
    *last = count;
    if (1..LEAP).contains(&passed) { passed } else { u32::from(passed != 0) }
}
