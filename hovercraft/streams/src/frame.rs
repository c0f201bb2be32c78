//! Frames: the unit of authentication on a connection (design HC24d).
//!
//! ```text
//! signed 1 bit · length 31 bits · payload · MAC 16, if signed
//! ```
//!
//! A MAC covers the sender's role, the previous MAC on the connection and the payload. The node's nonce stands in for
//! the MAC before the first frame. Client and node take turns, so a frame cannot be replayed, reordered or left out.

use hovercraft_types::keys::MacKey;
use thiserror::Error;

const SIGNED: u32 = 1 << 31;
const MAC_LEN: usize = 16;

/// Who sends a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Role {
    /// The side that connected.
    Client,
    /// A member or an observer.
    Node,
}

/// A frame that is not verified yet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Frame<'a> {
    /// Its message.
    pub payload: &'a [u8],
    mac: Option<[u8; MAC_LEN]>,
    /// Its length on the connection.
    pub len: usize,
}

/// A frame announces a payload above the limit.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the frame is too long")]
#[non_exhaustive]
pub struct TooLong;

impl<'a> Frame<'a> {
    /// The frame at the start of `bytes`, or `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// [`TooLong`] as soon as its length is known to exceed `max`.
    pub fn parse(bytes: &'a [u8], max: usize) -> Result<Option<Self>, TooLong> {
        let Some((head, rest)) = bytes.split_first_chunk() else { return Ok(None) };
        let head = u32::from_be_bytes(*head);
        let len = (head & !SIGNED) as usize;
        if len > max {
            return Err(TooLong);
        }
        Ok(rest.split_at_checked(len).and_then(|(payload, rest)| match head & SIGNED {
            0 => Some(Self { payload, mac: None, len: 4 + len }),
            _ => Some(Self { payload, mac: Some(*rest.first_chunk()?), len: 4 + len + MAC_LEN }),
        }))
    }

    /// Whether it has a MAC.
    #[must_use]
    pub fn is_signed(&self) -> bool {
        self.mac.is_some()
    }
}

/// Writes and verifies the frames of one connection.
#[derive(Clone, Debug)]
pub struct Channel {
    key: Option<MacKey>,
    previous: [u8; MAC_LEN],
}

impl Channel {
    /// Starts a connection on which the node has sent this nonce. Without a key, frames are not signed.
    #[must_use]
    pub fn new(key: Option<MacKey>, nonce: [u8; 16]) -> Self {
        Self { key, previous: nonce }
    }

    /// Appends a frame to `out`.
    pub fn write(&mut self, sender: Role, payload: &[u8], out: &mut Vec<u8>) {
        let len = u32::try_from(payload.len()).unwrap_or(!SIGNED);
        let mac = self.mac(sender, payload);
        out.extend(mac.map_or(len, |_| len | SIGNED).to_be_bytes());
        out.extend_from_slice(payload);
        out.extend(mac.into_iter().flatten());
        self.previous = mac.unwrap_or_default();
    }

    /// Whether this is the connection's next frame. A frame that is not changes nothing.
    pub fn accept(&mut self, sender: Role, frame: &Frame<'_>) -> bool {
        match (self.mac(sender, frame.payload), frame.mac) {
            (None, None) => true,
            (Some(good), Some(mac)) if hovercraft_types::keys::are_equal(&good, &mac) => {
                self.previous = mac;
                true
            }
            _ => false,
        }
    }

    fn mac(&self, sender: Role, payload: &[u8]) -> Option<[u8; MAC_LEN]> {
        // The label keeps the MAC from being valid for a packet or an admin command.
        let label: &[u8] = b"hovercraft stream frame\0";
        Some(self.key.as_ref()?.mac(&[label, &[sender as u8], &self.previous, payload].concat()))
    }
}
