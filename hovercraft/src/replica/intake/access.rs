//! Client authentication and access control (design HC16, HC30).
//!
//! Invariants:
//! - G1. A packet without a valid MAC, from an address that needs one, changes only a counter. Where encryption is
//!   required, so does any packet in clear text, and its client is told why.
//! - G2. The leader checks a request's rights when it orders the request, against the last access list before its
//!   entry. It orders nothing while a new list is in flight.
//! - G3. The list from the configuration file applies until the log has a list, and only its address grants apply. No
//!   entry names a client key before all members support client keys.
//! - G4. An access list that cannot be decrypted admits no client.
//! - G5. A leader appends the list in force again if another cluster key seals it, or if it does not record the leader's
//!   setting `required` or `preferred`.

use std::sync::Arc;

use hovercraft_types::keys::Encryption;
use r2p2::Instant;
use r2p2::header::{DATAGRAM_MAX, MessageKind, Place};
use r2p2::packet::Packet;
use r2p2::refusal::Refusal;
use r2p2::request_id::{ClientAddress, RequestId};
use r2p2::signed::{self, Buffer, ClientKey, KeyId, Sender};
use raft_core::entry::Payload;
use raft_core::ids::LogIndex;
use thiserror::Error;

use super::packets::{Arrival, form_of};
use crate::access::{AccessList, CLUSTER, Right};
use crate::entry::{EntryKind, Request};
use crate::log_time::micros;
use crate::replica::log::is_inline;
use crate::replica::{Mode, NotNewer, Replica, Settings};
use crate::replier::Work;
use crate::store::{BodyKey, BodyRef, Origin};
use crate::totals::totals;
use crate::wire::{ClusterKeys, FAST_HASHES, KeyCheck, body_hash};

/// The [`PROTOCOL`](crate::wire::PROTOCOL) level that introduced access lists.
pub(in crate::replica) const LISTS: u16 = 3;

totals! {
    /// Counters of denied access.
    pub(in crate::replica) AccessCounters {
        /// Packets without a key, from an address that needs one.
        clients_without_key,
        /// Packets under an unknown key, forged or corrupt packets, and signed packets from outside the IPv6 /32.
        clients_wrong_key,
        /// Requests whose client had lost its right before they were ordered.
        clients_too_late,
        /// Writes from read-only clients.
        clients_read_only,
        /// Packets in clear text from clients, refused because encryption is required.
        clients_not_encrypted,
        /// The same from nodes and switches.
        peers_not_encrypted,
        /// Packets in clear text from clients, accepted because encryption is only preferred.
        clients_in_clear_text,
        /// The same from nodes and switches.
        peers_in_clear_text,
    }
}

/// Why the access list was not changed.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum AccessError {
    /// This node is not the leader, another change is in progress, or a member may not support access lists.
    #[error(transparent)]
    Cluster(#[from] NotNewer),
    /// Without a cluster key, any host could forward requests as if it were a node.
    #[error("the cluster runs without a key_file, or that file still has the line `none`")]
    NoClusterKey,
    /// A read-only key cannot get write access, because a replay of a write that was refused could then be executed.
    #[error("key {0} is read-only and cannot be given write access: create a new key for writing")]
    Raised(String),
    /// Clients without keys cannot encrypt.
    #[error(
        "the cluster requires encryption, so it admits only clients with keys. Restart the nodes with `encryption: \
         preferred` first"
    )]
    NeedsKeys,
}

/// The access list in force.
#[derive(Clone, Debug, Default)]
pub(super) struct AccessControl {
    pub(super) closed: bool,
    list: Arc<AccessList>,
    /// The list from the configuration file, until the log has one (G3).
    first: Option<Arc<AccessList>>,
    /// The index of this leader's last entry with an access list.
    newest: LogIndex,
    /// The cluster key that seals the list in force, unless the hash key does.
    sealed_under: Option<KeyCheck>,
    /// Whether this node would append the list again as leader (G5).
    is_outdated: bool,
    packet: Option<Box<Buffer>>,
    pub(super) counters: AccessCounters,
}

impl AccessControl {
    /// Where encryption is required, no client is admitted before there is a list.
    pub(super) fn new(settings: &Settings) -> Self {
        let encryption = settings.keys.as_ref().map(ClusterKeys::encryption);
        Self { closed: encryption == Some(Encryption::Required), ..Self::default() }
    }
}

impl super::Intake {
    /// The cluster key that seals the list in force, unless the hash key does.
    pub(in crate::replica) fn access_sealed_under(&self) -> Option<KeyCheck> {
        self.access.sealed_under
    }

    /// The counters of refused and unencrypted packets.
    pub(in crate::replica) fn access_counters(&mut self) -> &mut AccessCounters {
        &mut self.access.counters
    }

