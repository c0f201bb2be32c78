//! `--address` and `--persist`.

use crate::tree::Tree;
use crate::{NO_GROUP, STATE, pages};

const PERSIST: &str = "apply --persist --address 10.0.0.1";
const EAL: &str = "etc/default/hovercraft-dpdk";
const SAVED: &str = "etc/default/hovercraft-host";
const DROP_IN: &str = "etc/systemd/system/hovercraft-node-dpdk@.service.d/60-hovercraft-host.conf";
const IDENTITY: &str = "--mac 0000:03:00.0=02:00:00:00:00:12";
const CONNECTX: &str = "echo 0x15b3 >sys/bus/pci/devices/0000:01:00.0/vendor";
const OWN_ADDRESS: &str = r"printf ' |-- 192.168.1.2\n /32 host LOCAL\n' >proc/net/fib_trie";

/// A machine with the package's files.
fn installed(commands: &str) -> Tree {
    Tree::new(&format!(
        r#""${{0%/*}}/../package/stage-dpdk.sh" "$PWD"; mkdir -p etc/systemd/system; {commands}"#
    ))
}

#[test]
fn the_saved_options_prepare_each_boot() {
    let (tree, fresh) = (installed(""), Tree::new(""));
    tree.run(0, "--persist --address 10.0.0.1").said("chose the NIC 0000:03:00.0 (eth1, ixgbe)");
    tree.is_unchanged();
    tree.run(0, PERSIST).said("systemctl enable hovercraft-host.service");
    assert!(tree.text(EAL).ends_with(r#"="-l 2-3 -a 0000:03:00.0""#) && !tree.at(DROP_IN).exists());
    let (saved, changes) = (tree.text(SAVED), tree.text(STATE).lines().count());
    let kernel = format!("cp -a '{}'/{{proc,sys}} .", fresh.at("").display());
    for boot in ["33333333-4444", "11111111-2222"] {
        // A power cut can leave the next state file half written.
        tree.shell(&format!(
            "rm -r proc sys dev/hugepages; {kernel}; touch etc/irqbalance-runs
            echo {boot} >proc/sys/kernel/random/boot_id; echo val >{STATE}.new"
        ));
        tree.run(0, &format!("apply {}", saved.split('"').nth(1).unwrap()))
            .said("files for hovercraft");
        assert_eq!([tree.driver(), tree.text(&pages(1, 2_048))], ["vfio-pci", "512"]);
        assert_eq!(tree.text(STATE).lines().count(), changes);
    }
    tree.run(0, &format!("{PERSIST} --cores 1"));
    assert!(tree.text(EAL).contains("-l 1 -a"));
    assert!(tree.text(SAVED).contains(IDENTITY), "a bound NIC keeps its MAC address");
    tree.undoes();
}

#[test]
fn nothing_is_saved_without_the_package_or_after_a_problem_and_edits_stay() {
    Tree::new("").refuses("--persist --device 03:00.0", "Install the package hovercraft-dpdk");
    let tree = installed(&format!("echo EAL_ARGUMENTS=-l1 >{EAL}"));
    tree.run_with("fewer 40", 1, PERSIST).said("nothing is saved");
    assert!(!tree.at(SAVED).exists());
    tree.run(0, PERSIST).said("was edited, so it stays");
    assert_eq!(tree.text(EAL), "EAL_ARGUMENTS=-l1");
}

#[test]
fn a_nic_with_a_route_should_be_set_down_and_a_saved_force_is_reported() {
    let tree = installed(
        "mkdir sys/class/net/{eth1/upper_br0,br0}; echo br0 0000000A 00000000 0001 0 0 0 00FFFFFF 0 0 0 >>proc/net/route",
    );
    let list = tree.run(1, PERSIST);
    list.said("set its interface down").said("(eth1, ixgbe): a route is on br0");
    assert!(!list.output.contains("--force"), "{}", list.output);
    tree.refuses("--persist --address 10.0.0.1 --device 03:00.0", "run `ip link set br0 down`");

    let warning = "WARNING: `apply --persist` saves --force";
    tree.run(0, "--persist --address 10.0.0.1 --device 03:00.0 --force").said(warning);
    tree.is_unchanged();
    tree.run(0, &format!("{PERSIST} --device 03:00.0 --force")).said(warning);
    assert!(tree.text(SAVED).contains("--force"));
    let unforced = tree.run(0, PERSIST).output;
    assert!(!unforced.contains("WARNING") && !tree.text(SAVED).contains("--force"), "{unforced}");
}

#[test]
fn a_node_that_has_started_with_other_settings_is_named() {
    let (tree, restart) =
        (installed("touch etc/node-runs"), "systemctl restart hovercraft-node-dpdk@1.service");
    tree.run(0, PERSIST).said(restart);
    assert!(!tree.run(0, PERSIST).output.contains("restart"));
    tree.run(0, &format!("{PERSIST} --cores 1")).said(restart);
    tree.shell("echo activating start >etc/node-runs");
    tree.run(0, &format!("{PERSIST} --cores 2")).said(restart);
    tree.shell("echo activating auto-restart >etc/node-runs");
    assert!(!tree.run(0, PERSIST).output.contains("restart"));
}

#[test]
fn a_nic_that_an_earlier_apply_has_bound_is_named() {
    let tree = installed("card . 0000:03:00.1 ixgbe eth2 13; touch dev/vfio/13");
    let second = &format!("{PERSIST} --device 03:00.1");
    tree.run(0, &format!("{PERSIST} --device 03:00.0"));
    tree.run(0, second).said("an earlier `apply` has bound 0000:03:00.0, and it stays bound");
    tree.run(1, PERSIST).said("0000:03:00.1 (vfio-pci): an earlier `apply` has bound it");
    tree.run(0, "undo").said("0000:03:00.0 is now the interface eth1");
    assert!(!tree.run(0, second).output.contains("stays bound"));
    assert_eq!(tree.driver(), "ixgbe");
}

#[test]
fn nothing_is_undone_while_a_node_starts() {
    let mut tree = installed("");
    tree.run(0, PERSIST);
    for state in ["inactive dead start", "activating start start", "activating auto-restart"] {
        tree.shell(&format!("echo {state} >etc/node-runs"));
        tree.before = tree.files();
        tree.run(1, "undo").said("`systemctl disable --now hovercraft-node-dpdk@1.service`");
        tree.is_unchanged();
    }
    tree.shell(
        "echo failed failed >etc/node-runs; cd etc/systemd/system
        mkdir multi-user.target.wants; touch multi-user.target.wants/hovercraft-node-dpdk@1.service",
    );
    tree.run(0, "undo").said("hovercraft-node-dpdk@1.service still starts at each boot");
}

#[test]
fn undo_stops_the_unit_that_has_prepared_this_boot() {
    let tree = installed("");
    tree.run(0, PERSIST);
    tree.shell("touch etc/host-unit-runs");
    tree.undoes();
}

#[test]
fn h4_a_nic_is_not_guessed() {
    for (setup, refusal) in [
        ("card . 0000:04:00.0 ixgbe eth2 13", "(eth1, ixgbe): unused"),
        ("echo 0x1003 >sys/class/net/eth1/flags", "up, but without a route"),
        ("mkdir sys/class/net/eth1/upper_br0", "it carries br0"),
        ("echo 2 >sys/bus/pci/devices/0000:03:00.0/sriov_numvfs", "it has virtual functions"),
        ("ln -sfn vfio-pci sys/bus/pci/devices/0000:03:00.0/driver", "for another program"),
        ("rm -r sys/bus/pci/devices/0000:03:00.0/{driver,net}", "no kernel interface"),
        (OWN_ADDRESS, "only a ConnectX can share"),
    ] {
        Tree::new(setup).refuses("--address 192.168.1.2", refusal);
    }
}

#[test]
fn h4_a_boot_does_not_bind_another_nic_at_the_saved_pci_address() {
    let saved = format!("--device 03:00.0 {IDENTITY} --force");
    let renumbered = installed(
        "sed -i '2,$d' proc/net/{route,tcp}; cd sys/bus/pci/devices
        mv 0000:03:00.0/net/eth{1,0}; mv 0000:01:00.0/net/eth{0,1}",
    );
    renumbered.refuses(&saved, "has the MAC address 02:00:00:00:00:11, not 02:00:00:00:00:12");
    renumbered.shell("touch dev/vfio/11");
    renumbered.run(0, &format!("{PERSIST} --device 01:00.0"));
    assert!(renumbered.text(SAVED).contains("--mac 0000:01:00.0=02:00:00:00:00:12"));

    let replaced = Tree::new("echo 02:00:00:00:00:99 >sys/class/net/eth1/address");
    replaced.run(0, &format!("apply {saved}")).said("the only unused NIC");
    assert_eq!(replaced.driver(), "vfio-pci");
}

#[test]
fn options_that_would_break_the_next_boot_are_refused() {
    let tree = installed(OWN_ADDRESS);
    tree.refuses("--persist --hugepages-2m 1024", "Add --address");
    tree.refuses("--persist --device 03:00.0", "Add --address");
    tree.refuses("--persist --address 10.0.0.1 --user typo", "no such user");
    tree.refuses("--persist --address 192.168.1.2 --device 03:00.0", "the kernel has the address");
}

#[test]
fn a_connectx_is_chosen_only_for_its_own_subnet() {
    let route = "echo eth0 0000000A 0101A8C0 0003 0 0 0 000000FF 0 0 0 >>proc/net/route";
    let tree = Tree::new(&format!("{CONNECTX}; {route}"));
    tree.run(0, "--address 10.0.0.1").said("chose the NIC 0000:03:00.0");
    tree.run(0, "--address 192.168.1.7").said("chose the NIC 0000:01:00.0");
}

#[test]
fn undo_respects_a_running_node_and_the_files_of_the_operator() {
    let mut tree = installed(CONNECTX);
    tree.run(0, "apply --persist --address 192.168.1.7");
    let own_drop_in = DROP_IN.replace("60-hovercraft-host", "override");
    tree.shell(&format!("touch etc/node-runs {own_drop_in}; echo '# mine' >>{EAL}"));
    tree.before = tree.files();
    tree.run(1, "undo").said("a node is running");
    tree.is_unchanged();
    tree.shell("rm etc/node-runs");
    let refused = tree.run(1, "undo");
    tree.shell(&refused.output.split('`').nth(1).unwrap().replace("> /", "> "));
    tree.run(0, "undo");
    assert!(tree.at(&own_drop_in).exists() && !tree.at(DROP_IN).exists());
}

#[test]
fn the_unit_gets_only_the_privileges_that_its_nic_needs() {
    let tree = installed(&format!("{CONNECTX}; {OWN_ADDRESS}; {NO_GROUP}"));
    let has = || ["CAP_NET_RAW", "CAP_SYS_ADMIN"].map(|it| tree.text(DROP_IN).contains(it));
    tree.run(0, "apply --persist --address 192.168.1.2").said("0000:01:00.0 keeps its driver");
    assert_eq!((tree.driver().as_str(), has()), ("ixgbe", [true, false]));
    tree.run(0, &format!("{PERSIST} --driver uio_pci_generic"));
    assert_eq!((tree.driver().as_str(), has()), ("uio_pci_generic", [false, true]));
    tree.undoes();
}

#[test]
fn the_chosen_cores_suit_the_machine() {
    let tree = installed("");
    for (change, arguments) in [
        ("echo 2-3 >cpu2/topology/thread_siblings_list", "\"-l 1-2 -a"),
        ("echo 0-1 >online; cp online cpu0/topology/thread_siblings_list", "\"-l 1 -a"),
        (
            "echo 0-131 >online; echo 130-131 >isolated; mkdir -p cpu13{0,1}/node1",
            "\"--lcores 0@130,1@131 -a",
        ),
    ] {
        tree.shell(&format!("cd sys/devices/system/cpu; {change}"));
        tree.run(0, "--persist --address 10.0.0.1").said(arguments);
    }
}
