//! Whole clusters under a seed: a phase of faults in which Raft's promises must hold, then a calm one in which the
//! cluster must get on. `SIM_SEED=n` replays one seed, `SIM_RUNS=n` tries that many.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]
#![allow(unreachable_pub, reason = "the modules of a test binary")]

mod checkers;
mod cluster;
mod operator;
mod steady;
mod weather;

use std::env;

use checkers::Seen;
use cluster::{CALM, CHAOS, Cluster};
use steady::Steady;

#[test]
fn promises_hold_under_faults_and_the_cluster_gets_on_after_them() {
    let pinned = env::var("SIM_SEED").ok().map(|seed| seed.parse().unwrap());
    let runs = env::var("SIM_RUNS").map_or(500, |runs| runs.parse().unwrap());
    let (mut lived, mut all) = (0, Vec::new());
    for seed in pinned.map_or(0..runs, |seed: u64| seed..seed + 1) {
        // Printed on failure only: the harness captures it otherwise.
        println!("replay with SIM_SEED={seed}");
        let mut cluster = Cluster::new(seed);
        cluster.run_until(CHAOS);
        cluster.calm();
        cluster.run_until(CHAOS + CALM / 2);
        let before = cluster.checkers.committed_commands();
        cluster.run_until(CHAOS + CALM);
        if cluster.can_live() {
            assert_eq!(cluster.unsettled(), None, "seed {seed} {}", cluster.status());
            let more = cluster.checkers.committed_commands() > before;
            assert!(more, "seed {seed}: nothing commits {}", cluster.status());
            lived += 1;
        }
        all.push(cluster.seen());
    }
    let total = |part: fn(&Seen) -> u64| all.iter().map(part).sum::<u64>();
    let seen = [
        ("restarts", total(|seen| seen.restarts)),
        ("leaders", total(|seen| seen.leaders)),
        ("truncations", total(|seen| seen.truncations)),
        ("words of an aggregator accepted", total(|seen| seen.by_aggregator)),
        ("elections by order", total(|seen| seen.handed_over)),
        ("changes of voters finished", total(|seen| seen.changes)),
        ("leaders deposed by check-quorum", total(|seen| seen.quorums_lost)),
        ("followers left behind", total(|seen| seen.left_behind)),
        ("entries refused for room", total(|seen| seen.refused_for_room)),
    ];
    println!("{lived} of {} clusters lived; {seen:?}", all.len());
    if pinned.is_none() && runs >= 300 {
        assert!(lived * 10 >= runs * 9, "only {lived} of {runs} could live");
        let never = seen.iter().find(|(_, count)| *count < runs / 50);
        assert_eq!(never, None, "too rare to be tested: {seen:?}");
    }
}

#[test]
fn the_steady_state_does_what_the_general_inputs_do() {
    let mut taken = Steady::default();
    for seed in 0..40 {
        println!("seed {seed}");
        let mut cluster = Cluster::new(seed);
        cluster.steady = Some(taken);
        cluster.run_until(CHAOS);
        taken = cluster.steady.unwrap();
    }
    assert!(
        taken.acks.min(taken.appends).min(taken.sends).min(taken.quorum_acks) > 100,
        "too rare: {taken:?}"
    );
}

/// The same seed must give the same run, or no failure could be replayed.
#[test]
fn a_seed_decides_everything() {
    for seed in 0..20 {
        let trace = || {
            let mut cluster = Cluster::new(seed);
            cluster.trace = Some(Vec::new());
            cluster.run_until(CHAOS);
            cluster.trace.unwrap()
        };
        assert_eq!(trace(), trace(), "seed {seed}");
    }
}
