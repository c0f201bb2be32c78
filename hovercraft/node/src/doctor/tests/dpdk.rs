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
    let made = Made::well();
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
    let made = Made::well();
    made.put("proc/self/status", NO_CAPABILITIES);
    made.put("sys/bus/pci/devices/0000:01:00.0/net/eth2", b"");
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
    let made = Made::well();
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

fn found(made: &Made, check: &str, arguments: &[&str]) -> String {
    let findings = examine(&made.asked(CLUSTER, arguments).machine, Some(BackEnd::Dpdk));
    let Finding { state, found, advice, .. } =
        findings.into_iter().find(|it| it.name == check).unwrap();
    format!("{state:?}: {found} -> {}", advice.unwrap_or_default())
}

#[track_caller]
fn says(text: &str, start: &str, end: &str) {
    assert!(text.starts_with(start) && text.ends_with(end), "{text}");
}

#[test]
fn the_nic_needs_a_driver_for_its_pci_id() {
    const PLUGINS: &str = "usr/lib/x86_64-linux-gnu/dpdk/pmds-23.0";
    let made = Made::well();
    let library = b"\x7fELF\xff\0PMD_INFO_STRING= {\"name\": \"net_ixgbe\", \"pci_ids\": [[32902, 4347, 65535, 65535]]}\0";
    made.put(&format!("{PLUGINS}/librte_net_ixgbe.so.23"), library);
    made.put("sys/bus/pci/devices/0000:01:00.0/vendor", b"0x8086\n");
    let with = |device: &str| {
        made.put("sys/bus/pci/devices/0000:01:00.0/device", device.as_bytes());
        found(&made, "DPDK", &[])
    };
    says(&with("0x159b"), "Fail", "(PCI ID 8086:159b) -> apt-get install librte-net-ice23");
    says(&with("0x0001"), "Fail", "a DPDK release that supports this NIC");
    says(&with("0x10fb"), "Ok", "net_ixgbe for 0000:01:00.0 -> ");
    made.remove(&format!("{PLUGINS}/librte_mempool_ring.so.23"));
    says(&with("0x10fb"), "Fail", "no mempool driver -> apt-get install librte-mempool-ring23");
}

#[test]
fn devices_that_dpdk_would_not_start_fail() {
    let made = Made::well();
    made.put("proc/self/net/dev", b"  eth1: 0\n");
    let with = |check, eal: &str| found(&made, check, &["--eal", eal]);
    for (device, check, end) in [
        (
            "net_af_packet0,iface=eth7",
            "devices",
            "has eth1 -> name one of these interfaces with iface=",
        ),
        (
            "net_nosuch0",
            "DPDK",
            "creates net_nosuch0 -> correct its name, or apt-get install librte-meta-allpmds",
        ),
        ("net_bonding0,mode=1,member=01:00.0", "DPDK", "no argument `member` -> write `slave`"),
    ] {
        says(&with(check, &format!("--vdev {device}")), "Fail", end);
    }
    for (arguments, cause) in [
        ("mode=backup,slave=01:00.0", "it has no mode"),
        ("mode=1", "it has no members"),
        ("mode=1,slave=01:00.0,slave=09:00.0", "the EAL would have no port 09:00.0"),
    ] {
        let text = with("devices", &format!("--vdev net_bonding0,{arguments}"));
        says(&text, &format!("Fail: DPDK cannot start net_bonding0: {cause}"), "`slave`");
    }
    says(&with("devices", "--no-pci"), "Warn: with --no-pci", "--port");
    let failsafe = ["--port", "0", "--eal", "--vdev net_failsafe0,dev(01:00.0)"];
    says(&found(&made, "devices", &failsafe), "Ok: the node uses net_failsafe0", "");
    made.put("sys/bus/pci/devices/0000:01:00.0/vendor", b"0x15b3\n");
    says(&with("devices", ""), "Fail: 0000:01:00.0 is a ConnectX", "mlx4_core)");
}

