//! The window for paced requests, which keeps them from filling a slow link on their way (design HC20g).
//!
//! No node acknowledges the packets of a request. But a membership query waits in the same queues, so its answer shows
//! that the packets before it have arrived or are lost. The client uses such queries as probes.
//!
//! Invariants:
//! - U1. At most a window of packets is unconfirmed. The window adds about [`QUEUE_TARGET`] to a probe's round trip.
//! - U2. While its packets are unconfirmed, a request is not retried, and no packet of it is sent again.
//! - U3. Probes that stay unanswered for a retry timeout end that wait, so a dead server delays no retry. After
//!   `retry_max` without an answer, the window is suspended until one comes. A node can take requests and answer no query.
//! - U4. Probes and their answers are no evidence about the group address or a middlebox.

use core::net::SocketAddr;
use core::time::Duration;

use super::Client;
use crate::Instant;
use crate::ack::Wanted;
use crate::drops::DropReason;
use crate::members::{self, MemberList};
use crate::pacing::PacedPacket;
use crate::packet::Packet;
use crate::table::Place;

/// U1. It is well below the shortest default election timeout, because heartbeats may share the queue.
const QUEUE_TARGET: Duration = Duration::from_millis(20);

/// The window at first, and its bounds, in packets.
const WINDOW_FIRST: u64 = 16;
const WINDOW_MIN: u64 = 4;
const WINDOW_MAX: u64 = 4_096;

/// The shortest wait before a probe is repeated. The leader asks for missing packets after about as long.
const REPEAT_MIN: Duration = Duration::from_millis(2);

/// The probe whose round trip is being measured.
#[derive(Clone, Copy, Debug)]
struct Timed {
    /// The number of packets before it, and how many of those were unconfirmed.
    sent: u64,
    ahead: u64,
    at: Instant,
}

/// The state of the window. A probe's nonce is `base` plus the number of packets before it.
#[derive(Clone, Debug)]
pub(super) struct Upload {
    base: u64,
    /// The packets that were sent, that a probe has followed, and that an answer has confirmed.
    sent: u64,
    probed: u64,
    confirmed: u64,
    window: u64,
    /// Whether the window has been used up since it was last adapted.
    was_full: bool,
    /// The destination of the last packet.
    to: SocketAddr,
    /// Since when packets are unconfirmed without any answer.
    waiting_since: Instant,
    /// U3: the first such time of all waits that have ended without an answer since the last one.
    silent_since: Option<Instant>,
    is_suspended: bool,
    /// The last packet has ended a request, and no probe has followed it.
    has_ended_request: bool,
    probed_at: Instant,
    timed: Option<Timed>,
    /// The last round trip of a probe, and the shortest one.
    round_trip: Duration,
    least: Duration,
}

impl Upload {
    fn new(base: u64, to: SocketAddr) -> Self {
        Self {
            base,
            sent: 0,
            probed: 0,
            confirmed: 0,
            window: WINDOW_FIRST,
            was_full: false,
            to,
            waiting_since: Instant::ZERO,
            silent_since: None,
            is_suspended: false,
            has_ended_request: false,
            probed_at: Instant::ZERO,
            timed: None,
            round_trip: Duration::ZERO,
            least: Duration::MAX,
        }
    }

    fn unconfirmed(&self) -> u64 {
        self.sent - self.confirmed
    }

    /// U1.
    fn is_full(&self) -> bool {
        self.unconfirmed() >= self.window && !self.is_suspended
    }

    /// Stops waiting for the unconfirmed packets.
    fn give_up(&mut self) {
        (self.probed, self.confirmed) = (self.sent, self.sent);
        (self.timed, self.has_ended_request) = (None, false);
    }

    fn probe_due(&self) -> Option<Instant> {
        if self.has_ended_request || 2 * (self.sent - self.probed) >= self.window {
            return Some(Instant::ZERO);
        }
        // A probe or its answer may be lost. The pauses double while no answer comes.
        let waited = self.probed_at.saturating_sub(self.waiting_since);
        let pause = waited.max(2 * self.round_trip).max(REPEAT_MIN);
        (self.unconfirmed() > 0).then(|| self.probed_at.max(self.waiting_since) + pause)
    }

