//! Runs two releases in one lab, as in a rolling upgrade. Node starts alternate between the two programs.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, mem};

use super::{Lab, file};
use crate::state::State;
use crate::wire;

/// The lines of cluster.ron that a node of release 0.5 needs, and that some or all earlier releases reject. Those
/// behave the same without them.
const SINCE_0_5: &[&str] = &["authentication:", "encryption: Some(off)", "allow_tmpfs:"];

/// The copy of cluster.ron without those lines.
const EARLIER_FILE: &str = "cluster-before-0.5.ron";

/// How long a node program may take to check a file.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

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
        self.find_earlier_programs()?;
        self.directory.record(&self.view.state)
    }

    /// Finds the node programs that accept only the earlier form of cluster.ron.
    ///
    /// It lets each program check the files, because a user's program has version numbers of its own. A program that
    /// accepts neither form gets cluster.ron, and reports its error when it starts.
    pub(super) fn find_earlier_programs(&mut self) -> anyhow::Result<()> {
        let state = &self.view.state;
        let mut earlier_programs = Vec::new();
        for program in [&state.node_program].into_iter().chain(&state.other_program) {
            let accepts = |file: &Path| {
                let file = file.to_string_lossy();
                let arguments = ["--udp", "--", "--config", &file, "--check-config"];
                wire::ask_within(CHECK_TIMEOUT, program, &arguments).is_ok()
            };
            if !accepts(&self.view.cluster.file) && accepts(&self.write_earlier_file()?) {
                earlier_programs.push(program.clone());
            }
        }
        self.view.state.earlier_programs = earlier_programs;
        Ok(())
    }

    /// The cluster file for a node of this program that starts now.
    pub(super) fn file_for(&self, program: &Path) -> anyhow::Result<PathBuf> {
        if self.view.state.earlier_programs.iter().any(|earlier| earlier == program) {
            return self.write_earlier_file();
        }
        Ok(self.view.cluster.file.clone())
    }

    /// Replaces the file atomically, because another node may be reading it.
    fn write_earlier_file(&self) -> anyhow::Result<PathBuf> {
        let text = fs::read_to_string(&self.view.cluster.file)?;
        let path = self.directory.file(EARLIER_FILE);
        let new = path.with_added_extension("new");
        fs::write(&new, file::without(&text, SINCE_0_5))?;
        fs::rename(new, &path)?;
        Ok(path)
    }
}
