//! Checks the host: clock source, capabilities, kernel version and virtualisation.

use super::devices::{self, Binding};
use super::{Machine, Verdict};

const SOURCES: &str = "sys/devices/system/clocksource/clocksource0";
const CPUS: &str = "proc/cpuinfo";
const STATUS: &str = "proc/self/status";
const RELEASE: &str = "proc/sys/kernel/osrelease";

/// Bits of capabilities(7).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Capability {
    NetAdmin = 12,
    NetRaw = 13,
    IpcLock = 14,
    SysAdmin = 21,
    Perfmon = 38,
    Bpf = 39,
}

impl Capability {
    /// The capabilities that AF_XDP needs.
    const XDP: [Self; 4] = [Self::NetAdmin, Self::NetRaw, Self::Bpf, Self::Perfmon];

    fn name(self) -> &'static str {
        match self {
            Self::NetAdmin => "CAP_NET_ADMIN",
            Self::NetRaw => "CAP_NET_RAW",
            Self::IpcLock => "CAP_IPC_LOCK",
            Self::SysAdmin => "CAP_SYS_ADMIN",
            Self::Perfmon => "CAP_PERFMON",
            Self::Bpf => "CAP_BPF",
        }
    }
}

/// Whether the current process has a capability. `None` if that cannot be read.
pub(super) fn may(machine: &Machine, capability: Capability) -> Option<bool> {
    let effective = machine.root.field(STATUS, "CapEff")?;
    let bits = u64::from_str_radix(&effective, 16).ok()?;
    Some(bits >> (capability as u32) & 1 == 1)
}

/// The current user, and which of these capabilities are missing. `None` if that cannot be read.
fn lacks(machine: &Machine, wanted: &[Capability]) -> Option<(String, Vec<&'static str>)> {
    let user = machine.root.field(STATUS, "Uid").unwrap_or_default();
    let user = user.split_whitespace().next().unwrap_or("?").to_owned();
    let who = if user == "0" { "root".to_owned() } else { format!("user {user}") };
    let mut lacks = Vec::new();
    for &one in wanted {
        if !may(machine, one)? {
            lacks.push(one.name());
        }
    }
    Some((who, lacks))
}

/// Checks that the current user may use AF_XDP.
pub(super) fn xdp(machine: &Machine) -> Verdict {
    let Some((who, lacks)) = lacks(machine, &Capability::XDP) else {
        return Verdict::unreadable(STATUS);
    };
    if let (true, Some(kib @ ..24_576)) =
        (lacks.is_empty(), super::memory::lockable(machine).map(|bytes| bytes >> 10))
    {
        let found = |rings| format!("{who}, with a locked memory limit of {kib} KiB: {rings}");
        let advice = "ulimit -l unlimited   (systemd: LimitMEMLOCK=infinity)";
        return match kib {
            ..1_024 => Verdict::fail(found("the rings do not fit"), advice),
            _ => Verdict::warn(found("the rings are shorter"), advice),
        };
    }
    if lacks.is_empty() {
        return Verdict::ok(format!(
            "{who}, with CAP_NET_ADMIN, CAP_NET_RAW, CAP_BPF, CAP_PERFMON"
        ));
    }
    Verdict::fail(
        format!("{who}, without {}", lacks.join(", ")),
        "setcap cap_net_raw,cap_net_admin,cap_bpf,cap_perfmon+ep $(command -v hovercraft-node)   (systemd: AmbientCapabilities=)",
    )
}

/// Checks that the kernel detaches an XDP program when its owner exits.
pub(super) fn kernel(machine: &Machine) -> Verdict {
    let release = machine.root.text(RELEASE).unwrap_or_default();
    let mut numbers = release.split(['.', '-']).map_while(|word| word.parse::<u32>().ok());
    let (Some(major), Some(minor)) = (numbers.next(), numbers.next()) else {
        return Verdict::unreadable(RELEASE);
    };
    if (major, minor) >= (5, 10) {
        Verdict::ok(format!("Linux {release}"))
    } else {
        Verdict::fail(format!("Linux {release}"), "install Linux 5.10 or later, or use --udp")
    }
}

