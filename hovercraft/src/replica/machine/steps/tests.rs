use core::net::SocketAddr;
use std::collections::VecDeque;

use r2p2::extension::Flags;
use r2p2::fragment::Form;
use r2p2::header::Policy;
use r2p2::service::events::{MachineStatus, Support};
use raft_core::ids::{Incarnation, NodeId};
use raft_core::{Installed, SnapshotPoint};
use testing::Random;

use super::*;
use crate::application::kept::KeptReplies;
use crate::command::Completion;
use crate::outbox::Output;
use crate::replica::fixtures::{request, settings};
use crate::replica::{Arrival, Mode};
use crate::ring::Command;
use crate::snapshot::{ApplicationPart, Built, NetworkPart, SnapshotHead};
use crate::verdict::Confirmation;
use crate::wire::{self, MemberAddress};

mod full;
mod leases;

const MILLISECOND: Duration = Duration::from_millis(1);

/// A replica whose service is slow in each write.
struct Node {
    replica: Replica,
    commands: VecDeque<Command>,
    /// What it wishes for a write. With `None`, it ends the write at once, and uses it if it may.
    wish: Option<StepWish>,
    fate: Option<StepFate>,
    is_cut_off: bool,
    /// Whether only the messages from it are lost.
    is_mute: bool,
    /// Whether it has used a write without a verdict.
    has_used: bool,
    /// Whether it becomes mute at that moment, so that the leader never learns of it.
    falls_silent: bool,
    /// Whether its service executes nothing.
    hangs: bool,
}

struct Cluster {
    nodes: Vec<Node>,
    now: Instant,
}

fn address(place: usize) -> SocketAddr {
    format!("10.0.0.{}:1", place + 1).parse().unwrap()
}

impl Node {
    /// A snapshot at its last dispatched entry, without a service.
    fn snapshot(&self) -> Built {
        let Replica { core, dispatch, membership, .. } = &self.replica;
        let (index, table) = (dispatch.dispatched(), dispatch.table().clone());
        let configuration = core.configuration_at(index).clone();
        let head = SnapshotHead {
            cluster_id: membership.cluster_id(),
            point: SnapshotPoint { known_in: core.term(), index, term: core.term(), configuration },
            stamp_us: table.log_time_us(),
            panicked: None,
        };
        let application = ApplicationPart::new(KeptReplies::default(), ());
        Built { network: NetworkPart { head, table }, application }
    }

    fn execute(&mut self, now: Instant) {
        self.commands.extend(core::iter::from_fn(|| self.replica.poll_command()));
        while let Some(command) = self.commands.front().filter(|_| !self.hangs) {
            let applied = command.entry_index().unwrap_or_default();
            let step = Position::new(applied, 0);
            let is_leased = || {
                let lease = self.replica.lease().zip(self.replica.stamp_of(step));
                lease.is_some_and(|(lease, stamp_us)| lease.covers(applied, stamp_us))
            };
            let needs_verdict = || self.replica.has_leases() && !is_leased();
            let wish = self.wish.or_else(|| needs_verdict().then_some(StepWish::Keep));
            if let (Command::Execute(_), Some(wish)) = (command, wish) {
                let fate = self.fate.insert(self.replica.decide_step(now, step, wish));
                if !matches!(fate, StepFate::Kept | StepFate::Aborted) {
                    return;
                }
            }
            self.has_used |= matches!(command, Command::Execute(_)) && wish.is_none();
            self.is_mute |= self.has_used && self.falls_silent;
            self.commands.pop_front();
            self.replica.completed(now, Completion { commands: 1, applied, stopped: false });
        }
    }
}

impl Cluster {
    fn new(count: u8, mode: Mode) -> Self {
        Self::of_version(3, count, mode)
    }

    fn of_version(version: u16, count: u8, mode: Mode) -> Self {
        let now = Duration::from_secs(1);
        let ids = || NodeId::all().take(count.into());
        let node = |me: NodeId| {
            let mut settings = settings();
            let member = |id: NodeId| MemberAddress {
                id,
                data: address(id.place()),
                admin: address(id.place()),
            };
            (settings.me, settings.mode, settings.seed) = (me, mode, me.number().into());
            settings.incarnation = Incarnation::from_wire(10 + u64::from(me.number()));
            settings.group.addresses = ids().map(member).collect();
            settings.group.limits.session_expiry = Duration::from_secs(10);
            let (mut replica, mut status) = (Replica::new(settings, now), MachineStatus::default());
            replica.machine.support = Some(Support::new(version..=version, false));
            (replica.machine.first_version, status.version) = (version, version);
            replica.set_machine_status(status);
            replica.enable_steps(3);
            let wish = Some(StepWish::Nothing);
            let commands = VecDeque::new();
            Node {
                replica,
                commands,
                wish,
                fate: None,
                is_cut_off: false,
                is_mute: false,
                has_used: false,
                falls_silent: false,
                hangs: false,
            }
        };
        let mut cluster = Self { nodes: ids().map(node).collect(), now };
        cluster.run(500);
        cluster
    }

