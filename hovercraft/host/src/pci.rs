//! Reads a PCI device from sysfs.

use std::fs;
use std::path::Path;

use crate::Root;

const DEVICES: &str = "/sys/bus/pci/devices";
pub(crate) const DRIVERS: &str = "/sys/bus/pci/drivers";
pub(crate) const VFIO: &str = "vfio-pci";

/// Kernel drivers that give a device to DPDK.
pub const USER_SPACE_DRIVERS: [&str; 3] = [VFIO, "igb_uio", "uio_pci_generic"];

/// The PCI vendors of NVIDIA's ConnectX and of Microsoft's MANA.
const BIFURCATED: [&str; 2] = ["0x15b3", "0x1414"];

/// A PCI device, which need not exist. Each method reads its present state.
#[derive(Clone, Debug)]
pub struct Pci<'a> {
    root: &'a Root,
    address: String,
}

impl<'a> Pci<'a> {
    /// The device at an address such as `0000:03:00.0`.
    pub fn new(root: &'a Root, address: &str) -> Self {
        Self { root, address: address.to_owned() }
    }

    /// The machine's NICs, in the order of their addresses.
    pub fn nics(root: &'a Root) -> impl Iterator<Item = Self> {
        root.names(DEVICES)
            .into_iter()
            .map(move |address| Self { root, address })
            .filter(Self::is_nic)
    }

    /// Its address.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn exists(&self) -> bool {
        self.root.has(&self.path(""))
    }

    pub(crate) fn path(&self, file: &str) -> String {
        format!("{DEVICES}/{}/{file}", self.address)
    }

    /// The contents of one of its files, such as `vendor`. Empty if it is unreadable.
    pub fn text(&self, file: &str) -> String {
        self.root.text(&self.path(file)).unwrap_or_default()
    }

    /// Whether it has class 02, that of network controllers.
    pub(crate) fn is_nic(&self) -> bool {
        self.text("class").starts_with("0x02")
    }

    /// Its kernel driver.
    pub fn driver(&self) -> Option<String> {
        self.root.link(&self.path("driver"))
    }

    /// Whether its driver gives it to DPDK.
    pub(crate) fn is_bound(&self) -> bool {
        self.driver().is_some_and(|driver| USER_SPACE_DRIVERS.contains(&driver.as_str()))
    }

    /// Whether it keeps its kernel driver while DPDK uses it.
    pub(crate) fn is_bifurcated(&self) -> bool {
        BIFURCATED.contains(&self.text("vendor").as_str())
    }

    /// The only driver that may bind it. Empty if any may.
    pub(crate) fn driver_override(&self) -> String {
        Some(self.text("driver_override")).filter(|name| name != "(null)").unwrap_or_default()
    }

    /// Its NUMA node, if it reports one.
    pub fn numa_node(&self) -> Option<usize> {
        self.text("numa_node").parse().ok()
    }

    /// Its IOMMU group.
    pub fn group(&self) -> Option<String> {
        self.root.link(&self.path("iommu_group"))
    }

    /// The devices of its IOMMU group that keep VFIO from opening the group, with their drivers.
    pub fn group_conflicts(&self) -> Vec<(String, String)> {
        let conflict = |other: String| {
            let driver = Self::new(self.root, &other).driver()?;
            (![VFIO, "pcieport", "pci-stub"].contains(&driver.as_str())).then_some((other, driver))
        };
        let members = self.root.names(&self.path("iommu_group/devices"));
        members.into_iter().filter_map(conflict).collect()
    }

    /// Its kernel interfaces, including those of a virtio device behind it.
    pub fn interfaces(&self) -> Vec<String> {
        let below = self.root.names(&self.path("")).into_iter();
        let virtio = below.filter(|name| name.starts_with("virtio")).map(|name| name + "/net");
        let directories = virtio.chain(["net".to_owned()]);
        directories.flat_map(|directory| self.root.names(&self.path(&directory))).collect()
    }

    /// The file through which a process opens it on UIO or VFIO.
    pub(crate) fn device_file(&self) -> Option<String> {
        if let Some(name) = self.root.names(&self.path("uio")).first() {
            return Some(format!("/dev/{name}"));
        }
        let group = self.group()?;
        let without_iommu = format!("/dev/vfio/noiommu-{group}");
        Some(if self.root.has(&without_iommu) {
            without_iommu
        } else {
            format!("/dev/vfio/{group}")
        })
    }

    /// Checks that no process has the device's file open. Unbinding the device would then wait for ever.
    ///
    /// # Errors
    ///
    /// A text with the IDs of those processes. Only root sees the files of other users.
    pub fn check_unused(&self) -> Result<(), String> {
        let Some(file) = self.device_file() else { return Ok(()) };
        let has_it_open = |process: &u32| {
            let open = fs::read_dir(self.root.at(&format!("/proc/{process}/fd")));
            let mut open = open.into_iter().flatten().flatten();
            open.any(|it| fs::read_link(it.path()).is_ok_and(|target| target == Path::new(&file)))
        };
        let users = self.root.numbered("/proc", "").into_iter().filter(has_it_open);
        let users: Vec<String> = users.map(|process| process.to_string()).collect();
        if users.is_empty() {
            Ok(())
        } else {
            Err(format!("in use by process {}", users.join(" ")))
        }
    }
}
