//! A durable cluster and an observer, whose programs can be of different releases. A release is a directory of programs.
//!
//! All data is in `stored`. outdated.ron lists a revoked key, so a node that starts with it knows the key `app` only from
//! its data. The files new-*.ron add the settings that nodes need from 0.5.0 on.
//!
//! The service `server` runs server.c on an image, and `memcached` is a server on the hosts' files.

use std::net::SocketAddr;

use hovercraft_testkit::processes::{OBSERVER, Program};
use serde_json::{Value, json};

use super::*;

/// A stall of the machine is shorter than these timeouts.
const STEADY: &str =
    r#"timing: (heartbeat: "20ms", election_min: "1500ms", election_max: "2000ms")"#;

/// Runs `$PROGRAM` with an empty /proc/cpuinfo. A server's data opens only on a CPU like the one that wrote it, so its
/// sample would otherwise depend on the machine. server.c uses no optional instruction, and runs on any x86-64 CPU.
const HIDE_CPU: &str = r#"#!/bin/sh
exec unshare --mount sh -c 'mount --bind /dev/null /proc/cpuinfo && exec "$PROGRAM" "$@"' sh "$@"
"#;

pub(super) struct Site {
    proxy: Option<Process>,
    observer: Option<Process>,
    pub(super) cluster: TestCluster,
    pub(super) service: String,
    /// Whether 0.1.0 has written the data. It has no observers, no leases or watches, and no Redis users.
    pub(super) is_basic: bool,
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
        let (name, fields) = match service {
            "book" | "orders" => (service, r#"settings: "lot = 10","#),
            "server" => (
                "server",
                r#"server: (command: ["/server"], ports: [7000], needs_image: true, work_dir: "{directory}"),"#,
            ),
            "memcached" => (
                "server",
                r#"server: (command: ["sh", "-c", "echo kept >saved; echo >>starts; exec memcached -u root -t 1"], ports: [11211], work_dir: "{directory}"),"#,
            ),
            _ => (service, ""),
        };
        let cluster = nodes().nodes(count).create();
        let fields = fields.replace("{directory}", &cluster.path("").to_string_lossy());
        let members = cluster.entries(&Vec::from_iter(1..=count));
        let timing = if count == 1 { "" } else { STEADY };
        replace_config(
            &cluster,
            &format!(
                r#"(key_file: "cluster.key", clients: (keys: [(name: "app", may: write, file: "app.key")]),
                    groups: [(members: [{members}], service: {name}, {fields} durability: disk, data_dir: "stored/{{id}}",
                    snapshot_after: "1MiB", fan_out: unicast, resources: (log_entries: 32768), idle: sleep, {timing})])"#
            ),
        );
        let outdated = ("\"app", "\"revoked");
        let mut additions =
            vec![("groups:", "encryption: off, groups:"), ("idle:", "allow_tmpfs: true, idle:")];
        if service == "memcached" {
            additions.push(("ports:", "needs_image: false, ports:"));
        }
        cluster.variant("outdated.ron", &[outdated]);
        cluster.variant("new-cluster.ron", &additions);
        cluster.variant("new-outdated.ron", &[&additions[..], &[outdated]].concat());
        fs::write(cluster.path("hide-cpu"), HIDE_CPU).unwrap();
        let site = Self {
            proxy: None,
            observer: None,
            cluster,
            service: service.to_owned(),
            is_basic: false,
            clients: programs(),
        };
        site.shell("chmod +x hide-cpu");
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
        if self.service != "server" {
            return self.cluster.command(self.clients.join(name), line);
        }
        let mut command = self.cluster.command(self.cluster.path("hide-cpu"), line);
        command.env("PROGRAM", self.clients.join(name));
        command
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

    /// Chooses a node's release. Returns the option that names the form of `file` for that release.
    fn install(&self, id: u8, release: &Path, file: &str) -> String {
        let node = release.join("hovercraft-node");
        let program = match &*self.service {
            "book" | "orders" => release.join("order-book").into(),
            "server" => {
                Program::from(self.cluster.path("hide-cpu")).env("PROGRAM", node.to_str().unwrap())
            }
            _ => node.into(),
        };
        self.cluster.set_program(id, program);
        format!("--config {}{file}", if has_bootstrap(release) { "new-" } else { "" })
    }

    fn wait_for_health(&self) {
        wait_until("a healthy cluster", || self.ctl("health").is_success());
    }

    fn start_members(&mut self, release: &Path, file: &str, arguments: &str) {
        for id in self.ids() {
            let config = self.install(id, release, file);
            self.cluster.start_with(id, &format!("{config} {arguments}"));
        }
        self.clients = release.to_owned();
    }

    /// Starts the members on their stored data.
    pub(super) fn start_cluster(&mut self, release: &Path) {
        self.start_members(release, "outdated.ron", "");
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
        self.cluster.start_with(id, &self.install(id, release, "outdated.ron"));
        self.wait_for_health();
    }