    /// Whether the access list lets a request of a session be ordered as it is.
    #[inline(never)]
    pub(in crate::replica) fn permits(&self, origin: &Origin) -> bool {
        let right = self.access.list.right_of(origin.client);
        right.is_some_and(|right| right != Right::Read || origin.kind != EntryKind::Write)
    }
}

impl Replica {
    /// Sets the access list from this node's configuration file. As leader, the node appends it to a log that has no
    /// list.
    ///
    /// # Panics
    ///
    /// If this node has no cluster key, or runs in mode `unreplicated`.
    pub fn set_first_access(&mut self, list: AccessList) {
        assert!(self.settings.keys.is_some() && self.settings.mode != Mode::Unreplicated, "HC16");
        if self.dispatch.table().access.is_none() && !list.is_open() {
            self.intake.access.closed = true;
            self.intake.access.list = Arc::new(list.without_keys());
            self.intake.access.first = Some(Arc::new(list));
        }
    }

    /// The access list as of the last dispatched entry. Each change produces a new `Arc`.
    #[must_use]
    pub fn access(&self) -> &Arc<AccessList> {
        &self.intake.access.list
    }

    /// Whether clients authenticate with keys, or will do so once this node has learned the keys.
    #[must_use]
    pub fn asks_for_keys(&self) -> bool {
        let list = self.intake.access.first.as_ref().unwrap_or(&self.intake.access.list);
        self.intake.access.closed && (list.is_open() || !list.keys().is_empty())
    }

    /// Requests a new access list. Returns whether it is in force. Call this again until it is.
    ///
    /// # Errors
    ///
    /// [`AccessError`].
    pub fn change_access(&mut self, now: Instant, list: &AccessList) -> Result<bool, AccessError> {
        if !self.leads() {
            return Err(NotNewer::NotLeader.into());
        }
        if !self.is_authenticated() {
            return Err(AccessError::NoClusterKey);
        }
        let needs_no_key = list.keys().is_empty() || !list.addresses().is_empty();
        if needs_no_key && self.encryption() == Encryption::Required {
            return Err(AccessError::NeedsKeys);
        }
        if self.intake.access.newest > self.dispatch.dispatched()
            || self.core.first_of_term() > Some(self.dispatch.dispatched())
        {
            return Ok(false);
        }
        if *list == *self.intake.access.list && self.intake.access.first.is_none() {
            return Ok(true);
        }
        for new in list.keys().iter().filter(|new| new.may > Right::Read) {
            if self.intake.access.list.key(new.key.id()).is_some_and(|old| old.may == Right::Read) {
                return Err(AccessError::Raised(new.name.clone()));
            }
        }
        self.append_access(now, list)?;
        self.core.end_burst(now);
        self.drain_core(now, now);
        Ok(false)
    }

    /// Authenticates a client packet, in a cluster with an access list (G1).
    #[inline(never)]
    pub(in crate::replica) fn receive_checked(&mut self, now: Instant, arrival: &Arrival<'_>) {
        let client = ClientAddress::from(arrival.from);
        let Some(id) = KeyId::of_packet(arrival.bytes) else {
            let is_listed = self.intake.access.list.right_of(client).is_some();
            if self.encryption() != Encryption::Required && (arrival.from.is_ipv6() || !is_listed) {
                return self.intake.access.counters.clients_without_key += 1;
            }
            return self.receive_clear_text(now, arrival);
        };
        let mut packet = self.intake.access.packet.take();
        // The reply could not reach an IPv6 client whose first 32 bits differ from this node's.
        let is_near = arrival.from.is_ipv4()
            || client.with_key(id).without_key_near(self.outbox.signer.own_ipv6) == client;
        // A replier of an earlier release would not understand the address of a client that encrypts.
        let is_encrypted = signed::is_encrypted(arrival.bytes)
            && (self.encryption() != Encryption::Off
                || self.dispatch.table().level() >= FAST_HASHES);
        let open = if is_encrypted { ClientKey::decrypt } else { ClientKey::check };
        let known = self.intake.access.list.key(id).filter(|_| is_near).zip(packet.as_mut());
        match known.and_then(|(grant, out)| open(&grant.key, Sender::Client, arrival.bytes, out)) {
            None => self.intake.access.counters.clients_wrong_key += 1,
            Some(bytes) if is_encrypted => {
                let from = client.with_key(id).encrypting().socket();
                self.receive_admitted(now, &Arrival { from, bytes, ..*arrival });
            }
            Some(bytes) => {
                let from = client.with_key(id).socket();
                self.receive_clear_text(now, &Arrival { from, bytes, ..*arrival });
            }
        }
        self.intake.access.packet = packet;
    }

