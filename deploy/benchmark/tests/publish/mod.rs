//! Runs `--publish` in a copy of the pages. The mock of the lab prints the files in the directory `lab`.

use std::fs;
use std::path::Path;

use hovercraft_testkit::os::{Output, run};
use serde_json::{Value, json};

use crate::Machine;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

const FILES: [&str; 4] =
    ["README.md", "docs/guide/performance.md", "docs/results.json", "docs/results.svg"];

const WATCHES: [&str; 3] = [
    "write to a watcher on a follower",
    "write to the last of 1000 watchers",
    "lock hand-over, 4 clients",
];

const FAILURES: &str = "kill/hovercraft kill/raft kill/encrypted silent/default silent/preset unreachable/hovercraft \
    mtu/hovercraft loss/p50 loss/p99 loss/p999 overload/throughput overload/recovery";

fn contents(checkout: &Path) -> [String; 4] {
    FILES.map(|file| fs::read_to_string(checkout.join(file)).unwrap_or_default())
}

fn closed_loops() -> Value {
    let mut rows = Vec::new();
    let modes = ["echo", "unreplicated", "raft", "hovercraft", "init", "redis, WAIT 1", "etcd"];
    for (slowness, mode) in (1..).zip(modes) {
        for (open, suffix) in [(1, ""), (16, ""), (64, ""), (256, ""), (64, ", 64 clients")] {
            rows.push(json!({
                "where": "loopback", "mode": format!("{mode}{suffix}"), "open": open,
                "rate": 9_999.6 * f64::from(open) / f64::from(slowness), "p50_us": 10 * open * slowness,
                "p99_us": 12_345.0, "cpu_us_per_op": 0.4567, "busy_share": 0.5, "busy_ns_per_op": 440.0,
                "core_share": 1.0,
            }));
        }
    }
    rows.into()
}

impl Machine {
    fn with_pages() -> Self {
        let machine = Self::new();
        machine.run("mkdir", &["-p", "docs/guide", "lab", "usr/lib/postgresql/15/bin"]).succeeds();
        FILES
            .iter()
            .zip(contents(CHECKOUT.as_ref()))
            .for_each(|(file, text)| machine.write(file, &text));
        machine
    }

    fn with_lab() -> Self {
        let machine = Self::with_pages();
        let tools =
            ["etcd", "memcached", "nft", "redis-server", "unshare"].map(|it| format!("bin/{it}"));
        for program in
            tools.iter().map(String::as_str).chain(["usr/lib/postgresql/15/bin/postgres"])
        {
            machine.run("cp", &["-P", "bin/cargo", program]).succeeds();
        }
        machine.write("lab/bench", &closed_loops().to_string());
        let failures = FAILURES.split(' ').filter_map(|it| it.split_once('/')).map(|(case, id)| {
            json!({"case": case, "id": id, "value": 3.25, "unit": "ms", "beside": {"etcd": {"value": 1190.2}}})
        });
        machine.write("lab/failures", &Value::from_iter(failures).to_string());
        let redis = ["alone", "WAIT 1", "hovercraft"].into_iter().flat_map(|system| {
            [(1, 1), (64, 1), (1, 16), (64, 16)].map(|(connections, pipeline)| {
                json!({"system": system, "connections": connections, "pipeline": pipeline, "rate": 1, "p50_us": 2, "p99_us": 3})
            })
        });
        machine.write("lab/bench-redis", &Value::from_iter(redis).to_string());
        let watches =
            WATCHES.map(|it| format!("{it} hovercraft 4248 190 363\n{it}  etcd 40 877 1474\n"));
        machine
            .write("lab/bench-watch", &format!("round 1\nworkload  system\n{}", watches.concat()));
        let servers =
            ["memcached set", "memcached get", "pgbench TPC-B", "pgbench select"].map(|it| {
                [1, 8, 64]
                    .map(|count| format!("{it}  {count} 2000 1000 10.0 8.0 7.0 5.0 1.50\n"))
                    .concat()
            });
        let servers = format!(
            "memcached set, 1 connections\nworkload  connections\n{}\nA footer.\n",
            servers.concat()
        );
        machine.write("lab/bench-server", &servers);
        machine
    }

    fn publish(&self, fault: &str) -> Output {
        run(self.command(fault).env("CHECKOUT", self.0.path()).arg("--publish"))
    }

