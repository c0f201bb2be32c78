//! Makes an image read-only, except for the data directory and the scratch directories.
//!
//! Invariants:
//! - W1. A read-only inode never changes, and never gets or loses a name.
//! - W2. An inode from the image is read-only if its directory is. An inode that the server creates is writable.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::convert::Infallible;

use super::{Body, FileSystem, InodeId, ROOT};
use crate::abi::{EROFS, Result, ensure};
use crate::kernel::Kernel;

impl FileSystem {
    /// Call this before an inode or the entries of a directory change (W1).
    pub(super) fn check_writable(&self, id: InodeId) -> Result<()> {
        ensure(!self[id].is_read_only, EROFS)
    }
}

impl Kernel {
    /// Ends the construction of the file system. It creates the scratch directories that are missing.
    pub(super) fn protect_image(&mut self, data: InodeId) -> core::result::Result<(), String> {
        let mut writable = Vec::from([data]);
        let created = self.program.scratch.clone().iter().try_for_each(|path| {
            let top = self.make_directories(path).ok().filter(|&top| top != ROOT);
            top.map(|top| writable.push(top)).ok_or_else(|| {
                format!(
                    "cannot create the scratch directory {}, because the image has a file or a broken link in that \
                     path. Change `scratch` or the image",
                    String::from_utf8_lossy(path)
                )
            })
        });
        for inode in self.fs.inodes.values_mut() {
            inode.is_read_only = !matches!(inode.body, Body::Device(_));
        }
        for top in writable {
            let Ok(()) = self.walk(top, |kernel, id, _| {
                kernel.fs[id].is_read_only = false;
                Ok::<_, Infallible>(())
            });
        }
        created
    }
}
