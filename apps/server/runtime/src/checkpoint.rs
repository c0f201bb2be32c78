//! Saves and restores the server between two steps.
//!
//! Each process forks a frozen copy, which writes its private pages while the server runs on. The heap and the writable
//! shared mappings are copied in the pause, because a fork does not freeze them.

use alloc::format;
use alloc::vec::Vec;

use crate::abi::{O_RDONLY, O_WRONLY, PAGE, PROT_READ, PROT_WRITE};
use crate::entry;
use crate::kernel::{Kernel, Phase};
use crate::memory::{Backing, Memory, map_region, protect_region};
use crate::process::ProcessId;
use crate::protocol::{self as p, is_zero, put, word};
use crate::scheduler::Next;
use crate::sys::ffi::Argument::{Input, Number, Output};
use crate::sys::ffi::{FileCall, file_call, with_private_words};
use crate::sys::{self, File, fatal, must, read_user, write_user};

/// The most pages in a run.
const RUN_PAGES: usize = 16;
const RUN_BYTES: usize = RUN_PAGES * PAGE as usize;

/// A job that each real process must do for itself.
#[derive(Debug)]
pub(crate) struct Visit {
    /// The checkpoint to save, or `None` to restore.
    checkpoint: Option<u64>,
    remaining: Vec<ProcessId>,
}

/// A region whose pages may differ from its backing: start, end, protection, and whether it is anonymous.
fn changed_regions(memory: &Memory) -> Vec<[u64; 4]> {
    let changed = memory
        .regions
        .iter()
        .filter(|(_, it)| it.was_writable && !matches!(it.backing, Backing::Shared { .. }));
    changed
        .map(|(&start, it)| {
            [start, it.end, it.protection, u64::from(it.backing == Backing::Anonymous)]
        })
        .collect()
}

/// Collects adjacent pages, and writes each run after its address and length.
struct Runs<'a> {
    pipe: &'a File,
    start: u64,
    len: usize,
    buffer: [u8; 16 + RUN_BYTES],
}

impl Runs<'_> {
    fn flush(&mut self) -> Option<()> {
        self.buffer[..16]
            .copy_from_slice([self.start, self.len as u64].map(u64::to_le_bytes).as_flattened());
        sys::write_all(self.pipe.0, &self.buffer[..16 + core::mem::take(&mut self.len)])
            .ok()
            .map(drop)
    }

    fn add(&mut self, address: u64, skips_zeros: bool) -> Option<()> {
        // The runs must not depend on which zero pages the host has mapped.
        if self.len > 0 && (self.len == RUN_BYTES || address != self.start + self.len as u64) {
            self.flush()?;
        }
        let page = &mut self.buffer[16 + self.len..][..PAGE as usize];
        read_user(address, page).ok()?;
        if !skips_zeros || !is_zero(page) {
            (self.start, self.len) = (address - self.len as u64, self.len + PAGE as usize);
        }
        Some(())
    }
}

/// Runs in the frozen copy, which has no heap. It ends early if the node closes the pipe.
fn write_memory(pipe: &File, id: u64, regions: &[[u64; 4]]) -> Option<()> {
    let pagemap =
        File(file_call(FileCall::Open, [Input(b"/proc/self/pagemap\0"), Number(O_RDONLY)]).ok()?);
    file_call(FileCall::Lock, [Number(pipe.0), Number(2)]).ok()?;
    sys::write_all(pipe.0, &id.to_le_bytes()).ok()?;
    let (mut runs, mut entries) =
        (Runs { pipe, start: 0, len: 0, buffer: [0; 16 + RUN_BYTES] }, [[0; 8]; 4_096]);
    for &[start, end, protection, is_anonymous] in regions {
        if protection & PROT_READ == 0 {
            protect_region(start, end - start, PROT_READ);
        }
        for first in (start..end).step_by(entries.len() * PAGE as usize) {
            let entries = &mut entries[..((end - first) / PAGE).min(4_096) as usize];
            file_call(
                FileCall::ReadAt,
                [Number(pagemap.0), Output(entries.as_flattened_mut()), Number(first / PAGE * 8)],
            )
            .ok()?;
            for (entry, address) in entries.iter().zip((first..).step_by(PAGE as usize)) {
                // The page is present or swapped, and is not the file's own.
                if entry[7] & 0xc0 != 0 && entry[7] & 0x20 == 0 {
                    runs.add(address, is_anonymous != 0)?;
                }
            }
        }
    }
    if runs.len > 0 {
        runs.flush()?;
    }
    runs.start = 0;
    runs.flush()
}

