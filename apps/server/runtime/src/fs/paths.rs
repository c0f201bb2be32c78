//! Resolves paths.

use alloc::vec::Vec;

use super::{Body, InodeId, MISSING, ROOT};
use crate::abi::{AT_FDCWD, ELOOP, ENAMETOOLONG, ENOENT, ENOTDIR, Result, ensure};
use crate::kernel::Kernel;

pub(super) const LINKS_MAX: u32 = 40;
/// The most absent names that a directory remembers. The clients of a web server can ask for any number of them.
const ABSENT_MAX: usize = 256;

/// The last name of a path, in its directory.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) parent: InodeId,
    pub(super) name: Vec<u8>,
    pub(super) inode: Option<InodeId>,
}

impl Kernel {
    pub(super) fn look_up(&mut self, parent: InodeId, name: &[u8]) -> Result<Option<InodeId>> {
        ensure(name.len() <= 255, ENAMETOOLONG)?;
        if parent == self.fs.descriptor_links && !name.starts_with(b".") {
            return Ok(self.look_up_descriptor(name));
        }
        let is_host_hidden = self.fs.is_host_hidden;
        let directory = self.fs.directory(parent)?;
        let id = match (name, directory.entries.get(name), &directory.lower) {
            (b".", ..) => parent,
            (b"..", ..) => directory.parent,
            (_, Some(&id), _) => id,
            (_, None, None) => MISSING,
            _ if is_host_hidden || directory.absent.contains(name) => MISSING,
            (_, None, Some(lower)) => {
                let lower = lower.clone();
                let id = self.look_up_on_host(&lower, name);
                if id == MISSING {
                    let absent = &mut self.fs.directory(parent)?.absent;
                    if absent.len() >= ABSENT_MAX {
                        absent.clear();
                    }
                    absent.insert(name.to_vec());
                } else {
                    self.fs[id].is_read_only = self.fs[parent].is_read_only; // W2
                    self.fs.cover(parent, name, id)?;
                }
                id
            }
        };
        Ok(Some(id).filter(|&id| id != MISSING))
    }

    pub(super) fn link_target(&self, id: InodeId) -> Option<&[u8]> {
        match &self.fs[id].body {
            Body::Symlink(target) => Some(target),
            Body::Executable => {
                self.processes.get(self.process).map(|process| &process.executable[..])
            }
            _ => None,
        }
    }

    /// The directory at which a relative path starts.
    pub(super) fn base(&mut self, fd: u64) -> Result<InodeId> {
        if fd as u32 == AT_FDCWD as u32 {
            return Ok(self.processes.get(self.process).map_or(ROOT, |process| process.directory));
        }
        let id = self.description(fd)?;
        self.descriptions[id].kind.inode().ok_or(ENOTDIR)
    }

    /// `follows` says whether a symbolic link at the end is followed.
    pub(super) fn place(&mut self, fd: u64, path: &[u8], follows: bool) -> Result<Place> {
        ensure(!path.is_empty(), ENOENT)?;
        let start = if path.starts_with(b"/") { ROOT } else { self.base(fd)? };
        self.place_from(start, path, follows, &mut 0)
    }

    pub(super) fn place_from(
        &mut self,
        start: InodeId,
        path: &[u8],
        follows: bool,
        links: &mut u32,
    ) -> Result<Place> {
        let start = if path.starts_with(b"/") { ROOT } else { start };
        let mut place = Place { parent: start, name: b".".to_vec(), inode: Some(start) };
        let mut names = path.split(|&byte| byte == b'/').filter(|name| !name.is_empty()).peekable();
        while let Some(name) = names.next() {
            let parent = place.inode.ok_or(ENOENT)?;
            place = Place { parent, name: name.to_vec(), inode: self.look_up(parent, name)? };
            let is_followed = follows || names.peek().is_some() || path.ends_with(b"/");
            if let Some(target) =
                place.inode.and_then(|id| self.link_target(id)).filter(|_| is_followed)
            {
                *links += 1;
                ensure(*links <= LINKS_MAX, ELOOP)?;
                let target = target.to_vec();
                place = self.place_from(parent, &target, true, links)?;
            } else if is_followed && parent == self.fs.descriptor_links {
                let linked = place.inode.and_then(|id| self.linked_description(id));
                place.inode =
                    linked.and_then(|it| self.descriptions[it].kind.inode()).or(place.inode);
            }
        }
        ensure(
            !path.ends_with(b"/") || place.inode.is_none_or(|id| self.fs[id].is_directory()),
            ENOTDIR,
        )
        .map(|()| place)
    }

    pub(crate) fn resolve(&mut self, fd: u64, path: &[u8], follows: bool) -> Result<InodeId> {
        self.place(fd, path, follows)?.inode.ok_or(ENOENT)
    }

    /// The absolute path of a directory, without a slash at its end. That of the root is empty.
    pub(super) fn directory_path(&mut self, mut id: InodeId) -> Result<Vec<u8>> {
        let mut path = Vec::new();
        while id != ROOT {
            let parent = self.fs.directory(id)?.parent;
            let (name, _) = self
                .fs
                .directory(parent)?
                .entries
                .iter()
                .find(|&(_, &entry)| entry == id)
                .ok_or(ENOENT)?;
            (path, id) = ([b"/", &name[..], &path].concat(), parent);
        }
        Ok(path)
    }

    /// A file, and its absolute path without symbolic links.
    pub(crate) fn real_path(&mut self, path: &[u8]) -> Result<(InodeId, Vec<u8>)> {
        let place = self.place(AT_FDCWD, path, true)?;
        Ok((
            place.inode.ok_or(ENOENT)?,
            [&self.directory_path(place.parent)?, &b"/"[..], &place.name].concat(),
        ))
    }
}
