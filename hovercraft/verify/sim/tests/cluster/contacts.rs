//! Clients follow the members: their whole list may be old (wire.md 6, "who are the members").

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::sim::Weather;
use evidence::history::OperationOutcome;
use hovercraft::members::MemberChange;
use hovercraft::replica::Mode;
use hovercraft::wire::MemberAddress;
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::{Cluster, address};
use hovercraft_sim::knobs::Knobs;
use raft_core::ids::NodeId;

pub(crate) fn cluster(seed: u64, mode: Mode) -> Cluster {
    let mut cluster = Cluster::new(Knobs::usual(seed, 3, mode).with_spares(3), Weather::CALM);
    cluster.settle().unwrap();
    cluster
}

/// Voters by number, once the leader knows that nothing else is in force.
pub(crate) fn voters(cluster: &Cluster) -> Option<Vec<u8>> {
    let leader = cluster.leader()?;
    let core = cluster.node(leader).replica.core()?;
    let configuration = core.configuration();
    let settled = configuration.epoch <= core.commit() && !configuration.is_joint();
    settled.then(|| configuration.voters.iter().map(|voter| voter.id.number()).collect())
}

/// The operator asks until the leader takes the wish, and waits until it shows.
pub(crate) fn change(cluster: &mut Cluster, wish: MemberChange, done: impl Fn(&Cluster) -> bool) {
    let mut taken = false;
    let end = cluster.now + Duration::from_secs(10);
    while !(taken && done(cluster)) {
        assert!(cluster.now < end, "{wish:?}: taken {taken}, voters {:?}", voters(cluster));
        if !taken && let Some(leader) = cluster.leader() {
            let now = cluster.own_time(leader);
            let node = cluster.node_mut(leader);
            node.touched = true;
            taken = node.replica.wish(now, wish).is_ok();
        }
        cluster.run_for(Duration::from_millis(5)).unwrap();
    }
}

/// `new` takes part with a vote, then `old` goes, and its machine is switched off.
pub(crate) fn replace(cluster: &mut Cluster, old: u8, new: u8) {
    let id = NodeId::new(new).unwrap();
    let admin = SocketAddr::from(([10, 0, 1, new], 9_000));
    cluster.restart(new);
    change(
        cluster,
        MemberChange::Add(MemberAddress { id, data: address(new), admin }),
        |cluster| cluster.node(new).replica.core().is_some(),
    );
    change(cluster, MemberChange::Promote(id), |cluster| {
        voters(cluster).is_some_and(|voters| voters.contains(&new))
    });
    remove(cluster, old);
    cluster.crash(old);
}

/// The configuration in force names it no more.
pub(crate) fn remove(cluster: &mut Cluster, old: u8) {
    change(cluster, MemberChange::Remove(NodeId::new(old).unwrap()), |cluster| {
        voters(cluster).is_some_and(|voters| !voters.contains(&old))
    });
}

/// Nobody of the client's file lives any more, and none of its requests came to nothing.
#[test]
fn a_client_goes_on_while_every_node_it_began_with_is_replaced() {
    for (seed, mode) in [(21, Mode::Raft), (22, Mode::Raft), (23, Mode::Hovercraft)] {
        let mut cluster = cluster(seed, mode);
        cluster.add_client(Habits::USUAL);
        for (old, new) in [(1, 4), (2, 5), (3, 6)] {
            replace(&mut cluster, old, new);
            // Time for a question: the client asks once a second here.
            cluster.run_for(Duration::from_millis(1_500)).unwrap();
        }
        let before = cluster.clients[0].answered();
        cluster.run_for(Duration::from_secs(3)).unwrap();
        let client = &cluster.clients[0];
        assert_eq!(client.servers(), [4, 5, 6].map(address), "{mode:?}");
        assert!(client.answered() > before + 100, "{mode:?}: {:?}", client.counters());
        let answered = |one: &&_| matches!(one, OperationOutcome::Answered);
        let outcomes = client.history.iter().map(|one| &one.outcome);
        assert_eq!(outcomes.clone().filter(answered).count(), outcomes.count(), "{mode:?}");
    }
}

/// In mode `raft` one address of its file has to be true; in mode `hovercraft` the group's is enough.
#[test]
fn a_fresh_client_with_an_old_file_finds_everybody() {
    let whole = [(31, Mode::Raft, [3, 4, 5]), (32, Mode::Hovercraft, [4, 5, 6])];
    for (seed, mode, members) in whole {
        let mut cluster = cluster(seed, mode);
        for (old, new) in (1..=3).zip(4..=members[2]) {
            replace(&mut cluster, old, new);
        }
        cluster.add_client(Habits::USUAL);
        cluster.run_for(Duration::from_secs(2)).unwrap();
        let client = &cluster.clients[0];
        assert_eq!(client.servers(), members.map(address), "{mode:?}");
        assert!(client.answered() > 100, "{mode:?}: {:?}", client.counters());
    }
}
