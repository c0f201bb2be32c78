//! The corrected rules for the last name of a path: a slash after it, the dots, and the order of errors.

use super::paths::{LINKS_MAX, Place};
use super::{Body, InodeId, MISSING, ROOT};
use crate::abi::{
    EBUSY, EEXIST, EINVAL, EISDIR, ENOENT, ENOTDIR, ENOTEMPTY, EPERM, O_ACCMODE, O_CLOEXEC,
    O_CREAT, O_DIRECTORY, O_EXCL, O_NOFOLLOW, O_PATH, O_RDONLY, O_TMPFILE, O_TRUNC, PAGE, Result,
    S_IFDIR, S_IFIFO, S_IFMT, S_IFREG, S_IFSOCK, ensure,
};
use crate::kernel::Kernel;
use crate::sys::read_path;

/// The last name of a path, which is not followed even if a slash comes after it.
#[derive(Debug)]
struct Entry {
    place: Place,
    has_slash: bool,
}

impl Entry {
    fn is_dots(&self) -> bool {
        self.place.name == b"." || self.place.name == b".."
    }
}

fn len_without_slashes(path: &[u8]) -> usize {
    path.iter().rposition(|&byte| byte != b'/').map_or(path.len(), |last| last + 1)
}

impl Kernel {
    fn entry(&mut self, fd: u64, path: &[u8]) -> Result<Entry> {
        let len = len_without_slashes(path);
        Ok(Entry { place: self.place(fd, &path[..len], false)?, has_slash: len < path.len() })
    }

    /// The entry that `open` would create. If it `follows` a symbolic link, a slash after the target ends the search.
    fn created_entry(&mut self, fd: u64, path: &[u8], follows: bool) -> Result<Entry> {
        let (mut entry, mut links) = (self.entry(fd, path)?, 0);
        while follows
            && !entry.has_slash
            && links < LINKS_MAX
            && let Some(target) = entry.place.inode.and_then(|id| self.link_target(id))
        {
            let (target, len) = (target.to_vec(), len_without_slashes(target));
            links += 1;
            let place = self.place_from(entry.place.parent, &target[..len], false, &mut links)?;
            entry = Entry { place, has_slash: len < target.len() };
        }
        Ok(entry)
    }

    /// The place for a new name.
    pub(super) fn vacancy(&mut self, fd: u64, path: &[u8], is_directory: bool) -> Result<Place> {
        if !self.is_corrected {
            return self.place(fd, path, false);
        }
        let Entry { place, has_slash } = self.entry(fd, path)?;
        ensure(place.inode.is_none(), EEXIST)?;
        ensure((is_directory || !has_slash) && self.fs[place.parent].links > 0, ENOENT)?;
        self.reserve_disk(PAGE).map(|()| place)
    }

    /// The place of a name that `unlink` or `rmdir` removes.
    pub(super) fn victim(&mut self, fd: u64, path: &[u8], is_directory: bool) -> Result<Place> {
        if !self.is_corrected {
            return self.place(fd, path, false);
        }
        let entry = self.entry(fd, path)?;
        let id = entry.place.inode.ok_or(ENOENT)?;
        self.fs.check_writable(entry.place.parent)?;
        ensure(is_directory || !self.fs[id].is_directory(), EISDIR)?;
        ensure(entry.place.name != b"..", ENOTEMPTY)?;
        ensure(is_directory || !entry.has_slash, ENOTDIR).map(|()| entry.place)
    }

