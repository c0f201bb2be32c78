//! What a switch can do to a cluster, and what it cannot.

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::replica::{Mode, Role};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::node::ELECTION_TIMEOUT;

/// HC9b: a switch goes on answering a leader whom no other node reaches, and its followers go on acknowledging what comes that way.
/// Nobody could take its place while it lives; so it steps down, within two election timeouts, and requests go on under another one.
#[test]
fn hc9b_a_leader_that_hears_the_switch_alone_steps_down() {
    for nodes in [3, 5] {
        let knobs = Knobs { switch: true, ..Knobs::usual(15, nodes, Mode::Hovercraft) };
        let mut cluster = Cluster::new(knobs, Weather::CALM);
        let leader = cluster.settle().unwrap();
        cluster.add_client(Habits::USUAL);
        cluster.put_one_by_one(5).unwrap();
        let counters = |cluster: &Cluster| *cluster.node(leader).replica.counters();
        assert!(counters(&cluster).aggregator_used > 0, "appends go through the switch");
        let cut_off = cluster.endpoint(leader);
        for node in 0..cluster.nodes.len() {
            let other = cluster.nodes[node].endpoint;
            if other != cut_off {
                cluster.network.partition(cut_off, other);
            }
        }
        let (began, heard) = (cluster.now, counters(&cluster).aggregates_received);
        let leads = |cluster: &Cluster| cluster.status(leader).role == Role::Leader;
        assert!(cluster.run_while(2 * ELECTION_TIMEOUT.1, leads).unwrap(), "it leads on");
        let took = cluster.now.saturating_sub(began);
        assert!(
            counters(&cluster).aggregates_received > heard + 10,
            "it heard the switch for {took:?}"
        );
        let led = |cluster: &Cluster| cluster.leader().is_none_or(|next| next == leader);
        assert!(cluster.run_while(Duration::from_secs(2), led).unwrap(), "another one leads");
        let before = cluster.clients[0].answered();
        cluster.run_for(Duration::from_millis(500)).unwrap();
        assert!(cluster.clients[0].answered() > before + 20, "requests go on");
    }
}

/// HC9d: whom the switch does not reach gets its appends directly, and the others theirs by the switch: it is hardly behind them.
#[test]
fn hc9d_a_member_that_the_switch_does_not_reach_is_served_directly() {
    let knobs = Knobs { switch: true, ..Knobs::usual(16, 3, Mode::Hovercraft) };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let leader = cluster.settle().unwrap();
    cluster.add_client(Habits { pause: Duration::from_micros(200), reads: 0, ..Habits::USUAL });
    cluster.run_for(Duration::from_millis(300)).unwrap();
    let apart = 1 + leader % 3;
    let switch = cluster.switch.as_ref().unwrap().endpoint;
    cluster.network.partition(switch, cluster.endpoint(apart));
    let total = |cluster: &Cluster, node: u8, name: &str| {
        let mut totals = cluster.nodes[usize::from(node - 1)].replica.totals();
        totals.find(|(total, _)| *total == name).map(|(_, value)| value).unwrap()
    };
    let counted = |cluster: &Cluster| {
        [total(cluster, leader, "appends_aggregated"), total(cluster, apart, "rejects_sent")]
    };
    let before = counted(&cluster);
    let (mut furthest, looks) = (0, 1_000);
    for _ in 0..looks {
        cluster.run_for(Duration::from_millis(1)).unwrap();
        let behind = cluster.status(leader).applied.since(cluster.status(apart).applied);
        furthest += u64::from(behind > 40);
    }
    let after = counted(&cluster);
    assert!(after[0] > before[0] + 500, "the switch is used on");
    let refused = after[1] - before[1];
    assert!(refused < 20, "{refused} appends were refused in a second");
    assert!(furthest < looks / 10, "far behind for {furthest} of {looks} ms");
}

/// HC9d: while voters change, appends go directly, and those who leave are asked as well: what the switch counts would do without them.
#[test]
fn hc9d_while_voters_change_appends_go_directly() {
    let knobs = Knobs { switch: true, ..Knobs::usual(17, 3, Mode::Hovercraft) };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let leader = cluster.settle().unwrap();
    cluster.add_client(Habits::USUAL);
    cluster.run_for(Duration::from_millis(300)).unwrap();
    let (fresh, gone) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.crash(fresh);
    cluster.restart(fresh);
    let place = usize::from(leader - 1);
    let change = |cluster: &Cluster| {
        let core = cluster.nodes[place].replica.core().unwrap();
        let configuration = core.configuration();
        configuration.is_joint().then_some((configuration.epoch, core.commit()))
    };
    let end = cluster.now + Duration::from_secs(5);
    while change(&cluster).is_none() {
        assert!(cluster.now < end, "the fresh life gets no vote");
        cluster.run_for(Duration::from_micros(1)).unwrap();
    }
    // The order to change is under way to everybody.
    cluster.network.isolate(cluster.endpoint(gone));
    let aggregated = |cluster: &Cluster| cluster.nodes[place].replica.counters().appends_aggregated;
    let before = aggregated(&cluster);
    cluster.run_for(Duration::from_millis(100)).unwrap();
    let (epoch, commit) = change(&cluster).expect("the change is not done without the old voters");
    assert!(commit < epoch && cluster.status(leader).last > epoch, "{commit:?} {epoch:?}");
    assert_eq!(aggregated(&cluster), before, "none went through the switch");
    cluster.network.heal();
    let answered = cluster.clients[0].answered();
    cluster.run_for(Duration::from_millis(500)).unwrap();
    assert!(change(&cluster).is_none() && cluster.clients[0].answered() > answered + 20);
}

/// Its log ends where the new leader's first append begins, so it rejects no heartbeat.
#[test]
fn hc9d_a_returning_follower_that_the_switch_does_not_reach_catches_up() {
    let knobs = Knobs { switch: true, ..Knobs::usual(16, 3, Mode::Hovercraft) };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let old = cluster.settle().unwrap();
    cluster.run_for(ELECTION_TIMEOUT.1).unwrap();
    let switch = cluster.switch.as_ref().unwrap().endpoint;
    cluster.network.partition(switch, cluster.endpoint(old));
    cluster.cut_off(&[old]);
    cluster.run_for(4 * ELECTION_TIMEOUT.1).unwrap();
    cluster.add_client(Habits::USUAL);
    cluster.run_for(ELECTION_TIMEOUT.1).unwrap();
    let leader = cluster.status(cluster.leader().unwrap());
    assert!(leader.aggregator.is_some() && leader.commit > cluster.status(old).last);

    cluster.network.heal();
    cluster.network.partition(switch, cluster.endpoint(old));
    cluster.run_for(2 * ELECTION_TIMEOUT.1).unwrap();
    assert!(cluster.status(old).applied > leader.commit);
}
