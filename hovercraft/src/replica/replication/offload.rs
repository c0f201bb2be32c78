//! Writes the state for the BPF offload program, and processes the packets that the program has held back (design
//! HC17).

use core::time::Duration;

use r2p2::Instant;
use raft_core::election::Role;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::Member;
use raft_core::progress::Flow;

use crate::deputy::{Duties, Mandate, name, peer};
use crate::entry::Request;
use crate::replica::{Arrival, Leaving, Mode, Replica, Stage};
use crate::wire::{self, ENTRIES_MAX, NodeMessage};

impl Replica {
    /// Writes the offload state, which is valid until this replica's next input. Returns false if nothing can be
    /// offloaded (HC17c).
    pub fn mandate(&self, now: Instant, duties: Duties, to: &mut Mandate) -> bool {
        let core = &self.core;
        let configuration = core.configuration();
        let is_calm = self.membership.stage() == Stage::Member
            && !self.is_silenced()
            && !self.dispatch.is_stopped()
            && self.leaving() == Leaving::Stays
            && self.settings.keys.is_none()
            && self.settings.aggregators.is_empty()
            && core.is_voter()
            && !configuration.is_joint()
            && configuration.epoch <= core.commit();
        let first = core.first_of_term().filter(|&first| is_calm && first <= core.commit());
        let Some(first) = first else { return false };
        (to.cluster_id, to.epoch) = (self.membership.cluster_id(), configuration.epoch.to_wire());
        (to.term, to.first_of_term) = (core.term().to_wire(), first.to_wire());
        (to.commit, to.last) = (core.commit().to_wire(), core.last_index().to_wire());
        (to.leads, to.named, to.peers) = (self.leads().into(), 0, Default::default());
        match core.role() {
            Role::Leader => duties.quorum && self.offload_quorum(to),
            Role::Follower => duties.fast_ack && self.offload_acks(now, to),
            _ => false,
        }
    }

    /// Offloads quorum counting. The program may hold back only packets that would make this leader send nothing
    /// (HC17d).
    fn offload_quorum(&self, to: &mut Mandate) -> bool {
        let core = &self.core;
        let (voters, round) = (&core.configuration().voters, core.newest_round().0);
        (to.round, to.counted) = (round.to_wire(), 0);
        for one in core.followers().iter().filter(|one| voters.contains(&one.member)) {
            to.counted |= u64::from(one.matched > core.commit()) << one.member.id.number();
            let keeps_up =
                matches!(one.flow, Flow::Replicate { .. }) && one.next > core.last_index();
            if keeps_up && one.answered == round {
                self.name_peer(one.member, to);
            }
        }
        to.lacking =
            (voters.len() as u64 / 2).saturating_sub(to.counted.count_ones().into()).max(1);
        // Unordered requests wait for the applied indexes that acknowledgements carry (HC4).
        self.store.unordered() == 0 && !core.is_transferring()
    }

    fn offload_acks(&self, now: Instant, to: &mut Mandate) -> bool {
        let core = &self.core;
        let is_level = !self.storage.is_on_disk()
            && self.settings.mode == Mode::Hovercraft
            && self.replication.parked.is_empty()
            && core.verified() == core.last_index()
            && core.last_term() == core.term()
            && core.leader_commit() == Some(core.commit());
        let Some(leader) = core.leader_member().filter(|_| is_level) else { return false };
        self.name_peer(leader, to);
        let head = self.head(now);
        let (incarnation, applied) = (head.sender.incarnation.to_wire(), head.applied.to_wire());
        to.signature = [head.log_time_us, incarnation, applied, head.state_hash];
        (to.id, to.round) = (head.sender.id.number().into(), core.heard_round().to_wire());
        to.last_max = to.last + core.room().0 as u64;
        let (older, newer) = core.entries(core.commit().next(), core.last_index());
        let is_anothers = |entry: &&Entry<Request>| matches!(&entry.payload, Payload::Command(one) if one.replier != self.settings.me);
        to.commit +=
            older.iter().chain(newer).take(ENTRIES_MAX).take_while(is_anothers).count() as u64;
        let next = |after| self.store.next_waiting(after);
        let waiting = core::iter::successors(next(None), |&at| next(Some(at)));
        for (place, body) in to.names.iter_mut().zip(waiting) {
            *place = name(&self.store.key(body));
            to.named += 1;
        }
        to.named > 0
    }

    fn name_peer(&self, member: Member, to: &mut Mandate) {
        if let Some(address) = self.address_of(member.id) {
            to.peers[member.id.place()] = peer(member.incarnation.to_wire(), address);
        }
    }

    /// Handles a packet from the offload program's ring. Pass all of them, in order, before any other input (HC17a).
    ///
    /// # Panics
    ///
    /// If the log does not accept entries that the program has acknowledged. An incarnation that cannot honour its
    /// acknowledgements must stop (HC11a).
    pub fn receive_kept(&mut self, now: Instant, kept: &Arrival<'_>) {
        self.receive(now, kept);
        let (_, message) = wire::parse(kept.bytes, None)
            .expect("HC17: the offload program holds back only valid messages");
        if let NodeMessage::Append { append, .. } = message {
            let holds =
                self.core.term() == append.term && self.core.verified() >= append.last_index();
            assert!(holds, "HC17: the log does not take what the kernel has acknowledged");
        }
    }

    /// Expires all unordered bodies (HC8). This is for the model checker, in which no time passes.
    pub fn expire_unordered(&mut self) {
        self.store.expire(Instant::ZERO, 0, Duration::ZERO, &mut self.pool);
    }
}
