//! The command line of `hovercraft-host`.

use core::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Parser, ValueEnum, value_parser};

use crate::cores::{self, Cores};
use crate::identity::Identity;
use crate::pci::VFIO;

const AFTER_HELP: &str = "\
Example:
  hovercraft-host apply --persist --address 10.0.1.5

With an IOMMU (intel_iommu=on or amd_iommu=on), VFIO confines the NIC to the memory that the node
maps for it. All devices of an IOMMU group must be bound together. Without an IOMMU, as in most
virtual machines, use --driver uio_pci_generic. --no-iommu needs a kernel with CONFIG_VFIO_NOIOMMU,
which Debian's kernels lack. No NIC is unbound after a failed step.

Each change is recorded in /var/lib/hovercraft-host/state with the previous value, then made, then
verified. Without --persist, only the changes to files survive a reboot. Binding a NIC removes its
addresses, so configure its interface again after `undo`.

Exit status: 0 success, 1 a change failed or was refused, 2 invalid command line.";

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Mode {
    /// Print the commands that `apply` would run, and change nothing (the default)
    Show,
    /// Make the changes, as root. Settings that are already correct are left alone
    Apply,
    /// Revert the changes of `apply`, in reverse order
    Undo,
}

/// Prepares a machine and its NICs for running nodes on DPDK, and reverts those changes.
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-host", version, args_override_self = true, after_help = AFTER_HELP)]
#[command(max_term_width = stdio::help::WIDTH)]
pub struct Options {
    #[arg(value_enum)]
    mode: Vec<Mode>,
    /// Choose the NIC and two cores for a node with this data address, unless --device and --cores name them
    #[arg(long, value_name = "IP", value_parser = ip_address)]
    pub(crate) address: Option<IpAddr>,
    /// Repeat the changes at each boot, and give the NIC and the cores to hovercraft-node-dpdk@.service. It needs
    /// --address, or both --device and --cores. --user then defaults to hovercraft
    #[arg(long)]
    pub(crate) persist: bool,
    /// Bind this NIC (such as 0000:03:00.0) to vfio-pci for DPDK. May be repeated
    #[arg(long = "device", value_name = "PCI", value_parser = pci_address)]
    pub(crate) devices: Vec<String>,
    /// Refuse this NIC if it has another MAC address, unless it is the only unused one. --persist adds this option
    #[arg(long = "mac", value_name = "PCI=MAC")]
    pub(crate) identities: Vec<Identity>,
    /// Cores for the node's threads (such as 2-3). Moves interrupts away and isolates them at boot
    #[arg(long, value_name = "LIST", default_value = "", hide_default_value = true)]
    #[arg(value_parser = |list: &str| cores::parse(list).ok_or("not a list of cores, such as 2-3,6"))]
    pub(crate) cores: Cores,
    /// Minimum number of 2 MiB pages per NUMA node. 0 changes nothing
    #[arg(long, value_name = "N", default_value_t = 512, value_parser = value_parser!(u64).range(..10_000_000))]
    pub(crate) hugepages_2m: u64,
    /// Minimum number of 1 GiB pages per NUMA node
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u64).range(..10_000_000))]
    pub(crate) hugepages_1g: u64,
    /// Let this user run nodes: grants the NICs' VFIO groups, huge pages and unlimited locked memory
    #[arg(long, value_name = "NAME", value_parser = user_name)]
    #[arg(default_value_if("persist", "true", "hovercraft"))]
    pub(crate) user: Option<String>,
    /// Write the boot arguments to /etc/default/grub.d instead of only printing them
    #[arg(long)]
    pub(crate) edit_boot: bool,
    /// Use VFIO without an IOMMU. The NIC can then write to all memory, and the kernel is tainted
    #[arg(long)]
    pub(crate) no_iommu: bool,
    /// `uio_pci_generic` needs no IOMMU, but the NIC can write to all memory and nodes need root's capabilities
    #[arg(long, value_name = "NAME", default_value = VFIO, value_parser = [VFIO, "uio_pci_generic"])]
    pub(crate) driver: String,
    /// Bind a NIC even if it has routes or TCP connections, or is up in a bridge, bond or VLAN. A NIC with the default
    /// route or an SSH connection is always refused
    #[arg(long)]
    pub(crate) force: bool,
    /// Rehearse on a mock tree: use DIR/sys, DIR/proc, DIR/etc and the programs in DIR
    #[arg(long, value_name = "DIR", default_value = "/", value_parser = tree)]
    pub(crate) root: PathBuf,
}

impl Options {
    pub(crate) fn mode(&self) -> Mode {
        self.mode.last().copied().unwrap_or(Mode::Show)
    }

    /// The options that repeat the changes which a reboot loses. No value needs quotes.
    pub(crate) fn at_boot(&self) -> String {
        let mut words = Vec::from_iter(self.devices.iter().map(|it| format!("--device {it}")));
        words.extend(self.identities.iter().map(|identity| format!("--mac {identity}")));
        words.push(format!("--cores {}", cores::list(&self.cores)));
        words.extend(self.user.iter().map(|user| format!("--user {user}")));
        words.push(format!("--driver {}", self.driver));
        words.push(format!("--hugepages-2m {}", self.hugepages_2m));
        words.push(format!("--hugepages-1g {}", self.hugepages_1g));
        words.extend(self.no_iommu.then(|| "--no-iommu".to_owned()));
        words.extend(self.force.then(|| "--force".to_owned()));
        words.join(" ")
    }
}

/// Completes an address to the form in sysfs.
pub(crate) fn pci_address(text: &str) -> Result<String, &'static str> {
    let address = if text.len() == 7 { format!("0000:{text}") } else { text.to_owned() };
    let shape = address.replace(|digit: char| digit.is_ascii_hexdigit(), "0");
    if shape != "0000:00:00.0" || !address.ends_with(|function| ('0'..='7').contains(&function)) {
        return Err("not a PCI address, such as 0000:03:00.0");
    }
    Ok(address.to_lowercase())
}

fn ip_address(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| {
        match text.split_once('/').map(|(address, _)| address.parse::<IpAddr>()) {
            Some(Ok(address)) => format!("give the address without its prefix length: {address}"),
            _ => "not an IP address, such as 10.0.1.5".to_owned(),
        }
    })
}

fn user_name(name: &str) -> Result<String, &'static str> {
    let is_letter = |it: char| it.is_ascii_lowercase() || it == '_';
    let is_allowed = |it: char| is_letter(it) || it.is_ascii_digit() || it == '-';
    let is_valid = name.starts_with(is_letter) && name.chars().all(is_allowed);
    is_valid.then(|| name.to_owned()).ok_or("not a valid user name")
}

fn tree(directory: &str) -> Result<PathBuf, String> {
    let root = Path::new(directory).canonicalize().map_err(|error| error.to_string())?;
    let is_tree = root.join("sys").is_dir() && root.join("proc").is_dir();
    is_tree.then_some(root).ok_or_else(|| "it has no directories sys and proc".to_owned())
}