#[test]
fn the_port_is_chosen_and_judged_as_in_the_node() {
    const CONNECTX: &str = "sys/bus/pci/devices/0000:00:09.0";
    let made = Made::well();
    made.put(&format!("{CONNECTX}/class"), b"0x020000");
    made.put(&format!("{CONNECTX}/net/eth0"), b"");
    made.link(&format!("{CONNECTX}/driver"), "../mlx5_core");
    let devices = |arguments: &[&str]| found(&made, "devices", arguments);
    says(&devices(&[]), "Ok: the node uses 0000:01:00.0", "");
    let shared = "Ok: the node shares 0000:00:09.0 with the host by flow isolation, because eth0 has the default route";
    says(&devices(&["--eal", "-a 00:09.0"]), shared, "");
    says(&devices(&["--port", "0"]), shared, "");
    says(&devices(&["--port", "2"]), "Fail: the EAL would have no port 2", "");
    let bond = "--vdev net_bonding0,mode=1,slave=01:00.0";
    says(&devices(&["--eal", bond]), "Ok: the node uses net_bonding0", "");
    says(&found(&made, "device access", &["--eal", bond]), "Ok: /dev/vfio/7", "");
    says(
        &devices(&["--eal", &format!("{bond},slave=00:09.0")]),
        "Fail: the node cannot share net_bonding0",
        "",
    );

    // On Azure, the ConnectX is the virtual function of a Hyper-V NIC.
    made.remove("sys/bus/pci/devices/0000:01:00.0");
    made.link("sys/class/net/eth0/master", "../eth1");
    made.link("sys/class/net/eth1/device/driver", "../hv_netvsc");
    says(&devices(&[]), "Fail: the node cannot share 0000:00:09.0", "clouds.md describes");
    made.put("sys/bus/vmbus/devices/000d3a/class_id", b"{f8615163-df3e-46c5-913f-f2d2f965ed0e}\n");
    made.link("sys/bus/vmbus/devices/000d3a/driver", "../uio_hv_generic");
    says(&devices(&[]), "Ok: the node uses 000d3a", "");
    made.link("sys/bus/vmbus/devices/000d3a/driver", "../hv_netvsc");
    made.put("sys/bus/vmbus/devices/000d3a/net/eth2", b"");
    says(&devices(&[]), "Ok: the node uses net_failsafe_vsc0", "");
}

