//! Runs `hovercraft-host` on the mock machine of `deploy/testing/tree.sh`. Nothing of this machine is changed.

mod boot;
mod tree;

use std::fs::File;
use std::os::unix::fs::symlink;

use tree::{KILLED, Tree};

const ALL: &str =
    "--device 03:00.0 --cores 2-3 --hugepages-2m 100 --hugepages-1g 2 --user node --edit-boot";
const FEW: &str = "--device 03:00.0 --cores 3 --hugepages-2m 100 --user node --edit-boot";
const ISOLATED: &str = "isolcpus=managed_irq,domain,2-3 nohz_full=2-3 rcu_nocbs=2-3 irqaffinity=0-1 hugepagesz=1G hugepages=4";
const LIMITS: &str = "etc/security/limits.d/60-hovercraft.conf";
const STATE: &str = "var/lib/hovercraft-host/state";
const NO_GROUP: &str = "rm sys/bus/pci/devices/0000:03:00.0/iommu_group";

fn pages(node: u8, kib: u32) -> String {
    format!("sys/devices/system/node/node{node}/hugepages/hugepages-{kib}kB/nr_hugepages")
}

#[test]
fn show_changes_nothing() {
    let tree = Tree::new("");
    tree.run(0, ALL)
        .said("echo vfio-pci > /sys/bus/pci/devices/0000:03:00.0/driver_override")
        .said("modprobe vfio-pci")
        .said(&format!("echo '100' > /{}", pages(1, 2_048)))
        .said("systemctl stop irqbalance")
        .said("echo '3' > /proc/irq/default_smp_affinity")
        .said("echo '0-1' > /proc/irq/25/smp_affinity_list")
        .said("mkdir /dev/hugepages1G")
        .said("echo 'performance' > /sys/devices/system/cpu/cpu2/cpufreq/scaling_governor")
        .said("update-grub")
        .said("node - memlock unlimited")
        .said(&format!("{ISOLATED}\""));
    tree.is_unchanged();
}

#[test]
fn s2_apply_can_be_repeated_and_undone() {
    let tree = Tree::new("");
    tree.run(0, &format!("apply {ALL}"));
    for (path, value) in [
        ("proc/irq/default_smp_affinity", "3"),
        ("proc/irq/24/smp_affinity_list", "0-1"),
        ("proc/irq/25/smp_affinity_list", "0-1"),
        ("sys/devices/system/cpu/cpu3/cpufreq/scaling_governor", "performance"),
        ("sys/devices/system/cpu/cpu0/cpufreq/scaling_governor", "powersave"),
        (&pages(1, 2_048), "100"),
        (&pages(0, 1_048_576), "2"),
        (LIMITS, "node - memlock unlimited"),
        ("boot/grub.cfg", &format!("linux quiet {ISOLATED}")),
    ] {
        assert_eq!(tree.text(path), value, "{path}");
    }
    assert!(
        tree.text("proc/mounts").contains("hovercraft /dev/hugepages hugetlbfs rw,pagesize=2M")
    );
    assert!(!tree.at("etc/irqbalance-runs").exists());
    assert_eq!(tree.driver(), "vfio-pci");
    let applied = tree.files();
    tree.run(0, &format!("apply {ALL}")).said("already done: 0000:03:00.0 has driver vfio-pci");
    assert!(tree.files() == applied, "a second apply changes something");
    tree.run(0, "apply --hugepages-2m 200 --cores 3");
    tree.run(0, "").said("changes of an earlier");
    tree.undoes();
    tree.run(0, "undo").said("nothing to undo");
    tree.is_unchanged();
}

/// `deploy/host.sh apply` of commit 4cce008 wrote the state file, as root, with these options on this tree.
#[test]
fn s5_the_changes_of_the_released_script_are_undone() {
    if !rustix::process::geteuid().is_root() {
        return testing::skip("changing a file's owner needs root");
    }
    let tree = Tree::new(
        r#"echo node:x:1234:0::/:/bin/false >etc/passwd
        echo 'GRUB_CMDLINE_LINUX="old"' >etc/default/grub.d/60-hovercraft.cfg && "$PWD/bin/update-grub""#,
    );
    tree.run(0, &format!("apply {ALL}"));
    assert_eq!(tree.text(STATE), include_str!("state-of-0.2.0.txt").trim());
    tree.undoes();
}

