//! The client endpoint: a state machine that turns requests into packets, and received packets into events. It owns no
//! socket, clock or thread.
//!
//! Pass input to [`Client::submit`], [`Client::receive`] and [`Client::tick`]. Then call [`Client::poll_transmit`] and
//! [`Client::poll_event`] until they return `None`. [`Client::deadline`] returns the time at which `tick` is next due.
//!
//! In [`Mode::Session`] the client opens a session automatically and queues requests until it is open. Such a client
//! can also discover the cluster's members ([`ClientConfig::members_every`]).
//!
//! Invariants:
//! - C1. Every accepted request ends in exactly one event. A duplicate reply is dropped and counted (HC3d).
//! - C2. A request keeps its number across retries. It is never sent again after its outcome was reported, and only
//!   then does the session's floor move past it (HC7b).
//! - C3. A refusal for overload is not a reply. The request backs off and is retried (HC10) or cancelled (HC20c),
//!   except as C5 says, or after [`Client::set_retry_refused`].
//! - C4. A request is only ever sent in the session in which it was numbered, unless sessions are optional.
//! - C5. A standard R2P2 request is sent once, unless `tries_max` allows more. The reference server does not detect
//!   duplicates, and ours also treats a duplicate as a new request. Without a session, no request is retried later than
//!   `plain_window - packet_life` after its first attempt (HC7c), and no 16-bit ID is reused while it is live.
//! - C6. Requests and events together never exceed `open_max`. Nothing is allocated after warm-up.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use crate::Instant;
use crate::buffer::{Body, Pool};
use crate::drops::DropCounters;
use crate::fragment::{EXTENDED_PAYLOAD, Form, Head, low_16};
use crate::header::{Header, MessageKind, PACKETS_MAX, Policy};
use crate::pacing::LongSends;
use crate::random::Random;
use crate::reassembly::Reassembly;
use crate::refusal::{Reason, Refusal};
use crate::signed::{KeyId, MAC_LEN};
use crate::table::Place;

mod answers;
mod closing;
mod config;
mod congestion;
mod contacts;
mod deadlines;
mod fan_out;
mod fast_path;
mod leader;
mod link;
mod loss;
mod middleboxes;
mod numbers;
mod optional;
mod order;
mod own_writes;
mod pause;
mod read_index;
mod reply_window;
mod requests;
mod retries;
mod signing;
mod stale;
mod strangers;
mod switches;
mod transmit;
mod upload;

pub use config::{
    ClientConfig, ClientCounters, ConfigError, EVERY_SERVER, Event, Mode, OPEN_MAX, SubmitError,
};
pub use contacts::{ClusterAt, TwoClusters};
pub use numbers::PLAIN_IDS;
pub use read_index::ReadIndexCounters;
pub use transmit::Transmit;

use congestion::Congestion;
use contacts::Contacts;
use fan_out::FanOut;
use leader::Leader;
use link::{Link, Opening};
use loss::Loss;
use middleboxes::Way;
use numbers::Numbers;
use order::Order;
use own_writes::OwnWrites;
use pause::Pause;
use reply_window::ReplyWindow;
use requests::{Open, Requests};
use stale::StaleReads;
use strangers::OtherClusters;
use upload::Upload;

/// A request up to this length fits into one packet in every form.
const SHORT_MAX: usize = EXTENDED_PAYLOAD - MAC_LEN;

/// Number of session events that can be queued in addition to request events.
const SESSION_EVENTS: usize = 16;