    /// Checks the flags of `open` before its path is resolved, and returns those that apply.
    pub(super) fn open_flags(&mut self, fd: u64, path: &[u8], flags: u64) -> Result {
        if flags & O_PATH != 0 {
            return Ok(flags & (O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
        }
        ensure(flags & (O_CREAT | O_DIRECTORY) != O_CREAT | O_DIRECTORY, EINVAL)?;
        let is_writable = flags & O_ACCMODE != O_RDONLY;
        ensure(flags & O_TMPFILE == 0 || (is_writable && flags & O_DIRECTORY != 0), EINVAL)?;
        if flags & O_CREAT != 0 {
            let entry = self.created_entry(fd, path, flags & (O_EXCL | O_NOFOLLOW) == 0)?;
            ensure(!entry.has_slash || entry.is_dots(), EISDIR)?;
        }
        Ok(flags)
    }

    /// Checks the flags of `open` against what its path names.
    pub(super) fn check_opened(&self, id: InodeId, flags: u64) -> Result<()> {
        let is_directory = self.fs[id].is_directory();
        ensure(flags & O_TMPFILE == 0 || is_directory, ENOTDIR)?;
        ensure(flags & (O_TMPFILE | O_TRUNC) != O_TRUNC || !is_directory, EISDIR)?;
        let changes_file = self.fs[id].is_file() && flags & (O_ACCMODE | O_TRUNC) != O_RDONLY;
        if changes_file || flags & O_TMPFILE != 0 { self.fs.check_writable(id) } else { Ok(()) }
    }

    pub(crate) fn mknod(&mut self, fd: u64, path: u64, mode: u64) -> Result {
        let (kind, body) = match mode as u32 & S_IFMT {
            0 | S_IFREG => (S_IFREG, Some(Body::File { hash: 0 })),
            S_IFIFO => (S_IFIFO, Some(Body::Fifo)),
            S_IFSOCK => (S_IFSOCK, Some(Body::Socket)),
            S_IFDIR => return Err(EPERM),
            device => (device, None),
        };
        let (place, mode) = (self.vacancy(fd, &read_path(path)?, false)?, self.masked(mode));
        let body = body.ok_or(EPERM)?;
        self.link_new(&place, |fs, now| fs.create(kind | mode, body, now)).map(|_| 0)
    }

    /// Whether a directory is this inode, or below it.
    fn is_within(&mut self, mut directory: InodeId, top: InodeId) -> Result<bool> {
        while directory != ROOT && directory != top {
            directory = self.fs.directory(directory)?.parent;
        }
        Ok(directory == top)
    }

    /// `renameat2`. The flag 1 forbids replacing a name, and 2 exchanges two.
    pub(crate) fn move_entry(
        &mut self,
        [from_fd, from, to_fd, to]: [u64; 4],
        flags: u64,
    ) -> Result {
        let from = self.entry(from_fd, &read_path(from)?)?;
        let to = self.entry(to_fd, &read_path(to)?)?;
        let (keeps, exchanges) = (flags & 1 != 0, flags & 2 != 0);
        ensure(!from.is_dots() && from.place.parent != self.fs.descriptor_links, EBUSY)?;
        ensure(
            !to.is_dots() && to.place.parent != self.fs.descriptor_links,
            if keeps { EEXIST } else { EBUSY },
        )?;
        let id = from.place.inode.filter(|_| self.fs[to.place.parent].links > 0).ok_or(ENOENT)?;
        self.fs.check_writable(from.place.parent).and(self.fs.check_writable(to.place.parent))?;
        let (old, is_directory) = (to.place.inode, self.fs[id].is_directory());
        ensure(!keeps || old.is_none(), EEXIST)?;
        let arriving = if exchanges { old.ok_or(ENOENT)? } else { id };
        ensure(!to.has_slash || self.fs[arriving].is_directory(), ENOTDIR)?;
        ensure(!from.has_slash || is_directory, ENOTDIR)?;
        ensure(!self.is_within(to.place.parent, id)?, EINVAL)?;
        if let Some(old) = old {
            let error = if exchanges { EINVAL } else { ENOTEMPTY };
            ensure(!self.is_within(from.place.parent, old)?, error)?;
            if old == id {
                return Ok(0);
            } else if !exchanges {
                self.check_removal(&to.place, old, is_directory)?;
            }
        }
        let returning = old.filter(|_| exchanges);
        if let Some(old) = returning {
            // It must not count as removed in between.
            self.fs[old].links += 1;
        }
        self.change_entry(&to.place, id)?;
        self.change_entry(&from.place, returning.unwrap_or(MISSING))?;
        if let Some(old) = returning {
            self.fs[old].links -= 1;
        }
        for moved in returning.into_iter().chain([id]) {
            self.fs[moved].is_changed = true;
        }
        Ok(0)
    }
}
