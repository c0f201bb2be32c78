//! The address space of a process. The runtime chooses every address, because the host's choice differs between nodes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::abi::{
    EACCES, EEXIST, EFAULT, EINVAL, ENODEV, ENOMEM, MAP_ANONYMOUS, MAP_FIXED, MAP_NORESERVE,
    MAP_PRIVATE, MAP_SHARED, O_ACCMODE, O_RDWR, PAGE, PROT_EXEC, PROT_READ, PROT_WRITE, Result,
    ensure, page_up,
};
use crate::descriptors::{Device, Kind};
use crate::entry;
use crate::fs::{InodeId, content};
use crate::kernel::Kernel;
use crate::patch::Stubs;
use crate::sys::ffi::{MemoryCall, RUNTIME_END, USER_END, is_user, memory_call, move_mapping};
use crate::sys::{fatal, must, write_user};

/// Linux maps nothing below this address.
const LOWEST: u64 = 0x1_0000;
/// The most regions of a process. It is below the default of `vm.max_map_count`.
const REGIONS_MAX: usize = 60_000;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Backing {
    Anonymous,
    Private {
        inode: InodeId,
        offset: u64,
    },
    /// All shared memory is a file, so that a checkpoint can restore the sharing.
    Shared {
        inode: InodeId,
        offset: u64,
        is_writable: bool,
    },
}

impl Backing {
    fn advanced(mut self, distance: u64) -> Self {
        if let Self::Private { offset, .. } | Self::Shared { offset, .. } = &mut self {
            *offset += distance;
        }
        self
    }

