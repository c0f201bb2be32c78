//! A rolling restart of node processes keeps the data (HC11).

use crate::support::*;

/// Polls every millisecond, as a hasty restart script would.
fn ready(cluster: &TestCluster, id: u8) {
    let begin = Instant::now();
    while cluster.try_get(id, "/readyz").is_err() {
        assert!(begin.elapsed() < PATIENCE, "node {id} is not ready");
        thread::sleep(Duration::from_millis(1));
    }
}

/// Three nodes that count, with a count of 100.
fn counting(builder: Builder) -> TestCluster {
    let cluster = builder.start();
    increment(&mut cluster.client(), b"n", 100);
    (1..=3).for_each(|id| ready(&cluster, id));
    cluster
}

#[test]
fn each_node_is_killed_as_soon_as_the_one_before_is_ready() {
    concurrently(["hovercraft", "raft"], |mode| {
        let cluster = counting(nodes(3).mode(mode));
        for id in ALL.repeat(4) {
            cluster.restart(id);
            ready(&cluster, id);
        }
        assert_eq!(increment_once(&mut cluster.client(), b"n"), 101, "{mode}");
    });
}

/// Ansible, Kubernetes or a hasty operator may not wait for the previous node to return.
#[test]
fn hc11e_all_nodes_are_asked_to_end_and_are_started_again_at_once() {
    concurrently(["hovercraft", "raft"], |mode| {
        let cluster = &counting(nodes(3).mode(mode).config(r#"stop_wait: "50s""#));
        let cluster_id = cluster.report(1).unwrap().cluster_id;
        thread::scope(|scope| {
            for id in ALL {
                scope.spawn(move || {
                    thread::sleep(Duration::from_millis(100) * id.into());
                    cluster.stop(id);
                    cluster.start(id);
                });
            }
            // Meanwhile they serve.
            assert_eq!(increment(&mut cluster.client(), b"n", 200), (101..=300).collect());
        });
        (1..=3).for_each(|id| ready(cluster, id));
        assert_eq!(increment_once(&mut cluster.client(), b"n"), 301, "{mode}");
        for id in ALL {
            assert_eq!(cluster.report(id).unwrap().cluster_id, cluster_id, "{mode}, node {id}");
            assert!(!cluster.log(id).contains("`stop_wait` expired"), "{mode}, node {id}");
        }
    });
}
