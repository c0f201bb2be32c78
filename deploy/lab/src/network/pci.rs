//! Nodes on PCI NICs instead of virtual devices. All the NICs must be connected to one switch.
//!
//! The lab is otherwise that of [`Network::AfPacket`]: each node has a namespace for its admin address. The clients' NIC is moved
//! into the clients' namespace, and the kernel moves it back when the lab ends.

use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::Args;
use hovercraft_config::Threads;
use serde::{Deserialize, Serialize};

use super::{Namespaces, Network};
use crate::cluster::Plan;
use crate::wire::{self, Wire};

/// The NICs of a lab. The default is none.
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
}

impl Nics {
    /// Whether the nodes are on PCI NICs.
    #[must_use]
    pub fn are_used(&self) -> bool {
        !self.pci.is_empty()
    }

    pub(crate) fn check(&self, plan: &Plan) -> anyhow::Result<()> {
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
        let nic = self.pci.get(usize::from(host).checked_sub(1)?)?;
        let lcores = wire::lcores(if threads == Threads::Inline { 1 } else { 2 });
        let words = ["--dpdk", "--lcores", &lcores, "-a", nic, "--in-memory", "--no-telemetry"];
        Some(words.map(str::to_owned).to_vec())
    }

    pub(crate) fn describe(&self) -> Option<String> {
        let (nodes, clients) = (self.pci.join(", "), self.client_nic.as_ref()?);
        Some(format!(
            "nodes on DPDK on the PCI NICs {nodes}, real IP multicast, clients on kernel UDP on {clients}"
        ))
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