#[test]
fn s1_a_kill_at_any_write_can_be_undone() {
    let (tree, apply) = (Tree::new(""), &format!("apply {FEW}"));
    let writes = tree.run_with("none", 0, apply).writes;
    assert!(writes >= 9, "only {writes} writes");
    tree.undoes();
    for write in 1..=writes {
        for moment in ["die", "die-after"] {
            tree.run_with(&format!("{moment} {write}"), KILLED, apply);
            if write % 4 == 0 {
                tree.run(0, apply);
                assert_eq!(tree.driver(), "vfio-pci");
            }
            tree.undoes();
        }
        tree.run(0, apply);
        tree.run_with(&format!("die-after {write}"), KILLED, "undo");
        tree.undoes();
    }
}

#[test]
fn a_signal_ends_apply_with_advice() {
    // The program waits until its caller has gone.
    let tree = Tree::new(
        r"printf '#!/bin/sh\nexec >&- 2>&-\nkill $PPID\nwhile kill -0 $PPID; do sleep 0.01; done\n' >bin/modprobe",
    );
    tree.run(1, &format!("apply {FEW}")).said("interrupted: `undo` reverts");
    assert_eq!(tree.driver(), "ixgbe");
    tree.undoes();
}

#[test]
fn h2_a_nic_with_traffic_is_refused() {
    let tree = Tree::new("");
    tree.refuses("--device 01:00.0 --force --cores 2", "the default route is on eth0");
    let no_default = "sed -i /0101A8C0/d proc/net/route";
    Tree::new(no_default).refuses("--device 01:00.0 --force", "an SSH connection goes over eth0");

    let mut tree = Tree::new(&format!("{no_default}; sed -i 's/:0016 /:1F90 /' proc/net/tcp"));
    tree.refuses(
        "--device 01:00.0",
        "a route is on eth0, a TCP connection goes over eth0 (own port 8080). If the host does not need this NIC, \
         remove it from the network configuration, and run `ip link set eth0 down`. --force binds it",
    );
    tree.run(0, "apply --device 01:00.0 --force");
    tree.undoes();
    tree.ssh = "192.168.1.9 50000 192.168.1.2 8080";
    tree.refuses("--device 01:00.0 --force", "an SSH connection goes over eth0");
}

#[test]
fn h2_traffic_is_found_above_the_nic_on_ipv6_and_in_long_tables() {
    let bridge_on_bond = r"mkdir -p sys/class/net/{eth1/upper_bond0,bond0/upper_br0,br0}
        printf '%032d 00 %032d 00 %032d 00000400 00000001 00000000 00000003 br0\n' 0 0 0 >proc/net/ipv6_route";
    // With the link-local peer fe80::9, after more than a megabyte of closed connections.
    let ssh = r"printf '0: %032d:0050 00000000:0000 06 %0100d\n' {1..20000} >proc/net/tcp6
        echo 0: 000080FE000000000000000001000000:0016 000080FE000000000000000009000000:C350 01 >>proc/net/tcp6";
    for (setup, refusal) in [
        (bridge_on_bond, "the default route is on br0"),
        (ssh, "an SSH connection goes over eth1"),
        ("rmdir sys/bus/pci/devices/0000:03:00.0/net/eth1", "another network namespace"),
    ] {
        Tree::new(setup).refuses("--device 03:00.0 --force", refusal);
    }
}

#[test]
fn the_port_of_a_bridge_without_routes_is_refused_until_it_is_down() {
    let tree =
        Tree::new("mkdir sys/class/net/eth1/upper_br0; echo 0x1003 >sys/class/net/eth1/flags");
    tree.refuses("--device 03:00.0", "eth1 is up and carries br0");
    tree.refuses("--device 03:00.0", "run `ip link set eth1 down`");
    tree.run(0, "--device 03:00.0 --force");
    tree.shell("echo 0x1002 >sys/class/net/eth1/flags");
    tree.run(0, "apply --device 03:00.0");
    assert_eq!(tree.driver(), "vfio-pci");
}

#[test]
fn an_iommu_group_is_bound_as_a_whole() {
    let tree = Tree::new("card . 0000:03:00.1 ixgbe eth2 12");
    tree.refuses(
        "--device 03:00.0",
        "0000:03:00.1 is in its IOMMU group, with driver ixgbe: add --device 0000:03:00.1",
    );
    tree.run(0, "apply --device 03:00.0 --device 03:00.1");
    tree.undoes();
}

