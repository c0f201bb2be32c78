//! What the kernel knows about a PCI device that DPDK drives.

use std::fs;
use std::io;
use std::path::Path;

use crate::memlock;

const DEVICES: &str = "/sys/bus/pci/devices";

/// The kernel driver of a PCI device. `None` for a device that is gone, unbound or not on PCI.
pub(super) fn kernel_driver(device: &str) -> Option<String> {
    let link = fs::read_link(Path::new(DEVICES).join(device).join("driver")).ok()?;
    Some(link.file_name()?.to_string_lossy().into_owned())
}

/// Fails when VFIO cannot pin `mapped` bytes for the device. The EAL only logs that, and the device then receives
/// nothing.
pub(super) fn check_memlock(device: &str, mapped: u64) -> io::Result<()> {
    let group = fs::read_to_string(Path::new(DEVICES).join(device).join("iommu_group/name"));
    let pins = kernel_driver(device).as_deref() == Some("vfio-pci")
        && !group.is_ok_and(|name| name.trim() == "vfio-noiommu");
    match memlock::limit().filter(|&limit| pins && limit < mapped) {
        Some(limit) => Err(io::Error::other(format!(
            "VFIO must lock {} MiB, and this process may lock {} KiB",
            mapped >> 20,
            limit >> 10
        ))),
        None => Ok(()),
    }
}
