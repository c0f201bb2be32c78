//! The state file, which records each change with the previous value.
//!
//! Invariants:
//! - S1. A line (`kind|boot|path|old|new`) is on disk before its change begins. An interrupted `apply` can therefore
//!   always be undone. A change that was recorded but not made needs no undoing.
//! - S2. A path that is changed again keeps its first old value.
//! - S3. Kernel state is reverted only in the boot that changed it, because interrupt numbers and the like differ after
//!   a reboot. Changes on disk are reverted in any boot.
//! - S4. A line is removed after its undo has been verified. A file that was edited after `apply` is left alone.
//! - S5. The format and the lock are those of earlier releases, whose changes can therefore be undone.

use core::time::Duration;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::time::Instant;
use std::{process, thread};

use clap::ValueEnum;
use rustix::io::{FdFlags, fcntl_setfd};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::{Pci, Root};

pub(crate) const DIRECTORY: &str = "/var/lib/hovercraft-host";
pub(crate) const STATE: &str = "/var/lib/hovercraft-host/state";
const NEXT_STATE: &str = "/var/lib/hovercraft-host/state.new";
const LOCK_WAIT: Duration = Duration::from_secs(3);

/// Stands for a file that did not exist, and for the values of a kind that has none.
pub(crate) const NONE: &str = "-";

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Kind {
    /// A value that the kernel keeps.
    Value,
    /// The old value is the content in Base64, and the new one is the content's SHA-256.
    File,
    Folder,
    /// The values are user IDs.
    Owner,
    Mount,
    Module,
    Service,
    /// A program that must run again after later changes have been reverted.
    Program,
    /// The path is a PCI address, and the old value is `driver,override`.
    Driver,
}

impl Kind {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) kind: Kind,
    boot: String,
    pub(crate) path: String,
    pub(crate) old: String,
    pub(crate) new: String,
}

impl Change {
    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<String> = line.splitn(5, '|').map(str::to_owned).collect();
        let [kind, boot, path, old, new] = fields.try_into().ok()?;
        Some(Self { kind: Kind::from_str(&kind, false).ok()?, boot, path, old, new })
    }
}

fn is_recorded(root: &Root, test: impl Fn(Change) -> bool) -> bool {
    root.text(STATE).unwrap_or_default().lines().filter_map(Change::parse).any(test)
}

/// Whether an earlier `apply` has bound this NIC, and it is still bound.
pub(crate) fn has_bound(root: &Root, nic: &Pci<'_>) -> bool {
    nic.is_bound()
        && is_recorded(root, |change| change.kind == Kind::Driver && change.path == nic.address())
}

/// Whether an earlier `apply` has written the content with this hash to the file.
pub(crate) fn has_written(root: &Root, path: &str, hash: &str) -> bool {
    is_recorded(root, |change| change.path == path && change.new == hash)
}

/// The recorded changes, oldest first. Only one process has them open.
pub(crate) struct Journal<'a> {
    root: &'a Root,
    directory: File,
    boot: String,
    pub(crate) changes: Vec<Change>,
}

