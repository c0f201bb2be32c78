//! Checks the DPDK libraries, VFIO and the IOMMU, and the driver and NUMA node of each NIC.

mod drivers;
mod ports;
mod routes;

use core::net::IpAddr;

use dataplane::nic::{Access, BOND_FORM, bifurcated_driver, check_interface};
use hovercraft_host::{Pci, USER_SPACE_DRIVERS, only_spare};

pub(super) use self::drivers::libraries;
use self::ports::Choice;
pub(super) use self::routes::routes;
use super::memory::nodes_of_cores;
use super::{Machine, Verdict, network, preparation};

const GROUPS: &str = "sys/kernel/iommu_groups";
const NO_IOMMU: &str = "sys/module/vfio/parameters/enable_unsafe_noiommu_mode";

/// The PCI vendor of ConnectX NICs.
const MELLANOX: &str = "0x15b3";

/// How DPDK accesses a NIC.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Binding {
    /// vfio-pci with an IOMMU.
    Vfio,
    /// UIO, or vfio-pci without an IOMMU.
    Physical,
    /// Shared with the kernel's own driver.
    Shared,
}

/// A network device on PCI.
struct Device {
    address: String,
    driver: Option<String>,
    numa: Option<usize>,
    /// Its IOMMU group.
    group: Option<String>,
    /// The device's kernel interfaces, and whether each is known to be down.
    interfaces: Vec<(String, bool)>,
}

impl Device {
    /// Whether DPDK can use the device with its current driver.
    fn is_ours(&self) -> bool {
        let driver = self.driver.as_deref().unwrap_or_default();
        USER_SPACE_DRIVERS.contains(&driver) || bifurcated_driver(driver).is_some()
    }

    /// Whether the device can be unbound safely (D4): it has no driver, or all its interfaces are down. A driver
    /// without a visible interface may have one in another network namespace, because a container sees its host's NICs.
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

/// The machine's NICs.
fn devices(machine: &Machine) -> Vec<Device> {
    let with_state = |name: String| (name.clone(), network::is_down(machine, &name));
    let device = |nic: Pci<'_>| Device {
        address: nic.address().to_owned(),
        driver: nic.driver(),
        numa: nic.numa_node(),
        group: nic.group(),
        interfaces: nic.interfaces().into_iter().map(with_state).collect(),
    };
    Pci::nics(&machine.root).map(device).collect()
}

/// The PCI devices that the node would use: its port, or the members of its bond.
fn in_use(machine: &Machine) -> Vec<Device> {
    let Some(Choice { name, members, .. }) = ports::choice(machine) else { return Vec::new() };
    let is_used = |device: &Device| device.address == name || members.contains(&device.address);
    devices(machine).into_iter().filter(is_used).collect()
}

/// Their PCI addresses.
pub(super) fn addresses_in_use(machine: &Machine) -> Vec<String> {
    in_use(machine).into_iter().map(|device| device.address).collect()
}

/// The first of them.
fn chosen(machine: &Machine) -> Option<Device> {
    in_use(machine).into_iter().next()
}

/// How the node accesses its NIC. `None` if it has none.
pub(super) fn binding(machine: &Machine) -> Option<Binding> {
    let device = chosen(machine)?;
    Some(match device.driver.as_deref()? {
        "vfio-pci" if has_iommu(machine, &device) => Binding::Vfio,
        driver if USER_SPACE_DRIVERS.contains(&driver) => Binding::Physical,
        _ => Binding::Shared,
    })
}

fn has_iommu(machine: &Machine, device: &Device) -> bool {
    let name = |group: &String| machine.root.text(&format!("{GROUPS}/{group}/name"));
    device.group.as_ref().is_some_and(|group| name(group).as_deref() != Some("vfio-noiommu"))
}

/// Checks that the user may open the NIC's VFIO group, and that the group is viable.
pub(super) fn access(machine: &Machine) -> Verdict {
    let on_vfio = chosen(machine).filter(|device| device.driver.as_deref() == Some("vfio-pci"));
    let Some((device, group)) =
        on_vfio.as_ref().and_then(|device| Some((device, device.group.as_ref()?)))
    else {
        return Verdict::not_applicable("no NIC is in a VFIO group");
    };
    let (root, address) = (&machine.root, &device.address);
    if let Some((other, driver)) = Pci::new(root, address).group_conflicts().first() {
        return Verdict::fail(
            format!("{other} is in the IOMMU group of {address}, and has the driver {driver}"),
            "bind the whole group to vfio-pci, or use another slot",
        );
    }
    let prefix = if has_iommu(machine, device) { "" } else { "noiommu-" };
    let file = format!("/dev/vfio/{prefix}{group}");
    if !root.may_write(&file) {
        return Verdict::fail(
            format!("this user cannot open {file}"),
            format!("as root: hovercraft-host apply --device {address} --user NAME"),
        );
    }
    match Pci::new(root, address).check_unused() {
        Ok(()) => Verdict::ok(format!("{file} can be opened")),
        Err(usage) => Verdict::warn(
            format!("{file} is {usage}"),
            "unless that is this node, stop it or use another NIC. Only one process can use a NIC",
        ),
    }
}

