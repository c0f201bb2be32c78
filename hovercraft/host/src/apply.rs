//! The steps of `show` and `apply`.

use std::io;
use std::process::Command;

use stdio::println;

use crate::change::{Host, already, would};
use crate::cores::{self, CPUS, Cores};
use crate::journal::{Kind, NONE};
use crate::pci::{DRIVERS, VFIO};
use crate::{Options, Pci, Root, undo};

pub(crate) const NODES: &str = "/sys/devices/system/node";
const LIMITS: &str = "/etc/security/limits.d";
const GRUB: &str = "/etc/default/grub.d";
const NO_IOMMU: &str = "/sys/module/vfio/parameters/enable_unsafe_noiommu_mode";

pub(crate) fn all(host: &mut Host<'_>, options: &Options, nics: &[Pci<'_>]) -> io::Result<()> {
    let others = cores::list(&(&host.root.online_cores() - &options.cores));
    if let Some(user) = &options.user {
        lock_memory(host, user)?;
    }
    boot_arguments(host, options, &others)?;
    governors(host, &options.cores)?;
    if !options.cores.is_empty() {
        println!("moving interrupts away from cores {}", cores::list(&options.cores));
        stop_irqbalance(host)?;
        move_interrupts(host, &options.cores, &others)?;
    }
    huge_pages(host, options.hugepages_2m, 2, "2M", "/dev/hugepages")?;
    huge_pages(host, options.hugepages_1g, 1_024, "1G", "/dev/hugepages1G")?;
    bind_all(host, nics, &options.driver)?;
    // After a problem the NICs are not bound, and have no VFIO files.
    let has_files = options.driver == VFIO && host.problems == 0;
    match &options.user {
        Some(user) => give_to_user(host, user, if has_files { nics } else { &[] }),
        None => Ok(()),
    }
}

fn lock_memory(host: &mut Host<'_>, user: &str) -> io::Result<()> {
    println!("locked memory limit for {user}");
    if !host.root.has(LIMITS) {
        let remedy = "Raise the memlock limit in the configuration of this system";
        host.problem(format!("{LIMITS}: not found. {remedy}"));
        return Ok(());
    }
    host.set_file(&format!("{LIMITS}/60-hovercraft.conf"), &format!("{user} - memlock unlimited"))
}

fn boot_arguments(host: &mut Host<'_>, options: &Options, others: &str) -> io::Result<()> {
    let (root, own, mut wanted) = (host.root, cores::list(&options.cores), Vec::new());
    if !options.cores.is_empty() {
        wanted.push(format!(
            "isolcpus=managed_irq,domain,{own} nohz_full={own} rcu_nocbs={own} irqaffinity={others}"
        ));
    }
    if options.hugepages_1g > 0 {
        let nodes = root.numbered(NODES, "node").len() as u64;
        wanted.push(format!("hugepagesz=1G hugepages={}", options.hugepages_1g * nodes));
    }
    if wanted.is_empty() {
        return Ok(());
    }
    println!("boot arguments");
    let (wanted, booted) = (wanted.join(" "), root.table("/proc/cmdline").concat());
    let missing: Vec<&str> =
        wanted.split(' ').filter(|it| !booted.iter().any(|has| has == it)).collect();
    if missing.is_empty() {
        already(format!("booted with {wanted}"));
        return Ok(());
    }
    println!("  this kernel was booted without: {}", missing.join(" "));
    let file = format!("{GRUB}/60-hovercraft.cfg");
    let line = format!("GRUB_CMDLINE_LINUX=\"$GRUB_CMDLINE_LINUX {wanted}\"");
    if !root.has(GRUB) {
        println!(
            "  {GRUB} does not exist: add the arguments to the configuration of your boot loader"
        );
        if options.edit_boot {
            host.problem(format!("--edit-boot: no {GRUB}"));
        }
    } else if !options.edit_boot {
        println!("  --edit-boot would write them to {file}:\n  {line}");
    } else if root.program("update-grub").is_none() {
        host.problem("--edit-boot: update-grub was not found");
    } else {
        // It is recorded before the file, so that it runs after the file has been reverted.
        if root.text(&file).as_ref() != Some(&line) {
            host.record(Kind::Program, "update-grub", NONE, NONE)?;
        }
        host.set_file(&file, &line)?;
        would("update-grub", "");
        if host.journal.is_some() && !root.call("update-grub") {
            host.problem("update-grub failed");
        }
        println!("  REBOOT for the arguments to take effect, then run apply again");
    }
    Ok(())
}

