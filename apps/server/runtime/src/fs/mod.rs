//! The server's file system.
//!
//! Names, inode numbers, modes and times live in the heap, so they are equal on all nodes. The content of each regular
//! file is in `files/{inode}` of the work directory. An image or the host's tree shows through as a lower layer.
//!
//! The server owns every file, and there are no permission checks.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use crate::abi::{EEXIST, ENOTDIR, PAGE, Result, S_IFDIR, S_IFREG, ensure};
use crate::descriptors::Device;
use crate::kernel::Kernel;

mod calls;
mod changes;
pub(crate) mod content;
mod data;
mod descriptor_links;
mod entries;
mod fifos;
mod host;
mod locks;
mod names;
mod paths;
mod read_only;
mod source;
mod synthetic;
mod times;
mod undo;
mod usage;

pub(crate) use fifos::Fifo;
use undo::Names;

/// Inode numbers are never reused.
pub(crate) type InodeId = u64;

pub(crate) const ROOT: InodeId = 2;
/// The entry of a name that does not exist, whatever the host has.
const MISSING: InodeId = 0;

/// The host directory below a directory.
#[derive(Clone, Debug)]
struct Lower {
    path: Vec<u8>,
    /// Only its subdirectories show through, because its files belong to the host's own servers.
    hides_files: bool,
}

#[derive(Clone, Debug, Default)]
struct Directory {
    parent: InodeId,
    entries: Names<InodeId>,
    /// Where names are looked up that `entries` lacks.
    lower: Option<Lower>,
    /// The names that the lower layer has or may have. Their entries become [`MISSING`] when they are removed.
    covered: Names<()>,
    /// Recent names that the lower layer lacks.
    absent: BTreeSet<Vec<u8>>,
}

#[derive(Clone, Debug)]
enum Body {
    /// A host file that was not opened yet.
    HostFile(Vec<u8>),
    /// `hash` is that of an imported file that has not changed, or 0.
    File {
        hash: u64,
    },
    Directory(Directory),
    Symlink(Vec<u8>),
    /// The link /proc/self/exe.
    Executable,
    /// A link in /proc/self/fd.
    Descriptor(u32),
    Device(Device),
    Socket,
    Fifo,
}

#[derive(Clone, Debug)]
pub(crate) struct Inode {
    pub(crate) mode: u32,
    links: u32,
    pub(crate) size: u64,
    /// The time of the last change, in nanoseconds since 1970.
    modified: u64,
    /// The other two times. The original rules show `modified` instead.
    accessed: u64,
    status_changed: u64,
    /// The bytes that it counts for, as shared memory or else as disk space.
    charge: u64,
    is_memory: bool,
    body: Body,
    /// The host does not have it in this form or place. For a directory, that holds for everything below it.
    is_changed: bool,
    /// Only a server on an image has such inodes.
    is_read_only: bool,
}

impl Inode {
    pub(crate) fn is_file(&self) -> bool {
        matches!(self.body, Body::HostFile(_) | Body::File { .. })
    }

    fn touch(&mut self, now: u64) {
        (self.modified, self.status_changed) = (now, now);
    }

    fn is_directory(&self) -> bool {
        matches!(self.body, Body::Directory(_))
    }
}

#[derive(Debug, Default)]
pub(crate) struct FileSystem {
    inodes: BTreeMap<InodeId, Inode>,
    created: u64,
    /// The inodes without a name.
    orphans: Vec<InodeId>,
    /// An orphan may have lost its last user.
    pub(crate) needs_collection: bool,
    /// The time that host files show.
    started: u64,
    /// Names that were never looked up count as missing, so that resolving a path has no effect.
    is_host_hidden: bool,
    /// The directory /proc/self/fd. It is [`MISSING`] under the original rules.
    descriptor_links: InodeId,
    pub(crate) usage: usage::Usage,
    pub(crate) frozen: content::Frozen,
    pub(crate) locks: locks::Locks,
    /// It must restore each field that a step can change.
    undo: undo::Undo,
}

impl Index<InodeId> for FileSystem {
    type Output = Inode;

    #[track_caller]
    fn index(&self, id: InodeId) -> &Inode {
        &self.inodes[&id]
    }
}

impl IndexMut<InodeId> for FileSystem {
    #[track_caller]
    fn index_mut(&mut self, id: InodeId) -> &mut Inode {
        self.touch(id);
        let Some(inode) = self.inodes.get_mut(&id) else { unreachable!("a stale inode") };
        inode
    }
}

impl FileSystem {
    /// Creates an inode without a name.
    fn create(&mut self, mode: u32, body: Body, modified: u64) -> InodeId {
        let id = ROOT + self.created;
        self.created += 1;
        if matches!(body, Body::File { .. }) {
            content::host_fd(id);
        }
        let size = if let Body::Symlink(target) = &body { target.len() as u64 } else { 0 };
        self.inodes.insert(
            id,
            Inode {
                mode,
                links: 0,
                size,
                modified,
                accessed: modified,
                status_changed: modified,
                charge: 0,
                is_memory: false,
                body,
                is_changed: false,
                is_read_only: false,
            },
        );
        id
    }

