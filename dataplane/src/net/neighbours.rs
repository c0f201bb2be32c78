//! The neighbour cache of ARP (RFC 826) and of IPv6 neighbour discovery (RFC 4861).
//!
//! The text below uses the terms of ARP. On IPv6, a request is a solicitation and a reply is an advertisement. The
//! solicited-node multicast address replaces the broadcast address.
//!
//! | State | Entered when | Next step |
//! |---|---|---|
//! | `Resolving` | A sender needs the address | Up to three requests, one second apart (RFC 1122, 2.3.2.1) |
//! | `Heard` | A datagram arrives, or ARP changes the address | If used, a broadcast request. Expires after 1 min unused |
//! | `Told` | The neighbour sends us an ARP request | If used, a revalidation. Expires after 1 min unused |
//! | `Confirmed` | The neighbour replies | If used after 30 s, a revalidation. Expires after 10 min unused |
//!
//! A revalidation is two unicast requests followed by a broadcast. An entry stays usable in the meantime. It is removed
//! after three unanswered requests, one second apart.
//!
//! ARP has no authentication. The cache trusts any ARP packet about a known neighbour, and learns new neighbours from
//! requests for this node.
//!
//! It also learns from received datagrams, so that a reply never waits for ARP. A datagram can only create an entry, or
//! change one that came from another datagram. So a forged datagram cannot redirect a neighbour that has used ARP, and
//! only triggers a request. An entry from a datagram is validated by broadcast, so that the address's real owner can
//! answer.
//!
//! Invariants:
//! - B1. A datagram never changes an entry that is `Told` or `Confirmed`.
//! - B2. A new neighbour gets a slot unless its bucket is busy with unanswered requests. Unconfirmed neighbours take
//!   at most half of a bucket from confirmed ones. The gateway and pinned addresses are never evicted, and evict any
//!   other entry. See `neighbours/eviction.rs`.
//! - B3. Scans send at most [`REQUESTS_MAX`] requests per [`SCAN_INTERVAL`], and serve pinned addresses first.
//!   Addresses that senders need are requested at once, at most sixteen per poll (see [`super::table`]).
//! - B4. Each entry of `agreed` is a valid sender whose datagrams teach nothing: a neighbour at the MAC address of its
//!   entry, or a host behind a router. A neighbour leaves `agreed` when its entry changes or is removed. One that is
//!   `Heard` also leaves it whenever its entry is due, so that its next datagram renews the entry.

mod eviction;
mod senders;

use core::time::Duration;

use self::senders::Senders;
use super::MacAddress;
use super::counters::{StackCounters, StackEvent};
use super::outbox::{Outbox, Resolvable};
use super::table::{Address, Pinned, TableReader, TableWriter};
use super::wire::MacWord;
use crate::backend::Instant;

/// The time between ARP requests for one neighbour.
pub(super) const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of unanswered requests.
pub(super) const TRIES: u8 = 3;
/// How long an ARP reply is valid without revalidation.
const REACHABLE: Duration = Duration::from_secs(30);
/// An unused entry expires this long after its last confirmation.
const FORGOTTEN: Duration = Duration::from_secs(600);
/// An unused entry that was never confirmed expires after this time.
const HEARD_FORGOTTEN: Duration = Duration::from_secs(60);
/// A datagram that contradicts an entry triggers a request, unless ARP has refreshed the entry within this time.
const DOUBT: Duration = Duration::from_secs(5);
/// How often an old or unconfirmed entry is checked for use.
const USE_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum time between two scans of the table.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of requests in that time.
const REQUESTS_MAX: u32 = 16;
/// A scan pauses after this many entries, for at least this long.
const STEP_ENTRIES: usize = 256;
const STEP_INTERVAL: Duration = Duration::from_millis(1);

/// The table's writer and its private state.
#[derive(Debug)]
pub(super) struct Neighbours<A: Address> {
    table: TableWriter<A>,
    own: A,
    gateway: Option<A>,
    /// Includes the gateway.
    pinned: Pinned<A>,
    /// A bit for each occupied slot, so that a scan skips the others, and their number.
    occupied: Box<[u64]>,
    len: usize,
    /// The IP address of each slot. A free slot has the unspecified address.
    ips: Box<[A]>,
    entries: Box<[Entry]>,
    /// No entry needs attention before this time.
    next_due: Option<Instant>,
    /// The earliest time for the next step of a scan.
    next_step: Instant,
    /// The slot at which an unfinished scan continues.
    cursor: Option<usize>,
    /// The senders that match the table (B4).
    agreed: Senders<A>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    mac: MacAddress,
    state: State,
    /// The number of unanswered requests.
    tries: u8,
    /// The time at which the entry was last confirmed or learned.
    since: Instant,
    due: Instant,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    Resolving,
    Heard,
    Told,
    Confirmed,
}