    /// U1: scales the packets that were ahead of a probe by the delay that they have caused.
    fn adapt(&mut self, ahead: u64, round_trip: Duration, least_of_requests: Option<Duration>) {
        self.round_trip = round_trip;
        self.least = self.least.min(round_trip).min(least_of_requests.unwrap_or(Duration::MAX));
        let scaled = |allowed: Duration, caused: Duration| {
            let packets = u128::from(ahead) * allowed.as_nanos() / caused.as_nanos().max(1);
            u64::try_from(packets).unwrap_or(u64::MAX)
        };
        let target = self.least + QUEUE_TARGET;
        let fitting = scaled(target, round_trip);
        let window = if round_trip > target {
            fitting.clamp(self.window / 2, self.window)
        } else if core::mem::take(&mut self.was_full) {
            // On a long path, that factor is close to one even while the link is nearly idle.
            let of_idle_link = scaled(QUEUE_TARGET / 2, round_trip.saturating_sub(self.least));
            fitting.max(of_idle_link).clamp(self.window, 2 * self.window)
        } else {
            self.window
        };
        self.window = window.clamp(WINDOW_MIN, WINDOW_MAX);
    }
}

impl Client {
    fn may_pace(&self) -> bool {
        self.upload.as_ref().is_none_or(|upload| !upload.is_full())
    }

    /// Call it before a long request is queued. No probe has followed up on requests that have ended.
    pub(super) fn begin_upload(&mut self) {
        if let Some(upload) = self.upload.as_mut().filter(|_| self.long.is_empty()) {
            upload.give_up();
            upload.silent_since = None;
        }
    }

    /// The long request whose packet leaves now.
    #[inline]
    pub(super) fn next_long(&mut self) -> Option<Place> {
        let place = self.long.next_place(self.now, self.may_pace())?;
        let can_probe = self.contacts.reachability.is_enabled() && self.loss.is_adaptive();
        if let Some(packet) = self.long.paced_packet(place).filter(|_| can_probe) {
            self.count_upload(packet);
        }
        Some(place)
    }

    /// When a long request or a probe next needs attention.
    pub(super) fn long_deadline(&self) -> Option<Instant> {
        self.long.deadline_if(self.may_pace()).into_iter().chain(self.probe_deadline()).min()
    }

    fn count_upload(&mut self, PacedPacket { number, to, is_last }: PacedPacket) {
        let upload = match &mut self.upload {
            Some(upload) => upload,
            // The highest bit is clear, which leaves room for the count.
            None => self.upload.insert(Upload::new((self.random.next() >> 1) | 1, to)),
        };
        if upload.unconfirmed() == 0 {
            upload.waiting_since = self.now;
        }
        upload.sent += 1;
        upload.was_full |= upload.is_full();
        upload.has_ended_request = is_last;
        upload.to = to;
        if let Some(place) = self.requests.find(number) {
            self.requests.get_mut(place).uploaded_through = upload.sent;
        }
    }

    fn probe_deadline(&self) -> Option<Instant> {
        self.upload.as_ref().filter(|_| !self.long.is_empty())?.probe_due()
    }

    /// The destination of a probe that is due. Its header is in [`Client::head`].
    #[cold]
    pub(super) fn send_probe(&mut self) -> Option<SocketAddr> {
        self.probe_deadline().filter(|&due| due <= self.now)?;
        let upload = self.upload.as_mut()?;
        let (sent, ahead) = (upload.sent, upload.unconfirmed());
        if sent > upload.probed {
            upload.timed.get_or_insert(Timed { sent, ahead, at: self.now });
        }
        (upload.probed, upload.probed_at) = (sent, self.now);
        upload.has_ended_request = false;
        self.head = members::ask(upload.base + sent);
        // A middlebox answers no query.
        let is_direct = !self.config.middleboxes.contains(&upload.to);
        let node = self.config.servers.get(self.preferred).filter(|_| !is_direct);
        Some(node.copied().unwrap_or(upload.to))
    }

