//! The advice for an unprepared host that has the package hovercraft-dpdk.

use super::{Machine, cores, list, memory};

/// Whether the node is meant for the units of the package, which do not run virtual devices.
pub(super) fn is_packaged(machine: &Machine) -> bool {
    !machine.subject.eal.is_virtual
        && machine.root.has("usr/lib/systemd/system/hovercraft-host.service")
}

/// The advice for a host that `hovercraft-host.service` should have prepared. Another `apply --persist` would replace
/// the saved options.
pub(super) fn saved(machine: &Machine) -> Option<String> {
    let advice = "systemctl restart hovercraft-host   (it applies the saved options; if that fails, \
                  `journalctl -u hovercraft-host` has the remedy)";
    (is_packaged(machine) && machine.root.has("etc/default/hovercraft-host"))
        .then(|| advice.to_owned())
}

/// The command that prepares the host for this node, also for later boots. Without `devices`, it chooses the NIC.
pub(super) fn command(machine: &Machine, devices: &[&str]) -> Option<String> {
    let address =
        machine.subject.member.map_or("DATA_ADDRESS".to_owned(), |it| it.data.ip().to_string());
    let mut words = vec![format!("hovercraft-host apply --persist --address {address}")];
    words.extend(cores::isolable(machine).map(|cores| format!("--cores {}", list(&cores))));
    let pages = memory::advised_pages(machine);
    words.extend((pages > memory::USUAL_PAGES).then(|| format!("--hugepages-2m {pages}")));
    words.extend(devices.iter().map(|device| format!("--device {device}")));
    is_packaged(machine).then(|| format!("{}   (`undo` reverts this)", words.join(" ")))
}
