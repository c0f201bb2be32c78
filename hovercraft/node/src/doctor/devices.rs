//! DPDK's libraries, VFIO and IOMMU, network devices with driver and NUMA node.

use super::memory::nodes_of_cores;
use super::{Machine, Verdict, network};

const PCI: &str = "sys/bus/pci/devices";
const GROUPS: &str = "sys/kernel/iommu_groups";
const NO_IOMMU: &str = "sys/module/vfio/parameters/enable_unsafe_noiommu_mode";

/// Where packagers put DPDK, but for the folder of the machine's kind below each.
const LIBRARIES: [&str; 4] = ["usr/lib", "usr/local/lib", "usr/lib64", "usr/local/lib64"];

/// Kernel drivers that leave a device to DPDK, and those beside which DPDK works.
const GIVES_UP: [&str; 3] = ["vfio-pci", "igb_uio", "uio_pci_generic"];
const SHARES: [&str; 4] = ["mlx5_core", "mlx4_core", "mana", "hv_netvsc"];

/// How DPDK gets at a NIC.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Binding {
    /// vfio-pci with an IOMMU.
    Vfio,
    /// UIO, or vfio-pci without an IOMMU.
    Physical,
    /// Beside the kernel's own driver.
    Shared,
}

/// A network device on PCI.
struct Device {
    address: String,
    driver: Option<String>,
    numa: Option<usize>,
    /// Its IOMMU group.
    group: Option<String>,
    /// The kernel's interfaces on it, and whether each is down for sure.
    interfaces: Vec<(String, bool)>,
}

impl Device {
    /// Whether DPDK can have it as it is.
    fn is_ours(&self) -> bool {
        let driver = self.driver.as_deref().unwrap_or_default();
        GIVES_UP.contains(&driver) || SHARES.contains(&driver)
    }

    /// Whether the kernel can lose it and nobody is cut off (D4): it has no driver, or all that is on it is down. A driver without an
    /// interface may have one in another network namespace: a container sees the cards of its host.
    fn is_idle(&self) -> bool {
        let is_down = !self.interfaces.is_empty() && self.interfaces.iter().all(|(_, down)| *down);
        self.driver.is_none() || is_down
    }

    fn describe(&self) -> String {
        let driver = self.driver.as_deref().unwrap_or("no driver");
        let numa = self.numa.map_or_else(String::new, |node| format!(" on NUMA node {node}"));
        let on_it = self.interfaces.iter().map(|(name, down)| {
            let state = if *down { "down" } else { "in use" };
            format!(", {name} {state}")
        });
        format!("{} {driver}{numa}{}", self.address, on_it.collect::<String>())
    }
}

/// The kernel's interfaces on a device: its own, or that of the virtio device that it carries.
fn interfaces(machine: &Machine, place: &str) -> Vec<(String, bool)> {
    let below = machine.root.names(place).into_iter().filter(|name| name.starts_with("virtio"));
    let folders = below.map(|name| format!("{place}/{name}/net"));
    let folders = folders.chain([format!("{place}/net")]);
    let names = folders.flat_map(|folder| machine.root.names(&folder));
    names.map(|name| (name.clone(), network::is_down(machine, &name))).collect()
}

/// Those of class 02.
fn devices(machine: &Machine) -> Vec<Device> {
    let root = &machine.root;
    let device = |address: String| {
        let place = format!("{PCI}/{address}");
        let class = root.text(&format!("{place}/class"))?;
        class.starts_with("0x02").then(|| Device {
            driver: root.link(&format!("{place}/driver")),
            numa: root.text(&format!("{place}/numa_node")).and_then(|node| node.parse().ok()),
            group: root.link(&format!("{place}/iommu_group")),
            interfaces: interfaces(machine, &place),
            address,
        })
    };
    root.names(PCI).into_iter().filter_map(device).collect()
}

/// The NIC that the node would use: the first that the EAL opens, and that DPDK can have. One that was bound for it comes first.
fn chosen(machine: &Machine) -> Option<Device> {
    let usable = devices(machine)
        .into_iter()
        .filter(|one| one.is_ours() && machine.subject.eal.opens(&one.address));
    usable.min_by_key(|one| one.driver.as_deref().is_some_and(|driver| SHARES.contains(&driver)))
}

