//! Scenarios for retries, duplicates, expiry and replies.

use hovercraft::replica::Mode;
use hovercraft::replier::ReplierPolicy;
use planted::Plant;
use raft_core::entry::Payload;

use super::PLAIN;
use super::{Scenario, ms};
use crate::checks::{Found, holds};
use crate::client::Habits;
use crate::cluster::{Cluster, group};
use crate::knobs::Knobs;

pub(super) const ALL: &[Scenario] = &[
    Scenario { script: packet_loss, configure: |_| {}, finds: &[(Plant::Hc7aFirst, "")] },
    Scenario {
        script: two_writes_in_flight,
        configure: |_| {},
        finds: &[(Plant::Hc6aShort, "HC6a")],
    },
    Scenario {
        script: retry_before_the_commit,
        configure: |_| {},
        finds: &[(Plant::Hc7dEarly, "HC7d"), (Plant::Hc7dRun, "HC7d")],
    },
    Scenario {
        script: duplicate_of_an_applied_write,
        configure: |_| {},
        finds: &[(Plant::Hc7dShort, "HC7d")],
    },
    Scenario {
        script: duplicates_below_the_floor,
        configure: |_| {},
        finds: &[(Plant::Hc7bFloor, "HC7")],
    },
    Scenario {
        script: retry_in_an_expired_session,
        configure: |knobs| knobs.limits.session_expiry = 10 * knobs.limits.plain_window,
        finds: &[(Plant::Hc7bUnknown, "HC7b")],
    },
    Scenario {
        script: two_replies_to_one_read,
        configure: |knobs| knobs.mode = Mode::Raft,
        finds: &[(Plant::Hc3dMixed, "history")],
    },
    Scenario { script: reused_id, configure: |_| {}, finds: &[(Plant::H8, "HC1a")] },
    Scenario {
        script: equal_requests_of_two_clients,
        configure: with_plain_retries,
        finds: &[(Plant::H7, "history")],
    },
    Scenario {
        script: duplicate_at_a_paused_leader,
        configure: |_| {},
        finds: &[(Plant::Hc7cWaited, "HC7")],
    },
    Scenario {
        script: duplicate_at_the_next_leader,
        configure: |_| {},
        finds: &[(Plant::Hc7cElected, "HC7"), (Plant::Hc7cCopies, "HC7")],
    },
    Scenario {
        script: duplicate_at_the_next_leader,
        configure: with_plain_retries,
        finds: &[(Plant::Hc7cWindow, "HC7")],
    },
    Scenario {
        script: commit_by_the_next_leader,
        configure: |knobs| knobs.replier = ReplierPolicy::Leader,
        finds: &[(Plant::H12, "HC3a")],
    },
    Scenario { script: truncated_request, configure: |_| {}, finds: &[(Plant::Hc8Age, "HC8")] },
    Scenario { script: late_execution, configure: |_| {}, finds: &[(Plant::Hc3cLate, "HC3c")] },
    Scenario { script: transfers_under_load, configure: |_| {}, finds: &[(Plant::H6, "HC8")] },
];

/// An equal standard R2P2 request counts as a retry for the whole `plain_window`.
fn with_plain_retries(knobs: &mut Knobs) {
    knobs.limits.copies_within = ms(0);
}

/// Lost replies cause retries of requests that are already applied.
pub(super) fn packet_loss(cluster: &mut Cluster) -> Found {
    cluster.start_load()?;
    cluster.set_loss(10);
    cluster.clients[0].hurry(cluster.now, 100);
    cluster.wait_for("replies", |it| it.clients[0].answered() >= 200)
}

/// The entry of a second write must keep the session's floor at the first one.
fn two_writes_in_flight(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.start_write(0, b"first");
    cluster.start_write(0, b"second");
    cluster.wait_for_entries(leader, 2)?;
    let core = cluster.node(leader).replica.core();
    let last = cluster.status(leader).last;
    let floors = [last.prev(), last].map(|index| match core?.entry(index)?.payload {
        Payload::Command(request) => Some(request.floor()),
        _ => None,
    });
    let is_kept = floors[0].is_some() && floors[0] == floors[1];
    holds("HC6a", is_kept, || format!("two writes in flight have the floors {floors:?}"))
}

