//! What the nodes' packets go over: chosen by hand, or the best that this machine has; and what a node is told of it.

use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use hovercraft_config::{Idle, Threads};

use crate::cluster::Plan;
use crate::ffi;
use crate::inproc::STEP_NODES;
use crate::network::{self, Network, UPLINK};
use crate::slowdown::stretched;

/// Wires that can be asked for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Wire {
    /// The kernel's UDP.
    Udp,
    /// AF_XDP on a veth for each node, beside clients on the kernel's UDP.
    Xdp,
    /// DPDK on a veth for each node (`net_af_packet`), beside clients on the kernel's UDP.
    AfPacket,
    /// DPDK at a switch that is a process, with an uplink to clients on the kernel's UDP.
    Vhost,
    /// DPDK in one process that steps nodes and client in turn.
    Inproc,
}

/// Memory of a node on DPDK, in MiB: its packets. No hugepages: a killed node would leave them behind.
const MEMORY: &str = "256";

/// The same, of the switch.
const SWITCH_MEMORY: &str = "256";

/// The same, of the process of all nodes.
#[cfg(feature = "dpdk")]
const MEMORY_OF_ALL: &str = "512";

/// Longest path of a socket, in bytes (`sockaddr_un`, with its zero).
const SOCKET_MAX: usize = 107;

/// The network for a lab, and what should be said about why it is not a better one.
///
/// # Errors
///
/// When a wire was asked for that this machine has not got.
pub fn choose(plan: &Plan) -> anyhow::Result<(Network, Vec<String>)> {
    // Any number serves; labs of other names and users should rarely have the same.
    let bytes = plan.name.bytes().chain(ffi::user().to_le_bytes());
    let number = bytes.fold(7_u8, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte)).max(1);
    let loopback = Network::Loopback { number };
    ensure!(!(plan.bmv2 && plan.loopback), "--switch bmv2: not on loopback addresses");
    if plan.loopback {
        let is_kernel = matches!(plan.wire, None | Some(Wire::Udp));
        ensure!(is_kernel, "neither DPDK nor AF_XDP has a way to loopback addresses");
        ensure!(plan.faults.is_none(), "--faults: {NO_FAULTS}");
        return Ok((loopback, Vec::new()));
    }
    if plan.wire == Some(Wire::Inproc) {
        ensure!(plan.faults.is_none(), "--faults: {NO_FAULTS}");
        inproc_possible(&plan.lab_program)?;
        return Ok((Network::Inproc { number }, Vec::new()));
    }
    let namespaces = network::namespaces_possible();
    if plan.bmv2 {
        namespaces.context("--switch bmv2 joins nodes in namespaces")?;
        ensure!(matches!(plan.wire, None | Some(Wire::Udp)), "--switch bmv2: on --wire udp only");
        ensure!(plan.faults.is_none(), "--faults: BMv2 loses nothing on purpose");
        ensure!(
            plan.has_aggregator(),
            "--switch bmv2: there is none to run: --mode hovercraft++ or --middlebox N"
        );
        p4_control::bmv2::present()?;
        return Ok((Network::Bmv2, Vec::new()));
    }
    if plan.faults.is_some() {
        namespaces.context("--faults: what can have faults is nodes in namespaces")?;
        return at_switch(plan).map(|network| (network, Vec::new()));
    }
    let wire = match (plan.wire, namespaces) {
        (Some(Wire::Xdp), namespaces) => {
            namespaces?;
            return Ok((Network::Xdp, Vec::new()));
        }
        (Some(Wire::AfPacket), namespaces) => {
            namespaces?;
            dpdk_possible(&plan.node_program)?;
            return Ok((Network::AfPacket, Vec::new()));
        }
        (Some(Wire::Vhost), namespaces) => {
            namespaces?;
            dpdk_possible(&plan.node_program)?;
            dpdk_possible(&plan.switch_program)?;
            return Ok((Network::Vhost, Vec::new()));
        }
        (_, Err(why)) => {
            let fallback = "the nodes are processes on loopback addresses instead";
            return Ok((loopback, vec![format!("{why:#}: {fallback}")]));
        }
        (wire, Ok(())) => wire,
    };
    if wire == Some(Wire::Udp) {
        return Ok((Network::Namespaces, Vec::new()));
    }
    Ok(match dpdk_possible(&plan.node_program) {
        Ok(()) => (Network::AfPacket, Vec::new()),
        Err(why) => (Network::Namespaces, vec![format!("kernel UDP, not DPDK: {why:#}")]),
    })
}

