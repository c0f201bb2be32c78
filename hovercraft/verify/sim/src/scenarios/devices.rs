//! Scenarios for switches, disks and BPF offloads.

use hovercraft_sim_core::workload::Depth;
use hovercraft_storage::BLOCK;
use planted::Plant;

use super::clients::packet_loss;
use super::{ASSERTION, Scenario, UNREACHED, ms};
use crate::checks::{Found, Violation};
use crate::client::Habits;
use crate::cluster::Cluster;
use crate::disk::{DiskFault, DiskKnobs};
use crate::knobs::Knobs;

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        script: aggregator_faults,
        configure: |knobs| (knobs.switch, knobs.nodes) = (true, 5),
        finds: &[(Plant::Hc9aTicket, "HC1b"), (Plant::H25, "HC1b"), (Plant::H29, "HC9e")],
    },
    Scenario {
        script: stalled_disk,
        configure: |knobs| (knobs.switch, knobs.disk) = (true, disk(8)),
        finds: &[(Plant::Hc1cApplied, "HC1c"), (Plant::Hc1cSwitch, "HC1c")],
    },
    Scenario {
        script: aggregated_entries_of_an_earlier_term,
        configure: |knobs| {
            knobs.switch = true;
            (knobs.room.append_entries_max, knobs.room.inflight_max) = (1, 1);
        },
        finds: &[(Plant::Hc9aFirst, "HC2a")],
    },
    Scenario {
        script: deposed_leader_hears_the_aggregator,
        configure: |knobs| knobs.switch = true,
        finds: &[(Plant::H1, "HC2b")],
    },
    Scenario {
        script: loss_behind_the_middlebox,
        configure: |knobs| knobs.middlebox = Some(1_000),
        finds: &[(Plant::H14, "HC10")],
    },
    Scenario {
        script: power_cuts_after_a_torn_write,
        configure: |knobs| (knobs.nodes, knobs.disk) = (1, disk(32)),
        finds: &[(Plant::Hc15Cut, ASSERTION)],
    },
    // Here each write fills its file.
    Scenario {
        script: torn_writes,
        configure: |knobs| (knobs.nodes, knobs.disk) = (1, disk(4)),
        finds: &[(Plant::Hc15Found, ASSERTION), (Plant::Hc15Torn, ASSERTION)],
    },
    Scenario { script: packet_loss, configure: with_offload, finds: &[(Plant::E5, ASSERTION)] },
    Scenario {
        script: append_to_a_dead_node,
        configure: with_offload,
        finds: &[(Plant::E6, "HC1b")],
    },
    Scenario {
        script: pause_during_an_offload,
        configure: with_offload,
        finds: &[(Plant::Hc17Late, ASSERTION), (Plant::E2, ASSERTION)],
    },
];

/// A disk whose log files have this size.
fn disk(file_kib: u64) -> Option<DiskKnobs> {
    Some(DiskKnobs { latency: ms(1), snapshot_after: 8 * 1_024 * file_kib })
}

fn with_offload(knobs: &mut Knobs) {
    (knobs.kernel, knobs.key) = (true, false);
}

fn wait_for_aggregator(cluster: &mut Cluster) -> Found {
    let [leader] = cluster.roles()?;
    cluster.wait_for("the aggregator", |it| it.status(leader).aggregator.is_some())
}

/// Each follower in turn gets appends without their bodies, and cannot fetch them. Then the aggregator fails.
fn aggregator_faults(cluster: &mut Cluster) -> Found {
    let [leader, followers @ ..] = cluster.roles::<5>()?;
    cluster.start_load()?;
    wait_for_aggregator(cluster)?;
    for follower in followers {
        cluster.network.set_deaf(cluster.endpoint(follower), true);
        cluster.cut_off(&[follower]);
        cluster.wait_for_entries(leader, 40)?;
        cluster.network.heal();
        cluster.wait_for_agreement()?;
    }
    cluster.network.isolate(cluster.switch.as_ref().expect("it is configured").endpoint);
    cluster.wait_for("direct appends", |it| it.status(leader).aggregator.is_none())
}

/// A follower applies committed entries that its disk has not synced. The disk completes one write per stall.
fn stalled_disk(cluster: &mut Cluster) -> Found {
    let [_, follower] = cluster.roles()?;
    cluster.start_load()?;
    wait_for_aggregator(cluster)?;
    for _ in 0..10 {
        cluster.strike_disk(follower, DiskFault::Stalls(ms(10)));
        cluster.clients[0].hurry(cluster.now, 30);
        cluster.run_for(ms(10))?;
    }
    Ok(())
}

