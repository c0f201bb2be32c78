//! The calls that open files, and that read or change their attributes.

use alloc::vec::Vec;

use super::{Body, InodeId};
use crate::abi::{
    AT_EMPTY_PATH, AT_SYMLINK_NOFOLLOW, EACCES, EBADF, EEXIST, EINVAL, EISDIR, ELOOP, ENOENT,
    ENOTDIR, ENXIO, EOPNOTSUPP, ESPIPE, O_ACCMODE, O_CREAT, O_DIRECTORY, O_EXCL, O_NOFOLLOW,
    O_PATH, O_RDONLY, O_TMPFILE, O_TRUNC, PAGE, Result, S_IFCHR, S_IFIFO, S_IFMT, S_IFREG,
    S_IFSOCK, USER, ensure, page_up,
};
use crate::descriptors::Kind;
use crate::kernel::Kernel;
use crate::sys::{read_path, read_words, write_words};
use crate::time::{SECOND, split};

const O_LARGEFILE: u64 = 0o100_000;
/// The flags of `open` that only `F_GETFL` needs. The first two are `O_SYNC` and `O_NOATIME`.
const SHOWN_FLAGS: u64 = 0o4_010_000 | 0o1_000_000 | O_DIRECTORY | O_NOFOLLOW | O_TMPFILE;

impl Kernel {
    pub(crate) fn open(&mut self, fd: u64, path: u64, flags: u64, mode: u64) -> Result {
        if let Some(opened) = self.call().progress.checked_sub(1) {
            return self.await_partner(opened);
        }
        let path = read_path(path)?;
        let flags = if self.is_corrected { self.open_flags(fd, &path, flags)? } else { flags };
        let is_exclusive = flags & (O_CREAT | O_EXCL) == O_CREAT | O_EXCL;
        let place = self.place(fd, &path, flags & O_NOFOLLOW == 0 && !is_exclusive)?;
        self.free_descriptor(0)?;
        if let Some(id) = place.inode.filter(|_| self.is_corrected && !is_exclusive) {
            self.check_opened(id, flags)?;
        }
        let mode = S_IFREG | self.masked(mode);
        let inode = match place.inode {
            Some(_) if flags & O_TMPFILE != 0 => {
                self.create_unnamed(0).inspect(|&id| self.fs[id].mode = mode)?
            }
            Some(_) if is_exclusive => return Err(EEXIST),
            Some(id) if flags & O_DIRECTORY != 0 && !self.fs[id].is_directory() => {
                return Err(ENOTDIR);
            }
            Some(id) => id,
            None if flags & O_CREAT != 0 => {
                self.reserve_disk(PAGE)?;
                self.link_new(&place, |fs, now| fs.create(mode, Body::File { hash: 0 }, now))?
            }
            None => return Err(ENOENT),
        };
        let fd = self.open_inode(inode, flags)?;
        if self.is_corrected {
            let id = self.description(fd)?;
            self.descriptions[id].flags |=
                flags & SHOWN_FLAGS | if flags & O_PATH == 0 { O_LARGEFILE } else { 0 };
        }
        Ok(fd)
    }

    fn open_inode(&mut self, inode: InodeId, flags: u64) -> Result {
        let kind = match self.fs[inode].body {
            Body::Directory(_)
                if flags & (O_ACCMODE | O_CREAT) != O_RDONLY && flags & O_PATH == 0 =>
            {
                return Err(EISDIR);
            }
            Body::Directory(_) => Kind::Directory { inode, last: Vec::new(), count: 0 },
            _ if flags & O_PATH != 0 => Kind::Path { inode },
            Body::HostFile(_) | Body::File { .. } => {
                if flags & O_TRUNC == 0 {
                    self.import(inode)
                } else {
                    self.fs.resize(inode, 0, self.clock.date())
                }?;
                self.fs.account(inode);
                Kind::File { inode, offset: 0 }
            }
            Body::Device(device) => Kind::Device(device),
            Body::Fifo => return self.open_fifo(inode, flags),
            Body::Descriptor(fd) if flags & O_NOFOLLOW == 0 => {
                return self.description(fd.into()).and_then(|id| self.reopen(id, flags));
            }
            Body::Symlink(_) | Body::Executable | Body::Descriptor(_) => return Err(ELOOP),
            Body::Socket => return Err(ENXIO),
        };
        self.open_description(kind, flags)
    }