    /// Three nodes that have begun a slow write. The leader is the first one of the result.
    fn busy() -> (Self, [usize; 3]) {
        let mut cluster = Self::new(3, Mode::Hovercraft);
        let leader = cluster.leader();
        cluster.write();
        assert_eq!(cluster.fates(), [Some(StepFate::Undecided); 3]);
        (cluster, [0, 1, 2].map(|it| (leader + it) % 3))
    }

    fn write(&mut self) {
        self.write_number(1);
    }

    fn write_number(&mut self, number: u16) {
        for node in &mut self.nodes {
            request(&mut node.replica, self.now, number, b"slow", 0);
        }
        self.run(20);
    }

    fn leader(&self) -> usize {
        self.nodes.iter().position(|it| it.replica.leads() && !it.is_cut_off).unwrap()
    }

    fn fates(&self) -> Vec<Option<StepFate>> {
        self.nodes.iter().map(|it| it.fate).collect()
    }

    fn run(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds {
            self.now += MILLISECOND;
            (0..self.nodes.len()).for_each(|place| self.turn(place));
        }
    }

    fn turn(&mut self, place: usize) {
        let (now, node, mut sent) = (self.now, &mut self.nodes[place], Vec::new());
        node.replica.tick(now);
        node.execute(now);
        node.replica.end_burst(now);
        node.commands.extend(core::iter::from_fn(|| node.replica.poll_command()));
        while let Some(output) = node.replica.poll_output() {
            match output {
                Output::ToNodes { nodes, packet, .. } => {
                    sent.extend(nodes.iter().map(|id| (address(id.place()), packet.to_vec())));
                }
                Output::ToClient { to, packet } => sent.push((to, packet.to_vec())),
                Output::Command(_) => unreachable!("they were moved"),
            }
        }
        let is_cut_off = node.is_cut_off || node.is_mute;
        for (to, bytes) in &sent {
            let receivers = self.nodes.iter_mut().enumerate().filter(|(at, _)| address(*at) == *to);
            for (_, other) in receivers.filter(|(_, it)| !is_cut_off && !it.is_cut_off) {
                other.replica.receive(
                    now,
                    &Arrival { from: address(place), group: false, not_before: now, bytes },
                );
            }
        }
    }

    fn open_session(&mut self) {
        let (policy, flags) = (Policy::Replicated, Flags { opens: true, ..Flags::NONE });
        let is_alone = self.nodes[0].replica.is_alone();
        let above_floor = if is_alone { r2p2::ordered::OPTION } else { 0 };
        let form = Form::Request { session: 0, number: 77, above_floor, policy, flags };
        let bytes = &form.fragments(0).unwrap().next().unwrap().head.to_vec();
        let arrival = Arrival { from: address(8), group: !is_alone, not_before: self.now, bytes };
        self.nodes.iter_mut().for_each(|node| node.replica.receive(self.now, &arrival));
        self.run(20);
    }
}

#[test]
fn hc29_a_verdict_has_the_documented_bits() {
    let position = Position::new(LogIndex::from_wire(0x0102), 3);
    assert_eq!(Verdict::keep(position).to_number(), 0x8003_0000_0000_0102);
    assert_eq!(
        Verdict { aborts: true, ..Verdict::keep(position) }.to_number(),
        0xC003_0000_0000_0102
    );
    let position = Position::end_of(LogIndex::from_wire(5));
    assert_eq!(
        Verdict { renews: true, ..Verdict::keep(position) }.to_number(),
        0xBFFF_0000_0000_0005
    );
    let leasing = Verdict { lessees: NodeSet::from_wire(0x8006), ..Verdict::keep(position) };
    assert_eq!(leasing.to_number(), 0x6001_8000_0000_0005);
    assert_eq!(Verdict::from_number(0x6001_8000_0000_0005), Some(leasing));
    assert_eq!(Confirmation(Position::new(position.index(), 3)).to_number(), 0x2003_0000_0000_0005);
    assert_eq!(Verdict::from_number(0x2003_0000_0000_0005), None);

    let silent = Verdict { is_silent: true, ..Verdict::keep(position) };
    assert_eq!(silent.to_number(), 0x9FFF_8000_0000_0005);
    assert_eq!(Verdict::from_number(0x9FFF_8000_0000_0005), Some(silent));
    let numbers = [silent.to_number(), 0x2003_0000_0000_0005, leasing.to_number(), 1 << 47];
    assert_eq!(numbers.map(crate::verdict::is_silent), [true, true, false, false]);
}

