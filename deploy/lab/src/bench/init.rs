//! `bench --init`: measures the cluster that `hovercraft-ctl init` writes, with its file unchanged.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::init_nodes::InitNodes;
use super::row::Sample;
use super::{Concurrency, Lancet, Measured, Plan, beside, echo, floor};
use crate::process::{Identity, Owned, require};

/// The cluster's name in the table.
pub(super) const TITLE: &str = "init";

/// Three nodes on loopback, and an echo server. Dropping this value kills them, and removes their files.
pub(super) struct InitCluster<'a> {
    plan: &'a Plan,
    echo: Owned,
    echo_at: SocketAddr,
    nodes: InitNodes,
}

impl<'a> InitCluster<'a> {
    pub(super) fn start(plan: &'a Plan) -> anyhow::Result<Self> {
        let node_program = &plan.clusters.first().context("no node program")?.1.node_program;
        let nodes = InitNodes::start(node_program, &[])?;
        let echo_at = beside::reserve_address().into();
        let echo = nodes.spawn(&mut echo(plan, echo_at)?, "echo.log")?;
        Ok(Self { plan, echo, echo_at, nodes })
    }
}

impl Measured for InitCluster<'_> {
    fn floor(&self, open: u32, length: Duration) -> anyhow::Result<Sample> {
        let (command, echo) =
            (Command::new(std::env::current_exe()?), Identity::of(self.echo.0.id())?);
        floor(self.plan, command, self.echo_at, (open, length), (&self.nodes.directory, echo))
    }

    fn load(&self, load: Concurrency, length: Duration) -> anyhow::Result<Sample> {
        require(&self.plan.load_program)?;
        let lancet = Lancet {
            command: Command::new(&self.plan.load_program),
            directory: &self.nodes.directory,
            workload: format!("kv --reads 0 --value {}", self.plan.request),
        };
        let nodes = self.nodes.pids().map(Identity::of).collect::<Result<Vec<_>, _>>()?;
        let sample = lancet.measure(load, length, &nodes)?;
        // The first node need not be the leader.
        Ok(Sample { leader: Duration::ZERO, ..sample })
    }
}
