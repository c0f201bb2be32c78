//! The alert rules and the dashboard in `deploy/monitoring`. A real Prometheus watches a cluster while it is idle, loaded,
//! restarted and broken. Each fault must fire its alerts and no other, and none may fire before it or stay after it.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;

use super::*;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const RULES: &str = include_str!("../../../monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../monitoring/dashboard.json");

/// How long a condition lasts before its alert fires, in place of the rules' minutes.
const FOR: Duration = Duration::from_secs(8);
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(300);

/// The values of a key in the rules.
fn values(key: &str) -> impl Iterator<Item = &str> {
    RULES.lines().filter_map(move |line| line.trim_start_matches([' ', '-']).strip_prefix(key))
}

fn page(path: &str) -> String {
    fs::read_to_string(format!("{CHECKOUT}/{path}")).unwrap()
}

struct Watched {
    _prometheus: Process,
    cluster: TestCluster,
}

impl Watched {
    /// Three nodes with the default timing. `None` without root.
    fn start() -> Option<Self> {
        let builder =
            nodes().config("service: kv, mode: hovercraft, idle: auto, timing: ()").namespaces();
        let cluster = builder.map_err(testing::skip).ok()?.start();
        let shorten = |line: &str| match line.split_once("for: ") {
            Some((indent, _)) if indent.trim().is_empty() => format!("{indent}for: {FOR:?}\n"),
            // A rate is still taken over less time than an alert waits.
            _ => line.replace("[2m]", "[6s]") + "\n",
        };
        let rules = String::from_iter(RULES.lines().map(shorten));
        fs::write(cluster.path("alerts.yml"), rules).unwrap();
        let targets = [1, 2, 3].map(|node| cluster.admin(node).to_string());
        let config = format!(
            "global: {{scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}}\n\
             rule_files: [alerts.yml]\n\
             scrape_configs: [{{job_name: hovercraft-lab, static_configs: [{{targets: {targets:?}}}]}}]"
        );
        fs::write(cluster.path("prometheus.yml"), config).unwrap();
        let mut prometheus = cluster.command("prometheus", "--web.listen-address=127.0.0.1:9090");
        prometheus.args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
        let prometheus = cluster.spawn("prometheus", &mut prometheus);
        cluster.wait_for_log("prometheus", "Server is ready");
        Some(Self { _prometheus: prometheus, cluster })
    }

    /// The response of Prometheus's API.
    fn api(&self, path: &str, query: Option<&str>) -> Value {
        let line = format!("--silent --max-time 5 --get http://127.0.0.1:9090/api/v1/{path}");
        let query = query.map(|it| ["--data-urlencode".to_owned(), format!("query={it}")]);
        run(self.cluster.command("curl", &line).args(query.iter().flatten())).succeeds().json()
    }

    fn firing(&self) -> BTreeSet<String> {
        let response = self.api("alerts", None);
        let alerts = response["data"]["alerts"].as_array().unwrap().iter();
        let name =
            |it: &Value| it["labels"]["alertname"].as_str().unwrap().replace("Hovercraft", "");
        alerts.filter(|it| it["state"] == "firing").map(name).collect()
    }

    #[track_caller]
    fn expect(&self, what: &str, alerts: &[&str]) {
        self.expect_beside(what, alerts, "");
    }

    /// Waits until exactly these alerts fire. Meanwhile no other may begin, except `also`, which may also stay with them.
    #[track_caller]
    fn expect_beside(&self, what: &str, alerts: &[&str], also: &str) {
        let expected = BTreeSet::from_iter(alerts.iter().map(|&it| it.to_owned()));
        let (began, allowed) = (Instant::now(), &self.firing() | &expected);
        loop {
            sleep(POLL);
            let mut now = self.firing();
            let is_allowed = now.iter().all(|it| it == also || allowed.contains(it));
            assert!(is_allowed && began.elapsed() < LIMIT, "{what}: {now:?} fire, not {alerts:?}");
            now.retain(|it| it != also || alerts.is_empty());
            if now == expected {
                return println!("{what}: after {} s: {alerts:?}", began.elapsed().as_secs());
            }
        }
    }

