//! Partial failures, and what `health`, `/readyz`, `drain` and the logs say about them.

use std::fs::File;
use std::io::Write as _;

use hovercraft_testkit::os::built;

use crate::support::*;

mod advice;
mod blocked;
mod capacity;
mod drain;
mod late;
mod paths;
mod split;
mod stuck;
mod voters;

/// Shortens the wait for a voter that never acknowledges.
const BRIEFLY: &str = "--timeout 800ms";

fn in_namespaces(builder: Builder) -> Option<Builder> {
    builder.namespaces().map_err(testing::skip).ok()
}

fn on_simulated_disks(builder: Builder) -> Option<Builder> {
    builder.simulated_disks(built("hovercraft-lab")).map_err(testing::skip).ok()
}

/// The other two members, in the order in which `health` lists them.
fn others(id: u8) -> [u8; 2] {
    let mut others = [id % 3 + 1, (id + 1) % 3 + 1];
    others.sort_unstable();
    others
}

/// Drops the UDP packets that this node sends to the other members.
fn mute(cluster: &TestCluster, id: u8) {
    let packets = format!("ip saddr {} meta l4proto udp", cluster.data(id).ip());
    others(id).into_iter().for_each(|other| cluster.network().drop_packets(other, &packets));
}

fn tell_disk(cluster: &TestCluster, command: &str, disk: u8) {
    let mut control = File::options().write(true).open(cluster.path("data/control")).unwrap();
    control.write_all(format!("{command} {disk}").as_bytes()).unwrap();
}

/// A disk whose syncs hang. They fail on drop, because a process cannot exit during a sync.
struct HungDisk<'a>(&'a TestCluster, u8);

impl<'a> HungDisk<'a> {
    fn new(cluster: &'a TestCluster, disk: u8) -> Self {
        tell_disk(cluster, "hold", disk);
        Self(cluster, disk)
    }
}

impl Drop for HungDisk<'_> {
    fn drop(&mut self) {
        tell_disk(self.0, "off", self.1);
    }
}

/// The findings of a report, as `check` for the cluster and `check ID` for a member. A busy machine makes disks slow,
/// which is left out.
fn checks(report: &Value) -> Vec<String> {
    let of = |findings: &Value, suffix: String| {
        let names = findings.as_array().unwrap().iter().map(|it| it["check"].as_str().unwrap());
        Vec::from_iter(names.filter(|&it| it != "disk-speed").map(|it| format!("{it}{suffix}")))
    };
    let members = report["members"].as_array().unwrap().iter();
    let members = members.flat_map(|it| of(&it["findings"], format!(" {}", it["id"])));
    of(&report["cluster"], String::new()).into_iter().chain(members).collect()
}

/// Waits until `health` has exactly these findings, and this number of tolerated failures.
#[track_caller]
fn await_health(cluster: &TestCluster, findings: &[&str], tolerated: Option<u8>) -> Output {
    cluster.ctl_until(&format!("{BRIEFLY} health --json"), |it| {
        checks(&it.json()) == findings && it.json()["tolerated_failures"] == json!(tolerated)
    })
}

/// Waits until a node's `/readyz` fails this check.
#[track_caller]
fn await_unready(cluster: &TestCluster, id: u8, check: &str) {
    wait_until(&format!("the failure of {check} on node {id}"), || fails(cluster, id, check));
}

fn fails(cluster: &TestCluster, id: u8, check: &str) -> bool {
    cluster.try_get(id, "/readyz").is_err_and(|it| it.contains(&format!("[-]{check} failed")))
}
