//! Tracks which peers accept application-level fragments. A sender probes the destination of a datagram that exceeds
//! its interface's MTU. Until the reply arrives, it lets the kernel create IP fragments.
//!
//! Invariants:
//! - Q1. A confirmation expires unless a later probe renews it. The peer then gets IP fragments again, because an older
//!   version may now run at its address.
//! - Q2. A peer is probed at most once per second. A probe and its reply have the same length, so a forged source
//!   address gains no amplification.

use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use super::{HEAD_LEN, MARK};
use crate::backend::Instant;
use crate::heard::Heard;

/// The seconds after which a peer is probed again, and after which its confirmation expires.
const ASK_AGAIN: u64 = 20;
const FORGET: u64 = 60;

/// These values replace the count and index of a fragment header.
const QUESTION: [u8; 2] = [0, 0];
const ANSWER: [u8; 2] = [0, 1];

/// A probe or its reply. It is a fragment header in which the probed address replaces the number and the length.
pub(crate) type Letter = [u8; HEAD_LEN];

/// The peers that were probed or have confirmed support. The threads that send from one address share it.
#[derive(Clone, Debug)]
pub(crate) struct Peers(Heard);

/// How to send a long datagram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Way {
    /// Whether the destination accepts fragments.
    pub(crate) pieces: bool,
    /// A probe to send first.
    pub(crate) question: Option<Letter>,
}

impl Peers {
    pub(crate) fn new() -> Self {
        Self(Heard::new())
    }

    /// Decides how to send to `to`, which is a member or a multicast group.
    pub(crate) fn way(&self, now: Instant, to: SocketAddr) -> Way {
        let SocketAddr::V4(to) = to else { return Way { pieces: false, question: None } };
        let (pieces, asks) = match self.0.of(now, to) {
            Some((true, age @ ..FORGET)) => (true, age >= ASK_AGAIN),
            Some((_, 0)) => (false, false),
            _ => (false, true),
        };
        if asks && !pieces {
            self.0.set(now, to, false);
        }
        Way { pieces, question: asks.then(|| letter(to, QUESTION)) }
    }

    /// Handles a probe or a reply. Returns the reply to send, if any.
    pub(super) fn take(&self, now: Instant, bytes: &[u8]) -> Option<Letter> {
        let letter: Letter = bytes.try_into().ok()?;
        let [.., a, b, c, d, e, f, zero, which] = letter;
        if [zero, which] == ANSWER {
            let to = SocketAddrV4::new(Ipv4Addr::new(a, b, c, d), u16::from_be_bytes([e, f]));
            self.0.set(now, to, true);
        }
        let mut answer = letter;
        answer[HEAD_LEN - 2..].copy_from_slice(&ANSWER);
        ([zero, which] == QUESTION).then_some(answer)
    }
}

fn letter(to: SocketAddrV4, which: [u8; 2]) -> Letter {
    let mut letter = [0; HEAD_LEN];
    letter[..4].copy_from_slice(&[0xCC, MARK[0], MARK[1], 0xC0]);
    letter[8..12].copy_from_slice(&to.ip().octets());
    letter[12..14].copy_from_slice(&to.port().to_be_bytes());
    letter[14..].copy_from_slice(&which);
    letter
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn q1_who_answered_gets_pieces_for_a_while() {
        let (sender, receiver) = (Peers::new(), Peers::new());
        let to: SocketAddr = "239.1.1.1:8000".parse().unwrap();
        let at = Duration::from_secs;
        let Way { pieces: false, question: Some(question) } = sender.way(at(5), to) else {
            panic!()
        };
        assert_eq!(sender.way(at(5), to), Way { pieces: false, question: None }, "Q2");
        assert!(sender.way(at(6), to).question.is_some(), "the first one may be lost");
        let answer = receiver.take(at(1), &question).unwrap();
        assert_eq!(sender.take(at(6), &answer), None);
        assert_eq!(sender.way(at(7), to), Way { pieces: true, question: None });
        assert!(sender.way(at(40), to).pieces && sender.way(at(40), to).question.is_some());
        assert!(!sender.way(at(80), to).pieces);
        assert!(!sender.way(at(7), "239.1.1.1:8001".parse().unwrap()).pieces);
    }
}