#[test]
fn a_peer_or_a_listed_client_needs_a_route() {
    let made = Made::well();
    let routes = |from, to| {
        let Finding { state, found, advice, .. } = made.find("routes", from, to);
        format!("{state:?}: {found} -> {}", advice.unwrap_or_default())
    };
    let setting = "`dpdk.gateway` of this member or its group in cluster.ron";
    says(
        &routes("10.0.0.3:8100", "10.0.3.3:8100"),
        "Fail: no route to node 3 at 10.0.3.3:",
        setting,
    );
    let routed = routes(r#"10.0.0.1:8100""#, r#"10.0.1.1:8100", dpdk: (gateway: "10.0.1.9")"#);
    assert_eq!(routed, "Ok: 10.0.1.1/24 (default), gateway 10.0.1.9 (configured) -> ");
    let listed = r#"key_file: "k", clients: (addresses: [(from: "10.0.0.0/20", may: read)])"#;
    says(
        &routes("authentication: off", listed),
        "Warn: no route to clients in 10.0.0.0/20:",
        setting,
    );
}

#[test]
fn the_advice_fits_the_packages_and_the_given_options() {
    let made = Made::well();
    made.put("proc/mounts", b"proc /proc proc rw 0 0\n");
    let mut machine = made.asked(&CLUSTER.replace("cores: [2, 3], ", ""), &[]).machine;
    machine.subject.lacks_dpdk = true;
    let text = report::text("node", &examine(&machine, Some(BackEnd::Dpdk)), BackEnd::Dpdk);
    for part in [
        "package hovercraft-dpdk",
        "--eal=--in-memory",
        "1500 on eth1",
        "set `cores`",
        "2 must be fixed",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_eq!(
        memory::mount(&made.asked(CLUSTER, &["--eal=--in-memory"]).machine).state,
        State::NotApplicable
    );
}

#[test]
fn the_mtu_of_the_admin_nic_is_not_taken_for_that_of_the_dpdk_port() {
    let made = Made::well();
    made.put("sys/class/net/eth1/mtu", b"1400");
    let cluster = CLUSTER.replace("data: \"10.0.0.", "data: \"10.0.0.10");
    let mtu = || {
        let machine = made.asked(&cluster, &["--id", "1"]).machine;
        let findings = examine(&machine, Some(BackEnd::Dpdk));
        findings.into_iter().find(|it| it.name == "MTU").unwrap().state
    };
    assert_eq!(mtu(), State::NotApplicable);
    made.link(NIC, "../mlx5_core");
    assert_eq!(mtu(), State::Warn, "this NIC stays with the kernel");
}

#[test]
fn a_nic_that_another_process_holds_is_reported() {
    let made = Made::well();
    made.link("proc/4711/fd/5", "/dev/vfio/7");
    says(&found(&made, "device access", &[]), "Warn: /dev/vfio/7 is in use by process 4711", "");
}

#[test]
fn wrong_eal_arguments_are_corrected_in_the_eal_arguments() {
    let made = Made::well();
    let with = |check, eal| found(&made, check, &["--eal", eal]);
    for eal in ["-a 0000:09:00.0", "-b 01:00.0"] {
        says(&with("devices", eal), "Fail: -a or -b excludes 0000:01:00.0", "with -a 0000:01:00.0");
    }
    says(&with("devices", "-a 0000:01:00.0"), "Ok", "");

    made.put("sys/devices/system/cpu/online", b"0-3");
    assert!(with("cores", "-l 6-7").contains("-> give the EAL `-l 2,3`"));
    says(&with("cores", "-l 2,3"), "Ok", "");
}

#[test]
fn a_nic_is_bound_for_the_user_of_the_packaged_unit() {
    let made = Made::well();
    made.remove(NIC);
    assert!(!found(&made, "devices", &[]).contains("--user"));
    made.put("etc/passwd", b"root:x:0:0::/root:/bin/sh\nhovercraft:x:999:999::/:/bin/false\n");
    let text = found(&made, "devices", &[]);
    assert!(text.contains("apply --device 0000:01:00.0 --user hovercraft "), "{text}");
}

#[test]
fn a_data_address_of_the_kernel_is_reported_before_and_after_a_nic_is_bound() {
    let made = Made::well();
    made.put("proc/net/fib_trie", b" |-- 10.0.0.1\n /32 host LOCAL\n");
    let reports = |start: &str| {
        let text = found(&made, "devices", &["--id", "1"]);
        assert!(
            text.starts_with(start) && text.contains("10.0.0.1, remove it from eth1"),
            "{text}"
        );
    };
    reports("Warn: the node uses 0000:01:00.0, but the kernel");
    made.remove(NIC);
    reports("Fail: no NIC is bound");
}

/// A host with the package, without huge pages. Its second NIC is down, and has the kernel's driver.
fn unprepared() -> Made {
    let made = Made::well();
    add_spare_nic(&made, "0000:01:00.0", "eth2");
    made.put("sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages", b"0");
    made.put("sys/devices/system/cpu/online", b"0-7");
    made.put("usr/lib/systemd/system/hovercraft-host.service", b"");
    made
}

fn add_spare_nic(made: &Made, address: &str, interface: &str) {
    let device = format!("sys/bus/pci/devices/{address}");
    made.put(&format!("{device}/class"), b"0x020000");
    made.put(&format!("{device}/net/{interface}"), b"");
    made.link(&format!("{device}/driver"), "../ixgbe");
    made.put(&format!("sys/class/net/{interface}/flags"), b"0x1002");
}

#[track_caller]
fn advises(made: &Made, check: &str, eal: &str, advice: &str) {
    let text = found(made, check, &["--id", "1", "--eal", eal]);
    assert!(text.contains(advice), "{text}");
}

#[test]
fn a_host_with_the_package_is_prepared_for_each_boot() {
    let (made, apply) = (unprepared(), "-> hovercraft-host apply --persist --address 10.0.0.1");
    advises(&made, "hugepages", "", "-> follow the advice for `devices` first");
    advises(&made, "hugepages", "--vdev net_af_packet0,iface=eth0", "-> echo 512 ");
    advises(&made, "devices", "-l 4-5", &format!("{apply} --cores 4,5   ("));
    for refused in ["-l 0-1", "-l 7-8"] {
        advises(&made, "devices", refused, &format!("{apply}   ("));
    }
    made.link(NIC, "../vfio-pci");
    advises(&made, "hugepages", "-l 4", &format!("{apply} --cores 4 --device 0000:01:00.0   ("));
}

#[test]
fn the_advice_names_the_nic_unless_hovercraft_host_can_choose_it() {
    let made = unprepared();
    add_spare_nic(&made, "0000:04:00.0", "eth3");
    advises(&made, "devices", "", "--device PCI_ADDRESS");
    advises(&made, "devices", "-a 04:00.0", "--device 0000:04:00.0   (");
    // It is up without a route, so it may be the spare one.
    made.put("sys/class/net/eth3/flags", b"0x1003");
    advises(&made, "devices", "", "--device PCI_ADDRESS");
}

#[test]
fn the_advice_reserves_the_memory_that_the_eal_asks_for() {
    let made = unprepared();
    advises(&made, "devices", "-m 2048", " --hugepages-2m 1024 ");
    made.put("sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages", b"512");
    advises(&made, "hugepages", "-m 2048", "-> echo 1024 ");
}

#[test]
fn saved_options_are_applied_again_and_not_replaced() {
    let (made, restart) = (unprepared(), "-> systemctl restart hovercraft-host ");
    made.put("etc/default/hovercraft-host", b"");
    advises(&made, "hugepages", "", restart);
    advises(&made, "devices", "", restart);
    // The network configuration has taken the NIC at boot.
    made.put("sys/class/net/eth2/flags", b"0x1003");
    advises(&made, "devices", "", "eth2 in use");
    advises(&made, "devices", "", restart);

    made.link(NIC, "../vfio-pci");
    add_spare_nic(&made, "0000:04:00.0", "eth3");
    advises(&made, "devices", "-a 04:00.0", "-> replace those EAL arguments with -a 0000:01:00.0");
}