    /// The inode that a call of the `*at` family names. A null path names the descriptor.
    pub(crate) fn inode_at(&mut self, fd: u64, path: u64, flags: u64) -> Result<InodeId> {
        let name = if path == 0 { Vec::new() } else { read_path(path)? };
        if name.is_empty() && (path == 0 || flags & AT_EMPTY_PATH != 0) {
            return self.base(fd);
        }
        self.resolve(fd, &name, flags & AT_SYMLINK_NOFOLLOW == 0)
    }

    pub(crate) fn stat(&mut self, fd: u64, path: u64, at: u64, flags: u64) -> Result {
        let names_descriptor =
            path == 0 || (flags & AT_EMPTY_PATH != 0 && read_path(path)?.is_empty());
        let special = self
            .description(fd)
            .ok()
            .filter(|&id| names_descriptor && self.descriptions[id].kind.inode().is_none());
        let id = if special.is_some() { 0 } else { self.inode_at(fd, path, flags)? };
        let special = special
            .or_else(|| self.linked_description(id).filter(|_| flags & AT_SYMLINK_NOFOLLOW == 0));
        let (device, number, links, mode, size, times) = if let Some(id) = special {
            let (kind, permissions) = match &self.descriptions[id].kind {
                Kind::Socket(socket) if socket.is_pipe() => (S_IFIFO, 0o600),
                Kind::Socket(_) => (S_IFSOCK, 0o777),
                Kind::Device(_) => (S_IFCHR, 0o666),
                _ => (0, 0o600),
            };
            let mode = kind | if self.is_corrected { permissions } else { 0o666 };
            (2, id as u64 + 1, 1, mode, 0, [self.fs.started; 3])
        } else {
            let inode = &self.fs[id];
            (
                1,
                id,
                inode.links,
                inode.mode,
                if inode.is_directory() { 4_096 } else { inode.size },
                if self.is_corrected {
                    [inode.accessed, inode.modified, inode.status_changed]
                } else {
                    [inode.modified; 3]
                },
            )
        };
        let (owner, blocks) = (u64::from(mode) | USER << 32, size.div_ceil(4_096) * 8);
        let mut words = [0; 18];
        words[..9].copy_from_slice(&[
            device,
            number,
            links.into(),
            owner,
            USER,
            0,
            size,
            4_096,
            blocks,
        ]);
        words[9..15].copy_from_slice(times.map(|time| split(time, 1)).as_flattened());
        write_words(at, words)
    }

    /// Without a limit, the file system has 1 TiB, of which half is free.
    pub(crate) fn statfs(&self, at: u64) -> Result {
        let [total, free] = match self.limits.disk {
            0 => [1 << 28, 1 << 27],
            limit => [limit, limit.saturating_sub(self.fs.usage.disk)].map(|bytes| bytes / 4_096),
        };
        write_words(
            at,
            [0xef53, 4_096, total, free, free, 1 << 26, 1 << 25, 0, 255, 4_096, 0x20, 0, 0, 0, 0],
        )
    }

    pub(crate) fn access(&mut self, fd: u64, path: u64, mode: u64, flags: u64) -> Result {
        let id = self.inode_at(fd, path, flags)?;
        if mode & 2 != 0 {
            self.fs.check_writable(id)?;
        }
        ensure(mode & 1 == 0 || self.fs[id].mode & 0o111 != 0, EACCES).map(|()| 0)
    }

