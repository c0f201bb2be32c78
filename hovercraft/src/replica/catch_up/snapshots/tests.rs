use core::time::Duration;

use super::*;
use crate::replica::dispatch;
use crate::replica::fixtures::replica;
use crate::snapshot::tests::built;

#[test]
fn a_state_that_nobody_wants_any_more_is_handed_out_at_once() {
    let begin = Duration::from_secs(1);
    let mut replica = replica(begin);
    let now = begin + Duration::from_secs(1);
    // The stream was abandoned, because the leader or the source changed.
    replica.install(now, 7, built());
    assert!(replica.take_unwanted().is_some() && replica.take_unwanted().is_none());
    // The log catches up while the state waits for a free slot in the ring.
    replica.catch_up.fetch.want(now, LogIndex::from_wire(1));
    dispatch::test_hooks::fill_ring(&mut replica);
    replica.catch_up.built = Some((7, built()));
    replica.check_snapshots(now);
    assert!(replica.catch_up.built.is_none() && replica.take_unwanted().is_some());
}
