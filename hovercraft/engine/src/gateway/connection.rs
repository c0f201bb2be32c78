//! One client of the gateway: its handshake, its rights, and its bounded output (W2).

use core::time::Duration;
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use hovercraft::wire::MacKey;
use hovercraft_config::Encryption;
use hovercraft_streams::frame::{Channel, Frame, Role};
use hovercraft_streams::wire::{End, Operation, REQUEST_FRAME_MAX, Record, Request, UPGRADED};
use hovercraft_streams::{Feed, Fill, Mirror};
use hovercraft_tls::Stream;
use r2p2::service::Outcome;
use r2p2::signed::ClientKey;
use socket2::SockRef;

use super::HostStatus;
use super::port::ReadResult;
use crate::http::clear_text;

/// A frame takes no more events from this length on. The kernel queues as many unsent bytes.
const FRAME_LEN: u16 = u16::MAX;

/// How long a client may take for its first request, or to read the last record.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the connection of a reader stays open without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) enum State {
    /// It waits for a request until this time.
    Idle(Instant),
    Listening(Feed),
    Reading(PendingRead),
    /// It sends its last output until this time.
    Ending(Instant),
    Closed,
}

#[derive(Debug)]
pub(super) struct PendingRead {
    pub(super) index: u64,
    pub(super) body: Arc<[u8]>,
    pub(super) since: Instant,
    /// Whether the executing thread has found that it is behind the index.
    pub(super) is_early: bool,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) socket: Stream,
    pub(super) state: State,
    /// Its listener was sent more than a heartbeat. The hub resets this.
    pub(super) has_got_events: bool,
    peer: SocketAddr,
    nonce: [u8; 16],
    /// `None` before the first request.
    channel: Option<Channel>,
    key: Option<ClientKey>,
    input: Vec<u8>,
    /// The records of the next frame.
    records: Vec<u8>,
    output: Vec<u8>,
    /// The bytes of `output` that the stream has taken.
    sent: usize,
    /// The members that the client was last told of.
    members: Vec<SocketAddr>,
    heartbeat: Duration,
    sent_at: Instant,
}

impl Connection {
    pub(super) fn new(socket: Stream, now: Instant) -> io::Result<Self> {
        socket.socket().set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_notsent_lowat(FRAME_LEN.into())?;
        let nonce: [u8; 16] = rand::random();
        Ok(Self {
            peer: socket.socket().peer_addr()?,
            socket,
            state: State::Idle(now + HANDSHAKE_TIMEOUT),
            has_got_events: false,
            nonce,
            channel: None,
            key: None,
            input: Vec::new(),
            records: Vec::new(),
            output: [UPGRADED, &nonce].concat(),
            sent: 0,
            members: Vec::new(),
            heartbeat: Duration::ZERO,
            sent_at: now,
        })
    }

    /// Whether the client has not taken all output.
    pub(super) fn is_blocked(&self) -> bool {
        !self.output.is_empty()
    }

    /// The bytes that it holds for its client.
    pub(super) fn output_len(&self) -> usize {
        self.output.len()
    }

