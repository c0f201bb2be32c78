//! A cluster of processes that remembers which writes were acknowledged.

use core::time::Duration;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hovercraft_client::{Client, Kind};
use hovercraft_config::Cluster;
use kv::{Request, Response};
use serde_json::Value;

use super::network::{Network, SUBNET};
use super::page::Step;
use crate::support::processes::{CTL, NODE, Process, ctl, log, log_of, said};
use crate::support::{Files, PATIENCE, TIMING, wait_for};

const START: &str = "hovercraft-node --udp -- --id \"$ID\"";

/// Exit code, standard output, standard error.
pub(super) type Said = (Option<i32>, String, String);

pub(super) struct Site {
    /// Before the files, so that the processes end first.
    pub(super) nodes: BTreeMap<u8, Process>,
    pub(super) files: Files,
    pub(super) on_disk: bool,
    /// The nodes that start with the faults of examples/faulty.rs.
    pub(super) faulty: Vec<u8>,
    /// Keys whose writes were acknowledged.
    pub(super) written: Vec<String>,
    /// Without it, the nodes use loopback addresses.
    network: Option<Network>,
}

pub(super) fn encoded(request: Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(&mut bytes).unwrap();
    bytes
}

pub(super) fn value_of(client: &mut Client, key: &str) -> Option<Vec<u8>> {
    let get = encoded(Request::Get { key: key.as_bytes() });
    let answer = wait_for("answer to a read", || client.call(Kind::Read, &get).ok());
    match Response::parse(&answer.body).unwrap() {
        Response::Value(value) => Some(value.to_vec()),
        _ => None,
    }
}

pub(super) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

impl Site {
    /// No node runs yet.
    pub(super) fn new(nodes: u8, on_disk: bool, fields: &str) -> Self {
        let disk = if on_disk {
            r#"durability: disk, data_dir: "data/{id}", snapshot_after: "1MiB","#
        } else {
            ""
        };
        let files = Files::new(nodes, &format!("idle: sleep, {TIMING}, {disk} {fields}"));
        let programs = files.directory.join("bin");
        fs::create_dir(&programs).unwrap();
        let faulty = Path::new(NODE).with_file_name("examples/faulty");
        assert!(faulty.exists(), "build it: cargo build -p hovercraft-node --example faulty");
        std::os::unix::fs::symlink(faulty, programs.join("hovercraft-node")).unwrap();
        std::os::unix::fs::symlink(CTL, programs.join("hovercraft-ctl")).unwrap();
        let (faulty, written) = (Vec::new(), Vec::new());
        Self { nodes: BTreeMap::new(), files, on_disk, faulty, written, network: None }
    }

    /// Three nodes, each in its own network namespace. None runs yet.
    pub(super) fn in_namespaces(on_disk: bool, fields: &str) -> Option<Self> {
        let mut site = Self { network: Some(Network::enter()?), ..Self::new(3, on_disk, fields) };
        let first = site.files.admin(1).ip().to_string();
        site.edit(&format!("\"{}", first.strip_suffix(".1").unwrap()), &format!("\"{SUBNET}"));
        Some(site)
    }

    pub(super) fn network(&self) -> &Network {
        self.network.as_ref().unwrap()
    }

    /// Three nodes that serve, with some writes.
    pub(super) fn serving(on_disk: bool, faulty: &[u8]) -> Self {
        let mut site = Self::new(3, on_disk, "");
        site.faulty = faulty.to_vec();
        site.serve();
        site
    }

    /// Starts three nodes, and writes some keys.
    pub(super) fn serve(&mut self) {
        self.start(&[1, 2, 3]);
        self.write(5);
        self.healthy();
    }

    pub(super) fn ids(&self) -> Vec<u8> {
        self.files.cluster.groups[0].members.iter().map(|member| member.id.number()).collect()
    }

    pub(super) fn leader(&self) -> u8 {
        self.files.leader(&self.nodes.keys().copied().collect::<Vec<_>>())
    }

    pub(super) fn directory(&self, id: u8) -> PathBuf {
        self.files.directory.join(format!("data/{id}"))
    }