fn governors(host: &mut Host<'_>, own: &Cores) -> io::Result<()> {
    println!("CPU frequency");
    let root = host.root;
    let cores = if own.is_empty() { &root.online_cores() } else { own };
    let directories = cores.iter().map(|core| format!("{CPUS}/cpu{core}/cpufreq"));
    let directories: Vec<String> = directories.filter(|path| root.has(path)).collect();
    if directories.is_empty() {
        println!("  nothing to set: no cpufreq here, as in most virtual machines");
    }
    for path in directories {
        let available = root.table(&format!("{path}/scaling_available_governors")).concat();
        if available.iter().any(|governor| governor == "performance") {
            host.set_value(&format!("{path}/scaling_governor"), "performance")?;
        } else {
            host.problem(format!("{path}: its driver has no governor 'performance'"));
        }
    }
    Ok(())
}

fn stop_irqbalance(host: &mut Host<'_>) -> io::Result<()> {
    let root = host.root;
    let name_of = |process: &u32| root.text(&format!("/proc/{process}/comm"));
    if root.is_active("irqbalance") {
        would("systemctl stop irqbalance", "it would move them back");
        if host.record(Kind::Service, "irqbalance", "active", "stopped")? {
            root.call("systemctl stop irqbalance");
            if root.is_active("irqbalance") {
                host.problem("irqbalance: cannot be stopped");
            }
        }
    } else if root.numbered("/proc", "").iter().filter_map(name_of).any(|it| it == "irqbalance") {
        host.problem("irqbalance is running outside systemd: stop it manually");
    }
    Ok(())
}

fn move_interrupts(host: &mut Host<'_>, own: &Cores, others: &str) -> io::Result<()> {
    let (root, default) = (host.root, "/proc/irq/default_smp_affinity");
    if let Some(mask) = root.text(default).and_then(|mask| cores::mask_without(&mask, own)) {
        host.set_value(default, &mask)?;
    }
    for interrupt in root.names("/proc/irq") {
        let path = format!("/proc/irq/{interrupt}/smp_affinity_list");
        let Some(now) = root.cores(&path).filter(|now| !now.is_disjoint(own)) else { continue };
        let new = if now.is_subset(own) { others } else { &cores::list(&(&now - own)) };
        // The kernel refuses for the timer, and for the interrupts that `managed_irq` of the boot arguments moves.
        if !host.offer_value(&path, new)? {
            println!("  note: {path} stays '{}': the kernel refused '{new}'", cores::list(&now));
        }
    }
    Ok(())
}

/// Reserves so many pages of one size on each NUMA node, and mounts them.
fn huge_pages(
    host: &mut Host<'_>,
    pages: u64,
    mib: u64,
    size: &str,
    place: &str,
) -> io::Result<()> {
    if pages == 0 {
        return Ok(());
    }
    println!("huge pages of {size}");
    let root = host.root;
    for node in root.numbered(NODES, "node") {
        let path = format!("{NODES}/node{node}/hugepages/hugepages-{}kB/nr_hugepages", mib << 10);
        match root.number(&path) {
            None => host.problem(format!("{path}: not found: no pages of {size} on this machine")),
            Some(now) if now == pages => already(format!("{path} is {now}")),
            Some(now) if now > pages => println!(
                "  note: {path} stays {now}, because another program may need the pages. `echo {pages} > {path}` \
                 releases the others"
            ),
            Some(before) => {
                host.set_value(&path, &pages.to_string())?;
                if host.journal.is_some() && root.number(&path) < Some(pages) {
                    println!(
                        "  too little memory is free, or it is fragmented. Ask for fewer pages, run apply right after \
                         booting, or add hugepages= to the boot arguments"
                    );
                    // The kernel has granted all the memory that it could find, and the host needs it back.
                    host.set_value(&path, &before.to_string())?;
                }
            }
        }
    }
    let is_size = |it: &str| it == format!("pagesize={size}") || it == format!("pagesize={mib}M");
    if root.huge_page_mounts().iter().any(|(_, options)| options.split(',').any(is_size)) {
        already(format!("pages of {size} are mounted"));
        return Ok(());
    }
    host.create_directory(place)?;
    let command = format!("mount -t hugetlbfs -o pagesize={size} hovercraft {place}");
    would(&command, "");
    if host.record(Kind::Mount, place, NONE, NONE)? {
        root.call(&command);
        if !root.is_mounted(place) {
            host.problem(format!("{place}: cannot be mounted"));
        }
    }
    Ok(())
}