/// How the node gets at its NIC. `None` without one.
pub(super) fn binding(machine: &Machine) -> Option<Binding> {
    let device = chosen(machine)?;
    Some(match device.driver.as_deref()? {
        "vfio-pci" if has_iommu(machine, &device) => Binding::Vfio,
        driver if GIVES_UP.contains(&driver) => Binding::Physical,
        _ => Binding::Shared,
    })
}

fn has_iommu(machine: &Machine, device: &Device) -> bool {
    let name = |group: &String| machine.root.text(&format!("{GROUPS}/{group}/name"));
    device.group.as_ref().is_some_and(|group| name(group).as_deref() != Some("vfio-noiommu"))
}

/// Whether the user may open the NIC's VFIO group, and VFIO would hand the group out.
pub(super) fn access(machine: &Machine) -> Verdict {
    let on_vfio = chosen(machine).filter(|device| device.driver.as_deref() == Some("vfio-pci"));
    let Some((device, group)) =
        on_vfio.as_ref().and_then(|device| Some((device, device.group.as_ref()?)))
    else {
        return Verdict::not_applicable("no NIC is in a VFIO group");
    };
    let (root, address) = (&machine.root, &device.address);
    for other in root.names(&format!("{GROUPS}/{group}/devices")) {
        let driver = root.link(&format!("{PCI}/{other}/driver"));
        if let Some(driver) =
            driver.filter(|driver| !["vfio-pci", "pcieport", "pci-stub"].contains(&driver.as_str()))
        {
            return Verdict::fail(
                format!("{other} is in the IOMMU group of {address}, and has the driver {driver}"),
                "bind the whole group to vfio-pci, or use another slot",
            );
        }
    }
    let prefix = if has_iommu(machine, device) { "" } else { "noiommu-" };
    let file = format!("/dev/vfio/{prefix}{group}");
    if root.may_write(&file) {
        return Verdict::ok(format!("{file} can be opened"));
    }
    Verdict::fail(
        format!("this user cannot open {file}"),
        format!("as root: deploy/host.sh apply --device {address} --user NAME"),
    )
}

/// Whether DPDK is installed, and its drivers.
pub(super) fn libraries(machine: &Machine) -> Verdict {
    let root = &machine.root;
    let mut places: Vec<String> = Vec::new();
    for library in LIBRARIES {
        places.push(library.to_owned());
        let kinds = root.names(library).into_iter().filter(|name| name.contains("linux"));
        places.extend(kinds.map(|kind| format!("{library}/{kind}")));
    }
    let drivers = places.iter().find_map(|place| {
        let names = root.names(&format!("{place}/dpdk")).into_iter();
        let folder = names.rev().find(|name| name.starts_with("pmds-"))?;
        let folder = format!("{place}/dpdk/{folder}");
        let count = root.names(&folder).iter().filter(|name| name.contains("librte_net_")).count();
        (count > 0).then_some((folder, count))
    });
    let version = places
        .iter()
        .find_map(|place| root.field(&format!("{place}/pkgconfig/libdpdk.pc"), "Version"));
    match (drivers, version) {
        (Some((folder, _)), version) => {
            let version =
                version.unwrap_or_else(|| "of an unknown release (no libdpdk.pc)".to_owned());
            Verdict::ok(format!("{version}, network drivers in /{folder}"))
        }
        (None, Some(version)) => Verdict::fail(
            format!("{version} without network drivers"),
            "apt-get install dpdk libdpdk-dev",
        ),
        (None, None) => Verdict::fail("not installed", "apt-get install dpdk libdpdk-dev"),
    }
}

