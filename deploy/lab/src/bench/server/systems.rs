//! The systems that `bench-server` compares, and their CPU times.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stdio::eprintln;

use crate::bench::beside::free;
use crate::cluster::{Lab, Plan};
use crate::redis::{self, Door};
use crate::run::ELECTION;
use crate::{ffi, memcached};

/// The unit of CPU times in /proc/PID/stat, in microseconds.
const TICK_US: f64 = 10_000.0;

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

/// CPU times in microseconds.
pub(super) struct Times {
    /// Each replica's server and node.
    replicas: Vec<[f64; 2]>,
    proxy: f64,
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

    /// The CPU times so far. All descendants of a node count as its server, including those that have exited.
    pub(super) fn times(&self) -> anyhow::Result<Times> {
        let (proxy, lab) = match &self.processes {
            Processes::Plain(server) => {
                return Ok(Times { replicas: vec![[own_us(server.0.id())?, 0.0]], proxy: 0.0 });
            }
            Processes::Replicated(proxy, lab) => (proxy, lab),
        };
        let pids =
            fs::read_dir("/proc")?.filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
        let all: Vec<Process> = pids.filter_map(Process::read).collect();
        let nodes = lab.view.state.nodes.iter();
        let replicas =
            nodes.map(|(_, node)| Ok([descendants_us(&all, node.pid), own_us(node.pid)?]));
        Ok(Times {
            replicas: replicas.collect::<anyhow::Result<_>>()?,
            proxy: own_us(proxy.pid())?,
        })
    }
}

fn own_us(pid: u32) -> anyhow::Result<f64> {
    Ok(ffi::cpu_time(pid).context("a process has exited")?.as_secs_f64() * 1e6)
}

struct Process {
    pid: u32,
    parent: u32,
    /// The CPU time of the children that it has waited for.
    reaped_us: f64,
}

impl Process {
    fn read(pid: u32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        let number = |at: usize| fields.get(at)?.parse::<u32>().ok();
        let reaped_us = (f64::from(number(13)?) + f64::from(number(14)?)) * TICK_US;
        Some(Self { pid, parent: number(1)?, reaped_us })
    }
}

fn descendants_us(all: &[Process], pid: u32) -> f64 {
    let share = |process: &Process| match process {
        _ if process.pid == pid => process.reaped_us,
        _ if process.parent == pid => {
            own_us(process.pid).unwrap_or(0.0) + descendants_us(all, process.pid)
        }
        _ => 0.0,
    };
    all.iter().map(share).sum()
}

impl Times {
    pub(super) fn per_request(&self, before: &Self, requests: u64) -> Self {
        let each = |after: f64, before: f64| (after - before).max(0.0) / requests as f64;
        let pairs = self.replicas.iter().zip(&before.replicas);
        let replicas = pairs.map(|(after, before)| [0, 1].map(|at| each(after[at], before[at])));
        Self { replicas: replicas.collect(), proxy: each(self.proxy, before.proxy) }
    }

    /// The times of an average server, of an average node, and of the proxy.
    pub(super) fn means(&self) -> [f64; 3] {
        let sum = |at: usize| self.replicas.iter().map(|times| times[at]).sum::<f64>();
        let count = self.replicas.len() as f64;
        [sum(0) / count, sum(1) / count, self.proxy]
    }

    /// The time of the busiest machine, if each replica and the proxy had its own.
    pub(super) fn of_busiest(&self) -> f64 {
        self.replicas.iter().map(|[server, node]| server + node).fold(self.proxy, f64::max)
    }
}
