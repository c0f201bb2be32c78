//! Checks memory: hugepages, the hugetlbfs mount, transparent hugepages and the locked memory limit.

use super::devices::{self, Binding};
use super::host::{self, Capability};
use super::{Machine, Verdict, preparation};

const PAGES: &str = "sys/kernel/mm/hugepages";
const NODES: &str = "sys/devices/system/node";
const TRANSPARENT: &str = "sys/kernel/mm/transparent_hugepage/enabled";
const LIMITS: &str = "proc/self/limits";

/// Approximate bytes that the EAL and a driver use themselves.
const EAL_BYTES: u64 = 6 << 20;

/// The pages of 2 MiB that `hovercraft-host` reserves by default.
pub(super) const USUAL_PAGES: u64 = 512;

/// The command that sets the number of 2 MiB pages.
fn reserve(pages: u64) -> String {
    format!("echo {pages} > /{PAGES}/hugepages-2048kB/nr_hugepages")
}

/// Approximate bytes of DPDK memory that the node needs: the value of `-m`, or else its packet buffers.
fn needed(machine: &Machine) -> u64 {
    let dpdk = machine.subject.group.as_ref().map(|group| group.node.dpdk);
    let (mtu, receive, transmit) = dpdk.map_or((1_500, 1_024, 1_024), |it| {
        (it.mtu, it.receive_descriptors, it.transmit_descriptors)
    });
    // As `dataplane::dpdk::queue::pools_for`, which a program without DPDK does not have.
    let buffers = 2 * u64::from(receive) + 2 * u64::from(transmit) + 1_920;
    let pools = buffers * ((u64::from(mtu) + 64).next_multiple_of(1_024) + 320);
    let asked = machine.subject.eal.megabytes.unwrap_or(0).saturating_mul(1 << 20);
    (pools + EAL_BYTES).next_multiple_of(2 << 20).max(asked)
}

/// The pages of 2 MiB that a remedy reserves for the node.
pub(super) fn advised_pages(machine: &Machine) -> u64 {
    needed(machine).div_ceil(2 << 20).max(USUAL_PAGES)
}

/// The advice for a machine without huge pages.
fn first_reservation(machine: &Machine) -> String {
    if let Some(advice) = preparation::saved(machine) {
        return advice;
    }
    let nics = devices::addresses_in_use(machine);
    if nics.is_empty() && preparation::is_packaged(machine) && machine.subject.port.is_none() {
        return "follow the advice for `devices` first, because hovercraft-host also reserves the pages".to_owned();
    }
    let nics = Vec::from_iter(nics.iter().map(String::as_str));
    preparation::command(machine, &nics).filter(|_| !nics.is_empty()).unwrap_or_else(|| {
        let without = "start with --no-huge, which is slower but sufficient for virtual devices";
        format!("{}   (or {without})", reserve(advised_pages(machine)))
    })
}

/// The supported hugepage sizes, with their directory names.
fn sizes(machine: &Machine) -> Vec<(u64, String)> {
    let size = |name: &String| name.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok();
    let names = machine.root.names(PAGES).into_iter();
    names.filter_map(|name| Some((size(&name)?, name))).collect()
}

/// Formats a page size, such as 2M or 1G.
fn page_size(kib: u64) -> String {
    match kib {
        kib if kib >= 1 << 20 => format!("{}G", kib >> 20),
        kib => format!("{}M", kib >> 10),
    }
}

/// Checks that enough hugepages are reserved and free, and that the node's NUMA nodes have some.
pub(super) fn hugepages(machine: &Machine) -> Verdict {
    if machine.subject.eal.no_huge {
        return match devices::binding(machine) {
            Some(Binding::Physical) => Verdict::fail(
                "--no-huge: a NIC without an IOMMU needs hugepages",
                reserve(USUAL_PAGES),
            ),
            _ => Verdict::not_applicable("--no-huge"),
        };
    }
    let root = &machine.root;
    let count = |place: &str, what: &str| root.number(&format!("{place}/{what}_hugepages"));
    let (mut parts, mut reserved, mut free) = (Vec::new(), 0_u64, 0_u64);
    for (kib, name) in sizes(machine) {
        let place = format!("{PAGES}/{name}");
        let (Some(all), Some(unused)) = (count(&place, "nr"), count(&place, "free")) else {
            return Verdict::unreadable(&place);
        };
        let bytes = |pages: u64| pages.saturating_mul(kib).saturating_mul(1_024);
        (reserved, free) =
            (bytes(all).saturating_add(reserved), bytes(unused).saturating_add(free));
        let mut part = format!("{}: {unused} of {all} free", page_size(kib));
        for node in numa_nodes(machine) {
            let place = format!("{NODES}/node{node}/hugepages/{name}");
            if let Some(own) = count(&place, "nr").filter(|_| all > 0) {
                part += &format!(", node {node} {own}");
            }
        }
        parts.push(part);
    }
    let found = parts.join("; ");
    if parts.is_empty() {
        return Verdict::unreadable(PAGES);
    }
    let without_pages = nodes_of_cores(machine).into_iter().find(|node| {
        let place = |(_, name): &(u64, String)| format!("{NODES}/node{node}/hugepages/{name}");
        let known = sizes(machine).iter().any(|size| count(&place(size), "nr").is_some());
        known && sizes(machine).iter().all(|size| count(&place(size), "nr").unwrap_or(0) == 0)
    });
    let needed = needed(machine);
    match (reserved, free, without_pages) {
        (0, ..) => Verdict::fail(format!("none reserved ({found})"), first_reservation(machine)),
        _ if reserved < needed => Verdict::fail(
            format!("less than the {} MiB that the node needs ({found})", needed >> 20),
            reserve(advised_pages(machine)),
        ),
        _ if free < needed => Verdict::warn(
            format!("most or all are in use ({found})"),
            format!(
                "unless this node is already running, it cannot start. A file in /dev/hugepages also holds pages. \
                 Delete it only if `fuser FILE` names no process. Reserve more: {}",
                reserve(
                    count(&format!("{PAGES}/hugepages-2048kB"), "nr")
                        .unwrap_or(0)
                        .saturating_add(advised_pages(machine))
                )
            ),
        ),
        (.., Some(node)) => Verdict::warn(
            format!("none on NUMA node {node}, where the node's cores are ({found})"),
            format!("echo 512 > /{NODES}/node{node}/hugepages/hugepages-2048kB/nr_hugepages"),
        ),
        _ => Verdict::ok(found),
    }
}

