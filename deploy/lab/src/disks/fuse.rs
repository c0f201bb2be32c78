//! Serves the simulator's disks to real nodes as a FUSE file system, with a directory per node ID and a `control` file.
//!
//! The kernel must cache neither names nor pages, because a power cut changes both.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, WriteFlags,
};
use hovercraft_storage::{Files as _, Name, SimulatedDisk, StorageError};

use super::CONTROL;
use crate::ffi;

/// Mounts the simulated disks at `place` in a private mount namespace, and serves them until the process is killed.
///
/// # Errors
///
/// Without root, or without FUSE.
pub fn serve(place: &Path) -> anyhow::Result<()> {
    ffi::own_mounts().context("a mount namespace needs root")?;
    let inodes = BTreeMap::from([(INodeNo::ROOT.0, Inode::Root)]);
    let state = State { inodes, last: INodeNo::ROOT.0, disks: BTreeMap::new() };
    fuser::mount(Mounted(Mutex::new(state)), place, &Config::default()).context("FUSE")
}

struct Mounted(Mutex<State>);

struct State {
    inodes: BTreeMap<u64, Inode>,
    last: u64,
    disks: BTreeMap<u8, Disk>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Inode {
    Root,
    Control,
    Directory(u8),
    File(u8, Name),
}

struct Disk {
    files: SimulatedDisk,
    /// Syncs that will never complete. `None` while syncs work normally.
    held: Option<Vec<ReplyEmpty>>,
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

impl State {
    fn disk(&mut self, node: u8) -> &mut Disk {
        self.disks
            .entry(node)
            .or_insert_with(|| Disk { files: SimulatedDisk::new(rand::random()), held: None })
    }

    fn inode(&self, number: INodeNo) -> Result<Inode, Errno> {
        self.inodes.get(&number.0).copied().ok_or(Errno::ENOENT)
    }

    fn child(&self, parent: INodeNo, name: &OsStr) -> Result<Inode, Errno> {
        let child = match (self.inode(parent)?, name.to_str()) {
            (Inode::Root, Some(CONTROL)) => Some(Inode::Control),
            (Inode::Root, Some(number)) => number.parse().ok().map(Inode::Directory),
            (Inode::Directory(node), Some(name)) => {
                Name::parse(name).map(|name| Inode::File(node, name))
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
        let Inode::File(node, name) = inode else { return Err(Errno::EPERM) };
        act(&mut self.disk(node).files, name).map_err(errno)
    }

    fn attributes(&mut self, inode: Inode) -> Result<FileAttr, Errno> {
        let (kind, size) = match inode {
            Inode::Root | Inode::Directory(_) => (FileType::Directory, 0),
            Inode::Control => (FileType::RegularFile, 0),
            Inode::File(..) => {
                let found = self.with_file(inode, |files, name| {
                    Ok(files.list()?.into_iter().find(|file| file.0 == name))
                })?;
                (FileType::RegularFile, found.ok_or(Errno::ENOENT)?.1)
            }
        };
        let known = self.inodes.iter().find(|known| *known.1 == inode).map(|known| *known.0);
        let number = known.unwrap_or(self.last + 1);
        self.last = self.last.max(number);
        self.inodes.insert(number, inode);
        let [atime, mtime, ctime, crtime] = [UNIX_EPOCH; 4];
        let (ino, blocks, uid) = (INodeNo(number), size / 512, ffi::user());
        Ok(FileAttr {
            ino,
            size,
            blocks,
            atime,
            mtime,
            ctime,
            crtime,
            kind,
            perm: 0o700,
            nlink: 1,
            uid,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4_096,
        })
    }

    fn sync(&mut self, number: INodeNo, reply: ReplyEmpty) {
        let (disk, name) = match self.inode(number) {
            Ok(Inode::File(node, name)) => (self.disk(node), Some(name)),
            Ok(Inode::Directory(node)) => (self.disk(node), None),
            other => return end(reply, other.map(drop)),
        };
        match (&mut disk.held, name) {
            (Some(held), _) => held.push(reply),
            (None, Some(name)) => end(reply, disk.files.sync(name).map_err(errno)),
            (None, None) => end(reply, disk.files.sync_folder().map_err(errno)),
        }
    }

    fn obey(&mut self, order: &[u8]) -> Option<()> {
        let (word, node) = str::from_utf8(order).ok()?.trim().split_once(' ')?;
        let disk = self.disk(node.parse().ok()?);
        match word {
            "hold" => disk.held = disk.held.take().or(Some(Vec::new())),
            "off" => {
                disk.files.end_after(Some(0));
                // A process cannot exit while it waits for a sync.
                disk.held.take().into_iter().flatten().for_each(|reply| reply.error(Errno::EIO));
            }
            "on" => disk.files.cut_power(),
            "fail" => disk.files.fail_sync(true),
            "full" | "room" => disk.files.set_full(word == "full"),
            "wipe" => disk.files = SimulatedDisk::new(rand::random()),
            _ => return None,
        }
        Some(())
    }

    fn rename(&mut self, from: Inode, to: Inode) -> Result<(), Errno> {
        let Inode::File(_, new) = to else { return Err(Errno::EPERM) };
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
        match state.child(parent, name).and_then(|inode| state.attributes(inode)) {
            Ok(attributes) => reply.entry(&Duration::ZERO, &attributes, Generation(0)),
            Err(errno) => reply.error(errno),
        }
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let mut state = self.state();
        match state.inode(number).and_then(|inode| state.attributes(inode)) {
            Ok(attributes) => reply.attr(&Duration::ZERO, &attributes),
            Err(errno) => reply.error(errno),
        }
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: u32,
        _: u32,
        _: i32,
        _: bool,
        _: Owner,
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
        let inode = state.child(parent, name);
        state.inodes.retain(|_, known| Some(*known) != inode.ok());
        end(reply, inode.and_then(|inode| state.with_file(inode, SimulatedDisk::remove)));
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
        let (mut state, mut bytes) = (self.state(), vec![0; size as usize]);
        match state.inode(number).and_then(|inode| {
            state.with_file(inode, |files, name| files.read(name, offset, &mut bytes))
        }) {
            Ok(len) => reply.data(&bytes[..len]),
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
        if let Ok(Inode::Directory(node)) = state.inode(number) {
            let files = (1..).zip(state.disk(node).files.list().unwrap_or_default());
            // Add entries until the reply is full.
            let _ = files.filter(|(next, _)| *next > offset).any(|(next, (name, _))| {
                reply.add(INodeNo(u64::MAX), next, FileType::RegularFile, name.to_string())
            });
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let blocks = 1 << 28;
        reply.statfs(blocks, blocks, blocks, 0, 0, 4_096, 255, 4_096);
    }
}