    pub(crate) fn chmod(&mut self, fd: u64, path: u64, mode: u64) -> Result {
        if path == 0 && self.base(fd) == Err(ENOTDIR) {
            return Ok(0);
        }
        let id = self.inode_at(fd, path, 0)?;
        self.fs.check_writable(id)?;
        self.fs[id].mode = self.fs[id].mode & S_IFMT | mode as u32 & 0o7777;
        self.renew_status(id);
        Ok(0)
    }

    /// The original rules set only the modification time. `unit` is that of the fraction, or 0 for `utime`.
    pub(crate) fn set_times(
        &mut self,
        fd: u64,
        path: u64,
        times_at: u64,
        unit: u64,
        flags: u64,
    ) -> Result {
        const NOW: u64 = (1 << 30) - 1;
        const OMIT: u64 = (1 << 30) - 2;
        let id = self.inode_at(fd, path, flags)?;
        let [seconds, fraction] = match (times_at, unit) {
            (0, _) => [0, NOW],
            (_, 0) => [read_words::<2>(times_at)?[1], 0],
            _ => read_words(times_at + 16)?,
        };
        self.fs[id].modified = match fraction {
            NOW => self.clock.date(),
            OMIT => return Ok(0),
            _ => {
                (seconds as i64).clamp(0, 1 << 32) as u64 * SECOND
                    + fraction.wrapping_mul(unit) % SECOND
            }
        };
        Ok(0)
    }

    pub(crate) fn truncate(&mut self, id: InodeId, size: u64) -> Result {
        ensure(!self.is_corrected || !self.fs[id].is_directory(), EISDIR)?;
        ensure(self.fs[id].is_file() && size as i64 >= 0, EINVAL)?;
        self.fs.check_writable(id)?;
        self.import(id)?;
        self.fs.account(id);
        self.reserve_disk(page_up(size).saturating_sub(self.fs[id].charge))?;
        self.fs.resize(id, size, self.clock.date()).map(|()| 0)
    }

    pub(crate) fn writable_file(&mut self, fd: u64) -> Result<InodeId> {
        let id = self.description(fd)?;
        let Kind::File { inode, .. } = self.descriptions[id].kind else { return Err(EINVAL) };
        ensure(self.descriptions[id].flags & O_ACCMODE != O_RDONLY, EBADF).map(|()| inode)
    }

    /// Files are sparse, so this only extends them.
    pub(crate) fn fallocate(&mut self, fd: u64, mode: u64, offset: u64, len: u64) -> Result {
        let (id, end) = (self.writable_file(fd)?, offset.saturating_add(len));
        ensure(mode as u32 <= 1, EOPNOTSUPP)?;
        if mode as u32 == 0 && end > self.fs[id].size { self.truncate(id, end) } else { Ok(0) }
    }

    pub(crate) fn lseek(&mut self, fd: u64, distance: u64, whence: u64) -> Result {
        let id = self.description(fd)?;
        match &mut self.descriptions[id].kind {
            Kind::File { inode, offset } => {
                let size = self.fs[*inode].size;
                // A file shows no holes.
                let target = match whence as u32 {
                    3 | 4 if distance >= size => return Err(ENXIO),
                    0 | 3 => distance,
                    1 => offset.wrapping_add(distance),
                    2 => size.wrapping_add(distance),
                    4 => size,
                    _ => return Err(EINVAL),
                };
                ensure(target as i64 >= 0, EINVAL)?;
                *offset = target;
                Ok(target)
            }
            Kind::Directory { count, .. } if whence as u32 == 1 => Ok(*count),
            Kind::Directory { inode, last, count } => {
                let names =
                    self.fs.directory(*inode)?.entries.iter().filter(|it| *it.1 != super::MISSING);
                *last = names
                    .take(distance.saturating_sub(2) as usize)
                    .last()
                    .map(|it| it.0.clone())
                    .unwrap_or_default();
                *count = distance;
                Ok(distance)
            }
            Kind::Device(_) => Ok(0),
            Kind::Socket(_) | Kind::Fifo { .. } => Err(ESPIPE),
            _ => ensure(self.is_corrected, ESPIPE).map(|()| 0),
        }
    }
}
