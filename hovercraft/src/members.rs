//! Membership changes: the automatic rejoin of a node that lost its state, and changes that an operator requests
//! (design HC11, Raft section 6).
//!
//! Changes use joint consensus, one configuration at a time. Each step follows from the current configuration and the
//! members that are alive. The next leader can therefore continue a change, and only a request that has not started is
//! lost.
//!
//! ```text
//! new incarnation queries ──► confirmed by our own query ──► learner ──► caught up ──► joint ──► voter
//! ```
//!
//! Invariants:
//! - M1. A new incarnation replaces another one only after that one has been silent for the maximum election timeout,
//!   as observed by this leader in its own term (HC11a). So two processes with one ID never take turns.
//! - M2. An incarnation counts as alive only if it replies to a fresh query of this term (HC11b).
//! - M3. A learner becomes a voter only when it holds and has applied nearly all of the log, so it delays no commit. An
//!   additional voter must also have answered recently.
//! - M4. Any leader completes a joint configuration that is committed (faults.md R18).

use core::net::SocketAddr;

pub use hovercraft_types::VOTERS_MAX;
use planted::Plant;
use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::{Incarnation, Member, NodeId};
use thiserror::Error;

use crate::wire::{GroupConfig, MemberAddress};

pub(crate) mod leaves;

const NODES: usize = NodeId::MAX_NODES as usize;

/// Interval between two queries to a new incarnation.
const ASK_EVERY: Instant = Instant::from_millis(20);

/// How long a later incarnation of an ID has priority over an earlier one, whose queries may be replayed.
const KEEPS_PLACE: Instant = Instant::from_secs(1);

/// A member that is still heard this long after a second process with its ID appeared has not been replaced by it.
const LONG_AGO: Instant = Instant::from_secs(1);

/// How long a second process with a member's ID is remembered after its last query.
const OF_LATE: Instant = Instant::from_secs(10);

/// A requested change that cannot start is dropped after this many maximum election timeouts.
const PATIENCE: u32 = 30;

/// Their names in the first release.
pub use self::{ChangeError as Unwilling, MemberChange as Wish};

/// A membership change that an operator requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MemberChange {
    /// Adds a node as a learner. It replaces a pending addition with the same ID or data address.
    Add(MemberAddress),
    /// Promotes a learner to a voter.
    Promote(NodeId),
    /// Removes a member, or cancels its pending addition.
    Remove(NodeId),
    /// Gives a member's ID to a node at another address, which joins like a node that lost its state.
    Replace(MemberAddress),
}

/// Why a membership change is refused, permanently or for now.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ChangeError {
    /// Ask the leader.
    #[error("this node is not the leader")]
    NotLeader,
    /// One change at a time.
    #[error("another membership change is in progress. Wait until it is done")]
    Busy,
    /// No member has this ID.
    #[error("{0} is not a member")]
    NoMember(NodeId),
    /// A member already has this ID.
    #[error("{0} is already a member. To move it to another address, replace it")]
    Taken(NodeId),
    /// The member is already a voter.
    #[error("{0} is already a voter")]
    Votes(NodeId),
    /// The learner is too far behind.
    #[error("{0} has not caught up with the log yet. Wait and try again")]
    Behind(NodeId),
    /// There would be no voter left.
    #[error("{0} is the last voter")]
    Last(NodeId),
    /// The member to replace is still running.
    #[error("{0} still responds at its current address. Stop it or remove it first")]
    Lives(NodeId),
    /// The limit on voters is reached.
    #[error("the cluster already has the maximum of {0} voters")]
    Full(u8),
}

/// The leader's view of the members' incarnations, and the pending membership change.
#[derive(Clone, Debug)]
pub(crate) struct Roster {
    /// When each incarnation was last heard in this cluster.
    heard: [Option<(Incarnation, Instant)>; NODES],
    applicants: [Option<Applicant>; NODES],
    /// And since when.
    wish: Option<(MemberChange, Instant)>,
    namesake: Option<Namesake>,
    random: u64,
}

/// An incarnation that queries from another address than the member with its ID.
#[derive(Clone, Copy, Debug)]
struct Namesake {
    life: Member,
    at: SocketAddr,
    since: Instant,
    last: Instant,
}

/// An incarnation that queries and is not in the configuration.
#[derive(Clone, Copy, Debug)]
struct Applicant {
    life: Incarnation,
    nonce: u64,
    asked: Instant,
    confirmed: Option<Instant>,
}

/// The inputs for deciding the next step.
pub(crate) struct Standing<'a, F, G> {
    pub(crate) now: Instant,
    /// In force, and committed.
    pub(crate) configuration: &'a Configuration<GroupConfig>,
    pub(crate) me: Member,
    /// Since when this node leads.
    pub(crate) since: Instant,
    pub(crate) timeout: Instant,
    /// Whether a member has nearly all of the log, and has applied it.
    pub(crate) caught_up: F,
    /// Whether a voter with this number may leave now.
    pub(crate) may_leave: G,
}

