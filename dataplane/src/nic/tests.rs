use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use hovercraft_address::Subnets;
use tempfile::TempDir;

use super::*;

/// A machine with the ConnectX ports 1 (eth1, in 10.0.0.0/24 and with the default route) and 2 (eth2, idle), and the
/// NICs 3 and 4 on vfio-pci.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(TempDir::new().unwrap());
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
                      eth1 00000000 FE00000A 0003 0 0 0 00000000\neth1 0000000A 00000000 0001 0 0 0 00FFFFFF\n";
        machine.put("proc/net/route", routes);
        machine.put("proc/net/if_inet6", "fe800000000000000000000000000002 03 40 20 80 eth2\n");
        machine.ipv6_route("ff000000000000000000000000000000 08");
        for (number, driver) in (1..).zip(["mlx5_core", "mlx5_core", "vfio-pci", "vfio-pci"]) {
            machine.link(&format!("sys/bus/pci/devices/0000:0{number}:00.0/driver"), driver);
        }
        machine.put("sys/bus/pci/devices/0000:01:00.0/net/eth1", "");
        machine.put("sys/bus/pci/devices/0000:02:00.0/net/eth2", "");
        machine
    }

    fn place(&self, path: &str) -> PathBuf {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let _absent = fs::remove_file(&path);
        path
    }

    fn put(&self, path: &str, text: &str) {
        fs::write(self.place(path), text).unwrap();
    }

    fn link(&self, path: &str, target: &str) {
        symlink(target, self.place(path)).unwrap();
    }

    fn ipv6_route(&self, network: &str) {
        self.put("proc/net/ipv6_route", &format!("{network} 0 00 0 100 1 0 1 eth2\n"));
    }

    /// The routing of an address on eth1.
    fn routing(&self, own: &str, configured: Subnets, vlan: Option<u16>) -> String {
        let host = Host::read(self.0.path());
        let access = host.judge(&host.predict("01:00.0"), &[], vlan).unwrap();
        let routing =
            Routing::new(own.parse().unwrap(), configured, host.shared_nic(&access, vlan).as_ref());
        routing.check().unwrap();
        routing.to_string().replace("from the host's ", "")
    }

    /// The chosen port and its verdict, for an EAL with these devices.
    fn choice(&self, devices: &str, data: &str, vlan: Option<u16>) -> String {
        let host = Host::read(self.0.path());
        let all: Vec<_> = devices.split(' ').map(|device| host.predict(device)).collect();
        let port = host.choose(&all, data.parse().ok()).unwrap();
        match host.judge(port, &all, vlan) {
            Ok(Access::Exclusive) => port.name.clone(),
            Ok(Access::Isolated { usage, .. }) => format!("{} isolated: {usage}", port.name),
            Err(refusal) => format!("{} refused: {refusal}", port.name),
        }
    }
}

#[test]
fn a_bound_nic_is_preferred_and_then_the_one_in_the_data_subnet() {
    let machine = Machine::new();
    let choice = |devices, data| machine.choice(devices, data, None);
    assert_eq!(choice("01:00.0 02:00.0 03:00.0 04:00.0", "10.0.0.1"), "0000:03:00.0");
    assert_eq!(choice("01:00.0 net_af_packet0,iface=eth1", "10.0.0.1"), "net_af_packet0");
    assert_eq!(choice("01:00.0 02:00.0", "10.0.1.1"), "0000:02:00.0");
    let shared = "0000:01:00.0 isolated: eth1 has the default route";
    assert_eq!(choice("02:00.0 01:00.0", "10.0.0.1"), shared);
    assert_eq!(choice("01:00.0", "10.0.1.1"), shared);
    machine.put("proc/net/if_inet6", "fd000000000000000000000000000002 03 40 00 80 eth2\n");
    let own = "0000:02:00.0 isolated: eth2 has the address fd00::2";
    assert_eq!(choice("03:00.0 02:00.0", "fd00::2"), own);
}