#[test]
fn hc29_a_follower_that_has_ended_the_step_follows_the_leaders_abort() {
    let (mut cluster, [leader, fast, _]) = Cluster::busy();
    cluster.nodes[fast].wish = Some(StepWish::Keep);
    cluster.run(3_000);
    assert_eq!(cluster.fates(), [Some(StepFate::Undecided); 3]);
    cluster.nodes[leader].wish = Some(StepWish::Abort);
    cluster.run(20);
    assert_eq!(cluster.fates(), [Some(StepFate::Aborted); 3]);
}

#[test]
fn hc29_a_slow_follower_soon_learns_that_the_others_were_quick() {
    let mut cluster = Cluster::new(3, Mode::Hovercraft);
    let slow = (cluster.leader() + 1) % 3;
    cluster.nodes.iter_mut().for_each(|node| node.wish = None);
    cluster.nodes[slow].wish = Some(StepWish::Abort);
    cluster.write();
    cluster.run(100);
    assert_eq!(cluster.nodes[slow].fate, Some(StepFate::Kept));
}

#[test]
fn e2_a_leader_does_not_abort_what_a_member_has_applied() {
    let (mut cluster, [leader, quick, other]) = Cluster::busy();
    cluster.nodes[quick].wish = None;
    cluster.run(20);
    cluster.nodes[leader].wish = Some(StepWish::Abort);
    cluster.run(20);
    assert_eq!(cluster.nodes[leader].fate, Some(StepFate::EndedElsewhere));
    cluster.run(1_000);
    assert_eq!([leader, other].map(|it| cluster.nodes[it].fate), [Some(StepFate::Kept); 2]);
}

#[test]
fn e1_the_verdict_of_a_leader_that_is_cut_off_does_not_count() {
    let (mut cluster, [leader, ..]) = Cluster::busy();
    cluster.nodes.iter_mut().for_each(|node| node.wish = Some(StepWish::Abort));
    (cluster.nodes[leader].is_cut_off, cluster.nodes[leader].wish) = (true, Some(StepWish::Keep));
    cluster.run(500);
    assert_eq!(cluster.nodes[leader].fate, Some(StepFate::Undecided));
    cluster.nodes[leader].is_cut_off = false;
    cluster.run(500);
    assert_eq!(cluster.fates(), [Some(StepFate::Aborted); 3]);
}

#[test]
fn hc29_all_nodes_agree_whatever_the_leaders_wish_and_whenever_they_fail() {
    let mut outcomes = Vec::new();
    for seed in 0..24 {
        let ((mut cluster, _), random) = (Cluster::busy(), &mut Random::new(seed));
        let wishes = [StepWish::Nothing, StepWish::Keep, StepWish::Abort, StepWish::HandOver];
        for _ in 0..20 {
            for node in &mut cluster.nodes {
                (node.wish, node.is_cut_off) = (Some(random.one_of(&wishes)), random.percent(30));
            }
            cluster.run(random.one_of(&[1, 1, 2, 60]));
        }
        for node in &mut cluster.nodes {
            (node.wish, node.is_cut_off) = (Some(random.one_of(&wishes[1..3])), false);
        }
        cluster.run(300);
        let fates = cluster.fates();
        assert!(fates.iter().all(|&it| it == fates[0]), "seed {seed}: {fates:?}");
        outcomes.extend(fates[0].filter(|fate| !outcomes.contains(fate)));
    }
    assert!(
        outcomes.len() == 2
            && outcomes.contains(&StepFate::Kept)
            && outcomes.contains(&StepFate::Aborted)
    );
}

#[test]
fn v2_only_the_first_verdict_counts_on_a_node_and_in_a_replay() {
    for (first, fate) in [(true, StepFate::Aborted), (false, StepFate::Kept)] {
        let (mut cluster, [leader, ..]) = Cluster::busy();
        let replica = &mut cluster.nodes[leader].replica;
        let index = replica.dispatch.applied().next();
        let (step, later) = (Position::new(index, 0), Position::new(index, 1));
        let mut replayed = Verdicts::default();
        for aborts in [first, !first] {
            let at = replica
                .append_verdict(cluster.now, Verdict { aborts, ..Verdict::keep(step) })
                .unwrap();
            replayed.read(&wire::entries::write(replica.core.entry(at).unwrap()));
        }
        assert_eq!([step, later].map(|it| replayed.is_aborted(it)), [Some(first), None]);
        assert_eq!(replayed.decided(), index.prev());
        cluster.run(20);
        assert_eq!(cluster.fates(), [Some(fate); 3]);
    }
}

