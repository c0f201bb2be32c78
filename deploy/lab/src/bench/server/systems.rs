//! The systems that `bench-server` compares.

use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stdio::eprintln;

use super::cpu::Sample;
use crate::bench::beside::free;
use crate::cluster::{Lab, Plan};
use crate::redis::{self, Door};
use crate::run::ELECTION;
use crate::{ffi, memcached};

pub(super) struct System {
    pub(super) name: &'static str,
    pub(super) address: SocketAddr,
    pub(super) is_redis: bool,
    processes: Processes,
}

enum Processes {
    Plain(Plain),
    Replicated(Door, Box<Lab>),
}

/// Dropping it kills the process.
struct Plain(Child);

impl Drop for Plain {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl System {
    /// Starts memcached with the arguments that it has in a cluster.
    pub(super) fn plain() -> anyhow::Result<Self> {
        let (address, [program, arguments @ ..]) = (free(1)?[0], memcached::COMMAND);
        let mut command = Command::new(program);
        // memcached ignores -u unless it runs as root.
        command.args(arguments).args(["-u", "root", "-l", &address.to_string()]);
        ffi::prepare(command.stdin(Stdio::null()), None, true);
        let mut server = Plain(command.spawn().context("cannot start memcached. Install it")?);
        let deadline = Instant::now() + ELECTION;
        while TcpStream::connect(address).is_err() {
            let is_starting = server.0.try_wait()?.is_none() && Instant::now() < deadline;
            ensure!(is_starting, "memcached does not listen at {address}");
            sleep(Duration::from_millis(10));
        }
        let (address, processes) = (address.into(), Processes::Plain(server));
        Ok(Self { name: "plain memcached", address, is_redis: false, processes })
    }

    /// Starts a cluster and its proxy.
    pub(super) fn replicated(name: &'static str, plan: &Plan) -> anyhow::Result<Self> {
        let mut lab = Lab::up(plan, &mut |line| eprintln!("{line}"))?;
        lab.wait_for_leader(ELECTION, &|| ffi::caught().is_some())?;
        let (config, is_redis) =
            (lab.view.path.join("cluster.ron"), plan.service == redis::SERVICE);
        let proxy = if is_redis {
            Door::start(&plan.lab_program.with_file_name(redis::DOOR), &config)?
        } else {
            memcached::start_proxy(&plan.lab_program.with_file_name(memcached::PROXY), &config)?
        };
        let (address, processes) = (proxy.address, Processes::Replicated(proxy, Box::new(lab)));
        Ok(Self { name, address, is_redis, processes })
    }

    pub(super) fn stop(self) -> anyhow::Result<()> {
        let Processes::Replicated(proxy, lab) = self.processes else { return Ok(()) };
        drop(proxy);
        lab.down()
    }

    /// Reads the CPU times so far.
    pub(super) fn sample(&self) -> anyhow::Result<Sample> {
        match &self.processes {
            Processes::Plain(server) => Sample::of_server(server.0.id()),
            Processes::Replicated(proxy, lab) => {
                let nodes = lab.view.state.nodes.iter().map(|(_, node)| node.pid);
                Sample::of_cluster(nodes, proxy.pid())
            }
        }
    }
}