    /// Changes cluster.ron.
    pub(super) fn edit(&mut self, from: &str, to: &str) {
        let text = fs::read_to_string(&self.files.config).unwrap();
        assert!(text.contains(from), "{text}");
        fs::write(&self.files.config, text.replace(from, to)).unwrap();
        self.files.cluster = Cluster::load(&self.files.config).unwrap();
    }

    fn shell(&self, script: &str, id: u8) -> Command {
        let network = self.network.as_ref().filter(|_| id != 0);
        let mut command = network.map_or_else(|| Command::new("sh"), |network| network.shell(id));
        let path = format!(
            "{}:{}",
            self.files.directory.join("bin").display(),
            std::env::var("PATH").unwrap()
        );
        command.args(["-c", script]).current_dir(&self.files.directory).stdin(Stdio::null());
        command.env("PATH", path).env("HOVERCRAFT_CONFIG", &self.files.config);
        command.env("ID", id.to_string()).env("DIR", self.directory(id));
        command.envs(self.faulty.contains(&id).then_some(("FAULTY", "1")));
        command
    }

    /// Runs commands of docs/operations/recovery.md for one node.
    pub(super) fn attempt(&self, step: Step, id: u8, variables: &[(&str, &str)]) -> Said {
        said(&self.shell(step.command(), id).envs(variables.iter().copied()).output().unwrap())
    }

    /// The same, which must succeed; all that they print.
    pub(super) fn run(&self, step: Step, id: u8, variables: &[(&str, &str)]) -> String {
        let (code, out, err) = self.attempt(step, id, variables);
        assert_eq!(code, Some(0), "{step:?}: {out}{err}");
        out + &err
    }

    pub(super) fn ctl(&self, args: &[&str]) -> Said {
        said(&ctl(&self.files.config, args))
    }

    /// A node that is not counted among [`Self::nodes`].
    pub(super) fn spawn(&self, id: u8, config: &Path) -> Process {
        self.spawn_by(START, id, config)
    }

    pub(super) fn spawn_by(&self, script: &str, id: u8, config: &Path) -> Process {
        let log =
            fs::File::options().create(true).append(true).open(log_of(&self.files, id)).unwrap();
        let mut command = self.shell(&format!("ulimit -c 0; exec {script}"), id);
        Process(command.env("HOVERCRAFT_CONFIG", config).stderr(log).spawn().unwrap())
    }

    pub(super) fn start(&mut self, ids: &[u8]) {
        for &id in ids {
            self.nodes.insert(id, self.spawn(id, &self.files.config));
        }
    }

    /// By `kill -9`.
    pub(super) fn stop(&mut self, ids: &[u8]) {
        ids.iter().for_each(|id| drop(self.nodes.remove(id)));
    }

    /// Asks the leader to add node 4, and returns that node's entry for cluster.ron.
    pub(super) fn request_learner(&self) -> String {
        let ip = self.files.admin(1).ip().to_string();
        let ip = format!("{}4", ip.strip_suffix('1').unwrap());
        let (data, admin) = (format!("{ip}:8200"), format!("{ip}:9200"));
        self.ctl(&["members", "add", "--id", "4", "--data", &data, "--admin", &admin, "--no-wait"]);
        format!(r#"(id: 4, data: "{data}", admin: "{admin}")"#)
    }

    /// Starts node 4, and waits until it is a learner.
    pub(super) fn add_learner(&mut self) {
        self.edit("], multicast", &format!(", {}], multicast", self.request_learner()));
        self.start(&[4]);
        wait_for("node 4", || {
            self.request_learner();
            self.files.status(4).filter(|status| status.standing == "learner")
        });
    }

    pub(super) fn restart(&mut self, id: u8) {
        self.stop(&[id]);
        self.start(&[id]);
    }

    /// "Replace one node's directory".
    pub(super) fn renew(&mut self, id: u8) {
        self.stop(&[id]);
        if self.on_disk {
            self.run(Step::EmptyDirectory, id, &[]);
        }
        self.start(&[id]);
    }

    /// "Restore a backup".
    pub(super) fn restore(&mut self) {
        self.nodes.clear();
        for id in self.ids() {
            if self.directory(id).exists() {
                self.run(Step::EmptyDirectory, id, &[]);
            }
            self.nodes
                .insert(id, self.spawn_by(Step::StartRestored.command(), id, &self.files.config));
        }
    }

    /// Writes new keys one by one. The session is left open, so that the last entry is an acknowledged write.
    pub(super) fn write(&mut self, count: usize) {
        let mut client = self.files.client();
        for _ in 0..count {
            let key = format!("key-{}", self.written.len());
            let put = encoded(Request::Put { key: key.as_bytes(), value: key.as_bytes() });
            wait_for("answer to a write", || client.call(Kind::Write, &put).ok());
            self.written.push(key);
        }
        core::mem::forget(client);
    }

    /// Writes values of 8 kB, which need packets of full size.
    pub(super) fn write_bulk(&mut self, count: usize) {
        let mut client = self.files.client();
        for number in 0..count {
            let key = format!("bulk-{number}");
            let put = encoded(Request::Put { key: key.as_bytes(), value: &[7; 8_000] });
            wait_for("answer to a write", || client.call(Kind::Write, &put).ok());
        }
        self.write(1);
    }

    /// Sends the request that triggers a fault, until a node has committed it. The client may get no answer.
    pub(super) fn trigger(&self, fault: &str) {
        let mut client = self.files.client_for(Duration::from_secs(3));
        let _ = client
            .call(Kind::Write, &encoded(Request::Put { key: b"fault", value: fault.as_bytes() }));
    }

    pub(super) fn health(&self) -> Value {
        let (_, out, err) = self.ctl(&["health", "--json"]);
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}{err}"))
    }

