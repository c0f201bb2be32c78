//! The XDP switch (`switch.bpf.c`), which runs in front of a socket-based [`Switch`].
//!
//! The program handles per-request traffic: appends and acknowledgements under the current switch configuration,
//! ordered requests, and their feedback. All other packets go to the socket, and so to the Rust switch:
//! - Configuration messages and the leader's counts. The driver then copies them to the program's memory.
//! - Requests for any single server, which may have to wait.
//! - Fragmented packets, and packets from this host.
//!
//! Invariants:
//! - X1. A configuration is in the program's memory before its reply is flushed.
//! - X2. Each register is tagged with the configuration under which it was written, so a late core cannot add to the
//!   next configuration (HC9a).
//! - X3. The program serves only members that are reachable through its interface. Otherwise the process handles
//!   everything.

use core::net::{IpAddr, SocketAddr};
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::time::Duration;
use std::io;
use std::sync::Arc;

use dataplane::bpf::{self, Hook, Object, Program, include_bytes_aligned, word_of};
use dataplane::udp::{interface_of, interface_towards};
use hovercraft::middlebox::{Middlebox, Sent, Settings};
use hovercraft::switch::Switch;
use hovercraft::wire::{Configure, SLOTS_MAX, SlotList, SwitchMessage, at_switch};

use crate::nanoseconds;

const LOOK_EVERY: Duration = Duration::from_secs(1);

const GROUPS_MAX: usize = 8;

// Word offsets in `struct groups`.
const ZERO: usize = 0;
const GROUPS: usize = 3;

/// The program's counters, by name and index in [`Program::shared`].
pub const TOTALS: &[(&str, usize)] = &[("switch_packets", 1), ("switch_copies_lost", 2)];

// Word offsets in `struct group`.
const OWN: usize = 0;
const ORDER: usize = 1;
const CLUSTER_ID: usize = 2;
const HEARD: usize = 6;
const DUE: usize = 8;
const MATCHED: usize = 9;
const APPLIED: usize = MATCHED + SLOTS_MAX;
const VOTERS: usize = APPLIED + SLOTS_MAX;
const MULTICAST: usize = VOTERS + SLOTS_MAX;
const LONGEST: usize = MULTICAST + 1;
const LIMIT: usize = MULTICAST + 2;
const IN_SYSTEM: usize = MULTICAST + 3;
const EXPIRY: usize = MULTICAST + 4;
const SINCE: usize = MULTICAST + 5;
const SERVERS: usize = MULTICAST + 6;
const FINISHED: usize = SERVERS + SLOTS_MAX;
const COUNTERS: usize = FINISHED + SLOTS_MAX;
const NAMES: [&str; 7] =
    ["packets", "appends", "acks", "commits", "admitted", "refused", "feedback"];
const GROUP: usize = COUNTERS + NAMES.len();

static OBJECT: Object = Object {
    bytes: include_bytes_aligned!("switch.bpf.o"),
    functions: &[("route", Hook::Egress), ("copy", Hook::Ingress), ("decide", Hook::Xdp)],
    words: GROUPS + GROUPS_MAX * GROUP,
};

/// The XDP program on one NIC.
#[derive(Clone, Debug)]
pub struct Card {
    program: Arc<Program>,
    interface: String,
}

impl Card {
    /// Attaches the program to the interface that has this address. It serves no group yet.
    ///
    /// # Errors
    ///
    /// The kernel rejected the program.
    pub fn attach(address: IpAddr) -> io::Result<Self> {
        // `decide` has changed the packets that `copy` takes. A program before `copy` could end the chain, and they
        // would be lost.
        let program = Arc::new(Program::attach_first(&OBJECT, address)?);
        Ok(Self { interface: program.renew()?, program })
    }

    /// The program, for reading its counters.
    #[must_use]
    pub fn program(&self) -> &Arc<Program> {
        &self.program
    }

    /// Sets the program's clock to that of the switches.
    pub fn set_time(&self, now: Duration) {
        let zero = nanoseconds(bpf::now()).wrapping_sub(nanoseconds(now));
        self.program.shared()[ZERO].store(zero, Relaxed);
    }

    /// Puts the program in front of a new switch at `own`, for datagrams of up to `longest` bytes.
    ///
    /// # Errors
    ///
    /// The address belongs to another interface, or the program already serves eight groups.
    pub fn front(
        &self,
        own: SocketAddr,
        settings: Option<&Settings>,
        longest: usize,
    ) -> io::Result<Front> {
        let mut groups = self.program.shared()[GROUPS..].chunks(GROUP);
        let place = groups.position(|group| group[OWN].load(SeqCst) == 0);
        let is_here = interface_of(own.ip()).as_ref() == Some(&self.interface);
        let place = place.filter(|_| is_here).ok_or_else(|| {
            io::Error::other(format!(
                "the program serves {GROUPS_MAX} groups on {}",
                self.interface
            ))
        })?;
        let multicast = settings.and_then(|settings| settings.group).map_or(0, word_of);
        let mut front = Front {
            card: self.clone(),
            place,
            multicast,
            orders: 0,
            out_of_reach: 0,
            looked: Duration::ZERO,
        };
        front.write(OWN, [0; GROUP]);
        front.write(LONGEST, [longest as u64]);
        if let Some(settings) = settings {
            front.write(LIMIT, [settings.limit.into()]);
            front.write(EXPIRY, [nanoseconds(settings.expiry)]);
            front.take_servers(|| settings.servers.iter().copied());
        }
        front.write(OWN, [word_of(own)]);
        Ok(front)
    }