    pub(super) fn start_observer(&mut self, release: &Path) {
        let config = self.install(OBSERVER, release, "outdated.ron");
        let arguments = format!("{config} --data-dir stored/observer");
        self.observer = Some(self.cluster.spawn_node(OBSERVER, &arguments));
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

    /// Waits until the observer, if one runs, has all committed entries.
    pub(super) fn await_observer(&self) {
        self.keep("index", &self.compare()["index"]);
        if self.observer.is_some() {
            self.await_kept_index();
        }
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
            "server" | "memcached" => "hovercraft-proxy",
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

    /// Starts server.c. That needs an operator's key, which `clients apply` revokes afterwards.
    fn start_server(&self) {
        fs::write(self.cluster.path("server.c"), include_str!("server.c")).unwrap();
        self.shell(
            "mkdir root; cc -O1 -static -nostdlib -fno-stack-protector -s -o root/server server.c",
        );
        self.cluster.variant("operator.ron", &[("may: write", "may: operate")]);
        self.ctl("--config operator.ron clients apply").succeeds();
        self.ctl("server image --output server.image --from root").succeeds();
        self.ctl("--config operator.ron server start --image server.image").succeeds();
    }

    /// Fills `stored` with data directories and a backup. Batch 1 is in the snapshots, and batch 2 in the logs.
    pub(super) fn store(&mut self, release: &Path) {
        self.is_basic = version(release) == "0.1.0";
        self.start_members(release, "outdated.ron", "");
        if has_bootstrap(release) {
            self.ctl("bootstrap").succeeds();
        }
        self.wait_for_health();
        if self.service == "server" {
            self.start_server();
        }
        self.ctl("clients apply").succeeds();
        self.keep("clients", self.client_keys());
        self.use_clients(release);
        self.keep("batches", 0);
        self.write();
        if !self.is_basic {
            self.start_observer(release);
        }
        self.await_observer();
        // A server's node writes a snapshot at each start. The next one needs a log as large as memcached's memory.
        if self.service != "memcached" {
            self.fill_log();
        }
        self.write();
        self.check();
        self.ctl("snapshot save stored/backup").succeeds();
        self.await_observer();
        self.crash_all();
    }

    /// Leaves three different logs. One follower lacks write 1 of the load, and only the leader has its last entry.
    pub(super) fn diverge_logs(&mut self, release: &Path) {
        self.start_cluster(release);
        self.use_clients(release);
        self.cluster.kill(self.cluster.followers()[0]);
        self.load(1);
        if self.service == "synthetic" {
            let comparison = self.ctl("compare --json").json();
            self.keep("state", comparison["states"][0]["state_hash"].as_str().unwrap());
        }
        wait_until("an entry that only the leader has", || self.try_to_isolate_entry());
        self.crash_all();
    }

    /// Pauses the last follower while a client opens a session. Kills it if the leader has appended that entry. On a busy
    /// machine the leader can step down first.
    fn try_to_isolate_entry(&self) -> bool {
        let leader = self.cluster.leader();
        let follower = self.cluster.followers()[0];
        let status = |id| self.cluster.wait_for_report(id, |_| true);
        let shared = status(follower).last;
        self.cluster.pause(follower);
        let load = "--workload stss_0_8_8 --open 1 --sessions 1 --duration 10s";
        let client = self.cluster.spawn("client", &mut self.tool("lancet", load));
        sleep(Duration::from_secs(2));
        drop(client);
        let status = status(leader);
        let is_isolated = status.last > shared.max(status.commit);
        if is_isolated {
            self.cluster.kill(follower);
        } else {
            self.cluster.resume(follower);
        }
        is_isolated
    }

    /// Exports a server's files. The runtime that does so is the one in the backup.
    fn export_stored(&self) {
        let check = match &*self.service {
            "server" => "cat stored/line? | cmp - exported/lines",
            "memcached" => r#"test "$(cat exported/saved)" = kept"#,
            _ => return,
        };
        for options in ["", "--signal INT"] {
            self.ctl(&format!("server export exported --from stored/backup {options}")).succeeds();
            self.shell(&format!("{check}; rm -r exported"));
        }
    }

    /// Saves the observer's state as observer.backup.
    fn save_observer(&mut self, release: &Path) {
        // No member runs, so the observer's state can only come from its directory.
        self.start_observer(release);
        self.await_kept_index();
        self.shell("rm -f observer.backup");
        self.ctl(&format!(
            "snapshot save observer.backup --allow-stale --observer {}",
            self.cluster.admin(OBSERVER)
        ))
        .succeeds();
    }

    /// Checks everything that [`Self::store`] wrote.
    pub(super) fn open_stored(&mut self, release: &Path) {
        self.clients = release.to_owned();
        let mut backups = vec!["stored/backup"];
        if !self.is_basic {
            self.save_observer(release);
            backups.push("observer.backup");
        }
        self.export_stored();

        self.start_cluster(release);
        assert_eq!(self.client_keys(), self.kept("clients"));
        let status = |key, line| run(self.tool("hovercraft-ctl", line).env("HOVERCRAFT_KEY", key));
        status("app", "--timeout 20s status").succeeds();
        assert!(!status("revoked", "--timeout 20s --config outdated.ron status").is_success());
        self.use_clients(release);
        self.check();
        self.await_observer();
        self.crash_all();

        for backup in backups {
            self.ids().into_iter().for_each(|id| self.shell(&format!("rm -r stored/{id}")));
            let restore = format!("--restore {backup} --restore-clients app --restore-users");
            self.start_members(release, "cluster.ron", &restore);
            self.wait_for_health();
            self.use_clients(release);
            self.check_restored();
            self.crash_all();
        }
    }
}
