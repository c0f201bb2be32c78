//! Selects a lab's network back end, and builds the matching command lines for nodes and the switch.

use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use hovercraft_config::{Idle, Threads};

use crate::cluster::Plan;
use crate::ffi;
use crate::inproc::STEP_NODES;
use crate::network::{self, Network, UPLINK};
use crate::process::{Owned, wait_for_exit};
use crate::slowdown::stretched;

/// A network back end that the user can select.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Wire {
    /// Kernel UDP sockets.
    Udp,
    /// AF_XDP on a veth for each node. Clients use kernel UDP.
    Xdp,
    /// DPDK on a veth for each node (`net_af_packet`). Clients use kernel UDP.
    AfPacket,
    /// DPDK through the software switch. Clients use kernel UDP on an uplink.
    Vhost,
    /// DPDK in one process that steps nodes and client in turn.
    Inproc,
}

/// The DPDK memory of a node in MiB. The lab uses no hugepages, because a killed node would leave them allocated.
const MEMORY: &str = "256";

/// The DPDK memory of the switch in MiB.
const SWITCH_MEMORY: &str = "256";

/// The DPDK memory of the `--wire inproc` process in MiB.
#[cfg(feature = "dpdk")]
const MEMORY_OF_ALL: &str = "512";

/// The longest socket path in bytes (`sockaddr_un` without the terminating zero).
const SOCKET_MAX: usize = 107;

/// Selects the network for a lab. Also returns messages that explain any fallback.
///
/// # Errors
///
/// If the requested wire is unavailable on this machine.
pub fn choose(plan: &Plan) -> anyhow::Result<(Network, Vec<String>)> {
    // A hash of the name and user, so that different labs rarely get the same addresses.
    let bytes = plan.name.bytes().chain(ffi::user().to_le_bytes());
    let number = bytes.fold(7_u8, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte)).max(1);
    let loopback = Network::Loopback { number };
    ensure!(!(plan.bmv2 && plan.loopback), "--switch bmv2: not on loopback addresses");
    if plan.loopback {
        let is_kernel = matches!(plan.wire, None | Some(Wire::Udp));
        ensure!(is_kernel, "DPDK and AF_XDP cannot use loopback addresses");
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
        namespaces.context("--switch bmv2 needs network namespaces")?;
        ensure!(matches!(plan.wire, None | Some(Wire::Udp)), "--switch bmv2: on --wire udp only");
        ensure!(plan.faults.is_none(), "--faults: BMv2 does not support packet faults");
        ensure!(plan.has_aggregator(), "--switch bmv2 needs --mode hovercraft++ or --middlebox N");
        p4_control::bmv2::present()?;
        return Ok((Network::Bmv2, Vec::new()));
    }
    if plan.faults.is_some() {
        namespaces.context("--faults needs network namespaces")?;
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

/// Explains what packet faults require.
pub(crate) const NO_FAULTS: &str = "partitions, loss and delay need the software switch: start the lab as root with \
     `--faults` on --wire udp, xdp, af_packet or vhost";

/// Selects a network with the software switch, which can inject faults.
fn at_switch(plan: &Plan) -> anyhow::Result<Network> {
    let switch = dpdk_possible(&plan.switch_program);
    switch.context("--faults: the software switch is unavailable")?;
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

/// The timeout for probing a program.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that this build of the lab can run nodes on DPDK.
fn inproc_possible(program: &Path) -> anyhow::Result<()> {
    ask(program, &[STEP_NODES])
}

/// Checks that a node or switch program can use DPDK together with kernel UDP clients.
fn dpdk_possible(program: &Path) -> anyhow::Result<()> {
    ask(program, &["--dpdk", "--", "--version"])?;
    let version = Command::new("ethtool").arg("--version").stdin(Stdio::null()).output();
    version.map(drop).context("the program `ethtool` is missing (Debian package ethtool)")
}

/// Runs a program as a probe. If it fails, the error is the first line of its standard error.
fn ask(program: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    ask_within(TIMEOUT, program, arguments)
}

/// Like [`ask`], with another timeout.
pub(crate) fn ask_within(
    timeout: Duration,
    program: &Path,
    arguments: &[&str],
) -> anyhow::Result<()> {
    let mut asked = Command::new(program);
    asked.args(arguments).stdin(Stdio::null());
    let asked = asked.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut asked = asked.with_context(|| format!("cannot run {}", program.display()))?;
    if wait_for_exit(&mut asked, stretched(timeout), &|| false)?.is_none() {
        drop(Owned(asked));
        bail!("{} {} did not exit in time", program.display(), arguments.join(" "));
    }
    let asked = asked.wait_with_output()?;
    if !asked.status.success() {
        let stderr = String::from_utf8_lossy(&asked.stderr);
        let first = stderr.lines().next();
        bail!("{}", first.unwrap_or("the DPDK probe failed without a message"));
    }
    Ok(())
}

impl Network {
    /// The arguments before `--` on a node's command line.
    #[must_use]
    pub fn back_end(self, threads: Threads) -> Vec<String> {
        if !self.is_dpdk() {
            return vec![if self.is_xdp() { "--xdp" } else { "--udp" }.to_owned()];
        }
        let lcores = if threads == Threads::Inline { 1 } else { 2 };
        let mut arguments = dpdk(lcores, MEMORY);
        if matches!(self, Self::AfPacket | Self::AfPacketAtSwitch) {
            arguments.extend(["--vdev", "net_af_packet0,iface=eth0"].map(str::to_owned));
        }
        arguments
    }

    /// The arguments after `--` on a node's command line, apart from configuration and ID. Sockets are in `directory`.
    ///
    /// # Errors
    ///
    /// If a socket path is too long.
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

    /// The switch's command line, with the clients' port first and then one per host. `faults` is the seed of faults.
    ///
    /// # Errors
    ///
    /// If a socket path is too long.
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
        let arguments = dpdk(1, SWITCH_MEMORY).into_iter().chain(devices).chain(own);
        Ok(arguments.chain(faults.into_iter().flatten()).chain(ports).collect())
    }
}

/// The EAL arguments of the `--wire inproc` process.
#[cfg(feature = "dpdk")]
pub(crate) fn eal_of_inproc() -> Vec<String> {
    eal(1, MEMORY_OF_ALL)
}

/// `--dpdk` and the EAL arguments.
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

/// The EAL arguments for virtual devices.
fn eal(threads: u8, memory: &str) -> Vec<String> {
    let lcores = lcores(threads);
    let arguments = ["--lcores", &lcores, "--no-huge", "-m", memory, "--no-pci"];
    arguments.into_iter().chain(["--no-shconf", "--no-telemetry"]).map(str::to_owned).collect()
}

/// The vhost socket between a node and the switch.
fn socket(directory: &Path, host: u8) -> anyhow::Result<String> {
    check_socket(&directory.join(format!("switch-{host}.sock")))
}

/// Checks that a path is usable for a socket.
///
/// # Errors
///
/// If it is too long, is not UTF-8, or contains a comma.
pub(crate) fn check_socket(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().filter(|path| path.len() <= SOCKET_MAX && !path.contains(','));
    text.map(str::to_owned).with_context(|| {
        let path = path.display();
        format!("{path}: a socket path may have at most {SOCKET_MAX} bytes and no comma. Set XDG_RUNTIME_DIR, or choose a shorter --name")
    })
}