    /// Handles a packet that was not encrypted, and passed all other checks of its sender (G1).
    #[inline(always)]
    fn receive_clear_text(&mut self, now: Instant, arrival: &Arrival<'_>) {
        match self.encryption() {
            Encryption::Required => return self.refuse_clear_text(arrival),
            Encryption::Preferred => self.intake.access.counters.clients_in_clear_text += 1,
            _ => {}
        }
        self.receive_admitted(now, arrival);
    }

    #[cold]
    fn refuse_clear_text(&mut self, arrival: &Arrival<'_>) {
        self.intake.access.counters.clients_not_encrypted += 1;
        let Ok(packet) = Packet::parse(arrival.bytes) else { return };
        let to_all = arrival.group || packet.extension.is_some_and(|it| it.flags.copies);
        let starts_request = packet.header.kind == MessageKind::Request
            && matches!(packet.header.place, Place::First { .. })
            && !packet.asks_members();
        if starts_request && (!to_all || self.leads()) {
            let refusal = form_of(&packet).refusal(Refusal::ENCRYPTION_REQUIRED);
            self.outbox.to_client(arrival.from, &[&refusal]);
        }
    }

    /// The window field of the reply to an opening. It grants the faster MAC if the client asks for it, and every member
    /// can verify it (wire.md 9).
    pub(in crate::replica) fn grant_fast_mac(&self, opening: &Request, window: u32) -> u32 {
        let asks = opening.above_floor & signed::FAST_OPTION != 0;
        let is_granted = asks && self.dispatch.table().level() >= FAST_HASHES;
        if is_granted { window | signed::FAST_GRANTED } else { window }
    }

    /// Whether a signed packet would be harmless as a replay (HC16c).
    pub(super) fn is_safe_to_repeat(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        packet: &Packet<'_>,
    ) -> bool {
        let Some(extension) = packet.extension else { return false };
        if packet.header.kind != MessageKind::Request || extension.flags.members {
            return true;
        }
        if !packet.header.policy.is_replicated()
            || (extension.session == 0 && !extension.flags.opens)
        {
            self.counters.bad_packets += 1;
            return false;
        }
        if extension.session != 0 || self.is_fresh(now, packet.payload) {
            return true;
        }
        // HC27c: the leader's challenge may not reach the client.
        let is_retry = self.opens_again(now, arrival.from.into()) || extension.flags.repeats;
        let helps = is_retry && self.core.leader().is_some();
        if self.leads() || helps || !(arrival.group || extension.flags.copies) {
            let said = (self.log_time_us(now) ^ self.membership.cluster_id()).to_be_bytes();
            self.outbox.to_client(arrival.from, &[&signed::challenge(extension.number), &said]);
        }
        false
    }

    /// Whether the body of a request to open a session is a recent challenge from this cluster.
    fn is_fresh(&self, now: Instant, body: &[u8]) -> bool {
        let said =
            body.try_into().map(|said| u64::from_be_bytes(said) ^ self.membership.cluster_id());
        said.is_ok_and(|said| {
            said.abs_diff(self.log_time_us(now)) <= micros(self.dispatch.limits().plain_window)
        })
    }

    /// The kind of entry that a waiting request may become, or `None` if it was dropped (G2). A write from a read-only
    /// client becomes a read, which the service refuses if it would change state. So does a write that needs an operator.
    #[inline(never)]
    pub(in crate::replica) fn permitted(&mut self, now: Instant, at: BodyRef) -> Option<EntryKind> {
        let origin = self.store.origin(at);
        let opens = origin.kind == EntryKind::Open && origin.client.key().is_some();
        let right = self.intake.access.list.right_of(origin.client);
        match right.filter(|_| !opens || self.is_fresh(now, self.store.body(at))) {
            None => {
                self.intake.access.counters.clients_too_late += 1;
                self.store.drop_waiting(at, &mut self.pool);
                None
            }
            Some(Right::Read) if origin.kind == EntryKind::Write => {
                self.intake.access.counters.clients_read_only += 1;
                Some(EntryKind::Read)
            }
            Some(Right::Write)
                if origin.kind == EntryKind::Write && self.needs_operator(self.store.body(at)) =>
            {
                Some(EntryKind::Read)
            }
            Some(_) => Some(origin.kind),
        }
    }

    /// Whether the last access list in this leader's log is in force, so that the leader may order requests (G2, G3).
    #[inline]
    pub(in crate::replica) fn is_access_in_force(&mut self, now: Instant) -> bool {
        let access = &self.intake.access;
        if (access.first.is_some() || access.is_outdated)
            && access.newest <= self.dispatch.dispatched()
        {
            let list = Arc::clone(access.first.as_ref().unwrap_or(&access.list));
            // This is retried in each turn. `hovercraft-ctl clients apply` reports why it fails.
            let _ = self.append_access(now, &list);
        }
        self.intake.access.newest <= self.dispatch.dispatched()
    }

