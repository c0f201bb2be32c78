//! The simulator finds each bug that breaks the order of an ordered session (design HC22).
#![cfg(feature = "planted")]

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::replica::Mode;
use hovercraft_sim::checks::Found;
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::knobs::Knobs;
use planted::Bug;

fn wait_for(cluster: &mut Cluster, is_reached: impl Fn(&Cluster) -> bool) -> Found {
    assert!(cluster.run_while(Duration::from_secs(30), |it| !is_reached(it))?, "no progress");
    Ok(())
}

/// A node restores an ordered session from a snapshot and becomes leader. Then packets are lost.
fn loss_after_a_snapshot(seed: u64) -> Found {
    let mut knobs = Knobs::usual(seed, 3, Mode::Hovercraft);
    knobs.room.log_entries = 256;
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let leader = cluster.settle()?;
    cluster.upgrade()?;
    cluster.add_ordered_client(Habits { open_max: 16, ..Habits::USUAL });
    let restored = &cluster.nodes[usize::from(leader % 3)];
    let (id, endpoint) = (restored.id, restored.endpoint);
    cluster.network.isolate(endpoint);
    wait_for(&mut cluster, |it| it.clients[0].answered() > 300)?;
    cluster.network.heal();
    wait_for(&mut cluster, |it| it.status(id.number()).applied >= it.status(leader).commit)?;
    let now = cluster.own_time(leader);
    let old = cluster.node_mut(leader);
    assert!(old.replica.hand_leadership_over(now, Some(id)));
    wait_for(&mut cluster, |it| it.leader() == Some(id.number()))?;
    cluster.network.set_weather(Weather { loss_ppm: 50_000, ..Weather::CALM });
    cluster.clients[0].hurry(cluster.now, 600);
    let enough = cluster.clients[0].answered() + 600;
    wait_for(&mut cluster, |it| it.clients[0].answered() > enough)?;
    cluster.check_order()
}

#[test]
fn each_bug_in_the_order_is_found() {
    let bugs =
        [Bug::OutOfOrder, Bug::WritePassesRead, Bug::ReadPassesRead, Bug::OrderNotInSnapshot];
    for seed in 1..=3 {
        assert_eq!(loss_after_a_snapshot(seed), Ok(()), "seed {seed}");
        for bug in bugs {
            let found = bug.during(|| loss_after_a_snapshot(seed));
            let rule = found.as_ref().err().map(|violation| violation.rule);
            // A node that was restored without the order may first decide differently from the others.
            let diverges = bug == Bug::OrderNotInSnapshot && rule == Some("HC7a");
            assert!(rule == Some("HC22") || diverges, "{bug:?}, seed {seed}: {found:?}");
        }
    }
}