/// Checks that hugetlbfs is mounted and writable.
pub(super) fn mount(machine: &Machine) -> Verdict {
    if machine.subject.eal.in_memory || machine.subject.eal.no_huge {
        return Verdict::not_applicable("not needed with --in-memory or --no-huge");
    }
    if machine.root.text("proc/mounts").is_none() {
        return Verdict::unreadable("proc/mounts");
    }
    let (places, _): (Vec<String>, Vec<_>) = machine.root.huge_page_mounts().into_iter().unzip();
    let unit = "The unit hovercraft-node-dpdk@ needs no mount: check it with --eal=--in-memory";
    if places.is_empty() {
        let advice = "mkdir -p /dev/hugepages && mount -t hugetlbfs nodev /dev/hugepages   (or start with --in-memory)";
        return Verdict::fail("not mounted", format!("{advice}. {unit}"));
    }
    if !places.iter().any(|place| machine.root.may_write(place)) {
        let advice = "start with --in-memory, or as root: hovercraft-host apply --user NAME";
        return Verdict::fail(
            format!("this user cannot create files in {}", places.join(", ")),
            format!("{advice}. {unit}"),
        );
    }
    Verdict::ok(format!("mounted on {}", places.join(", ")))
}

/// The bytes that the current process may lock, if there is a limit.
pub(super) fn lockable(machine: &Machine) -> Option<u64> {
    let bytes =
        machine.root.field(LIMITS, "Max locked memory")?.split_whitespace().next()?.parse().ok();
    bytes.filter(|_| host::may(machine, Capability::IpcLock) != Some(true))
}

/// Checks that VFIO may pin the memory that it maps.
pub(super) fn locked(machine: &Machine) -> Verdict {
    let Some(line) = machine.root.field(LIMITS, "Max locked memory") else {
        return Verdict::unreadable(LIMITS);
    };
    let soft = line.split_whitespace().next().unwrap_or_default().to_owned();
    let bytes = soft.parse::<u64>().ok();
    let unbound = host::may(machine, Capability::IpcLock) == Some(true);
    match bytes {
        _ if soft == "unlimited" => Verdict::ok("unlimited"),
        None => Verdict::unreadable(LIMITS),
        Some(bytes) if unbound => {
            Verdict::ok(format!("{} MiB, but CAP_IPC_LOCK lifts the limit", bytes >> 20))
        }
        Some(bytes) if bytes >= needed(machine) => Verdict::ok(format!("{} MiB", bytes >> 20)),
        Some(bytes) => {
            let found = format!("{} MiB: VFIO cannot map a node's buffers", bytes >> 20);
            let advice = "ulimit -l unlimited   (systemd: LimitMEMLOCK=infinity)";
            match devices::binding(machine) == Some(Binding::Vfio) {
                true => Verdict::fail(found, advice),
                false => Verdict::warn(found, advice),
            }
        }
    }
}

/// Checks that the kernel does not create transparent hugepages unasked.
pub(super) fn transparent(machine: &Machine) -> Verdict {
    let Some(text) = machine.root.text(TRANSPARENT) else {
        return Verdict::unreadable(TRANSPARENT);
    };
    let chosen = text.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
    match chosen.map(|(chosen, _)| chosen) {
        Some("always") => Verdict::warn(
            "always: khugepaged can stall a thread for milliseconds while it copies pages",
            format!("echo madvise > /{TRANSPARENT}"),
        ),
        Some(chosen @ ("madvise" | "never")) => Verdict::ok(chosen),
        _ => Verdict::unreadable(TRANSPARENT),
    }
}

/// NUMA nodes of the machine.
fn numa_nodes(machine: &Machine) -> Vec<usize> {
    machine.root.cores(&format!("{NODES}/online")).into_iter().flatten().collect()
}

/// NUMA nodes that the node's cores are on, in order.
pub(super) fn nodes_of_cores(machine: &Machine) -> Vec<usize> {
    let has = |node: &usize| {
        let cores = machine.root.cores(&format!("{NODES}/node{node}/cpulist")).unwrap_or_default();
        machine.subject.cores.iter().any(|core| cores.contains(core))
    };
    numa_nodes(machine).into_iter().filter(has).collect()
}
