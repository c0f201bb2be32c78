//! Memory that is shared with the kernel, and the rings in it.
//!
//! Safety rules:
//! - Each end of a ring has one owner. The kernel owns the other end.
//! - Code that holds a pointer into a mapping also holds the mapping.

use core::ffi::c_void;
use core::mem::size_of;
use core::ptr::{NonNull, null_mut};
use core::sync::atomic::{AtomicU32, Ordering};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// A memory mapping that is shared with the kernel.
#[derive(Debug)]
pub(in crate::xdp) struct Mapping {
    at: NonNull<u8>,
    len: usize,
}

// SAFETY: this is plain memory. `Frame` and `Ring` control the access to its parts.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

/// One end of a ring.
#[derive(Debug)]
pub(in crate::xdp) struct Ring<T> {
    _mapping: Mapping,
    producer: NonNull<AtomicU32>,
    consumer: NonNull<AtomicU32>,
    flags: NonNull<AtomicU32>,
    entries: NonNull<T>,
    mask: u32,
    /// Our index, and the last index that was read from the other side.
    own: u32,
    other: u32,
    /// The last published index.
    published: u32,
}

// SAFETY: the ring's memory is shared only with the kernel.
unsafe impl<T: Send> Send for Ring<T> {}

impl<T: Copy> Ring<T> {
    pub(in crate::xdp) fn new(
        socket: BorrowedFd<'_>,
        offsets: &libc::xdp_ring_offset,
        page: u64,
        size: u32,
    ) -> io::Result<Self> {
        assert!(size.is_power_of_two(), "a ring of {size} entries");
        let entries = usize::try_from(offsets.desc).map_err(io::Error::other)?;
        let len = entries + size as usize * size_of::<T>();
        let mapping = Mapping::new(Some(socket), page, len)?;
        let part = |offset: u64, len| mapping.part(offset, len).ok_or(io::ErrorKind::InvalidData);
        let number = size_of::<AtomicU32>();
        let (producer, consumer) =
            (part(offsets.producer, number)?, part(offsets.consumer, number)?);
        let flags = part(offsets.flags, number)?;
        let entries = part(offsets.desc, size as usize * size_of::<T>())?;
        Ok(Self {
            producer: producer.cast(),
            consumer: consumer.cast(),
            flags: flags.cast(),
            entries: entries.cast(),
            mask: size - 1,
            own: 0,
            other: 0,
            published: 0,
            _mapping: mapping,
        })
    }

    /// Producer: adds an entry. There is always space, because a ring has a slot for each frame that can be in it.
    #[inline]
    pub(in crate::xdp) fn push(&mut self, entry: T) {
        // SAFETY: the masked index is within the ring. The kernel reads the entry only after `publish`.
        unsafe { self.entries.add((self.own & self.mask) as usize).write(entry) };
        self.own = self.own.wrapping_add(1);
    }

    /// Producer: makes the pushed entries visible to the kernel, and returns their number.
    #[inline]
    pub(in crate::xdp) fn publish(&mut self) -> u32 {
        let count = self.own.wrapping_sub(self.published);
        self.published = self.own;
        if count > 0 {
            // SAFETY: the index is mapped, is aligned by the kernel, and is accessed only atomically.
            unsafe { self.producer.as_ref() }.store(self.own, Ordering::Release);
        }
        count
    }

    /// Producer: the number of entries that the kernel has not consumed.
    pub(in crate::xdp) fn left(&self) -> u32 {
        // SAFETY: as in `publish`.
        self.published.wrapping_sub(unsafe { self.consumer.as_ref() }.load(Ordering::Acquire))
    }

    /// Producer: the position after the last published entry.
    pub(in crate::xdp) fn mark(&self) -> u32 {
        self.published
    }

