//! The paths between followers.

use super::*;

#[test]
fn followers_that_do_not_reach_each_other_tolerate_no_failure() {
    let Some(builder) = in_namespaces(nodes(3).steady()) else { return };
    let cluster = &builder.start();
    let is_tested = |report: &Output| report.is_success() && !report.stdout.contains("not tested");
    cluster.ctl_until("health", is_tested).prints("tolerates 1 more failure");

    // One direction suffices.
    let leader = cluster.leader();
    let [one, other] = others(leader);
    let packets = format!("ip saddr {} meta l4proto udp", cluster.data(one).ip());
    cluster.network().drop_packets(other, &packets);
    await_health(cluster, &["paths"], Some(0))
        .exits(1)
        .prints(&format!("between nodes {one} and {other}"));

    cluster.network().stop_dropping(other);
    await_health(cluster, &[], Some(1));
    cluster.kill(leader);
    increment_once(&mut cluster.client(), b"n");
}