#[test]
fn e1_a_driver_can_supply_a_verdict_that_the_node_has_missed() {
    let (mut cluster, [_, behind, _]) = Cluster::busy();
    let node = &mut cluster.nodes[behind];
    let step = Position::new(node.replica.dispatch.applied().next(), 0);
    node.is_cut_off = true;
    node.replica.learn_verdicts(Verdicts::new(Position::default()..=step, vec![step]));
    cluster.run(1);
    assert_eq!(cluster.nodes[behind].fate, Some(StepFate::Aborted));
}

#[test]
fn e4_no_step_begins_before_an_installed_snapshot_is_on_disk() {
    let (mut cluster, [leader, behind, other]) = Cluster::busy();
    cluster.nodes.iter_mut().for_each(|it| it.wish = Some(StepWish::Keep));
    cluster.run(20);
    cluster.nodes[behind].replica.keep_on_disk(2);
    cluster.nodes[behind].is_cut_off = true;
    cluster.write_number(2);
    let built = cluster.nodes[leader].snapshot();
    let (now, point) = (cluster.now, built.network.head.point.clone());
    cluster.write_number(3);

    let node = &mut cluster.nodes[behind];
    assert_eq!(node.replica.core.install(now, &point), Ok(Installed::Replaced));
    node.replica.take_over(now, built);
    node.replica.drain_core(now, now);
    node.is_cut_off = false;
    cluster.run(200);
    let node = &mut cluster.nodes[behind];
    assert!(node.replica.core.commit() > point.index, "it has later entries");
    assert_eq!(node.replica.dispatch.dispatched(), point.index);

    for _ in 0..200 {
        let (now, replica) = (cluster.now, &mut cluster.nodes[behind].replica);
        replica.awaited_write().into_iter().for_each(|seq| replica.persisted(now, seq));
        cluster.run(1);
    }
    let applied = |place: usize| cluster.nodes[place].replica.dispatch.applied();
    assert_eq!(applied(behind), applied(other));
}

#[test]
fn e3_an_observer_gets_a_gap_in_place_of_an_aborted_entry() {
    for (wish, is_copied) in [(StepWish::Keep, true), (StepWish::Abort, false)] {
        let (mut cluster, [leader, ..]) = Cluster::busy();
        let node = &mut cluster.nodes[leader];
        let slow = node.replica.dispatch.applied().next().to_wire();
        node.replica.set_tap(Some(Vec::with_capacity(10_000)));
        node.wish = Some(wish);
        cluster.run(20);
        let mut first = 0;
        let replica = &mut cluster.nodes[leader].replica;
        replica.drain_tap(|records| first = u64::from_be_bytes(*records.first_chunk().unwrap()));
        assert_eq!(first, if is_copied { slow } else { slow + 1 });
    }
}

#[test]
fn hc29_a_session_outlives_a_slow_entry_and_its_leader_and_expires_afterwards() {
    for (count, mode) in [(3, Mode::Hovercraft), (1, Mode::Unreplicated)] {
        let mut cluster = Cluster::new(count, mode);
        let sessions = |cluster: &Cluster| {
            let is_open = |it: &&Node| {
                let (dispatch, now_us) =
                    (&it.replica.dispatch, it.replica.log_time_us(cluster.now));
                dispatch.table().sessions()
                    > dispatch.table().expired_by(now_us, dispatch.limits()).count()
            };
            cluster.nodes.iter().filter(is_open).count()
        };
        cluster.open_session();
        cluster.write();
        cluster.run(6_000);
        if count > 1 {
            let leader = cluster.leader();
            cluster.nodes[leader].is_cut_off = true;
            cluster.run(500);
            cluster.nodes[leader].is_cut_off = false;
        }
        cluster.run(12_000);
        cluster.nodes.iter_mut().for_each(|node| node.wish = Some(StepWish::Keep));
        cluster.run(1_000);
        assert_eq!(sessions(&cluster), count.into(), "{mode:?}");
        cluster.run(10_000);
        assert_eq!(sessions(&cluster), 0, "{mode:?}");
    }
}
