//! The network options that [`Network`] does not cover: PCI NICs, RDMA devices and IPv6.
//!
//! PCI NICs must be connected to one switch. The lab is otherwise that of [`Network::AfPacket`]: each node has a namespace
//! for its admin address. The clients' NIC is moved into the clients' namespace, and the kernel moves it back
//! when the lab ends.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::Args;
use hovercraft_config::Threads;
use serde::{Deserialize, Serialize};

use super::{Namespaces, Network};
use crate::cluster::Plan;
use crate::wire::{self, Wire};

/// The NICs, address family and encryption of a lab. The default is virtual devices, IPv4 and clear text.
#[derive(Args, Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Nics {
    /// With `run`: use DPDK on these NICs, one per node. They must be bound to vfio-pci (deploy/host.sh).
    #[arg(
        long,
        global = true,
        value_name = "PCI ADDRESSES",
        value_delimiter = ',',
        requires = "client_nic"
    )]
    pub pci: Vec<String>,
    /// With --pci: the interface that clients use, connected to the same switch. It loses its addresses.
    #[arg(long, global = true, value_name = "INTERFACE", requires = "pci")]
    pub client_nic: Option<String>,
    /// With `up`, `run` and `chaos`: the nodes use these RDMA devices in turn, and have loopback addresses.
    #[arg(long, global = true, value_name = "DEVICES", value_delimiter = ',', conflicts_with_all = ["pci", "ipv6"])]
    #[serde(default)]
    pub rdma: Vec<String>,
    /// With `up`, `run` and `chaos`: use IPv6, in namespaces that have no IPv4 address.
    #[arg(long, global = true, conflicts_with = "pci")]
    #[serde(default)]
    pub ipv6: bool,
    /// With `up`, `run` and `chaos`: give the clients keys, and require encryption, as --preset init does.
    #[arg(long, global = true)]
    #[serde(default)]
    pub encryption: bool,
}

impl Nics {
    /// Whether the nodes are on PCI NICs.
    #[must_use]
    pub fn are_used(&self) -> bool {
        !self.pci.is_empty()
    }

    /// Translates one of [`Network`]'s IPv4 addresses to this lab's family. 10.71.0.5 becomes fd00:71::5.
    pub(crate) fn ip(&self, address: IpAddr) -> IpAddr {
        let (true, IpAddr::V4(ipv4)) = (self.ipv6, address) else { return address };
        // Decimal digits are read as hexadecimal ones, so that both addresses look alike.
        let [_, network, third, host] = ipv4
            .octets()
            .map(|it| u16::from(it / 100) << 8 | u16::from(it / 10 % 10) << 4 | u16::from(it % 10));
        match ipv4.is_multicast() {
            true => Ipv6Addr::new(0xff15, 0, 0, 0, 0, 0, third, host).into(),
            false => Ipv6Addr::new(0xfd00, network, 0, 0, 0, 0, 0, host).into(),
        }
    }

    /// Like [`Self::ip`], for an address with a port.
    pub(crate) fn address(&self, address: SocketAddr) -> SocketAddr {
        SocketAddr::new(self.ip(address.ip()), address.port())
    }

    /// The arguments of `ip address add` for one of [`Network`]'s addresses.
    pub(super) fn assignment(&self, address: IpAddr) -> String {
        format!("{}/{}", self.ip(address), if self.ipv6 { "64 nodad" } else { "24" })
    }

    pub(crate) fn check(&self, plan: &Plan, network: Network) -> anyhow::Result<()> {
        ensure!(
            !self.ipv6 || network.has_namespaces(),
            "--ipv6 needs network namespaces: run as root, without --loopback or --wire inproc"
        );
        ensure!(
            !self.ipv6 || (!plan.has_aggregator() && plan.in_kernel.is_empty()),
            "--ipv6: aggregators, middleboxes and BPF offloads support only IPv4"
        );
        ensure!(self.rdma.is_empty() || plan.loopback, "--rdma needs loopback addresses");
        if !self.are_used() {
            return Ok(());
        }
        let is_direct = plan.faults.is_none() && !plan.bmv2 && !plan.loopback;
        ensure!(
            is_direct && plan.wire == Some(Wire::AfPacket),
            "nodes on PCI NICs support neither another wire nor packet faults"
        );
        let (nics, hosts) = (self.pci.len(), plan.host_count());
        ensure!(nics >= hosts.into(), "--pci names {nics} NICs for {hosts} nodes");
        Ok(())
    }

    /// The arguments before `--` on the command line of the node on this host.
    pub(crate) fn back_end(&self, host: u8, threads: Threads) -> Option<Vec<String>> {
        if let Some(device) = self.rdma.iter().cycle().nth(usize::from(host).saturating_sub(1)) {
            return Some(vec!["--rdma".to_owned(), device.clone()]);
        }
        let nic = self.pci.get(usize::from(host).checked_sub(1)?)?;
        let lcores = wire::lcores(if threads == Threads::Inline { 1 } else { 2 });
        let words = ["--dpdk", "--lcores", &lcores, "-a", nic, "--in-memory", "--no-telemetry"];
        Some(words.map(str::to_owned).to_vec())
    }

    /// The wire's name for JSON output, and its description for the user.
    pub(crate) fn describe(&self, network: Network) -> (&'static str, String) {
        let (pci, rdma) = (self.pci.join(", "), self.rdma.join(", "));
        match &self.client_nic {
            Some(clients) => (
                "pci",
                format!(
                    "nodes on DPDK on the PCI NICs {pci}, real IP multicast, clients on kernel UDP on {clients}"
                ),
            ),
            None if !rdma.is_empty() => (
                "rdma",
                format!("nodes on the RDMA devices {rdma}, clients on {}", network.describe()),
            ),
            None if self.ipv6 => (
                network.word(),
                network.describe().replace("10.71.0.0/24", "fd00:71::/64, no IPv4"),
            ),
            None => (network.word(), network.describe()),
        }
    }
}

impl Namespaces {
    /// Replaces the clients' veth by their NIC, if they have one.
    pub(crate) fn connect_clients(&self, nics: &Nics) -> anyhow::Result<()> {
        let Some(nic) = &nics.client_nic else { return Ok(()) };
        self.ip(1, "link del eth0\n")?;
        let mut ip = Command::new("ip");
        let moved = ip.args(["link", "set", "dev", nic, "netns", &self.path(1)?]).output();
        let moved = moved.context("cannot run `ip`")?;
        ensure!(
            moved.status.success(),
            "--client-nic {nic}: {}",
            String::from_utf8_lossy(&moved.stderr)
        );
        let address = Network::AfPacket.client();
        self.ip(1, &format!("addr add {address}/24 dev {nic}\nlink set dev {nic} up\nroute add 224.0.0.0/4 dev {nic}\n"))
    }
}
