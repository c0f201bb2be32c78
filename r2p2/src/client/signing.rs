//! Client authentication. A client with a key signs its packets and accepts only packets that were signed for it
//! (wire.md 9). If its key [encrypts](ClientKey::encrypts), it sends and accepts only encrypted packets (wire.md 11).

use alloc::boxed::Box;
use core::net::SocketAddr;
use core::time::Duration;

use super::link::Link;
use super::{Client, Mode, Transmit};
use crate::Instant;
use crate::drops::DropReason;
use crate::header::{DATAGRAM_MAX, HEADER_LEN, MessageKind};
use crate::opening::OpeningReply;
use crate::packet::Packet;
use crate::refusal::Refusal;
use crate::signed::{
    Buffer, ClientKey, FAST_GRANTED, FAST_OPTION, HKDF_GRANTED, HKDF_OPTION, MAC_LEN, MacCaches,
    Sender,
};

/// The extension begins with the session.
const SESSION_AT: usize = HEADER_LEN;

/// After retries have gone unanswered for so long, they use the keys that every release knows. A cluster of an earlier
/// release that has replaced this one can then refuse the session.
const HKDF_PATIENCE: Duration = Duration::from_secs(1);

/// The key, and a buffer for the current packet.
#[derive(Clone, Debug)]
pub(super) struct Signing {
    key: ClientKey,
    packet: Buffer,
    sent: MacCaches,
    received: MacCaches,
    /// The first retry since a node last sent anything for a session.
    retries_since: Option<Instant>,
}

impl Signing {
    /// The signed packet that replaces `unsigned`.
    #[inline(never)]
    pub(super) fn sign<'a>(
        &'a mut self,
        now: Instant,
        unsigned: &Transmit<'a>,
        link: &Link,
    ) -> Option<Transmit<'a>> {
        // S4 in `signed`.
        let session = unsigned.head.get(SESSION_AT..).and_then(<[u8]>::first_chunk);
        let grants = match link {
            Link::Open(it) if session == Some(&it.session.to_be_bytes()) => it.signing_grants,
            _ => 0,
        };
        let is_hkdf = grants & HKDF_GRANTED != 0
            && (!unsigned.repeats()
                || now < *self.retries_since.get_or_insert(now) + HKDF_PATIENCE);
        let parts = [unsigned.head, unsigned.tail];
        let head = if self.key.encrypts() {
            self.key.encrypt_under(is_hkdf, Sender::Client, parts, &mut self.packet)?
        } else if is_hkdf {
            self.key.sign_hkdf((Sender::Client, &mut self.sent), parts, &mut self.packet)?
        } else if grants & FAST_GRANTED != 0 && !unsigned.repeats() {
            self.key.sign_fast(parts, &mut self.packet)?
        } else {
            self.key.sign(Sender::Client, parts, &mut self.packet)?
        };
        Some(Transmit { head, tail: &[], ..*unsigned })
    }
}

impl Client {
    /// Authenticates this client with `key`. Call it before anything is sent.
    ///
    /// # Panics
    ///
    /// If the client does not use sessions. Only a session protects against replayed requests.
    pub fn set_key(&mut self, key: ClientKey) {
        assert_eq!(self.config.mode, Mode::Session, "only sessions are signed");
        self.long.set_signed();
        self.reassembly.signed = true;
        self.asked.truncate(self.asked.len() - MAC_LEN);
        self.key = Some(key.id());
        let (packet, sent, received) =
            ([0; DATAGRAM_MAX], MacCaches::single(), MacCaches::single());
        self.signing = Some(Box::new(Signing { key, packet, sent, received, retries_since: None }));
    }

    /// Whether the cluster has refused to open a session because this client does not encrypt.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_encryption(&self) -> bool {
        self.opening_refusal == Some(Refusal::ENCRYPTION_REQUIRED)
    }

    /// The options of an open request that concern the key.
    pub(super) fn signing_options(&self) -> u16 {
        if self.key.is_some() { FAST_OPTION | HKDF_OPTION } else { 0 }
    }

    /// Those of [`Self::signing_options`] that the reply to an opening grants, and the reply without them.
    pub(super) fn split_signing_grant(&self, reply: OpeningReply) -> (u32, OpeningReply) {
        let grant =
            if self.key.is_some() { reply.window & (FAST_GRANTED | HKDF_GRANTED) } else { 0 };
        (grant, OpeningReply { window: reply.window & !grant, ..reply })
    }

    /// Bytes that each packet leaves free.
    #[inline]
    pub(super) fn trailer(&self) -> usize {
        if self.key.is_some() { MAC_LEN } else { 0 }
    }

    /// A switch has no key, so its unsigned refusal is accepted too. Such a refusal can only delay a request.
    #[inline(never)]
    pub(super) fn receive_signed(&mut self, from: SocketAddr, datagram: &[u8]) {
        let Some(mut signing) = self.signing.take() else { return };
        let is_hint = |packet: Packet<'_>| {
            packet.header.kind == MessageKind::Drop && packet.extension.is_none()
        };
        let Signing { key, packet, received, retries_since, .. } = &mut *signing;
        let opened = if key.encrypts() {
            key.decrypt(Sender::Server, datagram, packet)
        } else {
            key.check_cached((Sender::Server, received), datagram, packet)
        };
        match opened {
            Some(packet) => {
                if retries_since.is_some() && packet[SESSION_AT..][..8] != [0; 8] {
                    *retries_since = None;
                }
                self.take(from, packet);
            }
            None if Packet::parse(datagram).is_ok_and(is_hint) => self.take(from, datagram),
            None => self.drops.count(DropReason::Stranger),
        }
        self.signing = Some(signing);
    }

    /// Resends the opening request with the cluster's challenge. The first resend is immediate and does not count as a
    /// retry.
    pub(super) fn on_challenge(
        &mut self,
        from: SocketAddr,
        nonce: u64,
        payload: &[u8],
    ) -> Result<(), DropReason> {
        if !self.is_member(from) {
            self.contacts.hurry(self.now, self.config.retry_after);
            return Err(DropReason::Stranger);
        }
        let opening = match &mut self.link {
            Link::Opening(opening) if opening.nonce == nonce => opening,
            _ => return Err(DropReason::NotOpen),
        };
        self.challenge = payload.try_into().map_err(|_| DropReason::Payload)?;
        if !core::mem::replace(&mut opening.challenged, true) {
            (opening.tries, opening.due) = (opening.tries.saturating_sub(1), self.now);
            opening.sent_to = None;
        }
        Ok(())
    }
}
