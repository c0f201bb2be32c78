//! A store that approaches its capacity.

use hovercraft_machine::Runtime;
use hovercraft_node::Services;
use kv::{Capacity, Store};

use super::*;

#[test]
#[ignore = "a node's process, which other tests start"]
fn small_store() {
    let store = || Runtime::new(Store::new(Capacity { keys: 10, bytes: 1_000 }));
    let services = Services::new().with("small", move |_| store());
    run_as_node(|words| hovercraft_node::follow("test", &services, words));
}

#[test]
fn a_store_that_fills_up_is_a_finding_until_keys_are_deleted() {
    let program = Program::test("verdicts::capacity::small_store");
    let cluster = &TestCluster::processes(program).service("small").nodes(1).start();
    let mut client = cluster.client();
    (0..7).for_each(|key| _ = put(&mut client, &[key], b""));
    cluster.wait_for_metric(1, "service_keys", |keys| keys >= 7.0);
    assert_eq!(cluster.metric(1, "service_capacity_keys"), Some(10.0));
    assert_eq!(cluster.metric(1, "service_capacity_bytes"), Some(1_000.0));
    await_health(cluster, &[], Some(0));

    put(&mut client, &[7], b"");
    await_health(cluster, &["capacity"], Some(0)).exits(1).prints("80 % full, with 8 of 10 keys");
    put(&mut client, &[8], b"");
    put(&mut client, &[9], &[0; 890]);
    await_health(cluster, &["capacity", "capacity"], Some(0))
        .prints("is full, with 10 of 10 keys")
        .prints("90 % full, with 900 of 1000 bytes");

    for key in 7..10 {
        cluster.write(encoded(Request::Delete { key: &[key] })).unwrap();
    }
    await_health(cluster, &[], Some(0)).succeeds();
}
