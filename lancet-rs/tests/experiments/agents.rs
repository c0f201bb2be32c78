//! A coordinator and its agents.

use std::sync::atomic::Ordering::Relaxed;

use hovercraft_testkit::os::{Process, wait_for, wait_until};
use serde_json::Value;

use super::requests;
use super::tcp::{failing_mock, mock, success};
use crate::support::site::Site;

fn site() -> Site {
    let site = Site::new();
    hovercraft_config::ClusterKey::new([0xaa; 32]).save_new(&site.path("key")).unwrap();
    site
}

/// Starts an agent, whose log is the file `name`. Returns it and its address.
fn agent(site: &Site, name: &str, options: &str) -> (Process, String) {
    let mut command = site.command(&format!("agent --listen 127.0.0.1:0 --key-file key {options}"));
    // An agent needs no configuration of its own.
    let process = Process::logged(command.env("HOVERCRAFT_CONFIG", "absent"), site.path(name));
    let address =
        || Some(site.read(name).split_once("listening on ")?.1.split_once('\n')?.0.to_owned());
    (process, wait_for("the agent's address", address))
}

/// Starts a coordinator, whose log is the file `coordinator`.
fn coordinator(site: &Site, arguments: &str) -> Process {
    let mut command = site.command(&format!("--key-file key --idle sleep {arguments}"));
    Process::logged(&mut command, site.path("coordinator"))
}

#[test]
fn a2_the_load_is_divided_and_only_measuring_agents_give_latencies() {
    let site = site();
    let ((_a, a), (_b, b)) = (agent(&site, "a", "--threads 2"), agent(&site, "b", ""));
    let agents = format!(
        "--key-file key --idle sleep --timeout 20s --agent throughput@{a} --agent latency@{b}"
    );
    let load = "--rate 500 --latency-rate 100 --arrivals fixed --duration 2s --workload ycsb-a --keys 50 --preload";
    let text = site.lancet(0, &format!("{agents} {load} --json out.json --hdr out.hdr"));
    assert!(!text.contains("found no record"), "{text}");
    let report = site.json("out.json");
    let column = |name: &str| [0, 1].map(|agent| report["agents"][agent][name].as_u64().unwrap());
    assert_eq!((column("scheduled"), column("threads")), ([800, 200], [2, 1]));
    assert_eq!(requests(&report["points"][0]), 1_000);
    let answered = column("answered").iter().sum::<u64>();
    assert_eq!(report["total"]["answered"], answered);
    assert!(site.server.faults().executed.load(Relaxed) >= 50 + answered);
    assert_eq!(site.histograms("out.hdr").iter().map(|it| it.1.len()).sum::<u64>(), 200);
    assert!(report["timeline"].as_array().is_some_and(|seconds| !seconds.is_empty()));

    // The agents serve the next coordinator. A closed loop's merged p99 lies between theirs.
    let agents = format!("--key-file key --idle sleep --timeout 20s --agent {a} --agent {b}");
    site.lancet(0, &format!("{agents} --open 3 --duration 2s --json out.json"));
    let report = site.json("out.json");
    let p99 = |of: &Value| of["answered_p99_us"].as_f64().unwrap();
    let [a, b, merged] =
        [&report["agents"][0], &report["agents"][1], &report["points"][0]].map(p99);
    assert!((a.min(b)..=a.max(b)).contains(&merged), "{a} {b} {merged}");
    site.lancet(0, "report out.json --output out.html");
    assert!(site.read("out.html").contains("kernel UDP"));
    assert!(site.lancet(1, &format!("{agents} --open 2 --duration 1s")).contains("at least 3"));
}

#[test]
fn a2_the_errors_and_the_servers_of_agents_are_added() {
    let site = site();
    let ((_a, a), (_b, b)) = (agent(&site, "a", ""), agent(&site, "b", ""));
    let (good, bad) = (mock(|command, _| Some(success(command))), failing_mock());
    let agents = format!("--key-file key --idle sleep --timeout 20s --agent {a} --agent {b}");
    let servers = format!("--protocol memcached --server {good} --server {bad}");
    let load = "--rate 200 --duration 2s --slo p75:20s --json out.json";
    site.lancet(3, &format!("{agents} {servers} {load}"));
    let total = &site.json("out.json")["points"][0];
    let [good, bad] = [0, 1].map(|server| &total["servers"][server]);
    let answered = |of: &Value| of["answered"].as_u64().unwrap();
    assert_eq!(answered(good) + answered(bad), answered(total));
    assert!(good["errors"] == 0 && bad["errors"] == answered(bad), "{total}");
    assert!(good["p99"]["unanswered"] == false && bad["p50"]["unanswered"] == true, "{total}");
    site.lancet(0, "report out.json --output out.html");
    assert!(site.read("out.html").contains("<th>server</th>"));
}

#[test]
fn a1_a_coordinator_with_another_key_causes_no_load() {
    let site = site();
    let (_agent, address) = agent(&site, "a", "");
    hovercraft_config::ClusterKey::new([0xbb; 32]).save_new(&site.path("other")).unwrap();
    let text =
        site.lancet(1, &format!("--agent {address} --key-file other --rate 100 --duration 1s"));
    assert!(text.contains("another key"), "{text}");
    wait_until("the refusal", || site.read("a").contains("wrong key"));
    assert_eq!(site.server.faults().requests.load(Relaxed), 0);
    let alone = format!("--agent throughput@{address} --key-file key --rate 1 --duration 1s");
    assert!(site.lancet(2, &alone).contains("no agent measures"));
}

#[test]
fn a3_a_dead_agent_fails_the_run_and_the_completed_steps_are_kept() {
    let site = site();
    let ((_a, a), (dying, b)) = (agent(&site, "a", ""), agent(&site, "b", ""));
    let sweep = "--sweep 100:200:1 --arrivals fixed --duration 1s --timeout 20s --json out.json";
    let mut run = coordinator(&site, &format!("--agent {a} --agent {b} {sweep}"));
    // The first step has about 120 requests.
    wait_until("load", || site.server.faults().executed.load(Relaxed) > 150);
    drop(dying);
    assert_eq!(run.exit_code(), Some(1));
    let log = site.read("coordinator");
    assert!(log.contains(&format!("lancet: agent {b}: lost")), "{log}");
    assert_eq!(site.json("out.json")["points"][0]["name"], "100/s");
}

#[test]
fn a3_an_agent_stops_without_its_coordinator() {
    let site = site();
    let (_agent, address) = agent(&site, "a", "");
    let run = coordinator(&site, &format!("--agent {address} --rate 100 --duration 10m"));
    wait_until("load", || site.server.faults().executed.load(Relaxed) > 10);
    drop(run);
    wait_until("the end of the load", || {
        site.read("a").lines().any(|it| it.ends_with("finished") || it.contains("worker failed"))
    });
    site.lancet(
        0,
        &format!(
            "--agent {address} --key-file key --idle sleep --timeout 20s --open 1 --duration 2s"
        ),
    );
}
