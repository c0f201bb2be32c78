//! Scenarios for elections, replication, catch-up and membership.

use hovercraft::members::MemberChange;
use hovercraft::wire::{NodeMessage, parse};
use hovercraft_sim_core::node::settings;
use planted::Plant;

use super::{ASSERTION, LIVENESS, Scenario, UNREACHED, ms};
use crate::checks::{Found, holds};
use crate::client::Habits;
use crate::cluster::{Cluster, Recorded};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        script: acks_from_an_earlier_term,
        configure: |knobs| knobs.nodes = 5,
        finds: &[(Plant::R29, "HC1b")],
    },
    Scenario {
        script: conflicting_suffix,
        configure: |_| {},
        finds: &[(Plant::Hc1bLast, "HC1b"), (Plant::R4, "HC2b")],
    },
    Scenario { script: short_outage, configure: |_| {}, finds: &[(Plant::Hc1dEvicted, "HC1d")] },
    Scenario {
        script: lost_request_for_a_body,
        configure: |_| {},
        finds: &[(Plant::H9, LIVENESS), (Plant::H2, "HC1a")],
    },
    Scenario {
        script: appends_from_before_a_snapshot,
        configure: |knobs| knobs.room.log_entries = 256,
        finds: &[(Plant::R11, "log matching"), (Plant::R13, ASSERTION)],
    },
    Scenario {
        script: election_with_a_learner,
        configure: |_| {},
        finds: &[(Plant::Hc11aVote, "election safety"), (Plant::Hc11aSilent, "HC11a")],
    },
    Scenario {
        script: commit_with_a_learner,
        configure: |knobs| knobs.spares = 1,
        finds: &[(Plant::R16, "HC2")],
    },
    Scenario {
        script: restart_in_a_partition,
        configure: |_| {},
        finds: &[(Plant::Hc11cBirth, "HC11b"), (Plant::R2, LIVENESS)],
    },
    Scenario { script: all_nodes_stop, configure: |_| {}, finds: &[(Plant::Hc11eTwo, "HC11e")] },
];

/// One follower acknowledges entries that are later replaced. Its acknowledgements arrive again when the same node
/// leads a later term.
fn acks_from_an_earlier_term(cluster: &mut Cluster) -> Found {
    let [leader, follower] = cluster.roles()?;
    cluster.start_load()?;
    cluster.cut_off(&[leader, follower]);
    let link = (cluster.endpoint(follower), leader);
    let acks = cluster.record(link, |it| it.wait_for_entries(follower, 8))?;
    cluster.wait_for_successor(leader)?;
    cluster.network.heal();
    cluster.cut_off(&[follower]);
    cluster.transfer_to(leader)?;
    cluster.wait_for_entries(leader, 8)?;
    cluster.duplicate(leader, &acks)
}

/// A deposed leader with uncommitted entries gets heartbeats, but loses the appends that would replace them.
fn conflicting_suffix(cluster: &mut Cluster) -> Found {
    let [old] = cluster.roles()?;
    cluster.start_load()?;
    cluster.cut_off(&[old]);
    cluster.wait_for_successor(old)?;
    let [new] = cluster.roles()?;
    cluster.wait_for_entries(new, 20)?;
    cluster.network.heal();
    let endpoint = cluster.endpoint(old);
    for _ in 0..200 {
        // The script takes the packets that wait for the paused node.
        cluster.pause(old, cluster.now + ms(2));
        cluster.run_for(ms(1))?;
        cluster.nodes[endpoint.place()].paused_until = cluster.now;
        cluster.network.set_paused(endpoint, false);
        while let Some(delivery) = cluster.network.pop_waiting(endpoint) {
            let packet = Recorded::new(endpoint.place(), &delivery.arrival());
            let message = parse(&packet.bytes, cluster.node(old).mac.as_ref());
            if matches!(message, Ok((_, NodeMessage::Append { append, .. })) if append.count == 0) {
                cluster.replay(old, &packet);
            }
        }
        cluster.step_nodes()?;
    }
    Ok(())
}

