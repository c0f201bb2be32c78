//! The content of regular files, and its preservation for open checkpoints.
//!
//! Before a chunk of a file first changes, it is copied to `checkpoint-{id}/{inode}`. Then its byte in `{inode}.marks`
//! is set. The node removes the directory when it has read the checkpoint.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};

use super::{Body, FileSystem, InodeId};
use crate::abi::{EFBIG, Result, ensure};
use crate::protocol::{self as p, CHUNK, is_zero, put};
use crate::sys::ffi::Argument::{Input, Number};
use crate::sys::ffi::{FileCall, file_call};
use crate::sys::{self, File, must};

/// The largest file. Every common file system allows it.
const SIZE_MAX: u64 = 1 << 40;
const CHUNK_SIZE: u64 = CHUNK as u64;

/// The host files that this process has open, each as its inode and its descriptor in the low 16 bits.
static OPEN: [AtomicU64; 251] = [const { AtomicU64::new(0) }; 251];

pub(super) fn host_path(inode: InodeId) -> Vec<u8> {
    format!("files/{inode}\0").into_bytes()
}

/// The host's descriptor of a file, which it creates if necessary. It is valid until the next call.
pub(crate) fn host_fd(inode: InodeId) -> u64 {
    let slot = &OPEN[inode as usize % OPEN.len()];
    let cached = slot.load(Ordering::Relaxed);
    if cached >> 16 == inode {
        return cached & 0xffff;
    } else if cached != 0 {
        sys::close(cached & 0xffff);
    }
    let file = core::mem::ManuallyDrop::new(must("open a file", File::create(host_path(inode))));
    slot.store(inode << 16 | file.0, Ordering::Relaxed);
    file.0
}

/// Bytes after the end of the file read as zeros.
pub(crate) fn read(inode: InodeId, offset: u64, bytes: &mut [u8]) {
    let len = must("read a file", sys::read_at(host_fd(inode), offset, bytes));
    bytes[len as usize..].fill(0);
}

#[derive(Debug)]
struct Checkpoint {
    id: u64,
    /// The size of each file at the checkpoint, and the chunks that are preserved.
    files: BTreeMap<InodeId, (u64, BTreeSet<u64>)>,
}

impl Checkpoint {
    /// Fails only if the node has removed the checkpoint.
    fn preserve(&mut self, inode: InodeId, start: u64, end: u64) -> Option<()> {
        let Some((size, preserved)) = self.files.get_mut(&inode) else { return Some(()) };
        let (is_whole, chunks) =
            (start == 0 && end >= *size, start / CHUNK_SIZE..end.min(*size).div_ceil(CHUNK_SIZE));
        if chunks.clone().all(|chunk| preserved.contains(&chunk)) {
            return Some(());
        }
        let create = |suffix| match File::create(format!("checkpoint-{}/{inode}{suffix}", self.id))
        {
            Err(2) => None,
            result => Some(must("preserve a file for a checkpoint", result)),
        };
        let (copy, marks, mut bytes) = (create("")?, create(".marks")?, alloc::vec![0; CHUNK]);
        let mut next = chunks.start;
        // SEEK_DATA skips the holes of large sparse files.
        while let Ok(data) = file_call(
            FileCall::Seek,
            [Number(host_fd(inode)), Number(next * CHUNK_SIZE), Number(3)],
        ) && data / CHUNK_SIZE < chunks.end
        {
            let chunk = data / CHUNK_SIZE;
            if !preserved.contains(&chunk) {
                read(inode, chunk * CHUNK_SIZE, &mut bytes);
                (!is_zero(&bytes)).then(|| sys::write_at(copy.0, chunk * CHUNK_SIZE, &bytes));
            }
            next = chunk + 1;
        }
        sys::write_at(marks.0, chunks.start, &alloc::vec![1; (chunks.end - chunks.start) as usize]);
        if is_whole {
            *size = 0;
        } else {
            preserved.extend(chunks);
        }
        Some(())
    }
}

/// The checkpoints that the node may still be reading. They differ between nodes.
#[derive(Debug, Default)]
pub(crate) struct Frozen {
    checkpoints: Vec<Checkpoint>,
    /// The files that the server no longer has.
    pub(super) doomed: Vec<InodeId>,
}

impl Frozen {
    fn forget_released(&mut self) {
        self.checkpoints
            .retain(|it| sys::status(format!("checkpoint-{}", it.id).as_bytes()).is_some());
    }

    pub(super) fn delete_doomed(&mut self) {
        if self.doomed.is_empty() {
            return;
        }
        self.forget_released();
        let is_free =
            |inode: &mut InodeId| self.checkpoints.iter().all(|it| !it.files.contains_key(inode));
        for inode in self.doomed.extract_if(.., is_free) {
            // Other processes may keep it open, so its space is freed first.
            sys::truncate(host_fd(inode), 0);
            let _ = file_call(FileCall::Unlink, [Input(&host_path(inode))]);
        }
    }
}

impl FileSystem {
    /// Lists the files for a checkpoint, and preserves their content from now on.
    pub(crate) fn freeze(&mut self, id: u64, out: &mut Vec<u8>) {
        let mut files = BTreeMap::new();
        for (&number, inode) in &self.inodes {
            if let Body::File { hash } = inode.body {
                put(out, p::FILE, number, inode.size, &hash.to_le_bytes());
                files.insert(number, (inode.size, BTreeSet::new()));
            }
        }
        self.frozen.forget_released();
        self.frozen.checkpoints.push(Checkpoint { id, files });
    }

    /// Call this before a range of a file changes.
    pub(crate) fn prepare_write(&mut self, inode: InodeId, start: u64, end: u64) {
        // The whole range stands for a mapping, which has its own rules.
        if end != u64::MAX {
            self.preserve(inode, start, end);
        }
        (self[inode].body, self[inode].is_changed) = (Body::File { hash: 0 }, true);
        self.frozen
            .checkpoints
            .retain_mut(|checkpoint| checkpoint.preserve(inode, start, end).is_some());
    }

    pub(crate) fn write(
        &mut self,
        inode: InodeId,
        offset: u64,
        bytes: &[u8],
        now: u64,
    ) -> Result<()> {
        let end = offset.saturating_add(bytes.len() as u64);
        ensure(end <= SIZE_MAX, EFBIG)?;
        self.prepare_write(inode, offset, end);
        sys::write_at(host_fd(inode), offset, bytes);
        self.set_size(inode, self[inode].size.max(end), now);
        Ok(())
    }

    fn set_size(&mut self, inode: InodeId, size: u64, now: u64) {
        self[inode].size = size;
        self[inode].touch(now);
        self.account(inode);
    }

    pub(super) fn resize(&mut self, inode: InodeId, size: u64, now: u64) -> Result<()> {
        ensure(size <= SIZE_MAX, EFBIG)?;
        let old = self[inode].size;
        self.prepare_write(inode, size.min(old), old);
        sys::truncate(host_fd(inode), size);
        self.set_size(inode, size, now);
        Ok(())
    }
}