#[test]
fn n1_every_use_of_an_interface_counts() {
    let machine = Machine::new();
    let choice = |vlan| machine.choice("02:00.0", "", vlan);
    assert_eq!(choice(Some(7)), "0000:02:00.0");
    machine.link("sys/class/net/eth2/upper_v7", "../v7");
    assert_eq!(choice(None), "0000:02:00.0 isolated: eth2 carries v7");
    machine.put("proc/net/vlan/config", "v7 | 7 | eth2\nv8 | 8 | eth1\n");
    assert_eq!(choice(Some(7)), choice(None));
    assert!(choice(Some(8)).ends_with("does not pass VLAN 8"));
    machine.ipv6_route("fd000000000000000000000000000000 40");
    assert!(choice(None).ends_with("isolated: eth2 has a route to fd00::/64"));
    machine.link("sys/bus/pci/devices/0000:02:00.0/driver", "mana");
    assert!(choice(None).ends_with("net_mana cannot isolate flows"));
    machine.link("sys/class/net/eth2/master", "../bond0");
    assert!(choice(None).ends_with("refused: eth2 is part of the host's interface bond0"));
    assert!(machine.choice("02:00.0 01:00.0", "", None).starts_with("0000:01:00.0 isolated"));
}

#[test]
fn n2_an_upper_device_is_chosen_and_answers_for_its_nics() {
    let machine = Machine::new();
    let choice = |upper| machine.choice(&format!("01:00.0 02:00.0 03:00.0 {upper}"), "", None);
    for bond in ["slave=0000:02:00.0,slave=03:00.0", "member=1,member=2"] {
        assert_eq!(choice(format!("net_bonding0,mode=1,{bond}")), "net_bonding0");
    }
    assert_eq!(choice("net_failsafe0,dev(02:00.0,x=1)".to_owned()), "net_failsafe0");
    for upper in [
        "net_bonding0,slave=01:00.0",
        "eth_bond0,member=2,member=0",
        "net_failsafe0,dev(02:00.0),dev(01:00.0)",
        "net_failsafe0,fd(7),dev(net_tap0,remote=eth1)",
    ] {
        let said = choice(upper.to_owned());
        assert!(said.contains("0 refused: eth1 has the default route, and "), "{said}");
    }
    // On Hyper-V, a virtual function is used if its synthetic interface is.
    machine.link("sys/class/net/eth2/master", "../eth1");
    machine.link("sys/class/net/eth1/device/driver", "hv_netvsc");
    assert!(choice("net_failsafe0,dev(02:00.0)".to_owned()).contains("eth1 has the default route"));
}

#[test]
fn r1_to_r3_a_shared_nic_completes_the_settings() {
    let machine = Machine::new();
    let routes = "eth1 00000000 FD0F000A 3 0 0 100 00000000\neth1 00000000 FE0F000A 3 0 0 20 00000000\n\
                  eth1 0000000A 00000000 1 0 0 0 00F0FFFF\neth1 000000E0 00000000 1 0 0 0 000000F0\n\
                  v7 0000070A 00000000 1 0 0 0 80FFFFFF\nv7 0000090A 0900070A 3 0 0 0 0000FFFF\n";
    machine.put("proc/net/route", routes);
    machine.put("proc/net/vlan/config", "v7 | 7 | eth1\n");
    let routing = |own, prefix, gateway: &str, vlan| {
        let mut configured = Subnets::default();
        (configured.prefix, configured.gateway) = (prefix, gateway.parse().ok());
        machine.routing(own, configured, vlan).replacen(own, "", 1)
    };
    assert_eq!(routing("10.0.0.1", None, "", None), "/20 (eth1), gateway 10.0.15.254 (eth1)");
    assert_eq!(
        routing("10.0.0.1", None, "10.0.9.9", None),
        "/20 (eth1), gateway 10.0.9.9 (configured)"
    );
    assert_eq!(
        routing("10.0.0.1", Some(24), "", None),
        "/24 (configured), no gateway, 0.0.0.0/0 via 10.0.15.254, 10.0.0.0/20 on the link (eth1)"
    );
    assert_eq!(routing("10.7.0.1", None, "", None), "/24 (default), no gateway (default)");
    assert_eq!(
        routing("10.7.0.1", None, "", Some(7)),
        "/25 (v7), no gateway, 10.9.0.0/16 via 10.7.0.9 (v7)"
    );
    assert_eq!(
        routing("10.7.0.1", None, "10.7.0.200", Some(7)),
        "/24 (default), gateway 10.7.0.200 (configured)"
    );
}