/// The state of one R2P2 client.
#[derive(Clone, Debug)]
pub struct Client {
    config: ClientConfig,
    link: Link,
    numbers: Numbers,
    requests: Requests,
    reassembly: Reassembly,
    long: LongSends,
    /// Set by the first packet of a paced request, if the cluster can confirm it.
    upload: Option<Upload>,
    pool: Pool,
    events: VecDeque<Event>,
    random: Random,
    now: Instant,
    /// Index of the preferred server, and the time at which it was chosen.
    preferred: usize,
    preferred_since: Instant,
    contacts: Contacts,
    strangers: OtherClusters,
    fan_out: FanOut,
    leader: Leader,
    way: Way,
    loss: Loss,
    congestion: Option<Congestion>,
    reply_window: Option<ReplyWindow>,
    pause: Pause,
    stale: StaleReads,
    read_index: Option<Box<read_index::ReadIndex>>,
    /// A read whose body meets one of these conditions is never a ReadIndex read.
    logged_reads: Vec<fn(&[u8]) -> bool>,
    /// Set if sessions are ordered.
    order: Option<Box<Order>>,
    /// Whether requests may also be sent in a later session, or in none.
    is_session_optional: bool,
    /// Whether packets may share a datagram.
    batches: bool,
    /// Whether a request is retried after a refusal for overload or for lack of a leader.
    retries_refused: bool,
    /// When a server last replied to a unicast request.
    heard_at: Instant,
    silence: Option<deadlines::Silence>,
    closing: bool,
    /// The earliest time at which the closing request is given up.
    closes_by: Instant,
    /// Whether the closing request ended without the cluster's confirmation.
    is_abandoned: bool,
    /// Whether the fast path is enabled.
    fast_path: bool,
    /// Why the last attempt to open a session was refused. Cleared when a session opens.
    opening_refusal: Option<Refusal>,
    /// Head of the packet being sent.
    head: Head,
    /// Payload of an ACK that requests missing packets.
    asked: Vec<u8>,
    drops: DropCounters,
    counters: ClientCounters,
    /// The key with which this client signs.
    key: Option<KeyId>,
    signing: Option<Box<signing::Signing>>,
    /// The cluster's latest challenge, which is the body of a signed opening request.
    challenge: [u8; 8],
}

impl Client {
    /// Creates a client that starts immediately. `seed` determines nonces, initial request numbers and jitter.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the field and its bound.
    pub fn new(mut config: ClientConfig, seed: u64, now: Instant) -> Result<Self, ConfigError> {
        config.check()?;
        let mut random = Random::new(seed);
        let link = match config.mode {
            Mode::Session => Link::Opening(Opening::new(random.next_nonzero(), now)),
            Mode::Plain | Mode::Sessionless => Link::Free,
        };
        Ok(Self {
            link,
            numbers: Numbers::new(config.mode, random.next()),
            requests: Requests::new(config.open_max + 1, random.next(), now),
            reassembly: Reassembly::new(config.reassembly, random.next()),
            long: LongSends::new(config.pacing, random.next()),
            upload: None,
            pool: Pool::new(config.pool_bytes),
            events: VecDeque::with_capacity(config.open_max + SESSION_EVENTS),
            now,
            preferred: 0,
            preferred_since: now,
            contacts: Contacts::new(&mut config, now),
            strangers: OtherClusters::new(now),
            fan_out: FanOut::default(),
            leader: Leader::default(),
            way: Way::new(now),
            loss: Loss::new(config.retry_after),
            congestion: None,
            reply_window: None,
            pause: Pause::default(),
            stale: StaleReads::default(),
            read_index: None,
            logged_reads: Vec::new(),
            order: None,
            is_session_optional: false,
            batches: true,
            retries_refused: true,
            heard_at: Instant::ZERO,
            silence: None,
            closing: false,
            closes_by: Instant::ZERO,
            is_abandoned: false,
            fast_path: true,
            opening_refusal: None,
            head: Head::new(&Header::single(MessageKind::Request, Policy::Fixed, 0), None),
            asked: vec![0; EXTENDED_PAYLOAD],
            drops: DropCounters::default(),
            counters: ClientCounters::default(),
            key: None,
            signing: None,
            challenge: [0; 8],
            random,
            config,
        })
    }

    /// Submits a request and returns its number. The event with its outcome carries `tag`.
    ///
    /// # Errors
    ///
    /// [`SubmitError`] if the request was not accepted.
    pub fn submit(
        &mut self,
        now: Instant,
        policy: Policy,
        body: &[u8],
        tag: u64,
    ) -> Result<u64, SubmitError> {
        self.check_room(now, body.len())?;
        self.prepare_session(now);
        let number = self.next_number().ok_or(SubmitError::Full)?;
        self.add_request(now, number, policy, body, tag)?;
        self.numbers.take(now);
        if let Some(writes) = self.own_writes().filter(|_| policy == Policy::Replicated) {
            writes.note_write(number);
        }
        Ok(number)
    }