    #[track_caller]
    fn stays_quiet(&self, what: &str, time: Duration) {
        let began = Instant::now();
        while began.elapsed() < time {
            assert_eq!(self.firing(), BTreeSet::new(), "{what}");
            sleep(POLL);
        }
        println!("{what}: no alert in {time:?}");
    }

    /// The alerts end without a new one, and the cluster is healthy.
    #[track_caller]
    fn heals(&self) {
        self.expect("healed", &[]);
        healthy(&self.cluster);
        self.stays_quiet("since then", FOR);
    }

    /// The load runs until the result is dropped.
    fn load(&self, line: &str) -> Load {
        let line = format!("--duration 10m --quiet {line}");
        Load(self.cluster.spawn("load", &mut self.cluster.command(program("lancet"), &line)))
    }

    /// The rules and the dashboard name only metrics that nodes have, and each query of the dashboard works.
    fn has_all_metrics(&self) {
        let names = self.api("label/__name__/values", None);
        let has = |name: &str| names["data"].as_array().unwrap().iter().any(|it| it == name);
        let texts = [RULES, DASHBOARD].into_iter();
        let words = texts.flat_map(|it| it.split(|c: char| !c.is_ascii_lowercase() && c != '_'));
        for metric in words.filter_map(|word| word.get(word.find("hovercraft_")?..)) {
            // This cluster has no disk, certificate or observer. Other tests compare these pages with the code.
            let is_listed = |prefix, path| {
                metric.starts_with(prefix) && page(path).contains(&format!("\n| `{metric}` |"))
            };
            let is_known = is_listed("hovercraft_disk_", "docs/reference/metrics.md")
                || is_listed("hovercraft_certificate_", "docs/reference/metrics.md")
                || is_listed("hovercraft_observer_", "docs/reference/metrics.md");
            let is_known = is_known || has(metric) || has(&format!("{metric}_bucket"));
            assert!(is_known, "nodes have no {metric}");
        }
        let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
        let panels = dashboard["panels"].as_array().unwrap().iter();
        let targets = Vec::from_iter(panels.filter_map(|it| it["targets"].as_array()).flatten());
        for target in &targets {
            let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "6s");
            let response = self.api("query", Some(&query.replace("$cluster", "hovercraft.*")));
            let is_clean = response["status"] == "success" && response["warnings"].is_null();
            assert!(is_clean, "{query}: {response}");
        }
        println!("the dashboard's {} queries work", targets.len());
    }
}

/// It ends with SIGTERM, so that it closes its sessions.
struct Load(Process);

impl Drop for Load {
    fn drop(&mut self) {
        if !self.0.has_exited() {
            self.0.signal(Signal::TERM);
            self.0.exit_code();
        }
    }
}

#[test]
#[ignore = "deploy/tests/alerts.sh runs it"]
fn the_rules_are_valid_and_documented() {
    for line in ["check rules alerts.yml", "test rules alerts.test.yml"] {
        let directory = format!("{CHECKOUT}/deploy/monitoring");
        run(Command::new("promtool").args(line.split(' ')).current_dir(directory)).succeeds();
    }
    // An alert names a page, and may name its check of `hovercraft-ctl health` in a table there.
    for docs in values("docs: ") {
        let text = page(docs.split(',').next().unwrap());
        let check = format!("`{}`", docs.rsplit(' ').next().unwrap());
        let is_its_row = |line: &str| {
            let rest = line.split_once(&check).map_or("", |it| it.1);
            line.starts_with('|') && rest.matches('|').count() >= 3
        };
        assert!(!docs.contains(',') || text.lines().any(is_its_row), "{docs}: no such check");
    }
    let is_caused = |alert: &&str| include_str!("alerts.rs").contains(&format!("{alert:?}"));
    let others = Vec::from_iter(values("alert: Hovercraft").filter(|it| !is_caused(it))).join(" ");
    testing::skip(format_args!("alerts that are tested on made-up series only: {others}"));
}

#[test]
#[ignore = "deploy/tests/alerts.sh runs it"]
fn load_and_restarts_fire_nothing() {
    let Some(watched @ Watched { cluster, .. }) = &Watched::start() else { return };
    watched.stays_quiet("idle", 2 * FOR);
    let load = watched.load("--open 64");
    watched.stays_quiet("full load", 2 * FOR);
    watched.has_all_metrics();
    drop(load);
    let _load = watched.load("--rate 500");
    for node in 1..=3 {
        cluster.stop(node);
        cluster.start(node);
        cluster.wait_until_ready(node);
    }
    watched.stays_quiet("a rolling restart", FOR);
}

