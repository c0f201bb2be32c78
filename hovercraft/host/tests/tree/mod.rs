//! A mock machine in a temporary directory.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::Command;

use rustix::fs::{StatVfsMountFlags, statvfs};
use tempfile::TempDir;

/// The status of a run that SIGKILL has ended.
pub(crate) const KILLED: i32 = -9;

pub(crate) struct Tree {
    root: TempDir,
    /// What `is_unchanged` compares with.
    pub(crate) before: BTreeSet<String>,
    /// The value of `SSH_CONNECTION`.
    pub(crate) ssh: &'static str,
}

pub(crate) struct Run {
    pub(crate) output: String,
    /// How many writes the kernel has seen, if it had orders.
    pub(crate) writes: u32,
}

impl Run {
    #[track_caller]
    pub(crate) fn said(&self, text: &str) -> &Self {
        assert!(self.output.contains(text), "not said: {text}\n{}", self.output);
        self
    }
}

impl Tree {
    /// The standard machine after these commands.
    pub(crate) fn new(commands: &str) -> Self {
        // In memory if programs can run there, because each change waits for the disk.
        let runs =
            statvfs("/dev/shm").is_ok_and(|it| !it.f_flag.contains(StatVfsMountFlags::NOEXEC));
        let root =
            TempDir::new_in(if runs { "/dev/shm" } else { env!("CARGO_TARGET_TMPDIR") }).unwrap();
        let mut tree = Self { root, before: BTreeSet::new(), ssh: "" };
        tree.shell(&format!("tree .; {commands}"));
        tree.before = tree.files();
        tree
    }

    /// Runs commands in the tree. They can use the functions of `tree.sh`.
    #[track_caller]
    pub(crate) fn shell(&self, commands: &str) {
        let functions = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/testing/tree.sh");
        let mut bash = Command::new("bash");
        bash.args(["-ec", &format!(". \"$0\"; {commands}"), functions]).current_dir(&self.root);
        assert!(bash.status().unwrap().success(), "{commands}");
    }

    pub(crate) fn at(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    pub(crate) fn text(&self, path: &str) -> String {
        fs::read_to_string(self.at(path)).unwrap_or_default().trim().to_owned()
    }

    /// The driver of the idle NIC.
    pub(crate) fn driver(&self) -> String {
        let link = fs::read_link(self.at("sys/bus/pci/devices/0000:03:00.0/driver")).unwrap();
        link.file_name().unwrap().display().to_string()
    }

    /// The name, type, permissions, owner, and target or content of each file.
    pub(crate) fn files(&self) -> BTreeSet<String> {
        let (mut files, mut waiting) = (BTreeSet::new(), vec![PathBuf::new()]);
        while let Some(name) = waiting.pop() {
            let path = self.root.path().join(&name);
            let file = fs::symlink_metadata(&path).unwrap();
            if file.is_dir() {
                waiting
                    .extend(path.read_dir().unwrap().map(|it| name.join(it.unwrap().file_name())));
            }
            let content = (fs::read_link(&path).ok(), fs::read_to_string(&path).ok());
            files.insert(format!(
                "{} {:o} {} {content:?}",
                name.display(),
                file.mode(),
                file.uid()
            ));
        }
        files
    }

    /// Runs the program, which must exit with this status.
    #[track_caller]
    pub(crate) fn run(&self, status: i32, arguments: &str) -> Run {
        let mut host = Command::new(env!("CARGO_BIN_EXE_hovercraft-host"));
        host.arg("--root").arg(self.root.path()).args(arguments.split_whitespace());
        let ended = host.env("SSH_CONNECTION", self.ssh).output().unwrap();
        let output = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        let code = ended.status.code().or(ended.status.signal().map(|signal| -signal));
        assert_eq!(code, Some(status), "{arguments}\n{output}");
        Run { output, writes: self.text("count").parse().unwrap_or(0) }
    }

    /// Like `run`, with orders for the mock kernel.
    #[track_caller]
    pub(crate) fn run_with(&self, orders: &str, status: i32, arguments: &str) -> Run {
        fs::write(self.at("orders"), format!("{orders}\n")).unwrap();
        let run = self.run(status, arguments);
        self.shell("rm -f orders count");
        run
    }

    /// `show` and `apply` refuse these options, and change nothing.
    #[track_caller]
    pub(crate) fn refuses(&self, options: &str, reason: &str) {
        for mode in ["show", "apply"] {
            self.run(1, &format!("{mode} {options}")).said("REFUSED: ").said(reason);
        }
        self.is_unchanged();
    }

    #[track_caller]
    pub(crate) fn undoes(&self) {
        self.run(0, "undo");
        self.is_unchanged();
    }

    #[track_caller]
    pub(crate) fn is_unchanged(&self) {
        assert_eq!(&self.files() ^ &self.before, BTreeSet::new(), "these files differ");
    }
}
