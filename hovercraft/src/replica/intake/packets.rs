//! Client packets: parsing, admission, reassembly, queries and refusals (design HC6d, HC10).

use core::net::SocketAddr;

use r2p2::Instant;
use r2p2::answer::{self, AnswerForm};
use r2p2::drops::DropReason;
use r2p2::extension::{Extension, Flags};
use r2p2::header::{MessageKind, Place};
use r2p2::packet::Packet;
use r2p2::reassembly::{Arrived, Progress, Request as Incoming};
use r2p2::refusal::{Reason, Refusal};
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::{LogIndex, NodeId};

use super::kind_of;
use crate::command::{AnswerTo, WANTED_MAX};
use crate::entry::EntryKind;
use crate::replica::{Mode, Replica, Stage};
use crate::ring::Command;
use crate::spans::Span;
use crate::strangers;
use crate::trace::Phase;

/// The reserve for starved clients is the limit on admitted requests divided by this.
pub(super) const RESERVE_PART: u64 = 8;

/// A received packet, as the back end delivers it.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The source address.
    pub from: SocketAddr,
    /// Whether it was sent to the multicast group rather than to this node's own address.
    pub group: bool,
    /// The earliest time at which it can have arrived (HC8).
    pub not_before: Instant,
    /// UDP payload.
    pub bytes: &'a [u8],
}

/// How a request has reached this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Source {
    /// The client sent it to all nodes.
    Group,
    /// The client sent it to this node alone.
    Client,
    /// This follower forwarded it.
    Follower(NodeId),
}

impl Replica {
    /// Handles any client packet but a whole request of a session.
    #[inline(always)]
    pub(super) fn receive_client(&mut self, now: Instant, arrival: &Arrival<'_>) {
        if !self.receive_continuation(now, arrival) {
            self.parse_packet(now, arrival);
        }
    }

    #[inline(never)]
    fn parse_packet(&mut self, now: Instant, arrival: &Arrival<'_>) {
        let packet = match Packet::parse(arrival.bytes) {
            Ok(packet) => packet,
            Err(error) => {
                self.counters.bad_packets += 1;
                let form = answer::not_understood(arrival.bytes, error);
                let form = form.filter(|_| !arrival.group || self.leads());
                return form.map_or((), |form| self.refuse(form, arrival.from, Reason::Failed));
            }
        };
        if arrival.group {
            self.multicast_watch.hear();
        }
        let signed = ClientAddress::from(arrival.from).key().is_some();
        if signed && !self.is_safe_to_repeat(now, arrival, &packet) {
            return;
        }
        match packet.header.kind {
            MessageKind::Request if packet.asks_members() => {
                self.on_members_asked(now, arrival, &packet);
            }
            MessageKind::Request => self.on_request_packet(now, arrival, &packet),
            MessageKind::Ack => self.on_packets_wanted(arrival, &packet),
            _ => self.counters.unexpected_packets += 1,
        }
    }

    fn on_request_packet(&mut self, now: Instant, arrival: &Arrival<'_>, packet: &Packet<'_>) {
        let copies = packet.extension.is_some_and(|extension| extension.flags.copies);
        let group = self.count_request_packet(now, arrival, copies);
        if !self.takes_requests() {
            self.counters.not_standing += 1;
            return;
        }
        if let Some(Extension { session: session @ 1.., number, flags, .. }) = packet.extension {
            let asked = strangers::Asked { session, group, repeats: flags.repeats };
            if !self.is_for_us(arrival, asked, number) {
                return;
            }
        }
        self.reassemble(now, &Arrival { group, ..*arrival }, packet);
    }

