//! The commands of docs/guide/postgresql.md, on a server that Debian's tools have created and the cluster of `init`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::{Output, Process, built, run, wait_until};
use tempfile::TempDir;

use crate::site::{free_ports, shell};

const PAGE: &str = include_str!("../../../../docs/guide/postgresql.md");

/// What each node's host has instead of this machine's files.
const HOSTS: [&str; 3] = [
    "mount -t tmpfs none /usr/lib/postgresql; mount -t tmpfs none /usr/share/postgresql",
    "mount -t tmpfs none /usr/share/postgresql/*[0-9]/extension; mount -t tmpfs none /usr/lib/locale",
    "mount --bind /usr/share/zoneinfo/Asia/Tokyo /usr/share/zoneinfo/Europe/Paris",
];

/// Queries that read those files.
const READS: &str = "select count(*) > 10 from pg_available_extensions; \
                     select timestamptz '2020-01-01 00:00Z' at time zone 'Europe/Paris'";

/// The block of the page that has this text.
fn block(text: &str) -> &'static str {
    let blocks = PAGE.split("```").skip(1).step_by(2).map(|it| it.split_once('\n').unwrap().1);
    let [block] = blocks.filter(|it| it.contains(text)).collect::<Vec<_>>()[..] else {
        panic!("the page must have one block with {text:?}");
    };
    block
}

/// The database's machine. Its plain servers end when it is dropped.
struct Machine {
    directory: TempDir,
    /// PostgreSQL's major version.
    version: String,
    port: u16,
    nodes: TestCluster,
}

