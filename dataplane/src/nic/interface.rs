//! Checks that the kernel interface of a virtual device exists. DPDK itself would skip the device and continue.

use std::fs;
use std::path::Path;

use thiserror::Error;

/// Drivers whose `iface` is an existing kernel interface. For other drivers it is a socket, or an interface to create.
const ON_INTERFACES: [&str; 4] = ["net_af_packet", "eth_af_packet", "net_af_xdp", "net_pcap"];

/// A virtual device refers to a kernel interface that does not exist.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{device}: interface {asked} does not exist; this network namespace has {present}")]
pub struct NoInterface {
    device: String,
    asked: String,
    present: String,
}

/// The kernel interface that a device such as `net_af_packet0,iface=eth1` sends through.
pub(crate) fn interface_below(device: &str) -> Option<&str> {
    let is_on_one = ON_INTERFACES.iter().any(|name| device.starts_with(name));
    super::values(device, "iface").next().filter(|_| is_on_one)
}

/// Checks the interface of a device such as `net_af_packet0,iface=eth1`. `root` is the directory that contains `proc`.
///
/// # Errors
///
/// [`NoInterface`] lists the interfaces that exist.
pub fn check_interface(device: &str, root: &Path) -> Result<(), NoInterface> {
    let Some(asked) = interface_below(device) else { return Ok(()) };
    // This file shows the process's own network namespace. `/sys` may show another one.
    let Ok(table) = fs::read_to_string(root.join("proc/self/net/dev")) else { return Ok(()) };
    let mut names: Vec<&str> =
        table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim())).collect();
    names.sort_unstable();
    if names.is_empty() || names.contains(&asked) {
        return Ok(());
    }
    Err(NoInterface {
        device: device.to_owned(),
        asked: asked.to_owned(),
        present: names.join(", "),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interface_that_is_not_there_is_told_with_those_that_are() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("proc/self/net")).unwrap();
        let table = "Inter-|   Receive  |  Transmit\n face |bytes    packets\n  eth1: 31 4 0\n";
        fs::write(root.path().join("proc/self/net/dev"), table).unwrap();
        let said = |device| check_interface(device, root.path()).map_err(|error| error.to_string());
        let wrong = said("net_af_packet0,iface=eth0,qpairs=1").unwrap_err();
        assert!(
            wrong.contains("interface eth0 does not exist; this network namespace has eth1"),
            "{wrong}"
        );
        for right in
            ["net_af_packet0,iface=eth1", "net_vhost0,iface=/run/1.sock", "net_tap0,iface=new"]
        {
            assert_eq!(said(right), Ok(()), "{right}");
        }
    }
}
