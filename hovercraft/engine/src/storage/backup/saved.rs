//! The date of a backup.
//!
//! Earlier releases refuse a backup with any further byte, so the date is an extended attribute of the file. It names
//! the backup's hash, because a file keeps its attributes when another backup is copied over it.

use core::fmt;
use std::fs::{File, Metadata};
use std::path::Path;

use hovercraft_types::date::Date;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use serde_json::Value;

use crate::os::wall_clock;

/// Its value is the date, a space, and the hash in hexadecimal.
const ATTRIBUTE: &str = "user.hovercraft.saved";

/// When a backup was saved, by the clock of the machine that wrote its file.
#[derive(Clone, Copy, Debug, Default)]
pub struct SavedAt {
    recorded: Option<Date>,
    modified: Option<Date>,
}

impl SavedAt {
    /// Records the present time in a backup with this hash, if its file system allows that.
    pub(super) fn record(file: &File, hash: u64) -> Self {
        let now = wall_clock::date();
        let value = format!("{now} {hash:016x}");
        let _ = fsetxattr(file, ATTRIBUTE, value.as_bytes(), XattrFlags::empty());
        Self { recorded: Some(now), modified: None }
    }

    /// Reads the date of a backup with this hash.
    #[must_use]
    pub fn of(file: &Path, hash: u64) -> Self {
        // Opening a pipe a second time would block.
        let about = file.metadata().ok().filter(Metadata::is_file);
        let Some((about, Ok(file))) = about.map(|about| (about, File::open(file))) else {
            return Self::default();
        };
        let mut value = [0; 64];
        let len = fgetxattr(file, ATTRIBUTE, &mut value[..]).unwrap_or(0);
        let value = String::from_utf8_lossy(&value[..len]);
        let recorded = value.strip_suffix(&format!(" {hash:016x}")).and_then(|it| it.parse().ok());
        Self { recorded, modified: about.modified().ok().map(Date::from) }
    }

    /// The line that `snapshot show` prints.
    #[must_use]
    pub fn text(&self) -> String {
        format!("saved          {self}\n")
    }

    /// The recorded date, or `null`.
    #[must_use]
    pub fn json(&self) -> Value {
        self.recorded.map(|date| date.to_string()).into()
    }
}

impl fmt::Display for SavedAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.recorded, self.modified) {
            (Some(date), _) => date.fmt(f),
            (None, Some(date)) => write!(f, "not recorded. The file was last modified at {date}"),
            (None, None) => f.write_str("not recorded"),
        }
    }
}