impl Machine {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        fs::set_permissions(&directory, Permissions::from_mode(0o1777)).unwrap();
        let versions = fs::read_dir("/usr/lib/postgresql").unwrap();
        let version = versions.map(|it| it.unwrap().file_name()).max().unwrap();
        let nodes = TestCluster::processes(built("hovercraft-node")).create();
        let (version, port) = (version.into_string().unwrap(), free_ports(1)[0]);
        Self { directory, version, port, nodes }
    }

    /// Replaces the test kit's files by those of the page's `init`.
    fn start_nodes(&self) {
        let nodes = &self.nodes;
        let hosts = [1, 2, 3].map(|node| nodes.data(node).to_string()).join(" ");
        for name in ["cluster.ron", "cluster.key"] {
            fs::remove_file(nodes.path(name)).unwrap();
        }
        let init = block("hovercraft-ctl init").replace("db1 db2 db3", &hosts);
        self.run(&format!("cd {:?}; {init}", nodes.path(""))).succeeds();
        // The nodes share a busy machine.
        let timing = r#"timing: (heartbeat: "50ms", election_min: "2s", election_max: "3s")"#;
        nodes.edit("durability:", &format!("{timing}, allow_tmpfs: true, durability:"));
        nodes.edit("ports:", &format!("work_dir: {:?}, ports:", nodes.path("")));
        for (node, mounts) in (1..).zip(HOSTS) {
            let (script, program) = (nodes.path(format!("host{node}")), built("hovercraft-node"));
            let text = format!(
                "#!/bin/sh\nexec unshare -m sh -ec '{mounts}; exec \"$0\" \"$@\"' {program:?} \"$@\""
            );
            let mut install = shell(r#"printf %s "$1" >"$0"; chmod +x "$0""#);
            run(install.arg(&script).arg(text)).succeeds();
            nodes.set_program(node, script);
        }
        nodes.start_all();
        self.await_health();
    }

    fn await_health(&self) {
        self.nodes.ctl_until("health", Output::is_success);
    }

    /// Sets the page's variables, with paths and a port of its own.
    fn command(&self, script: &str) -> Command {
        let variables = block("CONTENT=(").replace("15", &self.version);
        let own = format!(
            "OLD=$PWD/old DATA=$PWD/data ARCHIVE=$PWD/archive OUT=$PWD/out CONF=$PWD/{}/{} PGPORT={} PATH=$PATH:{}",
            self.version,
            self.name(),
            self.port,
            built("hovercraft-ctl").with_file_name("").display()
        );
        // The test has no terminal at which to confirm a restart.
        let script = script.replace("server restart", "server restart --yes");
        let mut command = shell(&format!("{variables}{own}\n{script}"));
        command.current_dir(&self.directory).env("PG_CLUSTER_CONF_ROOT", self.directory.path());
        command
            .env("PGPASSWORD", "secret")
            .env("HOVERCRAFT_CONFIG", self.nodes.path("cluster.ron"));
        command
    }

    fn name(&self) -> String {
        format!("page{}", self.port)
    }

    #[track_caller]
    fn run(&self, script: &str) -> Output {
        run(&mut self.command(script))
    }

    /// Runs a block whose last command does not end.
    fn spawn(&self, name: &str, block: &str) -> Process {
        let (first, last) = block.trim_end().rsplit_once('\n').unwrap_or(("", block));
        self.nodes.spawn(name, &mut self.command(&format!("{first}\nexec {last}")))
    }

    #[track_caller]
    fn sql(&self, query: &str) -> String {
        wait_until("PostgreSQL", || self.run("pg_isready").is_success());
        self.run(&format!("psql -XqAtc \"{query}\"")).succeeds().stdout.trim().to_owned()
    }

    fn guest(&self) -> Output {
        self.run("psql -U guest -c 'select 1' postgres")
    }

    fn create_old_server(&self) {
        let cluster = format!("{} {}", self.version, self.name());
        self.run(&format!(
            r#"pg_createcluster {cluster} -d "$OLD" -p $PGPORT -l "$PWD/old.log" --locale C.UTF-8 \
                   -o shared_buffers=16MB -- --no-sync --wal-segsize=1
               pg_ctlcluster --skip-systemctl-redirect {cluster} start
               runuser -u postgres -- psql -h /var/run/postgresql -c "alter user postgres password 'secret'""#
        ))
        .succeeds();
        self.sql("create table t as select 1 n; create unlogged table u as select 10 n");
        self.sql("create user guest password 'secret'");
    }

    fn configure(&self) {
        self.guest().succeeds();
        self.run(block("server put")).succeeds();
        wait_until("the new rule", || self.guest().stderr.contains("pg_hba.conf rejects"));
        let log = self.nodes.log(1);
        assert!(!log.contains("contains errors"), "{log}");

        self.sql("alter system set shared_preload_libraries = 'misspelled'");
        self.run(block("max_connections")).exits(1).warns(r#"could not access file "misspelled""#);
        self.sql("alter system reset shared_preload_libraries");
        self.sql("alter system set archive_mode = on");
        self.sql("alter system set archive_command = 'echo >/usr/%f'");
        self.run(block("max_connections")).succeeds();
        assert_eq!(self.sql("show max_connections"), "50");
    }

    fn archive(&self) {
        let _receiver = self.spawn("receiver", block("pg_receivewal"));
        wait_until("the receiver", || {
            self.sql("select state from pg_stat_replication") == "streaming"
        });
        self.run(block("pg_basebackup")).succeeds();
        self.run(r#""$PG/pg_verifybackup" "$ARCHIVE/base""#).succeeds();
        self.sql("create table archived as select 'a row for the archive'");
        let segment = self.sql("select pg_walfile_name(pg_switch_wal())");
        let search = format!("grep -q 'a row for the archive' $ARCHIVE/wal/{segment}");
        wait_until("the segment", || self.run(&search).is_success());

        // An `archive_command` must not appear to work.
        let counts = "select archived_count, failed_count > 0 from pg_stat_archiver";
        wait_until("a failure of the archiver", || self.sql(counts) == "0|t");
        self.nodes.wait_for_log(1, "Read-only file system");
    }

    /// Kills the leader, replaces a node by an empty one at another address, and then kills all nodes.
    fn lose_nodes(&self) {
        let (nodes, leader) = (&self.nodes, self.nodes.leader());
        nodes.kill(leader);
        self.sql("insert into t values (100)");
        nodes.start(leader);
        self.await_health();

        nodes.kill(1);
        fs::remove_dir_all(nodes.path("data/1")).unwrap();
        nodes.edit(".1:8200", ".4:8200");
        nodes.edit(".1:9200", ".4:9200");
        nodes.start(1);
        let place = format!("--id 1 --data {} --admin {}", nodes.data(1), nodes.admin(1));
        nodes.ctl_until(&format!("members replace {place} --timeout 80s"), Output::is_success);
        self.await_health();
        nodes.kill(2);
        self.sql("insert into t values (200)");
        assert_eq!(self.sql(READS), "t\n2020-01-01 01:00:00");

        nodes.kill_all();
        nodes.start_all();
        self.await_health();
    }

    /// The packages have changed only for the commands of the page.
    fn upgrade(&self) {
        let comment = "select comment from pg_available_extensions where name = 'plpgsql'";
        let file = format!("/usr/share/postgresql/{}/extension/plpgsql.control", self.version);
        let script = format!(
            "sed \"s/^comment.*/comment = 'upgraded'/\" {file} >control; mount --bind control {file}\n{}",
            block("upgraded.image")
        );
        assert_ne!(self.sql(comment), "upgraded");
        let mut upgrade = self.command(r#"unshare -m bash -ec "$(declare -p CONTENT); $0""#);
        run(upgrade.arg(script)).succeeds();
        assert_eq!(self.sql(comment), "upgraded");
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let script = r#"for it in "$OLD" "$OUT"; do runuser -u postgres -- "$PG/pg_ctl" stop -D "$it" || :; done"#;
        let _ = self.command(script).output();
    }
}

/// This runs with `deploy/test.sh --long`.
mod more_servers {
    use super::*;

    #[test]
    fn postgresql_is_taken_in_configured_upgraded_and_taken_out() {
        testing::needs!("pg_createcluster", "psql", "unshare");
        if !cfg!(target_arch = "x86_64") || !run(&mut shell("unshare -m true")).is_success() {
            return testing::skip("needs root with mount namespaces on x86-64");
        }
        assert_eq!(PAGE.matches("```sh").count(), 12, "the page has other commands than this test");
        let machine = Machine::new();
        machine.create_old_server();
        machine.start_nodes();
        machine.run(block("server start")).succeeds();
        let proxy = machine.spawn("proxy", block("hovercraft-proxy"));
        assert_eq!(machine.sql("insert into t values (2); select inet_client_addr()"), "127.0.0.1");
        machine.run(block("select version()")).succeeds().prints("PostgreSQL");
        assert_eq!(machine.sql(READS), "t\n2020-01-01 01:00:00");

        machine.configure();
        machine.archive();
        machine.lose_nodes();
        drop(proxy);
        let proxy = machine.spawn("proxy", block("hovercraft-proxy"));
        machine.upgrade();
        machine.sql("insert into u values (20)");
        machine.nodes.ctl_until("compare", Output::is_success);

        drop(proxy);
        machine.run(block("server export")).succeeds().without_warning();
        let state = r#""$PG/pg_controldata" "$OUT" | grep 'cluster state: *shut down$'"#;
        machine.run(state).succeeds();
        machine.run(block("pg_ctl\" start")).succeeds();
        assert_eq!(machine.sql("select sum(n) from (table t union all table u) it"), "333");
        machine.guest().exits(2).warns("pg_hba.conf rejects");
    }
}
