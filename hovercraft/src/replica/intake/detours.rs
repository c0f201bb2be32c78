//! Serves a client host that the leader or a replier cannot exchange packets with (design HC27c).
//!
//! The leader chooses no replier that the host does not hear. A client reports those nodes itself (`reports.rs`).
//! Otherwise the evidence is a request that its client keeps retrying. That covers clients of earlier releases, paths
//! that lose only long replies, and services that hang. If such a request does not reach the leader, a follower forwards
//! it, and the leader then asks that follower to relay all requests of the host (`relays.rs`).
//!
//! Invariants:
//! - D1. A retry still causes at most one reply, so a congested link gets no more traffic.
//! - D2. A retry counts against a node only if the request had been executed. A slow service is no evidence. Every node
//!   executes a write, so a node that is the only one not to have done so has failed too.
//! - D3. A detour needs [`RETRIES`] retries of one request over a quarter of an election timeout, or two over a whole
//!   one. Random loss almost never causes that, because a client's first retries come within a few round trips.
//! - D4. Detours expire, and their tables are bounded. They are hints: losing one costs a few retries.
//! - D5. All attempts of one client to open a session count as one request. The client changes that request's ID twice
//!   per `plain_window` (HC7c), so a client that has backed off never repeats an ID.
//! - D6. On full links, a detour would overload the remaining ones. The retries then count only from the first lost
//!   reply, and must continue for four election timeouts. A replier that lags only waits for its link. Shorter
//!   runs of retries stop counting when the links become full, because the burst that fills them causes such runs.
//! - D7. A detour may lead to another node that fails. Its requests are therefore timed from their ordering, and a
//!   single retry after an election timeout suffices. A client that has backed off may not send a second one.
//! - D8. A detour may lead to a node whose service hangs. A read then counts against that node like a write.
//! - D9. Retries never leave a host with only a lagging minority. Those nodes may never catch up, and a request that
//!   waits for them yields no new evidence. If the host hears a majority, its earlier retries were misleading.
//!   A follower's notice can still leave it with one (`reports.rs`), until the detour expires.

use core::hash::{BuildHasher, Hash};
use core::time::Duration;

use planted::Bug;
use r2p2::Instant;
use r2p2::header::Policy;
use r2p2::reassembly::Request as Incoming;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::{LogIndex, NodeId, NodeSet, Term};

use super::packets::Source;
use crate::replica::{Mode, Progress, Replica, Settings};
use crate::wire::Notice;

mod relays;
mod reports;

/// D3.
const RETRIES: u32 = 3;

/// D6, in sample intervals.
const CONGESTED_PATIENCE: u32 = 16;

/// A request without a retry for this many sample intervals is forgotten.
const KEPT: u32 = 64;

/// The size of the table of requests, unless the node holds fewer, and the places that a request can have in it.
const REQUESTS_MAX: usize = 1_024;
const WAYS: usize = 4;

/// The size of the table of hosts. Each host has one possible place.
const HOSTS: usize = 256;

