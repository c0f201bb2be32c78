//! Reverts the recorded changes. Each function succeeds if its change was never made (S1).

use std::fs::{self, File};
use std::os::unix::fs::chown;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use stdio::println;

use crate::change::{already, hash, problem, would};
use crate::journal::{Change, Journal, Kind, NONE};
use crate::pci::DRIVERS;
use crate::persist::{DROP_INS, HOST_ARGUMENTS, UNIT};
use crate::{Pci, Root, units};

/// Why a change was not reverted.
type Undone = Result<(), String>;

/// Reverts all changes in reverse order, and returns the number of problems.
pub(crate) fn all(root: &Root, journal: &mut Journal<'_>) -> usize {
    if journal.changes.is_empty() {
        println!("nothing to undo");
    }
    // Nothing is reverted while a node runs or starts. A node on a shared NIC has no bound device, but needs the huge pages.
    let nodes = Vec::from_iter(units::live(root).into_iter().map(|unit| unit.name));
    if !journal.changes.is_empty() && !nodes.is_empty() {
        let command = format!("systemctl disable --now {}", nodes.join(" "));
        problem(format!("a node is running or starting. Run `{command}`, then undo again"));
        return 1;
    }
    for nic in journal.changes.iter().filter(|it| it.kind == Kind::Driver && journal.lasts(it)) {
        if let Err(why) = check_unused(&Pci::new(root, &nic.path)) {
            problem(format!("{}: {why}", nic.path));
            return 1;
        }
    }
    if journal.changes.iter().any(|change| change.path.contains("hugepages")) {
        remove_unused_page_files(root);
    }
    let mut problems = 0;
    for place in (0..journal.changes.len()).rev() {
        let change = &journal.changes[place];
        if !journal.lasts(change) {
            println!("  already reset by a reboot: {} {}", change.kind.name(), change.path);
        } else if let Err(why) = revert(root, change) {
            problem(format!("{}: {why}", change.path));
            problems += 1;
            continue;
        }
        journal.changes.remove(place);
        if let Err(error) = journal.save() {
            problem(error);
            return problems + 1;
        }
    }
    // The unit counts as active until it is stopped.
    if !root.has(HOST_ARGUMENTS) && root.is_active(UNIT) {
        let command = format!("systemctl stop {UNIT}");
        would(&command, "");
        if !root.call(&command) {
            problem(format!("{UNIT}: cannot be stopped"));
            problems += 1;
        }
    }
    for unit in units::enabled(root) {
        println!(
            "note: {unit} still starts at each boot, and needs a prepared host. `systemctl disable {unit}` ends that"
        );
    }
    problems
}

fn revert(root: &Root, Change { kind, path, old, new, .. }: &Change) -> Undone {
    let is_loaded = || root.has(&format!("{DRIVERS}/{path}"));
    let run = |command: String| {
        would(&command, "");
        root.call(&command)
    };
    match kind {
        Kind::Value => value(root, path, old, new)?,
        Kind::File => file(root, path, old, new)?,
        Kind::Driver => {
            driver(root, path, old)?;
            for interface in Pci::new(root, path).interfaces() {
                println!(
                    "  note: {path} is now the interface {interface}. Its name may have changed"
                );
            }
        }
        Kind::Owner | Kind::Folder if !root.has(path) => already(format!("{path} does not exist")),
        Kind::Owner => {
            would(format!("chown {old} {path}"), "");
            let changed = old.parse().is_ok_and(|id| chown(root.at(path), Some(id), None).is_ok());
            ensure(changed, "its owner cannot be changed")?;
        }
        Kind::Folder if path == DROP_INS && !root.names(path).is_empty() => {
            println!("  note: {path} stays, because it has other files");
        }
        Kind::Folder => {
            would(format!("rmdir {path}"), "");
            ensure(
                fs::remove_dir(root.at(path)).is_ok(),
                "cannot be removed. Check that it is empty",
            )?;
        }
        Kind::Mount if !root.is_mounted(path) => already(format!("{path} is not mounted")),
        Kind::Mount => {
            run(format!("umount {path}"));
            ensure(!root.is_mounted(path), "cannot be unmounted: is a process using huge pages?")?;
        }
        Kind::Module if !is_loaded() => already(format!("{path} is not loaded")),
        Kind::Module => {
            run(format!("modprobe -r {path}"));
            ensure(!is_loaded(), "cannot be unloaded")?;
        }
        Kind::Service if root.is_active(path) => already(format!("{path} is running")),
        Kind::Service => {
            run(format!("systemctl start {path}"));
            ensure(root.is_active(path), "cannot be started")?;
        }
        Kind::Program => ensure(run(path.clone()), "failed. Run it manually")?,
    }
    Ok(())
}