/// Whether devices can be given to a process safely.
pub(super) fn vfio(machine: &Machine) -> Verdict {
    let root = &machine.root;
    let devices = devices(machine);
    if devices.is_empty() {
        return Verdict::not_applicable("no network device on PCI: virtual ones need no VFIO");
    }
    if let Some(driver) =
        chosen(machine).and_then(|device| device.driver).filter(|driver| driver != "vfio-pci")
    {
        return Verdict::not_applicable(format!("the NIC is on {driver}, which needs no VFIO"));
    }
    let groups = root.names(GROUPS).len();
    let module = root.has("sys/module/vfio_pci") || root.has("sys/bus/pci/drivers/vfio-pci");
    let no_iommu = root.text(NO_IOMMU).is_some_and(|text| text == "Y" || text == "1");
    let bound = devices.iter().filter(|device| device.driver.as_deref() == Some("vfio-pci"));
    let stranded = bound.clone().find(|device| device.group.is_none() && !no_iommu);
    if let Some(device) = stranded {
        return Verdict::fail(
            format!("{} is bound to vfio-pci and in no IOMMU group", device.address),
            "intel_iommu=on iommu=pt (AMD: iommu=pt) on the kernel's command line and IOMMU in the firmware, then reboot",
        );
    }
    match (groups, no_iommu, module) {
        (0, false, _) => Verdict::warn(
            "no IOMMU groups",
            "intel_iommu=on iommu=pt (AMD: iommu=pt) on the kernel's command line, then reboot; without an IOMMU: \
             deploy/host.sh apply --device … --driver uio_pci_generic",
        ),
        (_, _, false) => Verdict::warn(
            format!("{groups} IOMMU groups, vfio-pci not loaded"),
            "modprobe vfio-pci",
        ),
        (0, true, true) => {
            Verdict::ok("vfio-pci without an IOMMU: a device can write to any memory")
        }
        (groups, ..) => Verdict::ok(format!("vfio-pci, {groups} IOMMU groups")),
    }
}

/// Whether DPDK has a device, and which it could have (D4).
pub(super) fn bound(machine: &Machine) -> Verdict {
    let devices = devices(machine);
    let all: Vec<String> = devices.iter().map(Device::describe).collect();
    let found = all.join("; ");
    let eal = &machine.subject.eal;
    if eal.is_virtual && eal.allowed.is_empty() {
        return Verdict::ok("a virtual device is used");
    }
    if devices.is_empty() {
        return Verdict::fail(
            "no network device on PCI",
            format!("use a virtual one beside the kernel's: {}", virtual_device("eth0")),
        );
    }
    if chosen(machine).is_some() {
        return Verdict::ok(found);
    }
    let devices: Vec<&Device> =
        devices.iter().filter(|device| eal.opens(&device.address)).collect();
    let found = format!("none is DPDK's: {found}");
    if let Some(Device { address, .. }) = devices.iter().find(|device| device.is_idle()) {
        return Verdict::fail(
            found,
            format!(
                "deploy/host.sh apply --device {address}   (`undo` gives it back), or dpdk-devbind.py --bind=vfio-pci {address}"
            ),
        );
    }
    let shared = devices.iter().flat_map(|device| &device.interfaces).next();
    let shared = shared.map_or("eth0", |(name, _)| name);
    Verdict::fail(
        found,
        format!(
            "leave them to the kernel, which uses them, and share one: {}; one that nothing needs can be DPDK's alone: \
             deploy/host.sh --device … says what a card carries",
            virtual_device(shared)
        ),
    )
}

fn virtual_device(interface: &str) -> String {
    format!("--vdev net_af_packet0,iface={interface} (tell `doctor` with --eal)")
}

/// Whether cores and devices are on one NUMA node.
pub(super) fn numa(machine: &Machine) -> Verdict {
    let homes = nodes_of_cores(machine);
    let devices = devices(machine);
    let ours = devices.iter().filter(|device| device.is_ours());
    let known: Vec<(&Device, usize)> = ours.filter_map(|one| Some((one, one.numa?))).collect();
    if machine.subject.cores.is_empty() || homes.is_empty() {
        return Verdict::not_applicable(
            "which cores the node has is not known: give --config or --cores",
        );
    }
    let Some(&(device, node)) = known.iter().find(|(_, node)| !homes.contains(node)) else {
        if known.is_empty() {
            return Verdict::not_applicable("no device of DPDK's says which NUMA node it is on");
        }
        return Verdict::ok(format!("cores and devices on NUMA node {}", known[0].1));
    };
    Verdict::warn(
        format!("{} is on NUMA node {node}, the node's cores are not", device.address),
        format!("choose cores of /sys/devices/system/node/node{node}/cpulist"),
    )
}
