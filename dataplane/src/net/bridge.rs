//! The forwarding logic of a learning bridge (IEEE 802.1D). It does no I/O. The switch and the virtual links in
//! `dataplane::dpdk` use it. A port of the bridge is called an *end*.
//!
//! ```
//! use core::time::Duration;
//! use dataplane::net::{Bridge, Way};
//!
//! let mut bridge = Bridge::default();
//! (0..3).for_each(|_| bridge.add_end());
//! let frame = |to, from| [2, 0, 0, 0, 0, to, 2, 0, 0, 0, 0, from, 8, 0];
//! let now = Duration::ZERO;
//! assert_eq!(bridge.way(0, &frame(2, 1), now), Way::Others); // address 2 is unknown
//! assert_eq!(bridge.way(1, &frame(1, 2), now), Way::One(0));
//! ```
//!
//! The bridge has no IGMP snooping, so it floods multicast frames. It has no spanning tree, so bridges must not form a
//! loop. It forwards VLAN tags without interpreting them.
//!
//! Invariants:
//! - L1. A unicast frame goes to the port on which its destination was last seen within [`AGE_MAX`]. Multicast frames
//!   and frames for unknown addresses go to all other ports. No frame returns to its ingress port.
//! - L2. Memory is bounded. Each port has at most [`LEARNED_MAX`] addresses, and evicts the least recently seen one. A
//!   port that sends from forged addresses evicts only its own entries.
//! - L3. No input causes a panic or an endless loop. Only [`Bridge::add_end`] allocates.

use super::MacAddress;
use crate::backend::Instant;

/// The maximum number of learned addresses per port.
pub const LEARNED_MAX: usize = 256;

/// The time after which a silent address expires (802.1D, table 7-5).
pub const AGE_MAX: Instant = Instant::from_secs(300);

/// Bytes of an Ethernet header.
const HEADER_LEN: usize = 14;

/// The forwarding table of a bridge.
#[derive(Debug, Default)]
pub struct Bridge {
    /// Sorted by address.
    heard: Vec<Heard>,
    /// The number of entries for each port.
    ends: Vec<usize>,
}

/// A learned source address.
#[derive(Clone, Copy, Debug)]
struct Heard {
    address: u64,
    end: usize,
    at: Instant,
}

/// The forwarding decision for a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Way {
    /// Forward it to this port.
    One(usize),
    /// Flood it to all ports except its ingress port.
    Others,
    /// Drop it.
    Nowhere(Why),
}

/// The reason for dropping a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Why {
    /// It is shorter than an Ethernet header.
    Short,
    /// Its source address is multicast or zero.
    Sender,
    /// Its destination is link-local (01:80:c2:00:00:0x), as for 802.3x pause frames and spanning tree messages.
    Reserved,
    /// Its destination is on its ingress port.
    Local,
}

impl Bridge {
    /// Appends a port, and allocates all memory that the port will need.
    pub fn add_end(&mut self) {
        self.ends.push(0);
        let most = self.ends.len() * LEARNED_MAX;
        self.heard.reserve(most - self.heard.len());
    }

    /// Removes the port with index `place`. The indices of later ports decrease by one.
    ///
    /// # Panics
    ///
    /// Panics if there is no such port.
    pub fn remove_end(&mut self, place: usize) {
        self.ends.remove(place);
        self.heard.retain(|heard| heard.end != place);
        for heard in &mut self.heard {
            heard.end -= usize::from(heard.end > place);
        }
    }

    /// The number of learned addresses.
    #[must_use]
    pub fn learned(&self) -> usize {
        self.heard.len()
    }

    /// Learns the source of a frame that arrived on port `from` at `now`, and decides where the frame goes. Only the
    /// Ethernet header is needed.
    ///
    /// # Panics
    ///
    /// Panics if there is no such port.
    #[inline]
    pub fn way(&mut self, from: usize, frame: &[u8], now: Instant) -> Way {
        let Some(&[a, b, c, d, e, f, g, h, i, j, k, l, ..]) = frame.first_chunk::<HEADER_LEN>()
        else {
            return Way::Nowhere(Why::Short);
        };
        let (to, sender) = (MacAddress([a, b, c, d, e, f]), MacAddress([g, h, i, j, k, l]));
        if !sender.is_one_interface() {
            return Way::Nowhere(Why::Sender);
        }
        self.learn(from, sender.to_bits(), now);
        if to.is_group() {
            let is_reserved = matches!(to.0, [0x01, 0x80, 0xc2, 0, 0, 0..=0x0f]);
            return if is_reserved { Way::Nowhere(Why::Reserved) } else { Way::Others };
        }
        let found = self.place(to.to_bits()).ok().map(|place| self.heard[place]);
        match found.filter(|heard| now.saturating_sub(heard.at) <= AGE_MAX) {
            Some(heard) if heard.end == from => Way::Nowhere(Why::Local),
            Some(heard) => Way::One(heard.end),
            None => Way::Others,
        }
    }

    /// The index of an address, or its insertion point.
    fn place(&self, address: u64) -> Result<usize, usize> {
        self.heard.binary_search_by_key(&address, |heard| heard.address)
    }

    fn learn(&mut self, from: usize, address: u64, now: Instant) {
        if let Ok(place) = self.place(address) {
            if self.heard[place].end == from {
                self.heard[place].at = now;
                return;
            }
            self.forget(place);
        }
        if self.ends[from] == LEARNED_MAX {
            let own = self.heard.iter().enumerate().filter(|(_, heard)| heard.end == from);
            let oldest = own.min_by_key(|(_, heard)| heard.at).map(|(place, _)| place);
            oldest.into_iter().for_each(|place| self.forget(place));
        }
        let place = self.place(address).unwrap_or_else(|place| place);
        self.heard.insert(place, Heard { address, end: from, at: now });
        self.ends[from] += 1;
    }

    fn forget(&mut self, place: usize) {
        let gone = self.heard.remove(place);
        self.ends[gone.end] -= 1;
    }
}

#[cfg(test)]
mod tests;
