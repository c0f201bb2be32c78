//! A direct-mapped cache of senders, each an IP address with a MAC address.

use crate::net::table::Address;
use crate::net::wire::MacWord;

/// The number of entries. All hosts of a /20 fit.
const ENTRIES: usize = 4_096;

#[derive(Debug)]
pub(super) struct Senders<A>(Box<[Entry<A>; ENTRIES]>);

#[derive(Clone, Copy, Debug)]
struct Entry<A> {
    ip: A,
    mac: MacWord,
}

/// Indexes by the low bits, because neighbours' addresses are usually consecutive.
#[inline(always)]
fn index(ip: impl Address) -> usize {
    ip.folded() as usize % ENTRIES
}

impl<A: Address> Senders<A> {
    const EMPTY: Entry<A> = Entry { ip: A::NONE, mac: MacWord::NONE };

    pub(super) fn new() -> Self {
        Self(Box::new([Self::EMPTY; ENTRIES]))
    }

    #[inline(always)]
    pub(super) fn contains(&self, ip: A, mac: MacWord) -> bool {
        let entry = &self.0[index(ip)];
        entry.ip == ip && entry.mac == mac
    }

    /// Replaces any sender with the same index.
    pub(super) fn insert(&mut self, ip: A, mac: MacWord) {
        self.0[index(ip)] = Entry { ip, mac };
    }

    /// Removes any sender with the same index.
    pub(super) fn remove(&mut self, ip: A) {
        self.0[index(ip)] = Self::EMPTY;
    }

    pub(super) fn clear(&mut self) {
        self.0.fill(Self::EMPTY);
    }
}