    /// Starts to open a session if there is none, or if the idle one may have expired. [`Self::submit`] does that too.
    /// After this call, a request with the same `now` is sent in the session that [`Self::session`] returns, if any.
    #[inline(always)]
    pub fn prepare_session(&mut self, now: Instant) {
        match &self.link {
            Link::Open(session)
                if self.requests.len() == self.stale.open
                    && session.is_stale(now)
                    && !self.order.as_ref().is_some_and(|order| order.has_unsettled_write()) =>
            {
                self.set_now(now);
                self.open_session();
            }
            Link::Opening(_) => self.start_session(now),
            _ => {}
        }
    }

    /// Checks that a request of `len` bytes can be accepted.
    #[inline(always)]
    fn check_room(&mut self, now: Instant, len: usize) -> Result<(), SubmitError> {
        self.set_now(now);
        if self.closing {
            return Err(SubmitError::Closed);
        }
        let max = self.body_max();
        if len > max {
            return Err(SubmitError::TooLong { len, max });
        }
        if self.requests.len() + self.events.len() >= self.config.open_max {
            return Err(SubmitError::Full); // C6
        }
        Ok(())
    }

    #[inline(always)]
    fn add_request(
        &mut self,
        now: Instant,
        number: u64,
        policy: Policy,
        body: &[u8],
        tag: u64,
    ) -> Result<Place, SubmitError> {
        let give_up_at = now + self.config.give_up_after;
        let place =
            self.requests.add(number, || Open::new(number, tag, policy, Body::EMPTY, give_up_at));
        let Some(place) = place else {
            unreachable!("C6: the table has room for open_max requests")
        };
        if !self.pool.copy_into(&mut self.requests.get_mut(place).body, body) {
            self.requests.remove(place);
            return Err(SubmitError::Full);
        }
        self.counters.submitted += 1;
        Ok(place)
    }

    /// Runs the timers that are due. Calling it early is harmless.
    pub fn tick(&mut self, now: Instant) {
        self.set_now(now);
        let now = self.now;
        self.reassembly.expire(now, &mut self.pool);
        self.long.expire(now);
        while let Some(place) = self.requests.oldest_fresh() {
            if self.requests.get(place).give_up_at > now {
                break;
            }
            self.end(place, |tag, number| Event::NotSent { tag, number });
        }
        if self.requests.scan_at <= now {
            self.expire_unsent();
        }
        if self.reply_window.is_some() {
            self.advance_reply_window();
        }
        while let Some(place) = self.requests.poll_due(now) {
            self.on_due(place);
        }
        self.settle_reads();
        self.detect_losses();
        if self.congestion.is_some() {
            self.follow_congestion();
        }
    }

