//! Sets up the data directories of a lab's nodes.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use super::{KILL_TIMEOUT, Lab, Plan};
use crate::disks::{self, CONTROL, DATA, Disks};
use crate::wait;

const LOG: &str = "disks.log";

impl Lab {
    pub(super) fn start_disks(
        &mut self,
        plan: &Plan,
        say: &mut dyn FnMut(&str),
    ) -> anyhow::Result<()> {
        if plan.disks == Disks::None {
            return Ok(());
        }
        ensure!(
            !self.view.state.network.is_one_process(),
            "--durability disk: not supported with --wire inproc, which cannot restart a node"
        );
        if plan.disks == Disks::Simulated {
            match self.simulate_disks(plan) {
                Ok(place) => {
                    say(
                        "the nodes' disks are simulated in memory: a power cut loses or tears unsynced writes",
                    );
                    return Ok(symlink(place, self.directory.file(DATA))?);
                }
                Err(why) => say(&format!(
                    "no simulated disks ({why:#}): a power cut kills nodes but keeps their unsynced writes"
                )),
            }
        }
        let directory = disks::real_directory()?;
        if disks::are_in_memory() {
            say(&format!(
                "{} is held in memory, so a sync reaches no disk. Set TMPDIR to a directory on a disk",
                directory.display()
            ));
        }
        // Create the link first. Cleanup after a crash finds the directory through it.
        symlink(&directory, self.directory.file(DATA))?;
        disks::make(&directory)
    }

    fn simulate_disks(&mut self, plan: &Plan) -> anyhow::Result<PathBuf> {
        let over = fs::canonicalize(self.directory.path())?;
        let server =
            self.spawn(Command::new(&plan.lab_program).arg(disks::SERVE).arg(&over), None, LOG)?;
        let place =
            PathBuf::from(format!("/proc/{}/root", server.pid)).join(over.strip_prefix("/")?);
        let is_ready = || place.join(CONTROL).exists();
        let has_settled = || Ok((is_ready() || !server.is_alive()).then_some(()));
        wait::until(KILL_TIMEOUT, Duration::from_millis(2), has_settled)?;
        let said = || fs::read_to_string(self.directory.file(LOG)).unwrap_or_default();
        ensure!(is_ready(), "{}", said().trim());
        Ok(place)
    }
}