impl<'a> Journal<'a> {
    /// Takes the lock and reads the changes. From now on, a signal ends the process with advice.
    pub(crate) fn open(root: &'a Root, command: &str) -> Result<Self, String> {
        if root.is_live() && !rustix::process::geteuid().is_root() {
            return Err(format!("`{command}` needs root; `show` does not"));
        }
        let directory = lock(root).map_err(|error| match error {
            TryLockError::WouldBlock => "another instance is running".to_owned(),
            TryLockError::Error(error) => format!("{DIRECTORY}: {error}"),
        })?;
        let text = match fs::read_to_string(root.at(STATE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(|error| format!("{STATE}: {error}"))?,
        };
        let damaged =
            |line| format!("{STATE}: the line '{line}' is damaged. Correct it or remove it");
        let changes = text.lines().map(|line| Change::parse(line).ok_or_else(|| damaged(line)));
        let changes = changes.collect::<Result<_, _>>()?;
        exit_on_signal().map_err(|error| format!("cannot handle signals: {error}"))?;
        let boot = root.text("/proc/sys/kernel/random/boot_id").unwrap_or("unknown".to_owned());
        Ok(Self { root, directory, boot, changes })
    }

    /// Whether no reboot has reverted the change (S3).
    pub(crate) fn lasts(&self, change: &Change) -> bool {
        change.boot == self.boot || matches!(change.kind, Kind::File | Kind::Folder | Kind::Program)
    }

    /// S1 and S2.
    pub(crate) fn record(
        &mut self,
        kind: Kind,
        path: &str,
        old: &str,
        new: &str,
    ) -> io::Result<()> {
        // The file would otherwise grow with each boot.
        let changes = core::mem::take(&mut self.changes);
        self.changes = changes.into_iter().filter(|it| self.lasts(it)).collect();
        let is_same = |it: &Change| it.kind == kind && it.path == path;
        if let Some(place) = self.changes.iter().position(is_same) {
            new.clone_into(&mut self.changes[place].new);
        } else {
            let [boot, path, old, new] = [&self.boot, path, old, new].map(str::to_owned);
            self.changes.push(Change { kind, boot, path, old, new });
        }
        self.save()
    }

    /// Replaces the state file atomically. Without changes, there is none.
    pub(crate) fn save(&self) -> io::Result<()> {
        let (state, next) = (self.root.at(STATE), self.root.at(NEXT_STATE));
        let replace = || {
            if self.changes.is_empty() {
                return fs::remove_file(&state);
            }
            let mut file = File::create(&next)?;
            for Change { kind, boot, path, old, new } in &self.changes {
                writeln!(file, "{}|{boot}|{path}|{old}|{new}", kind.name())?;
            }
            file.sync_all()?;
            fs::rename(&next, &state)?;
            self.directory.sync_all()
        };
        replace().map_err(|error| io::Error::other(format!("{STATE}: cannot be written: {error}")))
    }
}

impl Drop for Journal<'_> {
    /// Removes the directory unless it has a state file.
    fn drop(&mut self) {
        let _ = fs::remove_file(self.root.at(NEXT_STATE));
        let _ = fs::remove_dir(self.root.at(DIRECTORY));
    }
}

fn lock(root: &Root) -> Result<File, TryLockError> {
    let began = Instant::now();
    loop {
        // The holder of the lock may remove the directory, so each attempt opens it again.
        let path = root.at(DIRECTORY);
        let directory = fs::create_dir_all(&path).and_then(|()| File::open(&path));
        let directory = directory.map_err(TryLockError::Error)?;
        match directory.try_lock() {
            Err(TryLockError::WouldBlock) if began.elapsed() < LOCK_WAIT => {
                thread::sleep(Duration::from_millis(10));
            }
            locked => {
                locked?;
                // Child programs inherit the lock, so after a kill the next run waits for them to exit.
                fcntl_setfd(&directory, FdFlags::empty())
                    .map_err(|it| TryLockError::Error(it.into()))?;
                return Ok(directory);
            }
        }
    }
}

fn exit_on_signal() -> io::Result<()> {
    // A signal that the caller ignores, as `nohup` does, stays ignored.
    let ignored = Root::new("/".into()).field("/proc/self/status", "SigIgn");
    let ignored = ignored.and_then(|mask| u64::from_str_radix(&mask, 16).ok()).unwrap_or(0);
    let handled = [SIGINT, SIGTERM, SIGHUP].into_iter().filter(|it| ignored >> (it - 1) & 1 == 0);
    let mut signals = Signals::new(handled)?;
    thread::spawn(move || {
        signals.forever().next();
        stdio::eprintln!("interrupted: `undo` reverts the changes made so far");
        process::exit(1);
    });
    Ok(())
}
