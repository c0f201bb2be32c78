//! Two releases in one lab, as in an upgrade: every next life of a node is of the other one.

use std::mem;
use std::path::{Path, PathBuf};

use hovercraft_config::Settings;

use super::Lab;
use crate::state::State;

/// Fields that the first release does not know, or has other defaults of, and the one that would keep its rules for good. In a lab all have their defaults.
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
    /// Program of the life of a node that begins now.
    pub(super) fn next_program(&mut self) -> PathBuf {
        let program = self.node_program.clone();
        if let Some(other) = &mut self.other_program {
            mem::swap(other, &mut self.node_program);
        }
        program
    }
}

/// A lab's cluster.ron, as nodes of any release can read it.
pub(super) fn text_of(settings: &Settings) -> String {
    let is_known = |line: &&str| !LATER.iter().any(|name| line.trim_start().starts_with(name));
    settings.to_ron().split_inclusive('\n').filter(is_known).collect()
}

impl Lab {
    /// Program of all lives of nodes that begin from now on.
    ///
    /// # Errors
    ///
    /// When there is none, or it cannot be recorded.
    pub fn go_on_with(&mut self, program: &Path) -> anyhow::Result<()> {
        let program = std::path::absolute(program)?;
        anyhow::ensure!(program.is_file(), "no program {}", program.display());
        self.view.state.node_program = program;
        self.view.state.other_program = None;
        self.directory.record(&self.view.state)
    }
}
