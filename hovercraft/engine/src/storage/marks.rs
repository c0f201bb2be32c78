//! Small files in the data directory that keep a finding across restarts (design HC18).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// The node has committed entries that contradict a leader's log (HC18a).
pub(crate) const HISTORY_CONFLICT: &str = "history-conflict";

/// The open alarms about diverged states (HC18d).
pub(crate) const ALARMS: &str = "alarms.json";

/// The state came from another member, and no comparison has confirmed it (HC18f).
pub(crate) const UNCONFIRMED_COPY: &str = "unconfirmed-copy";

/// The record of observers (HC25e).
pub(crate) const OBSERVERS: &str = "observers.json";

/// Creates or replaces a file, atomically and durably.
pub(crate) fn write(file: &Path, contents: &[u8]) -> io::Result<()> {
    let path = file.with_extension("new");
    let mut new =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
    new.write_all(contents)?;
    new.sync_all()?;
    fs::rename(path, file)?;
    File::open(file.with_file_name("."))?.sync_all()
}