#[test]
fn without_an_iommu_vfio_needs_an_option() {
    let (tree, mode) =
        (Tree::new(NO_GROUP), "sys/module/vfio/parameters/enable_unsafe_noiommu_mode");
    tree.refuses("--device 03:00.0", "no IOMMU is enabled");
    tree.run(0, "--device 03:00.0 --no-iommu").said(&format!("echo Y > /{mode}"));
    tree.run(0, "apply --device 03:00.0 --no-iommu");
    assert_eq!([tree.text(mode), tree.driver()], ["Y", "vfio-pci"]);
    tree.undoes();
}

#[test]
fn a_kernel_whose_vfio_needs_an_iommu_gets_uio() {
    let tree = Tree::new(&format!("{NO_GROUP}; touch etc/no-noiommu"));
    tree.run(1, "apply --device 03:00.0 --no-iommu").said("use --driver uio_pci_generic");
    assert_eq!(tree.driver(), "ixgbe");
    tree.undoes();
    tree.run(0, "apply --device 03:00.0 --driver uio_pci_generic");
    assert_eq!(tree.driver(), "uio_pci_generic");
    tree.undoes();
}

#[test]
fn a_nic_that_cannot_be_bound_keeps_its_driver() {
    let tree = Tree::new("");
    for (file, problem) in [
        ("drivers_probe", "vfio-pci did not bind it"),
        ("devices/0000:03:00.0/driver/unbind", "ixgbe did not release it"),
    ] {
        tree.run_with(&format!("busy /sys/bus/pci/{file}"), 1, "apply --device 03:00.0")
            .said(&format!("PROBLEM: 0000:03:00.0: {problem}"));
        assert_eq!(tree.driver(), "ixgbe");
        tree.undoes();
    }
}

#[test]
fn undo_tolerates_fixed_and_lost_interrupts_and_removes_left_pages() {
    let tree = Tree::new("");
    tree.shell("interrupt . 39 0-3");
    tree.run_with("busy /proc/irq/24/smp_affinity_list", 0, "apply --device 03:00.0 --cores 2-3");
    tree.shell("rm -r proc/irq/39; touch dev/hugepages/rtemap_0");
    tree.run_with("busy /proc/irq/24/smp_affinity_list", 0, "undo");
    tree.is_unchanged();
}

#[test]
fn a_prepared_machine_needs_no_change() {
    let (mut tree, apply) = (Tree::new(""), "apply --device 03:00.0 --hugepages-2m 0");
    tree.run(0, apply);
    tree.shell("rm -r var/lib/hovercraft-host");
    tree.before = tree.files();
    tree.run(0, apply)
        .said("already done: 0000:03:00.0 has driver vfio-pci")
        .said("already done: /sys/devices/system/cpu/cpu0/cpufreq/scaling_governor is performance");
    tree.is_unchanged();
}

#[test]
fn nothing_is_undone_while_a_process_uses_the_nic() {
    let tree = Tree::new("");
    tree.run(0, "apply --device 03:00.0");
    symlink("/dev/vfio/12", tree.at("proc/77/fd/9")).unwrap();
    tree.run(1, "undo")
        .said("PROBLEM: 0000:03:00.0: in use by process 77. Stop it, then run undo again");
    assert_eq!([tree.driver(), tree.text(&pages(0, 2_048))], ["vfio-pci", "512"]);
    tree.shell("rm proc/77/fd/9");
    tree.undoes();
}

#[test]
fn too_little_memory_is_a_problem_and_a_fixed_interrupt_is_not() {
    let (tree, orders) = (Tree::new(""), "fewer 40\nbusy /proc/irq/24/smp_affinity_list");
    tree.run_with(orders, 1, "apply --hugepages-2m 100 --cores 2-3")
        .said(&format!("PROBLEM: /{}: is '40' after '100' was written", pages(0, 2_048)))
        .said("note: /proc/irq/24/smp_affinity_list stays '0-3'");
    assert_eq!(tree.text("proc/irq/25/smp_affinity_list"), "0-1");
    tree.undoes();
}

#[test]
fn a_failed_request_for_huge_pages_keeps_only_the_earlier_ones() {
    let tree = Tree::new("");
    tree.run(0, "apply --hugepages-2m 20");
    tree.run_with("fewer 40", 1, "apply --hugepages-2m 100").said("Ask for fewer pages");
    assert_eq!([0, 1].map(|node| tree.text(&pages(node, 2_048))), ["20", "20"]);
    tree.run_with("fewer 40", 0, "apply --hugepages-2m 40");
    tree.undoes();
}

