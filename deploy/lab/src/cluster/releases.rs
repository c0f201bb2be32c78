//! Runs two releases in one lab, as in a rolling upgrade. Node starts alternate between the two programs.

use std::mem;
use std::path::{Path, PathBuf};

use hovercraft_config::Settings;

use super::Lab;
use crate::network::Nics;
use crate::state::State;

/// The fields that are left out of cluster.ron. A lab uses their defaults.
///
/// The first release does not know them or has other defaults for them. One of them would keep that release's rules
/// in force permanently.
const LATER: &[&str] = &[
    "data_dir: None",
    "snapshot_after: \"64MiB\"",
    "bound: 1024",
    "copies_within:",
    "stop_wait:",
    "plain_window:",
    "threads: auto",
    "fan_out: auto",
    "mtu: 1500",
    "kernel_quorum: false",
    "fast_ack: false",
];

impl State {
    /// The program for the node that starts now.
    pub(super) fn next_program(&mut self) -> PathBuf {
        let program = self.node_program.clone();
        if let Some(other) = &mut self.other_program {
            mem::swap(other, &mut self.node_program);
        }
        program
    }
}

/// The key file of the clients, if the lab encrypts.
pub(super) const CLIENT_KEY: &str = "client.key";

/// Formats a lab's cluster.ron so that nodes of every release can read it. [`Settings`] lacks the fields `server` and
/// `settings`, so the caller passes their lines.
pub(super) fn text_of<'a>(
    settings: &Settings,
    nics: &Nics,
    lines: impl Iterator<Item = &'a str>,
) -> String {
    let is_known = |line: &&str| !LATER.iter().any(|name| line.trim_start().starts_with(name));
    let text: String = settings.to_ron().split_inclusive('\n').filter(is_known).collect();
    let lines: String = lines.flat_map(|line| [" ", line, "\n     "]).collect();
    let text = text.replacen(" service:", &format!("{lines} service:"), 1);
    if !nics.encryption {
        return text;
    }
    let clients = format!(r#"(keys: [(name: "lab", may: operate, file: "{CLIENT_KEY}")])"#);
    text.replacen(
        " groups:",
        &format!(" clients: {clients},\n  encryption: required,\n  groups:"),
        1,
    )
}

impl Lab {
    /// Uses this program for all nodes that start from now on.
    ///
    /// # Errors
    ///
    /// If the program does not exist, or the state file cannot be written.
    pub fn go_on_with(&mut self, program: &Path) -> anyhow::Result<()> {
        let program = std::path::absolute(program)?;
        anyhow::ensure!(program.is_file(), "program {} not found", program.display());
        self.view.state.node_program = program;
        self.view.state.other_program = None;
        self.directory.record(&self.view.state)
    }
}
