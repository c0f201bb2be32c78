//! `doctor --for dpdk` passes the set-ups in which a node starts, and no others. deploy/tests/nics.sh checks some on a
//! real kernel.

use super::*;

const NIC: &str = "sys/bus/pci/devices/0000:01:00.0/driver";
const NO_CAPABILITIES: &[u8] = b"Uid:\t999999\nCapEff:\t0\n";

fn failures(made: &Made, eal: &str) -> Vec<&'static str> {
    let machine = made.asked(CLUSTER, &["--id", "1", "--eal", eal]).machine;
    let findings = examine(&machine, Some(BackEnd::Dpdk)).into_iter();
    findings.filter(|one| one.state == State::Fail).map(|one| one.name).collect()
}

#[test]
fn a_user_on_vfio_needs_files_and_locked_memory_but_no_capability() {
    use std::os::unix::fs::PermissionsExt as _;
    let made = Made::well("user");
    made.put("proc/self/status", NO_CAPABILITIES);
    assert_eq!(failures(&made, ""), ["hugetlbfs", "device access"]);
    assert_eq!(failures(&made, "--in-memory"), ["device access"]);
    fs::set_permissions(made.path("dev/vfio/7"), fs::Permissions::from_mode(0o666)).unwrap();
    assert_eq!(failures(&made, "--in-memory"), [""; 0]);
    made.put("proc/self/limits", b"Max locked memory  8388608  8388608  bytes\n");
    assert_eq!(failures(&made, "--in-memory"), ["locked memory"]);
    made.put("proc/self/limits", b"Max locked memory  67108864  67108864  bytes\n");
    assert_eq!(failures(&made, "--in-memory"), [""; 0]);
    assert_eq!(failures(&made, "--in-memory -m 400"), ["locked memory"]);
}

#[test]
fn other_devices_need_capabilities() {
    let made = Made::well("capabilities");
    made.put("proc/self/status", NO_CAPABILITIES);
    for driver in ["../uio_pci_generic", "../mlx5_core"] {
        made.link(NIC, driver);
        assert_eq!(failures(&made, "--in-memory"), ["capabilities"], "{driver}");
    }
    let af_packet = "--no-huge --vdev net_af_packet0,iface=eth1";
    assert_eq!(failures(&made, af_packet), ["capabilities"]);
    made.put("proc/self/status", b"Uid:\t999999\nCapEff:\t2000\n");
    assert_eq!(failures(&made, af_packet), [""; 0]);
}

#[test]
fn a_machine_that_was_not_prepared_fails() {
    let made = Made::well("unprepared");
    assert_eq!(failures(&made, "-a 0000:09:00.0"), ["devices"]);
    assert_eq!(failures(&made, "-l 6-7"), ["cores"]);
    made.put("sys/kernel/iommu_groups/7/devices/0000:02:00.0", b"");
    made.link("sys/bus/pci/devices/0000:02:00.0/driver", "../nvme");
    assert_eq!(failures(&made, ""), ["device access"]);
    made.link(NIC, "../ixgbe");
    made.put("sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages", b"0");
    made.put("proc/net/route", b"Iface Destination\n");
    assert_eq!(failures(&made, ""), ["hugepages", "devices", "admin address"]);
}