/// The next action for an entry.
enum Next {
    Wait(Instant),
    /// Send a request to this unicast or broadcast address.
    Ask(MacAddress),
    Forget(Option<StackEvent>),
}

impl<A: Resolvable> Neighbours<A> {
    pub(super) fn new(own: A, prefix: u8, gateway: Option<A>) -> Self {
        let table = TableWriter::new(prefix);
        let nothing = Entry {
            mac: MacAddress::NOBODY,
            state: State::Resolving,
            tries: 0,
            since: Instant::ZERO,
            due: Instant::ZERO,
        };
        let mut neighbours = Self {
            own,
            gateway,
            pinned: Pinned::new(),
            occupied: vec![0; table.slots() / 64].into_boxed_slice(),
            len: 0,
            ips: vec![A::NONE; table.slots()].into_boxed_slice(),
            entries: vec![nothing; table.slots()].into_boxed_slice(),
            table,
            next_due: None,
            next_step: Instant::ZERO,
            cursor: None,
            agreed: Senders::new(),
        };
        neighbours.pin(core::iter::empty());
        if let Some(gateway) = gateway {
            // The first poll resolves the gateway, before any sender needs it.
            neighbours.claim(Instant::ZERO, gateway, &mut StackCounters::default());
        }
        neighbours
    }

    pub(super) fn reader(&self) -> TableReader<A> {
        self.table.reader()
    }

    /// Replaces the addresses that are never evicted, besides the gateway.
    pub(super) fn pin(&mut self, addresses: impl Iterator<Item = A>) {
        self.pinned.set(self.gateway.into_iter().chain(addresses));
    }

    /// Learns from a neighbour's datagram.
    #[inline]
    pub(super) fn heard(
        &mut self,
        now: Instant,
        from: (A, MacAddress),
        counters: &mut StackCounters,
    ) {
        if !self.agrees(from) {
            self.heard_another(now, from, counters);
        }
    }

    /// Whether this sender is known to match the table, so that its datagrams can skip validation.
    #[inline]
    pub(super) fn agrees(&self, (ip, mac): (A, MacAddress)) -> bool {
        self.agrees_word(ip, MacWord::of(mac))
    }

    /// Like [`Self::agrees`], for an address that was read as a word.
    #[inline(always)]
    pub(super) fn agrees_word(&self, ip: A, mac: MacWord) -> bool {
        self.agreed.contains(ip, mac)
    }

    /// Lets the datagrams of a valid sender skip validation (B4).
    pub(super) fn agree(&mut self, (ip, mac): (A, MacAddress)) {
        self.agreed.insert(ip, MacWord::of(mac));
    }

    /// Makes the datagrams of all senders pass validation again.
    pub(super) fn doubt_all(&mut self) {
        self.agreed.clear();
    }

    /// Does the same for the neighbour in a slot.
    fn doubt(&mut self, place: usize) {
        self.agreed.remove(self.ips[place]);
    }

    /// Whether a sender waits for [`Self::poll`].
    #[inline]
    pub(super) fn is_asked(&self) -> bool {
        self.table.is_asked()
    }

    fn heard_another(&mut self, now: Instant, from: (A, MacAddress), counters: &mut StackCounters) {
        let (ip, mac) = from;
        let Some(place) = self.place_of(ip) else {
            if let Some(place) = self.claim(now, ip, counters) {
                self.publish(now, place, mac, State::Heard);
            }
            return;
        };
        let entry = self.entries[place];
        match entry.state {
            State::Told | State::Confirmed if entry.mac == mac => self.agree(from),
            // B1.
            State::Told | State::Confirmed => {
                counters.count(StackEvent::NeighbourDoubted);
                if now.saturating_sub(entry.since) >= DOUBT && entry.tries == 0 {
                    // Count one request as sent, so that one unicast and one broadcast follow.
                    self.entries[place].tries = 1;
                    self.wake(place, now);
                }
            }
            State::Heard if entry.mac == mac => {
                self.entries[place].since = now;
                self.agree(from);
            }
            State::Heard => self.publish(now, place, mac, State::Heard),
            // Requests continue until the entry is confirmed or removed.
            State::Resolving => {
                counters.count(StackEvent::NeighbourFound);
                let tries = entry.tries;
                self.publish(now, place, mac, State::Heard);
                self.entries[place].tries = tries;
                self.wake(place, entry.due);
            }
        }
    }

