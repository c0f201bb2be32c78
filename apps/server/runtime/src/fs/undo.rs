//! Records how a step changes the file system, so that the step can be undone (design HC29).
//!
//! Invariants:
//! - N1. After [`FileSystem::roll_back`], the file system is equal however far the step got, even if it never began.
//! - N2. Every change of an inode passes [`FileSystem::touch`] first, and every change of content
//!   [`FileSystem::preserve`].
//! - N3. Writes through a shared mapping are invisible. Small mapped files are therefore preserved whole in each step,
//!   and a large one makes a step final. Shared memory needs neither, because it does not survive the undo.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;
use core::ops::Deref;

use super::content::{self, host_fd};
use super::usage::Usage;
use super::{Body, FileSystem, Inode, InodeId, MISSING, ROOT};
use crate::kernel::Kernel;
use crate::memory::Backing;
use crate::protocol::CHUNK;
use crate::sys::ffi::Argument::{Input, Number};
use crate::sys::ffi::{FileCall, file_call};
use crate::sys::{self, File, must};

/// The most bytes of mapped files that each step copies (N3).
const MAPPED_MAX: u64 = 128 << 10;
/// Old content beyond this many bytes moves from the heap to [`SPILL`], because the heap never shrinks.
const BUFFER_MAX: usize = 512 << 10;
const SPILL: &[u8] = b"undo\0";

/// The names of a directory. It records single changes, because a copy of a large directory would slow each step.
#[derive(Clone, Debug, Default)]
pub(super) struct Names<V> {
    map: BTreeMap<Vec<u8>, V>,
    /// The earlier values, while the current step records.
    log: Option<Vec<(Vec<u8>, Option<V>)>>,
}

