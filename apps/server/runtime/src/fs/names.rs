//! The calls that create, remove and list names.

use alloc::vec::Vec;
use core::ops::Bound;

use super::paths::Place;
use super::{Body, InodeId, MISSING, ROOT};
use crate::abi::{
    AT_FDCWD, AT_REMOVEDIR, EEXIST, EINVAL, EISDIR, ENOENT, ENOTDIR, ENOTEMPTY, EPERM, ERANGE,
    EXDEV, Result, S_IFLNK, S_IFSOCK, ensure,
};
use crate::descriptors::Kind;
use crate::kernel::Kernel;
use crate::sys::{read_path, terminated, write_user};

impl Kernel {
    fn place_at(&mut self, fd: u64, path: u64) -> Result<Place> {
        self.place(fd, &read_path(path)?, false)
    }

    pub(super) fn masked(&self, mode: u64) -> u32 {
        mode as u32 & 0o7777 & !self.processes[self.process].umask
    }

    pub(crate) fn mkdir(&mut self, fd: u64, path: u64, mode: u64) -> Result {
        let (place, mode) = (self.vacancy(fd, &read_path(path)?, true)?, self.masked(mode));
        // Linux ignores the set-ID bits.
        let mode = if self.is_corrected { mode & 0o1777 } else { mode };
        self.link_new(&place, |fs, now| fs.create_directory(mode, None, now)).map(|_| 0)
    }

    pub(crate) fn create_socket_file(&mut self, path: &[u8]) -> Result<InodeId> {
        let (place, mode) = (self.vacancy(AT_FDCWD, path, false)?, self.masked(0o777));
        self.link_new(&place, |fs, now| fs.create(S_IFSOCK | mode, Body::Socket, now))
    }

    pub(crate) fn symlink(&mut self, target: u64, fd: u64, path: u64) -> Result {
        let target = read_path(target)?;
        ensure(!target.is_empty() || !self.is_corrected, ENOENT)?;
        let place = self.vacancy(fd, &read_path(path)?, false)?;
        ensure(!target.is_empty(), ENOENT)?;
        self.link_new(&place, |fs, now| fs.create(S_IFLNK | 0o777, Body::Symlink(target), now))
            .map(|_| 0)
    }

    pub(crate) fn link(&mut self, [from_fd, from, to_fd, to]: [u64; 4], flags: u64) -> Result {
        // The flag 0x400 follows a symbolic link.
        let id = self.inode_at(from_fd, from, flags | !flags >> 2 & 0x100)?;
        ensure(self.is_corrected || !self.fs[id].is_directory(), EPERM)?;
        let place = self.vacancy(to_fd, &read_path(to)?, false)?;
        ensure(!self.fs[id].is_directory() && self.linked_description(id).is_none(), EPERM)?;
        self.fs.check_writable(place.parent)?;
        // As between two mounts. Programs then copy the file.
        ensure(!self.fs[id].is_read_only, EXDEV)?;
        self.link_new(&place, |_, _| id).map(|_| 0)
    }

    /// Checks that an inode can be removed as a directory, or as another file.
    pub(super) fn check_removal(
        &mut self,
        place: &Place,
        id: InodeId,
        as_directory: bool,
    ) -> Result<()> {
        ensure(place.name != b"." && place.name != b"..", EINVAL)?;
        if !as_directory {
            return ensure(!self.fs[id].is_directory(), EISDIR);
        }
        self.complete(id)?;
        ensure(self.fs.directory(id)?.entries.values().all(|&entry| entry == MISSING), ENOTEMPTY)
    }

    pub(super) fn change_entry(&mut self, place: &Place, id: InodeId) -> Result {
        ensure(place.parent != self.fs.descriptor_links, EPERM)?;
        let now = self.clock.date();
        self.fs[place.parent].touch(now);
        for affected in place.inode.into_iter().chain([id]).filter(|&it| it != MISSING) {
            self.fs[affected].status_changed = now;
        }
        self.fs.set_entry(place.parent, &place.name, id).map(|()| 0)
    }

