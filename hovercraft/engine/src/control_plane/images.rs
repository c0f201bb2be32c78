//! Saves a state that may differ from the other members', before a snapshot replaces it (design HC18f, HC26b).
//!
//! A node keeps its first and its last such state. Each takes at most half of the disk's free space. Unconfirmed
//! copies of other members' states displace neither.

use core::time::Duration;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use hovercraft::snapshot::BLOCK_LEN;
use r2p2::service::Snapshot;

use super::handle::Handle;
use super::snapshots::NotSaved;

/// The longest wait for another snapshot, such as a backup. The cluster may need this node for its majority.
const BUSY_WAIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

impl Handle {
    /// Saves the present state, and returns the size of the file.
    pub(crate) fn save_image(&self, path: &Path) -> io::Result<u64> {
        let end = Instant::now() + BUSY_WAIT;
        let mut saved = loop {
            match self.untrusted_snapshot(false) {
                Err(NotSaved::Busy) if Instant::now() < end => std::thread::sleep(POLL),
                result => break result.map_err(io::Error::other)?,
            }
        };
        keep_image(path, &mut *saved.taken)
    }

    /// The file for the present state.
    pub(crate) fn image_path(&self) -> PathBuf {
        let path = self.main_image_path();
        let is_copy = self.boards().divergence.provenance().is_copy();
        if is_copy && path.exists() { path.with_extension("copy.snapshot") } else { path }
    }

    /// In the data directory, or else in systemd's state directory, or else in the temporary directory.
    fn main_image_path(&self) -> PathBuf {
        let plan = self.plan();
        if let Some(directory) = plan.cluster.data_dir(&plan.group, plan.member.id) {
            return directory.join("diverged.snapshot");
        }
        let state = std::env::var_os("STATE_DIRECTORY");
        let state = state.and_then(|list| std::env::split_paths(&list).next());
        // The admin address is unique among the nodes of one machine.
        let (ip, port) = (plan.member.admin.ip(), plan.member.admin.port());
        state
            .unwrap_or_else(std::env::temp_dir)
            .join(format!("hovercraft-diverged-{ip}-{port}.snapshot"))
    }
}

/// Returns the size of the file. A failure loses no earlier state.
fn keep_image(path: &Path, snapshot: &mut dyn Snapshot) -> io::Result<u64> {
    let (new, first) = (path.with_extension("new"), path.with_extension("first.snapshot"));
    let bytes = write_image(&new, snapshot)?;
    if path.exists() && !first.exists() {
        fs::rename(path, first)?;
    }
    fs::rename(new, path)?;
    fs::File::open(path.with_file_name("."))?.sync_all()?;
    Ok(bytes)
}

/// Replaces the file, and returns its size. Only its owner can read it.
fn write_image(path: &Path, snapshot: &mut dyn Snapshot) -> io::Result<u64> {
    // If this fails, so does the exclusive creation.
    let _ = fs::remove_file(path);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let copy = || {
        let space = rustix::fs::fstatvfs(&file)?;
        let (room, mut block, mut written) =
            (space.f_bavail.saturating_mul(space.f_frsize) / 2, vec![0; BLOCK_LEN], 0);
        while let len @ 1.. = snapshot.read(&mut block) {
            written += len as u64;
            if written > room {
                return Err(io::Error::other("it needs more than half of the disk's free space"));
            }
            file.write_all(&block[..len])?;
        }
        file.sync_all().map(|()| written)
    };
    // A service's reader can only report a failure by unwinding.
    let copied = std::panic::catch_unwind(std::panic::AssertUnwindSafe(copy));
    let copied = copied
        .unwrap_or_else(|_| Err(io::Error::other("the service failed to write its snapshot")));
    copied.inspect_err(|_| _ = fs::remove_file(path))
}

#[cfg(test)]
mod tests {
    use r2p2::service::SnapshotBytes;

    use super::*;

    #[test]
    fn the_first_and_the_last_diverged_state_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let keep =
            |state| keep_image(&path("diverged.snapshot"), &mut SnapshotBytes::new(vec![state]));
        (1..=3).for_each(|state| assert_eq!(keep(state).unwrap(), 1));
        fs::create_dir(path("diverged.new")).unwrap();
        keep(4).unwrap_err();
        assert_eq!(fs::read(path("diverged.first.snapshot")).unwrap(), [1]);
        assert_eq!(fs::read(path("diverged.snapshot")).unwrap(), [3]);
    }
}
