//! The data directory and backup files: starting from them, writing to them, and replaying a stored log.

pub mod backup;
pub mod disk;
pub(crate) mod file_bytes;
pub(crate) mod marks;
pub mod recovery;
pub(crate) mod replay;
pub(crate) mod replay_check;
pub(crate) mod replay_time;
pub(crate) mod restore;
