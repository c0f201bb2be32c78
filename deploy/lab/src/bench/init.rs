//! `bench --init`: measures the cluster that `hovercraft-ctl init` writes, with its file unchanged.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use super::row::Sample;
use super::{Concurrency, Lancet, Measured, Plan, beside, echo, floor};
use crate::process::{Identity, Owned, require, spawn};
use crate::{disks, ffi, wait};

/// The cluster's name in the table.
pub(super) const TITLE: &str = "init";

/// How long the nodes may take to become healthy.
const PATIENCE: Duration = Duration::from_secs(30);

/// Three nodes on loopback, and an echo server. Dropping this value kills them, and removes their files.
pub(super) struct InitCluster<'a> {
    plan: &'a Plan,
    directory: PathBuf,
    /// The nodes, and then the echo server.
    children: Vec<Owned>,
    echo_at: SocketAddr,
}

impl<'a> InitCluster<'a> {
    pub(super) fn start(plan: &'a Plan) -> anyhow::Result<Self> {
        let node_program = &plan.clusters.first().context("no node program")?.1.node_program;
        let ctl_program = node_program.with_file_name("hovercraft-ctl");
        require(&ctl_program)?;
        let (directory, echo_at) = (disks::real_directory()?, beside::free(1)?[0].into());
        disks::make(&directory)?;
        let mut cluster =
            Self { plan, directory: directory.clone(), children: Vec::new(), echo_at };
        let ctl = |arguments: &[String]| {
            let output =
                Command::new(&ctl_program).args(arguments).current_dir(&directory).output()?;
            let text = [output.stdout, output.stderr].concat();
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text).trim());
            Ok(())
        };
        let subnet: u8 = rand::random();
        let hosts = (1..=3).map(|id| Ipv4Addr::new(127, 72, subnet, id).to_string());
        ctl(&Vec::from_iter(["init".to_owned()].into_iter().chain(hosts)))?;
        for id in ["1", "2", "3"] {
            let mut node = Command::new(node_program);
            node.args(["--udp", "--", "--config", "cluster.ron", "--id", id]);
            cluster.spawn(&mut node, &format!("node-{id}.log"))?;
        }
        let health = wait::retry(PATIENCE, Duration::from_millis(200), || {
            wait::check_interrupt()?;
            cluster.check_nodes()?;
            Ok(ctl(&["--config", "cluster.ron", "health"].map(str::to_owned)))
        });
        health?.with_context(|| format!("the cluster is not healthy within {PATIENCE:?}"))?;
        cluster.spawn(&mut echo(plan, echo_at)?, "echo.log")?;
        Ok(cluster)
    }

    fn spawn(&mut self, command: &mut Command, log: &str) -> anyhow::Result<()> {
        let log = File::create(self.directory.join(log))?;
        command.current_dir(&self.directory);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        ffi::prepare(command, None, true);
        self.children.push(Owned(spawn(command)?));
        Ok(())
    }

    fn check_nodes(&mut self) -> anyhow::Result<()> {
        for (id, node) in (1..).zip(&mut self.children) {
            if let Some(status) = node.0.try_wait()? {
                let log = fs::read_to_string(self.directory.join(format!("node-{id}.log")))?;
                bail!("node {id} exited with {status}: {}", log.lines().last().unwrap_or_default());
            }
        }
        Ok(())
    }

    /// The nodes, and the echo server.
    fn identities(&self) -> anyhow::Result<(Vec<Identity>, Identity)> {
        let each = self.children.iter().map(|child| Identity::of(child.0.id()));
        let mut nodes = each.collect::<Result<Vec<_>, _>>()?;
        let echo = nodes.pop().context("no echo server")?;
        Ok((nodes, echo))
    }
}

impl Measured for InitCluster<'_> {
    fn floor(&self, open: u32, length: Duration) -> anyhow::Result<Sample> {
        let (command, (_, echo)) = (Command::new(std::env::current_exe()?), self.identities()?);
        floor(self.plan, command, self.echo_at, (open, length), (&self.directory, echo))
    }

    fn load(&self, load: Concurrency, length: Duration) -> anyhow::Result<Sample> {
        require(&self.plan.load_program)?;
        let lancet = Lancet {
            command: Command::new(&self.plan.load_program),
            directory: &self.directory,
            workload: format!("kv --reads 0 --value {}", self.plan.request),
        };
        let sample = lancet.measure(load, length, &self.identities()?.0)?;
        // The first node need not be the leader.
        Ok(Sample { leader: Duration::ZERO, ..sample })
    }
}

impl Drop for InitCluster<'_> {
    fn drop(&mut self) {
        self.children.clear();
        let _ = fs::remove_dir_all(&self.directory);
    }
}
