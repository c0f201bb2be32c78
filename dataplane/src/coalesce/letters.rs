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
const SAID: usize = 20;

/// One message of the handshake.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Letter {
    kind: u8,
    repeated: u64,
    number: u64,
}

/// Writes and verifies probes.
#[derive(Debug)]
pub(super) struct Letters {
    secret: RandomState,
    /// The buffer for an outgoing probe.
    bytes: Box<[u8; DATAGRAM_MAX]>,
}

impl Letter {
    /// Returns `None` if the datagram is not a probe, or has the wrong length for its kind.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (said, _) = bytes.split_first_chunk::<SAID>()?;
        let word =
            |at: usize| said[at..at + 8].iter().fold(0, |word, &byte| word << 8 | u64::from(byte));
        let letter = Self { kind: said[3], repeated: word(4), number: word(12) };
        (bytes.len() == letter.len()?).then_some(letter)
    }

    fn len(self) -> Option<usize> {
        match self.kind {
            QUESTION | ANSWER => Some(DATAGRAM_MAX),
            CONFIRMATION => Some(SAID),
            _ => None,
        }
    }
}

impl Letters {
    pub(super) fn new() -> Self {
        Self { secret: RandomState::new(), bytes: Box::new([0; DATAGRAM_MAX]) }
    }

    pub(super) fn question(&mut self, to: SocketAddr) -> &[u8] {
        let number = self.secret.hash_one(to);
        self.write(Letter { kind: QUESTION, repeated: 0, number })
    }

    /// Returns whether the probe proves that `from` accepts coalesced datagrams, and the reply to send.
    pub(super) fn take(&mut self, from: SocketAddr, letter: Letter) -> (bool, Option<&[u8]>) {
        let own = self.secret.hash_one(from);
        let says = letter.kind != QUESTION && letter.repeated == own;
        let repeated = letter.number;
        let answer = match letter.kind {
            QUESTION => Some(Letter { kind: ANSWER, repeated, number: own }),
            ANSWER if says => Some(Letter { kind: CONFIRMATION, repeated, number: 0 }),
            _ => None,
        };
        (says, answer.map(|answer| self.write(answer)))
    }

    fn write(&mut self, letter: Letter) -> &[u8] {
        self.bytes[..4].copy_from_slice(&head(letter.kind));
        self.bytes[4..12].copy_from_slice(&letter.repeated.to_be_bytes());
        self.bytes[12..SAID].copy_from_slice(&letter.number.to_be_bytes());
        &self.bytes[..letter.len().unwrap_or(SAID)]
    }
}
