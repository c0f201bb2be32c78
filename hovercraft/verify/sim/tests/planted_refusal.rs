//! The simulator finds a request that is reported as not executed, though it was (design HC20c).
#![cfg(feature = "planted")]

use core::time::Duration;
use std::panic::catch_unwind;

use hovercraft_sim::timed::{Setup, Workload, World};
use planted::Bug;

/// Followers hold the requests that their leader has refused, and the next leader orders them. Their replies may be lost.
/// Returns how many requests were confirmed as not executed.
fn overload_with_a_new_leader(seed: u64) -> u64 {
    let mut setup = Setup::default();
    (setup.seed, setup.clients) = (seed, 500);
    let mut world = World::new(setup);
    let mut workload = Workload::default();
    (workload.open, workload.service_time) = (1, Duration::from_millis(2));
    world.offer(Some(workload));
    world.set_loss(20);
    world.run(Duration::from_millis(2_500));
    let leader = world.leader().expect("a leader");
    let cancelled = (0..3).map(|node| world.total(node, "requests_cancelled")).sum();
    world.kill(leader);
    world.run(Duration::from_secs(3));
    assert!(!world.take_outcomes().latencies.is_empty());
    cancelled
}

#[test]
fn a_refusal_of_an_executed_request_is_found() {
    for seed in 1..4 {
        assert!(overload_with_a_new_leader(seed) > 0, "nothing was cancelled");
    }
    let run = || (1..4).map(overload_with_a_new_leader).sum::<u64>();
    let panic = Bug::RefusalOfExecuted.during(|| catch_unwind(run)).expect_err("found");
    assert!(panic.downcast_ref::<String>().is_some_and(|text| text.starts_with("HC20c")));
}
