//! A cluster of processes that remembers which writes were acknowledged.

use core::ops::Deref;
use std::os::unix::fs::symlink;
use std::process::Command;

use hovercraft_testkit::os::built;
use hovercraft_testkit::processes::Network;

use super::page::Step;
use crate::support::*;

pub(super) const DIRS: (&str, &str) = ("DIRS", "data/1 data/2 data/3");

pub(super) struct Site {
    cluster: TestCluster,
    on_disk: bool,
    /// The nodes that start with the faults of examples/faulty.rs.
    faulty: Vec<u8>,
    /// Keys whose writes were acknowledged.
    pub(super) written: Vec<String>,
}

impl Deref for Site {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

pub(super) fn value_of(client: &mut Client, key: &str) -> Option<Vec<u8>> {
    let get = encoded(Request::Get { key: key.as_bytes() });
    let answer = wait_for("answer to a read", || client.call(Kind::Read, &get).ok());
    match Response::parse(&answer.body).unwrap() {
        Response::Value(value) => Some(value.to_vec()),
        _ => None,
    }
}

fn is_advice(finding: &Value, check: &str, advice: &str) -> bool {
    finding["check"] == check && finding["remedy"].as_str().unwrap().contains(advice)
}

impl Site {
    /// No node runs yet.
    pub(super) fn new(count: u8, on_disk: bool, fields: &str) -> Self {
        Self::of(nodes(count).config(fields), on_disk)
    }

    fn of(builder: Builder, on_disk: bool) -> Self {
        let cluster =
            if on_disk { builder.on_disk().config(EARLY_SNAPSHOTS) } else { builder }.create();
        fs::create_dir(cluster.path("bin")).unwrap();
        symlink(built("examples/faulty"), cluster.path("bin/hovercraft-node")).unwrap();
        symlink(CTL, cluster.path("bin/hovercraft-ctl")).unwrap();
        let mut site = Self { cluster, on_disk, faulty: Vec::new(), written: Vec::new() };
        site.set_faulty(&[]);
        site
    }

    /// Three nodes, each in its own network namespace. None runs yet. Without root, reports a skip.
    pub(super) fn in_namespaces(on_disk: bool, fields: &str) -> Option<Self> {
        Some(Self::of(nodes(3).config(fields).namespaces().map_err(testing::skip).ok()?, on_disk))
    }

    /// Three nodes that serve, with some writes.
    pub(super) fn serving(on_disk: bool, faulty: &[u8]) -> Self {
        let mut site = Self::new(3, on_disk, "");
        site.set_faulty(faulty);
        site.serve();
        site
    }

    /// Starts all nodes, and writes some keys.
    pub(super) fn serve(&mut self) {
        self.start_all();
        self.write(5);
        self.healthy();
    }

    /// From their next start on, only these nodes have faults.
    pub(super) fn set_faulty(&mut self, ids: &[u8]) {
        self.faulty = ids.to_vec();
        for id in 1..=5 {
            let program = Program::from(self.path("bin/hovercraft-node"));
            self.set_program(
                id,
                if ids.contains(&id) { program.env("FAULTY", "1") } else { program },
            );
        }
    }

    pub(super) fn start_each(&self, ids: &[u8]) {
        ids.iter().for_each(|&id| self.start(id));
    }

    pub(super) fn kill_each(&self, ids: &[u8]) {
        ids.iter().for_each(|&id| self.kill(id));
    }

    pub(super) fn directory(&self, id: u8) -> std::path::PathBuf {
        self.path(format!("data/{id}"))
    }

    /// Copies a node's data directory to a path in the cluster's directory.
    pub(super) fn copy_directory(&self, id: u8, to: &str) {
        fs::create_dir_all(self.path(to).parent().unwrap()).unwrap();
        run(&mut self.command("cp", &format!("-a data/{id} {to}"))).succeeds();
    }

    /// A shell on a node's machine, or for 0 on the operator's.
    fn shell(&self, script: &str, id: u8) -> Command {
        let mut command = self.command_on(if id == 0 { Network::CLIENT } else { id }, "sh", "-c");
        let path = format!("{}:{}", self.path("bin").display(), std::env::var("PATH").unwrap());
        command
            .arg(script)
            .env("PATH", path)
            .env("ID", id.to_string())
            .env("DIR", self.directory(id));
        command.envs(self.faulty.contains(&id).then_some(("FAULTY", "1")));
        command
    }

