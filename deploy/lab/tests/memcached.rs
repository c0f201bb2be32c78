//! An unmodified memcached on real nodes, behind real proxies.

use hovercraft_lab::cluster::Plan;
use hovercraft_lab::memcached::SERVICES;
use hovercraft_lab::torment::draw::Kind;
use hovercraft_lab::wire::Wire;

use crate::support::{Report, alone, in_full, lab_name, real, run_lab};

/// Runs the lab, and returns its output. Returns `None` on a machine that cannot replicate servers.
fn lab(arguments: &str) -> Option<String> {
    if !cfg!(target_arch = "x86_64") {
        testing::skip("replicated servers need x86-64");
        return None;
    }
    Some(run_lab(&format!("--name {} {arguments}", lab_name("memcached"))).succeeds().stdout)
}

#[test]
fn the_history_is_linearizable_when_the_leader_is_killed() {
    testing::needs!("memcached");
    let _alone = alone();
    let report = Report::new();
    let run = "run --service memcached --loopback --seconds 3 --rate 300 --json";
    let Some(text) = lab(&format!("{run} {}", report.path().display())) else { return };
    let outcome = report.read();
    assert_eq!(outcome["linearizable"], true, "{text}");
    assert!(outcome["catchup_ms"].is_number(), "{text}");
    assert!(outcome["operations"].as_u64().unwrap() > 100, "{text}");
    if let Some(cluster) = in_full().then(|| real("memcached-chaos", Wire::Udp)).flatten() {
        let cluster = Plan { service: SERVICES[1].to_owned(), idle: "sleep".to_owned(), ..cluster };
        crate::torment::survives(cluster, &[Kind::Kill, Kind::Replace, Kind::PauseLeader]);
    }
}

#[test]
fn the_history_is_linearizable_when_all_nodes_lose_power() {
    testing::needs!("memcached");
    let _alone = alone();
    let run = "run --service memcached --durability disk --loopback --small-tables --seconds 4 --rate 300";
    let Some(text) = lab(run) else { return };
    for line in ["they recovered from disk", "linearizable: true", "acknowledged and lost: 0"] {
        assert!(text.contains(line), "{line}\n{text}");
    }
}

#[test]
fn the_benchmark_measures_each_system_and_a_checkpoint() {
    testing::needs!("memcached", "redis-server");
    let _alone = alone();
    let Some(text) = lab("bench-server --connections 2 --rounds 1 --seconds 0.1 --checkpoint 8")
    else {
        return;
    };
    for system in ["plain memcached", "check: later", "check: before", "redis service"] {
        let rows: Vec<_> = text.lines().filter_map(|line| line.split_once(system)).collect();
        assert_eq!(rows.len(), 2, "{text}");
        for (_, row) in rows {
            // Throughput, p50, p99, and the server's CPU time.
            let mut figures = row.split_whitespace().take(4);
            assert!(figures.all(|figure| figure.parse::<f64>().unwrap() > 0.0), "{text}");
        }
    }
    assert!(text.contains(" ms per GB"), "{text}");
}

#[test]
fn the_benchmark_compares_the_cpu_time_in_the_cluster_of_init() {
    testing::needs!("memcached");
    let _alone = alone();
    let Some(text) = lab("bench-server --init memcached --connections 2 --rounds 1 --seconds 0.1")
    else {
        return;
    };
    for workload in ["memcached set", "memcached get"] {
        let row = text.lines().find_map(|line| line.strip_prefix(workload)).unwrap();
        let figures =
            Vec::from_iter(row.split_whitespace().map(|word| word.parse::<f64>().unwrap()));
        assert!(figures.len() == 8 && figures.iter().all(|figure| *figure > 0.0), "{text}");
    }
}