impl<V> Deref for Names<V> {
    type Target = BTreeMap<Vec<u8>, V>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl<V: Copy> Names<V> {
    pub(super) fn insert(&mut self, name: Vec<u8>, value: V) -> Option<V> {
        if let Some(log) = &mut self.log {
            log.push((name.clone(), self.map.get(&name).copied()));
        }
        self.map.insert(name, value)
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<V> {
        let (name, old) = self.map.remove_entry(name)?;
        if let Some(log) = &mut self.log {
            log.push((name, Some(old)));
        }
        Some(old)
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(V) -> bool) {
        for (name, old) in self.map.extract_if(.., |_, value| !keeps(*value)) {
            if let Some(log) = &mut self.log {
                log.push((name, Some(old)));
            }
        }
    }

    fn rolled_back(mut self) -> Self {
        for (name, old) in self.log.take().into_iter().flatten().rev() {
            match old {
                Some(old) => self.map.insert(name, old),
                None => self.map.remove(&name),
            };
        }
        self
    }
}

/// How to take back a change of content.
#[derive(Clone, Copy, Debug)]
enum Repair {
    /// Write the next older `len` preserved bytes at this offset.
    Write {
        offset: u64,
        len: usize,
    },
    Truncate {
        size: u64,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Undo {
    is_open: bool,
    /// The fields of the file system at the start of the step.
    created: u64,
    orphans: Vec<InodeId>,
    doomed: usize,
    usage: Usage,
    /// The older inodes that the step has touched, without the names of directories.
    saved: BTreeMap<InodeId, Inode>,
    /// Those of them that no longer exist.
    removed: Vec<(InodeId, Inode)>,
    repairs: Vec<(InodeId, Repair)>,
    /// The preserved bytes follow the first `spilled` ones.
    buffer: Vec<u8>,
    spilled: u64,
    /// The named files that a process can write through a mapping, and whether a mapping of one may have ended.
    mapped: BTreeSet<InodeId>,
    has_unmapped: bool,
}

impl Undo {
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn note_release(&mut self, id: InodeId) {
        self.has_unmapped |= self.mapped.contains(&id);
    }

    fn is_older(&self, id: InodeId) -> bool {
        self.is_open && id < ROOT + self.created
    }

    /// Preserves a range as it is now.
    fn copy(&mut self, id: InodeId, start: u64, end: u64) {
        for offset in (start..end).step_by(CHUNK) {
            if self.buffer.len() >= BUFFER_MAX {
                let file = must("preserve a file", File::create(SPILL));
                sys::write_at(file.0, self.spilled, &self.buffer);
                self.spilled += self.buffer.len() as u64;
                self.buffer.clear();
            }
            let (at, len) = (self.buffer.len(), CHUNK.min((end - offset) as usize));
            self.buffer.resize(at + len, 0);
            content::read(id, offset, &mut self.buffer[at..]);
            self.repairs.push((id, Repair::Write { offset, len }));
        }
    }

    fn repair_content(&mut self) {
        let (mut end, mut bytes) = (self.spilled + self.buffer.len() as u64, Vec::new());
        for &(id, repair) in self.repairs.iter().rev() {
            let (offset, len) = match repair {
                Repair::Write { offset, len } => (offset, len),
                Repair::Truncate { size } => {
                    sys::truncate(host_fd(id), size);
                    continue;
                }
            };
            end -= len as u64;
            let old = if let Some(at) = end.checked_sub(self.spilled) {
                &self.buffer[at as usize..][..len]
            } else {
                bytes.resize(len, 0);
                let read = File::create(SPILL).and_then(|it| sys::read_at(it.0, end, &mut bytes));
                must("restore a file", read);
                &bytes[..]
            };
            sys::write_at(host_fd(id), offset, old);
        }
    }
}

impl FileSystem {
    /// N2.
    pub(super) fn touch(&mut self, id: InodeId) {
        let is_new = self.undo.is_older(id) && !self.undo.saved.contains_key(&id);
        let Some(inode) = self.inodes.get_mut(&id).filter(|_| is_new) else { return };
        let Body::Directory(it) = &mut inode.body else {
            self.undo.saved.insert(id, inode.clone());
            return;
        };
        let mut names =
            (mem::take(&mut it.entries), mem::take(&mut it.covered), mem::take(&mut it.absent));
        (names.0.log, names.1.log) = (Some(Vec::new()), Some(Vec::new()));
        self.undo.saved.insert(id, inode.clone());
        if let Body::Directory(it) = &mut inode.body {
            (it.entries, it.covered, it.absent) = names;
        }
    }

    /// Removes an inode that nothing uses.
    pub(super) fn remove(&mut self, id: InodeId) {
        self.touch(id);
        let Some(inode) = self.inodes.remove(&id) else { return };
        if matches!(inode.body, Body::File { .. }) {
            self.frozen.doomed.push(id);
        }
        if self.undo.is_older(id) {
            self.undo.removed.push((id, inode));
        }
    }

    /// The size that a file had at the start of the step. It is 0 if an undo needs none of its content.
    fn size_to_preserve(&self, id: InodeId) -> u64 {
        match self.undo.saved.get(&id).unwrap_or(&self[id]) {
            &Inode { body: Body::File { .. }, links: 1.., size, .. } if self.undo.is_older(id) => {
                size
            }
            _ => 0,
        }
    }

    /// Call this before a range of a file changes (N2).
    pub(super) fn preserve(&mut self, id: InodeId, start: u64, end: u64) {
        let (is_tail, end) = (end >= self[id].size, end.min(self.size_to_preserve(id)));
        if !is_tail || end.saturating_sub(start) <= MAPPED_MAX {
            return self.undo.copy(id, start, end);
        }
        // SEEK_DATA and SEEK_HOLE skip the holes of a large sparse file. The truncation restores them.
        let seek = |from, whence| {
            file_call(FileCall::Seek, [Number(host_fd(id)), Number(from), Number(whence)])
        };
        let mut next = start;
        while let Ok(data) = seek(next, 3)
            && data < end
        {
            next = must("preserve a file", seek(data, 4));
            self.undo.copy(id, data, next.min(end));
        }
        self.undo.repairs.push((id, Repair::Truncate { size: start }));
    }

    /// Makes the last step final.
    pub(crate) fn commit(&mut self) {
        if !mem::take(&mut self.undo.is_open) {
            return;
        }
        for id in mem::take(&mut self.undo.saved).into_keys() {
            if let Some(Inode { body: Body::Directory(it), .. }) = self.inodes.get_mut(&id) {
                (it.entries.log, it.covered.log) = (None, None);
            }
        }
        if mem::take(&mut self.undo.spilled) > 0 {
            let _ = file_call(FileCall::Unlink, [Input(SPILL)]);
        }
        self.undo.buffer.clear();
        self.undo.repairs.clear();
        self.undo.removed.clear();
        self.frozen.delete_doomed();
    }

    /// Takes back the last step, unless it is final. The server must have ended (N1).
    fn roll_back(&mut self) {
        if self.undo.is_open {
            self.undo.repair_content();
            // Their numbers are used again. Processes may keep their host files open, so those stay.
            let first = ROOT + self.undo.created;
            let created = self.inodes.split_off(&first).into_iter().filter(|it| it.1.is_file());
            let doomed = self.frozen.doomed.drain(self.undo.doomed..).filter(|&id| id >= first);
            created.map(|it| it.0).chain(doomed).for_each(|id| sys::truncate(host_fd(id), 0));
            self.inodes.extend(self.undo.removed.drain(..));
            for (id, old) in mem::take(&mut self.undo.saved) {
                self.restore(id, old);
            }
            (self.created, self.orphans) = (self.undo.created, mem::take(&mut self.undo.orphans));
            self.usage = self.undo.usage;
            self.commit();
        }
        // What this cache lacks decides whether the host is asked.
        for inode in self.inodes.values_mut() {
            if let Body::Directory(directory) = &mut inode.body {
                directory.absent.clear();
            }
        }
        self.needs_collection = true;
    }

    fn restore(&mut self, id: InodeId, mut old: Inode) {
        match (&mut old.body, self.inodes.remove(&id).map(|it| it.body)) {
            (Body::Directory(it), Some(Body::Directory(now))) => {
                (it.entries, it.covered) = (now.entries.rolled_back(), now.covered.rolled_back());
            }
            (Body::File { .. }, _) => sys::truncate(host_fd(id), old.size),
            (Body::HostFile(_), Some(Body::File { .. })) => sys::truncate(host_fd(id), 0),
            _ => {}
        }
        self.inodes.insert(id, old);
    }

    fn names(&self, id: InodeId) -> Option<&Names<InodeId>> {
        if let Body::Directory(it) = &self.inodes.get(&id)?.body { Some(&it.entries) } else { None }
    }
}

impl Kernel {
    /// The directory /dev/shm and its names, unless that is the data directory.
    fn shared_memory_names(&self) -> Option<(InodeId, &Names<InodeId>)> {
        let is_data = self
            .program
            .data
            .split(|&it| it == b'/')
            .filter(|it| !it.is_empty())
            .eq([b"dev", b"shm"]);
        let below = |parent, name: &[u8]| self.fs.names(parent)?.get(name).copied();
        let id = below(below(ROOT, b"dev")?, b"shm").filter(|_| !is_data)?;
        Some((id, self.fs.names(id)?))
    }

    fn is_shared_memory(&self, id: InodeId) -> bool {
        let is_there = |(_, names): (_, &Names<InodeId>)| names.values().any(|&it| it == id);
        self.fs[id].links == 1 && self.shared_memory_names().is_some_and(is_there)
    }

    /// The files that the next step can write unnoticed, and that survive its undo.
    fn mapped_files(&self) -> impl Iterator<Item = InodeId> {
        let is_named = |id: &InodeId| self.fs.inodes.get(id).is_some_and(|it| it.links > 0);
        self.fs
            .undo
            .mapped
            .iter()
            .copied()
            .filter(is_named)
            .filter(|&id| !self.is_shared_memory(id))
    }

    /// N3.
    pub(crate) fn can_undo(&self) -> bool {
        self.mapped_files().map(|id| self.fs[id].size).sum::<u64>() <= MAPPED_MAX
    }

    /// Records the changes from now on, if that is possible. The last step must be final.
    pub(crate) fn record_files(&mut self) {
        if !self.can_undo() {
            return;
        }
        let (mapped, fs) = (Vec::from_iter(self.mapped_files()), &mut self.fs);
        (fs.undo.is_open, fs.undo.created, fs.undo.doomed) =
            (true, fs.created, fs.frozen.doomed.len());
        fs.undo.orphans.clone_from(&fs.orphans);
        fs.undo.usage = fs.usage;
        for id in mapped {
            fs.touch(id);
            fs.preserve(id, 0, u64::MAX);
        }
    }

    /// Call this before the server can write through a mapping (N3).
    pub(crate) fn note_writable(&mut self, backing: Backing) {
        let Backing::Shared { inode, .. } = backing else { return };
        self.fs.undo.mapped.insert(inode);
        // A touched file may have come to /dev/shm in this step.
        let is_lost = !self.fs.undo.saved.contains_key(&inode) && self.is_shared_memory(inode);
        match self.fs.size_to_preserve(inode) {
            _ if is_lost => {}
            0..=MAPPED_MAX => {
                self.fs.touch(inode);
                self.fs.preserve(inode, 0, u64::MAX);
            }
            _ => self.end_step(),
        }
    }

    /// Forgets the files that no process maps any longer.
    pub(super) fn forget_unmapped(&mut self) {
        let may_differ = mem::take(&mut self.fs.undo.has_unmapped) || self.fs.needs_collection;
        if may_differ && !self.fs.undo.mapped.is_empty() {
            let regions = self.processes.iter().flat_map(|(_, it)| it.memory.regions.values());
            let shared = regions
                .filter(|it| it.was_writable && matches!(it.backing, Backing::Shared { .. }));
            self.fs.undo.mapped = shared.filter_map(|it| it.backing.inode()).collect();
        }
    }

    /// Takes back the last step unless it is final, and removes the shared memory. The server must have ended.
    pub(crate) fn restore_files(&mut self) {
        self.fs.roll_back();
        let Some((directory, names)) = self.shared_memory_names() else { return };
        let is_lost =
            |id: InodeId| id != MISSING && self.fs[id].is_file() && self.fs[id].links == 1;
        let lost = Vec::from_iter(names.iter().filter(|it| is_lost(*it.1)).map(|it| it.0.clone()));
        for name in lost {
            let _ = self.fs.set_entry(directory, &name, MISSING);
        }
    }
}