fn ensure(holds: bool, otherwise: impl Into<String>) -> Undone {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

fn check_unused(nic: &Pci<'_>) -> Undone {
    nic.check_unused().map_err(|users| format!("{users}. Stop it, then run undo again"))
}

/// A DPDK process leaves files that hold huge pages. It locks those that it still uses.
fn remove_unused_page_files(root: &Root) {
    for (place, _) in root.huge_page_mounts() {
        for name in root.names(&place).iter().filter(|name| name.starts_with("rtemap_")) {
            let path = format!("{place}/{name}");
            if let Ok(file) = File::open(root.at(&path))
                && file.try_lock().is_ok()
                && fs::remove_file(root.at(&path)).is_ok()
            {
                would(format!("rm {path}"), "");
            }
        }
    }
}

fn value(root: &Root, path: &str, old: &str, new: &str) -> Undone {
    match root.text(path) {
        // A NIC's interrupts go away with its driver.
        None if path.starts_with("/proc/irq/") && !root.has(path) => {
            already(format!("{path} is gone"))
        }
        None => return Err(format!("cannot be read; was '{old}'")),
        Some(now) if now == old => already(format!("{path} is {old}")),
        Some(now) => {
            if now != new {
                println!("  note: {path} is '{now}', not '{new}' as it was set");
            }
            would(format!("echo '{old}' > {path}"), "");
            root.write(path, old);
            let now = root.text(path).unwrap_or_default();
            ensure(now == old, format!("is '{now}', was '{old}'"))?;
        }
    }
    Ok(())
}

fn file(root: &Root, path: &str, encoded: &str, new_hash: &str) -> Undone {
    let old = (encoded != NONE).then(|| BASE64_STANDARD.decode(encoded)).transpose();
    let old = old.map_err(|error| format!("its recorded content is damaged: {error}"))?;
    let now = root.has(path).then(|| fs::read(root.at(path))).transpose();
    let print_old = format!("base64 -d <<<'{encoded}'");
    match (old, now.map_err(|error| format!("cannot be read: {error}"))?) {
        (None, None) => already(format!("{path} does not exist")),
        (old, now) if old == now => already(format!("{path} is unchanged")),
        (_, None) => {
            return Err(format!(
                "was removed after apply, and is not restored. Its old content: {print_old}"
            ));
        }
        // An interrupted write leaves an empty file.
        (old, Some(now)) if !now.is_empty() && hash(&now) != new_hash => {
            let remedy = match old {
                Some(_) => format!("Restore it with `{print_old} > {path}`, then run undo again"),
                None => "Remove it, then run undo again".to_owned(),
            };
            return Err(format!("edited after apply, so it was left alone. {remedy}"));
        }
        (None, _) => {
            would(format!("rm {path}"), "");
            fs::remove_file(root.at(path))
                .map_err(|error| format!("cannot be removed: {error}"))?;
        }
        (Some(old), _) => {
            println!("  restoring the earlier content of {path}");
            fs::write(root.at(path), old).map_err(|error| format!("cannot be written: {error}"))?;
        }
    }
    Ok(())
}

/// Gives a device back to its driver. `before` is `driver,override`.
pub(crate) fn driver(root: &Root, address: &str, before: &str) -> Undone {
    let (nic, (old, old_override)) =
        (Pci::new(root, address), before.split_once(',').unwrap_or((before, "")));
    let now = || nic.driver().unwrap_or_default();
    let write_address = |path: String| {
        would(format!("echo {address} > {path}"), "");
        root.write(&path, address)
    };
    ensure(nic.exists(), "the device no longer exists")?;
    if let Some(driver) = nic.driver().filter(|driver| driver != old) {
        check_unused(&nic)?;
        ensure(
            write_address(nic.path("driver/unbind")),
            format!("cannot be unbound from {driver}"),
        )?;
    }
    if nic.driver_override() != old_override {
        let path = nic.path("driver_override");
        would(format!("echo '{old_override}' > {path}"), "");
        ensure(root.write(&path, old_override), "driver_override cannot be set")?;
    }
    if now() != old {
        write_address(format!("{DRIVERS}/{old}/bind"));
    }
    ensure(now() == old, format!("has driver '{}', had '{old}'", now()))
}