    /// Reads what has arrived, and starts the request if it is complete.
    pub(super) fn receive(&mut self, now: Instant, host: &HostStatus) {
        let mut chunk = [0; 4_096];
        while !matches!(self.state, State::Closed) {
            match self.socket.read(&mut chunk) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // A client has one request at a time.
                Ok(len @ 1..) if matches!(self.state, State::Idle(_)) && !self.is_blocked() => {
                    self.input.extend_from_slice(&chunk[..len]);
                }
                _ => return self.state = State::Closed,
            }
            let input = core::mem::take(&mut self.input);
            match Frame::parse(&input, REQUEST_FRAME_MAX) {
                Ok(None) => self.input = input,
                Ok(Some(frame)) if frame.len == input.len() => self.begin(now, &frame, host),
                _ => self.state = State::Closed,
            }
        }
    }

    fn begin(&mut self, now: Instant, frame: &Frame<'_>, host: &HostStatus) {
        if !self.authenticate(frame, host) {
            // A node learns the keys from the log.
            let is_behind = host.cluster == 0 || host.access.lacks_keys() || host.stall.is_some();
            let end = if is_behind { End::Unavailable } else { End::Forbidden };
            return self.end(now, end, "the node does not know this client key");
        }
        let Some(request) = Request::parse(frame.payload) else {
            return self.end(now, End::Unsupported, "the node does not understand the request");
        };
        if let Some((end, text)) = self.objection(host) {
            return self.end(now, end, text);
        }
        if ![0, host.cluster].contains(&request.cluster) {
            return self.end(now, End::OtherCluster, "");
        }
        self.heartbeat = Duration::from_millis(request.heartbeat_ms.clamp(50, 60_000));
        let accepted = self.acceptance(host);
        self.state = match request.operation {
            Operation::Listen(listen) => {
                match Feed::new(listen, host.cluster, self.key.as_ref().map(ClientKey::id)) {
                    Ok(feed) => State::Listening(feed),
                    Err(refusal) => return self.end_with(now, &refusal),
                }
            }
            Operation::Read { index, body } => State::Reading(PendingRead {
                index,
                body: body.into(),
                since: now,
                is_early: false,
            }),
            Operation::Voters => return self.send_voters(now, &accepted, host),
            _ => return self.end(now, End::Unsupported, "the node does not serve this request"),
        };
        accepted.write(&mut self.records);
    }

    fn acceptance(&mut self, host: &HostStatus) -> Record<'static> {
        self.members.clone_from(&host.members);
        Record::Accepted { cluster: host.cluster, members: host.members.clone() }
    }

    fn send_voters(&mut self, now: Instant, accepted: &Record<'_>, host: &HostStatus) {
        let Some(votes) = &host.votes else {
            return self.end(now, End::Unsupported, "an observer does not know the voters");
        };
        let body: Vec<u8> = votes.iter().map(|&is_voter| is_voter.into()).collect();
        accepted.write(&mut self.records);
        self.reply(now, &Record::Reply { index: host.applied, is_failed: false, body: &body });
    }

    fn reply(&mut self, now: Instant, reply: &Record<'_>) {
        reply.write(&mut self.records);
        self.state = State::Idle(now + IDLE_TIMEOUT);
        self.send_records(now);
    }

    /// Verifies a frame. The first one also shows which key the client has.
    fn authenticate(&mut self, frame: &Frame<'_>, host: &HostStatus) -> bool {
        if let Some(channel) = &mut self.channel {
            return channel.accept(Role::Client, frame);
        }
        let keys =
            if frame.is_signed() { known_keys(host).map(Some).collect() } else { vec![None] };
        for key in keys {
            let mut channel = Channel::new(key.as_ref().map(MacKey::from), self.nonce);
            if channel.accept(Role::Client, frame) {
                (self.channel, self.key) = (Some(channel), key);
                return true;
            }
        }
        false
    }

    /// Why this client cannot be served now.
    fn objection<'a>(&self, host: &'a HostStatus) -> Option<(End, &'a str)> {
        if host.cluster == 0 {
            return Some((End::Unavailable, "the node has not joined a cluster yet"));
        }
        if host.access.encryption == Encryption::Required && !self.socket.is_encrypted() {
            return Some((End::Forbidden, clear_text::REFUSAL));
        }
        let list = &host.access.list;
        let is_admitted = match &self.key {
            Some(key) => {
                list.key(key.id()).is_some_and(|grant| grant.key == *key)
                    || known_keys(host).any(|known| known == *key)
            }
            None if list.is_open() => !host.access.asks_for_keys,
            None => list.right_of(self.peer.into()).is_some(),
        };
        if !is_admitted {
            return Some((End::Forbidden, "the access list does not admit this client"));
        }
        self.key.iter().for_each(|key| host.access.uses.note(key.id()));
        host.defect.as_deref().map(|defect| (End::Unavailable, defect))
    }

    /// Enforces timeouts, and changes of the host or its access list. Tells a listener when the members change.
    pub(super) fn check(&mut self, now: Instant, host: &HostStatus) {
        match self.state {
            State::Idle(until) | State::Ending(until) if until <= now => self.state = State::Closed,
            State::Reading(ref read)
                if read.is_early
                    && read.index > host.applied
                    && now >= read.since + self.heartbeat =>
            {
                let text =
                    format!("the node has applied the log only up to index {}", host.applied);
                self.end(now, End::Unavailable, &text);
            }
            State::Listening(_) | State::Reading(_) => {
                if let Some((end, text)) = self.objection(host) {
                    return self.end(now, end, text);
                }
                // W2: one such record waits at a time.
                let is_listening = matches!(self.state, State::Listening(_));
                if is_listening && self.members != host.members && self.records.is_empty() {
                    self.acceptance(host).write(&mut self.records);
                }
            }
            _ => {}
        }
    }

    /// Sends a listener its next frame, or a heartbeat. Returns whether it has more to send at once.
    pub(super) fn feed(&mut self, now: Instant, mirror: &Mirror) -> bool {
        let State::Listening(feed) = &mut self.state else { return false };
        if !self.output.is_empty() {
            return false;
        }
        // The acceptance goes ahead of the events, whose frame may take long on a slow link.
        let limit = if self.records.is_empty() { FRAME_LEN.into() } else { 0 };
        let fill = feed.fill(mirror, limit, &mut self.records);
        self.has_got_events |= !self.records.is_empty();
        if fill == Fill::Ended {
            self.state = State::Ending(now + HANDSHAKE_TIMEOUT);
        } else if self.records.is_empty() && now >= self.sent_at + self.heartbeat {
            feed.write_progress(mirror, &mut self.records);
        }
        if !self.records.is_empty() {
            self.send_records(now);
        }
        fill == Fill::More && !self.is_blocked()
    }

    /// Continues a read with the executing thread's result.
    pub(super) fn finish_read(&mut self, now: Instant, result: &ReadResult) {
        let State::Reading(read) = &mut self.state else { return };
        match *result {
            ReadResult::Reply { index, outcome, ref body } => {
                let is_failed = outcome == Outcome::Failed;
                self.reply(now, &Record::Reply { index, is_failed, body });
            }
            ReadResult::Early => read.is_early = true,
            ReadResult::Refused(text) => self.end(now, End::Unsupported, text),
        }
    }

    /// Sends the last record. A node that ends a request at once has not accepted it.
    pub(super) fn end(&mut self, now: Instant, end: End, text: &str) {
        self.records.clear();
        self.end_with(now, &Record::End(end, text));
    }

    fn end_with(&mut self, now: Instant, last: &Record<'_>) {
        last.write(&mut self.records);
        self.state = State::Ending(now + HANDSHAKE_TIMEOUT);
        self.send_records(now);
    }

    fn send_records(&mut self, now: Instant) {
        let channel = self.channel.get_or_insert_with(|| Channel::new(None, self.nonce));
        channel.write(Role::Node, &self.records, &mut self.output);
        self.records.clear();
        self.records.shrink_to(2 * usize::from(FRAME_LEN));
        self.sent_at = now;
        self.flush();
    }

    /// Passes the output to the kernel, as far as that has room.
    pub(super) fn flush(&mut self) {
        while self.sent < self.output.len() {
            match self.socket.write(&self.output[self.sent..]) {
                Ok(len @ 1..) => self.sent += len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                _ => return self.state = State::Closed,
            }
        }
        match self.socket.flush() {
            Ok(()) => self.output.clear(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            Err(_) => return self.state = State::Closed,
        }
        self.output.shrink_to(2 * usize::from(FRAME_LEN));
        self.sent = 0;
        if matches!(self.state, State::Ending(_)) {
            self.state = State::Closed;
        }
    }
}

/// The cluster keys and the client keys.
fn known_keys(host: &HostStatus) -> impl Iterator<Item = ClientKey> {
    let cluster = host.cluster_keys.iter().flat_map(|it| [Some(it.first_mac()), it.second_mac()]);
    let clients = host.access.list.keys().iter().map(|grant| grant.key.clone());
    cluster.flatten().map(ClientKey::from).chain(clients)
}
