//! Chooses a DPDK port, and decides whether the node may start it.
//!
//! The module does not use DPDK. A node passes the ports that its EAL has opened, and `doctor` those that an EAL would
//! open. Both therefore come to the same result.
//!
//! Invariants:
//! - N1. The host never loses traffic to a port. A bifurcated driver leaves the NIC's interface to the kernel, and
//!   takes all its frames once the port starts. If the host uses that interface, the port is isolated or refused.
//! - N2. A bond, a fail-safe device or a Hyper-V NIC is preferred to the NICs below it.

mod host;
mod interface;
mod routing;
#[cfg(test)]
mod tests;

use core::net::IpAddr;

use thiserror::Error;

pub use host::Host;
#[cfg(feature = "dpdk")]
pub(crate) use interface::interface_below;
pub use interface::{NoInterface, check_interface};
pub use routing::{Routing, SharedNic};

/// The port argument that leaves the choice to [`Host::choose`].
pub const AUTO: &str = "auto";

pub(crate) const BOND: &str = "net_bonding";
const FAILSAFE: &str = "net_failsafe";
pub(crate) const TAP: &str = "net_tap";

/// Drivers of devices that consist of other ports.
pub(crate) const UPPER: [&str; 3] = [BOND, FAILSAFE, "net_netvsc"];

/// The bifurcated drivers: the kernel's, and DPDK's.
const BIFURCATED: [(&str, &str); 4] = [
    ("mlx5_core", "mlx5_pci"),
    ("mlx5_core.sf", "mlx5_auxiliary"),
    ("mlx4_core", "net_mlx4"),
    ("mana", MANA),
];

/// The bifurcated driver that has no flow rules.
const MANA: &str = "net_mana";

/// DPDK's driver for a NIC that keeps this kernel driver. `None` if DPDK needs the NIC for itself.
#[must_use]
pub fn bifurcated_driver(kernel_driver: &str) -> Option<&'static str> {
    BIFURCATED.iter().find(|(kernel, _)| *kernel == kernel_driver).map(|&(_, driver)| driver)
}

/// A port of the EAL.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Candidate {
    /// The port's name.
    pub name: String,
    driver: String,
    /// The device's arguments, without its name.
    arguments: String,
    /// The kernel interface whose frames the port would take.
    interface: Option<String>,
}

/// How the node uses a port.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Access {
    /// The port receives all frames for its MAC address.
    Exclusive,
    /// The host uses the NIC too, so the port receives only the flows that the node asks for.
    #[non_exhaustive]
    Isolated {
        /// The NIC's kernel interface.
        interface: String,
        /// What the host uses it for, such as `eth0 has the default route`.
        usage: String,
    },
}

/// Starting a port would take traffic from the host.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{cause}")]
#[non_exhaustive]
pub struct Refusal {
    /// What the host uses the NIC for, and why it cannot be shared.
    pub cause: String,
    /// The suggested remedy.
    pub remedy: &'static str,
}

pub(crate) const OTHER_NIC: &str =
    "select a NIC that the host does not use, with `-a` before `--`, or run the node with --xdp";

/// The remedy for a bond with wrong arguments.
pub const BOND_FORM: &str = "give the bond a numeric mode and ports of the EAL, as in net_bonding0,mode=1,\
    slave=0000:03:00.0,slave=0000:03:00.1. From DPDK 23.11 on, write `member` for `slave`";

impl Candidate {
    pub(crate) fn is_bond(&self) -> bool {
        self.driver == BOND
    }

    pub(crate) fn is_upper(&self) -> bool {
        UPPER.contains(&self.driver.as_str())
    }

    fn member_names(&self) -> impl Iterator<Item = &str> {
        // DPDK 23.11 renamed the argument.
        let named = values(&self.arguments, "member").chain(values(&self.arguments, "slave"));
        named.filter(|_| self.is_bond())
    }

    /// The NICs that a bond's arguments name.
    pub fn members<'a>(&'a self, all: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        self.member_names().filter_map(|name| find(all, name))
    }

    /// Why DPDK would not start this port, if it is a bond with wrong arguments. [`BOND_FORM`] is the remedy.
    #[must_use]
    pub fn bond_error(&self, all: &[Self]) -> Option<String> {
        let is_mode = |mode: &str| matches!(mode.parse(), Ok(0..=6_u8));
        if !self.is_bond() {
            None
        } else if !values(&self.arguments, "mode").any(is_mode) {
            Some("it has no mode from 0 to 6".to_owned())
        } else if self.member_names().next().is_none() {
            Some("it has no members".to_owned())
        } else {
            let unknown = self.member_names().find(|name| find(all, name).is_none())?;
            Some(format!("the EAL would have no port {unknown}"))
        }
    }

    /// Whether this is a fail-safe device that owns `other`. The EAL does not offer such a port.
    #[must_use]
    pub fn owns(&self, other: &Self) -> bool {
        let names = |device: &str| {
            device.split(',').next() == Some(&other.name) || pci_address(device) == other.name
        };
        self.sub_devices().any(names)
    }

    /// The device strings in a fail-safe device's arguments.
    fn sub_devices(&self) -> impl Iterator<Item = &str> {
        let parts = self.arguments.split("dev(").skip(1).filter(|_| self.driver == FAILSAFE);
        parts.filter_map(|part| Some(part.split_once(')')?.0))
    }
}

/// The values of a key in `key=value,…`.
fn values<'a>(arguments: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    arguments.split(',').filter_map(move |pair| pair.strip_prefix(key)?.strip_prefix('='))
}

