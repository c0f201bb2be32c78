//! Serves the simulator's disks to real nodes as a FUSE file system, with a directory per node ID and a `control` file.
//!
//! The kernel must cache neither names nor pages, because a power cut changes both.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request,
    SecurityContext, SetAttr, WriteFlags,
};
use hovercraft_storage::{Files as _, Name, SimulatedDisk, StorageError};

use super::CONTROL;
use super::node_disk::{Directory, NodeDisk, SUBDIRECTORY};
use crate::ffi;

/// Mounts the simulated disks at `place` in a private mount namespace, and serves them until the process is killed.
///
/// # Errors
///
/// Without root, or without FUSE.
pub fn serve(place: &Path) -> anyhow::Result<()> {
    ffi::own_mounts().context("a mount namespace needs root")?;
    let inodes = BTreeMap::from([(INodeNo::ROOT.0, Inode::Root)]);
    let state = State {
        inodes,
        last: INodeNo::ROOT.0,
        disks: BTreeMap::new(),
        held: BTreeMap::new(),
        low: BTreeSet::new(),
        removed: BTreeMap::new(),
    };
    fuser::mount(Mounted(Mutex::new(state)), place, &Config::default()).context("FUSE")
}

struct Mounted(Mutex<State>);

struct State {
    inodes: BTreeMap<u64, Inode>,
    last: u64,
    disks: BTreeMap<u8, NodeDisk>,
    /// Syncs that will never complete, for each node whose syncs are held.
    held: BTreeMap<u8, Vec<ReplyEmpty>>,
    /// The nodes whose disks report no free space, although writes still succeed.
    low: BTreeSet<u8>,
    /// The contents of removed files of the subdirectory, by inode. A server node reads them while they are open.
    removed: BTreeMap<u64, Vec<u8>>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Inode {
    Root,
    Control,
    Directory(u8, Directory),
    File(u8, Directory, Name),
}

fn errno(error: StorageError) -> Errno {
    match error {
        StorageError::Io { cause, .. } if cause.kind() == ErrorKind::StorageFull => Errno::ENOSPC,
        _ => Errno::EIO,
    }
}

fn end(reply: ReplyEmpty, done: Result<(), Errno>) {
    match done {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

fn attributes(ino: INodeNo, kind: FileType, size: u64) -> FileAttr {
    let [atime, mtime, ctime, crtime] = [UNIX_EPOCH; 4];
    FileAttr {
        ino,
        size,
        blocks: size / 512,
        atime,
        mtime,
        ctime,
        crtime,
        kind,
        perm: 0o700,
        nlink: 1,
        uid: ffi::user(),
        gid: 0,
        rdev: 0,
        flags: 0,
        blksize: 4_096,
    }
}

fn reply_entry(reply: ReplyEntry, attributes: Result<FileAttr, Errno>) {
    match attributes {
        Ok(attributes) => reply.entry(&Duration::ZERO, &attributes, Generation(0)),
        Err(errno) => reply.error(errno),
    }
}

fn reply_attributes(reply: ReplyAttr, attributes: Result<FileAttr, Errno>) {
    match attributes {
        Ok(attributes) => reply.attr(&Duration::ZERO, &attributes),
        Err(errno) => reply.error(errno),
    }
}

impl State {
    fn disk(&mut self, node: u8) -> &mut NodeDisk {
        self.disks.entry(node).or_insert_with(NodeDisk::new)
    }

    fn inode(&self, number: INodeNo) -> Result<Inode, Errno> {
        self.inodes.get(&number.0).copied().ok_or(Errno::ENOENT)
    }

    fn child(&mut self, parent: INodeNo, name: &OsStr) -> Result<Inode, Errno> {
        let child = match (self.inode(parent)?, name.to_str()) {
            (Inode::Root, Some(CONTROL)) => Some(Inode::Control),
            (Inode::Root, Some(number)) => {
                number.parse().ok().map(|node| Inode::Directory(node, Directory::Data))
            }
            (Inode::Directory(node, Directory::Data), Some(SUBDIRECTORY)) => {
                Some(Inode::Directory(node, Directory::Server))
            }
            (Inode::Directory(node, directory), Some(name)) => {
                self.disk(node).name(directory, name).map(|name| Inode::File(node, directory, name))
            }
            _ => None,
        };
        child.ok_or(Errno::ENOENT)
    }

    fn with_file<T>(
        &mut self,
        inode: Inode,
        act: impl FnOnce(&mut SimulatedDisk, Name) -> Result<T, StorageError>,
    ) -> Result<T, Errno> {
        let Inode::File(node, directory, name) = inode else { return Err(Errno::EPERM) };
        act(self.disk(node).files(directory), name).map_err(errno)
    }

    fn size(&mut self, inode: Inode) -> Result<u64, Errno> {
        let found = self.with_file(inode, |files, name| {
            Ok(files.list()?.into_iter().find(|file| file.0 == name))
        })?;
        Ok(found.ok_or(Errno::ENOENT)?.1)
    }

    fn number(&self, inode: Inode) -> Option<u64> {
        self.inodes.iter().find(|known| *known.1 == inode).map(|known| *known.0)
    }

    fn attributes(&mut self, inode: Inode) -> Result<FileAttr, Errno> {
        let (kind, size) = match inode {
            Inode::Directory(node, directory) if !self.disk(node).has(directory) => {
                return Err(Errno::ENOENT);
            }
            Inode::Root | Inode::Directory(..) => (FileType::Directory, 0),
            Inode::Control => (FileType::RegularFile, 0),
            Inode::File(..) => (FileType::RegularFile, self.size(inode)?),
        };
        let number = self.number(inode).unwrap_or(self.last + 1);
        self.last = self.last.max(number);
        self.inodes.insert(number, inode);
        Ok(attributes(INodeNo(number), kind, size))
    }

    fn sync(&mut self, number: INodeNo, reply: ReplyEmpty) {
        let (node, directory, name) = match self.inode(number) {
            Ok(Inode::File(node, directory, name)) => (node, directory, Some(name)),
            Ok(Inode::Directory(node, directory)) => (node, directory, None),
            other => return end(reply, other.map(drop)),
        };
        match (self.held.get_mut(&node), name) {
            (Some(held), _) => held.push(reply),
            (None, Some(name)) => {
                end(reply, self.disk(node).files(directory).sync(name).map_err(errno))
            }
            (None, None) => end(reply, self.disk(node).sync_directory(directory).map_err(errno)),
        }
    }

    fn obey(&mut self, order: &[u8]) -> Option<()> {
        let (word, node) = str::from_utf8(order).ok()?.trim().split_once(' ')?;
        let node = node.parse().ok()?;
        match word {
            "hold" => drop(self.held.entry(node).or_default()),
            "off" => {
                self.disk(node).switch_off();
                // A process cannot exit while it waits for a sync.
                self.held
                    .remove(&node)
                    .into_iter()
                    .flatten()
                    .for_each(|reply| reply.error(Errno::EIO));
            }
            "on" => self.disk(node).switch_on(),
            "fail" => self.disk(node).files(Directory::Data).fail_sync(true),
            "full" | "room" => self.disk(node).set_full(word == "full"),
            "low" => _ = self.low.insert(node),
            "ample" => _ = self.low.remove(&node),
            "wipe" => *self.disk(node) = NodeDisk::new(),
            _ => return None,
        }
        Some(())
    }

    fn make_directory(&mut self, inode: Inode) -> Result<FileAttr, Errno> {
        let Inode::Directory(node, Directory::Server) = inode else { return Err(Errno::EPERM) };
        self.disk(node).create_subdirectory();
        self.attributes(inode)
    }

    /// Appends zeros. A simulated file cannot shrink.
    fn grow(&mut self, inode: Inode, size: u64) -> Result<FileAttr, Errno> {
        let old = self.size(inode)?;
        let more = size
            .checked_sub(old)
            .and_then(|more| usize::try_from(more).ok())
            .ok_or(Errno::EPERM)?;
        self.with_file(inode, |files, name| files.write(name, old, &vec![0; more]))?;
        self.attributes(inode)
    }

    fn read(&mut self, number: INodeNo, offset: u64, size: u64) -> Result<Vec<u8>, Errno> {
        let [from, size] = [offset, size].map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        if let Some(bytes) = self.removed.get(&number.0) {
            let rest = bytes.get(from..).unwrap_or_default();
            return Ok(rest[..size.min(rest.len())].to_vec());
        }
        let (inode, mut bytes) = (self.inode(number)?, vec![0; size]);
        let len = self.with_file(inode, |files, name| files.read(name, offset, &mut bytes))?;
        bytes.truncate(len);
        Ok(bytes)
    }

    fn remove(&mut self, inode: Inode) -> Result<(), Errno> {
        if let (Inode::File(_, Directory::Server, _), Some(number)) = (inode, self.number(inode)) {
            let size = self.size(inode)?;
            let bytes = self.read(INodeNo(number), 0, size)?;
            self.removed.insert(number, bytes);
        }
        self.inodes.retain(|_, known| *known != inode);
        self.with_file(inode, SimulatedDisk::remove)
    }

    fn rename(&mut self, from: Inode, to: Inode) -> Result<(), Errno> {
        let Inode::File(_, _, new) = to else { return Err(Errno::EPERM) };
        self.with_file(from, |files, name| files.rename(name, new))?;
        self.inodes.retain(|_, inode| *inode != to);
        self.inodes.values_mut().filter(|inode| **inode == from).for_each(|inode| *inode = to);
        Ok(())
    }
}

impl Mounted {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Filesystem for Mounted {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut state = self.state();
        reply_entry(reply, state.child(parent, name).and_then(|inode| state.attributes(inode)));
    }

    fn forget(&self, _: &Request, number: INodeNo, _: u64) {
        self.state().removed.remove(&number.0);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let mut state = self.state();
        let found = match state.removed.get(&number.0) {
            Some(bytes) => Ok(attributes(number, FileType::RegularFile, bytes.len() as u64)),
            None => state.inode(number).and_then(|inode| state.attributes(inode)),
        };
        reply_attributes(reply, found);
    }

    fn setattr(
        &self,
        _: &Request,
        number: INodeNo,
        SetAttr { size, .. }: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let mut state = self.state();
        reply_attributes(
            reply,
            state.inode(number).and_then(|inode| state.grow(inode, size.ok_or(Errno::EPERM)?)),
        );
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mut state = self.state();
        reply_entry(reply, state.child(parent, name).and_then(|inode| state.make_directory(inode)));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mut state = self.state();
        let made = state.child(parent, name).and_then(|inode| {
            state.with_file(inode, SimulatedDisk::create)?;
            state.inodes.retain(|_, known| *known != inode);
            state.attributes(inode)
        });
        match made {
            Ok(made) => reply.created(
                &Duration::ZERO,
                &made,
                Generation(0),
                FileHandle(0),
                FopenFlags::FOPEN_DIRECT_IO,
            ),
            Err(errno) => reply.error(errno),
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let mut state = self.state();
        end(reply, state.child(parent, name).and_then(|inode| state.remove(inode)));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        from: &OsStr,
        into: INodeNo,
        to: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let mut state = self.state();
        match (state.child(parent, from), state.child(into, to)) {
            (Ok(from), Ok(to)) if parent == into => end(reply, state.rename(from, to)),
            _ => reply.error(Errno::EPERM),
        }
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.state().read(number, offset, size.into()) {
            Ok(bytes) => reply.data(&bytes),
            Err(errno) => reply.error(errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut state = self.state();
        let written = state.inode(number).and_then(|inode| match inode {
            Inode::Control => state.obey(bytes).ok_or(Errno::EINVAL),
            _ => state.with_file(inode, |files, name| files.write(name, offset, bytes)),
        });
        match written {
            Ok(()) => reply.written(u32::try_from(bytes.len()).unwrap_or(0)),
            Err(errno) => reply.error(errno),
        }
    }

    fn fsync(&self, _: &Request, number: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.state().sync(number, reply);
    }

    fn fsyncdir(&self, _: &Request, number: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.state().sync(number, reply);
    }

    fn readdir(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let mut state = self.state();
        if let Ok(Inode::Directory(node, directory)) = state.inode(number) {
            let entries = (1..).zip(state.disk(node).entries(directory));
            // Add entries until the reply is full.
            let _ = entries.filter(|(next, _)| *next > offset).any(|(next, name)| {
                let is_directory = directory == Directory::Data && name == SUBDIRECTORY;
                let kind = if is_directory { FileType::Directory } else { FileType::RegularFile };
                reply.add(INodeNo(u64::MAX), next, kind, name)
            });
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, number: INodeNo, reply: ReplyStatfs) {
        let state = self.state();
        let is_low =
            matches!(state.inode(number), Ok(Inode::File(node, ..)) if state.low.contains(&node));
        let blocks = 1 << 28;
        let free = if is_low { 0 } else { blocks };
        reply.statfs(blocks, free, free, 0, 0, 4_096, 255, 4_096);
    }
}
