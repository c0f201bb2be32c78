//! The checks that can refuse a command line (H1). They only read.

use std::collections::BTreeSet;
use std::env;

use stdio::println;

use crate::apply::NODES;
use crate::cores::{self, CPUS, Cores};
use crate::pci::VFIO;
use crate::{Options, Pci, Root, Route, journal, routes};

/// Returns the NICs to bind.
pub(crate) fn all<'a>(root: &'a Root, options: &Options) -> Result<Vec<Pci<'a>>, String> {
    let isolated = &options.cores;
    check_cores(root, isolated)
        .map_err(|why| format!("--cores {}: {why}", cores::list(isolated)))?;
    check_memory(root, options)?;
    options.identities.iter().try_for_each(|identity| identity.check(root))?;
    let mut nics = Vec::new();
    for address in &options.devices {
        let nic = Pci::new(root, address);
        if needs_binding(root, &nic, options).map_err(|why| format!("{address}: {why}"))? {
            nics.push(nic);
        }
    }
    if options.devices.is_empty() {
        println!("no --device: no NIC is bound");
    } else {
        note_other_bound_nics(root, options);
    }
    if isolated.is_empty() {
        println!("no --cores: no core is isolated, and interrupts are not moved");
    }
    Ok(nics)
}

fn note_other_bound_nics(root: &Root, options: &Options) {
    let is_named = |nic: &Pci<'_>| options.devices.iter().any(|device| device == nic.address());
    for nic in Pci::nics(root).filter(|nic| !is_named(nic) && journal::has_bound(root, nic)) {
        println!(
            "note: an earlier `apply` has bound {}, and it stays bound. To return it to the kernel, run `undo`, and \
             then this command again",
            nic.address()
        );
    }
}

fn check_cores(root: &Root, isolated: &Cores) -> Result<(), String> {
    let online = root.online_cores();
    if !isolated.is_subset(&online) {
        return Err(format!("the online cores are {}", cores::list(&online)));
    } else if isolated.contains(&0) {
        return Err("the kernel needs core 0 for itself".to_owned());
    } else if !isolated.is_empty() && *isolated == online {
        return Err("no core is left for the rest of the system".to_owned());
    }
    for core in isolated {
        let siblings = root.cores(&format!("{CPUS}/cpu{core}/topology/thread_siblings_list"));
        if let Some(siblings) = siblings.filter(|siblings| !siblings.is_subset(isolated)) {
            println!(
                "note: core {core} shares its execution units with {}. Include all of them in --cores, or turn SMT off",
                cores::list(&siblings)
            );
        }
    }
    Ok(())
}

/// The kernel would try to grant such a request, and leave no memory for the host's processes.
fn check_memory(root: &Root, options: &Options) -> Result<(), String> {
    let total = root.field("/proc/meminfo", "MemTotal");
    let kib = total.and_then(|total| total.strip_suffix(" kB")?.parse::<u64>().ok());
    let Some(total_mib) = kib.map(|kib| kib >> 10) else { return Ok(()) };
    let nodes = root.numbered(NODES, "node").len() as u64;
    let wanted_mib = nodes * (options.hugepages_2m * 2 + options.hugepages_1g * 1_024);
    if wanted_mib >= total_mib {
        return Err(format!(
            "the huge pages would take {wanted_mib} MiB, and the machine has {total_mib} MiB. Lower --hugepages-2m or \
             --hugepages-1g, which count the pages on each NUMA node"
        ));
    } else if wanted_mib > total_mib / 2 {
        println!(
            "WARNING: the huge pages take {wanted_mib} of the machine's {total_mib} MiB. They hold only packet \
             buffers, and the node's log and state need ordinary memory"
        );
    }
    Ok(())
}

/// Whether DPDK needs the NIC on another driver than the kernel's. Fails if it may not be bound.
fn needs_binding(root: &Root, nic: &Pci<'_>, options: &Options) -> Result<bool, String> {
    let (address, driver) = (nic.address(), nic.driver());
    if !nic.exists() {
        return Err("no such PCI device".to_owned());
    } else if !nic.is_nic() {
        return Err(format!("not a NIC (class {})", nic.text("class")));
    }
    if let Some(node) = nic.numa_node() {
        let is_remote = |core: &&usize| !root.has(&format!("{CPUS}/cpu{core}/node{node}"));
        for core in options.cores.iter().filter(is_remote) {
            println!(
                "note: {address} is on NUMA node {node}, but core {core} is not, so every packet crosses NUMA nodes"
            );
        }
    }
    if nic.is_bifurcated() {
        println!(
            "note: {address} keeps its driver {}: DPDK shares this kind of NIC with the kernel, through ibverbs\n\
             note: if the host uses {address}, the node isolates its own traffic or refuses to start. \
             `hovercraft-node doctor --for dpdk` tells which",
            driver.as_deref().unwrap_or("(none)")
        );
        return Ok(false);
    }
    if driver.as_ref() != Some(&options.driver) {
        nic.check_unused()?;
        check_or_force_traffic(root, nic, options)?;
        if options.driver == VFIO {
            check_group(nic, options)?;
        }
    }
    Ok(true)
}

