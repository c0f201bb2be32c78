//! Long tests of operations. The scripts in `deploy/tests` with the same names run them, and pass their arguments in
//! environment variables. The gate itself runs `drivers`.

mod alerts;
mod clsact;
mod drivers;
mod encryption;
mod firewall;
mod ipv6;
mod rdma;
mod redis_clients;
mod restart;
mod rolling;
mod server_guest;
mod services;
mod upgrade;

use std::env;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use hovercraft_lab::slowdown;
use hovercraft_testkit::os::{Signal, meanwhile, run, wait_within};
use hovercraft_testkit::{Builder, PATIENCE, TestCluster};
use serde_json::Value;

use crate::support::{Output, Process, program, programs, wait_for, wait_until};

fn argument(name: &str) -> String {
    env::var(name).unwrap_or_else(|_| {
        panic!("{name} is not set. Run this test by its script in deploy/tests")
    })
}

/// The directory of an earlier release's programs.
fn earlier() -> PathBuf {
    argument("EARLIER").into()
}

fn is_on_disk() -> bool {
    match &*argument("DURABILITY") {
        "disk" => true,
        "memory" => false,
        other => panic!("the durability is {other}: must be memory or disk"),
    }
}

/// Replaces the test kit's cluster.ron, which an earlier release may not be able to read.
fn replace_config(cluster: &TestCluster, text: &str) {
    cluster.edit(&std::fs::read_to_string(cluster.path("cluster.ron")).unwrap(), text);
}

fn nodes() -> Builder {
    TestCluster::processes(program("hovercraft-node"))
}

#[track_caller]
fn healthy(cluster: &TestCluster) -> Output {
    cluster.ctl_until("health", Output::is_success)
}

/// Like `wait_until`, for a condition that starts a program. It polls less often, and waits longer in an emulated guest.
#[track_caller]
pub(super) fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    wait_within(PATIENCE * slowdown::factor(), what, || {
        condition().then_some(()).or_else(|| {
            sleep(Duration::from_millis(100));
            None
        })
    });
}

/// Asserts that the members have the same state without a repair, and returns the comparison. `ctl` runs
/// `hovercraft-ctl`.
#[track_caller]
fn equal_states(ctl: impl Fn(&str) -> Output) -> Value {
    // A member gives no hash during the leader's own comparison. A difference is final, and is never retried.
    let has_verdict =
        |it: &Output| it.is_success() || it.stdout.contains(r#""verdict":"different""#);
    let verdict = || Some(ctl("compare --json")).filter(has_verdict);
    let found = wait_within(PATIENCE * slowdown::factor(), "a verdict", verdict).json();
    let is_unrepaired = found["repaired_at"].as_array().into_iter().flatten().all(|it| it[1] == 0);
    assert!(found["states"].as_array().unwrap().len() == 1 && is_unrepaired, "{found}");
    found
}

/// The number that a command prints.
#[track_caller]
fn number(output: Output) -> u64 {
    output.succeeds().stdout.trim().parse().unwrap()
}

/// Writes a variant of cluster.ron in which the admin ports of all nodes except `node` are closed ones. That node then
/// starts even if the others would reject its key or encryption (HC30g).
fn unchecked_variant(cluster: &TestCluster, node: u8, name: &str, changes: &[(&str, &str)]) {
    let own = cluster.admin(node);
    let (port, moved) = (format!(":{}\"", own.port()), format!("{}:1\"", own.ip()));
    cluster.variant(name, &[changes, &[(&port, ":1\""), (&moved, &format!("{own}\""))]].concat());
}