impl Roster {
    pub(crate) fn new(seed: u64) -> Self {
        let random = seed ^ 0x6D65_6D62_6572_7321;
        Self { heard: [None; NODES], applicants: [None; NODES], wish: None, namesake: None, random }
    }

    /// Records a query from another address than that of the member with the same ID.
    pub(crate) fn asks_elsewhere(&mut self, now: Instant, life: Member, at: SocketAddr) {
        let same = self.namesake.filter(|one| (one.life, one.at) == (life, at));
        let since = same.map_or(now, |one| one.since);
        self.namesake = Some(Namesake { life, at, since, last: now });
    }

    /// The ID and address of a second process that uses a member's ID. It queried recently, long after the member was
    /// heard again.
    pub(crate) fn namesake(&self, now: Instant) -> Option<(NodeId, SocketAddr)> {
        let Namesake { life, at, since, last } = self.namesake?;
        let (holder, heard) = self.heard[life.id.place()]?;
        let lives = holder != life.incarnation && heard > since + LONG_AGO;
        (lives && now < last + OF_LATE).then_some((life.id, at))
    }

    /// A member answered a newer round of this leader than any before.
    #[inline]
    pub(crate) fn heard(&mut self, now: Instant, member: Member) {
        self.heard[member.id.place()] = Some((member.incarnation, now));
    }

    /// Handles a query from an incarnation that is not in the configuration. Returns the nonce for querying it in turn,
    /// if that is due (M2).
    pub(crate) fn asks(&mut self, now: Instant, life: Member) -> Option<u64> {
        let nonce = hovercraft_splitmix::next(&mut self.random);
        let place = &mut self.applicants[life.id.place()];
        let too_soon = |one: Applicant| match one.life == life.incarnation {
            true => now < one.asked + ASK_EVERY,
            false => one.life > life.incarnation && now < one.asked + KEEPS_PLACE,
        };
        if place.is_some_and(too_soon) {
            return None;
        }
        let before = place.filter(|one| one.life == life.incarnation);
        let confirmed = before.and_then(|one| one.confirmed);
        *place = Some(Applicant { life: life.incarnation, nonce, asked: now, confirmed });
        Some(nonce)
    }

    /// Handles an incarnation's reply. Returns whether it answers a pending query.
    pub(crate) fn answers(&mut self, now: Instant, life: Member, nonce: u64) -> bool {
        if let Some(one) = &mut self.applicants[life.id.place()]
            && one.life == life.incarnation
            && one.nonce == nonce
        {
            one.confirmed = Some(now);
            return true;
        }
        false
    }

