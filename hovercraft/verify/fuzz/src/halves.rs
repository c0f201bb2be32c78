//! Joins the messages that a node sends in halves (HC27d). The offsets are those of docs/internals/wire.md.

use core::ops::Range;

use hovercraft::wire::{HEAD_LEN, MAC_LEN, MacKey, WireError, parse};

const HALF_KIND: u8 = 32;
/// The high byte of the flags. It is 1 in a second half.
const IS_SECOND: usize = 14;
/// The round, which is the same in both halves of a message.
const NUMBER: Range<usize> = 72..80;

/// Reads one node's packets in the order of their output.
#[derive(Debug, Default)]
pub(crate) struct Halves {
    first: Option<Vec<u8>>,
}

impl Halves {
    /// The message that this packet is or completes. A full outbox can drop either half.
    pub(crate) fn message(&mut self, packet: &[u8], key: Option<&MacKey>) -> Option<Vec<u8>> {
        if parse(packet, key).err() != Some(WireError::Kind(HALF_KIND)) {
            return Some(packet.to_vec());
        }
        if packet[IS_SECOND] == 0 {
            self.first = Some(packet.to_vec());
            return None;
        }
        let first = self.first.take().filter(|first| first[NUMBER] == packet[NUMBER])?;
        let mac_len = if key.is_some() { MAC_LEN } else { 0 };
        Some([&first[..], packet].map(|half| &half[HEAD_LEN..half.len() - mac_len]).concat())
    }
}