    /// Whether the member is reachable through the program's interface (X3).
    fn reaches(&self, member: SocketAddr) -> bool {
        member.is_ipv4()
            && interface_of(member.ip()).is_none()
            && interface_towards(member.ip()).as_ref() == Some(&self.interface)
    }
}

/// One group's part of the program.
#[derive(Debug)]
pub struct Front {
    card: Card,
    place: usize,
    multicast: u64,
    orders: u64,
    out_of_reach: u64,
    /// When the routes to the servers were last checked.
    looked: Duration,
}

impl Front {
    /// Like [`Switch::receive`], for a packet that the program has passed to the socket.
    pub fn receive(
        &mut self,
        switch: &mut Switch,
        now: Duration,
        from: SocketAddr,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) {
        let time = |at: usize| Duration::from_nanos(self.words()[at].load(Relaxed));
        let in_system = u32::try_from(self.words()[IN_SYSTEM].load(Relaxed)).unwrap_or(0);
        let since = time(SINCE);
        switch.catch_up(time(HEARD), (in_system, since));
        let recounts = |switch: &Switch| switch.middlebox().map(|one| one.totals().recounts);
        let (before, recounted) = (*switch.aggregator().counters(), recounts(switch));
        switch.receive(now, from, bytes, send);
        match switch.middlebox().map(Middlebox::count) {
            Some((count, anew)) if anew != since => {
                self.write(SINCE, [nanoseconds(anew)]);
                self.write(IN_SYSTEM, [count.into()]);
            }
            Some((count, _)) => {
                let more = u64::from(count).wrapping_sub(in_system.into());
                self.words()[IN_SYSTEM].fetch_add(more, Relaxed);
            }
            None => {}
        }
        let after = switch.aggregator().counters();
        match at_switch(bytes, None) {
            Ok(SwitchMessage::Configure(head, order)) if after.configured > before.configured => {
                self.take_order(head.cluster_id, &order);
            }
            // The program counts the acknowledgements of this append.
            Ok(SwitchMessage::Append(said)) if after.appends > before.appends => {
                let (order, place) = (self.orders << 32, usize::from(said.ticket.place));
                let index = order | u64::from(said.ticket.index);
                self.words()[MATCHED + place].fetch_max(index, SeqCst);
                self.write(APPLIED + place, [order | u64::from(said.applied)]);
                self.write(DUE, [index]);
            }
            Ok(SwitchMessage::InSystem(_, said)) if recounts(switch) > recounted => {
                self.take_servers(|| addresses(&said.voters));
            }
            _ => {}
        }
    }

    /// The program's contribution to the named counter of [`Switch::totals`].
    #[must_use]
    pub fn total(&self, name: &str) -> u64 {
        let place = NAMES.iter().position(|&known| known == name);
        place.map_or(0, |place| self.words()[COUNTERS + place].load(Relaxed))
    }

    /// How often a member list was left to the process because a member was unreachable (X3).
    #[must_use]
    pub fn out_of_reach(&self) -> u64 {
        self.out_of_reach
    }

    fn take_order(&mut self, cluster_id: u64, order: &Configure<'_>) {
        let Configure { term, number, floor, voters, .. } = *order;
        self.orders += 1;
        self.write(ORDER, [0]);
        if !addresses(&voters).all(|voter| self.card.reaches(voter)) {
            return self.out_of_reach += 1;
        }
        let number = number.count() << 8 | u32::from(number.voters() << 4 | number.leader());
        self.write(CLUSTER_ID, [cluster_id, term.to_wire(), number.into(), floor.into()]);
        self.write(VOTERS, addresses(&voters).map(word_of));
        self.write(ORDER, [self.orders << 32]);
    }

    /// Updates the servers. A server that remains keeps its running count.
    fn take_servers<I: Iterator<Item = SocketAddr>>(&mut self, servers: impl Fn() -> I) {
        let read = |from: usize| -> [u64; SLOTS_MAX] {
            core::array::from_fn(|at| self.words()[from + at].load(Relaxed))
        };
        let (old, finished) = (read(SERVERS), read(FINISHED));
        let new = || servers().map(word_of).chain([0; SLOTS_MAX]).take(SLOTS_MAX);
        if new().eq(old) {
            // A route may have been added since the last check.
            let is_left = self.words()[MULTICAST].load(Relaxed) != self.multicast;
            if is_left && bpf::now() > self.looked + LOOK_EVERY {
                self.refresh_routes(servers());
            }
            return;
        }
        let count = |server| old.iter().position(|&one| one == server).map_or(0, |at| finished[at]);
        self.write(FINISHED, new().map(count));
        self.write(SERVERS, new());
        let reached = self.refresh_routes(servers());
        self.out_of_reach += u64::from(!reached);
    }

    /// Enables admission control in the program if it can reach all servers. Returns whether it can.
    fn refresh_routes(&mut self, mut servers: impl Iterator<Item = SocketAddr>) -> bool {
        let reached = servers.all(|server| self.card.reaches(server));
        self.write(MULTICAST, [if reached { self.multicast } else { 0 }]);
        self.looked = bpf::now();
        reached
    }

    fn words(&self) -> &[AtomicU64] {
        &self.card.program.shared()[GROUPS + self.place * GROUP..][..GROUP]
    }

    fn write(&self, from: usize, words: impl IntoIterator<Item = u64>) {
        self.words()[from..].iter().zip(words).for_each(|(place, word)| place.store(word, SeqCst));
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        self.write(OWN, [0]);
    }
}

fn addresses(voters: &SlotList<'_>) -> impl Iterator<Item = SocketAddr> {
    voters.iter().map(|slot| slot.address.socket())
}
