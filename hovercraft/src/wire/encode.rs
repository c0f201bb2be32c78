//! Encodes messages into the caller's buffer, without allocation.

use hovercraft_types::{
    ENCRYPTED_VERSION, HKDF_ENCRYPTED_VERSION, HKDF_VERSION, is_encrypted_version,
};
use raft_core::ids::{LogIndex, Member, Term};
use raft_core::message::Message;
use zerocopy::IntoBytes;
use zerocopy::byteorder::network_endian::{U16, U64};

use super::layout::{
    CONFIGURATION, DISK, GRANTED, Kind, MEMORY, PLAIN, PRE, RAFT, RawHead, TRANSFER,
    write_incarnation,
};
use super::verifier::nonce;
use super::{
    Ack, BodyQuestion, Chunk, FAST_VERSION, Forward, HEAD_LEN, Head, MAC_LEN, MacKey, NodeMessage,
    PACKET_MAX, Packet, ReportHead, RequestsWait, Ticket, VERSION, Wanted, Way,
};

mod append;

pub use append::AppendWriter;

/// Writes messages; every function returns how many bytes of the packet to send.
#[derive(Clone, Debug)]
pub struct Encoder {
    key: Option<MacKey>,
    /// Its node keeps its log on disk.
    disk: bool,
    version: u8,
    /// The version below protocol level 8. Discovery keeps it, so that a node of any release learns of the cluster.
    earlier_version: u8,
}

impl Default for Encoder {
    fn default() -> Self {
        Self::new(None)
    }
}

/// A packet being filled from the front.
#[derive(Debug)]
pub(super) struct Writer<'a> {
    packet: &'a mut Packet,
    len: usize,
    key: Option<&'a MacKey>,
    version: u8,
}

impl Encoder {
    /// With `key` every message gets a MAC, or is encrypted if the key's setting says so.
    #[must_use]
    pub fn new(key: Option<MacKey>) -> Self {
        let encrypts = key.as_ref().is_some_and(MacKey::encrypts);
        let version = if encrypts { ENCRYPTED_VERSION } else { VERSION };
        Self { key, disk: false, version, earlier_version: version }
    }

    /// One that writes [`FAST_VERSION`], if there is a key that does not encrypt.
    #[must_use]
    pub fn fast(key: Option<MacKey>) -> Self {
        match key {
            Some(ref it) if !it.encrypts() => {
                Self { version: FAST_VERSION, earlier_version: FAST_VERSION, ..Self::new(key) }
            }
            _ => Self::new(key),
        }
    }

    /// Every message gets a MAC by this key from now on.
    pub fn set_key(&mut self, key: MacKey) {
        self.replace_key(Some(key));
    }

    pub(crate) fn replace_key(&mut self, key: Option<MacKey>) {
        let new =
            if self.earlier_version == FAST_VERSION { Self::fast(key) } else { Self::new(key) };
        *self = Self { disk: self.disk, ..new };
    }

    /// Chooses between the keys of protocol level 8 and the earlier ones, until the key is replaced.
    #[doc(hidden)]
    #[inline]
    pub fn use_hkdf_keys(&mut self, is_on: bool) {
        self.version = match &self.key {
            Some(key) if is_on && key.encrypts() => HKDF_ENCRYPTED_VERSION,
            Some(_) if is_on => HKDF_VERSION,
            _ => self.earlier_version,
        };
    }

    /// The key, to tell it the cluster and the log time.
    #[inline]
    pub(crate) fn key_mut(&mut self) -> Option<&mut MacKey> {
        self.key.as_mut()
    }

    /// From now on, reports state that the node keeps its log on disk.
    pub fn keep_on_disk(&mut self) {
        self.disk = true;
    }

    /// The key, for [`super::parse()`].
    #[must_use]
    pub fn key(&self) -> Option<&MacKey> {
        self.key.as_ref()
    }