    pub(crate) fn inode(self) -> Option<InodeId> {
        let (Self::Private { inode, .. } | Self::Shared { inode, .. }) = self else { return None };
        Some(inode)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Region {
    pub(crate) end: u64,
    pub(crate) protection: u64,
    pub(crate) backing: Backing,
    /// A checkpoint skips the regions that were never writable, which can span terabytes.
    pub(crate) was_writable: bool,
}

impl Region {
    /// Whether it counts as the process's own memory. Code does not, although the runtime patches some of its pages.
    fn is_charged(&self) -> bool {
        match self.backing {
            Backing::Anonymous => self.was_writable,
            Backing::Private { .. } => {
                self.was_writable && self.protection != PROT_READ | PROT_EXEC
            }
            Backing::Shared { .. } => false,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Memory {
    pub(crate) regions: BTreeMap<u64, Region>,
    /// Mappings without an address are placed below this one.
    pub(crate) top: u64,
    /// The start and the end of the `brk` area.
    pub(crate) heap: (u64, u64),
    pub(crate) stubs: Stubs,
    /// The bytes of the regions that count as its own memory.
    pub(crate) charged: u64,
}

impl Memory {
    pub(crate) fn region_at(&self, address: u64) -> Option<(u64, Region)> {
        let (&start, &region) = self.regions.range(..=address).next_back()?;
        (address < region.end).then_some((start, region))
    }

    pub(crate) fn mark_written(&mut self, start: u64) {
        self.regions.entry(start).and_modify(|region| region.was_writable = true);
    }

    fn is_free(&self, start: u64, len: u64) -> bool {
        start >= LOWEST
            && is_user(start, len)
            && self
                .regions
                .range(..start + len)
                .next_back()
                .is_none_or(|(_, region)| region.end <= start)
    }

    fn is_mapped(&self, mut start: u64, end: u64) -> bool {
        while start < end
            && let Some((_, region)) = self.region_at(start)
        {
            start = region.end;
        }
        start >= end
    }

    /// The highest free range between two addresses.
    pub(crate) fn find_gap(&self, len: u64, low: u64, mut high: u64) -> Option<u64> {
        for (&start, region) in self.regions.range(..high).rev() {
            if high.saturating_sub(region.end) >= len {
                break;
            }
            high = start;
        }
        high.checked_sub(len).filter(|&start| start >= low.max(LOWEST) && is_user(start, len))
    }

    pub(crate) fn place(&self, len: u64) -> Result {
        ensure(self.regions.len() < REGIONS_MAX, ENOMEM)?;
        self.find_gap(len, RUNTIME_END, self.top).ok_or(ENOMEM)
    }

    fn split(&mut self, at: u64) {
        if let Some((start, region)) = self.region_at(at).filter(|&(start, _)| start != at) {
            self.regions.insert(start, Region { end: at, ..region });
            self.regions
                .insert(at, Region { backing: region.backing.advanced(at - start), ..region });
        }
    }

    /// Joins the regions on both sides of an address, if they are alike.
    fn join(&mut self, at: u64) {
        if let (Some((start, low)), Some(&high)) =
            (self.region_at(at.wrapping_sub(1)), self.regions.get(&at))
            && high == (Region { end: high.end, backing: low.backing.advanced(at - start), ..low })
        {
            self.regions.remove(&at);
            self.regions.insert(start, Region { end: high.end, ..low });
        }
    }

    /// Removes the regions in a range, and returns them.
    fn take(&mut self, start: u64, end: u64) -> Vec<(u64, Region)> {
        self.split(start);
        self.split(end);
        self.charged -= self.bytes_within(start, end, Region::is_charged);
        self.regions.extract_if(start..end, |_, _| true).collect()
    }

    /// The bytes of a range that are in the selected regions.
    fn bytes_within(&self, start: u64, end: u64, is_selected: impl Fn(&Region) -> bool) -> u64 {
        let touched = self.regions.range(..end).rev().take_while(|(_, it)| it.end > start);
        touched
            .filter(|(_, it)| is_selected(it))
            .map(|(&at, it)| it.end.min(end) - at.max(start))
            .sum()
    }

    fn insert(&mut self, start: u64, region: Region) {
        self.charged += if region.is_charged() { region.end - start } else { 0 };
        self.regions.insert(start, region);
        self.join(region.end);
        self.join(start);
    }
}

/// Creates the real mapping of a region.
pub(crate) fn map_region(start: u64, len: u64, protection: u64, backing: Backing) {
    let (flags, fd, offset) = match backing {
        Backing::Anonymous => (MAP_PRIVATE | MAP_ANONYMOUS, u64::MAX, 0),
        Backing::Private { inode, offset } => (MAP_PRIVATE, content::host_fd(inode), offset),
        Backing::Shared { inode, offset, .. } => (MAP_SHARED, content::host_fd(inode), offset),
    };
    let arguments = [protection, flags | MAP_FIXED | MAP_NORESERVE, fd, offset];
    must("map memory", memory_call(MemoryCall::Map, start, len, arguments));
}

pub(crate) fn protect_region(start: u64, len: u64, protection: u64) {
    must("protect memory", memory_call(MemoryCall::Protect, start, len, [protection, 0, 0, 0]));
}

/// Moves and extends a part of a region. The host may hold it as several mappings, and moves only one at a time.
fn move_region(from: u64, len: u64, to: u64, new_len: u64) {
    match move_mapping(from, len, to, new_len) {
        Err(14) if len > PAGE => {
            let half = page_up(len / 2);
            move_region(from, half, to, half);
            move_region(from + half, len - half, to + half, new_len - half);
        }
        result => _ = must("move memory", result),
    }
}

fn checked_range(start: u64, len: u64) -> Result<(u64, u64)> {
    ensure(start.is_multiple_of(PAGE), EINVAL)?;
    ensure(is_user(start, page_up(len)), ENOMEM).map(|()| (start, start + page_up(len)))
}

impl Kernel {
    pub(crate) fn memory(&mut self) -> &mut Memory {
        &mut self.processes[self.process].memory
    }

    /// Ends the runtime unless the address is beyond the end of a mapped file. Only that `SIGBUS` is on all nodes (D4).
    pub(crate) fn check_bus_error(&self, address: u64) {
        let region = self.processes[self.process].memory.region_at(address);
        match region.map(|(start, it)| it.backing.advanced(address - start)) {
            Some(Backing::Private { inode, offset } | Backing::Shared { inode, offset, .. })
                if offset >= page_up(self.fs[inode].size) => {}
            _ => {
                fatal(format_args!("a mapped file cannot be read or written. The disk may be full"))
            }
        }
    }

    /// Checks the copies since the last call. It must run before the server continues, and before its regions vanish.
    pub(crate) fn check_copies(&self) {
        entry::take_bus_error().inspect(|&address| self.check_bus_error(address));
    }

    fn forget(&mut self, start: u64, end: u64) {
        self.memory().stubs.forget(start, end);
        for inode in self
            .memory()
            .take(start, end)
            .into_iter()
            .filter_map(|(_, region)| region.backing.inode())
        {
            self.fs.release(inode);
        }
    }

    /// Replaces a range of whole pages.
    pub(crate) fn map(&mut self, start: u64, len: u64, protection: u64, backing: Backing) {
        if protection & PROT_WRITE != 0 {
            self.note_writable(backing);
        }
        if let Backing::Shared { inode, is_writable: true, .. } = backing {
            self.fs.prepare_write(inode, 0, u64::MAX);
        }
        self.forget(start, start + len);
        map_region(start, len, protection, backing);
        let was_writable = protection & PROT_WRITE != 0;
        self.memory().insert(start, Region { end: start + len, protection, backing, was_writable });
    }

    pub(crate) fn munmap(&mut self, start: u64, len: u64) -> Result {
        let (start, end) = checked_range(start, len).ok().filter(|_| len > 0).ok_or(EINVAL)?;
        let memory = self.memory();
        let is_hole = |(first, region): (u64, Region)| first < start && end < region.end;
        ensure(
            memory.regions.len() < REGIONS_MAX || !memory.region_at(start).is_some_and(is_hole),
            ENOMEM,
        )?;
        self.forget(start, end);
        Ok(must("unmap memory", memory_call(MemoryCall::Unmap, start, end - start, [0; 4])))
    }

    /// Unmaps everything but the runtime from this process.
    pub(crate) fn unmap_all(&mut self) {
        self.check_copies();
        for (start, region) in core::mem::take(self.memory()).regions {
            must("unmap memory", memory_call(MemoryCall::Unmap, start, region.end - start, [0; 4]));
        }
        self.fs.needs_collection = true;
    }

    pub(crate) fn mmap(&mut self, [hint, len, protection, flags, fd, offset]: [u64; 6]) -> Result {
        const HUGETLB: u64 = 0x4_0000;
        const FIXED_NOREPLACE: u64 = 0x10_0000;
        const LOW_32_BITS: u64 = 0x40;
        let (len, is_shared, protection) = (page_up(len), flags & MAP_SHARED != 0, protection & 7);
        ensure(len > 0 && flags & 3 != 0 && offset % PAGE == 0 && offset < 1 << 62, EINVAL)?;
        let memory = self.memory();
        ensure(
            len < USER_END / 4 && flags & HUGETLB == 0 && memory.regions.len() < REGIONS_MAX,
            ENOMEM,
        )?;
        let start = if flags & (MAP_FIXED | FIXED_NOREPLACE) != 0 {
            ensure(hint >= LOWEST, ENOMEM).and(checked_range(hint, len))?;
            ensure(flags & FIXED_NOREPLACE == 0 || memory.is_free(hint, len), EEXIST)
                .map(|()| hint)?
        } else if memory.is_free(page_up(hint), len) {
            page_up(hint)
        } else if flags & LOW_32_BITS != 0 {
            memory.find_gap(len, 1 << 30, 1 << 31).ok_or(ENOMEM)?
        } else {
            memory.place(len)?
        };
        if !is_shared && protection & PROT_WRITE != 0 {
            let replaced = memory.bytes_within(start, start + len, Region::is_charged);
            self.reserve_memory(len - replaced)?;
        }
        let file = (flags & MAP_ANONYMOUS == 0).then(|| self.description(fd)).transpose()?;
        let backing = match file
            .map(|id| (&self.descriptions[id].kind, self.descriptions[id].flags))
        {
            None | Some((Kind::Device(Device::Zero), _)) if is_shared => {
                Backing::Shared { inode: self.create_unnamed(len)?, offset: 0, is_writable: true }
            }
            None | Some((Kind::Device(Device::Zero), _)) => Backing::Anonymous,
            Some((&Kind::File { inode, .. }, open_flags)) if is_shared => {
                let is_writable = open_flags & O_ACCMODE == O_RDWR;
                ensure(is_writable || protection & PROT_WRITE == 0, EACCES)?;
                Backing::Shared { inode, offset, is_writable }
            }
            Some((&Kind::File { inode, .. }, _)) => Backing::Private { inode, offset },
            Some(_) => return Err(ENODEV),
        };
        self.map(start, len, protection, backing);
        Ok(start)
    }

    pub(crate) fn mprotect(&mut self, start: u64, len: u64, protection: u64) -> Result {
        let ((start, end), protection, memory) =
            (checked_range(start, len)?, protection & 7, self.memory());
        ensure(memory.is_mapped(start, end) && memory.regions.len() < REGIONS_MAX, ENOMEM)?;
        let writes = protection & PROT_WRITE != 0;
        let mut touched =
            memory.regions.range(..end).rev().take_while(|(_, region)| region.end > start);
        let is_read_only =
            |region: &Region| matches!(region.backing, Backing::Shared { is_writable: false, .. });
        ensure(!writes || !touched.any(|(_, region)| is_read_only(region)), EACCES)?;
        let is_new = |it: &Region| {
            !it.is_charged()
                && Region { protection, was_writable: it.was_writable || writes, ..*it }
                    .is_charged()
        };
        let growth = memory.bytes_within(start, end, is_new);
        self.reserve_memory(growth)?;
        let memory = self.memory();
        for (at, region) in memory.take(start, end) {
            if writes && !region.was_writable {
                self.note_writable(region.backing);
            }
            self.memory().insert(
                at,
                Region { protection, was_writable: region.was_writable || writes, ..region },
            );
        }
        protect_region(start, end - start, protection);
        Ok(0)
    }

    /// A region that grows always moves.
    pub(crate) fn mremap(&mut self, [start, len, new_len, flags, target, _]: [u64; 6]) -> Result {
        let ((start, end), new_len) = (checked_range(start, len)?, page_up(new_len));
        ensure(end > start && new_len > 0 && flags & !3 == 0, EINVAL)?;
        let (first, region) =
            self.memory().region_at(start).filter(|it| end <= it.1.end).ok_or(EFAULT)?;
        if new_len <= end - start && flags & 2 == 0 {
            if start + new_len < end {
                self.munmap(start + new_len, end - start - new_len)?;
            }
            return Ok(start);
        }
        ensure(flags & 1 != 0 && self.memory().regions.len() < REGIONS_MAX, ENOMEM)?;
        let target = if flags & 2 == 0 {
            self.memory().place(new_len)?
        } else {
            checked_range(target, new_len)?.0
        };
        ensure(target >= LOWEST && (target >= end || target + new_len <= start), EINVAL)?;
        self.reserve_memory(if region.is_charged() {
            new_len.saturating_sub(end - start)
        } else {
            0
        })?;
        move_region(start, new_len.min(end - start), target, new_len);
        must("unmap memory", memory_call(MemoryCall::Unmap, start, end - start, [0; 4]));
        self.forget(target, target + new_len);
        self.forget(start, end);
        let backing = region.backing.advanced(start - first);
        self.memory().insert(target, Region { end: target + new_len, backing, ..region });
        Ok(target)
    }

    pub(crate) fn brk(&mut self, wanted: u64) -> u64 {
        let (start, end) = self.memory().heap;
        let (old, new) = (page_up(end), page_up(wanted));
        let is_refused = new > old
            && (!self.memory().is_free(old, new - old) || self.reserve_memory(new - old).is_err());
        if wanted < start || is_refused {
            return end;
        } else if new > old {
            self.map(old, new - old, PROT_READ | PROT_WRITE, Backing::Anonymous);
        } else {
            let _ = self.munmap(new, old - new);
        }
        self.memory().heap.1 = wanted;
        wanted
    }

    pub(crate) fn madvise(&mut self, start: u64, len: u64, advice: u64) -> Result {
        let (start, end) = checked_range(start, len)?;
        ensure(self.memory().is_mapped(start, end), ENOMEM)?;
        match advice as u32 {
            // MADV_FREE would zero the pages whenever the host likes, so it acts as MADV_DONTNEED.
            4 | 8 => Ok(must(
                "free memory",
                memory_call(MemoryCall::Advise, start, end - start, [4, 0, 0, 0]),
            )),
            // Hints about access, merging, huge pages and core dumps, and MADV_DONTFORK.
            0..=3 | 10..=17 | 20 | 21 => Ok(0),
            _ => Err(EINVAL),
        }
    }

    /// Every mapped page counts as resident.
    pub(crate) fn mincore(&mut self, start: u64, len: u64, vector: u64) -> Result {
        let (start, end) = checked_range(start, len)?;
        ensure(self.memory().is_mapped(start, end), ENOMEM)?;
        (0..(end - start) / PAGE).try_for_each(|page| write_user(vector + page, &[1])).map(|()| 0)
    }
}