    /// Handles an ARP packet that maps `ip` to `mac`. `for_us` means that it targets this node, and `answer` that it is
    /// a reply. Returns false if the packet was ignored.
    pub(super) fn told(
        &mut self,
        now: Instant,
        (ip, mac): (A, MacAddress),
        (for_us, answer): (bool, bool),
        counters: &mut StackCounters,
    ) -> bool {
        let Some(place) = self.place_of(ip) else {
            // Packets between other hosts (RFC 826) and unsolicited replies create no entries.
            if !for_us || answer {
                return false;
            }
            if let Some(place) = self.claim(now, ip, counters) {
                self.publish(now, place, mac, State::Told);
            }
            return true;
        };
        let entry = self.entries[place];
        match entry.state {
            State::Resolving => {
                counters.count(StackEvent::NeighbourFound);
                let state = if answer { State::Confirmed } else { State::Told };
                self.publish(now, place, mac, state);
            }
            State::Heard | State::Told if entry.mac == mac && !answer => {
                self.entries[place].state = State::Told;
                self.entries[place].since = now;
            }
            _ if entry.mac == mac => self.confirm(now, place),
            // The reply to our own request has another address, so the neighbour has moved.
            _ if answer && for_us && entry.tries > 0 => {
                counters.count(StackEvent::NeighbourMoved);
                self.publish(now, place, mac, State::Confirmed);
            }
            _ => {
                counters.count(StackEvent::NeighbourMoved);
                self.publish(now, place, mac, State::Heard);
                self.entries[place].tries = 0;
                self.wake(place, now);
            }
        }
        true
    }