    /// A message of raft-core's without entries; an append of none, too.
    ///
    /// # Panics
    ///
    /// On an append with entries ([`Self::append`] writes it), and on a `QuorumAck`, which only an aggregator sends.
    pub fn raft(&self, packet: &mut Packet, head: &Head, message: &Message) -> usize {
        let (kind, raw) = match *message {
            Message::RequestVote { term, pre, transfer, last_index, last_term } => {
                let raw = RawHead {
                    flags: U16::new(flag(pre, PRE) | flag(transfer, TRANSFER)),
                    term: U64::new(term.to_wire()),
                    previous_index: U64::new(last_index.to_wire()),
                    previous_term: U64::new(last_term.to_wire()),
                    ..RawHead::default()
                };
                (Kind::RequestVote, raw)
            }
            Message::Vote { term, pre, granted } => {
                let flags = U16::new(flag(pre, PRE) | flag(granted, GRANTED));
                (Kind::Vote, RawHead { flags, ..of_term(term) })
            }
            Message::Ack { epoch, term, index, round } => {
                return self.ack(packet, head, Ack { epoch, term, index, round });
            }
            Message::Reject { term, previous_index, hint, round } => {
                let raw = RawHead {
                    previous_index: U64::new(previous_index.to_wire()),
                    commit: U64::new(hint.to_wire()),
                    round: U64::new(round.to_wire()),
                    ..of_term(term)
                };
                (Kind::Reject, raw)
            }
            Message::TimeoutNow { term } => (Kind::TimeoutNow, of_term(term)),
            Message::Append(append) => return self.append(packet, head, &append).finish(),
            Message::QuorumAck { .. } => panic!("only an aggregator sends a quorum's ack"),
        };
        self.begin(packet).finish(kind, head, raw)
    }

    /// An acknowledgement.
    #[inline(always)]
    pub(crate) fn ack(&self, packet: &mut Packet, head: &Head, ack: Ack) -> usize {
        let raw = RawHead {
            epoch: U64::new(ack.epoch.to_wire()),
            previous_index: U64::new(ack.index.to_wire()),
            round: U64::new(ack.round.to_wire()),
            ..of_term(ack.term)
        };
        let mut writer = self.begin(packet);
        writer.put_head(Kind::Ack, head, raw);
        writer.seal()
    }

    /// An aggregator's commit notification. `voters` is as in [`super::Aggregate`], with one applied index per
    /// configured voter.
    pub fn aggregate(&self, packet: &mut Packet, head: &Head, said: &super::Aggregate) -> usize {
        let mut writer = self.begin(packet);
        said.applied.lower.iter().for_each(|lower| writer.put(&lower.to_be_bytes()));
        let raw = RawHead {
            epoch: U64::new(said.epoch.to_wire()),
            previous_index: U64::new(said.voters.into()),
            commit: U64::new(said.index.to_wire()),
            ..of_term(said.term)
        };
        writer.finish(Kind::Aggregate, head, raw)
    }

    /// Asks for the first of `wanted` that fit, at most [`super::body::WANTED_MAX`]; at least one, which `question` is
    /// about.
    pub fn body_request(
        &self,
        packet: &mut Packet,
        head: &Head,
        question: &BodyQuestion,
        wanted: impl IntoIterator<Item = Wanted>,
    ) -> usize {
        let mut writer = self.begin(packet);
        let mut count = 0;
        for wanted in wanted.into_iter().take(super::body::WANTED_MAX) {
            writer.put(wanted.raw().as_bytes());
            count += 1;
        }
        assert!(count > 0, "a request for no body");
        let raw = RawHead { count: U16::new(count), ..of_question(question) };
        writer.finish(Kind::BodyRequest, head, raw)
    }

    /// The answer of a node that has not got `wanted` (HC1d).
    pub fn no_body(
        &self,
        packet: &mut Packet,
        head: &Head,
        question: &BodyQuestion,
        wanted: &Wanted,
    ) -> usize {
        let mut writer = self.begin(packet);
        writer.put(wanted.raw().as_bytes());
        writer.finish(Kind::NoBody, head, of_question(question))
    }

    /// One chunk of a body.
    pub fn body_chunk(&self, packet: &mut Packet, head: &Head, chunk: &Chunk<'_>) -> usize {
        let mut writer = self.begin(packet);
        writer.put(chunk.raw().as_bytes());
        writer.put(chunk.bytes);
        let raw = RawHead { flags: U16::new(flag(chunk.plain, PLAIN)), ..RawHead::default() };
        writer.finish(Kind::BodyChunk, head, raw)
    }

    /// One chunk of a request for the leader.
    pub fn forward(&self, packet: &mut Packet, head: &Head, forward: &Forward<'_>) -> usize {
        let mut writer = self.begin(packet);
        writer.put(forward.raw().as_bytes());
        writer.put(forward.body.bytes);
        let flags = U16::new(flag(forward.body.plain, PLAIN));
        writer.finish(Kind::Forward, head, RawHead { flags, ..RawHead::default() })
    }

    /// A discovery query with a fresh nonce.
    pub fn question(&self, packet: &mut Packet, head: &Head, nonce: u64) -> usize {
        let raw = RawHead { round: U64::new(nonce), ..RawHead::default() };
        self.begin_discovery(packet).finish(Kind::Question, head, raw)
    }