/// A follower misses a few requests. The others keep their bodies, so it needs no snapshot.
fn short_outage(cluster: &mut Cluster) -> Found {
    let [leader, follower] = cluster.roles()?;
    cluster.start_load()?;
    cluster.network.isolate(cluster.endpoint(follower));
    cluster.wait_for_entries(leader, 10)?;
    cluster.clients[0].stopping = true;
    cluster.network.heal();
    cluster.wait_for_agreement()?;
    holds("HC1d", snapshots_installed(cluster, follower) == 0, || {
        format!("n{follower} needed a snapshot for 10 entries")
    })
}

fn snapshots_installed(cluster: &Cluster, node: u8) -> u64 {
    let totals = cluster.node(node).replica.totals();
    totals.filter(|(name, _)| *name == "snapshots_installed").map(|(_, total)| total).sum()
}

/// A follower misses a request, and its first attempts to fetch the body are lost.
fn lost_request_for_a_body(cluster: &mut Cluster) -> Found {
    let [leader, follower] = cluster.roles()?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.network.block(cluster.clients[0].endpoint, cluster.endpoint(follower));
    cluster.network.block(cluster.endpoint(follower), cluster.endpoint(leader));
    cluster.write(0, &[b'v'; 3_000])?;
    cluster.run_for(ms(50))
}

/// A follower falls behind the log and installs a snapshot. Then it gets duplicates of older appends.
fn appends_from_before_a_snapshot(cluster: &mut Cluster) -> Found {
    let [leader, follower] = cluster.roles()?;
    let appends = cluster.record((cluster.endpoint(leader), follower), Cluster::start_load)?;
    cluster.network.isolate(cluster.endpoint(follower));
    cluster.wait_for_entries(leader, u64::from(cluster.knobs.room.log_entries) + 20)?;
    cluster.network.heal();
    cluster.wait_for("a snapshot", |it| snapshots_installed(it, follower) > 0)?;
    cluster.duplicate(follower, &appends)
}

fn wait_for_learner(cluster: &mut Cluster, node: u8) -> Found {
    cluster.wait_for("a learner", |it| {
        let core = it.node(node).replica.core();
        core.is_some_and(|core| core.configuration().learners.contains(&core.me()))
    })
}

/// A candidate reaches only the new incarnation of a voter.
fn election_with_a_learner(cluster: &mut Cluster) -> Found {
    let [leader, restarted, candidate] = cluster.roles()?;
    cluster.crash(restarted);
    cluster.restart(restarted);
    wait_for_learner(cluster, restarted)?;
    cluster.cut_off(&[leader]);
    cluster
        .wait_for("an election", |it| it.status(candidate).leader != Some(it.node(leader).id))?;
    cluster.run_for(ms(600))
}

/// A leader reaches only a learner.
fn commit_with_a_learner(cluster: &mut Cluster) -> Found {
    let ([leader], spare) = (cluster.roles()?, cluster.knobs.nodes + 1);
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.restart(spare);
    let addresses = settings(cluster.node(spare).id, &cluster.knobs, 0).group.addresses;
    let (now, add) =
        (cluster.own_time(leader), MemberChange::Add(addresses[usize::from(spare - 1)]));
    let added = cluster.nodes[usize::from(leader - 1)].replica.wish(now, add);
    holds(UNREACHED, added.is_ok(), || format!("{added:?}"))?;
    wait_for_learner(cluster, spare)?;
    cluster.wait_for_agreement()?;
    cluster.cut_off(&[leader, spare]);
    cluster.start_write(0, b"on one voter");
    cluster.wait_for_successor(leader)
}

/// A restarted node hears from no member for longer than a bootstrap takes.
fn restart_in_a_partition(cluster: &mut Cluster) -> Found {
    let bootstrap = cluster.now;
    let [_, follower] = cluster.roles()?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.cut_off(&[follower]);
    cluster.crash(follower);
    cluster.restart(follower);
    cluster.run_for(2 * bootstrap)
}

/// All nodes are asked to stop at the same time.
fn all_nodes_stop(cluster: &mut Cluster) -> Found {
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.stop_all(ms(0), ms(20));
    Ok(())
}