/// Why faults on packets are not had everywhere.
pub(crate) const NO_FAULTS: &str = "packets can be cut, lost and delayed where a switch forwards them: start the lab as root with \
     `--faults` on --wire udp, xdp, af_packet or vhost";

/// A network whose packets go through a process that can lose them.
fn at_switch(plan: &Plan) -> anyhow::Result<Network> {
    let switch = dpdk_possible(&plan.switch_program);
    switch.context("--faults: the switch that loses packets cannot be had")?;
    Ok(match plan.wire {
        Some(Wire::Udp) => Network::NamespacesAtSwitch,
        Some(Wire::Xdp) => Network::XdpAtSwitch,
        Some(Wire::Vhost) => {
            dpdk_possible(&plan.node_program)?;
            Network::Vhost
        }
        Some(Wire::AfPacket) => {
            dpdk_possible(&plan.node_program)?;
            Network::AfPacketAtSwitch
        }
        Some(Wire::Inproc) => bail!("--faults: {NO_FAULTS}"),
        None if dpdk_possible(&plan.node_program).is_ok() => Network::AfPacketAtSwitch,
        None => Network::NamespacesAtSwitch,
    })
}

/// How long a program may take to say its version.
const PATIENCE: Duration = Duration::from_secs(2);

/// Time between two looks at a process that starts or ends.
pub(crate) const LOOK: Duration = Duration::from_millis(1);

/// Whether this program of ours can step nodes on DPDK.
fn inproc_possible(program: &Path) -> anyhow::Result<()> {
    ask(program, &[STEP_NODES])
}

/// Whether this program, a node's or the switch's, can be on DPDK beside clients in the kernel.
fn dpdk_possible(program: &Path) -> anyhow::Result<()> {
    ask(program, &["--dpdk", "--", "--version"])?;
    let version = Command::new("ethtool").arg("--version").stdin(Stdio::null()).output();
    version.map(drop).context("the program `ethtool` is missing (Debian package ethtool)")
}

/// Runs a program that says whether it can do something; the reason if it cannot.
fn ask(program: &Path, words: &[&str]) -> anyhow::Result<()> {
    let mut asked = Command::new(program);
    asked.args(words).stdin(Stdio::null());
    let asked = asked.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut asked = asked.with_context(|| format!("cannot run {}", program.display()))?;
    let deadline = Instant::now() + stretched(PATIENCE);
    while asked.try_wait()?.is_none() {
        if Instant::now() > deadline {
            let _ = asked.kill();
            let _ = asked.wait();
            bail!("{} {} does not end", program.display(), words.join(" "));
        }
        thread::sleep(LOOK);
    }
    let asked = asked.wait_with_output()?;
    if !asked.status.success() {
        let said = String::from_utf8_lossy(&asked.stderr);
        let first = said.lines().next();
        bail!("{}", first.unwrap_or("the program says nothing of DPDK"));
    }
    Ok(())
}

impl Network {
    /// What stands before `--` on a node's command line.
    #[must_use]
    pub fn back_end(self, threads: Threads) -> Vec<String> {
        if !self.is_dpdk() {
            return vec![if self.is_xdp() { "--xdp" } else { "--udp" }.to_owned()];
        }
        let lcores = if threads == Threads::Inline { 1 } else { 2 };
        let mut words = dpdk(lcores, MEMORY);
        if matches!(self, Self::AfPacket | Self::AfPacketAtSwitch) {
            words.extend(["--vdev", "net_af_packet0,iface=eth0"].map(str::to_owned));
        }
        words
    }

