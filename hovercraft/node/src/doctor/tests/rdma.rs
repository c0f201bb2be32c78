//! `doctor --for rdma` on a fake sysfs. deploy/tests/rdma.sh runs it on Soft-RoCE.

use super::*;

const PORT: &str = "sys/class/infiniband/mlx5_0/ports/1";

/// A RoCE port, with the GIDs that Linux lists for 10.0.0.1: link-local ones first, and each in both versions.
pub(super) fn add_device(made: &Made) {
    let put = |name: &str, text: &str| made.put(&format!("{PORT}/{name}"), text.as_bytes());
    put("state", "4: ACTIVE\n");
    put("link_layer", "Ethernet\n");
    let gids =
        ["fe80:0000:0000:0000:0000:00ff:fe00:0001", "0000:0000:0000:0000:0000:ffff:0a00:0001"];
    for index in 0..4 {
        put(&format!("gids/{index}"), gids[index / 2]);
        put(&format!("gid_attrs/types/{index}"), ["IB/RoCE v1\n", "RoCE v2\n"][index % 2]);
    }
}

fn findings(made: &Made) -> Vec<Finding> {
    examine(&made.asked(CLUSTER, &["--id", "1"]).machine, Some(BackEnd::Rdma))
}

/// The advice of the only check that fails.
fn advice(made: &Made) -> String {
    let failed: Vec<_> =
        findings(made).into_iter().filter(|one| one.state == State::Fail).collect();
    assert_eq!(failed.len(), 1, "{failed:?}");
    failed[0].advice.clone().unwrap()
}

#[test]
fn the_roce_v2_gid_of_the_member_is_selected() {
    let text = report::text("node", &findings(&Made::well()), BackEnd::Rdma);
    assert!(text.contains("index 3, 10.0.0.1"), "{text}");
}

#[test]
fn each_problem_has_its_remedy() {
    let made = Made::well();
    made.put(&format!("{PORT}/state"), b"1: DOWN\n");
    assert!(advice(&made).contains("set its interface up"));
    made.put(&format!("{PORT}/state"), b"2: INIT\n");
    made.put(&format!("{PORT}/link_layer"), b"InfiniBand\n");
    assert!(advice(&made).contains("opensm"));
    add_device(&made);
    made.remove(&format!("{PORT}/gids/3"));
    assert!(advice(&made).contains("give its interface an IP address"));
    made.remove("sys/class/infiniband");
    assert!(advice(&made).contains("modprobe"));
}

#[test]
fn efa_is_refused() {
    let made = Made::well();
    made.put("sys/class/infiniband/mlx5_0/node_type", b"7: unspecified\n");
    made.put(&format!("{PORT}/link_layer"), b"Unknown\n");
    assert!(advice(&made).contains("use kernel UDP"));
}

#[test]
fn the_advised_limit_on_locked_memory_is_enough() {
    let made = Made::well();
    made.put("proc/self/status", b"Uid:\t999999\nCapEff:\t0\n");
    let limit = |kib: u64| format!("Max locked memory  {0}  {0}  bytes\n", kib << 10);
    made.put("proc/self/limits", limit(64).as_bytes());
    let advised = advice(&made).split(' ').nth(2).unwrap().parse().unwrap();
    made.put("proc/self/limits", limit(advised).as_bytes());
    assert!(findings(&made).iter().all(|one| one.state == State::Ok || one.name == "key files"));
}