/// Stops at the first problem, including those of earlier steps (H2).
fn bind_all(host: &mut Host<'_>, nics: &[Pci<'_>], driver: &str) -> io::Result<()> {
    if nics.is_empty() {
        return Ok(());
    }
    println!("NICs");
    if host.problems == 0 {
        load_driver(host, driver)?;
    }
    if host.problems == 0 && driver == VFIO && nics.iter().any(|nic| nic.group().is_none()) {
        allow_no_iommu(host)?;
    }
    if host.problems > 0 {
        println!("  no NIC is unbound, because of the problems above");
    }
    nics.iter()
        .try_for_each(|nic| if host.problems == 0 { bind(host, nic, driver) } else { Ok(()) })
}

fn load_driver(host: &mut Host<'_>, driver: &str) -> io::Result<()> {
    let (directory, command) = (format!("{DRIVERS}/{driver}"), format!("modprobe {driver}"));
    if host.root.has(&directory) {
        return Ok(());
    }
    would(&command, "");
    if host.record(Kind::Module, driver, NONE, NONE)? {
        host.root.call(&command);
        if !host.root.has(&directory) {
            host.problem(format!("{driver}: cannot be loaded"));
        }
    }
    Ok(())
}

/// Lets vfio-pci take NICs that are in no IOMMU group.
fn allow_no_iommu(host: &mut Host<'_>) -> io::Result<()> {
    if host.root.has(NO_IOMMU) {
        host.set_value(NO_IOMMU, "Y")?;
    } else if host.journal.is_none() && !host.root.has("/sys/module/vfio") {
        would(format!("echo Y > {NO_IOMMU}"), "absent until vfio is loaded");
    } else {
        host.problem(
            "--no-iommu: this kernel was built without CONFIG_VFIO_NOIOMMU; use --driver uio_pci_generic instead",
        );
    }
    Ok(())
}

/// If the new driver does not take the NIC, it gets its old one back at once.
fn bind(host: &mut Host<'_>, nic: &Pci<'_>, new: &str) -> io::Result<()> {
    let (root, address, old) = (host.root, nic.address(), nic.driver().unwrap_or_default());
    if old == new {
        already(format!("{address} has driver {new}"));
        return Ok(());
    }
    let (set_override, unbind) = (nic.path("driver_override"), nic.path("driver/unbind"));
    would(format!("echo {new} > {set_override}"), &format!("'{}'", nic.driver_override()));
    if !old.is_empty() {
        would(format!("echo {address} > {unbind}"), &format!("driver {old}"));
    }
    would(format!("echo {address} > {DRIVERS}_probe"), "");
    let before = format!("{old},{}", nic.driver_override());
    if !host.record(Kind::Driver, address, &before, new)? {
        return Ok(());
    }
    if !root.write(&set_override, new) {
        host.problem(format!("{address}: driver_override cannot be set"));
    } else if !old.is_empty() && !root.write(&unbind, address) {
        host.problem(format!("{address}: {old} did not release it"));
    } else {
        root.write(&format!("{DRIVERS}_probe"), address);
        if nic.driver().as_deref() != Some(new) {
            let next = "Restoring its previous driver";
            host.problem(format!("{address}: {new} did not bind it (see dmesg). {next}"));
            if let Err(why) = undo::driver(root, address, &before) {
                host.problem(format!("{address}: {why}"));
            }
        }
    }
    Ok(())
}

/// Gives the user the VFIO groups of these NICs, and the mounts of huge pages.
fn give_to_user(host: &mut Host<'_>, user: &str, nics: &[Pci<'_>]) -> io::Result<()> {
    println!("files for {user}");
    let Some(id) = user_id(host.root, user) else {
        println!("  note: user {user} does not exist yet. Run apply again after creating it");
        return Ok(());
    };
    let mounts = host.root.huge_page_mounts().into_iter().map(|(place, _)| place);
    let mounts = mounts.filter(|place| place.starts_with("/dev/hugepages"));
    nics.iter()
        .filter_map(Pci::device_file)
        .chain(mounts)
        .try_for_each(|it| host.set_owner(&it, id))
}

pub(crate) fn user_id(root: &Root, user: &str) -> Option<u32> {
    // `id` also knows the users of a directory service.
    if root.is_live() {
        let output = Command::new(root.program("id")?).args(["-u", user]).output().ok()?;
        return String::from_utf8_lossy(&output.stdout).trim().parse().ok();
    }
    let users = root.text("/etc/passwd")?;
    let fields = users.lines().find_map(|line| line.strip_prefix(user)?.strip_prefix(':'))?;
    fields.split(':').nth(1)?.parse().ok()
}