    /// Whether a node must support access lists to follow this leader's log.
    pub(in crate::replica) fn has_lists(&self) -> bool {
        self.dispatch.table().access.is_some() || self.intake.access.newest > LogIndex::ZERO
    }

    /// Searches a new leader's log for an access list that is not yet in force.
    pub(in crate::replica) fn find_newest_access(&mut self) {
        let is_list = |&index: &LogIndex| {
            let payload = self.core.entry(index).map(|entry| &entry.payload);
            matches!(payload, Some(Payload::Command(request))
                if request.is_access_list())
        };
        let undispatched =
            self.dispatch.dispatched().next().to_wire()..=self.core.last_index().to_wire();
        self.intake.access.newest =
            undispatched.map(LogIndex::from_wire).rfind(is_list).unwrap_or(LogIndex::ZERO);
    }

    /// Decrypts the access list of the tables and puts it in force. Called when the list or the hash key has changed.
    #[cold]
    pub(in crate::replica) fn follow_access(&mut self) {
        let before = self.encryption();
        self.follow_encryption();
        let Some(sealed) = &self.dispatch.table().access else { return };
        let (list, sealed_under) = self.unseal(sealed).unzip();
        let is_required = self.encryption() == Encryption::Required;
        let closed = is_required || list.as_ref().is_none_or(|list| !list.is_open()); // G4
        let is_outdated = list.is_some()
            && self.is_authenticated()
            && (is_required != AccessList::requires_encryption(sealed)
                || sealed_under
                    .flatten()
                    .is_some_and(|under| under != KeyCheck::of(self.cluster_keys().first())));
        // A new `Arc` also tells the driver of another setting.
        let is_new = before != self.encryption();
        let (access, list) = (&mut self.intake.access, list.unwrap_or_default());
        (access.sealed_under, access.is_outdated) = (sealed_under.flatten(), is_outdated);
        let is_new = access.first.take().is_some() || is_new;
        if is_new || (closed, &list) != (access.closed, &access.list) {
            (access.closed, access.list) = (closed, Arc::new(list));
            access.packet.get_or_insert_with(|| Box::new([0; DATAGRAM_MAX]));
            self.outbox.signer.follow(&access.list);
            self.outbox.signer.set_own_ipv6(self.own_ipv6());
        }
    }

    /// Appends an access list.
    #[cold]
    fn append_access(&mut self, now: Instant, list: &AccessList) -> Result<(), NotNewer> {
        // Every member that joined after the first list supports lists, even if this node has not heard from it.
        if !self.has_lists() {
            self.all_understand(LISTS)?;
        }
        let (term, index) = (self.core.term(), self.core.last_index().next());
        let nonce = u128::from(term.to_wire()) << 64 | u128::from(index.to_wire());
        let is_required = self.encryption() == Encryption::Required;
        let sealed = list.seal_recording(&self.sealing_key(), nonce, is_required);
        self.intake.access.newest = self.append_own(now, &sealed, 0)?;
        Ok(())
    }

    /// Appends an `Open` entry whose client is the cluster: an access list with `level` 0, or an upgrade entry (HC14).
    /// Followers recover a list like any other body.
    #[cold]
    pub(in crate::replica) fn append_own(
        &mut self,
        now: Instant,
        body: &[u8],
        level: u16,
    ) -> Result<LogIndex, NotNewer> {
        self.append_numbered(now, body, level, self.core.last_index().next().to_wire())
    }

    /// Like [`Self::append_own`], with another request number than the entry's index.
    #[cold]
    pub(in crate::replica) fn append_numbered(
        &mut self,
        now: Instant,
        body: &[u8],
        level: u16,
        number: u64,
    ) -> Result<LogIndex, NotNewer> {
        if !self.are_limits_in_force(&self.core)
            || self.core.is_transferring()
            || self.keys.sealed_under().is_some()
        {
            return Err(NotNewer::Busy);
        }
        let (term, index) = (self.core.term(), self.core.last_index().next());
        let id = RequestId::new(CLUSTER, 0, number);
        let key = BodyKey { id, hash: body_hash(self.keys.hash_key(), body) };
        if self.store.find(&key).is_none() {
            let body = self.pool.copy(body).ok_or(NotNewer::Busy)?;
            self.take_body(now, key, body);
        }
        let at = self.store.find(&key).ok_or(NotNewer::Busy)?;
        let len = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let request = Request {
            id,
            client: CLUSTER,
            plain: false,
            kind: EntryKind::Open,
            hash: key.hash,
            len,
            above_floor: level,
            stamp_us: self.log_time_us(now),
            replier: self.settings.me,
            inline: self.settings.mode == Mode::Raft && is_inline(len),
        };
        self.core.propose(now, request).map_err(|_| NotNewer::Busy)?;
        self.bind_own(index, &request, at, term, now);
        self.ordering.appended(Work::Write);
        Ok(index)
    }
}