/// The replies of all nodes that did not come from the reply cache.
fn replies_at_execution(cluster: &Cluster) -> u64 {
    let counters = cluster.nodes.iter().map(|node| node.application.counters);
    counters.map(|it| it.answers - it.repetitions_answered).sum()
}

/// A retry arrives while its request is in the log and not committed.
fn retry_before_the_commit(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.cut_off(&[leader]);
    cluster.start_write(0, b"retried");
    let link = (cluster.clients[0].endpoint, leader);
    let request = cluster.record(link, |it| it.wait_for_entries(leader, 1))?;
    cluster.duplicate(leader, &request)?;
    let before = replies_at_execution(cluster);
    cluster.network.heal();
    cluster.wait_for_client(0)?;
    cluster.wait_for_agreement()?;
    let replies = replies_at_execution(cluster) - before;
    holds("HC7d", replies == 2, || format!("a write and its retry got {replies} replies"))?;
    holds("HC7d", cluster.clients[0].answered() == 2, || "a retried write got no reply".into())
}

/// The network duplicates a write, and delays the duplicate until every node has released the body.
fn duplicate_of_an_applied_write(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.start_write(0, b"duplicated");
    let link = (cluster.clients[0].endpoint, leader);
    let request = cluster.record(link, |it| it.wait_for_entries(leader, 1))?;
    cluster.wait_for_client(0)?;
    cluster.wait_for_agreement()?;
    let ordered = |cluster: &Cluster| cluster.node(leader).replica.counters().ordered;
    let before = ordered(cluster);
    cluster.duplicate(leader, &request)?;
    holds("HC7d", ordered(cluster) == before, || "an applied write was ordered again".into())
}

/// Duplicates of a session's reads and writes arrive after its floor has passed them.
fn duplicates_below_the_floor(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.start_load()?;
    let link = (cluster.clients[0].endpoint, leader);
    let requests = cluster.record(link, |it| it.wait_for_entries(leader, 30))?;
    cluster.clients[0].stopping = true;
    cluster.wait_for_client(0)?;
    cluster.duplicate(leader, &requests)
}

/// A client is cut off until its session has expired, and keeps retrying a write.
fn retry_in_an_expired_session(cluster: &mut Cluster) -> Found {
    let expiry = cluster.knobs.limits.session_expiry;
    cluster.add_scripted_client(Habits { give_up_after: 3 * expiry, ..Habits::USUAL })?;
    cluster.network.isolate(cluster.clients[0].endpoint);
    cluster.start_write(0, b"late");
    cluster.run_for(expiry * 5 / 4)
}

/// A read is executed before and after a write. The client gets packets of both replies.
fn two_replies_to_one_read(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.write(1, &[b'a'; 2_000])?;
    let reader = cluster.clients[0].endpoint;
    cluster.clients[0].scan(cluster.now);
    let read = cluster.record((reader, leader), |it| it.wait_for_entries(leader, 1))?;
    cluster.clients[0].paused_until = cluster.now + ms(1_000);
    cluster.network.set_paused(reader, true);
    cluster.write(1, &[b'b'; 2_000])?;
    cluster.duplicate(leader, &read)?;
    cluster.wait_for_agreement()?;
    cluster.run_for(ms(1))?;
    cluster.network.set_paused(reader, false);
    let packets: Vec<_> = core::iter::from_fn(|| cluster.network.pop_waiting(reader)).collect();
    for packet in packets.first().into_iter().chain(packets.last()) {
        let packet = packet.arrival();
        cluster.clients[0].receive(cluster.now, packet.from, packet.bytes);
    }
    Ok(())
}

