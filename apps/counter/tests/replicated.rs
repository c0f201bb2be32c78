//! The service of byte-level-services.md, replicated: three processes of this crate's binary on loopback.

use hovercraft_testkit::TestCluster;

#[test]
fn a_counter_counts_on_three_nodes_and_outlives_its_leader() {
    let cluster = TestCluster::processes(env!("CARGO_BIN_EXE_counter")).service("counter").start();
    assert_eq!(cluster.write("add 5").unwrap().body, b"5");
    assert_eq!(cluster.write("add -7").unwrap().body, b"-2");
    assert_eq!(cluster.read("read").unwrap().body, b"-2");
    assert_eq!(cluster.write("make tea").unwrap().body, b"try `add 5` or `read`");

    cluster.kill(cluster.leader());
    for value in -1..50 {
        assert_eq!(cluster.write("add 1").unwrap().body, value.to_string().as_bytes());
    }
    assert_eq!(cluster.read("read").unwrap().body, b"49");
}
