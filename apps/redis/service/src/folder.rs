//! A private temporary directory, used while a server starts or a snapshot is written.

use std::path::Path;
use std::{env, io};

use app_common::directory::Directory;
use redis_machine::wire::SOCKET;

const PREFIX: &str = "hovercraft-rdb-";

/// Removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Folder(Directory);

impl Folder {
    pub(crate) fn new() -> io::Result<Self> {
        Directory::new(&env::temp_dir(), PREFIX).map(Self)
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn socket(&self) -> String {
        self.0.short_path(SOCKET)
    }

    /// Removes the directories that killed nodes left behind.
    pub(crate) fn remove_abandoned() {
        Directory::remove_abandoned(&env::temp_dir(), PREFIX);
    }
}