    /// Adds a packet to its request, and handles the request once it is complete.
    pub(super) fn reassemble(&mut self, now: Instant, arrival: &Arrival<'_>, packet: &Packet<'_>) {
        let (client, leads) = (ClientAddress::from(arrival.from), self.leads());
        let first = matches!(packet.header.place, Place::First { .. });
        let long_plain = first && !packet.header.place.is_single() && packet.extension.is_none();
        // HC6d: only the leader handles a long standard R2P2 request that was multicast. Followers recover the body.
        if long_plain && arrival.group && !leads {
            if packet.header.policy.is_replicated() {
                self.note_long_plain(now);
            }
            return;
        }
        let fits_reserve = |it: Extension| self.fits_reserve(it.session, it.flags, it.above_floor);
        if first && leads && self.is_overloaded() && !packet.extension.is_some_and(fits_reserve) {
            if packet.extension.is_some_and(|it| it.flags.repeats) {
                self.note_direct_retry(now, client);
            }
            self.counters.refused_overload += 1;
            return self.refuse(form_of(packet), arrival.from, Reason::Overload);
        }
        if first {
            self.trace.record(Phase::Received, LogIndex::ZERO, &id_of(&form_of(packet), client));
        }
        let arrived = Arrived { now, not_before: arrival.not_before, from: client };
        let progress = self.intake.reassembly.request(arrived, packet, &mut self.pool);
        if matches!(progress, Progress::Whole(_) | Progress::Partial) {
            self.counters.body_bytes_copied += packet.payload.len() as u64;
        }
        match progress {
            Progress::Whole(mut request) => {
                if !packet.header.place.is_single() {
                    self.record_span(Span::Complete, request.age_from);
                    request.start_age_at_last_packet(arrival.not_before);
                }
                let source = if arrival.group { Source::Group } else { Source::Client };
                self.on_request(now, request, source);
            }
            Progress::Partial | Progress::Duplicate if long_plain => {
                let packet = answer::ack(packet.header.request_id);
                self.outbox.to_client(arrival.from, &[&packet]);
            }
            Progress::Partial | Progress::Duplicate => {}
            Progress::Dropped(DropReason::TooLong) => {
                let says = first || packet.header.place.is_last();
                if says && (!arrival.group || leads) {
                    self.refuse(form_of(packet), arrival.from, Reason::TooLarge);
                }
            }
            Progress::Dropped(_) => self.evict_for_space(),
        }
    }

    /// The last client that used a session of another cluster, for example one with the same multicast address.
    #[must_use]
    pub fn stranger(&self) -> Option<SocketAddr> {
        self.intake.foreign_client
    }

    /// Asks clients for the missing packets of partial session requests (HC6d).
    pub(in crate::replica) fn send_packets_wanted(&mut self, now: Instant) {
        if !self.asks_clients() {
            return;
        }
        let mut payload = [0; 4 * r2p2::ack::PAIRS_MAX - r2p2::signed::MAC_LEN];
        while let Some(ask) = self.intake.reassembly.poll_wanted(now, &mut payload) {
            let head = answer::wanted(ask.session, ask.number);
            self.outbox.to_client(ask.to.socket(), &[&head, &payload[..ask.len]]);
            self.counters.packets_wanted += 1;
        }
    }

    /// Followers in mode `hovercraft` recover missing bodies from other nodes. Asking the client would only keep a
    /// partial request alive (HC6d).
    pub(super) fn asks_clients(&self) -> bool {
        self.leads() || self.settings.mode != Mode::Hovercraft
    }

    #[inline(always)]
    pub(in crate::replica) fn is_overloaded(&self) -> bool {
        let bounds = (self.settings.in_system_max, self.settings.commands_max);
        let most = if self.membership.stage() == Stage::Unreplicated { bounds.1 } else { bounds.0 };
        self.in_system() >= most.into()
    }

    /// Whether a request may exceed `in_system_max`, because its client has no other one admitted (HC20f). A client with
    /// many requests in flight would otherwise take every free place.
    #[cold]
    pub(super) fn fits_reserve(&self, session: u64, flags: Flags, above_floor: u16) -> bool {
        let most = u64::from(self.settings.in_system_max);
        is_starved(session, flags, above_floor)
            && self.membership.stage() == Stage::Member
            && self.in_system() < most + most.div_ceil(RESERVE_PART)
    }