    /// The number of packets before the probe that this packet answers, if it answers one.
    #[inline]
    pub(super) fn answered_probe(&self, packet: &Packet<'_>) -> Option<u64> {
        let upload = self.upload.as_ref()?;
        let number = packet.extension.filter(|it| it.session == 0)?.number;
        Some(number.wrapping_sub(upload.base)).filter(|&sent| sent <= upload.probed)
    }

    #[cold]
    pub(super) fn on_probe_answer(
        &mut self,
        sent: u64,
        packet: &Packet<'_>,
    ) -> Result<(), DropReason> {
        MemberList::parse(packet.payload)?;
        let least_of_requests = self.loss.rtt.is_known().then(|| self.loss.rtt.least());
        let Some(upload) = self.upload.as_mut().filter(|it| sent > it.confirmed) else {
            return Ok(());
        };
        (upload.confirmed, upload.waiting_since) = (sent, self.now);
        (upload.silent_since, upload.is_suspended) = (None, false);
        // If a later probe is answered first, the timed one was lost.
        if let Some(timed) = upload.timed.take_if(|it| it.sent <= sent).filter(|it| it.sent == sent)
        {
            upload.adapt(timed.ahead, self.now.saturating_sub(timed.at), least_of_requests);
        }
        Ok(())
    }

    /// U3: gives up on the unconfirmed packets if the probes have been unanswered for too long. Returns whether it has.
    fn end_silent_upload(&mut self, place: Place) -> bool {
        let patience = self.loss.timeout.saturating_mul(self.requests.get(place).tries.max(1));
        let is_silent = |it: &&mut Upload| {
            let patience = patience.max(4 * it.round_trip).min(self.config.retry_max);
            !it.is_suspended && it.unconfirmed() > 0 && self.now >= it.waiting_since + patience
        };
        let Some(upload) = self.upload.as_mut().filter(is_silent) else { return false };
        upload.give_up();
        let silent_since = *upload.silent_since.get_or_insert(upload.waiting_since);
        upload.is_suspended = self.now >= silent_since + self.config.retry_max;
        upload.window = match upload.is_suspended {
            true => WINDOW_FIRST,
            false => (upload.window / 2).clamp(WINDOW_MIN, WINDOW_FIRST),
        };
        true
    }

    /// U2: whether packets of this request may still be on their way.
    fn is_uploading(&self, place: Place) -> bool {
        let through = self.requests.get(place).uploaded_through;
        self.upload
            .as_ref()
            .is_some_and(|upload| through > upload.confirmed && !upload.is_suspended)
    }

    /// Serves a node's retransmission request, unless the packets may still be on their way (U2). It then asks again.
    pub(super) fn repeat_packets(
        &mut self,
        from: SocketAddr,
        session: u64,
        number: u64,
        wanted: Wanted<'_>,
    ) -> Result<(), DropReason> {
        if self.requests.find(number).is_some_and(|place| self.is_uploading(place)) {
            return Ok(());
        }
        if !self.long.wanted(self.now, from, session, number, wanted) {
            return Err(DropReason::NotHeld);
        }
        self.counters.asked_for_packets += 1;
        Ok(())
    }

    /// Until when the retry timer of a long request has to wait for its packets, if it has to. `is_sending` says that
    /// some are unsent.
    pub(super) fn wait_for_upload(&mut self, place: Place, is_sending: bool) -> Option<Instant> {
        let is_on_its_way = is_sending || self.is_uploading(place);
        let waits = is_on_its_way && !self.end_silent_upload(place);
        let open = self.requests.get_mut(place);
        let is_slow = waits && open.uploaded_through > 0;
        let was_slow = core::mem::replace(&mut open.is_upload_slow, is_slow);
        if is_on_its_way {
            return waits.then(|| self.now + self.config.retry_after);
        }
        // The leader may now have to pass the request on to a majority, over links that are as slow.
        let for_followers = 2 * self.now.saturating_sub(open.sent_at);
        let wait = for_followers.min(open.give_up_at.saturating_sub(self.now) / 2);
        let has_arrived = self.upload.as_ref().is_some_and(|it| it.silent_since.is_none());
        (was_slow && has_arrived).then(|| self.now + wait)
    }
}
