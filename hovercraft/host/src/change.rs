//! Single changes. Each is printed as a shell command. `apply` then records it, makes it and verifies it.

use core::fmt::Display;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs, io};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustix::fs::{Access, access};
use sha2::{Digest as _, Sha256};
use stdio::{eprintln, println};

use crate::Root;
use crate::journal::{Journal, Kind, NONE};

/// Prints a change as a shell command, with the state before it unless that is empty.
pub(crate) fn would(command: impl Display, was: &str) {
    let comment = if was.is_empty() { "" } else { "  # was " };
    println!("  {:<76}{comment}{was}", command.to_string());
}

pub(crate) fn already(state: impl Display) {
    println!("  already done: {state}");
}

pub(crate) fn problem(what: impl Display) {
    eprintln!("PROBLEM: {what}");
}

pub(crate) fn hash(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}

impl Root {
    /// Writes a kernel file, and returns whether the kernel accepted the value. In a mock tree, a program `kernel` can
    /// take its place.
    pub(crate) fn write(&self, path: &str, value: &str) -> bool {
        if !self.has(path) {
            false
        } else if !self.is_live() && self.has("kernel") {
            Command::new(self.at("kernel"))
                .args([path, value])
                .status()
                .is_ok_and(|it| it.success())
        } else {
            fs::write(self.at(path), format!("{value}\n")).is_ok()
        }
    }

    /// Finds a program of the machine (H3).
    pub(crate) fn program(&self, name: &str) -> Option<PathBuf> {
        let path = env::var("PATH").ok().filter(|_| self.is_live()).unwrap_or_default();
        let on_path = path.split_terminator(':').map(PathBuf::from);
        let directories =
            on_path.chain(["usr/sbin", "usr/bin", "sbin", "bin"].map(|it| self.at(it)));
        directories.map(|it| it.join(name)).find(|it| access(it, Access::EXEC_OK).is_ok())
    }

    /// A command whose words have no spaces. `None` if its program is not installed.
    fn command(&self, line: &str) -> Option<Command> {
        let mut words = line.split(' ');
        let mut command = Command::new(self.program(words.next()?)?);
        command.args(words);
        Some(command)
    }

    /// Runs a command, and returns whether it succeeded.
    pub(crate) fn call(&self, line: &str) -> bool {
        let Some(mut command) = self.command(line) else { return false };
        command.stdout(Stdio::null()).status().is_ok_and(|status| status.success())
    }

    /// The standard output of a command. Empty if it cannot run.
    pub(crate) fn output(&self, line: &str) -> String {
        let output = self.command(line).and_then(|mut command| command.output().ok());
        String::from_utf8_lossy(&output.map(|it| it.stdout).unwrap_or_default()).into_owned()
    }

    pub(crate) fn is_active(&self, service: &str) -> bool {
        self.call(&format!("systemctl is-active --quiet {service}"))
    }

    pub(crate) fn is_mounted(&self, directory: &str) -> bool {
        self.huge_page_mounts().iter().any(|(place, _)| place == directory)
    }
}

/// The machine that is being changed. A failed change is a problem, after which the run continues. The methods return
/// an error only if a change cannot be recorded, which ends the run.
pub(crate) struct Host<'a> {
    pub(crate) root: &'a Root,
    /// `None` if the changes are only shown.
    pub(crate) journal: Option<Journal<'a>>,
    pub(crate) problems: usize,
}

impl Host<'_> {
    pub(crate) fn problem(&mut self, what: impl Display) {
        problem(what);
        self.problems += 1;
    }

    /// Records a change, and returns whether to make it.
    pub(crate) fn record(
        &mut self,
        kind: Kind,
        path: &str,
        old: &str,
        new: &str,
    ) -> io::Result<bool> {
        let Some(journal) = &mut self.journal else { return Ok(false) };
        journal.record(kind, path, old, new).map(|()| true)
    }

    pub(crate) fn set_value(&mut self, path: &str, new: &str) -> io::Result<()> {
        if !self.offer_value(path, new)? {
            self.problem(format!("{path}: the kernel refused '{new}'"));
        }
        Ok(())
    }

    /// Like `set_value`, but returns false if the kernel refuses the value.
    pub(crate) fn offer_value(&mut self, path: &str, new: &str) -> io::Result<bool> {
        match self.root.text(path) {
            None => self.problem(format!("{path}: cannot be read")),
            Some(old) if old == new => already(format!("{path} is {new}")),
            Some(old) => {
                would(format!("echo '{new}' > {path}"), &format!("'{old}'"));
                if self.record(Kind::Value, path, &old, new)? {
                    if !self.root.write(path, new) {
                        return Ok(false);
                    }
                    let now = self.root.text(path).unwrap_or_default();
                    if now != new {
                        self.problem(format!("{path}: is '{now}' after '{new}' was written"));
                    }
                }
            }
        }
        Ok(true)
    }

    /// Writes a file, and ends its last line.
    pub(crate) fn set_file(&mut self, path: &str, line: &str) -> io::Result<()> {
        let (file, content) = (self.root.at(path), format!("{line}\n").into_bytes());
        let (old, was) = match fs::read(&file) {
            Ok(old) if old == content => {
                already(format!("{path} is written"));
                return Ok(());
            }
            Ok(old) => {
                (BASE64_STANDARD.encode(old), "a file with other content, which `undo` restores")
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => (NONE.to_owned(), ""),
            Err(error) => {
                self.problem(format!("{path}: cannot be read: {error}"));
                return Ok(());
            }
        };
        would(format!("cat > {path} <<'END'"), was);
        println!("{line}\nEND");
        if self.record(Kind::File, path, &old, &hash(&content))?
            && let Err(error) = fs::write(file, content)
        {
            self.problem(format!("{path}: cannot be written: {error}"));
        }
        Ok(())
    }

    pub(crate) fn create_directory(&mut self, path: &str) -> io::Result<()> {
        if self.root.at(path).is_dir() {
            return Ok(());
        }
        would(format!("mkdir {path}"), "");
        if self.record(Kind::Folder, path, NONE, NONE)?
            && let Err(error) = fs::create_dir(self.root.at(path))
        {
            self.problem(format!("{path}: cannot be created: {error}"));
        }
        Ok(())
    }

    /// For device files and mounts, which are gone after a reboot.
    pub(crate) fn set_owner(&mut self, path: &str, user: u32) -> io::Result<()> {
        let old = fs::metadata(self.root.at(path)).ok().map(|file| file.uid());
        if old == Some(user) {
            already(format!("{path} belongs to user {user}"));
            return Ok(());
        }
        would(format!("chown {user} {path}"), &old.map(|id| id.to_string()).unwrap_or_default());
        if self.record(Kind::Owner, path, &old.unwrap_or(0).to_string(), &user.to_string())?
            && let Err(error) = chown(self.root.at(path), Some(user), None)
        {
            self.problem(format!("{path}: its owner cannot be changed: {error}"));
        }
        Ok(())
    }
}