/// Checks that the user has the capabilities that the node's device needs.
pub(super) fn capabilities(machine: &Machine) -> Verdict {
    let binding = devices::binding(machine);
    let wanted: &[Capability] = match binding {
        Some(Binding::Vfio) => &[],
        // Without an IOMMU, DPDK reads physical addresses.
        Some(Binding::Physical) => &[Capability::SysAdmin],
        Some(Binding::Shared) | None => &[Capability::NetAdmin, Capability::NetRaw],
    };
    let Some((who, lacks)) = lacks(machine, wanted).filter(|_| machine.root.has(STATUS)) else {
        return Verdict::unreadable(STATUS);
    };
    let found = format!("{who}, without {}", lacks.join(", "));
    let setcap = "setcap cap_net_raw,cap_net_admin+ep $(command -v hovercraft-node)   (systemd: AmbientCapabilities=)";
    match (binding, lacks.as_slice()) {
        (Some(Binding::Vfio), _) => {
            Verdict::ok(format!("{who}: a NIC on vfio-pci needs no capability"))
        }
        (_, []) => Verdict::ok(format!("{who}, with all capabilities that the device needs")),
        (Some(Binding::Physical), _) => {
            Verdict::fail(found, "run the node as root, or turn the IOMMU on and use vfio-pci")
        }
        (None, _) if !machine.subject.eal.is_virtual => {
            Verdict::not_applicable("no NIC is bound for DPDK yet")
        }
        (None, ["CAP_NET_ADMIN"]) => Verdict::warn(format!("{found}: no tap, no af_xdp"), setcap),
        _ => Verdict::fail(found, setcap),
    }
}

/// Flags of the first core.
fn flags(machine: &Machine) -> Option<Vec<String>> {
    let flags = machine.root.field(CPUS, "flags")?;
    Some(flags.split_whitespace().map(str::to_owned).collect())
}

/// Checks that the clock can be read without a system call and never stops. The protocol does not depend on the wall
/// clock or on NTP.
pub(super) fn clock(machine: &Machine) -> Verdict {
    let current = format!("{SOURCES}/current_clocksource");
    let Some(source) = machine.root.text(&current).filter(|source| !source.is_empty()) else {
        return Verdict::unreadable(&current);
    };
    let available = machine.root.text(&format!("{SOURCES}/available_clocksource"));
    let has_tsc = available.is_some_and(|all| all.split_whitespace().any(|one| one == "tsc"));
    let flags = flags(machine);
    let steady = flags.as_ref().map(|flags| {
        ["constant_tsc", "nonstop_tsc"].iter().all(|flag| flags.iter().any(|one| one == flag))
    });
    match (source.as_str(), steady) {
        // Other processors have counters of their own, which never stop.
        ("arch_sys_counter", _) => Verdict::ok("arch_sys_counter. NTP is not needed"),
        ("tsc", Some(true)) => Verdict::ok("tsc, invariant. NTP is not needed"),
        ("tsc", Some(false)) => Verdict::warn(
            "tsc, but the CPU lacks constant_tsc or nonstop_tsc",
            "disable deep sleep: add intel_idle.max_cstate=1 processor.max_cstate=1 to the kernel command line",
        ),
        ("tsc", None) => Verdict::unreadable(CPUS),
        ("kvm-clock" | "hyperv_clocksource_tsc_page", _) => {
            Verdict::ok(format!("{source}, read without a system call. NTP is not needed"))
        }
        (slow, _) if has_tsc => Verdict::warn(
            format!("{slow}: each clock read is a system call"),
            format!("echo tsc > /{current}"),
        ),
        (slow, _) => Verdict::warn(
            format!(
                "{slow}: each clock read is a system call, and the kernel does not trust the TSC"
            ),
            "search dmesg for `tsc`. Update the firmware, or add tsc=reliable to the kernel command line if you know that the TSC is stable",
        ),
    }
}

/// Reports a virtual machine, where measurements also depend on the host.
pub(super) fn virtualisation(machine: &Machine) -> Verdict {
    let Some(flags) = flags(machine) else { return Verdict::unreadable(CPUS) };
    let vendor = machine.root.text("sys/class/dmi/id/sys_vendor").filter(|name| !name.is_empty());
    if flags.iter().any(|flag| flag == "hypervisor") {
        let whose = vendor.map_or_else(String::new, |vendor| format!(" ({vendor})"));
        return Verdict::ok(format!(
            "a virtual machine{whose}: a node can run here, but latency depends on the host, so benchmark elsewhere"
        ));
    }
    Verdict::ok("none")
}

/// The settings without which a node refuses its cluster.ron.
pub(super) fn settings(machine: &Machine) -> Verdict {
    match &machine.subject.omissions {
        None => Verdict::not_applicable("no cluster.ron"),
        Some(Ok(())) => Verdict::ok("authentication, encryption and durability are stated"),
        Some(Err(why)) => Verdict::fail(why, "Edit cluster.ron, because a node refuses it"),
    }
}

/// The files that a node reads when it starts.
pub(super) fn key_files(machine: &Machine) -> Verdict {
    match &machine.subject.key_files {
        None => Verdict::not_applicable("no --id, or the configuration names no keys"),
        Some(Ok(())) => Verdict::ok("readable and valid"),
        Some(Err(why)) => Verdict::fail(
            why,
            "Run doctor as the node's user. A new node does not start without this file",
        ),
    }
}