/// The retried requests, and the hosts that have a detour.
#[derive(Clone, Debug)]
pub(super) struct Detours {
    /// Both tables are empty until their first use, which keeps a copy cheap.
    requests: Vec<Retried>,
    requests_max: usize,
    hosts: Vec<Host>,
    /// The hosts that have a detour.
    pub(super) active: u32,
    /// Whether a request waits whose replier must be recorded.
    pub(super) awaits_entry: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Retried {
    key: u64,
    count: u32,
    first_at: Instant,
    last_at: Instant,
    /// Whether a retry came from the client, and not only through a follower.
    is_heard: bool,
    /// The node that was last told to reply, and the entry that it has to apply first.
    replier: Option<(NodeId, LogIndex)>,
    /// Whether `first_at` is when the request was ordered (D7).
    is_timed: bool,
    /// Whether the request opens a session. Even its first attempt here may be a retry (D5).
    is_opening: bool,
    /// The nodes whose replies were lost.
    failed: NodeSet,
    /// In the record of an opening: its last ID.
    number: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Host {
    key: u64,
    /// The nodes that its clients report as silent, and those that its retries point at. Neither are its repliers.
    silent: NodeSet,
    avoided: NodeSet,
    /// The follower that has forwarded such a retry. It probably reaches the host too, so it replies unless it is full.
    forwarder: NodeSet,
    /// Whether those retries have lasted for long enough to count on full links (D6).
    has_long_evidence: bool,
    /// The term in which this follower relays its requests.
    relayed_in: Option<Term>,
    until: Instant,
    /// When this follower may next forward an overdue retry of any host in this slot.
    forward_at: Instant,
    /// Until when a report from a host in this slot makes its retries overdue.
    misses_leader_until: Instant,
    /// Until when a retry that came directly from a host in this slot shows that this leader hears that host.
    is_heard_until: Instant,
}

impl Host {
    fn has_detour(&self) -> bool {
        !self.silent.or(self.avoided).is_empty() || self.relayed_in.is_some()
    }
}

impl Retried {
    /// D3. A client that has backed off, or that tries one node after another, retries rarely.
    fn is_overdue(&self, patience: Duration) -> bool {
        let time = self.last_at.saturating_sub(self.first_at);
        let is_repeated = self.count > 1 || self.is_timed;
        (self.count >= RETRIES && time >= patience) || (is_repeated && time >= 4 * patience)
    }
}

fn place_of(key: u64, places: usize) -> usize {
    usize::try_from(key % places as u64).unwrap_or(0)
}

fn key_of(value: impl Hash) -> u64 {
    foldhash::quality::FixedState::default().hash_one(value)
}

/// Identifies a request that may be retried. Outside a session, that is the one that opens a session (D5).
fn request_key(id: &RequestId) -> u64 {
    if id.session == 0 { key_of(id.client) } else { key_of(id) }
}

/// Identifies a client's host. It is part of the wire format, so it does not use [`key_of`].
fn host_of(client: ClientAddress) -> u64 {
    client.without_hkdf_keys().ip.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

impl Detours {
    pub(super) fn new(settings: &Settings) -> Self {
        let held = settings.in_system_max.max(settings.store.unordered_max);
        let requests_max = (held as usize).clamp(4 * WAYS, REQUESTS_MAX);
        Self {
            requests: Vec::with_capacity(requests_max),
            requests_max,
            hosts: Vec::with_capacity(HOSTS),
            active: 0,
            awaits_entry: false,
        }
    }

    /// Whether ordering must check each request for a detour.
    #[inline]
    pub(super) fn affect_ordering(&self) -> bool {
        self.active > 0 || self.awaits_entry
    }

    fn host(&self, client: ClientAddress) -> Option<&Host> {
        let key = (self.active > 0).then(|| host_of(client))?;
        self.hosts.get(place_of(key, HOSTS)).filter(|host| host.key == key)
    }

    /// Starts or renews the detour of a host.
    fn change_host(&mut self, key: u64, until: Instant, change: impl FnOnce(&mut Host)) {
        let host = self.place_for(key);
        let had_detour = host.has_detour();
        if host.key != key {
            let Host { forward_at, misses_leader_until, is_heard_until, .. } = *host;
            *host =
                Host { key, forward_at, misses_leader_until, is_heard_until, ..Host::default() };
        }
        host.until = until;
        change(host);
        let has_detour = host.has_detour();
        self.active = self.active + u32::from(has_detour) - u32::from(had_detour);
    }

    /// The place of a host, which another host may have.
    fn place_for(&mut self, key: u64) -> &mut Host {
        self.hosts.resize(HOSTS, Host::default());
        &mut self.hosts[place_of(key, HOSTS)]
    }

    /// The record of a request, if it has one.
    fn find(&mut self, key: u64) -> Option<&mut Retried> {
        let first = self.first_place(key);
        self.requests.iter_mut().skip(first).take(WAYS).find(|it| it.key == key)
    }

    fn first_place(&self, key: u64) -> usize {
        place_of(key, self.requests_max - WAYS)
    }

    /// The record for a key, and whether it had one. `None` while very recent records have all its places.
    fn record(
        &mut self,
        now: Instant,
        key: u64,
        interval: Duration,
    ) -> Option<(&mut Retried, bool)> {
        self.requests.resize(self.requests_max, Retried::default());
        let first = self.first_place(key);
        let places = &mut self.requests[first..first + WAYS];
        // A single retry is usually the last one, so its record is replaced first.
        let kept = |it: &Retried| if it.count > 1 || it.is_opening { KEPT } else { it.count };
        let kept_until = |it: &Retried| it.last_at + interval * kept(it);
        let retried = places.iter_mut().min_by_key(|it| (it.key != key, kept_until(it)))?;
        if retried.key != key && retried.count > 0 && now < retried.last_at + interval {
            return None;
        }
        let is_known = retried.key == key && now < retried.last_at + interval * KEPT;
        if !is_known {
            *retried = Retried { key, first_at: now, ..Retried::default() };
        }
        retried.last_at = now;
        Some((retried, is_known))
    }

    /// Records the replier of a request on a detour, unless that would replace the record of a retry (D7).
    fn time_request(
        &mut self,
        now: Instant,
        key: u64,
        replier: (NodeId, LogIndex),
        interval: Duration,
    ) {
        if self.find(key).is_some() {
            return;
        }
        self.requests.resize(self.requests_max, Retried::default());
        let first = self.first_place(key);
        let is_free = |it: &&mut Retried| {
            (it.count == 0 && !it.is_opening) || now >= it.last_at + interval * KEPT
        };
        let free = self.requests[first..first + WAYS].iter_mut().filter(is_free);
        if let Some(place) = free.min_by_key(|it| it.last_at) {
            let (first_at, last_at, replier) = (now, now, Some(replier));
            *place =
                Retried { key, first_at, last_at, replier, is_timed: true, ..Retried::default() };
        }
    }

    pub(super) fn is_retried(&mut self, id: &RequestId) -> bool {
        self.find(request_key(id)).is_some_and(|it| it.count > 0)
    }

    /// Notes an attempt to open a session, and returns whether the client has just made another one (D5).
    fn opens_again(&mut self, now: Instant, client: ClientAddress, interval: Duration) -> bool {
        self.record(now, key_of(client), interval).is_some_and(|(_, is_known)| is_known)
    }

    /// Counts a request if it is a retry, and returns its record.
    fn count_retry(
        &mut self,
        now: Instant,
        request: &Incoming,
        interval: Duration,
    ) -> Option<&mut Retried> {
        let Incoming { id, flags, .. } = request;
        if !flags.opens && (id.session == 0 || !flags.repeats) {
            return None;
        }
        if flags.opens && !flags.repeats {
            self.forget_other_opening(now, id, interval);
        }
        let (retried, is_known) = self.record(now, request_key(id), interval)?;
        if flags.opens {
            (retried.number, retried.is_opening) = (id.number, true);
        }
        retried.count = retried.count.saturating_add((is_known || flags.repeats).into());
        (retried.count > 0).then_some(retried)
    }

    /// Forgets the attempts of an address that opens another session at once. It has many sessions, and no fault (D5).
    fn forget_other_opening(&mut self, now: Instant, id: &RequestId, interval: Duration) {
        let is_other =
            |it: &&mut Retried| it.number != id.number && now < it.last_at + interval / 64;
        if let Some(earlier) = self.find(request_key(id)).filter(is_other) {
            *earlier = Retried::default();
        }
    }

    /// A relay is never extended. It forwards every retry, so each one that the leader loses at random would extend it.
    fn start_relay(&mut self, key: u64, term: Term, until: Instant) {
        if !self
            .hosts
            .get(place_of(key, HOSTS))
            .is_some_and(|it| it.key == key && it.relayed_in == Some(term))
        {
            self.change_host(key, until, |host| host.relayed_in = Some(term));
        }
    }
}

impl Replica {
    /// Notes an attempt to open a session, and returns whether the client has just made another one (D5).
    pub(super) fn opens_again(&mut self, now: Instant, client: ClientAddress) -> bool {
        let interval = self.sample_interval();
        self.intake.detours.opens_again(now, client, interval)
    }

    /// As leader, handles the evidence in a retry (D2, D3).
    pub(super) fn note_lost_reply(&mut self, now: Instant, request: &Incoming, source: Source) {
        let via = if let Source::Follower(node) = source { Some(node) } else { None };
        if via.is_none() {
            self.note_direct_retry(now, request.client);
        }
        let (interval, eligible, me) =
            (self.sample_interval(), self.dependable_repliers(), self.settings.me);
        let is_congested = self.scheduler.are_links_full(now);
        let is_overloaded =
            is_congested || self.intake.overload.is_limiting() || self.is_overloaded();
        let (applied, until) = (self.dispatch.applied(), self.detour_end(now));
        let lagging = self.lagging_on_detour(request.client);
        let (detours, repliers) = (&mut self.intake.detours, self.ordering.repliers());
        let Some(retried) = detours.count_retry(now, request, interval) else { return };
        retried.is_heard |= via.is_none();
        let is_write = request.policy != Policy::ReplicatedRead;
        let furthest = (!is_congested).then(|| repliers.furthest()); // D6
        let is_executed = |&mut (node, index): &mut (NodeId, LogIndex)| {
            (if node == me { Some(applied) } else { repliers.applied(node) }) >= Some(index)
                || ((is_write || lagging.contains(node)) && furthest >= Some(index))
        };
        let failed = retried.replier.take_if(is_executed).map(|(node, _)| NodeSet::only(node));
        retried.failed = retried.failed.or(failed.unwrap_or(NodeSet::EMPTY));
        if is_congested && retried.failed.is_empty() {
            (retried.count, retried.first_at) = (1, now); // D6
        }
        let is_overdue =
            retried.is_overdue(if is_congested { CONGESTED_PATIENCE * interval } else { interval });
        let (all_failed, is_heard, is_repeated) =
            (retried.failed, retried.is_heard, retried.count > 1 || is_congested);
        let host = host_of(request.client);
        if let Some(failed) = failed.filter(|_| is_overdue && !Bug::SameReplier.is_planted()) {
            retried.failed = NodeSet::EMPTY;
            detours.change_host(host, until, |host| {
                host.has_long_evidence = is_congested;
                let eligible = eligible.without(host.silent);
                let avoided = host.avoided.or(all_failed);
                host.forwarder = via.map_or(NodeSet::EMPTY, NodeSet::only);
                // If every node has failed, the older evidence may be out of date.
                host.avoided = if eligible.without(avoided).is_empty() { failed } else { avoided };
            });
        }
        // A first retry is common under packet loss, and must not slow ordering down.
        detours.awaits_entry |= is_repeated || via.is_some() || request.flags.opens;
        // An overloaded leader refuses or loses some retries, and a needless relay would add to its load.
        let is_reported = detours.host(request.client).is_some_and(|it| it.silent.contains(me));
        let is_silent = now >= detours.place_for(host).is_heard_until;
        let is_certain = !is_overloaded || ((is_reported || is_silent) && !is_congested);
        let is_deaf = !is_heard && is_certain && self.settings.mode == Mode::Hovercraft;
        if let Some(via) = via.filter(|_| is_deaf) {
            detours.change_host(host, until, |host| host.avoided.insert(me));
            self.send_notice(now, via, Notice::Relay(self.core.term(), host));
        }
    }

    /// Notes that this leader hears the client's host, even if it refuses this retry.
    #[cold]
    pub(super) fn note_direct_retry(&mut self, now: Instant, client: ClientAddress) {
        let until = now + self.settings.election_timeout_max;
        self.intake.detours.place_for(host_of(client)).is_heard_until = until;
    }

    /// Notes that `node` replies to a retried request when it has applied `index`.
    pub(super) fn note_replier(&mut self, id: &RequestId, node: NodeId, index: LogIndex) {
        if let Some(retried) = self.intake.detours.find(request_key(id)) {
            retried.replier = Some((node, index));
        }
    }

    /// Notes that a request was ordered at `index`, with the replier `node`. This matters only after retries, and on a
    /// detour (D7).
    pub(in crate::replica) fn note_ordered(
        &mut self,
        now: Instant,
        id: &RequestId,
        (node, index): (NodeId, LogIndex),
        is_detour: bool,
    ) {
        if self.intake.detours.awaits_entry {
            self.note_replier(id, node, index);
        }
        if is_detour && id.session != 0 {
            let interval = self.sample_interval();
            self.intake.detours.time_request(now, request_key(id), (node, index), interval);
        }
    }

    /// Forgets a client's attempts to open a session when it uses one, so that its next opening is no retry (D5).
    #[inline]
    pub(super) fn note_session_used(&mut self, client: ClientAddress, session: u64) {
        let detours = &mut self.intake.detours;
        if detours.active > 0
            && session != 0
            && let Some(opening) = detours.find(key_of(client.without_hkdf_keys()))
        {
            *opening = Retried::default();
        }
    }

    /// The repliers that a detour may be left with. A node whose service hangs and whose queue is full is never chosen,
    /// so it would never be found to fail.
    fn dependable_repliers(&mut self) -> NodeSet {
        let all = self.detour_repliers();
        all.and(self.executing()).or(self.ordering.repliers().with_room(all))
    }

    /// The repliers whose services do not keep up, if the client's host has a detour (D8).
    fn lagging_on_detour(&mut self, client: ClientAddress) -> NodeSet {
        if self.avoided_for(client).is_empty() {
            return NodeSet::EMPTY;
        }
        self.detour_repliers().without(self.executing())
    }

    /// The repliers that a detour can use. A voter that does not count would only cost the client another retry.
    pub(in crate::replica) fn detour_repliers(&mut self) -> NodeSet {
        self.eligible().and(self.counted(LogIndex::ZERO))
    }

    /// The nodes whose replies do not reach this client.
    #[inline]
    pub(in crate::replica) fn avoided_for(&self, client: ClientAddress) -> NodeSet {
        self.intake.detours.host(client).map_or(NodeSet::EMPTY, |host| host.silent.or(host.avoided))
    }

    /// Those of `repliers` that are most likely to reach this client.
    pub(in crate::replica) fn preferred_for(
        &self,
        client: ClientAddress,
        repliers: NodeSet,
    ) -> NodeSet {
        let forwarder = self.intake.detours.host(client).map(|host| host.forwarder.and(repliers));
        forwarder.filter(|it| !it.is_empty()).unwrap_or(repliers)
    }

    /// Lets only the host's reports decide which nodes may reply to it (D9).
    pub(in crate::replica) fn forget_retries(&mut self, client: ClientAddress) {
        let detours = &mut self.intake.detours;
        if let Some(&Host { key, until, .. }) = detours.host(client) {
            detours.change_host(key, until, |host| {
                (host.avoided, host.forwarder) = Default::default();
            });
        }
    }

    pub(super) fn detour_end(&self, now: Instant) -> Instant {
        now + self.settings.election_timeout_max * Progress::DETOUR_LASTS
    }

    /// Notes that no retried request waits to be ordered.
    #[inline]
    pub(in crate::replica) fn note_all_ordered(&mut self) {
        self.intake.detours.awaits_entry = false;
    }

    /// D4.
    pub(in crate::replica) fn expire_detours(&mut self, now: Instant) {
        self.intake.detours.awaits_entry = false;
        if self.intake.detours.active == 0 {
            return self.update_pace(now, false);
        }
        let repliers = if self.leads() { self.detour_repliers() } else { NodeSet::EMPTY };
        let (prompt, mut has_only_laggards) = (self.keeping_up(), false);
        let is_congested = self.scheduler.are_links_full(now);
        let (detours, term) = (&mut self.intake.detours, self.core.term());
        detours.active = 0;
        for host in &mut detours.hosts {
            host.relayed_in = host.relayed_in.filter(|&it| it == term && now < host.until);
            host.silent = host.silent.and(repliers);
            if is_congested && !host.has_long_evidence {
                (host.avoided, host.forwarder) = Default::default();
            }
            if now >= host.until {
                (host.silent, host.avoided, host.forwarder) = Default::default();
            }
            detours.active += u32::from(host.has_detour());
            let usable = repliers.without(host.silent.or(host.avoided));
            has_only_laggards |=
                host.has_detour() && !usable.is_empty() && usable.and(prompt).is_empty();
        }
        self.update_pace(now, has_only_laggards && !is_congested); // D6
    }
}

#[cfg(test)]
mod tests;