#[test]
#[ignore = "deploy/tests/alerts.sh runs it"]
fn members_that_fail() {
    let Some(watched @ Watched { cluster, .. }) = &Watched::start() else { return };
    let node = cluster.followers()[0];
    cluster.kill(node);
    watched.expect("a member is killed", &["MemberSilent", "NoSpareMember"]);
    cluster.start(node);
    watched.heals();

    cluster.pause(1);
    watched.expect("a member is paused", &["MemberSilent", "NoSpareMember"]);
    cluster.pause(2);
    watched.expect("a majority is paused", &["MemberSilent", "NoLeader"]);
    cluster.resume(1);
    cluster.resume(2);
    watched.heals();

    let (node, file) = (cluster.followers()[0], cluster.path("cluster.key"));
    let key = fs::read_to_string(&file).unwrap();
    fs::write(&file, key.replace('9', "a")).unwrap();
    unchecked_variant(cluster, node, "other.ron", &[]);
    cluster.kill(node);
    cluster.start_with(node, "--config other.ron");
    watched.expect("a member has another key", &["KeysDiffer", "MemberNotBack", "NoSpareMember"]);
    fs::write(&file, key).unwrap();
    cluster.restart(node);
    watched.heals();
}

#[test]
#[ignore = "deploy/tests/alerts.sh runs it"]
fn packets_that_are_dropped() {
    let Some(watched @ Watched { cluster, .. }) = &Watched::start() else { return };
    let node = cluster.followers()[0];
    let drop_at_follower = |packets: &str, alerts: &[&str]| {
        cluster.network().drop_packets(node, packets);
        watched.expect(packets, alerts);
        cluster.network().stop_dropping(node);
        watched.heals();
    };
    let load = watched.load("--rate 3000");
    watched.stays_quiet("before the faults", FOR);
    drop_at_follower("udp dport 8200", &["MemberLags", "MemberNotBack", "NoSpareMember"]);
    drop_at_follower("ip daddr 239.0.0.0/8", &["PacketsFiltered"]);
    drop_at_follower("udp dport 8200 numgen random mod 10 == 0", &["PacketsLost"]);
    drop(load);
    let _load = watched.load("--rate 100 --value 4000");
    let alerts = ["MemberStalled", "NoSpareMember", "PacketsFiltered"];
    drop_at_follower("udp dport 8200 ip length > 600", &alerts);
}

#[test]
#[ignore = "deploy/tests/alerts.sh runs it"]
fn limits_that_are_reached() {
    let Some(watched @ Watched { cluster, .. }) = &Watched::start() else { return };
    cluster.kill_all();
    watched.expect("all members are killed", &["MemberSilent", "NoLeader"]);
    // Another cluster, with a slow service, a small log and few sessions.
    let limits = "resources: (log_entries: 4096, in_system_max: 2000), limits: (sessions_max: 60)";
    cluster.edit("service: kv", &format!("service: synthetic, {limits}"));
    cluster.start_all();
    watched.heals();
    let load = watched.load("--rate 3000 --workload stss_2000_24_8");
    // Three busy services share fewer cores, so one can fall an election timeout behind until the backlog has drained.
    watched.expect_beside("overload", &["LogFull", "RequestsRefused"], "NoSpareMember");
    drop(load);
    watched.expect_beside("the load has ended", &[], "NoSpareMember");
    watched.heals();
    let load = watched.load("--rate 100 --sessions 90 --workload stss_1_24_8");
    watched.expect("too many clients", &["SessionsFull"]);
    drop(load);
    watched.heals();

    // In this mode, members get every long request from each other.
    cluster.kill_all();
    cluster.edit("mode: hovercraft", "mode: raft");
    cluster.edit("service: synthetic", "service: kv");
    cluster.start_all();
    watched.heals();
    let _load = watched.load("--open 64 --value 4000");
    watched.stays_quiet("long requests in mode raft", 3 * FOR);
}