/// A follower still holds a request when a new client process reuses its ID. It misses the new request.
fn reused_id(cluster: &mut Cluster) -> Found {
    let [_, follower, absent] = cluster.roles()?;
    // The others keep the first body for this node.
    cluster.cut_off(&[absent]);
    cluster.add_client(PLAIN);
    cluster.clients[0].stopping = true;
    cluster.write(0, b"first")?;
    cluster.clients[0].begin_anew(cluster.now).expect("the configuration is unchanged");
    cluster.run_until(cluster.clients[0].asks_from())?;
    cluster.network.set_deaf(cluster.endpoint(follower), true);
    cluster.write(0, b"a longer value")
}

/// Two standard R2P2 clients send the same write with the same ID.
fn equal_requests_of_two_clients(cluster: &mut Cluster) -> Found {
    cluster.add_scripted_client(PLAIN)?;
    cluster.add_scripted_client(PLAIN)
}

/// A duplicate arrives right after its original, and then waits in the leader's socket.
fn duplicate_at_a_paused_leader(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.add_scripted_client(PLAIN)?;
    let client = cluster.clients[0].endpoint;
    cluster.start_write(0, b"once");
    for packet in cluster.record((client, leader), |it| it.wait_for_entries(leader, 1))? {
        cluster.network.send(cluster.now, client, group(), &packet.bytes);
    }
    cluster.pause(leader, cluster.now + 20 * cluster.knobs.limits.copies_within);
    cluster.wait_for_client(0)
}

/// A request reaches a follower only after it was executed and that follower has become leader.
fn duplicate_at_the_next_leader(cluster: &mut Cluster) -> Found {
    let [leader, next] = cluster.roles()?;
    cluster.add_scripted_client(PLAIN)?;
    cluster.network.set_deaf(cluster.endpoint(next), true);
    let link = (cluster.clients[0].endpoint, leader);
    let request = cluster.record(link, |it| it.write(0, b"once"))?;
    cluster.network.heal();
    cluster.transfer_to(next)?;
    cluster.run_for(cluster.knobs.limits.packet_life / 10)?;
    // Only a later entry makes IDs expire.
    cluster.write(0, b"later")?;
    cluster.duplicate(next, &request)
}

/// A request expires in the log of a partitioned leader. That node truncates the entry, and becomes leader again.
fn truncated_request(cluster: &mut Cluster) -> Found {
    let [leader, one, other] = cluster.roles()?;
    cluster.add_scripted_client(PLAIN)?;
    cluster.network.isolate(cluster.endpoint(one));
    cluster.network.isolate(cluster.endpoint(other));
    cluster.start_write(0, b"expired");
    cluster.wait_for_entries(leader, 1)?;
    cluster.network.heal();
    cluster.cut_off(&[leader]);
    cluster.wait_for_successor(leader)?;
    cluster.run_for(cluster.knobs.limits.plain_window)?;
    cluster.network.heal();
    cluster.transfer_to(leader)
}

/// All applications stall until a standard R2P2 client may have reused its request's ID.
fn late_execution(cluster: &mut Cluster) -> Found {
    cluster.add_scripted_client(PLAIN)?;
    let until = cluster.now + 2 * cluster.knobs.limits.plain_window;
    for node in &mut cluster.nodes {
        node.application_paused_until = until;
    }
    cluster.start_write(0, b"late");
    cluster.run_until(until)
}

/// A new leader commits an entry whose replier is the old leader.
fn commit_by_the_next_leader(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.add_scripted_client(Habits::USUAL)?;
    cluster.start_write(0, b"inherited");
    cluster.wait_for_entries(leader, 1)?;
    // The append is already in flight.
    cluster.cut_off(&[leader]);
    cluster.wait_for_successor(leader)
}

/// Leadership moves while requests are unordered.
fn transfers_under_load(cluster: &mut Cluster) -> Found {
    cluster.start_load()?;
    for _ in 0..6 {
        let [leader, next] = cluster.roles()?;
        cluster.clients[0].hurry(cluster.now, 40);
        cluster.wait_for_entries(leader, 8)?;
        cluster.transfer_to(next)?;
    }
    Ok(())
}
