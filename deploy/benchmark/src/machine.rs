//! Describes this machine and this build as JSON. It reads only an explicit list of values, which excludes names,
//! addresses and serial numbers.

use std::collections::BTreeMap;
use std::{env, fs};

use hovercraft_host::{Pci, Root};
use serde_json::{Value, json};

use crate::output_of;

const CPUS: &str = "sys/devices/system/cpu";

/// The boot arguments that affect speed. The others may name machines and disks, so they are only counted.
const BOOT_ARGUMENTS: &str = "isolcpus nohz_full nohz rcu_nocbs irqaffinity hugepages hugepagesz default_hugepagesz \
    transparent_hugepage mitigations intel_iommu amd_iommu iommu iommu.* intel_pstate amd_pstate intel_idle.* processor.* \
    idle cpuidle* nosmt maxcpus nr_cpus numa_balancing skew_tick tsc clocksource nosoftlockup nmi_watchdog nowatchdog \
    preempt threadirqs pcie_aspm audit selinux apparmor swiotlb haltpoll* kvm.* kvm-* kvm_* spectre_v2 pti nopti";

fn boot_arguments(line: &str) -> Value {
    let (known, others): (Vec<_>, Vec<_>) = line.split_whitespace().partition(|argument| {
        let name = argument.split('=').next().unwrap_or_default();
        BOOT_ARGUMENTS.split(' ').any(|it| match it.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == it,
        })
    });
    json!({"known": known, "left_out": others.len()})
}

/// The interfaces have no names here, because a name can contain the MAC address.
fn nic(root: &Root, nic: &Pci<'_>) -> Value {
    let interface = |name: &String| {
        let text = |file| root.text(&format!("sys/class/net/{name}/{file}")).unwrap_or_default();
        let ethtool = output_of(&format!("ethtool -i {name}")).unwrap_or_default();
        let fields = ethtool.lines().filter_map(|line| line.split_once(':'));
        let fields = fields.filter(|it| ["driver", "version", "firmware-version"].contains(&it.0));
        let ethtool = BTreeMap::from_iter(fields.map(|(key, value)| (key, value.trim())));
        json!({"mtu": text("mtu"), "speed_mbit": text("speed"), "state": text("operstate"), "ethtool": ethtool})
    };
    let lspci = output_of(&format!("lspci -s {}", nic.address())).unwrap_or_default();
    json!({
        "pci": nic.address(),
        "vendor": nic.text("vendor"),
        "device": nic.text("device"),
        "name": lspci.lines().next().and_then(|it| it.split_once(' ')).unwrap_or_default().1,
        "driver": nic.driver().unwrap_or_default(),
        "numa_node": nic.text("numa_node"),
        "pcie_speed": nic.text("current_link_speed"),
        "pcie_width": nic.text("current_link_width"),
        "interfaces": Value::from_iter(nic.interfaces().iter().map(interface)),
    })
}

pub(crate) fn describe(root: &Root) -> Value {
    let text = |path: &str| root.text(path).unwrap_or_default();
    let field = |path: &str, name: &str| root.field(path, name).unwrap_or_default();
    let memory = |path: &str, name: &str| field(path, name).replace(" kB", "");
    // The entries of a directory that start with a prefix: the rest of the name, and the path.
    let entries = |directory: &'static str, prefix: &'static str| {
        root.names(directory).into_iter().filter_map(move |name| {
            Some((name.strip_prefix(prefix)?.to_owned(), format!("{directory}/{name}")))
        })
    };
    let mut governors = BTreeMap::<_, u32>::new();
    for (_, cpu) in entries(CPUS, "cpu") {
        if let Some(governor) = root.text(&format!("{cpu}/cpufreq/scaling_governor")) {
            *governors.entry(governor).or_default() += 1;
        }
    }
    let numa_nodes = entries("sys/devices/system/node", "node").map(|(node, path)| {
        let memory = memory(&format!("{path}/meminfo"), &format!("Node {node} MemTotal"));
        json!({"node": node, "cpus": text(&format!("{path}/cpulist")), "memory_kib": memory})
    });
    let huge_pages = entries("sys/kernel/mm/hugepages", "hugepages-").map(|(size, path)| {
        let [pages, free] = ["nr", "free"].map(|it| text(&format!("{path}/{it}_hugepages")));
        json!({"size": size, "pages": pages, "free": free})
    });
    let release = text("etc/os-release");
    let os = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    let dmi = |name| text(&format!("sys/class/dmi/id/{name}"));
    let cpus = |name| text(&format!("{CPUS}/{name}"));
    json!({
        "kernel": output_of("uname -srmv").unwrap_or_default(),
        "os": os.unwrap_or_default().trim_matches('"'),
        "system": format!("{} {}", dmi("sys_vendor"), dmi("product_name")),
        "bios": dmi("bios_version"),
        "cpu": field("proc/cpuinfo", "model name"),
        "cores_online": cpus("online"),
        "cores_isolated": cpus("isolated"),
        "smt_active": cpus("smt/active"),
        "intel_no_turbo": cpus("intel_pstate/no_turbo"),
        "boost": cpus("cpufreq/boost"),
        "memory_kib": memory("proc/meminfo", "MemTotal"),
        "load_before": Vec::from_iter(text("proc/loadavg").split(' ').take(3)).join(" "),
        "governors": governors,
        "numa_nodes": Value::from_iter(numa_nodes),
        "huge_pages": Value::from_iter(huge_pages),
        "boot_arguments": boot_arguments(&text("proc/cmdline")),
        "network_cards": Value::from_iter(Pci::nics(root).map(|it| nic(root, &it))),
    })
}

/// The checkout in the current directory, and the tools that build it.
pub(crate) fn describe_build() -> Value {
    let text = |line| output_of(line).unwrap_or_default();
    let changes = if text("git status --porcelain").is_empty() { "" } else { " with changes" };
    let commit = output_of("git rev-parse HEAD").map_or("not in git".to_owned(), |it| it + changes);
    let dpdk = output_of("pkg-config --modversion libdpdk");
    let (manifest, mut is_profile) = (fs::read_to_string("Cargo.toml").unwrap_or_default(), false);
    let profile = manifest.lines().filter(|line| {
        if line.starts_with('[') {
            is_profile = line.starts_with("[profile.release") || line.starts_with("[profile.dist");
        }
        is_profile && !line.is_empty() && !line.starts_with('#')
    });
    json!({
        "commit": commit,
        "rustc": text("rustc -Vv"),
        "cargo": text("cargo -V"),
        "rustflags": env::var("RUSTFLAGS").unwrap_or_default(),
        "dpdk": dpdk.unwrap_or_else(|| text("dpkg-query -W -f ${Version} dpdk")),
        "valgrind": text("valgrind --version"),
        "profile": Vec::from_iter(profile).join("\n"),
    })
}
