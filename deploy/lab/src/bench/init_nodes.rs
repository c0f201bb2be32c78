//! Starts the cluster that `hovercraft-ctl init` writes, on loopback and with its file unchanged.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use crate::process::{Owned, require, spawn};
use crate::redis::Door;
use crate::{disks, ffi, memcached, wait};

/// How long the nodes may take to become healthy.
const PATIENCE: Duration = Duration::from_secs(30);

/// Three nodes. Dropping this value kills them, and removes their files.
pub(super) struct InitNodes {
    pub(super) directory: PathBuf,
    ctl_program: PathBuf,
    nodes: Vec<Owned>,
}

impl InitNodes {
    /// Returns when the cluster is healthy. `options` follow the hosts on the command line of `init`.
    pub(super) fn start(node_program: &Path, options: &[&str]) -> anyhow::Result<Self> {
        let ctl_program = node_program.with_file_name("hovercraft-ctl");
        require(&ctl_program)?;
        let directory = disks::real_directory()?;
        ensure!(
            !disks::are_in_memory(),
            "{} is held in memory, and the cluster from `init` needs a disk. Set TMPDIR to a directory on one",
            directory.display()
        );
        disks::make(&directory)?;
        let mut cluster = Self { directory, ctl_program, nodes: Vec::new() };
        let subnet: u8 = rand::random();
        let hosts = [1, 2, 3].map(|id| Ipv4Addr::new(127, 72, subnet, id).to_string());
        cluster.ctl(&[&["init"], &hosts.each_ref().map(String::as_str)[..], options].concat())?;
        for id in ["1", "2", "3"] {
            let mut node = Command::new(node_program);
            node.args(["--udp", "--", "--config", "cluster.ron", "--id", id]);
            let node = cluster.spawn(&mut node, &format!("node-{id}.log"))?;
            cluster.nodes.push(node);
        }
        let timeout = format!("{}s", PATIENCE.as_secs());
        let bootstrap =
            cluster.ctl(&["--config", "cluster.ron", "--timeout", &timeout, "bootstrap"]);
        // A node's own error explains more.
        cluster.check_nodes()?;
        bootstrap?;
        let health = wait::retry(PATIENCE, Duration::from_millis(200), || {
            wait::check_interrupt()?;
            cluster.check_nodes()?;
            Ok(cluster.ctl(&["--config", "cluster.ron", "health"]))
        });
        health?.with_context(|| format!("the cluster is not healthy within {PATIENCE:?}"))?;
        Ok(cluster)
    }

    /// Makes an image with the options `content`, starts the server on it, and returns a proxy.
    pub(super) fn start_server(
        &self,
        content: &[&str],
        data: Option<&str>,
    ) -> anyhow::Result<Door> {
        self.ctl(&[&["server", "image", "--output", "image"], content].concat())?;
        let mut start = vec!["--config", "cluster.ron", "server", "start", "--image", "image"];
        start.extend(data.into_iter().flat_map(|data| ["--data", data]));
        self.ctl(&start)?;
        let proxy = self.ctl_program.with_file_name(memcached::PROXY);
        Door::spawn(Command::new(proxy), &self.directory.join("cluster.ron"))
    }

    /// Starts a program in the cluster's directory, with its output in the file `log`.
    pub(super) fn spawn(&self, command: &mut Command, log: &str) -> anyhow::Result<Owned> {
        let log = File::create(self.directory.join(log))?;
        command.current_dir(&self.directory);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        ffi::prepare(command, None, true);
        Ok(Owned(spawn(command)?))
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().map(|node| node.0.id())
    }

    fn ctl(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut ctl = Command::new(&self.ctl_program);
        let output = ctl.args(arguments).current_dir(&self.directory).output()?;
        let text = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text).trim());
        Ok(())
    }

    fn check_nodes(&mut self) -> anyhow::Result<()> {
        for (id, node) in (1..).zip(&mut self.nodes) {
            if let Some(status) = node.0.try_wait()? {
                let log = fs::read_to_string(self.directory.join(format!("node-{id}.log")))?;
                bail!("node {id} exited with {status}: {}", log.lines().last().unwrap_or_default());
            }
        }
        Ok(())
    }
}

impl Drop for InitNodes {
    fn drop(&mut self) {
        self.nodes.clear();
        let _ = fs::remove_dir_all(&self.directory);
    }
}