/// A leader is elected again, and replicates the uncommitted entries of its earlier term one by one.
fn aggregated_entries_of_an_earlier_term(cluster: &mut Cluster) -> Found {
    let [leader, follower, absent] = cluster.roles()?;
    cluster.start_load()?;
    cluster.network.isolate(cluster.endpoint(absent));
    cluster.network.isolate(cluster.endpoint(follower));
    cluster.wait_for_entries(leader, 8)?;
    cluster.clients[0].stopping = true;
    cluster.wait_for("the leader to step down", |it| it.leader().is_none())?;
    cluster.network.heal();
    cluster.network.isolate(cluster.endpoint(absent));
    cluster.wait_for_client(0)
}

/// A deposed leader with uncommitted entries hears of the next term only through the aggregator.
fn deposed_leader_hears_the_aggregator(cluster: &mut Cluster) -> Found {
    let [old] = cluster.roles()?;
    cluster.start_load()?;
    let switch = cluster.switch.as_ref().expect("it is configured").endpoint;
    cluster.cut_off(&[old]);
    cluster.network.block(cluster.endpoint(old), switch);
    cluster.wait_for_successor(old)?;
    wait_for_aggregator(cluster)?;
    let [new] = cluster.roles()?;
    cluster.wait_for_entries(new, 20)
}

/// A request that the middlebox has counted reaches no node.
fn loss_behind_the_middlebox(cluster: &mut Cluster) -> Found {
    cluster.add_scripted_client(Habits::USUAL)?;
    let switch = cluster.switch.as_ref().expect("it is configured");
    let (endpoint, before) = (switch.endpoint, switch.admitted());
    for node in &cluster.nodes {
        cluster.network.block(endpoint, node.endpoint);
    }
    cluster.start_write(0, b"lost");
    cluster.wait_for_client(0)?;
    cluster.wait_for("an admission", |it| it.switch.iter().any(|it| it.admitted() > before))
}

/// A node crashes repeatedly in writes of several blocks. Chance decides which sectors survive each crash.
fn torn_writes(cluster: &mut Cluster) -> Found {
    cluster.add_scripted_client(Habits::USUAL)?;
    for crashes in 1..=200 {
        cluster.strike_disk(1, DiskFault::Tears);
        cluster.start_write(0, &[crashes; 7_000]);
        cluster.wait_for("a crash", |it| it.node(1).lives == u64::from(crashes))?;
        cluster.wait_for_client(0)?;
    }
    Ok(())
}

/// A node crashes until its disk has a torn write of several blocks. Opening a copy of that disk cuts the power at each
/// step of the recovery. Few combinations of surviving sectors matter, so this needs many copies.
fn power_cuts_after_a_torn_write(cluster: &mut Cluster) -> Found {
    cluster.add_scripted_client(Habits::USUAL)?;
    let (life, mut copies) = (cluster.node(1).life(), 0);
    for attempt in 0..=u8::MAX {
        cluster.start_write(0, &[attempt; 15_000]);
        cluster.wait_for_entries(1, 1)?;
        cluster.crash(1);
        let disk = cluster.node(1).disk.as_ref().expect("it is configured");
        copies += (0..5)
            .take_while(|_| disk.copy().open(life, Depth::Damage).survey.torn > 2 * BLOCK)
            .count();
        cluster.restart(1);
        cluster.wait_for_client(0)?;
        if copies >= 30 {
            return Ok(());
        }
    }
    Err(Violation::new(UNREACHED, "too few writes were torn"))
}

/// A follower's process dies while an append is in flight to it. The offload passes some appends on, so this repeats.
fn append_to_a_dead_node(cluster: &mut Cluster) -> Found {
    cluster.add_scripted_client(Habits::USUAL)?;
    for attempt in 0..4 {
        let [leader, follower] = cluster.roles()?;
        cluster.start_write(0, &[attempt]);
        cluster.wait_for_entries(leader, 1)?;
        cluster.crash(follower);
        cluster.wait_for_client(0)?;
        cluster.restart(follower);
        cluster.wait_for_agreement()?;
    }
    Ok(())
}

/// A follower drops an expired body between the offload's check of an append and its acknowledgement.
fn pause_during_an_offload(cluster: &mut Cluster) -> Found {
    let [_, follower] = cluster.roles()?;
    cluster.start_load()?;
    cluster.wait_for("an append in the offload", |it| it.is_kernel_looking(follower))?;
    cluster.clients[0].stopping = true;
    cluster.network.isolate(cluster.endpoint(follower));
    let expiry = cluster.knobs.limits.unordered_expiry;
    cluster.pause(follower, cluster.now + 2 * expiry);
    cluster.run_for(3 * expiry)
}