/// Checks that devices can be assigned to a process safely.
pub(super) fn vfio(machine: &Machine) -> Verdict {
    let root = &machine.root;
    let devices = devices(machine);
    if devices.is_empty() {
        return Verdict::not_applicable("no PCI network device. Virtual devices need no VFIO");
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
            "enable the IOMMU in the firmware, add intel_iommu=on iommu=pt (AMD: iommu=pt) to the kernel command line, then reboot",
        );
    }
    match (groups, no_iommu, module) {
        (0, false, _) => Verdict::warn(
            "no IOMMU groups",
            "add intel_iommu=on iommu=pt (AMD: iommu=pt) to the kernel command line, then reboot. Without an IOMMU: \
             hovercraft-host apply --device … --driver uio_pci_generic",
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

/// Finds a chosen port that the node could not start.
fn unusable(machine: &Machine, choice: &Choice) -> Option<Verdict> {
    if let Some(error) = &choice.bond_error {
        return Some(Verdict::fail(
            format!("DPDK cannot start {}: {error}", choice.name),
            BOND_FORM,
        ));
    }
    let is_unbound_connectx = |device: &Device| {
        Pci::new(&machine.root, &device.address).text("vendor") == MELLANOX
            && device.driver.as_deref().is_some_and(|it| USER_SPACE_DRIVERS.contains(&it))
    };
    let Device { address, .. } = in_use(machine).into_iter().find(is_unbound_connectx)?;
    Some(Verdict::fail(
        format!("{address} is a ConnectX, which DPDK can use only through its kernel driver"),
        format!("dpdk-devbind.py --bind=mlx5_core {address}   (ConnectX-3: mlx4_core)"),
    ))
}

/// Checks that a device is bound for DPDK, and otherwise suggests one (D4).
pub(super) fn bound(machine: &Machine) -> Verdict {
    let devices = devices(machine);
    let all: Vec<String> = devices.iter().map(Device::describe).collect();
    let found = all.join("; ");
    let eal = &machine.subject.eal;
    let mut lines = eal.virtual_devices.iter().chain(&machine.subject.port);
    if let Err(error) = lines.try_for_each(|line| check_interface(line, machine.root.path())) {
        return Verdict::fail(error.to_string(), "name one of these interfaces with iface=");
    }
    if let Some(choice) = ports::choice(machine) {
        if let Some(verdict) = unusable(machine, &choice) {
            return verdict;
        }
        let Choice { name, access, .. } = choice;
        let among = if all.is_empty() { String::new() } else { format!(". NICs: {found}") };
        return match access {
            Ok(Access::Isolated { usage, .. }) => Verdict::ok(format!(
                "the node shares {name} with the host by flow isolation, because {usage}{among}"
            )),
            Ok(_) => match network::kernel_with_data_address(machine) {
                Some((address, interface)) => Verdict::warn(
                    format!(
                        "the node uses {name}, but the kernel also has its data address on {interface}{among}"
                    ),
                    unshare_address(address, &interface),
                ),
                None => Verdict::ok(format!("the node uses {name}{among}")),
            },
            Err(refusal) => Verdict::fail(
                format!("the node cannot share {name} with the host: {refusal}{among}"),
                refusal.remedy,
            ),
        };
    }
    if let Some(port) = machine.subject.port.as_ref().filter(|port| *port != dataplane::nic::AUTO) {
        return Verdict::fail(
            format!("the EAL would have no port {port}"),
            "omit --port, or give the address of a NIC that is bound for DPDK",
        );
    }
    // The node may still add a device with --port.
    if eal.no_pci {
        return Verdict::warn(
            "with --no-pci and without --vdev, the EAL has no port",
            format!("add {}, or give `doctor` the node's --port", virtual_device("eth0")),
        );
    }
    if devices.is_empty() {
        return Verdict::fail(
            "no PCI network device",
            format!("use a virtual device on a kernel interface: {}", virtual_device("eth0")),
        );
    }
    let (opened, excluded): (Vec<&Device>, Vec<&Device>) =
        devices.iter().partition(|device| eal.opens(&device.address));
    let is_bound = |device: &&Device| {
        device.driver.as_deref().is_some_and(|it| USER_SPACE_DRIVERS.contains(&it))
    };
    // A NIC that is named and can be bound is probably meant for a second node. The package prepares only one.
    if let Some(Device { address, .. }) = excluded.into_iter().find(is_bound)
        && (preparation::saved(machine).is_some() || !opened.iter().any(|device| device.is_idle()))
    {
        return Verdict::fail(
            format!("-a or -b excludes {address}, which is bound for DPDK. NICs: {found}"),
            format!("replace those EAL arguments with -a {address}"),
        );
    }
    suggest(machine, &opened, format!("no NIC is bound for DPDK: {found}"))
}

/// The advice for a data address that the kernel has.
fn unshare_address(address: IpAddr, interface: &str) -> String {
    format!(
        "give `data` an unused address, as `hovercraft-ctl init --dpdk` does. Or, if the host does not need {address}, \
         remove it from {interface} and from the network configuration. The node refuses an address for which the \
         kernel answers"
    )
}

/// Fails with advice on which of these unbound devices to use (D4).
fn suggest(machine: &Machine, devices: &[&Device], found: String) -> Verdict {
    // `hovercraft-host` would refuse this address.
    if let Some((address, interface)) = network::kernel_with_data_address(machine) {
        let found = format!("{found}. The kernel has the node's data address on {interface}");
        return Verdict::fail(found, unshare_address(address, &interface));
    }
    if let Some(advice) = preparation::saved(machine) {
        return Verdict::fail(found, advice);
    }
    // The packaged unit runs as this user, who must be able to open the NIC.
    let users = machine.root.text("etc/passwd").unwrap_or_default();
    let is_packaged = users.lines().any(|line| line.starts_with("hovercraft:"));
    let user = if is_packaged { " --user hovercraft" } else { "" };
    let once = |address: &str| {
        format!(
            "hovercraft-host apply --device {address}{user}   (deploy/host.sh in a checkout; `undo` reverts this)"
        )
    };
    let mut idle = devices.iter().filter(|device| device.is_idle());
    if let Some(Device { address, .. }) = idle.next() {
        let is_named = machine.subject.eal.allowed.contains(address);
        let is_unclear =
            preparation::is_packaged(machine) && !is_named && only_spare(&machine.root).is_none();
        if idle.next().is_some() || is_unclear {
            // One of them may be the host's own NIC, which is only down for now.
            let command =
                preparation::command(machine, &["PCI_ADDRESS"]).unwrap_or_else(|| once("ADDRESS"));
            let choice =
                "choose a NIC that the host never uses, also not for SSH or the admin port";
            return Verdict::fail(found, format!("{choice}: {command}"));
        }
        let named = is_named.then_some(address.as_str());
        let advice = preparation::command(machine, named.as_slice()).unwrap_or_else(|| {
            format!("{}, or dpdk-devbind.py --bind=vfio-pci {address}", once(address))
        });
        return Verdict::fail(found, advice);
    }
    let shared = devices.iter().flat_map(|device| &device.interfaces).next();
    let shared = shared.map_or("eth0", |(name, _)| name);
    Verdict::fail(
        found,
        format!(
            "the kernel uses these NICs, so share one: {}. To bind a second NIC for DPDK instead, remove it from \
             the network configuration and set it down. hovercraft-host --device … shows what a NIC is used for",
            virtual_device(shared)
        ),
    )
}

fn virtual_device(interface: &str) -> String {
    format!("--vdev net_af_packet0,iface={interface} (pass it to `doctor` with --eal)")
}

/// Checks that the cores and the devices are on the same NUMA node.
pub(super) fn numa(machine: &Machine) -> Verdict {
    let homes = nodes_of_cores(machine);
    let devices = in_use(machine);
    let known: Vec<(&Device, usize)> =
        devices.iter().filter_map(|one| Some((one, one.numa?))).collect();
    if machine.subject.cores.is_empty() || homes.is_empty() {
        return Verdict::not_applicable(
            "the node's cores are not known: give --cores, or -l in --eal",
        );
    }
    let Some(&(device, node)) = known.iter().find(|(_, node)| !homes.contains(node)) else {
        if known.is_empty() {
            return Verdict::not_applicable("no DPDK device reports its NUMA node");
        }
        return Verdict::ok(format!("cores and devices on NUMA node {}", known[0].1));
    };
    Verdict::warn(
        format!("{} is on NUMA node {node}, but the node's cores are not", device.address),
        format!("choose cores from /sys/devices/system/node/node{node}/cpulist"),
    )
}