/// The port with this number, name or PCI address. The address may lack its domain.
#[must_use]
pub fn find<'a>(all: &'a [Candidate], asked: &str) -> Option<&'a Candidate> {
    let by_number = asked.parse().ok().and_then(|number: usize| all.get(number));
    let address = pci_address(asked);
    by_number.or_else(|| all.iter().find(|port| port.name == asked || port.name == address))
}

/// The address of a PCI device string as sysfs writes it: `0000:03:00.0` for `03:00.0,vectorized=1`.
#[must_use]
pub fn pci_address(device: &str) -> String {
    let address = device.split(',').next().unwrap_or_default().to_lowercase();
    if address.matches(':').count() == 1 { format!("0000:{address}") } else { address }
}

/// The order in which ports are preferred.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Rank {
    HasDataAddress,
    Upper,
    /// Bound to DPDK, or virtual. The operator has set it up for this purpose.
    Dedicated,
    InDataSubnet,
    Idle,
    InUse,
    Refused,
    BondMember,
}

impl Host {
    /// Describes a port. `device` is its device string, such as `0000:03:00.0` or `net_tap0,remote=eth0`. `interface`
    /// is the kernel interface that the driver reports, if any.
    #[must_use]
    pub fn port(
        &self,
        name: &str,
        driver: &str,
        device: &str,
        interface: Option<String>,
    ) -> Candidate {
        let (address, arguments) = device.split_once(',').unwrap_or((device, ""));
        let interface = if driver == TAP {
            values(arguments, "remote").next().map(str::to_owned)
        } else if BIFURCATED.iter().any(|&(_, bifurcated)| bifurcated == driver) {
            interface.or_else(|| self.interface_of_pci(address))
        } else {
            None
        };
        let [name, driver, arguments] = [name, driver, arguments].map(str::to_owned);
        Candidate { name, driver, arguments, interface }
    }

    /// Describes the port that the EAL would create for a device string.
    #[must_use]
    pub fn predict(&self, device: &str) -> Candidate {
        let (name, address) = (device.split(',').next().unwrap_or_default(), pci_address(device));
        if let Some(kernel_driver) = self.pci_driver(&address) {
            let driver = bifurcated_driver(&kernel_driver).unwrap_or_default();
            return self.port(&address, driver, &address, None);
        }
        let drivers = [(BOND, BOND), ("eth_bond", BOND), (FAILSAFE, FAILSAFE), (TAP, TAP)];
        let driver = drivers.iter().find(|(prefix, _)| name.starts_with(prefix));
        self.port(name, driver.map_or("", |(_, driver)| driver), device, None)
    }

    /// The port for a node with the address `data`, unless the operator names one. Of equally suitable ports, it is the
    /// first. `None` if there is no port.
    #[must_use]
    pub fn choose<'a>(&self, all: &'a [Candidate], data: Option<IpAddr>) -> Option<&'a Candidate> {
        all.iter().min_by_key(|port| self.rank(port, all, data))
    }

    fn rank(&self, port: &Candidate, all: &[Candidate], data: Option<IpAddr>) -> Rank {
        if all.iter().flat_map(|bond| bond.members(all)).any(|member| member == port) {
            return Rank::BondMember;
        }
        // Also if it is refused. The NICs below it are no alternative.
        if port.is_upper() {
            return Rank::Upper;
        }
        match (self.judge(port, all, None), data) {
            (Err(_), _) => Rank::Refused,
            (Ok(Access::Exclusive), _) if port.interface.is_some() => Rank::Idle,
            (Ok(Access::Exclusive), _) => Rank::Dedicated,
            (Ok(Access::Isolated { interface, .. }), Some(data)) if self.has(&interface, data) => {
                Rank::HasDataAddress
            }
            (Ok(Access::Isolated { interface, .. }), Some(data))
                if self.is_on_link(&interface, data) =>
            {
                Rank::InDataSubnet
            }
            (Ok(Access::Isolated { .. }), _) => Rank::InUse,
        }
    }

    /// How a node in this VLAN may use `port`, which is one of `all` (N1).
    ///
    /// # Errors
    ///
    /// [`Refusal`] if the host uses the NIC, and the port cannot be isolated.
    pub fn judge(
        &self,
        port: &Candidate,
        all: &[Candidate],
        vlan: Option<u16>,
    ) -> Result<Access, Refusal> {
        let refuse = |cause, remedy| Err(Refusal { cause, remedy });
        let sub_devices = port.sub_devices().map(|device| self.predict(device));
        for lower in port.members(all).cloned().chain(sub_devices) {
            if let Some(usage) = lower.interface.and_then(|interface| self.usage(&interface)) {
                return refuse(
                    format!("{usage}, and {} would take its traffic", lower.name),
                    "build the device from NICs that the host does not use, or remove the host's addresses from them",
                );
            }
        }
        let Some(interface) = port.interface.clone() else { return Ok(Access::Exclusive) };
        if let Some(master) = self.master(&interface) {
            let remedy = if self.is_synthetic(&master) {
                "this is the virtual function of a Hyper-V NIC. Bind a second Hyper-V NIC to uio_hv_generic, as \
                 docs/operations/clouds.md describes"
            } else {
                OTHER_NIC
            };
            return refuse(format!("{interface} is part of the host's interface {master}"), remedy);
        }
        let Some(usage) = self.usage(&interface) else { return Ok(Access::Exclusive) };
        if port.driver == MANA {
            return refuse(format!("{usage}, and {MANA} cannot isolate flows"), OTHER_NIC);
        }
        match vlan {
            Some(vlan) if self.vlan_interface(&interface, vlan).is_none() => refuse(
                format!("{usage}, and the kernel's VLAN filter on it does not pass VLAN {vlan}"),
                "add the VLAN to the host: ip link add link INTERFACE name vlanID up type vlan id ID",
            ),
            _ => Ok(Access::Isolated { interface, usage }),
        }
    }
}