    fn create_directory(&mut self, mode: u32, lower: Option<Lower>, modified: u64) -> InodeId {
        self.create(
            S_IFDIR | mode,
            Body::Directory(Directory { parent: ROOT, lower, ..Directory::default() }),
            modified,
        )
    }

    fn directory(&mut self, id: InodeId) -> Result<&mut Directory> {
        if let Body::Directory(directory) = &mut self[id].body {
            Ok(directory)
        } else {
            Err(ENOTDIR)
        }
    }

    /// Sets a directory's entry to an inode or to [`MISSING`].
    fn set_entry(&mut self, parent: InodeId, name: &[u8], id: InodeId) -> Result<()> {
        let directory = self.directory(parent)?;
        let is_covered = directory.lower.is_some() && directory.covered.contains_key(name);
        let old = if id == MISSING && !is_covered {
            directory.entries.remove(name)
        } else {
            directory.entries.insert(name.to_vec(), id)
        };
        if id != MISSING {
            self[id].links += 1;
            let _ = self.directory(id).map(|directory| directory.parent = parent);
        }
        if let Some(old) = old.filter(|&old| old != MISSING) {
            self[old].links -= 1;
            if self[old].links == 0 {
                let _ = self.directory(old).map(|it| (it.parent, it.lower) = (ROOT, None));
                self.orphan(old);
            }
        }
        Ok(())
    }

    /// Like [`Self::set_entry`], and the lower layer is never asked for this name again.
    fn cover(&mut self, parent: InodeId, name: &[u8], id: InodeId) -> Result<()> {
        self.directory(parent)?.covered.insert(name.to_vec(), ());
        self.set_entry(parent, name, id)
    }

    fn orphan(&mut self, id: InodeId) {
        self.orphans.push(id);
        self.needs_collection = true;
    }

    /// Reports that a descriptor or a mapping no longer uses an inode.
    pub(crate) fn release(&mut self, id: InodeId) {
        self.needs_collection |= self[id].links == 0;
        self.undo.note_release(id);
    }
}

impl Kernel {
    /// Creates a regular file without a name. It lasts while something uses it. With a size, it is shared memory.
    pub(crate) fn create_unnamed(&mut self, size: u64) -> Result<InodeId> {
        if size > 0 { self.reserve_memory(size) } else { self.reserve_disk(PAGE) }?;
        let now = self.clock.date();
        let id = self.fs.create(S_IFREG | 0o600, Body::File { hash: 0 }, now);
        self.fs[id].is_memory = size > 0;
        self.fs.orphan(id);
        self.fs.resize(id, size, now).map(|()| id)
    }

    /// Gives an inode a name that must not exist yet.
    fn link_new(
        &mut self,
        place: &paths::Place,
        make: impl FnOnce(&mut FileSystem, u64) -> InodeId,
    ) -> Result<InodeId> {
        ensure(place.inode.is_none(), EEXIST)?;
        let is_open = self.fs[place.parent].links > 0 && place.parent != self.fs.descriptor_links;
        ensure(is_open, crate::abi::ENOENT)?;
        self.fs.check_writable(place.parent)?;
        let now = self.clock.date();
        let id = make(&mut self.fs, now);
        (self.fs[id].is_changed, self.fs[id].status_changed) = (true, now);
        self.fs.account(id);
        self.fs[place.parent].touch(now);
        self.fs.set_entry(place.parent, &place.name, id).map(|()| id)
    }

    /// Removes the inodes that have neither a name nor a user.
    pub(crate) fn collect_files(&mut self) {
        self.forget_unmapped();
        if core::mem::take(&mut self.fs.needs_collection) && !self.fs.orphans.is_empty() {
            let open = self.descriptions.iter().filter_map(|(_, it)| it.kind.inode());
            let of_processes = self.processes.iter().flat_map(|(_, process)| {
                process
                    .memory
                    .regions
                    .values()
                    .filter_map(|it| it.backing.inode())
                    .chain([process.directory])
            });
            let mut orphans: BTreeMap<InodeId, bool> =
                self.fs.orphans.drain(..).map(|id| (id, false)).collect();
            for id in open.chain(of_processes).chain(self.segments.keys().copied()) {
                orphans.entry(id).and_modify(|is_used| *is_used = true);
            }
            for (id, is_used) in orphans {
                if self.fs[id].links > 0 {
                } else if is_used {
                    self.fs.orphans.push(id);
                } else {
                    self.fs.set_charge(id, 0);
                    self.fs.remove(id);
                }
            }
        }
        if !self.fs.undo.is_open() {
            self.fs.frozen.delete_doomed();
        }
    }
}
