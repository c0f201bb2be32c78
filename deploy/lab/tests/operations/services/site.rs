//! A durable cluster and an observer, whose programs can be of different releases. A release is a directory of programs.
//!
//! All data is in `stored`. outdated.ron lists a revoked key, so a node that starts with it knows the key `app` only from
//! its data.

use std::net::SocketAddr;
use std::process::Command;

use hovercraft_testkit::processes::OBSERVER;
use serde_json::{Value, json};

use super::*;

pub(super) struct Site {
    proxy: Option<Process>,
    observer: Option<Process>,
    pub(super) cluster: TestCluster,
    pub(super) service: String,
    /// The release of the tools and the proxy.
    clients: PathBuf,
}

/// Kills a process, which must still be running.
#[track_caller]
pub(super) fn crash(mut process: Process) {
    assert!(!process.has_exited());
}

impl Site {
    pub(super) fn new(service: &str, count: u8) -> Self {
        let fields = match service {
            "book" => r#"settings: "lot = 10""#,
            "server" => {
                r#"server: (command: ["sh", "-c", "echo kept >saved; echo >>starts; exec memcached -u root -t 1"], ports: [11211], needs_image: false, work_dir: "{directory}")"#
            }
            _ => "",
        };
        let builder = nodes().nodes(count).service(service).config(fields);
        let builder =
            builder.config(r#"durability: disk, data_dir: "stored/{id}", snapshot_after: "1MiB""#);
        let builder = builder.config("fan_out: unicast, resources: (log_entries: 32768)");
        let cluster =
            if count == 1 { builder.config("timing: ()") } else { builder.steady() }.create();
        cluster.edit(
            "groups:",
            r#"clients: (keys: [(name: "app", may: write, file: "app.key")]), groups:"#,
        );
        cluster.variant("outdated.ron", &[("\"app", "\"revoked")]);
        let site = Self {
            proxy: None,
            observer: None,
            cluster,
            service: service.to_owned(),
            clients: programs(),
        };
        // The keys are fixed, because the samples contain them.
        site.shell("mkdir stored; umask 077; for key in cluster app revoked; do echo $key | sha256sum | cut -c-64 >$key.key; done");
        site
    }

    #[track_caller]
    pub(super) fn shell(&self, script: &str) {
        run(self.cluster.command("sh", "-ec").arg(script)).succeeds();
    }

    /// Records a value that the cluster has chosen.
    pub(super) fn keep(&self, name: &str, value: impl ToString) {
        fs::write(self.cluster.path("stored").join(name), value.to_string() + "\n").unwrap();
    }

    pub(super) fn kept(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.path("stored").join(name))
            .unwrap_or_default()
            .trim()
            .to_owned()
    }

    /// A program of the clients' release.
    pub(super) fn tool(&self, name: &str, line: &str) -> Command {
        self.cluster.command(self.clients.join(name), line)
    }

    pub(super) fn ctl(&self, line: &str) -> Output {
        run(&mut self.tool("hovercraft-ctl", &format!("--timeout 20s {line}")))
    }

    pub(super) fn proxy_address(&self) -> SocketAddr {
        (self.cluster.data(1).ip(), 17_000).into()
    }

    fn ids(&self) -> Vec<u8> {
        self.cluster.group().members.iter().map(|it| it.id.number()).collect()
    }

    fn install(&self, id: u8, release: &Path) {
        let name = if self.service == "book" { "order-book" } else { "hovercraft-node" };
        self.cluster.set_program(id, release.join(name));
    }

    fn wait_for_health(&self) {
        wait_until("a healthy cluster", || self.ctl("health").is_success());
    }

    pub(super) fn start_cluster(&mut self, release: &Path, arguments: &str) {
        self.ids().into_iter().for_each(|id| self.install(id, release));
        self.cluster.start_all_with(arguments);
        self.clients = release.to_owned();
        self.wait_for_health();
    }

    /// Restarts a node with that release.
    pub(super) fn replace(&self, id: u8, release: &Path) {
        self.replace_after(id, release, ":");
    }

    /// Without its data, the node needs another node's snapshot.
    pub(super) fn replace_empty(&self, id: u8, release: &Path) {
        self.replace_after(id, release, &format!("rm -r stored/{id}"));
    }

    fn replace_after(&self, id: u8, release: &Path, script: &str) {
        self.cluster.stop(id);
        self.shell(script);
        self.install(id, release);
        self.cluster.start_with(id, "--config outdated.ron");
        self.wait_for_health();
    }

    pub(super) fn start_observer(&mut self, release: &Path) {
        self.install(OBSERVER, release);
        self.observer = Some(
            self.cluster.spawn_node(OBSERVER, "--config outdated.ron --data-dir stored/observer"),
        );
    }

    pub(super) fn stop_observer(&mut self) {
        let mut observer = self.observer.take().unwrap();
        observer.signal(Signal::TERM);
        assert_eq!(observer.exit_code(), Some(0));
    }

    fn await_kept_index(&self) {
        let index: f64 = self.kept("index").parse().unwrap();
        self.cluster.wait_for_metric(OBSERVER, "observer_applied_index", |it| it >= index);
    }

