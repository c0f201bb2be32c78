//! Member discovery. The client uses the configured servers until the cluster reports its members (wire.md 6).
//!
//! It sends a query at startup, then every [`ClientConfig::members_every`], and early if a server is unresponsive.
//! Until it gets a reply, it tries one address after another: the group, the current servers, and the configured
//! servers.
//!
//! A client keeps working while all members in its file are replaced, one at a time. A new client needs one correct
//! address, unless a multicast group reaches the members. Nodes do not push changes, and an idle client sends no
//! queries. So without multicast, a client is stranded if all members that it knows leave between two queries. It must
//! then be recreated from a file with one correct address.
//!
//! Invariants:
//! - D1. A list is accepted only with the nonce of the newest query. Within one cluster, it also needs a newer epoch.
//! - D2. Another cluster's list is accepted only if every address was queried since the known cluster last replied, and
//!   the list comes from or names a former member. The known cluster is then gone. Its successor counts epochs from the
//!   start and knows no earlier session.
//! - D3. Queries are never more frequent than the retries of a request, however many requests are in flight.
//! - D4. The configured servers are used again if only they reply. The members' own addresses may be unreachable from
//!   this client.
//! - D5. While requests get no reply, a server that answers a query gets the next retry. A client that has backed off
//!   would otherwise spend most of its few retries on servers that it cannot reach.
//!
//! [`ClientConfig::members_every`]: super::ClientConfig::members_every

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;
use crate::drops::DropReason;
use crate::members::{self, Contact, MEMBERS_MAX, MemberList};
use crate::packet::Packet;

use super::Client;
use super::config::{ClientConfig, Mode};
use super::link::Link;

mod reachability;
mod split;

use reachability::Reachability;
use split::SplitDetection;
pub use split::{ClusterAt, TwoClusters};

/// The known members, and the state of the membership query.
#[derive(Clone, Debug)]
pub(super) struct Contacts {
    /// Time between two questions that are answered; `None` = never asks.
    every: Option<Duration>,
    /// The servers that it was given.
    pub(super) given: Vec<SocketAddr>,
    /// The cluster, and the epoch of the list in use: 0 = it named none yet.
    pub(super) known: Option<(u64, u64)>,
    /// Of the newest question, kept until it is answered.
    nonce: u64,
    /// How often it was asked.
    tries: usize,
    /// Questions since the known cluster last answered.
    in_vain: usize,
    /// The server that is asked first; another one each time.
    turn: usize,
    sent_at: Instant,
    due: Instant,
    /// When the client last left a silent server, until a query is answered (D5).
    pub(super) left_server_at: Option<Instant>,
    /// Queries report a bypass of the middleboxes, until one is answered.
    pub(super) reports_bypass: bool,
    pub(super) reachability: Reachability,
    split: Option<Box<SplitDetection>>,
}

impl Contacts {
    /// Reserves capacity in `config` for the longest list.
    pub(super) fn new(config: &mut ClientConfig, now: Instant) -> Self {
        let every = config.members_every.filter(|_| config.mode == Mode::Session);
        let given = if every.is_some() { config.servers.clone() } else { Vec::new() };
        config.servers.reserve(if every.is_some() { MEMBERS_MAX } else { 0 });
        let (nonce, tries, in_vain, turn) = (0, 0, 0, 0);
        Self {
            every,
            given,
            known: None,
            nonce,
            tries,
            in_vain,
            turn,
            sent_at: now,
            due: now,
            left_server_at: None,
            reports_bypass: false,
            reachability: Reachability::default(),
            split: None,
        }
    }

    /// When the next question is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.every.map(|_| self.due.min(self.reachability.due))
    }

    /// A server is silent: the list may be old.
    pub(super) fn hurry(&mut self, now: Instant, pause: Duration) {
        self.due = self.due.min(now.max(self.sent_at + pause));
    }
}

impl Client {
    /// The servers to which unicast requests go. These are the configured servers until the cluster reports its
    /// members.
    #[must_use]
    pub fn servers(&self) -> &[SocketAddr] {
        &self.config.servers
    }

    /// Whether a query for the members has gone unanswered, and no later one was answered.
    #[must_use]
    pub fn has_lost_contact(&self) -> bool {
        self.contacts.in_vain > 1
    }

    /// Changes the address of each server to what `moved` returns for it, for example because host names resolve to
    /// other addresses. The cluster's next list of members replaces these addresses again.
    pub fn move_servers(&mut self, now: Instant, moved: impl Fn(SocketAddr) -> SocketAddr) {
        self.set_now(now);
        let Contacts { given, known, tries, due, .. } = &mut self.contacts;
        for server in self.config.servers.iter_mut().chain(given) {
            *server = moved(*server);
        }
        if let Some((_, epoch)) = known {
            *epoch = 0;
        }
        (*tries, *due) = (0, self.now);
    }