    /// Resolves the addresses that senders need, and sends the requests that are due.
    pub(super) fn poll(&mut self, now: Instant, outbox: &mut Outbox, counters: &mut StackCounters) {
        if self.table.is_asked() {
            for ip in self.table.take_asked().into_iter().flatten() {
                self.resolve(now, ip, outbox, counters);
            }
        }
        if self.deadline().is_some_and(|due| due <= now) {
            self.scan(now, outbox, counters);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.cursor.is_some() {
            return Some(self.next_step);
        }
        Some(self.next_due?.max(self.next_step))
    }

    /// Starts resolving an address, unless it already has an entry.
    pub(super) fn resolve(
        &mut self,
        now: Instant,
        ip: A,
        outbox: &mut Outbox,
        counters: &mut StackCounters,
    ) {
        // The entry may have been created since the sender asked.
        if self.place_of(ip).is_some() {
            return;
        }
        if let Some(place) = self.claim(now, ip, counters) {
            self.ask(now, place, MacAddress::BROADCAST, outbox, counters);
        }
    }

    /// Takes one step of a scan, which lasts a few microseconds.
    #[cold]
    fn scan(&mut self, now: Instant, outbox: &mut Outbox, counters: &mut StackCounters) {
        if self.cursor.is_none() {
            self.next_due = None;
        }
        let mut requests = 0;
        let mut visit = |this: &mut Self, place| {
            let may_ask = requests < REQUESTS_MAX && !outbox.is_full();
            if may_ask {
                requests += u32::from(this.attend(now, place, outbox, counters));
            }
            may_ask
        };
        for index in 0..self.pinned.all().len() {
            if let Some(place) = self.place_of(self.pinned.all()[index]) {
                visit(self, place);
            }
        }
        let mut next = self.occupied_from(self.cursor.unwrap_or(0));
        for _ in 0..STEP_ENTRIES {
            let Some(place) = next.filter(|&place| visit(self, place)) else { break };
            next = self.occupied_from(place + 1);
        }
        self.cursor = next;
        let pause = if next.is_some() { STEP_INTERVAL } else { SCAN_INTERVAL };
        self.next_step = now + pause.max(SCAN_INTERVAL * requests / REQUESTS_MAX);
    }

    /// The first occupied slot at or after `place`.
    fn occupied_from(&self, place: usize) -> Option<usize> {
        let (&first, rest) = self.occupied.get(place / 64..)?.split_first()?;
        let (start, word) = match first >> (place % 64) {
            0 => {
                let index = rest.iter().position(|&word| word != 0)?;
                ((place / 64 + 1 + index) * 64, rest[index])
            }
            word => (place, word),
        };
        Some(start + word.trailing_zeros() as usize)
    }

    /// Performs an entry's next action if that is due. Returns whether it was a request.
    fn attend(
        &mut self,
        now: Instant,
        place: usize,
        outbox: &mut Outbox,
        counters: &mut StackCounters,
    ) -> bool {
        let due = self.entries[place].due;
        match if due > now { Next::Wait(due) } else { self.next(now, place) } {
            Next::Wait(until) => self.wake(place, until),
            Next::Ask(to) => {
                self.ask(now, place, to, outbox, counters);
                return true;
            }
            Next::Forget(why) => {
                why.into_iter().for_each(|why| counters.count(why));
                self.forget(now, place);
            }
        }
        false
    }

    fn next(&mut self, now: Instant, place: usize) -> Next {
        let entry = self.entries[place];
        let age = now.saturating_sub(entry.since);
        if entry.state == State::Heard {
            self.doubt(place);
        }
        if entry.tries >= TRIES {
            let missing = entry.state == State::Resolving;
            let why =
                if missing { StackEvent::NeighbourMissing } else { StackEvent::NeighbourLost };
            return Next::Forget(Some(why));
        }
        // An earlier request is still unanswered.
        let asking = entry.tries > 0;
        let is_gateway = self.gateway == Some(self.ips[place]);
        match entry.state {
            State::Resolving => Next::Ask(MacAddress::BROADCAST),
            State::Heard if asking || is_gateway || self.table.take_use(place) => {
                Next::Ask(MacAddress::BROADCAST)
            }
            State::Told | State::Confirmed
                if asking || is_gateway || self.table.take_use(place) =>
            {
                let last = entry.tries + 1 == TRIES;
                Next::Ask(if last { MacAddress::BROADCAST } else { entry.mac })
            }
            State::Heard | State::Told if age >= HEARD_FORGOTTEN => Next::Forget(None),
            State::Confirmed if age >= FORGOTTEN => Next::Forget(None),
            State::Heard | State::Told | State::Confirmed => Next::Wait(now + USE_INTERVAL),
        }
    }

    fn ask(
        &mut self,
        now: Instant,
        place: usize,
        to: MacAddress,
        outbox: &mut Outbox,
        counters: &mut StackCounters,
    ) {
        if self.own.solicit(self.ips[place], to, outbox) {
            counters.count(StackEvent::ArpAsked);
            self.entries[place].tries += 1;
            self.wake(place, now + REQUEST_INTERVAL);
        } else {
            counters.count(StackEvent::OwnDropped);
            self.wake(place, now);
        }
    }

    /// Marks an entry as confirmed.
    fn confirm(&mut self, now: Instant, place: usize) {
        let entry = &mut self.entries[place];
        entry.state = State::Confirmed;
        entry.since = now;
        entry.tries = 0;
        // Only use from now on triggers the next revalidation.
        self.table.take_use(place);
        self.wake(place, now + REACHABLE);
    }

    fn publish(&mut self, now: Instant, place: usize, mac: MacAddress, state: State) {
        let used = self.table.is_used(place);
        self.table.set(place, self.ips[place], mac);
        self.doubt(place);
        self.entries[place].mac = mac;
        if state == State::Confirmed {
            self.confirm(now, place);
        } else {
            let entry = &mut self.entries[place];
            entry.state = state;
            entry.since = now;
            // Keep the used flag, so that the new address is validated.
            entry.tries = 0;
            if used {
                self.table.mark_used(place);
            }
            self.wake(place, now + USE_INTERVAL);
        }
    }

    /// Frees a slot. The gateway keeps its slot, and is resolved again indefinitely.
    fn forget(&mut self, now: Instant, place: usize) {
        self.table.clear(place);
        self.doubt(place);
        if self.gateway == Some(self.ips[place]) {
            self.entries[place].state = State::Resolving;
            self.entries[place].tries = 0;
            self.wake(place, now + REQUEST_INTERVAL);
        } else {
            self.ips[place] = A::NONE;
            self.occupied[place / 64] &= !(1 << (place % 64));
            self.len -= 1;
        }
    }

    #[cfg(test)]
    pub(super) fn knows(&self, ip: A) -> bool {
        self.place_of(ip).is_some()
    }

    fn place_of(&self, ip: A) -> Option<usize> {
        self.table.bucket(ip).find(|&place| self.ips[place] == ip)
    }

    fn wake(&mut self, place: usize, at: Instant) {
        self.entries[place].due = at;
        self.next_due = Some(self.next_due.map_or(at, |due| due.min(at)));
    }
}
