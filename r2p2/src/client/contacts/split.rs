//! Split detection: the client finds out whether its servers belong to two clusters, and then uses neither.
//!
//! Before it opens a session, the client sends one membership query to each server. Only a node that knows a leader
//! answers, so two cluster IDs among the answers mean that two clusters accept writes.
//!
//! Invariants:
//! - P1. Only the answers to one query are compared. A cluster and its successor, as after a restore, never both answer.
//! - P2. Only the configured servers and the reported members count. Other clusters may share the multicast group.
//! - P3. During a split the client has no session, and asks for none. A round of queries without a split ends it.
//! - P4. A session waits for no member of its cluster. It waits for up to [`GRACE`] for a configured server outside that
//!   cluster, unless most configured servers have named the cluster.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;
use crate::client::Client;
use crate::client::link::Link;
use crate::drops::DropReason;
use crate::members::{self, MEMBERS_MAX, MemberList};
use crate::packet::Packet;

/// The time between two rounds of queries, while no session opens.
const INTERVAL: Duration = Duration::from_secs(1);

/// P4.
const GRACE: Duration = Duration::from_millis(200);

/// A server, and the cluster that it belongs to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClusterAt {
    /// The server's data address.
    pub server: SocketAddr,
    /// The cluster's ID.
    pub cluster: u64,
}

/// Two of a client's servers that belong to different clusters.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TwoClusters(pub [ClusterAt; 2]);

/// The state of a client's split detection.
#[derive(Clone, Debug, Default)]
pub(in crate::client) struct SplitDetection {
    /// The nonce of the opening request that the last round preceded.
    opening: u64,
    /// The nonce of the last round, and its start.
    nonce: u64,
    began: Instant,
    unasked: Vec<SocketAddr>,
    answered: Vec<SocketAddr>,
    /// The round's first answer.
    first: Option<(SocketAddr, MemberList)>,
    /// Whether a reply to the opening request was dropped because of P4.
    is_holding: bool,
    /// The last answer of another cluster to a periodic query, with that query's nonce.
    stranger: Option<(u64, ClusterAt)>,
    /// The split, and when it was last seen.
    found: Option<(TwoClusters, Instant)>,
}

impl fmt::Display for TwoClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [one, other] = self.0;
        write!(
            f,
            "{} belongs to cluster {:016x}, and {} to cluster {:016x}",
            one.server, one.cluster, other.server, other.cluster
        )
    }
}

impl SplitDetection {
    /// P4, apart from its time limit.
    fn awaits_outsider(&self, given: &[SocketAddr]) -> bool {
        let Some((_, list)) = &self.first else { return false };
        let silent = || given.iter().filter(|server| !self.answered.contains(server));
        let is_member = |server| list.members().iter().any(|member| member.data == server);
        2 * silent().count() >= given.len() && silent().any(|&server| !is_member(server))
    }
}

impl Client {
    /// Makes the client check that its servers belong to one cluster. See [`Self::two_clusters`].
    ///
    /// It has an effect only on a client that [asks for the members](crate::client::ClientConfig::members_every).
    pub fn enable_split_detection(&mut self) {
        let capacity = self.contacts.given.len() + MEMBERS_MAX;
        self.contacts.split = self.contacts.every.map(|_| {
            Box::new(SplitDetection {
                unasked: Vec::with_capacity(capacity),
                answered: Vec::with_capacity(capacity),
                ..SplitDetection::default()
            })
        });
    }

    /// The evidence, while the servers belong to two clusters. The client then has no session.
    #[must_use]
    pub fn two_clusters(&self) -> Option<TwoClusters> {
        self.contacts.split.as_ref()?.found.map(|(found, _)| found)
    }