    /// The latest time at which to call [`Self::tick`]. `None` if nothing is in flight and no query is scheduled.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let opening = match &self.link {
            Link::Opening(opening) if opening.due != Instant::MAX => Some(opening.due),
            _ => None,
        };
        let question = self.contacts.due().filter(|_| !matches!(self.link, Link::Closed));
        let first = |one: Option<Instant>, other: Option<Instant>| {
            one.zip(other).map(|(one, other)| one.min(other)).or(one).or(other)
        };
        let own = first(self.requests.deadline(), first(opening, question));
        let own = first(own, first(self.loss_deadline(), self.congestion_deadline()));
        if self.long.is_empty() && self.reassembly.is_empty() {
            return own;
        }
        [self.long_deadline(), self.reassembly.deadline(), self.reassembly.ask_deadline()]
            .into_iter()
            .fold(own, first)
    }

    /// Returns the oldest pending event.
    #[inline]
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// The session ID, once the session is open. `Some(0)` for a client without sessions.
    #[must_use]
    pub fn session(&self) -> Option<u64> {
        self.link.session()
    }

    /// The ID of the cluster in which the session is open, if it is. An optional session belongs to no cluster.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        match &self.link {
            Link::Open(session) if !self.is_session_optional => Some(session.cluster),
            _ => None,
        }
    }

    /// Number of requests that have no outcome yet.
    #[must_use]
    pub fn open(&self) -> usize {
        self.requests.len()
    }

    /// The longest request that this client can send, in bytes.
    #[must_use]
    pub fn body_max(&self) -> usize {
        let policy = Policy::Replicated;
        match self.config.mode {
            Mode::Plain => Form::PlainRequest { request_id: 0, policy }.body_max(),
            _ => usize::from(PACKETS_MAX) * (EXTENDED_PAYLOAD - self.trailer()),
        }
    }

    /// Why the last attempt to open a session was refused. Cleared when a session opens. [`Reason::AboveWindow`] means
    /// that the cluster has reached its session limit.
    #[must_use]
    pub fn opening_refusal(&self) -> Option<Reason> {
        self.opening_refusal.map(|refusal| refusal.reason)
    }

    /// Counters since the client was created.
    #[must_use]
    pub fn counters(&self) -> &ClientCounters {
        &self.counters
    }

    /// Dropped packets by reason.
    #[must_use]
    pub fn drops(&self) -> DropCounters {
        let mut drops = self.drops;
        drops.add(self.reassembly.drops());
        drops
    }

    fn set_now(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    /// The next request number. Skips 16-bit IDs that are still live (C5).
    #[inline(always)]
    fn next_number(&mut self) -> Option<u64> {
        loop {
            let window = self.link.window();
            let next = self.numbers.peek(self.now, window, self.config.plain_window)?;
            if self.config.mode != Mode::Plain {
                return Some(next);
            }
            let id = u64::from(low_16(next));
            if self.requests.find(id).is_none() {
                return Some(id);
            }
            self.numbers.take(self.now);
        }
    }

    fn open_session(&mut self) {
        if !self.is_session_optional {
            self.numbers.restart();
        }
        (self.congestion, self.reply_window) = (None, None);
        self.order.iter_mut().for_each(|order| order.restart());
        self.own_writes().into_iter().for_each(|writes| *writes = OwnWrites::default());
        self.link = Link::Opening(Opening::new(self.random.next_nonzero(), self.now));
    }

    /// Ends a request with this event. The closing request produces no such event and ends the session instead.
    fn end(&mut self, place: Place, event: impl FnOnce(u64, u64) -> Event) {
        if self.requests.get(place).closes {
            return self.end_closing(place, event(0, 0));
        }
        self.end_only(place, event);
        self.close_if_done();
    }

    fn end_only(&mut self, place: Place, event: impl FnOnce(u64, u64) -> Event) {
        self.stop_sending(place);
        let open = self.requests.remove(place);
        if open.stale_attempt.is_some() {
            self.stale.open -= 1;
        } else {
            self.numbers.end(open.number);
        }
        let event = event(open.tag, open.number);
        if let Some(order) = self.order.as_mut().filter(|_| open.stale_attempt.is_none()) {
            let was_executed = matches!(
                event,
                Event::Answered { .. } | Event::Refused { reason: Reason::NotKept, .. }
            );
            order.ended(&open, was_executed, &mut self.pool);
        }
        if let Some(writes) = self.own_writes().filter(|_| !matches!(event, Event::Answered { .. }))
        {
            writes.note_unanswered(open.number, open.policy == Policy::Replicated);
        }
        self.pool.give_back(open.body);
        if open.closes {
            return;
        }
        match &event {
            Event::Answered { .. } => {
                self.counters.answered += 1;
                self.stale.answered += u64::from(open.stale_attempt.is_some());
            }
            Event::Refused { .. } => self.counters.refused += 1,
            Event::Unknown { .. } => self.counters.unknown += 1,
            Event::NotSent { .. } => self.counters.not_sent += 1,
            Event::SessionOpened { .. } | Event::SessionLost { .. } | Event::Closed => {}
        }
        self.events.push_back(event);
    }

    /// Queues a session event. A caller that does not poll may miss session events, but never request events.
    fn tell(&mut self, event: Event) {
        if self.events.len() + self.requests.len() < self.config.open_max + SESSION_EVENTS {
            self.events.push_back(event);
        }
    }
}