#[test]
fn more_huge_pages_than_memory_are_refused() {
    let tree = Tree::new("echo 'MemTotal:        4194304 kB' >proc/meminfo");
    tree.refuses("--hugepages-2m 1024", "would take 4096 MiB, and the machine has 4096 MiB");
    tree.refuses("--hugepages-1g 2 --edit-boot", "would take 6144 MiB");
    tree.run(0, "apply --hugepages-2m 900").said("WARNING: the huge pages take 3600 of");
    let fewer = tree.run(0, "apply --hugepages-2m 512");
    fewer.said(&format!("`echo 512 > /{}` releases", pages(0, 2_048)));
    assert!(!fewer.output.contains("WARNING") && tree.text(&pages(0, 2_048)) == "900");
}

#[test]
fn h2_no_nic_is_unbound_after_a_problem() {
    let tree = Tree::new(
        "rm -r etc/{default,security} bin/update-grub sys/devices/system/{node/node1/*/*1048576kB,cpu/cpu?/cpufreq}",
    );
    tree.run(1, &format!("apply {ALL}"))
        .said("PROBLEM: /etc/security/limits.d: not found")
        .said("PROBLEM: --edit-boot: no /etc/default/grub.d")
        .said(&format!("{}: not found: no pages of 1G on this machine", pages(1, 1_048_576)))
        .said("no cpufreq here")
        .said("no NIC is unbound");
    assert_eq!(tree.driver(), "ixgbe");
    tree.undoes();
}

#[test]
fn s4_an_edited_file_is_left_alone() {
    let tree = Tree::new("");
    tree.run(0, "apply --user node");
    tree.shell(&format!("echo '# mine' >>{LIMITS}"));
    tree.run(1, "undo").said("edited after apply, so it was left alone");
    tree.shell(&format!("rm {LIMITS}"));
    tree.undoes();
}

#[test]
fn a_replaced_file_is_restored() {
    let tree = Tree::new(
        r#"echo 'GRUB_CMDLINE_LINUX="old"' >etc/default/grub.d/60-hovercraft.cfg && "$PWD/bin/update-grub""#,
    );
    tree.run(0, "apply --cores 2 --edit-boot");
    assert!(tree.text("boot/grub.cfg").contains("nohz_full=2"));
    tree.undoes();
}

#[test]
fn s3_after_a_reboot_only_the_disk_is_reverted() {
    let booted = format!(
        "echo 33333333-4444 >proc/sys/kernel/random/boot_id; echo quiet {ISOLATED} >proc/cmdline; interrupt . 25 2"
    );
    let (mut tree, rebooted) = (Tree::new(""), Tree::new(&booted));
    tree.run(0, &format!("apply {ALL}"));
    let kernel = format!("cp -a '{}'/{{proc,sys}} .", rebooted.at("").display());
    tree.shell(&format!("rm -r proc sys dev/hugepages*; {kernel}; touch etc/irqbalance-runs"));
    tree.before = rebooted.files();
    tree.run(0, &format!("apply {ALL}")).said("already done: booted with isolcpus");
    tree.undoes();
}

#[test]
fn masks_can_have_several_words() {
    let mask = "proc/irq/default_smp_affinity";
    let tree =
        Tree::new(&format!("echo 0-39 >sys/devices/system/cpu/online; echo ff,ffffffff >{mask}"));
    tree.run(0, "apply --cores 30-33,36 --hugepages-2m 0");
    assert_eq!(tree.text(mask), "ec,3fffffff");
    tree.undoes();
}

#[test]
fn h1_bad_input_changes_nothing() {
    let tree = Tree::new("");
    for line in [
        "--cores 2-",
        "--cores 3-2",
        "--device eth1",
        "--hugepages-2m many",
        "--user a;b",
        "aply",
        "--cores",
    ] {
        tree.run(2, &format!("apply {line}"));
    }
    tree.run(2, "apply --address 10.0.0.5/24").said("without its prefix length: 10.0.0.5");
    tree.refuses("--cores 0", "the kernel needs core 0");
    tree.refuses("--cores 7", "the online cores are 0-3");
    tree.refuses("--device 09:00.0", "no such PCI device");
    let damaged = Tree::new(&format!("mkdir var/lib/hovercraft-host; echo 'value|1' >{STATE}"));
    damaged.run(1, "undo").said("the line 'value|1' is damaged");
    damaged.is_unchanged();
}

#[test]
fn one_instance_runs_at_a_time() {
    let tree = Tree::new("");
    tree.shell("mkdir var/lib/hovercraft-host");
    let lock = File::open(tree.at("var/lib/hovercraft-host")).unwrap();
    lock.lock().unwrap();
    tree.run(1, "apply --cores 2").said("another instance is running");
    drop(lock);
    tree.undoes();
}