    /// The destination of a query that precedes the opening request. Its header is in [`Client::head`].
    #[cold]
    pub(in crate::client) fn send_split_query(&mut self) -> Option<SocketAddr> {
        let split = self.contacts.split.as_mut()?;
        let Link::Opening(opening) = &mut self.link else { return None };
        if opening.due <= self.now {
            if split.opening != opening.nonce || split.began + INTERVAL <= self.now {
                split.found.take_if(|(_, seen_at)| *seen_at < split.began); // P3
                split.opening = opening.nonce;
                split.nonce = self.random.next_nonzero();
                split.began = self.now;
                split.first = None;
                split.answered.clear();
                split.unasked.clear();
                for server in self.contacts.given.iter().chain(&self.config.servers) {
                    if !split.unasked.contains(server) {
                        split.unasked.push(*server);
                    }
                }
                if split.unasked.len() == 1 {
                    split.unasked.clear();
                }
            }
            if split.found.is_some() {
                opening.due = split.began + INTERVAL; // P3
            }
        }
        let to = split.unasked.pop()?;
        self.head = members::ask(split.nonce);
        Some(to)
    }

    /// Whether a packet answers a query of the last round.
    pub(in crate::client) fn answers_split_query(&self, packet: &Packet<'_>) -> bool {
        let nonce = self.contacts.split.as_ref().map_or(0, |split| split.nonce);
        nonce != 0
            && packet
                .extension
                .is_some_and(|extension| extension.session == 0 && extension.number == nonce)
    }

    #[cold]
    pub(in crate::client) fn on_split_answer(&mut self, from: SocketAddr, packet: &Packet<'_>) {
        let list = match MemberList::parse(packet.payload) {
            Ok(list) if self.is_listed(from) => list,
            Ok(_) => return self.drops.count(DropReason::Stranger),
            Err(error) => return self.drops.count(error),
        };
        let Some(split) = &mut self.contacts.split else { return };
        let (server, MemberList { cluster, .. }) = *split.first.get_or_insert((from, list));
        if cluster != list.cluster {
            let other = ClusterAt { server: from, cluster: list.cluster };
            return self.on_split(TwoClusters([ClusterAt { server, cluster }, other]));
        }
        if !split.answered.contains(&from) {
            split.answered.push(from);
        }
        if split.is_holding && !split.awaits_outsider(&self.contacts.given) {
            split.is_holding = false;
            if let Link::Opening(opening) = &mut self.link {
                opening.due = self.now;
            }
        }
    }

    /// Compares the answers to a periodic query. The known cluster is not gone if it answers after another one (P1).
    pub(super) fn compare_with_known_cluster(&mut self, from: SocketAddr, list: &MemberList) {
        let is_listed = self.is_listed(from);
        let Some(split) = self.contacts.split.as_mut().filter(|_| is_listed) else { return };
        let Some((known, _)) = self.contacts.known else { return };
        let heard = ClusterAt { server: from, cluster: list.cluster };
        if heard.cluster != known {
            split.stranger = Some((self.contacts.nonce, heard));
        } else if let Some((nonce, stranger)) = split.stranger.take()
            && nonce == self.contacts.nonce
            && stranger.cluster != known
        {
            self.on_split(TwoClusters([heard, stranger]));
        }
    }

    /// Whether to drop the reply to the opening request (P3, P4). That request is then repeated in time.
    pub(in crate::client) fn holds_session(&mut self) -> bool {
        let Some(split) = &mut self.contacts.split else { return false };
        let end = split.began + GRACE;
        split.is_holding = self.now < end && split.awaits_outsider(&self.contacts.given);
        if let Link::Opening(opening) = &mut self.link
            && split.is_holding
        {
            opening.due = end;
        }
        split.is_holding || split.found.is_some()
    }

    /// P2.
    fn is_listed(&self, server: SocketAddr) -> bool {
        self.contacts.given.contains(&server) || self.config.servers.contains(&server)
    }

    /// P3.
    fn on_split(&mut self, found: TwoClusters) {
        let Some(split) = &mut self.contacts.split else { return };
        split.found = Some((found, self.now));
        if matches!(self.link, Link::Open(_)) {
            self.session_is_gone();
        }
    }
}
