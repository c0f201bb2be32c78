//! `kvctl` and `lancet`. A single node has no elections, so each write has a known result.

use std::fs::{self, File};

use hovercraft_testkit::os::{Output, run};

use super::cases::{Cases, nodes};
use crate::support::program;

#[test]
fn kvctl() {
    let cluster = &nodes(1).start();
    cluster.ctl_until("upgrade", Output::is_success);
    let mut cases = Cases::new("kvctl", cluster);
    let mut once = |situation: &str, lines: &[&str]| {
        for line in lines {
            cases.once(situation, &[&format!("kvctl --json --timeout 1m {line}")]);
        }
    };
    for (name, text) in [
        ("holds", "value(\"k\") = \"wx\"\n\nput a 1\nget a\nget a --prefix\ndel a\n"),
        ("fails", "value(\"k\") = \"other\"\n\n\nget k\n"),
        ("invalid", "no compare\n"),
        ("all", "\nget long/ --prefix\n"),
        ("long", &"v".repeat(200_000)),
    ] {
        fs::write(cluster.path(name), text).unwrap();
    }
    once("missing key", &["get k", "get k --prefix", "del k", "delete k", "cas k v w"]);
    once(
        "success",
        &[
            "put k v",
            "get k",
            "get k --prefix",
            "get k --prefix --keys-only",
            "get k --consistency s",
            "cas k v w",
            "append k x",
            "incr n",
            "scan",
            "txn < holds",
            "delete n",
            "lock name true",
        ],
    );
    once(
        "refused",
        &[
            "cas k v w",
            "incr k",
            "txn < fails",
            "txn < invalid",
            "lock name --holder",
            "lock name false",
        ],
    );
    once(
        "missing lease",
        &["lease revoke 999999", "lease timetolive 999999", "put k v --lease 999999"],
    );
    once("success", &["compact", "lease grant 1h", "lease list"]);
    once("compacted", &["watch k --rev 1"]);
    let kvctl = |line: &str| cluster.command(program("kvctl"), &format!("--timeout 1m {line}"));
    for key in 0..9 {
        let value = File::open(cluster.path("long")).unwrap();
        run(kvctl(&format!("put long/{key}")).stdin(value)).succeeds();
    }
    once("truncated result", &["txn < all"]);

    let lease = run(&mut kvctl("lease grant 1h")).succeeds();
    let id = lease.stdout.split_whitespace().find(|word| word.parse::<u64>().is_ok()).unwrap();
    cases.define("{lease}", id);
    for line in [
        "put k v --lease {lease}",
        "get k",
        "lease timetolive {lease} --keys",
        "lease keep-alive {lease} --once",
        "lease revoke {lease}",
    ] {
        cases.once("lease", &[&format!("kvctl --json --timeout 1m {line}")]);
    }
    let _watch = cases.spawn("kvctl --json --timeout 1m watch w");
    cluster.wait_until("an event", || {
        run(&mut kvctl("put w v"));
        cluster.log("kvctl").contains('\n')
    });
    cases.json("events: kvctl --json watch", || cluster.log("kvctl"));
    cases.finish();
}

#[test]
fn lancet() {
    let cluster = &nodes(1).start();
    cluster.wait_until_ready(1);
    let mut cases = Cases::new("lancet", cluster);
    cases.json("report: lancet --json FILE", || {
        let line = "--rate 200 --duration 1s --timeout 1m --seed 1 --idle sleep --json run.json";
        run(&mut cluster.command(program("lancet"), line)).succeeds();
        fs::read_to_string(cluster.path("run.json")).unwrap()
    });
    cases.poll(
        "success",
        &["lancet --rate 200 --duration 100ms --idle sleep", "lancet report run.json"],
    );
    cases.poll(
        "objective missed",
        &["lancet --rate 200 --duration 500ms --idle sleep --slo p50:1us"],
    );
    let load = cases.spawn("lancet --rate 10 --duration 10m --idle sleep --progress json");
    cluster.wait_for_log("lancet", "p99_us");
    cases.json("progress: lancet --progress json", || {
        cluster.log("lancet").lines().filter(|line| line.starts_with('{')).collect()
    });
    cases.terminate("lancet", load);
    cases.finish();
}
