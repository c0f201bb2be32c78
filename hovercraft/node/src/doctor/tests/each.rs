//! Tests the state and the advice of each check on a machine with a problem.

use super::*;

/// A change to the machine: a file's text, a link's target, or a removed path.
enum Change {
    Put(&'static str, &'static str),
    Link(&'static str, &'static str),
    Remove(&'static str),
}
use Change::{Link, Put, Remove};

const CPU: &str = "sys/devices/system/cpu";

/// Asserts a check's result on a healthy machine with these changes.
fn reports(name: &str, changes: &[Change], state: State, words: &str) {
    reports_with(name, ("idle: spin", "idle: spin"), changes, state, words);
}

/// The same, after replacing some text in cluster.ron.
fn reports_with(name: &str, words: (&str, &str), changes: &[Change], state: State, expected: &str) {
    let made = Made::well();
    for change in changes {
        match change {
            Put(path, text) => made.put(path, text.as_bytes()),
            Link(path, target) => made.link(path, target),
            Remove(path) => made.remove(path),
        }
    }
    let finding = made.find(name, words.0, words.1);
    let text = format!("{} -> {}", finding.found, finding.advice.as_deref().unwrap_or("nothing"));
    assert!(
        finding.state == state && text.contains(expected),
        "{name}: {finding:?}, not {expected}"
    );
    let asks = matches!(state, State::Warn | State::Fail);
    assert_eq!(finding.advice.is_some(), asks, "who complains says what to do: {finding:?}");
}

#[test]
fn af_xdp() {
    let status = |bits| Put("proc/self/status", bits);
    reports("BPF", &[], State::Ok, "root, with CAP_NET_ADMIN");
    let some = status("Uid:\t7\t7\t7\t7\nCapEff:\t0000000000003000\n");
    reports("BPF", &[some], State::Fail, "user 7, without CAP_BPF, CAP_PERFMON -> setcap");
    let four = || status("Uid:\t7\t7\t7\t7\nCapEff:\t000000c000003000\n");
    let limit = |text| Put("proc/self/limits", text);
    reports(
        "BPF",
        &[four(), limit("Max locked memory  8388608  8388608  bytes\n")],
        State::Warn,
        "shorter",
    );
    reports(
        "BPF",
        &[four(), limit("Max locked memory  65536  65536  bytes\n")],
        State::Fail,
        "ulimit -l",
    );
    reports("BPF", &[status("?")], State::NotApplicable, "proc/self/status");
    reports("kernel", &[], State::Ok, "Linux 6.1.0-18-amd64");
    let release = |text| Put("proc/sys/kernel/osrelease", text);
    reports("kernel", &[release("5.4.0-8")], State::Fail, "5.10 or later");
    reports("kernel", &[release("x")], State::NotApplicable, "osrelease");
    reports("rings", &[], State::Ok, "--xdp eth1");
    reports(
        "rings",
        &[Put("sys/class/net/eth1/mtu", "9000")],
        State::Fail,
        "ip link set eth1 mtu 1500",
    );
}

#[test]
fn memory() {
    const HUGE: &str = "sys/kernel/mm/hugepages";
    let none = || Put("sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages", "0");
    let free = || Put("sys/kernel/mm/hugepages/hugepages-2048kB/free_hugepages", "0");
    reports("hugepages", &[], State::Ok, "2M: 500 of 512 free, node 0 0, node 1 512");
    reports("hugepages", &[none(), free()], State::Fail, "echo 512 > /sys/kernel/mm");
    let virtual_only = Link("sys/bus/pci/devices/0000:01:00.0/driver", "../ixgbe");
    reports("hugepages", &[none(), free(), virtual_only], State::Fail, "--no-huge");
    reports("hugepages", &[free()], State::Warn, "all are in use");
    reports("hugepages", &[free()], State::Warn, "Reserve more: echo 1024 > /sys/kernel/mm");
    let far = "sys/devices/system/node/node1/hugepages/hugepages-2048kB/nr_hugepages";
    reports("hugepages", &[Put(far, "0")], State::Warn, "node1/hugepages");
    reports("hugepages", &[Remove(HUGE)], State::NotApplicable, "sys/kernel/mm/hugepages");
    reports("hugepages", &[Remove("sys/devices/system/node")], State::Ok, "500 of 512");
    let big = "sys/kernel/mm/hugepages/hugepages-1048576kB/";
    let big = [format!("{big}nr_hugepages"), format!("{big}free_hugepages")];
    let made = Made::well();
    big.iter().for_each(|path| made.put(path, b"4"));
    let found = made.find("hugepages", "spin", "spin").found;
    assert!(found.contains("1G: 4 of 4 free") && found.contains("2M: 500"), "{found}");
    reports(
        "hugetlbfs",
        &[Put("proc/mounts", "proc /proc proc rw 0 0")],
        State::Fail,
        "mount -t hugetlbfs",
    );
    reports("hugetlbfs", &[Remove("proc/mounts")], State::NotApplicable, "proc/mounts");
    let limit = |text| Put("proc/self/limits", text);
    let unprivileged = || Put("proc/self/status", "Uid:\t1000\t1000\nCapEff:\t0000000000000000");
    let small =
        || limit("Max locked memory         65536                65536                bytes");
    reports("locked memory", &[small(), unprivileged()], State::Fail, "ulimit -l unlimited");
    let driver = "sys/bus/pci/devices/0000:01:00.0/driver";
    reports(
        "locked memory",
        &[small(), unprivileged(), Link(driver, "../ixgbe")],
        State::Warn,
        "LimitMEMLOCK",
    );
    reports("locked memory", &[small()], State::Ok, "CAP_IPC_LOCK lifts the limit");
    let enough = limit("Max locked memory         1073741824           1073741824           bytes");
    reports("locked memory", &[enough, unprivileged()], State::Ok, "1024 MiB");
    reports("locked memory", &[limit("Max locked memory many")], State::NotApplicable, "limits");
    let made = |text| Put("sys/kernel/mm/transparent_hugepage/enabled", text);
    reports(
        "transparent hugepages",
        &[made("[always] madvise never")],
        State::Warn,
        "echo madvise >",
    );
    reports("transparent hugepages", &[made("always madvise [never]")], State::Ok, "never");
    reports(
        "transparent hugepages",
        &[made("[sometimes]")],
        State::NotApplicable,
        "unexpected contents",
    );
}

#[test]
fn host() {
    let flags = |text| Put("proc/cpuinfo", text);
    reports(
        "virtualisation",
        &[flags("flags\t: hypervisor")],
        State::Ok,
        "virtual machine (Nobody Inc.)",
    );
    reports("virtualisation", &[Remove("proc/cpuinfo")], State::NotApplicable, "cpuinfo");
    let source =
        |text| Put("sys/devices/system/clocksource/clocksource0/current_clocksource", text);
    let others =
        |text| Put("sys/devices/system/clocksource/clocksource0/available_clocksource", text);
    reports("clock", &[source("hpet")], State::Warn, "echo tsc > /sys/devices/system/clocksource");
    reports("clock", &[source("hpet"), others("hpet acpi_pm")], State::Warn, "dmesg");
    reports("clock", &[source("kvm-clock")], State::Ok, "kvm-clock");
    reports("clock", &[source("arch_sys_counter"), flags("")], State::Ok, "arch_sys_counter");
    reports("clock", &[flags("flags\t: constant_tsc")], State::Warn, "max_cstate=1");
    reports("clock", &[flags("what")], State::NotApplicable, "cpuinfo");
    reports("clock", &[source("")], State::NotApplicable, "current_clocksource");
    reports("capabilities", &[Remove("proc/self/status")], State::NotApplicable, "status");
}

#[test]
fn devices() {
    const NIC: &str = "sys/bus/pci/devices/0000:01:00.0/driver";
    let pmds = "usr/lib/x86_64-linux-gnu/dpdk";
    let package = "usr/lib/x86_64-linux-gnu/pkgconfig/libdpdk.pc";
    reports("DPDK", &[Remove("usr")], State::Fail, "apt-get install dpdk libdpdk-dev");
    reports("DPDK", &[Remove(pmds)], State::Fail, "22.11.11 without network drivers");
    reports("DPDK", &[Remove(package)], State::Ok, "unknown version");
    reports("DPDK", &[Put(package, "nothing")], State::Ok, "unknown version");
    reports(
        "VFIO",
        &[Remove("sys/bus/pci/devices/0000:01:00.0")],
        State::NotApplicable,
        "no PCI network device",
    );
    let group = || Remove("sys/bus/pci/devices/0000:01:00.0/iommu_group");
    reports(
        "VFIO",
        &[group()],
        State::Fail,
        "0000:01:00.0 is bound to vfio-pci and in no IOMMU group",
    );
    let unsafely = || Put("sys/module/vfio/parameters/enable_unsafe_noiommu_mode", "Y");
    let groups = || Remove("sys/kernel/iommu_groups");
    reports("VFIO", &[group(), groups(), unsafely()], State::Ok, "without an IOMMU");
    reports("VFIO", &[groups(), Link(NIC, "../ixgbe")], State::Warn, "intel_iommu=on iommu=pt");
    reports("VFIO", &[Remove("sys/module/vfio_pci")], State::Warn, "modprobe vfio-pci");
    reports("devices", &[], State::Ok, "0000:01:00.0 vfio-pci on NUMA node 1");
    reports("devices", &[Link(NIC, "../mlx5_core")], State::Ok, "mlx5_core");
    reports("devices", &[Remove(NIC)], State::Fail, "0000:01:00.0 no driver");
    reports("devices", &[Remove("sys/bus/pci")], State::Fail, "net_af_packet0");
    let numa = |text| Put("sys/bus/pci/devices/0000:01:00.0/numa_node", text);
    reports("NUMA", &[numa("0")], State::Warn, "node0/cpulist");
    reports("NUMA", &[numa("-1")], State::NotApplicable, "no DPDK device");
    reports("NUMA", &[Remove("sys/devices/system/node")], State::NotApplicable, "not known");
    reports_with("NUMA", ("cores: [2, 3], ", ""), &[], State::NotApplicable, "--cores");
}

/// D4: a NIC is suggested for DPDK only if none of its kernel interfaces is up.
#[test]
fn d4_a_nic_in_use_is_never_suggested_for_dpdk() {
    const NIC: &str = "sys/bus/pci/devices/0000:01:00.0/driver";
    const OWN: &str = "sys/bus/pci/devices/0000:01:00.0/net/eth0/mtu";
    const VIRTIO: &str = "sys/bus/pci/devices/0000:01:00.0/virtio0/net/eth0/mtu";
    let flags = |text| Put("sys/class/net/eth0/flags", text);
    let bind = "dpdk-devbind.py --bind=vfio-pci 0000:01:00.0";
    let share = "--vdev net_af_packet0,iface=eth0";
    for place in [OWN, VIRTIO] {
        let nic = |flags| [Link(NIC, "../virtio-pci"), Put(place, "1500"), flags];
        reports("devices", &nic(flags("0x1002")), State::Fail, bind);
        reports("devices", &nic(flags("0x1002")), State::Fail, "eth0 down");
        for kept in ["0x1003", "", "up"] {
            reports("devices", &nic(flags(kept)), State::Fail, share);
            reports("devices", &nic(flags(kept)), State::Fail, "eth0 in use");
        }
    }
    // Either of two NICs that are down may be the host's own.
    let two = [
        Link(NIC, "../virtio-pci"),
        Put(OWN, "1500"),
        flags("0x1002"),
        Put("sys/bus/pci/devices/0000:03:00.0/class", "0x020000\n"),
    ];
    reports("devices", &two, State::Fail, "apply --device ADDRESS");
    // A container does not see the interface, but its host still uses it.
    reports("devices", &[Link(NIC, "../virtio-pci")], State::Fail, share);
    let made = Made::well();
    made.link(NIC, "../virtio-pci");
    made.put(VIRTIO, b"1500");
    made.put("sys/class/net/eth0/flags", b"0x1003");
    let findings = made.findings();
    let advice = findings.iter().filter_map(|finding| finding.advice.as_deref());
    assert!(advice.clone().all(|text| !text.contains("01:00.0") && !text.contains("--bind")));
    assert!(advice.clone().any(|text| text.contains(share)));
}

#[test]
fn cores() {
    let without = ("cores: [2, 3], ", "");
    for name in ["cores", "isolation", "siblings"] {
        reports_with(name, without, &[], State::NotApplicable, "--cores");
    }
    let online = |text| Put("sys/devices/system/cpu/online", text);
    reports(
        "cores",
        &[online("0-2")],
        State::Fail,
        "the node needs core 3, but this machine has 0,1,2",
    );
    reports("cores", &[online("")], State::NotApplicable, "cpu/online");
    let isolated = |text| Put("sys/devices/system/cpu/isolated", text);
    reports("isolation", &[isolated("3")], State::Warn, "2,3: not in isolcpus: other tasks");
    reports(
        "isolation",
        &[Put("sys/devices/system/cpu/nohz_full", "")],
        State::Warn,
        "not in nohz_full",
    );
    reports("isolation", &[Remove("sys/devices/system/cpu/nohz_full")], State::Ok, "nohz_full");
    reports(
        "isolation",
        &[Put("proc/cmdline", "quiet")],
        State::Warn,
        "rcu_nocbs=2,3 to the kernel command line",
    );
    reports(
        "isolation",
        &[Remove("sys/devices/system/cpu/isolated")],
        State::NotApplicable,
        "isolated",
    );
    let siblings = |text| Put("sys/devices/system/cpu/cpu2/topology/thread_siblings_list", text);
    reports("siblings", &[siblings("2-3")], State::Warn, "core 3, which the node also uses");
    reports(
        "siblings",
        &[siblings("0,2")],
        State::Warn,
        "echo 0 > /sys/devices/system/cpu/cpu0/online",
    );
    reports("siblings", &[siblings("2,7")], State::Ok, "");
    let topologies = ["cpu2/topology", "cpu3/topology"].map(|one| format!("{CPU}/{one}"));
    let made = Made::well();
    topologies.iter().for_each(|path| made.remove(path));
    assert_eq!(made.find("siblings", "spin", "spin").state, State::NotApplicable);
    let governor = |text| Put("sys/devices/system/cpu/cpu3/cpufreq/scaling_governor", text);
    reports("governor", &[governor("powersave")], State::Warn, "powersave on core 3");
    reports("governor", &[governor("")], State::Ok, "performance");
    ["cpu2/cpufreq", "cpu3/cpufreq"].iter().for_each(|path| made.remove(&format!("{CPU}/{path}")));
    assert_eq!(made.find("governor", "spin", "spin").state, State::NotApplicable);
    reports("idle policy", &[online("2")], State::Warn, "spin with 2 threads on fewer cores");
    reports_with(
        "idle policy",
        ("cores: [2, 3]", "threads: inline, cores: [2]"),
        &[online("2")],
        State::Ok,
        "1 threads",
    );
    reports("idle policy", &[isolated("")], State::Warn, "idle: auto in cluster.ron");
    reports_with("idle policy", without, &[], State::Warn, "spin on shared cores");
    reports_with("idle policy", ("spin", "sleep"), &[], State::Warn, "idle: spin, or idle: auto");
    reports_with("idle policy", ("spin", "yield"), &[isolated("")], State::Ok, "yield");
    let made = Made::well();
    let words = ["--root", made.0.path().to_str().unwrap()].map(OsString::from);
    let asked = args::read("node", words).unwrap();
    let findings = examine(&asked.machine, None);
    let idle = findings.iter().find(|one| one.name == "idle policy").unwrap();
    assert_eq!(idle.state, State::NotApplicable);
}

#[test]
fn network() {
    const ROUTES: &str = "proc/net/route";
    let head = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT";
    let elsewhere = "head\neth0 0000A8C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
    reports(
        "interface",
        &[Put(ROUTES, elsewhere)],
        State::Fail,
        "no interface is in the network of 10.0.0.1",
    );
    reports("interface", &[Put(ROUTES, head)], State::Fail, "ip address add 10.0.0.1/24");
    let flags = |text| Put("sys/class/net/eth1/flags", text);
    reports("interface", &[flags("0x1002")], State::Fail, "ip link set eth1 up");
    reports("interface", &[flags("up")], State::NotApplicable, "eth1/flags");
    reports("multicast", &[flags("0x3")], State::Fail, "ip link set eth1 multicast on");
    reports("multicast", &[flags("")], State::NotApplicable, "eth1/flags");
    reports("multicast", &[Put(ROUTES, elsewhere)], State::NotApplicable, "no interface");
    let local = ("10.0.0.1:8100", "127.0.0.1:8100");
    reports_with("multicast", local, &[], State::Ok, "loopback");
    reports_with("multicast route", local, &[], State::Ok, "loopback");
    let raft = ("mode: hovercraft, multicast: \"239.255.71.7:8100\"", "mode: raft");
    reports_with("multicast", raft, &[], State::NotApplicable, "mode hovercraft");
    reports_with("multicast route", raft, &[], State::NotApplicable, "mode hovercraft");
    reports("multicast route", &[], State::Ok, "239.255.71.7 via eth1");
    let by_default = "head\neth0 00000000 0100000A 0003 0 0 0 00000000 0 0 0\n\
                      eth1 0000000A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
    reports(
        "multicast route",
        &[Put(ROUTES, by_default)],
        State::Warn,
        "is routed via eth0, but the node is on eth1",
    );
    let alone = "head\neth1 0000000A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
    reports(
        "multicast route",
        &[Put(ROUTES, alone)],
        State::Warn,
        "ip route add 239.255.71.7/32 dev eth1",
    );
    reports("multicast route", &[Remove(ROUTES)], State::NotApplicable, "proc/net/route");
    let joined = |text| Put("proc/sys/net/ipv4/igmp_max_memberships", text);
    reports(
        "memberships",
        &[joined("0")],
        State::Fail,
        "sysctl -w net.ipv4.igmp_max_memberships=20",
    );
    reports("memberships", &[joined("many")], State::NotApplicable, "igmp_max_memberships");
    let all = |text| Put("proc/sys/net/ipv4/conf/all/rp_filter", text);
    let own = |text| Put("proc/sys/net/ipv4/conf/eth1/rp_filter", text);
    reports("reverse path", &[own("1")], State::Warn, "net.ipv4.conf.eth1.rp_filter=2");
    reports("reverse path", &[all("1"), own("0")], State::Warn, "strict");
    reports("reverse path", &[all("1"), own("2")], State::Ok, "loose");
    reports("reverse path", &[own("0")], State::Ok, "off");
    reports("reverse path", &[all("")], State::NotApplicable, "all/rp_filter");
    let mtu = |text| Put("sys/class/net/eth1/mtu", text);
    reports("MTU", &[mtu("1499")], State::Warn, "ip link set eth1 mtu 1500");
    reports("MTU", &[mtu("-1")], State::NotApplicable, "eth1/mtu");
    reports("MTU", &[Put(ROUTES, elsewhere)], State::NotApplicable, "the kernel has no interface");
    let most = |text| Put("proc/sys/net/core/rmem_max", text);
    let unprivileged = || Put("proc/self/status", "Uid:\t1000\nCapEff:\t0");
    reports(
        "socket buffers",
        &[most("212992"), unprivileged()],
        State::Warn,
        "sysctl -w net.core.rmem_max=",
    );
    reports("socket buffers", &[most("212992")], State::Ok, "CAP_NET_ADMIN lifts the limit");
    reports("socket buffers", &[unprivileged()], State::Ok, "32768 KiB");
    reports("socket buffers", &[most("x")], State::NotApplicable, "rmem_max");
}

#[test]
fn network_of_the_node_s_own_file() {
    const ROUTES: &str = "proc/net/route";
    let passes =
        ("mode: hovercraft", "switches: [\"10.0.0.9:8100\"], middlebox: (), mode: hovercraft");
    let of_eth1 = Put("proc/sys/net/ipv4/conf/eth1/accept_local", "1");
    reports_with("own packets", passes, &[], State::Warn, "net.ipv4.conf.eth1.accept_local=1");
    reports_with("own packets", passes, &[of_eth1], State::Ok, "accepted");
    let two = "head\neth0 0000000A 0 1 0 0 101 00FFFFFF 0 0 0\neth1 0000000A 0 1 0 0 100 00FFFFFF 0 0 0\n";
    reports("interface", &[Put(ROUTES, two)], State::Ok, "eth1 is the interface for");
    let mtu = |text| Put("sys/class/net/eth1/mtu", text);
    let cut = ("mode: hovercraft", "mtu: 1400, mode: hovercraft");
    reports_with("MTU", cut, &[mtu("1400")], State::Ok, "up to 1400");
    reports_with("MTU", cut, &[mtu("1399")], State::Warn, "`mtu: 1399`");
}
