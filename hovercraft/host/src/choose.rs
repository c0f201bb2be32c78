//! Chooses the NIC and the cores for `--address`. It only reads, and `check.rs` checks the choice like any other.
//!
//! A NIC is chosen for binding only if it is the only candidate and is down (H4).

use core::net::IpAddr;

use stdio::println;

use crate::check::Traffic;
use crate::cores::{self, CPUS, Cores};
use crate::{Options, Pci, Root, Route, check, journal};

/// The options, with a NIC and cores where they name none.
pub(crate) fn complete(root: &Root, options: &Options) -> Result<Options, String> {
    let mut options = options.clone();
    let Some(address) = options.address else { return Ok(options) };
    check_address(root, address, &options.devices)?;
    if options.devices.is_empty() {
        let nic = nic(root, address)?;
        println!("chose the NIC {}. --device selects another", describe(&nic));
        options.devices.push(nic.address().to_owned());
    }
    if options.cores.is_empty() {
        options.cores = cores(root, Pci::new(root, &options.devices[0]).numa_node());
        if options.cores.is_empty() {
            return Err("DPDK needs a core besides core 0. Use kernel UDP here".to_owned());
        }
        println!("chose the cores {}. --cores selects others", cores::list(&options.cores));
    }
    Ok(options)
}

fn describe(nic: &Pci<'_>) -> String {
    let driver = nic.driver().unwrap_or("no driver".to_owned());
    format!("{} ({})", nic.address(), [nic.interfaces(), vec![driver]].concat().join(", "))
}

fn ethernet_nics(root: &Root) -> impl Iterator<Item = Pci<'_>> {
    Pci::nics(root).filter(|nic| nic.text("class").starts_with("0x0200"))
}

/// Whether the NIC is in the subnet of the address. For an address of the kernel any route counts, because it can be a /32.
fn is_in_subnet(root: &Root, nic: &Pci<'_>, address: IpAddr) -> bool {
    let (routes, interfaces) = (Route::all(root), check::interfaces(root, nic));
    let is_local = root.has_address(address);
    Route::towards(&routes, address)
        .filter(|route| is_local || (route.prefix > 0 && !route.has_gateway))
        .any(|route| interfaces.contains(&route.interface))
}

/// Fails if the kernel would answer for the address on another NIC than the node.
fn check_address(root: &Root, address: IpAddr, devices: &[String]) -> Result<(), String> {
    let mut candidates = ethernet_nics(root).filter(|nic| match devices {
        [] => nic.is_bifurcated(),
        _ => devices.iter().any(|device| device == nic.address()),
    });
    if root.has_address(address) && !candidates.any(|nic| is_in_subnet(root, &nic, address)) {
        return Err(format!(
            "the kernel has the address {address}, and only a ConnectX can share an address with DPDK. --address needs \
             the member's data address, and not its admin address. If the data address is on a second NIC, remove it \
             there and from the network configuration. Otherwise give the node another address: hovercraft-ctl init \
             --dpdk ADMIN=DATA/PREFIX"
        ));
    }
    Ok(())
}

/// The only unused NIC, if it is down. `--address` chooses it without `--device`.
#[must_use]
pub fn only_spare(root: &Root) -> Option<Pci<'_>> {
    let mut spare = ethernet_nics(root).filter(|nic| obstacle(root, nic).is_none());
    spare.next().filter(|nic| spare.next().is_none() && is_down(root, nic))
}

fn nic(root: &Root, address: IpAddr) -> Result<Pci<'_>, String> {
    let (all, is_local) = (Vec::from_iter(ethernet_nics(root)), root.has_address(address));
    let those = |test: &dyn Fn(&Pci<'_>) -> bool| Vec::from_iter(all.iter().filter(|it| test(it)));
    let shared = those(&|nic| nic.is_bifurcated() && is_in_subnet(root, nic, address));
    // Another NIC on vfio-pci may belong to a virtual machine.
    let bound = those(&|nic| !is_local && journal::has_bound(root, nic));
    match (&bound[..], &shared[..], only_spare(root)) {
        ([nic], ..) | ([], [nic], _) => Ok((*nic).clone()),
        ([], [], Some(nic)) => Ok(nic),
        _ => {
            let line = |nic: &Pci<'_>| {
                let state = if is_down(root, nic) {
                    "unused"
                } else {
                    "up, but without a route. If it is unused: ip link set INTERFACE down"
                };
                format!(
                    "\n  {}: {}",
                    describe(nic),
                    obstacle(root, nic).as_deref().unwrap_or(state)
                )
            };
            Err(format!(
                "cannot tell which NIC is for {address}. DPDK needs one that the host does not use. \
                 Remove that NIC from the network configuration, set its interface down, and add --device with its PCI \
                 address. Ethernet NICs found: {}{}",
                all.len(),
                String::from_iter(all.iter().map(line))
            ))
        }
    }
}

fn is_down(root: &Root, nic: &Pci<'_>) -> bool {
    !nic.interfaces().iter().any(|name| check::is_up(root, name))
}

/// Why a NIC is no candidate for binding.
fn obstacle(root: &Root, nic: &Pci<'_>) -> Option<String> {
    let own = nic.interfaces();
    let has_no_link = |name| root.number(&format!("/sys/class/net/{name}/carrier")) == Some(0);
    let traffic = match nic.check_unused().and_then(|()| check::traffic(root, nic)) {
        Ok(traffic) => traffic,
        Err(why) => return Some(why),
    };
    if !traffic.is_empty() {
        Some(Traffic::list(&traffic))
    } else if journal::has_bound(root, nic) {
        Some("an earlier `apply` has bound it".to_owned())
    } else if nic.is_bound() {
        Some("it is already bound, possibly for another program".to_owned())
    } else if own.is_empty() {
        Some("it has no kernel interface".to_owned())
    } else if let Some(upper) = check::interfaces(root, nic).get(own.len()) {
        Some(format!("it carries {upper}"))
    } else if root.number(&nic.path("sriov_numvfs")) > Some(0) {
        Some("it has virtual functions".to_owned())
    } else {
        own.iter().any(has_no_link).then(|| "it has no link".to_owned())
    }
}

/// Up to two cores, on different physical cores. Those that are near the NIC or already isolated come first.
fn cores(root: &Root, numa_node: Option<usize>) -> Cores {
    let siblings = |core: usize| {
        let siblings = root.cores(&format!("{CPUS}/cpu{core}/topology/thread_siblings_list"));
        siblings.unwrap_or_else(|| Cores::from([core]))
    };
    let isolated = root.cores(&format!("{CPUS}/isolated")).unwrap_or_default();
    let mut online = Vec::from_iter(root.online_cores().into_iter().filter(|&core| core != 0));
    online.sort_by_cached_key(|core| {
        let is_remote =
            numa_node.is_some_and(|it| !root.has(&format!("{CPUS}/cpu{core}/node{it}")));
        // The system keeps core 1 too, if there are enough.
        (is_remote, !isolated.contains(core), *core == 1)
    });
    let (mut chosen, mut taken) = (Cores::new(), siblings(0));
    for &core in &online {
        if chosen.len() < 2 && !taken.contains(&core) {
            chosen.insert(core);
            taken.extend(siblings(core));
        }
    }
    if chosen.is_empty() {
        chosen.extend(online.first());
    }
    chosen
}
