//! A cluster that has grown beyond the file of its first member.

use hovercraft_engine::admin_client::auth::{command, post};
use hovercraft_engine::admin_client::hex;

use super::*;

/// Node 1 in memory mode, to which nodes 2 and 3 were added. Only `all.ron` lists those.
fn grown() -> TestCluster {
    let cluster = nodes(1).start();
    cluster.variant("all.ron", &[(&cluster.entries(&[1]), &cluster.entries(&ALL))]);
    for id in [2, 3] {
        cluster.start_with(id, "--config all.ron");
        let place = format!("--data {} --admin {}", cluster.data(id), cluster.admin(id));
        cluster.ctl_until(&format!("members add --id {id} {place}"), Output::is_success);
        cluster.ctl_until(&format!("members promote --id {id}"), Output::is_success);
    }
    cluster
}

#[test]
fn a_file_without_a_majority_is_a_finding_until_it_is_edited() {
    let cluster = &grown();
    await_health(cluster, &["member-list"], Some(1))
        .exits(1)
        .prints("the cluster.ron of node 1 lacks nodes 2, 3");
    cluster.edit(&cluster.entries(&[1]), &cluster.entries(&[1, 2]));
    await_health(cluster, &[], Some(1)).succeeds();
}

#[test]
fn a_node_that_has_bootstrapped_a_second_cluster_is_not_ready() {
    let cluster = &grown();
    increment_once(&mut cluster.client(), b"n");
    all_vote(cluster, "", &ALL);
    [2, 3].into_iter().for_each(|id| cluster.pause(id));
    cluster.restart(1);
    cluster.wait_until_ready(1);
    [2, 3].into_iter().for_each(|id| cluster.resume(id));
    await_unready(cluster, 1, "other-cluster");
    await_health(cluster, &["other-cluster 1"], Some(0)).exits(1).prints("the cluster has split");
    [2, 3].into_iter().for_each(|id| cluster.wait_until_ready(id));

    cluster.kill(1);
    cluster.edit(&cluster.entries(&[1]), &cluster.entries(&ALL));
    cluster.start(1);
    await_health(cluster, &[], Some(1));
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 2);
}

/// Sends node 1 the claim of another cluster ID, with one field changed. Returns whether it has accepted that.
fn claim(cluster: &TestCluster, has_key: bool, field: &str, value: Value) -> bool {
    let mut claim = json!({
        "cluster": cluster.config().name,
        "group": cluster.group().name,
        "cluster_id": 7,
        "node": 1,
        "leader": cluster.admin(2),
    });
    claim[field] = value;
    let path = format!("/claim?claim={}", hex::digits(claim.to_string().as_bytes()));
    if !has_key {
        return post(cluster.admin(1), &path, &[], PATIENCE).is_ok();
    }
    let keys = cluster.config().load_keys().unwrap().map(|file| file.keys());
    command(cluster.admin(1), PATIENCE, keys.as_ref(), &path).is_ok()
}

#[test]
fn a_claim_needs_the_key_and_the_names_of_the_node() {
    let keyless = &nodes(1).without_key().start();
    keyless.wait_until_ready(1);
    assert!(!claim(keyless, false, "node", json!(1)));
    assert!(!fails(keyless, 1, "other-cluster"));

    let cluster = &nodes(1).start();
    cluster.wait_until_ready(1);
    assert!(!claim(cluster, false, "node", json!(1)));
    for (field, value) in
        [("node", json!(2)), ("cluster", json!("other")), ("group", json!("other"))]
    {
        assert!(!claim(cluster, true, field, value), "{field}");
    }
    let own = u64::from_str_radix(&cluster.report(1).unwrap().cluster_id, 16).unwrap();
    assert!(claim(cluster, true, "cluster_id", json!(own)));
    assert!(!fails(cluster, 1, "other-cluster"));
    assert!(claim(cluster, true, "node", json!(1)));
    assert!(fails(cluster, 1, "other-cluster"));
}