    /// Runs commands of docs/operations/recovery.md for one node.
    pub(super) fn attempt(&self, step: Step, id: u8, variables: &[(&str, &str)]) -> Output {
        run(self.shell(&step.command(), id).envs(variables.iter().copied()))
    }

    /// Like [`Self::attempt`], for commands that must succeed.
    #[track_caller]
    pub(super) fn run(&self, step: Step, id: u8, variables: &[(&str, &str)]) -> Output {
        self.attempt(step, id, variables).succeeds()
    }

    /// Starts a command on a node's machine, with that node's log.
    pub(super) fn spawn_by(&self, script: &str, id: u8) -> Process {
        self.spawn(id, &mut self.shell(&format!("exec {script}"), id))
    }

    /// Asks the leader to add node 4.
    pub(super) fn request_learner(&self) {
        let (data, admin) = (self.data(4), self.admin(4));
        self.ctl(&format!("members add --id 4 --data {data} --admin {admin} --no-wait"));
    }

    /// Starts node 4, and waits until it is a learner.
    pub(super) fn add_learner(&self) {
        self.request_learner();
        self.edit(&self.entries(&ALL), &self.entries(&[1, 2, 3, 4]));
        self.start(4);
        wait_for("node 4", || {
            self.request_learner();
            self.report(4).filter(|status| status.standing == "learner")
        });
    }

    /// "Replace one node's directory".
    pub(super) fn renew(&self, id: u8) {
        self.kill(id);
        if self.on_disk {
            self.run(Step::EmptyDirectory, id, &[]);
        }
        self.start(id);
    }

    /// "Bootstrap a cluster from a backup".
    pub(super) fn restore(&self) {
        self.kill_all();
        for id in self.group().members.iter().map(|member| member.id.number()) {
            if self.directory(id).exists() {
                self.run(Step::EmptyDirectory, id, &[]);
            }
            self.adopt(id, self.spawn_by(&Step::StartRestored.command(), id));
        }
    }

    /// Writes new keys one by one. The session is left open, so that the last entry is an acknowledged write.
    pub(super) fn write(&mut self, count: usize) {
        let mut client = self.client();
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
        let mut client = self.client();
        for number in 0..count {
            let key = format!("bulk-{number}");
            let put = encoded(Request::Put { key: key.as_bytes(), value: &[7; 8_000] });
            wait_for("answer to a write", || client.call(Kind::Write, &put).ok());
        }
        self.write(1);
    }

    /// Sends the request that triggers a fault, until a node has committed it. The client may get no answer.
    pub(super) fn trigger(&self, fault: &str) {
        let mut client = client_for(self, Duration::from_secs(3));
        let _ = client
            .call(Kind::Write, &encoded(Request::Put { key: b"fault", value: fault.as_bytes() }));
    }

    /// What `health` finds, each with its member; 0 is the cluster. A busy machine makes disks slow, which is left out.
    pub(super) fn findings(&self) -> Vec<(u8, Value)> {
        let health = self.ctl("health --json").json();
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

    /// Whether `health` gives this advice for a check of any member, or of the cluster.
    pub(super) fn has_advice(&self, check: &str, advice: &str) -> bool {
        self.findings().iter().any(|(_, one)| is_advice(one, check, advice))
    }

    /// Waits until `health` gives this advice for a check of a member, or of the cluster (0). Returns the trouble.
    #[track_caller]
    pub(super) fn advises(&self, id: u8, check: &str, advice: &str) -> String {
        wait_for(&format!("advice {advice:?} for {check} of {id}"), || {
            let findings = self.findings();
            eprintln!("{findings:?}");
            let (_, one) =
                findings.iter().find(|(of, one)| *of == id && is_advice(one, check, advice))?;
            Some(one["trouble"].as_str().unwrap().to_owned())
        })
    }

    /// Waits until `health` finds nothing.
    pub(super) fn healthy(&self) {
        wait_until("healthy cluster", || {
            let findings = self.findings();
            eprintln!("{findings:?}");
            findings.is_empty()
        });
    }

    /// The cluster becomes healthy, has every acknowledged write, and takes new ones.
    pub(super) fn assert_whole(&mut self) {
        self.healthy();
        let mut client = self.client();
        for key in &self.written {
            assert_eq!(
                value_of(&mut client, key).as_deref(),
                Some(key.as_bytes()),
                "{key} is lost"
            );
        }
        client.close(Duration::from_secs(20));
        self.write(1);
        let compared = self.ctl("compare");
        assert_ne!(compared.code, Some(1), "{compared}");
    }
}
