//! A client with a key: it signs what it sends, and believes only what was signed for it (wire.md 9).

use alloc::boxed::Box;
use core::net::SocketAddr;

use super::link::Link;
use super::{Client, Mode, Transmit};
use crate::drops::DropReason;
use crate::header::{DATAGRAM_MAX, MessageKind};
use crate::packet::Packet;
use crate::signed::{Buffer, ClientKey, MAC_LEN, Sender};

/// The key, and room for the packet at hand.
#[derive(Clone, Debug)]
pub(super) struct Signing {
    key: ClientKey,
    packet: Buffer,
}

impl Signing {
    /// What leaves in place of `unsigned`.
    #[inline(never)]
    pub(super) fn sign<'a>(&'a mut self, unsigned: &Transmit<'a>) -> Option<Transmit<'a>> {
        let head =
            self.key.sign(Sender::Client, [unsigned.head, unsigned.tail], &mut self.packet)?;
        Some(Transmit { head, tail: &[], ..*unsigned })
    }
}

impl Client {
    /// Speaks under `key`; to be said before anything is sent.
    ///
    /// # Panics
    ///
    /// Without sessions: nothing else tells a recorded request from a new one.
    pub fn set_key(&mut self, key: ClientKey) {
        assert_eq!(self.config.mode, Mode::Session, "only sessions are signed");
        self.long.set_signed();
        self.reassembly.signed = true;
        self.asked.truncate(self.asked.len() - MAC_LEN);
        self.key = Some(key.id());
        self.signing = Some(Box::new(Signing { key, packet: [0; DATAGRAM_MAX] }));
    }

    /// Bytes that each packet leaves free.
    #[inline]
    pub(super) fn trailer(&self) -> usize {
        if self.key.is_some() { MAC_LEN } else { 0 }
    }

    /// A switch has no key: its plain refusal is taken too, and only ever makes a request wait.
    #[inline(never)]
    pub(super) fn receive_signed(&mut self, from: SocketAddr, datagram: &[u8]) {
        let Some(mut signing) = self.signing.take() else { return };
        let is_hint = |packet: Packet<'_>| {
            packet.header.kind == MessageKind::Drop && packet.extension.is_none()
        };
        match signing.key.check(Sender::Server, datagram, &mut signing.packet) {
            Some(packet) => self.take(from, packet),
            None if Packet::parse(datagram).is_ok_and(is_hint) => self.take(from, datagram),
            None => self.drops.count(DropReason::Stranger),
        }
        self.signing = Some(signing);
    }

    /// The opening goes again with what the cluster said, once at once: that counts as the same try.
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