    /// The reply to a discovery query. `lives` must be sorted by ID.
    pub fn report(
        &self,
        packet: &mut Packet,
        head: &Head,
        about: ReportHead,
        lives: &[Member],
        configuration: Option<&[u8]>,
    ) -> usize {
        assert!(lives.is_sorted_by(|a, b| a.id < b.id), "incarnations are sorted by id");
        let mut writer = self.begin_discovery(packet);
        let mut count = 0;
        for &member in lives {
            writer.put(&write_incarnation(member));
            count += 1;
        }
        if let Some(bytes) = configuration {
            writer.put_counted(bytes);
        }
        let ReportHead { nonce, memory, raft } = about;
        let flags = flag(memory, MEMORY) | flag(raft, RAFT);
        let flags = flags | flag(configuration.is_some(), CONFIGURATION) | flag(self.disk, DISK);
        let raw = RawHead {
            count: U16::new(count),
            flags: U16::new(flags),
            round: U64::new(nonce),
            ..RawHead::default()
        };
        writer.finish(Kind::Report, head, raw)
    }

    /// The applied index alone, as the head has it.
    pub fn applied(&self, packet: &mut Packet, head: &Head, term: Term) -> usize {
        self.begin(packet).finish(Kind::Applied, head, of_term(term))
    }

    /// Every member acknowledged `index`.
    pub fn held_by_all(
        &self,
        packet: &mut Packet,
        head: &Head,
        term: Term,
        index: LogIndex,
    ) -> usize {
        let raw = RawHead { previous_index: U64::new(index.to_wire()), ..of_term(term) };
        self.begin(packet).finish(Kind::HeldByAll, head, raw)
    }

    /// Reports that this node holds requests that the leader of `term` has not ordered.
    pub fn requests_wait(&self, packet: &mut Packet, head: &Head, said: &RequestsWait) -> usize {
        let raw = RawHead {
            count: U16::new(said.heard_ms),
            round: U64::new(said.round.to_wire()),
            ..of_term(said.term)
        };
        self.begin(packet).finish(Kind::RequestsWait, head, raw)
    }

    /// Encodes any parsed message back into the same bytes.
    pub fn message(&self, packet: &mut Packet, head: &Head, message: &NodeMessage<'_>) -> usize {
        match *message {
            NodeMessage::Raft(message) => self.raft(packet, head, &message),
            NodeMessage::Append { append, entries, configuration, bodies } => {
                let mut writer = self.append(packet, head, &append);
                for entry in entries.iter() {
                    writer.entry(&entry);
                }
                if let Some(bytes) = configuration {
                    writer.configuration(bytes);
                }
                for (place, body) in bodies.iter().enumerate() {
                    if let Some(body) = body {
                        assert!(writer.body(place, body), "what was parsed fits");
                    }
                }
                writer.finish()
            }
            NodeMessage::Aggregate(ref said) => self.aggregate(packet, head, said),
            NodeMessage::Configure(ref order) => self.configure(packet, head, order),
            NodeMessage::Configured(ref in_force) => self.configured(packet, head, in_force),
            NodeMessage::InSystem(ref said) => self.in_system(packet, head, said),
            NodeMessage::BodyRequest { ref question, list } => {
                self.body_request(packet, head, question, list.iter())
            }
            NodeMessage::NoBody { ref question, ref wanted } => {
                self.no_body(packet, head, question, wanted)
            }
            NodeMessage::BodyChunk(ref chunk) => self.body_chunk(packet, head, chunk),
            NodeMessage::Forward(ref forward) => self.forward(packet, head, forward),
            NodeMessage::Question { nonce } => self.question(packet, head, nonce),
            NodeMessage::Report(report) => {
                let mut lives = [Member::default(); 16];
                let mut count = 0;
                for (place, life) in lives.iter_mut().zip(report.lives.iter()) {
                    *place = life;
                    count += 1;
                }
                let lives = &lives[..count];
                let sender = Self { disk: self.disk || report.disk, ..self.clone() };
                sender.report(packet, head, report.head, lives, report.configuration)
            }
            NodeMessage::Applied { term } => self.applied(packet, head, term),
            NodeMessage::HeldByAll { term, index } => self.held_by_all(packet, head, term, index),
            NodeMessage::RequestsWait(ref said) => self.requests_wait(packet, head, said),
            NodeMessage::WantsLeave { term } => self.wants_leave(packet, head, term),
            NodeMessage::Leave(ref leave) => self.leave(packet, head, leave),
            NodeMessage::SnapshotRequest(ref request) => {
                self.snapshot_request(packet, head, request)
            }
            NodeMessage::SnapshotChunk(ref chunk) => self.snapshot_chunk(packet, head, chunk),
            NodeMessage::NoSnapshot { stream, why } => self.no_snapshot(packet, head, stream, why),
            NodeMessage::SnapshotNeeded { term, index } => {
                self.snapshot_needed(packet, head, term, index)
            }
        }
    }