    /// What stands behind `--` on a node's command line, beside configuration and number; sockets are in `directory`.
    ///
    /// # Errors
    ///
    /// When the path of a socket is too long.
    pub fn node_arguments(self, directory: &Path, host: u8) -> anyhow::Result<Vec<String>> {
        if self != Self::Vhost {
            return Ok(Vec::new());
        }
        let (socket, IpAddr::V4(address)) = (socket(directory, host)?, self.data(host).ip()) else {
            bail!("nodes on vhost have IPv4 addresses");
        };
        let [a, b, c, d] = address.octets();
        let mac = format!("02:00:{a:02x}:{b:02x}:{c:02x}:{d:02x}");
        let device = format!("net_virtio_user0,path={socket},queues=1,mac={mac}");
        Ok(vec!["--port".to_owned(), device])
    }

    /// The command line of the switch: first the clients' port, then one for each host of a node. `faults`: the seed of what it loses.
    ///
    /// # Errors
    ///
    /// When the path of a socket is too long.
    pub fn switch_arguments(
        self,
        directory: &Path,
        hosts: impl Iterator<Item = u8>,
        idle: Idle,
        faults: Option<u64>,
    ) -> anyhow::Result<Vec<String>> {
        let (mut devices, mut ports) = (Vec::new(), Vec::new());
        for place in core::iter::once(0).chain(hosts) {
            if place == 0 || self != Self::Vhost {
                devices.extend([
                    "--vdev".to_owned(),
                    format!("net_af_packet{place},iface={UPLINK}{place}"),
                ]);
                ports.extend(["--port".to_owned(), format!("net_af_packet{place}")]);
            } else {
                let device =
                    format!("net_vhost{place},iface={},queues=1", socket(directory, place)?);
                ports.extend(["--port".to_owned(), device]);
            }
        }
        let idle = match idle {
            Idle::Spin => "spin",
            Idle::Yield => "yield",
            Idle::Sleep => "sleep",
            Idle::Auto => "auto",
        };
        let admin = self.switch_admin().to_string();
        let own = ["--", "--admin", &admin, "--idle", idle].map(str::to_owned);
        let faults = faults.map(|seed| ["--faults".to_owned(), seed.to_string()]);
        let words = dpdk(1, SWITCH_MEMORY).into_iter().chain(devices).chain(own);
        Ok(words.chain(faults.into_iter().flatten()).chain(ports).collect())
    }
}

/// The EAL's arguments of the process of all nodes.
#[cfg(feature = "dpdk")]
pub(crate) fn eal_of_inproc() -> Vec<String> {
    eal(1, MEMORY_OF_ALL)
}

/// The choice of DPDK on a command line, with its own arguments.
fn dpdk(lcores: u8, memory: &str) -> Vec<String> {
    let choice = ["--dpdk".to_owned()];
    choice.into_iter().chain(eal(lcores, memory)).collect()
}

/// A value for `--lcores` with which threads may run on any core. Several processes share the cores here.
pub(crate) fn lcores(count: u8) -> String {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let each = (0..count).map(|lcore| format!("{lcore}@(0-{})", cores - 1));
    each.collect::<Vec<_>>().join(",")
}

/// DPDK's own arguments for virtual devices.
fn eal(threads: u8, memory: &str) -> Vec<String> {
    let lcores = lcores(threads);
    let words = ["--lcores", &lcores, "--no-huge", "-m", memory, "--no-pci"];
    words.into_iter().chain(["--no-shconf", "--no-telemetry"]).map(str::to_owned).collect()
}

/// Where a node and the switch meet.
fn socket(directory: &Path, host: u8) -> anyhow::Result<String> {
    check_socket(&directory.join(format!("switch-{host}.sock")))
}

/// The path of a socket, if it can be one.
///
/// # Errors
///
/// When it is too long.
pub(crate) fn check_socket(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().filter(|path| path.len() <= SOCKET_MAX && !path.contains(','));
    text.map(str::to_owned).with_context(|| {
        let path = path.display();
        format!("{path}: a socket's path takes {SOCKET_MAX} bytes and no comma; set XDG_RUNTIME_DIR, or choose a shorter --name")
    })
}