    /// Handles a complete request.
    pub(super) fn on_request(&mut self, now: Instant, request: Incoming, source: Source) {
        let group = source == Source::Group;
        self.trace.record(Phase::Complete, LogIndex::ZERO, &request.id);
        let asker = AnswerTo {
            client: request.client,
            plain: request.plain,
            session: request.id.session,
            number: request.id.number,
            asked: request.age_from,
        };
        if request.body.len() > self.dispatch.limits().request_max as usize {
            self.pool.give_back(request.body);
            if !group || self.leads() {
                self.refuse_asker(&asker, Reason::TooLarge);
            }
            return;
        }
        let ordered = request.policy.is_replicated();
        if self.settings.mode == Mode::Unreplicated {
            if is_retried_read(&request) {
                return self.on_retried_read_alone(now, request, asker);
            }
            self.execute_unreplicated(now, request, asker);
        } else if ordered {
            self.note_session_used(request.client, request.id.session);
            if request.flags.repeats || request.flags.opens {
                if self.leads() {
                    self.note_lost_reply(now, &request, source);
                }
                if is_retried_read(&request) {
                    return self.on_retried_read(now, request, asker, group);
                }
            }
            self.admit(now, request, asker, group);
        } else {
            self.query(request, asker, group);
        }
    }

    /// Answers a query from the current state, without a log entry. The node must have caught up once.
    fn query(&mut self, request: Incoming, asker: AnswerTo, group: bool) {
        let alone = !group || self.leads();
        if !alone
            || !self.dispatch.has_caught_up()
            || self.dispatch.outstanding() >= self.settings.commands_max
        {
            self.counters.queries_ignored += 1;
            return self.pool.give_back(request.body);
        }
        self.counters.queries += 1;
        let body = request.body.clone();
        self.pool.give_back(request.body);
        self.command(Command::Query { body, to: asker, refuse: true });
    }

    /// Handles a client's request to retransmit packets of a long reply.
    fn on_packets_wanted(&mut self, arrival: &Arrival<'_>, packet: &Packet<'_>) {
        let wanted = packet.extension.filter(|extension| extension.flags.wanted);
        let parsed = r2p2::ack::Wanted::parse(packet.payload);
        let (Some(extension), Ok(parsed)) = (wanted, parsed) else {
            self.counters.bad_packets += 1;
            return;
        };
        let mut ranges = [(0, 0); WANTED_MAX];
        for (range, hole) in ranges.iter_mut().zip(parsed.ranges(r2p2::header::PACKETS_MAX)) {
            *range = (hole.start, hole.end - hole.start);
        }
        if self.dispatch.outstanding() < self.settings.commands_max {
            self.command(Command::Wanted {
                client: ClientAddress::from(arrival.from),
                session: extension.session,
                number: extension.number,
                ranges,
            });
        }
    }

    pub(in crate::replica) fn refuse_asker(&mut self, asker: &AnswerTo, reason: Reason) {
        let form = AnswerForm::new(&asker.id(), asker.plain);
        self.refuse(form, asker.client.socket(), reason);
    }

    pub(super) fn refuse(&mut self, form: AnswerForm, to: SocketAddr, reason: Reason) {
        self.send_refusal(form, to, Refusal::new(reason));
    }

    pub(in crate::replica) fn send_refusal(
        &mut self,
        form: AnswerForm,
        to: SocketAddr,
        refusal: Refusal,
    ) {
        let reason = refusal.reason;
        self.intake.refusals.count(reason);
        self.intake.deaf_leader.declined = true;
        let id = id_of(&form, ClientAddress::from(to));
        let (nobody, detail) = (NodeId::default(), reason as u16);
        self.trace.record_more(Phase::Refused, LogIndex::ZERO, &id, nobody, detail);
        self.outbox.to_client(to, &[&form.refusal(refusal)]);
    }
}

/// Whether a request opens a session, or retries the oldest one of its session (HC20f).
pub(super) fn is_starved(session: u64, flags: Flags, above_floor: u16) -> bool {
    flags.opens || (session != 0 && flags.repeats && above_floor == 0)
}

fn is_retried_read(request: &Incoming) -> bool {
    request.flags.repeats && kind_of(request) == Some(EntryKind::Read)
}

fn id_of(form: &AnswerForm, client: ClientAddress) -> RequestId {
    match *form {
        AnswerForm::Plain { request_id } => RequestId::new(client, 0, request_id.into()),
        AnswerForm::Extended { session, number } => RequestId::new(client, session, number),
    }
}

pub(super) fn form_of(packet: &Packet<'_>) -> AnswerForm {
    match packet.extension {
        None => AnswerForm::Plain { request_id: packet.header.request_id },
        Some(extension) => {
            AnswerForm::Extended { session: extension.session, number: extension.number }
        }
    }
}