    fn replace(&self, path: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.0.path().join(path)).unwrap();
        assert!(text.contains(old), "{old} is not in {text}");
        self.write(path, &text.replace(old, new));
    }
}

#[test]
fn p2_the_pages_show_the_committed_results() {
    let machine = Machine::with_pages();
    let is_rewrite = std::env::var_os("REWRITE").is_some();
    let checkout = if is_rewrite { CHECKOUT.as_ref() } else { machine.0.path() };
    run(machine.command("").env("CHECKOUT", checkout).arg("--pages")).succeeds();
    let (committed, right) = (contents(CHECKOUT.as_ref()), contents(checkout));
    for ((file, committed), right) in FILES.iter().zip(&committed).zip(&right) {
        assert_eq!(committed, right, "REWRITE=1 regenerates {file}");
    }
    assert!(right[3].len() < 20_000, "the plot has {} bytes", right[3].len());
}

#[test]
fn the_results_reach_the_file_and_the_pages() {
    let machine = Machine::with_lab();
    machine.publish("").succeeds();
    let [readme, page, file, plot] = contents(machine.0.path());
    for line in [
        "| 256 | 853 · 7,680 · 12,300 | 640 · 10,200 · 12,300 | 427 · 15,400 · 12,300 | 366 · 17,900 · 12,300 |",
        "| CPU µs | 0.457 | 0.457 | 0.457 | 0.457 | 0.457 |",
        "| DPDK echo | 10.0 µs | 2,560,000 | 50 % | 0.440 µs |",
        "| leader killed: write gap | 3.25 ms | 1,190 ms |",
        "| lock hand-overs/s, four clients | 4,250 | 40.0 |",
        "| pgbench select | **1.50** (0.800) · 1.00 · 2.00 | **1.50** (0.800) · 1.00 · 2.00 | **1.50** (0.800) · 1.00 · 2.00 |",
        "hovercraft-lab bench-watch --seconds 0.5 --name publish",
    ] {
        assert!(page.lines().any(|it| it == line), "{line} is not in {page}");
    }
    assert!(readme.contains("(A Processor @ 3.00GHz).\n") && plot.contains("Redis, WAIT 1"));
    let results: Value = serde_json::from_str(&file).unwrap();
    assert_eq!([&results["versions"]["redis"], &results["profile"]], ["7.0.15", "dist"]);

    machine.replace("lab/bench", r#""core_share":1.0"#, r#""core_share":0.5"#);
    machine.publish("").succeeds();
    assert!(contents(machine.0.path())[..2].iter().all(|page| page.contains("unreliable.**")));
}

#[test]
fn p3_the_file_has_no_names_or_paths() {
    let machine = Machine::with_lab();
    machine.replace(
        "lab/failures",
        r#""unit":"ms""#,
        r#""unit":"/home/jane on bastion, 10.20.30.40""#,
    );
    machine.publish("").succeeds();
    let file = &contents(machine.0.path())[2];
    for text in ["jane", "bastion", "10.20.", machine.0.path().to_str().unwrap()] {
        assert!(!file.contains(text), "{text} is in {file}");
    }
}

#[test]
fn p1_an_incomplete_run_changes_no_file() {
    let fails = |machine: &Machine, fault, message| {
        let before = contents(machine.0.path());
        machine.publish(fault).exits(1).warns(message);
        assert_eq!(contents(machine.0.path()), before, "{message}");
    };
    let machine = Machine::with_lab();
    fails(&machine, "bench-server", "the measurement memcached failed: exit status 101");
    fails(&machine, "build", "the build failed");
    fails(&machine, "no-dpdk", "needs these Debian packages: libdpdk-dev");
    fails(&machine, "--net", "Run it as root");
    for (path, old, new, message) in [
        ("lab/bench", r#""init""#, r#""other""#, "the measurement disk has no row"),
        ("lab/failures", r#""value":3.25"#, r#""error":"no nft""#, "no value in the row"),
        ("lab/failures", r#""value":1190.2"#, r#""error":"down""#, "no number beside/etcd/value"),
        ("lab/bench-server", "1.50", "NaN", "no number ratio"),
        ("lab/bench-watch", "workload", "other", "no table in the output"),
        ("docs/guide/performance.md", "results: dpdk", "other", "needs the markers"),
    ] {
        let machine = Machine::with_lab();
        machine.replace(path, old, new);
        fails(&machine, "", message);
    }
    run(machine.command("").args(["--publish", "--quick"])).exits(2);
}
