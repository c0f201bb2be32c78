//! Client authentication and access control (design HC16, HC30).
//!
//! Invariants:
//! - G1. A packet without a valid MAC, from an address that needs one, changes only a counter. Where encryption is
//!   required, so does any packet in clear text, and its client is told why.
//! - G2. The leader checks a request's rights when it orders the request, against the last access list before its
//!   entry. It orders nothing while a new list is in flight.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::Arc;

use hovercraft_types::keys::Encryption;
use r2p2::Instant;
use r2p2::header::{MessageKind, Place};
use r2p2::packet::Packet;
use r2p2::refusal::Refusal;
use r2p2::request_id::ClientAddress;
use r2p2::signed::{self, Buffer, KeyId, MacCaches, Sender};
use raft_core::ids::LogIndex;

use super::packets::{Arrival, form_of};
use crate::access::{AccessList, Right};
use crate::entry::{EntryKind, Request};
use crate::log_time::micros;
use crate::replica::{Replica, Settings};
use crate::store::{BodyRef, Stored};
use crate::totals::totals;
use crate::wire::{ClusterKeys, FAST_HASHES, HKDF_KEYS, KeyCheck};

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
        /// Packets with a key, while the access list cannot be decrypted.
        clients_without_list,
        /// Encrypted packets, before the upgrade entry that they need.
        clients_before_upgrade,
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

/// The access list in force.
#[derive(Clone, Debug, Default)]
pub(super) struct AccessControl {
    pub(super) closed: bool,
    pub(super) list: Arc<AccessList>,
    /// For each key of `list`, when this node last received an authentic packet.
    pub(super) used_at: Vec<Option<Instant>>,
    /// The last dispatched list, if it can be decrypted. Unlike `list`, it keeps its addresses (G6).
    pub(super) logged: Option<Arc<AccessList>>,
    /// The list from the configuration file, until the log has one (G3).
    pub(super) first: Option<Arc<AccessList>>,
    /// The index of this leader's last entry with an access list.
    pub(super) newest: LogIndex,
    /// The cluster key that seals the list in force, unless the hash key does.
    pub(super) sealed_under: Option<KeyCheck>,
    /// Whether this node would append the list again as leader, or an upgrade entry before it (G5).
    pub(super) is_outdated: bool,
    pub(super) packet: Option<Box<Buffer>>,
    pub(super) mac_caches: MacCaches,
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

    /// Whether the wrapped hash key seals the list in force.
    pub(in crate::replica) fn is_access_sealed_by_hash_key(&self) -> bool {
        self.access.logged.is_some() && self.access.sealed_under.is_none()
    }

    /// The counters of refused and unencrypted packets.
    pub(in crate::replica) fn access_counters(&mut self) -> &mut AccessCounters {
        &mut self.access.counters
    }
}

impl Replica {
    /// The access list as of the last dispatched entry. Each change produces a new `Arc`.
    #[must_use]
    pub fn access(&self) -> &Arc<AccessList> {
        &self.intake.access.list
    }

    /// The time since this node's last authentic packet under each key in force.
    #[doc(hidden)]
    pub fn key_uses(&self, now: Instant) -> Vec<(KeyId, Duration)> {
        let access = &self.intake.access;
        let uses = access.list.keys().iter().zip(&access.used_at);
        uses.filter_map(|(grant, &at)| Some((grant.key.id(), now.saturating_sub(at?)))).collect()
    }

    /// Whether clients authenticate with keys, or will do so once this node has learned the keys.
    #[must_use]
    pub fn asks_for_keys(&self) -> bool {
        let list = self.intake.access.first.as_ref().unwrap_or(&self.intake.access.list);
        self.intake.access.closed && (list.is_open() || !list.keys().is_empty())
    }

    /// Authenticates a client packet, in a cluster with an access list (G1).
    #[inline(never)]
    pub(in crate::replica) fn receive_checked(&mut self, now: Instant, arrival: &Arrival<'_>) {
        let Some(id) = KeyId::of_packet(arrival.bytes) else {
            return self.receive_without_key(now, arrival);
        };
        // An earlier release would apply the entries of a client that encrypts differently, also after a rollback.
        let is_encrypted =
            signed::is_encrypted(arrival.bytes) && self.dispatch.table().level() >= FAST_HASHES;
        let Some(client) = self.address_with_key(&arrival.from, id) else {
            return self.count_unauthentic(arrival, is_encrypted);
        };
        // Earlier releases cannot read this mark in an entry. The client also accepts replies under its other keys.
        let is_hkdf =
            signed::has_hkdf_keys(arrival.bytes) && self.dispatch.table().level() >= HKDF_KEYS;
        let client = if is_hkdf { client.with_hkdf_keys() } else { client };
        // An address with a key always has the form of IPv6.
        let ClientAddress { ip, port } = if is_encrypted { client.encrypting() } else { client };
        let from = SocketAddr::from((ip, port));
        let mut packet = self.intake.access.packet.take();
        let mut keyed = Arrival { from, ..*arrival };
        let access = &mut self.intake.access;
        let opened = match (access.list.find(id), &mut packet) {
            (Some((place, grant)), Some(out)) => {
                let opened = if is_encrypted {
                    grant.key.decrypt(Sender::Client, arrival.bytes, out)
                } else {
                    grant.key.check_cached(
                        (Sender::Client, &mut access.mac_caches),
                        arrival.bytes,
                        out,
                    )
                };
                if opened.is_some() {
                    access.used_at[place] = Some(now);
                }
                opened
            }
            _ => None,
        };
        if let Some(bytes) = opened {
            keyed.bytes = bytes;
            if is_encrypted {
                self.receive_admitted(now, &keyed);
            } else {
                self.receive_clear_text(now, &keyed);
            }
        } else {
            self.count_unauthentic(arrival, is_encrypted);
        }
        self.intake.access.packet = packet;
    }

