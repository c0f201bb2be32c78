//! The three-way handshake that detects whether a peer accepts coalesced datagrams.
//!
//! ```text
//! message       sender     offset 4            offset 12           length
//! question      initiator  0                   initiator's cookie  padded with zeros to the maximum datagram size
//! answer        responder  initiator's cookie  responder's cookie  padded in the same way
//! confirmation  initiator  responder's cookie  0                   20 bytes
//! ```
//!
//! The answer proves that the responder supports coalescing, and that the path to it carries datagrams of that size.
//! The confirmation proves the same for the initiator. A cookie is a keyed hash of the destination address, so the
//! handshake needs no state per peer.

use core::net::SocketAddr;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use super::DATAGRAM_MAX;
use super::shared::head;

const QUESTION: u8 = 1;
const ANSWER: u8 = 2;
const CONFIRMATION: u8 = 3;

/// The length of a probe without its padding.
const PROBE_LEN: usize = 20;

/// One message of the handshake.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Probe {
    kind: u8,
    repeated: u64,
    number: u64,
}

/// Writes and verifies probes.
#[derive(Debug)]
pub(super) struct Probes {
    secret: RandomState,
    /// The buffer for an outgoing probe.
    bytes: Box<[u8; DATAGRAM_MAX]>,
}

impl Probe {
    /// Returns `None` if the datagram is not a probe, or has the wrong length for its kind.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (fields, _) = bytes.split_first_chunk::<PROBE_LEN>()?;
        let word = |at: usize| {
            fields[at..at + 8].iter().fold(0, |word, &byte| word << 8 | u64::from(byte))
        };
        let probe = Self { kind: fields[3], repeated: word(4), number: word(12) };
        (bytes.len() == probe.len()?).then_some(probe)
    }

    fn len(self) -> Option<usize> {
        match self.kind {
            QUESTION | ANSWER => Some(DATAGRAM_MAX),
            CONFIRMATION => Some(PROBE_LEN),
            _ => None,
        }
    }
}

impl Probes {
    pub(super) fn new() -> Self {
        Self { secret: RandomState::new(), bytes: Box::new([0; DATAGRAM_MAX]) }
    }

    pub(super) fn question(&mut self, to: SocketAddr) -> &[u8] {
        let number = self.secret.hash_one(to);
        self.write(Probe { kind: QUESTION, repeated: 0, number })
    }

    /// Returns whether the probe proves that `from` accepts coalesced datagrams, and the reply to send.
    pub(super) fn take(&mut self, from: SocketAddr, probe: Probe) -> (bool, Option<&[u8]>) {
        let own = self.secret.hash_one(from);
        let is_confirmed = probe.kind != QUESTION && probe.repeated == own;
        let repeated = probe.number;
        let answer = match probe.kind {
            QUESTION => Some(Probe { kind: ANSWER, repeated, number: own }),
            ANSWER if is_confirmed => Some(Probe { kind: CONFIRMATION, repeated, number: 0 }),
            _ => None,
        };
        (is_confirmed, answer.map(|answer| self.write(answer)))
    }

    fn write(&mut self, probe: Probe) -> &[u8] {
        self.bytes[..4].copy_from_slice(&head(probe.kind));
        self.bytes[4..12].copy_from_slice(&probe.repeated.to_be_bytes());
        self.bytes[12..PROBE_LEN].copy_from_slice(&probe.number.to_be_bytes());
        &self.bytes[..probe.len().unwrap_or(PROBE_LEN)]
    }
}