    /// What `health` finds, each with its member; 0 is the cluster. A busy machine makes disks slow, which is left out.
    pub(super) fn findings(&self) -> Vec<(u8, Value)> {
        let health = self.health();
        let of = |id: u8, list: &Value| {
            list.as_array().unwrap().iter().map(|one| (id, one.clone())).collect::<Vec<_>>()
        };
        let members = health["members"].as_array().unwrap().iter();
        let members = members.flat_map(|one| {
            of(u8::try_from(one["id"].as_u64().unwrap()).unwrap(), &one["findings"])
        });
        of(0, &health["cluster"])
            .into_iter()
            .chain(members)
            .filter(|(_, one)| one["check"] != "disk-speed")
            .collect()
    }

    /// Waits until `health` gives this advice for a check of a member, or of the cluster (0). Returns the trouble.
    pub(super) fn advises(&self, id: u8, check: &str, advice: &str) -> String {
        wait_for(&format!("advice {advice:?} for {check} of {id}"), || {
            let findings = self.findings();
            eprintln!("{findings:?}");
            let is_it = |(of, one): &(u8, Value)| {
                *of == id
                    && one["check"] == check
                    && one["remedy"].as_str().unwrap().contains(advice)
            };
            findings
                .into_iter()
                .find(is_it)
                .map(|(_, one)| one["trouble"].as_str().unwrap().to_owned())
        })
    }

    /// Waits until a node's log has this text.
    pub(super) fn logs(&self, id: u8, text: &str) {
        wait_for(&format!("{text:?} in the log of node {id}"), || {
            log(&self.files, id).contains(text).then_some(())
        });
    }

    /// Waits until a node answers `/readyz` with success.
    pub(super) fn ready(&self, id: u8) {
        let ask = || hovercraft_node::ctl::get(self.files.admin(id), "/readyz", PATIENCE).ok();
        wait_for(&format!("readiness of node {id}"), ask);
    }

    /// Waits until `health` finds nothing.
    pub(super) fn healthy(&self) {
        wait_for("healthy cluster", || {
            let findings = self.findings();
            eprintln!("{findings:?}");
            findings.is_empty().then_some(())
        });
    }

    /// The cluster becomes healthy, has every acknowledged write, and takes new ones.
    pub(super) fn assert_whole(&mut self) {
        self.healthy();
        let mut client = self.files.client();
        for key in &self.written {
            assert_eq!(
                value_of(&mut client, key).as_deref(),
                Some(key.as_bytes()),
                "{key} is lost"
            );
        }
        client.close(Duration::from_secs(20));
        self.write(1);
        let (code, out, err) = self.ctl(&["compare"]);
        assert_ne!(code, Some(1), "{out}{err}");
    }
}
