//! The directory /proc/self/fd, to which /dev/fd leads.
//!
//! All processes share its entries, and each sees only those of the descriptors that it has open.

use alloc::format;
use alloc::vec::Vec;

use super::{Body, InodeId};
use crate::abi::{ENXIO, O_ACCMODE, Result, S_IFLNK, ensure};
use crate::descriptors::{DescriptionId, Device, Kind};
use crate::kernel::Kernel;
use crate::process::Process;

fn description(process: Option<&Process>, fd: u32) -> Option<DescriptionId> {
    Some(process?.descriptors.get(fd as usize)?.as_ref()?.id)
}

impl Body {
    /// Only the link of a descriptor can be absent for one process.
    pub(super) fn exists_for(&self, process: Option<&Process>) -> bool {
        !matches!(*self, Self::Descriptor(fd) if description(process, fd).is_none())
    }
}

impl Kernel {
    /// The description behind an inode, if that is a descriptor's link.
    pub(super) fn linked_description(&self, id: InodeId) -> Option<DescriptionId> {
        let Body::Descriptor(fd) = self.fs[id].body else { return None };
        description(self.processes.get(self.process), fd)
    }

    pub(super) fn look_up_descriptor(&mut self, name: &[u8]) -> Option<InodeId> {
        let fd: u32 = str::from_utf8(name).ok()?.parse().ok()?;
        description(self.processes.get(self.process), fd).filter(|_| !self.fs.is_host_hidden)?;
        let (parent, name) = (self.fs.descriptor_links, format!("{fd}").into_bytes());
        if let Some(&id) = self.fs.directory(parent).ok()?.entries.get(&name) {
            return Some(id);
        }
        let id = self.fs.create(S_IFLNK | 0o700, Body::Descriptor(fd), self.fs.started);
        self.fs.set_entry(parent, &name, id).ok().map(|()| id)
    }

    /// Creates the entries that a listing needs.
    pub(super) fn look_up_all_descriptors(&mut self) {
        for fd in 0..self.processes[self.process].descriptors.len() {
            self.look_up_descriptor(format!("{fd}").as_bytes());
        }
    }

    /// One of the names of an inode. It searches all directories.
    fn path_of(&mut self, id: InodeId) -> Option<Vec<u8>> {
        let (parent, name) = self.fs.inodes.iter().find_map(|(&parent, inode)| {
            let Body::Directory(directory) = &inode.body else { return None };
            directory.entries.iter().find(|it| *it.1 == id).map(|it| (parent, it.0.clone()))
        })?;
        Some([&self.directory_path(parent).ok()?, &b"/"[..], &name].concat())
    }

    /// What `readlink` returns for a description.
    pub(super) fn describe_link(&mut self, id: DescriptionId) -> Vec<u8> {
        let text = match &self.descriptions[id].kind {
            kind if kind.inode() == Some(super::ROOT) => "/",
            kind if kind.inode().is_some() => {
                let path = kind.inode().and_then(|inode| self.path_of(inode));
                return path.unwrap_or_else(|| b"/ (deleted)".to_vec());
            }
            Kind::Socket(socket) => {
                let kind = if socket.is_pipe() { "pipe" } else { "socket" };
                return format!("{kind}:[{}]", id + 1).into_bytes();
            }
            Kind::Device(Device::Null) => "/dev/null",
            Kind::Device(Device::Zero) => "/dev/zero",
            Kind::Device(Device::Random) => "/dev/urandom",
            Kind::Device(Device::Log) => "/dev/stderr",
            Kind::Event { .. } => "anon_inode:[eventfd]",
            Kind::Timer { .. } => "anon_inode:[timerfd]",
            Kind::Signals { .. } => "anon_inode:[signalfd]",
            _ => "anon_inode:[eventpoll]",
        };
        text.into()
    }

    /// Opens the link of a description without an inode. A pipe's end is duplicated, so it must have the same mode.
    pub(super) fn reopen(&mut self, id: DescriptionId, flags: u64) -> Result {
        let description = &mut self.descriptions[id];
        if let Kind::Device(device) = description.kind {
            return self.open_description(Kind::Device(device), flags);
        }
        ensure(description.kind.is_pipe() && (description.flags ^ flags) & O_ACCMODE == 0, ENXIO)?;
        description.references += 1;
        self.install(id, flags, 0)
    }
}