    pub(crate) fn unlink(&mut self, fd: u64, path: u64, flags: u64) -> Result {
        let place = self.victim(fd, &read_path(path)?, flags & AT_REMOVEDIR != 0)?;
        self.check_removal(&place, place.inode.ok_or(ENOENT)?, flags & AT_REMOVEDIR != 0)?;
        self.change_entry(&place, MISSING)
    }

    /// The original rules. The corrected ones have [`Self::move_entry`].
    pub(crate) fn rename(&mut self, [from_fd, from, to_fd, to]: [u64; 4], flags: u64) -> Result {
        let (from, to) = (self.place_at(from_fd, from)?, self.place_at(to_fd, to)?);
        let id = from.inode.filter(|_| self.fs[to.parent].links > 0).ok_or(ENOENT)?;
        ensure(flags as u32 <= 1 && from.name != b"." && from.name != b"..", EINVAL)?;
        ensure(flags as u32 == 0 || to.inode.is_none(), EEXIST)?;
        let mut ancestor = to.parent;
        while ancestor != ROOT {
            ensure(ancestor != id, EINVAL)?;
            ancestor = self.fs.directory(ancestor)?.parent;
        }
        match to.inode {
            Some(old) if old == id => return Ok(0),
            Some(old) => self.check_removal(&to, old, self.fs[id].is_directory())?,
            None => {}
        }
        self.fs[id].is_changed = true;
        self.change_entry(&to, id).and(self.change_entry(&from, MISSING))
    }

    pub(crate) fn readlink(&mut self, fd: u64, path: u64, at: u64, size: u64) -> Result {
        let id = self.place_at(fd, path)?.inode.ok_or(ENOENT)?;
        let described = self.linked_description(id).map(|it| self.describe_link(it));
        let target = described.as_deref().or(self.link_target(id)).ok_or(EINVAL)?;
        let len = target.len().min(size as usize);
        write_user(at, &target[..len]).map(|()| len as u64)
    }

    pub(crate) fn chdir(&mut self, id: InodeId) -> Result {
        self.fs.directory(id)?;
        self.processes[self.process].directory = id;
        Ok(0)
    }

    pub(crate) fn getcwd(&mut self, at: u64, size: u64) -> Result {
        let path = self.directory_path(self.processes[self.process].directory)?;
        let path = terminated(if path.is_empty() { b"/" } else { &path });
        ensure(path.len() as u64 <= size, ERANGE)?;
        write_user(at, &path).map(|()| path.len() as u64)
    }

    /// Lists a directory in the order of its names.
    pub(crate) fn getdents(&mut self, fd: u64, at: u64, size: u64) -> Result {
        let id = self.description(fd)?;
        let Kind::Directory { inode, .. } = self.descriptions[id].kind else { return Err(ENOTDIR) };
        ensure(self.fs[inode].links > 0 || !self.is_corrected, ENOENT)?;
        if inode == self.fs.descriptor_links {
            self.look_up_all_descriptors();
        }
        self.complete(inode)?;
        let (Kind::Directory { last, count, .. }, Body::Directory(directory)) =
            (&mut self.descriptions[id].kind, &self.fs[inode].body)
        else {
            return Err(ENOTDIR);
        };
        let dots =
            [(&b"."[..], inode), (b"..", directory.parent)].into_iter().skip(*count as usize);
        let named = directory.entries.range((Bound::Excluded(last.clone()), Bound::Unbounded));
        let mut out = Vec::new();
        let exists =
            |id| id != MISSING && self.fs[id].body.exists_for(self.processes.get(self.process));
        for (name, entry) in
            dots.chain(named.map(|(name, &entry)| (&name[..], entry))).filter(|it| exists(it.1))
        {
            let (start, len) = (out.len(), (20 + name.len()).next_multiple_of(8));
            if start + len > size as u32 as usize {
                ensure(start > 0, EINVAL)?;
                break;
            }
            *count += 1;
            if *count > 2 {
                *last = name.to_vec();
            }
            out.extend([entry, *count].map(u64::to_le_bytes).as_flattened());
            out.extend(
                (len as u16)
                    .to_le_bytes()
                    .iter()
                    .chain(&[(self.fs[entry].mode >> 12) as u8])
                    .chain(name),
            );
            out.resize(start + len, 0);
        }
        write_user(at, &out).map(|()| out.len() as u64)
    }
}
