//! PostgreSQL with a cross join that blocks all nodes (design HC29). These tests run with `deploy/test.sh --long`.

use std::io::{Read as _, Write as _};
use std::process::{Child, Stdio};
use std::time::Instant;

use hovercraft_testkit::os::{Process, run, wait_for, wait_until};
use hovercraft_testkit::{Builder, TestCluster};

use crate::cluster::{assert_equal, builder, ctl, start_nodes, start_proxies};
use crate::servers::POSTGRESQL;
use crate::site::{self, Site, shell};

const ENDLESS: &str = "select count(*) from t a, t b, t c;";
const SLOW_SECONDS: &str = "service_server_slow_entry_seconds";

struct Database {
    _proxies: Vec<Process>,
    cluster: TestCluster,
    psql: String,
}

impl Database {
    /// It has 10,000 committed rows in `t`.
    fn start(site: &Site, builder: Builder) -> Self {
        let cluster = builder.config(r#"limits: (session_expiry: "10s")"#).create();
        start_nodes(&cluster, "");
        let (_proxies, ports) = start_proxies(site, &cluster);
        let psql =
            format!("psql -XqAt -v ON_ERROR_STOP=1 -h 127.0.0.1 -p {} -U test postgres", ports[0]);
        let database = Self { _proxies, cluster, psql };
        database.ask("select 1");
        run(&mut database
            .command("create table t as select generate_series(1, 10000) n; analyze t"))
        .succeeds();
        database
    }

    fn command(&self, sql: &str) -> std::process::Command {
        shell(&format!("{} -c '{sql}'", self.psql))
    }

    /// It retries while PostgreSQL starts.
    fn ask(&self, sql: &str) -> String {
        wait_for(sql, || Some(run(&mut self.command(sql))).filter(|it| it.is_success())).stdout
    }

    /// A client that has connected.
    fn client(&self) -> Child {
        let mut command = shell(&self.psql);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        writeln!(
            child.stdin.as_ref().unwrap(),
            "set jit = off; set max_parallel_workers_per_gather = 0; select 1;"
        )
        .unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0; 2]).unwrap();
        child
    }

    /// Starts a query in a transaction that has deleted half of the rows, and waits until it blocks the leader.
    fn block(&self, query: &str) -> Child {
        let (leader, client) = (self.cluster.leader(), self.client());
        writeln!(client.stdin.as_ref().unwrap(), "begin; delete from t where n > 5000; {query}")
            .unwrap();
        self.cluster.wait_for_metric(leader, SLOW_SECONDS, |seconds| seconds >= 1.0);
        client
    }

    /// Joins this many times ten million rows in one entry, and returns the seconds that it took.
    fn compute(&self, rounds: f64) -> f64 {
        let (client, began) = (self.client(), Instant::now());
        let join = format!("t, generate_series(1, 1000) a, generate_series(1, {rounds}) b");
        writeln!(client.stdin.as_ref().unwrap(), "select count(*) > 0 from {join};").unwrap();
        assert_eq!(client.wait_with_output().unwrap().stdout, b"t\n");
        began.elapsed().as_secs_f64()
    }

    #[track_caller]
    fn assert_whole(&self) {
        assert_eq!(self.ask("select count(*), sum(n) from t"), "10000|50005000\n");
        assert_equal(&self.cluster);
        assert!((1..=3).all(|id| !self.cluster.log(id).contains("STATES DIFFER")));
    }
}

/// The leader is killed during the query, and misses the abort.
fn aborts(site: &Site, is_on_disk: bool, has_limit: bool) {
    let database =
        Database::start(site, if is_on_disk { builder(site).on_disk() } else { builder(site) });
    let cluster = &database.cluster;
    if has_limit {
        cluster.edit("check: later", r#"check: later, abort_after: "3s""#);
        ctl(cluster, "settings apply");
    }
    let (leader, client) = (cluster.leader(), database.block(ENDLESS));
    cluster.kill(leader);
    if !has_limit {
        cluster.ctl("server abort --yes").succeeds();
    }
    assert!(!client.wait_with_output().unwrap().status.success());
    cluster.start(leader);
    cluster.wait_until_ready(leader);
    database.assert_whole();
    assert!(cluster.ctl("server abort --yes").stderr.contains("nothing was aborted"));
    if is_on_disk {
        cluster.kill_all();
        cluster.start_all();
        database.assert_whole();
    }
}

#[test]
fn the_limit_aborts_a_query_in_memory() {
    site::with(&POSTGRESQL, |site| aborts(site, false, true));
}

#[test]
fn the_limit_aborts_a_query_on_disk() {
    site::with(&POSTGRESQL, |site| aborts(site, true, true));
}

#[test]
fn the_command_aborts_a_query_in_memory() {
    site::with(&POSTGRESQL, |site| aborts(site, false, false));
}

#[test]
fn the_command_aborts_a_query_on_disk() {
    site::with(&POSTGRESQL, |site| aborts(site, true, false));
}

#[test]
fn connections_outlive_a_query_that_outlasts_their_session_and_no_restart_repeats_it() {
    site::with(&POSTGRESQL, |site| {
        let database = Database::start(site, builder(site).on_disk().steady());
        let (cluster, idle) = (&database.cluster, database.client());
        let covered = || cluster.metric(1, "disk_snapshot_index").unwrap_or(0.0);
        wait_until("the snapshot of the start", || covered() > 0.0);
        let mut rounds = 2.0;
        while let seconds @ ..12.0 = database.compute(rounds) {
            rounds = (rounds * 15.0 / seconds).ceil();
        }
        writeln!(idle.stdin.as_ref().unwrap(), "select 2;").unwrap();
        assert_eq!(idle.wait_with_output().unwrap().stdout, b"2\n");

        // If the last snapshot was slow, the next one needs more work than this query.
        let applied = wait_for("the index", || cluster.metric(1, "applied_index"));
        while covered() < applied {
            database.compute(rounds);
        }
        let written = cluster.metric(1, "disk_log_written_bytes_total").unwrap();
        assert!(written < 32e6, "the log's size has caused the snapshot");
        cluster.kill_all();
        cluster.start_all();
        database.assert_whole();
        assert!(covered() >= applied);
    });
}