impl Kernel {
    fn living(&self) -> Vec<ProcessId> {
        self.processes.select(|process| process.status.is_none())
    }

    pub(crate) fn begin_checkpoint(&mut self, id: u64) {
        self.fs.freeze(id, &mut self.reply.others);
        for (_, process) in self.processes.iter() {
            for region in process.memory.regions.values() {
                if let Backing::Shared { inode, is_writable: true, .. } = region.backing {
                    self.fs.prepare_write(inode, 0, u64::MAX);
                }
            }
        }
        self.phase = Phase::Visiting(Visit { checkpoint: Some(id), remaining: self.living() });
    }

    /// Runs in the first process, which has no memory of the server yet.
    pub(crate) fn begin_restore(&mut self) {
        self.claim_host();
        (self.fs.frozen, self.have_listeners_changed) = (Default::default(), true);
        self.reply.others.clear();
        self.reply.forget_notices();
        let remaining = self.living();
        remaining
            .iter()
            .map(|&it| self.processes[it].turn)
            .filter(|&turn| turn != 0)
            .for_each(entry::fork_process);
        self.phase = Phase::Visiting(Visit { checkpoint: None, remaining });
    }

    pub(crate) fn visit(&mut self, own: usize) -> Next {
        let Phase::Visiting(Visit { checkpoint, remaining }) = &mut self.phase else {
            return Next::Again;
        };
        let checkpoint = *checkpoint;
        let Some(&process) = remaining.last() else {
            if let Some(id) = checkpoint {
                self.phase = Phase::Idle;
                entry::save_heap(
                    self,
                    &must("save the heap", File::create(format!("checkpoint-{id}/heap"))),
                );
            }
            self.finish();
            return Next::Again;
        };
        if self.processes[process].turn != own {
            return Next::HandOver(self.processes[process].turn);
        }
        remaining.pop();
        match checkpoint {
            Some(id) => self.freeze_process(process, id),
            None => self.rebuild_process(process),
        }
        Next::Again
    }

    fn freeze_process(&mut self, process: ProcessId, checkpoint: u64) {
        self.unload_registers(process);
        let (id, regions) =
            (self.processes[process].id.into(), changed_regions(&self.processes[process].memory));
        put(&mut self.reply.others, p::PROCESS, id, 0, &[]);
        let pipe = must(
            "write a checkpoint",
            File::open(format!("checkpoint-{checkpoint}/memory"), O_WRONLY),
        );
        let forked = with_private_words(4 * regions.len(), |words| {
            words.copy_from_slice(regions.as_flattened());
            entry::fork_frozen(|| _ = write_memory(&pipe, id, words.as_chunks().0));
        });
        must("write a checkpoint", forked.ok_or(12));
    }

    fn rebuild_process(&mut self, process: ProcessId) {
        let process = &self.processes[process];
        for (&start, region) in &process.memory.regions {
            map_region(start, region.end - start, region.protection, region.backing);
        }
        let mut protected = changed_regions(&process.memory);
        protected.retain(|region| region[2] & PROT_WRITE == 0);
        protected.iter().for_each(|&[start, end, ..]| {
            protect_region(start, end - start, PROT_READ | PROT_WRITE)
        });
        let path = format!("memory-{}\0", process.id);
        let (file, mut offset) = (must("restore memory", File::open(&path, O_RDONLY)), 0);
        let mut run = alloc::vec![0; 16 + RUN_BYTES];
        loop {
            must("restore memory", sys::read_at(file.0, offset, &mut run[..16]));
            let (address, len) = (word(&run), word(&run[8..]));
            let Some(pages) = run.get_mut(16..16 + len as usize).filter(|_| len > 0) else { break };
            if sys::read_at(file.0, offset + 16, pages) != Ok(len)
                || write_user(address, pages).is_err()
            {
                fatal(format_args!("cannot restore the memory at {address:#x}"));
            }
            offset += 16 + len;
        }
        protected.iter().for_each(|&[start, end, protection, _]| {
            protect_region(start, end - start, protection)
        });
        let _ = file_call(FileCall::Unlink, [Input(path.as_bytes())]);
    }
}