    /// Drops the confirmation of the incarnation that asks to join with this ID.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.applicants[id.place()] = None;
    }

    /// The node that a requested change waits for, and whose incarnation must be queried.
    pub(crate) fn awaited(&self) -> Option<MemberAddress> {
        match self.wish {
            Some((MemberChange::Add(address), _)) => Some(address),
            _ => None,
        }
    }

    /// The requested change, as long as no configuration reflects it.
    pub(crate) fn wish(&self) -> Option<MemberChange> {
        self.wish.map(|(wish, _)| wish)
    }

    /// Resets the state for a new leader, which has no pending change and has heard from no member. An incarnation that
    /// it confirmed in an earlier term may have died since, and another leader may have added its successor.
    pub(crate) fn reset(&mut self) {
        self.wish = None;
        self.applicants = [None; NODES];
        self.heard = [None; NODES];
    }

    /// Accepts a requested change if it is valid in the current state.
    pub(crate) fn take<F: Fn(Member) -> bool, G: Fn(NodeId) -> bool>(
        &mut self,
        wish: MemberChange,
        at: &Standing<'_, F, G>,
    ) -> Result<(), ChangeError> {
        let configuration = at.configuration;
        let pending = self.awaited().filter(|&pending| match wish {
            // A repeated request corrects nothing, and must not restart the addition.
            MemberChange::Add(new) if new == pending => false,
            MemberChange::Add(new) => new.id == pending.id || new.data == pending.data,
            MemberChange::Remove(id) => id == pending.id,
            MemberChange::Promote(_) | MemberChange::Replace(_) => false,
        });
        if (self.wish.is_some() && pending.is_none()) || configuration.is_joint() {
            return Err(ChangeError::Busy);
        }
        let voter = |id| configuration.voters.iter().copied().find(|member| member.id == id);
        let learner = |id| configuration.learners.iter().copied().find(|member| member.id == id);
        let places = configuration.voters.len();
        match wish {
            MemberChange::Add(MemberAddress { id, .. })
                if configuration.everybody().contains(id) =>
            {
                return Err(ChangeError::Taken(id));
            }
            MemberChange::Add(_) => {}
            MemberChange::Remove(_) if pending.is_some() => {}
            MemberChange::Promote(id) => {
                let member = learner(id).ok_or_else(|| {
                    voter(id).map_or(ChangeError::NoMember(id), |_| ChangeError::Votes(id))
                })?;
                if places >= usize::from(VOTERS_MAX) && voter(id).is_none() {
                    return Err(ChangeError::Full(VOTERS_MAX));
                }
                if !(at.caught_up)(member) {
                    return Err(ChangeError::Behind(id));
                }
            }
            MemberChange::Remove(id) => {
                let votes = voter(id).is_some();
                if !votes && learner(id).is_none() {
                    return Err(ChangeError::NoMember(id));
                }
                if votes && places == 1 {
                    return Err(ChangeError::Last(id));
                }
            }
            MemberChange::Replace(MemberAddress { id, .. }) => {
                let lives: Vec<Member> = voter(id).into_iter().chain(learner(id)).collect();
                if lives.is_empty() {
                    return Err(ChangeError::NoMember(id));
                }
                if lives.iter().any(|&life| !self.is_silent(at, life)) {
                    return Err(ChangeError::Lives(id));
                }
            }
        }
        // A reply from the earlier address says nothing about the corrected one (M2).
        pending.inspect(|pending| self.forget(pending.id));
        let cancels = pending.is_some() && matches!(wish, MemberChange::Remove(_));
        self.wish = (!cancels).then_some((wish, at.now));
        Ok(())
    }

    /// The next configuration, if one is due; its epoch is filled in by the log.
    pub(crate) fn next<F: Fn(Member) -> bool, G: Fn(NodeId) -> bool>(
        &mut self,
        at: &Standing<'_, F, G>,
    ) -> Option<Configuration<GroupConfig>> {
        if at.configuration.is_joint() {
            if planted::is(Plant::R18) {
                return None;
            }
            let (voters, learners) =
                (at.configuration.voters.clone(), at.configuration.learners.clone());
            return Some(only_named(at.configuration, voters, Vec::new(), learners)); // M4
        }
        self.reborn(at).or_else(|| self.fresh(at)).or_else(|| self.wished(at))
    }

    /// Promotes a learner in place of a dead voter with the same ID.
    fn reborn<F: Fn(Member) -> bool, G: Fn(NodeId) -> bool>(
        &self,
        at: &Standing<'_, F, G>,
    ) -> Option<Configuration<GroupConfig>> {
        let configuration = at.configuration;
        let dead_of = |learner: &Member| {
            configuration.voters.iter().copied().find(|voter| voter.id == learner.id)
        };
        let mut learners = configuration.learners.iter();
        let (learner, dead) = learners.find_map(|&learner| {
            let dead = dead_of(&learner)?;
            let due = self.is_silent(at, dead) && (at.caught_up)(learner);
            due.then_some((learner, dead))
        })?;
        let voters = configuration.voters.iter();
        let voters = voters.map(|&voter| if voter == dead { learner } else { voter }).collect();
        Some(joint(configuration, voters))
    }

    /// Adds a member's new incarnation as a learner if its other incarnations are silent.
    fn fresh<F: Fn(Member) -> bool, G: Fn(NodeId) -> bool>(
        &self,
        at: &Standing<'_, F, G>,
    ) -> Option<Configuration<GroupConfig>> {
        let configuration = at.configuration;
        let everybody = configuration.everybody();
        let mut lives = self.confirmed(at).filter(|life| everybody.contains(life.id));
        let life = lives.find(|&life| {
            let of_it = |member: &&Member| member.id == life.id;
            let all = configuration.voters.iter().chain(&configuration.learners);
            let mut others = all.filter(of_it);
            !configuration.names(life) && others.all(|&other| self.is_silent(at, other))
        })?;
        let mut learners = configuration.learners.clone();
        learners.retain(|learner| learner.id != life.id);
        learners.push(life);
        Some(only_named(configuration, configuration.voters.clone(), Vec::new(), learners))
    }

    fn wished<F: Fn(Member) -> bool, G: Fn(NodeId) -> bool>(
        &mut self,
        at: &Standing<'_, F, G>,
    ) -> Option<Configuration<GroupConfig>> {
        let configuration = at.configuration;
        let (wish, since) = self.wish?;
        if at.now >= since + at.timeout * PATIENCE {
            self.wish = None;
            return None;
        }
        let next = match wish {
            MemberChange::Add(address) => {
                let life = self.confirmed(at).find(|life| life.id == address.id)?;
                let mut learners = configuration.learners.clone();
                learners.push(life);
                let mut with = configuration.clone();
                place_address(&mut with.data.addresses, address);
                only_named(&with, with.voters.clone(), Vec::new(), learners)
            }
            MemberChange::Replace(address) => {
                let mut next = configuration.clone();
                place_address(&mut next.data.addresses, address);
                next
            }
            MemberChange::Promote(id) => {
                let learner = configuration.learners.iter().copied().find(|one| one.id == id);
                let learner = learner.filter(|&learner| (at.caught_up)(learner));
                let mut voters = configuration.voters.clone();
                voters.extend(learner);
                self.wish = None;
                learner?;
                return Some(joint(configuration, voters));
            }
            MemberChange::Remove(id) => {
                let leaves = |member: &Member| member.id == id;
                let votes = configuration.voters.iter().any(leaves);
                if votes && !(at.may_leave)(id) {
                    return None;
                }
                let without = |list: &[Member]| -> Vec<Member> {
                    list.iter().copied().filter(|member| !leaves(member)).collect()
                };
                let (voters, learners) =
                    (without(&configuration.voters), without(&configuration.learners));
                let outgoing = if votes { configuration.voters.clone() } else { Vec::new() };
                only_named(configuration, voters, outgoing, learners)
            }
        };
        self.wish = None;
        Some(next)
    }

    /// Incarnations that recently replied to a query from this leader (M2).
    fn confirmed<'a, F, G>(
        &'a self,
        at: &'a Standing<'_, F, G>,
    ) -> impl Iterator<Item = Member> + 'a {
        NodeId::all().filter_map(|id| {
            let one = self.applicants[id.place()]?;
            let fresh = one.confirmed.is_some_and(|confirmed| at.now < confirmed + at.timeout * 2);
            fresh.then_some(Member { id, incarnation: one.life })
        })
    }

    /// M1.
    fn is_silent<F, G>(&self, at: &Standing<'_, F, G>, life: Member) -> bool {
        if planted::is(Plant::Hc11aSilent) {
            return true;
        }
        let heard = self.heard[life.id.place()].filter(|(heard, _)| *heard == life.incarnation);
        let since = heard.map_or(at.since, |(_, heard)| heard.max(at.since));
        life != at.me && at.now >= since + at.timeout
    }
}

