//! A warm store overwrites keys without allocating, although each write emits a watch event.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use kv::{Command, Compare, Op, Request, Store, Txn};
use measure::allocations_in;
use r2p2::service::{Context, Outcome, Reply, Service as _};

#[global_allocator]
static COUNTING: measure::CountingAllocator = measure::CountingAllocator;

#[test]
fn puts_and_transactions_do_not_allocate() {
    let (key, value) = (b"key", &[7; 1_000]);
    let (mut put, mut txn, mut reply) = (Vec::new(), Vec::new(), Vec::new());
    Request::Put { key, value }.encode(&mut put).unwrap();
    let (exists, ops) = (
        [Compare::Exists { key, exists: true }],
        [Op::Get { key }, Op::Put { key, value, lease: 0 }],
    );
    Command::Txn(Txn::new(&exists, &ops, &[])).encode(&mut txn).unwrap();
    let (mut store, mut context) = (Store::default().at_version_1(), Context::default());
    // Each round fills the watch history more than twice.
    let mut round = || {
        for request in [&put, &txn].into_iter().cycle().take(40_000) {
            context.index += 1;
            assert_eq!(
                store.execute(&context, request, &mut Reply::new(&mut reply, 2_000)),
                Outcome::Done
            );
        }
    };
    round();
    assert_eq!(allocations_in(round), 0);
}