    /// The destination of a query that is due. Its header is in [`Client::head`].
    pub(super) fn send_question(&mut self) -> Option<SocketAddr> {
        let every = self.contacts.every?;
        if self.contacts.due > self.now || matches!(self.link, Link::Closed) {
            return None;
        }
        if self.contacts.tries == 0 {
            self.contacts.nonce = self.random.next_nonzero();
        }
        let everybody = self.everybody().count();
        // One round at the retry rate, then slowly. Or query the group, while only other clusters reply there.
        let seeks = self.contacts.known.is_none() && self.strangers.are_alone();
        let again = seeks && self.contacts.tries >= everybody;
        let place = if again { 0 } else { self.contacts.tries % everybody.max(1) };
        let to = self.everybody().nth(place)?;
        let tries = self.contacts.tries + 1;
        let pause = match u32::try_from(tries) {
            Ok(few) if tries < everybody || seeks => self.pause(few),
            _ => self.random.jitter(every),
        };
        self.head = members::ask(self.contacts.nonce);
        self.counters.members_asked += 1;
        let contacts = &mut self.contacts;
        (contacts.tries, contacts.in_vain) = (tries, contacts.in_vain + 1);
        (contacts.sent_at, contacts.due) = (self.now, self.now + pause);
        Some(to)
    }

    /// Whether a response is a member list. A client with sessions gets no other response without a session.
    pub(super) fn is_about_members(&self, packet: &Packet<'_>) -> bool {
        let outside = packet.extension.is_some_and(|extension| extension.session == 0);
        outside && self.contacts.every.is_some()
    }

    pub(super) fn on_members(
        &mut self,
        from: SocketAddr,
        packet: &Packet<'_>,
    ) -> Result<(), DropReason> {
        let number = packet.extension.map(|extension| extension.number);
        if self.contacts.nonce == 0 || number != Some(self.contacts.nonce) {
            return Err(DropReason::NotOpen); // D1
        }
        let list = MemberList::parse(packet.payload)?;
        self.compare_with_known_cluster(from, &list);
        let ours = self.is_our_list(from, &list);
        let all_silent = self.contacts.in_vain >= self.everybody().count();
        let (same, news) = match self.contacts.known {
            Some((cluster, epoch)) if cluster == list.cluster => (true, epoch < list.epoch), // D1
            Some(_) => (false, ours && all_silent),                                          // D2
            None => (false, ours || self.is_last_resort(&list, all_silent)),
        };
        if news {
            self.take_members(&list);
        } else if !same {
            return Err(DropReason::Stranger);
        } else if self.contacts.tries > 0 {
            self.keep_given(from);
        }
        self.note_leader_in(&list, from);
        if self.contacts.left_server_at.take().is_some_and(|at| !news && self.heard_at < at) {
            self.prefer(from); // D5
        }
        let contacts = &mut self.contacts;
        (contacts.in_vain, contacts.reports_bypass) = (0, false);
        if contacts.tries > 0 {
            contacts.tries = 0;
            contacts.turn = contacts.turn.wrapping_add(1);
            let pause = self.contacts.every.unwrap_or_default();
            self.contacts.due = self.now + self.random.jitter(pause);
        }
        Ok(())
    }

    /// Keeps the preferred server if it is still a member. Otherwise prefers the leader.
    fn take_members(&mut self, list: &MemberList) {
        let before = self.config.servers.get(self.preferred).copied();
        let members = list.members();
        let of = |wanted: &dyn Fn(&Contact) -> bool| members.iter().position(wanted);
        let kept = of(&|member| Some(member.data) == before);
        let leader = || of(&|member| member.id == list.leader);
        self.preferred = kept.or_else(leader).unwrap_or(0);
        // Places in the old list, which open requests remember, mean nothing from now on.
        self.preferred_since = self.now;
        self.stale.servers.clear();
        self.contacts.reachability.cancel();
        self.leader.server = None;
        self.read_index.iter_mut().for_each(|it| it.servers.clear());
        self.config.servers.clear();
        self.config.servers.extend(members.iter().map(|member| member.data));
        self.contacts.known = Some((list.cluster, list.epoch));
        self.counters.members_learned += 1;
        self.strangers.forget();
        match &mut self.link {
            Link::Opening(opening) if opening.passed_over => opening.due = self.now,
            Link::Open(session) if session.cluster != list.cluster => self.session_is_gone(),
            _ => {}
        }
    }

    /// D4: a configured server is queried again only if no member replied.
    fn keep_given(&mut self, from: SocketAddr) {
        let (servers, given) = (&mut self.config.servers, &self.contacts.given);
        if given.contains(&from) && !servers.contains(&from) {
            for given in given {
                if !servers.contains(given) {
                    servers.push(*given);
                }
            }
        }
    }

    /// The addresses to query for the members, in order.
    fn everybody(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        let servers = &self.config.servers;
        let turn = self.contacts.turn % servers.len().max(1);
        let (last, first) = servers.split_at(turn);
        let named = first.iter().chain(last);
        let given = self.contacts.given.iter().filter(|given| !servers.contains(given));
        self.config.group.iter().chain(named).chain(given).copied()
    }
}