/// The joint configuration that replaces the voters of `configuration` with these.
fn joint(
    configuration: &Configuration<GroupConfig>,
    voters: Vec<Member>,
) -> Configuration<GroupConfig> {
    let mut learners = configuration.learners.clone();
    learners.retain(|learner| !voters.contains(learner));
    only_named(configuration, voters, configuration.voters.clone(), learners)
}

/// These members, with the addresses that they need.
fn only_named(
    configuration: &Configuration<GroupConfig>,
    voters: Vec<Member>,
    outgoing: Vec<Member>,
    learners: Vec<Member>,
) -> Configuration<GroupConfig> {
    let mut next = Configuration { voters, outgoing, learners, ..configuration.clone() };
    for list in [&mut next.voters, &mut next.outgoing, &mut next.learners] {
        list.sort_unstable_by_key(|member| member.id);
    }
    let everybody = next.everybody();
    next.data.addresses.retain(|address| everybody.contains(address.id));
    next
}

fn place_address(addresses: &mut Vec<MemberAddress>, address: MemberAddress) {
    addresses.retain(|known| known.id != address.id);
    addresses.push(address);
    addresses.sort_unstable_by_key(|known| known.id);
}

/// A member as an operator sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MemberState {
    /// Its ID and incarnation.
    pub member: Member,
    /// Whether it is a voter in the current configuration.
    pub voter: bool,
    /// Whether it is an outgoing voter in a joint configuration.
    pub outgoing: bool,
    /// Where its data address is.
    pub data: SocketAddr,
    /// Where its admin address is.
    pub admin: SocketAddr,
}

/// All members of a configuration, sorted by ID. Two incarnations of one ID are adjacent.
#[must_use]
pub fn states(configuration: &Configuration<GroupConfig>) -> Vec<MemberState> {
    let lists = [&configuration.voters, &configuration.outgoing, &configuration.learners];
    let mut all: Vec<Member> = lists.into_iter().flatten().copied().collect();
    all.sort_unstable_by_key(|member| (member.id, member.incarnation.to_wire()));
    all.dedup();
    let address = |id| configuration.data.addresses.iter().find(|address| address.id == id);
    let state = |member: Member| {
        let address = address(member.id)?;
        Some(MemberState {
            member,
            voter: configuration.voters.contains(&member),
            outgoing: configuration.outgoing.contains(&member),
            data: address.data,
            admin: address.admin,
        })
    };
    all.into_iter().filter_map(state).collect()
}

#[cfg(test)]
mod tests;