/// Fails if the NIC has traffic, unless `--force` allows that.
fn check_or_force_traffic(root: &Root, nic: &Pci<'_>, options: &Options) -> Result<(), String> {
    let traffic = traffic(root, nic)?;
    if traffic.is_empty() || options.force {
        return Ok(());
    }
    let interfaces = BTreeSet::from_iter(traffic.iter().map(|it| it.interface.as_str()));
    let commands = interfaces.iter().map(|interface| format!("`ip link set {interface} down`"));
    Err(format!(
        "{}. If the host does not need this NIC, remove it from the network configuration, and run {}. \
         --force binds it without that, and cuts off this traffic",
        Traffic::list(&traffic),
        Vec::from_iter(commands).join(" and ")
    ))
}

/// An IOMMU group is bound as a whole.
fn check_group(nic: &Pci<'_>, options: &Options) -> Result<(), String> {
    if nic.group().is_none() && !options.no_iommu {
        let remedy =
            "boot with intel_iommu=on (or amd_iommu=on) iommu=pt, or use --driver uio_pci_generic";
        return Err(format!("no IOMMU is enabled: {remedy}"));
    }
    match nic.group_conflicts().iter().find(|(other, _)| !options.devices.contains(other)) {
        Some((other, driver)) => Err(format!(
            "{other} is in its IOMMU group, with driver {driver}: add --device {other}, or use another slot"
        )),
        None => Ok(()),
    }
}

/// An interface whose flags are unreadable counts as up.
pub(crate) fn is_up(root: &Root, interface: &str) -> bool {
    const UP: u32 = 1;
    let flags = root.text(&format!("/sys/class/net/{interface}/flags")).unwrap_or_default();
    !u32::from_str_radix(flags.trim_start_matches("0x"), 16).is_ok_and(|it| it & UP == 0)
}

/// The interfaces that are built directly on this one.
fn uppers(root: &Root, interface: &str) -> Vec<String> {
    let names = root.names(&format!("/sys/class/net/{interface}"));
    names.iter().filter_map(|name| name.strip_prefix("upper_")).map(str::to_owned).collect()
}

/// The NIC's interfaces, and all that are built on them, such as bonds, bridges and VLANs.
pub(crate) fn interfaces(root: &Root, nic: &Pci<'_>) -> Vec<String> {
    let (mut found, mut next) = (nic.interfaces(), 0);
    while let Some(interface) = found.get(next) {
        for upper in uppers(root, interface) {
            if !found.contains(&upper) {
                found.push(upper);
            }
        }
        next += 1;
    }
    found
}

/// A sign that the host uses an interface.
pub(crate) struct Traffic {
    interface: String,
    description: String,
}

impl Traffic {
    pub(crate) fn list(all: &[Self]) -> String {
        Vec::from_iter(all.iter().map(|it| it.description.as_str())).join(", ")
    }
}

/// The traffic that unbinding the NIC would cut off. Fails if that would cut off the machine (H2).
pub(crate) fn traffic(root: &Root, nic: &Pci<'_>) -> Result<Vec<Traffic>, String> {
    let interfaces = interfaces(root, nic);
    let has_kernel_driver = nic.driver().is_some() && !nic.is_bound();
    if interfaces.is_empty() && has_kernel_driver {
        let place = "another network namespace (such as a container's host)";
        return Err(format!("its interface is in {place}, so its use cannot be checked"));
    }
    let session = env::var("SSH_CONNECTION").unwrap_or_default();
    let ssh_port = session.rsplit(' ').next().and_then(|port| port.parse().ok()).unwrap_or(22);
    let (routes, connections) = (Route::all(root), routes::connections(root));
    let mut found = Vec::new();
    for interface in &interfaces {
        let sign = |description| Traffic { interface: interface.clone(), description };
        let is_own = |route: &Route| route.interface == *interface;
        // Several interfaces can have the best route, as for a link-local peer. The connection then counts for all.
        let carried = connections.iter().filter(|it| Route::towards(&routes, it.1).any(is_own));
        let ports: BTreeSet<u32> = carried.map(|(port, _)| *port).collect();
        if routes.iter().any(|route| is_own(route) && route.prefix == 0) {
            return Err(format!("the default route is on {interface}"));
        } else if ports.contains(&22) || ports.contains(&ssh_port) {
            return Err(format!("an SSH connection goes over {interface}"));
        } else if routes.iter().any(|route| is_own(route) && !route.is_link_local()) {
            found.push(sign(format!("a route is on {interface}")));
        }
        let describe = |port| format!("a TCP connection goes over {interface} (own port {port})");
        found.extend(ports.iter().map(describe).map(sign));
    }
    // A bridge of virtual machines forwards without a route.
    for interface in nic.interfaces().into_iter().filter(|it| is_up(root, it)) {
        for upper in uppers(root, &interface) {
            let description = format!("{interface} is up and carries {upper}");
            found.push(Traffic { interface: interface.clone(), description });
        }
    }
    Ok(found)
}