    /// Producer: whether the kernel has consumed all entries before a recent position.
    pub(in crate::xdp) fn has_passed(&self, mark: u32) -> bool {
        // SAFETY: as in `publish`.
        let taken = unsafe { self.consumer.as_ref() }.load(Ordering::Acquire);
        taken.wrapping_sub(mark) <= u32::MAX / 2
    }

    /// Producer: visits the entries that the kernel has not consumed.
    pub(in crate::xdp) fn each_left(&self, mut look: impl FnMut(T)) {
        for back in 1..=self.left().min(self.mask + 1) {
            let place = self.published.wrapping_sub(back) & self.mask;
            // SAFETY: the masked index is within the ring. We wrote the entry, and the kernel only reads it.
            look(unsafe { self.entries.add(place as usize).read() });
        }
    }

    /// Consumer: the number of available entries.
    #[inline]
    pub(in crate::xdp) fn filled(&self) -> u32 {
        // SAFETY: as in `publish`.
        unsafe { self.producer.as_ref() }.load(Ordering::Acquire).wrapping_sub(self.own)
    }

    /// Consumer: removes the next entry.
    #[inline]
    pub(in crate::xdp) fn pop(&mut self) -> Option<T> {
        if self.own == self.other {
            // SAFETY: as in `publish`.
            self.other = unsafe { self.producer.as_ref() }.load(Ordering::Acquire);
            if self.own == self.other {
                return None;
            }
        }
        // SAFETY: the masked index is within the ring. The kernel wrote the entry before it advanced the producer
        // index.
        let entry = unsafe { self.entries.add((self.own & self.mask) as usize).read() };
        self.own = self.own.wrapping_add(1);
        Some(entry)
    }

    /// Consumer: lets the kernel reuse the popped entries.
    #[inline]
    pub(in crate::xdp) fn release(&mut self) {
        // SAFETY: as in `publish`.
        unsafe { self.consumer.as_ref() }.store(self.own, Ordering::Release);
    }

    /// Whether the kernel needs a system call to process the ring (`XDP_RING_NEED_WAKEUP`).
    #[inline]
    pub(in crate::xdp) fn needs_wakeup(&self) -> bool {
        // SAFETY: as in `publish`.
        unsafe { self.flags.as_ref() }.load(Ordering::Relaxed) & libc::XDP_RING_NEED_WAKEUP != 0
    }
}

impl Mapping {
    /// Maps a socket's ring, or zeroed anonymous memory if there is no socket.
    pub(in crate::xdp) fn new(
        socket: Option<BorrowedFd<'_>>,
        page: u64,
        len: usize,
    ) -> io::Result<Self> {
        let kind = if socket.is_some() {
            libc::MAP_SHARED
        } else {
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS
        };
        let fd = socket.map_or(-1, |socket| socket.as_raw_fd());
        let page = libc::off_t::try_from(page).map_err(io::Error::other)?;
        // SAFETY: a new mapping, at an address of the kernel's choice.
        let at = unsafe {
            let access = libc::PROT_READ | libc::PROT_WRITE;
            libc::mmap(null_mut(), len, access, kind | libc::MAP_POPULATE, fd, page)
        };
        if at == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        NonNull::new(at.cast::<u8>())
            .map(|at| Self { at, len })
            .ok_or(io::ErrorKind::OutOfMemory.into())
    }

    /// The start address, for the kernel.
    pub(in crate::xdp) fn address(&self) -> u64 {
        self.at.as_ptr() as u64
    }

    /// A pointer to `len` bytes at `offset`, if they are within the mapping.
    #[inline]
    pub(in crate::xdp) fn part(&self, offset: u64, len: usize) -> Option<NonNull<u8>> {
        let offset = usize::try_from(offset).ok()?;
        let end = offset.checked_add(len)?;
        // SAFETY: within the mapping.
        (end <= self.len).then(|| unsafe { self.at.add(offset) })
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the mapping is unmapped only once. Every holder of a pointer into it also holds the mapping.
        unsafe { libc::munmap(self.at.as_ptr().cast::<c_void>(), self.len) };
    }
}