    #[inline(always)]
    pub(super) fn begin<'a>(&'a self, packet: &'a mut Packet) -> Writer<'a> {
        Writer { packet, version: self.version, len: HEAD_LEN, key: self.key.as_ref() }
    }

    fn begin_discovery<'a>(&'a self, packet: &'a mut Packet) -> Writer<'a> {
        Writer { version: self.earlier_version, ..self.begin(packet) }
    }
}

impl Writer<'_> {
    #[inline(always)]
    pub(super) fn room(&self) -> usize {
        let mac = if self.key.is_some() { MAC_LEN } else { 0 };
        PACKET_MAX - mac - self.len
    }

    #[inline(always)]
    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.take(bytes.len()).copy_from_slice(bytes);
    }

    #[inline(always)]
    fn take(&mut self, len: usize) -> &mut [u8] {
        assert!(len <= self.room(), "a message exceeds its packet");
        self.len += len;
        &mut self.packet[self.len - len..self.len]
    }

    #[inline(always)]
    fn put_counted(&mut self, bytes: &[u8]) {
        let len = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
        self.put(&len.to_be_bytes());
        self.put(bytes);
    }

    pub(super) fn finish(mut self, kind: Kind, head: &Head, raw: RawHead) -> usize {
        self.put_head(kind, head, raw);
        self.seal()
    }

    /// Writes the header. `raw` has the fields that depend on the kind.
    #[inline(always)]
    fn put_head(&mut self, kind: Kind, head: &Head, raw: RawHead) {
        let raw = RawHead {
            r2p2: kind.r2p2(),
            version: self.version,
            kind: kind as u8,
            sender: head.sender.id.number(),
            cluster_id: U64::new(head.cluster_id),
            log_time: U64::new(head.log_time_us),
            incarnation: U64::new(head.sender.incarnation.to_wire()),
            applied: U64::new(head.applied.to_wire()),
            state_hash: U64::new(head.state_hash),
            ..raw
        };
        *self.head() = by_path(raw, head.way);
        debug_assert_eq!(kind.check(self.head()), Ok(()), "a receiver would refuse this {kind:?}");
    }

    #[inline(always)]
    fn head(&mut self) -> &mut RawHead {
        let bytes = self.packet.first_chunk_mut::<HEAD_LEN>();
        zerocopy::transmute_mut!(bytes.unwrap_or_else(|| unreachable!("a packet holds a header")))
    }

    /// Adds the MAC, or encrypts. Returns the length of the message.
    #[inline(always)]
    fn seal(self) -> usize {
        let Some(key) = self.key else { return self.len };
        let (message, rest) = self.packet.split_at_mut(self.len);
        let mac = if is_encrypted_version(self.version) {
            encrypt(key, self.version, message)
        } else {
            key.of_version(self.version, message)
        };
        rest[..MAC_LEN].copy_from_slice(&mac);
        self.len + MAC_LEN
    }
}

/// Encrypts the payload in place, and returns the tag.
#[inline(never)]
fn encrypt(key: &MacKey, version: u8, message: &mut [u8]) -> [u8; MAC_LEN] {
    let (header, payload) = message.split_at_mut(HEAD_LEN);
    key.with_cipher(version, header, |cipher| cipher.encrypt(&nonce(header), header, payload))
}

pub(super) fn flag(set: bool, bit: u16) -> u16 {
    if set { bit } else { 0 }
}

fn of_question(question: &BodyQuestion) -> RawHead {
    RawHead {
        previous_index: U64::new(question.index.to_wire()),
        round: U64::new(question.number),
        ..of_term(question.term)
    }
}

pub(super) fn of_term(term: Term) -> RawHead {
    RawHead { term: U64::new(term.to_wire()), ..RawHead::default() }
}

/// A message through the switch has its ticket in the round field.
#[inline(always)]
fn by_path(raw: RawHead, way: Way) -> RawHead {
    match way {
        Way::Direct => raw,
        Way::Switch(Ticket { place, number, index }) => {
            let round = U64::new(halves(number.to_wire(), index));
            RawHead { way: 1 + place, round, ..raw }
        }
    }
}

/// Two numbers of 32 bits as one of 64.
pub(super) fn halves(upper: u32, lower: u32) -> u64 {
    u64::from(upper) << 32 | u64::from(lower)
}
