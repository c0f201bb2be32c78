//! `--persist`: configures the units of the package `hovercraft-dpdk`, so that a node returns after each boot.
//!
//! The saved options name the NIC and the cores. Nothing is chosen at boot, and all checks run again.

use std::fs::File;
use std::io;

use stdio::println;

use crate::change::{Host, hash, would};
use crate::identity::Identity;
use crate::journal::{Kind, NONE, has_written};
use crate::pci::VFIO;
use crate::{Options, Pci, Root, apply, cores, units};

pub(crate) const UNIT: &str = "hovercraft-host.service";
pub(crate) const HOST_ARGUMENTS: &str = "/etc/default/hovercraft-host";
const EAL_ARGUMENTS: &str = "/etc/default/hovercraft-dpdk";
/// The setting in that file as the package installs it.
const PACKAGED: &str = r#"EAL_ARGUMENTS="-l 2-3""#;
pub(crate) const DROP_INS: &str = "/etc/systemd/system/hovercraft-node-dpdk@.service.d";
const DROP_IN: &str = "/etc/systemd/system/hovercraft-node-dpdk@.service.d/60-hovercraft-host.conf";
const HEADER: &str = "# Written by `hovercraft-host apply --persist`.";

/// The EAL's option `-l` takes only lower CPU numbers.
const LCORES_MAX: usize = 128;

pub(crate) fn check(root: &Root, options: &Options) -> Result<(), String> {
    if !root.has(&format!("/usr/lib/systemd/system/{UNIT}")) {
        return Err(format!("--persist: {UNIT} is missing. Install the package hovercraft-dpdk"));
    }
    if options.address.is_none() && (options.devices.is_empty() || options.cores.is_empty()) {
        let remedy = "Add --address, or both --device and --cores";
        return Err(format!("--persist replaces all saved options. {remedy}"));
    }
    if let Some(user) = options.user.as_ref().filter(|user| *user != "hovercraft") {
        if apply::user_id(root, user).is_none() {
            return Err(format!("--user {user}: no such user"));
        }
        println!("note: set User={user} with `systemctl edit hovercraft-node-dpdk@`");
    }
    Ok(())
}

/// The options to save. Call it before the NICs are bound. A bound NIC keeps the MAC address that was saved earlier.
pub(crate) fn with_identities(root: &Root, options: &Options, nics: &[Pci<'_>]) -> Options {
    let earlier = root.text(HOST_ARGUMENTS).unwrap_or_default();
    let mut known = options.identities.clone();
    known.extend(earlier.split([' ', '"']).filter_map(|word| word.parse().ok()));
    let mut identities = Vec::new();
    for device in nics.iter().map(Pci::address) {
        let known = known.iter().find(|identity| identity.device == device).cloned();
        match Identity::read(root, device).or(known) {
            Some(identity) => identities.push(identity),
            None => println!(
                "note: the MAC address of {device} cannot be read. Add --mac, so that each boot checks it"
            ),
        }
    }
    let mut saved = options.clone();
    saved.identities = identities;
    saved
}

pub(crate) fn all(host: &mut Host<'_>, options: &Options) -> io::Result<()> {
    println!("systemd units");
    if host.problems > 0 {
        println!("  nothing is saved for the next boot, because of the problems above");
        return Ok(());
    }
    // It is recorded before the files, so that systemd reloads after they have been reverted.
    let applies = host.record(Kind::Program, &format!("systemctl disable {UNIT}"), NONE, NONE)?;
    host.set_file(HOST_ARGUMENTS, &format!("{HEADER}\nHOST_ARGUMENTS=\"{}\"", options.at_boot()))?;
    let root = host.root;
    let node_settings = || [EAL_ARGUMENTS, DROP_IN].map(|path| root.text(path));
    let earlier_settings = node_settings();
    eal_arguments(host, options)?;
    privileges(host, options)?;
    let enable = format!("systemctl enable {UNIT}");
    would(&enable, "");
    if applies {
        if !host.root.call(&enable) {
            host.problem(format!("{UNIT}: cannot be enabled"));
        }
        // A power cut must not leave empty files.
        rustix::fs::syncfs(File::open(host.root.at("/etc"))?)?;
    }
    if options.force {
        println!(
            "  WARNING: `apply --persist` saves --force, so each boot binds the NIC even if the host has routes or \
             connections on it. To avoid that, remove the NIC from the network configuration, and run this command \
             without --force"
        );
    }
    // A unit that was failing for lack of a NIC can start as soon as that is bound, before its settings are written.
    if node_settings() != earlier_settings {
        for unit in units::live(root).into_iter().filter(|it| it.has_started).map(|it| it.name) {
            println!(
                "  WARNING: {unit} has started with the earlier settings. When the cluster can spare the node, run \
                 `systemctl restart {unit}`"
            );
        }
    }
    Ok(())
}

/// Gives the node's unit the cores and the first NIC, unless the operator has written arguments.
fn eal_arguments(host: &mut Host<'_>, options: &Options) -> io::Result<()> {
    let used = cores::Cores::from_iter(options.cores.iter().copied().take(2));
    let cores = if used.iter().all(|&core| core < LCORES_MAX) {
        format!("-l {}", cores::list(&used))
    } else {
        let pairs = used.iter().enumerate().map(|(lcore, cpu)| format!("{lcore}@{cpu}"));
        format!("--lcores {}", Vec::from_iter(pairs).join(","))
    };
    let nic = options.devices.first().map(|address| format!(" -a {address}")).unwrap_or_default();
    let setting = format!("EAL_ARGUMENTS=\"{cores}{nic}\"");
    let now = host.root.text(EAL_ARGUMENTS).unwrap_or_default();
    let is_packaged = now.lines().all(|line| line.starts_with('#') || line == PACKAGED);
    let is_own = has_written(host.root, EAL_ARGUMENTS, &hash(format!("{now}\n").as_bytes()));
    if is_packaged || is_own {
        host.set_file(EAL_ARGUMENTS, &format!("{HEADER}\n{setting}"))?;
    } else {
        println!(
            "  WARNING: {EAL_ARGUMENTS} was edited, so it stays. It should agree with {setting}"
        );
    }
    Ok(())
}

/// Installs the package's drop-ins that these NICs need. Those of an earlier run are replaced.
fn privileges(host: &mut Host<'_>, options: &Options) -> io::Result<()> {
    let needed = |address: &String| match Pci::new(host.root, address).is_bifurcated() {
        true => Some("connectx"),
        false => (options.no_iommu || options.driver != VFIO).then_some("no-iommu"),
    };
    let mut names = Vec::from_iter(options.devices.iter().filter_map(needed));
    names.dedup();
    let mut text = HEADER.to_owned();
    if names.is_empty() && !host.root.has(DROP_IN) {
        return Ok(());
    }
    for source in names.iter().map(|name| format!("/usr/share/hovercraft/{name}.conf")) {
        match host.root.text(&source) {
            Some(drop_in) => text = format!("{text}\n{drop_in}"),
            None => host.problem(format!("{source}: cannot be read. Reinstall hovercraft-dpdk")),
        }
    }
    host.create_directory(DROP_INS)?;
    host.set_file(DROP_IN, &text)
}