    /// A client's address with its key. `None` for an IPv6 client whose first 32 bits differ from this node's, because
    /// no reply could reach it.
    #[inline(always)]
    fn address_with_key(&self, from: &SocketAddr, id: KeyId) -> Option<ClientAddress> {
        if from.is_ipv4() {
            return Some(ClientAddress::from(*from).with_key(id));
        }
        let client = ClientAddress::from(*from);
        let keyed = client.with_key(id);
        (keyed.without_key_near(self.outbox.signer.own_ipv6) == client).then_some(keyed)
    }

    /// Counts a packet that names a key and was not accepted, by its cause.
    #[cold]
    fn count_unauthentic(&mut self, arrival: &Arrival<'_>, is_encrypted: bool) {
        let access = &mut self.intake.access;
        if self.dispatch.table().access.is_none() {
            // Until its state has a list, the node cannot tell a right key from a wrong one.
            self.counters.not_standing += 1;
        } else if access.logged.is_none() {
            access.counters.clients_without_list += 1;
        } else if !is_encrypted && signed::is_encrypted(arrival.bytes) {
            access.counters.clients_before_upgrade += 1;
        } else {
            access.counters.clients_wrong_key += 1;
        }
    }

    /// Handles a packet that names no key. Only a listed IPv4 address may send one (G1).
    #[inline(never)]
    fn receive_without_key(&mut self, now: Instant, arrival: &Arrival<'_>) {
        let is_listed = self.intake.access.list.right_of(arrival.from.into()).is_some();
        if self.encryption() != Encryption::Required && (arrival.from.is_ipv6() || !is_listed) {
            return self.intake.access.counters.clients_without_key += 1;
        }
        self.receive_clear_text(now, arrival);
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

    /// The window field of the reply to an opening. It grants the faster MAC and the keys from HKDF if the client asks
    /// for them, and every member supports them (wire.md 9).
    pub(in crate::replica) fn grant_signing(&self, opening: &Request, window: u32) -> u32 {
        let grant = |option, level, granted| {
            let asks = opening.above_floor & option != 0;
            if asks && self.dispatch.table().level() >= level { granted } else { 0 }
        };
        window
            | grant(signed::FAST_OPTION, FAST_HASHES, signed::FAST_GRANTED)
            | grant(signed::HKDF_OPTION, HKDF_KEYS, signed::HKDF_GRANTED)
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

    /// Whether [`Self::permitted`] would leave a session's request as it is.
    #[inline]
    pub(in crate::replica) fn is_permitted_unchanged(&self, stored: Stored<'_>) -> bool {
        let is_write = stored.origin().kind == EntryKind::Write;
        match self.intake.access.list.right_of(stored.origin().client) {
            None => false,
            Some(Right::Read) => !is_write,
            Some(Right::Write) => !is_write || !self.needs_operator(stored.body()),
            Some(_) => true,
        }
    }

    /// The kind of entry that a waiting request may become, or `None` if it was dropped (G2). A write from a read-only
    /// client becomes a read, which the service refuses if it would change state. So does a write that needs an operator.
    #[inline]
    pub(in crate::replica) fn permitted(&mut self, now: Instant, at: BodyRef) -> Option<EntryKind> {
        let origin = self.store.get(at).origin();
        let opens = || origin.kind == EntryKind::Open && origin.client.key().is_some();
        let right = self.intake.access.list.right_of(origin.client);
        match right.filter(|_| !opens() || self.is_fresh(now, self.store.body(at))) {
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
                if !self.machine.operator_requests().is_empty()
                    && origin.kind == EntryKind::Write
                    && self.needs_operator(self.store.body(at)) =>
            {
                Some(EntryKind::Read)
            }
            Some(_) => Some(origin.kind),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{ClientKey, KeyGrant};
    use crate::replica::fixtures::settings;

    #[test]
    fn a_node_that_has_not_learned_the_list_calls_no_key_wrong() {
        let now = Duration::from_secs(1);
        let keys = Some(ClusterKeys::new([1; 32], None));
        let mut replica = Replica::new(Settings { keys, ..settings() }, now);
        let key = ClientKey::from(ClusterKeys::new([2; 32], None).first_mac());
        // These bytes are long enough for an extended header, and name a key.
        let bytes = [64; 64];
        let grant = KeyGrant { name: "a".into(), key, may: Right::Write };
        replica.set_first_access(AccessList::new(vec![grant], Vec::new()).unwrap());
        let from = "10.0.9.2:1".parse().unwrap();
        let arrival = Arrival { from, group: false, not_before: now, bytes: &bytes };
        replica.receive_checked(now, &arrival);
        let wrong = replica.intake.access.counters.clients_wrong_key;
        assert_eq!((replica.counters.not_standing, wrong), (1, 0));
    }
}
