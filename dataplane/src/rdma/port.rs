//! Finds a device's port and GID in sysfs, without libibverbs.

use core::net::{IpAddr, Ipv6Addr};
use std::fs;
use std::path::Path;

use thiserror::Error;

use crate::interface::interface_of;

const DEVICES: &str = "sys/class/infiniband";

/// An RDMA device cannot be used.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{cause}; {remedy}")]
#[non_exhaustive]
pub struct RdmaError {
    /// What is wrong.
    pub cause: String,
    /// How to correct it.
    pub remedy: String,
}

impl RdmaError {
    pub(super) fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { cause: cause.into(), remedy: remedy.into() }
    }
}

/// The current state of a port.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Port {
    /// The device's name.
    pub device: String,
    /// The port's number, from 1.
    pub number: u8,
    /// The state as the kernel names it, such as `ACTIVE`, `INIT` or `DOWN`.
    pub state: String,
    /// Whether the link is Ethernet (RoCE) instead of InfiniBand.
    pub is_ethernet: bool,
    /// The index and value of the selected GID. `None` if the port has no usable one.
    pub gid: Option<(u8, Ipv6Addr)>,
}

fn text(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<_> =
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort_by_key(|name| (name.len(), name.clone()));
    names
}

impl Port {
    /// Finds `DEVICE`, `DEVICE:PORT` or `DEVICE:PORT:GID_INDEX` in the sysfs below `root`.
    ///
    /// Among the matching ports, this prefers the one that has the address `own`, and then an active one with a usable
    /// GID. An empty name matches all supported devices. On RoCE, the default GID is a RoCE v2 GID: that of `own`, or
    /// else the first that is not link-local.
    ///
    /// # Errors
    ///
    /// Fails if the device or port does not exist, or if the device is neither InfiniBand nor RoCE.
    pub fn find(root: &Path, choice: &str, own: Option<IpAddr>) -> Result<Self, RdmaError> {
        let mut parts = choice.splitn(3, ':');
        let name = parts.next().unwrap_or_default();
        let mut number = || {
            let malformed = |_| {
                RdmaError::new(
                    format!("`{choice}` is malformed"),
                    "write mlx5_0, mlx5_0:PORT or mlx5_0:PORT:GID_INDEX",
                )
            };
            parts.next().map(|part| part.parse::<u8>().map_err(malformed)).transpose()
        };
        let (wanted_port, wanted_gid) = (number()?, number()?);
        let devices = names(&root.join(DEVICES));
        if devices.is_empty() {
            let remedy =
                "load the NIC's RDMA driver, such as with `modprobe mlx5_ib`, or use kernel UDP";
            return Err(RdmaError::new("this machine has no RDMA device", remedy));
        }
        let interface = own.and_then(interface_of);
        let rank = |port: &Self| {
            // An IPoIB address is in no GID.
            let interfaces = root.join(DEVICES).join(&port.device).join("device/net");
            let has_own = port.gid.is_some_and(|(_, gid)| Some(gid.to_canonical()) == own)
                || interface.as_ref().is_some_and(|name| interfaces.join(name).exists());
            (!has_own, !port.is_active(), port.gid.is_none())
        };
        let best_of = |device: &String| {
            let directory = root.join(DEVICES).join(device);
            check_kind(&directory, device)?;
            let numbers = names(&directory.join("ports"));
            let ports = numbers
                .iter()
                .filter_map(|number| Self::read(&directory, (device, number), wanted_gid, own))
                .filter(|port| wanted_port.is_none_or(|it| it == port.number));
            ports.min_by_key(rank).ok_or_else(|| {
                RdmaError::new(
                    format!("{device} has no such port"),
                    format!("choose one of these: {}", numbers.join(", ")),
                )
            })
        };
        let found = devices.iter().filter(|device| name.is_empty() || *device == name).map(best_of);
        found.min_by_key(|port| port.as_ref().map(rank).map_err(drop)).unwrap_or_else(|| {
            Err(RdmaError::new(
                format!("there is no RDMA device {name}"),
                format!("choose one of these: {}", devices.join(", ")),
            ))
        })
    }

    fn read(
        directory: &Path,
        (device, number): (&str, &str),
        wanted_gid: Option<u8>,
        own: Option<IpAddr>,
    ) -> Option<Self> {
        let port = directory.join("ports").join(number);
        let is_ethernet = text(&port.join("link_layer"))? == "Ethernet";
        let state = text(&port.join("state"))?.rsplit(' ').next()?.to_owned();
        let (number, gid) = (number.parse().ok()?, gid(&port, is_ethernet, wanted_gid, own));
        Some(Self { device: device.to_owned(), number, state, is_ethernet, gid })
    }

    /// Whether the port can carry packets.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.state == "ACTIVE"
    }
}

/// Refuses a device whose reliable connections need a connection manager, or that has none. `node_type` reads like
/// `1: CA`.
fn check_kind(directory: &Path, device: &str) -> Result<(), RdmaError> {
    let kind = text(&directory.join("node_type")).unwrap_or_default();
    match kind.split_once(": ").map(|(_, name)| name) {
        Some("RNIC") => Err(RdmaError::new(
            format!("{device} uses iWARP, which is not supported"),
            "switch the NIC to RoCE, or use kernel UDP",
        )),
        Some("unspecified" | "usNIC" | "usNIC UDP") => Err(RdmaError::new(
            format!(
                "{device} is neither InfiniBand nor RoCE, and devices such as EFA are not supported"
            ),
            "use kernel UDP, AF_XDP or DPDK",
        )),
        _ => Ok(()),
    }
}

/// Selects a GID. An entry that is not in use reads as zero, or cannot be read.
fn gid(
    port: &Path,
    is_ethernet: bool,
    wanted: Option<u8>,
    own: Option<IpAddr>,
) -> Option<(u8, Ipv6Addr)> {
    let read = |index: u8| {
        let gid: Ipv6Addr = text(&port.join(format!("gids/{index}")))?.parse().ok()?;
        (!gid.is_unspecified()).then_some((index, gid))
    };
    if wanted.is_some() || !is_ethernet {
        return read(wanted.unwrap_or(0));
    }
    let is_v2 = |index: &u8| {
        text(&port.join(format!("gid_attrs/types/{index}"))).is_some_and(|kind| kind == "RoCE v2")
    };
    let indexes = names(&port.join("gids")).into_iter().filter_map(|name| name.parse().ok());
    let routable =
        indexes.filter(is_v2).filter_map(read).filter(|(_, gid)| !gid.is_unicast_link_local());
    // Both ends need GIDs of one family.
    let rank = |gid: IpAddr| own.map(|own| (gid != own, gid.is_ipv4() != own.is_ipv4()));
    routable.min_by_key(|(_, gid)| rank(gid.to_canonical()))
}
