//! The commands of docs/guide/postgresql.md, on a server that Debian's tools have created.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::{Output, built, run, wait_until};
use tempfile::TempDir;

use crate::site::{free_ports, shell};

const PAGE: &str = include_str!("../../../../docs/guide/postgresql.md");

fn blocks(language: &str) -> Vec<&'static str> {
    let fenced = PAGE.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// The operator's machine. Its plain servers end when it is dropped.
struct Machine {
    directory: TempDir,
    programs: PathBuf,
    port: u16,
    nodes: TestCluster,
}

impl Machine {
    /// The nodes run PostgreSQL through a script, which stands for its package.
    fn new(programs: PathBuf) -> Self {
        let directory = TempDir::new().unwrap();
        fs::set_permissions(&directory, Permissions::from_mode(0o1777)).unwrap();
        let path = directory.path().display();
        let section =
            blocks("ron")[0].split_once("service: server,\ndurability: disk,\n").unwrap().1;
        let section = section.replace("/usr/lib/postgresql/15/bin", &path.to_string()).replace(
            r#"/srv/postgresql","#,
            &format!(r#"{path}/data", work_dir: "{{directory}}""#),
        );
        let builder =
            TestCluster::processes(built("hovercraft-node")).service("server").on_disk().steady();
        let nodes = builder.config(section.trim_end().trim_end_matches(',')).create();
        Self { directory, programs, port: free_ports(1)[0], nodes }
    }

    /// Sets the variables of the page's first block.
    fn command(&self, script: &str) -> Command {
        let path = self.directory.path();
        let tools = built("hovercraft-ctl").with_file_name("");
        let mut command = shell(&format!("PATH=$PATH:{}; {script}", tools.display()));
        command.current_dir(path).env("PG", &self.programs).env("PGPORT", self.port.to_string());
        command.envs(
            [("OLD", "old"), ("DATA", "data"), ("OUT", "out")]
                .map(|(name, it)| (name, path.join(it))),
        );
        command
            .env("PG_CLUSTER_CONF_ROOT", path)
            .env("CONF", path.join(self.version()).join(self.name()));
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "postgres"), ("PGPASSWORD", "secret")]);
        command.env("HOVERCRAFT_CONFIG", self.nodes.path("cluster.ron"));
        command
    }

    fn version(&self) -> &str {
        self.programs.iter().nth_back(1).unwrap().to_str().unwrap()
    }

    fn name(&self) -> String {
        format!("page{}", self.port)
    }

    #[track_caller]
    fn run(&self, script: &str) -> Output {
        run(&mut self.command(script))
    }

    #[track_caller]
    fn sql(&self, query: &str) -> String {
        self.run(&format!("psql -XqAtc \"{query}\"")).succeeds().stdout.trim().to_owned()
    }

    fn install(&self, release: &str) {
        let script = r#"printf '#!/bin/sh\nexec %s/postgres "$@" -c cluster_name=%s\n' "$PG""#;
        self.run(&format!("{script} {release} >postgres; chmod +x postgres")).succeeds();
    }

    fn create_old_server(&self) {
        let cluster = format!("{} {}", self.version(), self.name());
        self.run(&format!(
            r#"pg_createcluster {cluster} -d "$OLD" -p $PGPORT -l "$PWD/old.log" --locale C.UTF-8 \
                   -o shared_buffers=16MB -- --no-sync --wal-segsize=1
               pg_ctlcluster --skip-systemctl-redirect {cluster} start
               runuser -u postgres -- psql -h /var/run/postgresql -c "alter user postgres password 'secret'""#
        ))
        .succeeds();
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
        testing::needs!("pg_createcluster", "psql");
        if !cfg!(target_arch = "x86_64") || !rustix::process::geteuid().is_root() {
            return testing::skip("needs root on x86-64");
        }
        let [variables, copy, proxy, inspect, access, setting, upgrade, export, start] =
            blocks("sh")[..]
        else {
            panic!("the page has other commands than this test");
        };
        let versions =
            fs::read_dir("/usr/lib/postgresql").unwrap().map(|entry| entry.unwrap().path());
        let machine = Machine::new(versions.max().unwrap().join("bin"));
        machine.run(variables).succeeds();
        machine.create_old_server();
        machine.sql("create table t as select 1 n; create unlogged table u as select 10 n");
        machine.sql("create user guest password 'secret'");

        machine.run(copy).succeeds();
        machine.install("first");
        machine.nodes.start_all();
        machine.nodes.ctl_until("health", Output::is_success);
        let proxy = machine.nodes.spawn("proxy", &mut machine.command(&format!("exec {proxy}")));
        wait_until("PostgreSQL", || machine.run("pg_isready").is_success());
        machine.run(inspect).succeeds().prints("PostgreSQL");
        assert_eq!(machine.sql("insert into t values (2); select inet_client_addr()"), "127.0.0.1");

        let guest = || machine.run("psql -U guest -c 'select 1' postgres");
        guest().succeeds();
        machine.run(access).succeeds();
        wait_until("the new rule", || guest().stderr.contains("pg_hba.conf rejects"));

        machine.sql("alter system set shared_preload_libraries = 'misspelled'");
        machine.run(setting).exits(1).warns(r#"could not access file "misspelled""#);
        machine.sql("alter system reset shared_preload_libraries");
        machine.run(setting).succeeds();
        wait_until("PostgreSQL", || machine.run("pg_isready").is_success());
        assert_eq!(machine.sql("show max_connections"), "50");

        machine.install("second");
        assert_eq!(machine.sql("show cluster_name"), "first");
        machine.run(upgrade).succeeds().without_warning();
        wait_until("PostgreSQL", || machine.run("pg_isready").is_success());
        assert_eq!(machine.sql("insert into u values (20); show cluster_name"), "second");

        drop(proxy);
        machine.run(export).succeeds().without_warning();
        machine
            .run(r#""$PG/pg_controldata" "$OUT" | grep 'cluster state: *shut down$'"#)
            .succeeds();
        machine.run(start).succeeds();
        assert_eq!(machine.sql("select sum(n) from (table t union all table u) it"), "33");
        guest().exits(2).warns("pg_hba.conf rejects");
    }
}
