//! A node that begins to respond while `health` runs.

use hovercraft_engine::admin_client::health::gather;
use hovercraft_engine::admin_client::survey::survey;

use super::*;

#[test]
fn a_leader_that_has_missed_the_first_request_is_found() {
    let cluster = &nodes(1).start();
    await_health(cluster, &[], Some(0));
    let config = cluster.config();
    let group = &config.groups[0];

    cluster.signal(1, Signal::STOP);
    let mut seen = survey(group, Duration::from_millis(100));
    assert!(!seen.is_answered());
    cluster.signal(1, Signal::CONT);
    cluster.wait_until_ready(1);

    let facts = gather(group, PATIENCE, &mut seen);
    assert_eq!(facts.views.leader().map(|(admin, _)| admin), Some(cluster.admin(1)));
}