    /// Waits until the observer has all committed entries.
    pub(super) fn await_observer(&self) {
        self.keep("index", &self.compare()["index"]);
        self.await_kept_index();
    }

    /// Asserts that all members have the same state, and returns the comparison.
    pub(super) fn compare(&self) -> Value {
        equal_states(|line| self.ctl(line))
    }

    pub(super) fn use_clients(&mut self, release: &Path) {
        self.clients = release.to_owned();
        self.proxy.take().into_iter().for_each(crash);
        let name = match &*self.service {
            "redis" => "hovercraft-redis",
            "server" => "hovercraft-proxy",
            _ => return,
        };
        let mut proxy = self.tool(name, &format!("--listen {}", self.proxy_address()));
        // An election with the test's timers can outlast the default timeout.
        proxy.args(["--timeout", "10s"].iter().filter(|_| self.service == "redis"));
        self.proxy = Some(self.cluster.spawn("proxy", &mut proxy));
        wait_until("the proxy", || self.does_proxy_answer());
    }

    pub(super) fn crash_all(&mut self) {
        [self.proxy.take(), self.observer.take()].into_iter().flatten().for_each(crash);
        for id in self.cluster.running() {
            self.cluster.signal(id, Signal::KILL);
            assert_eq!(self.cluster.exit_code(id), None, "node {id} has exited");
        }
    }

    /// Writes and reads with the clients of that release, and compares the members.
    pub(super) fn serve(&mut self, leader: u8, clients: &Path) {
        self.ctl(&format!("transfer --to {leader}")).succeeds();
        self.use_clients(clients);
        self.write();
        self.check();
        self.await_observer();
    }

    fn client_keys(&self) -> String {
        let list = self.ctl("clients list --json").succeeds().json();
        let keys =
            list.as_array().unwrap().iter().map(|it| json!([it["who"], it["key"], it["may"]]));
        Value::from_iter(keys).to_string()
    }

    /// Sends large requests until each member has a snapshot beyond the kept index. Only `synthetic` accepts them, but
    /// they fill the log of any service.
    fn fill_log(&self) {
        let index = self.kept("index").parse().ok();
        let has_snapshot = |id| {
            let files = fs::read_dir(self.cluster.path(format!("stored/{id}"))).unwrap();
            let names = files.map(|it| it.unwrap().file_name().into_string().unwrap());
            let newest = names.filter(|name| name.ends_with(".snapshot")).max();
            newest.is_some_and(|it| {
                self.ctl(&format!("snapshot show --json stored/{id}/{it}")).json()["index"].as_u64()
                    >= index
            })
        };
        wait_until("snapshots", || {
            run(&mut self.tool(
                "lancet",
                "--quiet --workload stss_0_16000_0 --open 1 --sessions 1 --duration 200ms",
            ));
            self.ids().into_iter().all(has_snapshot)
        });
    }

    /// Fills `stored` with data directories and a backup. Batch 1 is in the snapshots, and batch 2 in the logs.
    pub(super) fn store(&mut self, release: &Path) {
        self.start_cluster(release, "--config outdated.ron");
        self.ctl("clients apply").succeeds();
        self.keep("clients", self.client_keys());
        self.use_clients(release);
        self.keep("batches", 0);
        self.write();
        self.start_observer(release);
        self.await_observer();
        // A server's node writes a snapshot at each start. The next one needs a log as large as the server's image.
        if self.service != "server" {
            self.fill_log();
        }
        self.write();
        self.check();
        self.ctl("snapshot save stored/backup").succeeds();
        self.await_observer();
        self.crash_all();
    }

    /// The server's start has written `saved`. The runtime that exports it is the one in the backup.
    fn export_stored(&self) {
        for options in ["", "--signal INT"] {
            self.ctl(&format!("server export exported --from stored/backup {options}")).succeeds();
            self.shell(r#"test "$(cat exported/saved)" = kept; rm -r exported"#);
        }
    }

    /// Checks everything that [`Self::store`] wrote.
    pub(super) fn open_stored(&mut self, release: &Path) {
        // No member runs, so the observer's state can only come from its directory.
        self.clients = release.to_owned();
        self.start_observer(release);
        self.await_kept_index();
        self.shell("rm -f observer.backup");
        self.ctl(&format!(
            "snapshot save observer.backup --allow-stale --observer {}",
            self.cluster.admin(OBSERVER)
        ))
        .succeeds();
        if self.service == "server" {
            self.export_stored();
        }

        self.start_cluster(release, "--config outdated.ron");
        assert_eq!(self.client_keys(), self.kept("clients"));
        let status = |key, line| run(self.tool("hovercraft-ctl", line).env("HOVERCRAFT_KEY", key));
        status("app", "--timeout 20s status").succeeds();
        assert!(!status("revoked", "--timeout 20s --config outdated.ron status").is_success());
        self.use_clients(release);
        self.check();
        self.await_observer();
        self.crash_all();

        for backup in ["stored/backup", "observer.backup"] {
            self.ids().into_iter().for_each(|id| self.shell(&format!("rm -r stored/{id}")));
            self.start_cluster(
                release,
                &format!("--restore {backup} --restore-clients app --restore-users"),
            );
            self.use_clients(release);
            self.check_restored();
            self.crash_all();
        }
    }
}
