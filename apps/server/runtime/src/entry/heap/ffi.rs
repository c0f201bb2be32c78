//! An allocator with one free list for each power of two. Only the process that has the turn may allocate (D2).

use core::alloc::{GlobalAlloc, Layout};
use core::ptr;

use crate::abi::{MAP_ANONYMOUS, MAP_FIXED, MAP_NORESERVE, MAP_SHARED};
use crate::kernel::Kernel;
use crate::sys::ffi::{RUNTIME_START, syscall};
use crate::sys::must;

pub(crate) const START: u64 = RUNTIME_START + (4 << 30);
pub(crate) const SIZE: u64 = 64 << 30;

/// The first bytes of the heap. All zeros is an empty heap.
#[repr(C)]
pub(crate) struct Header {
    /// The bytes in use after the header's page.
    used: u64,
    free: [*mut u8; 64],
    pub(crate) kernel: *mut Kernel,
}

pub(crate) const HEADER: *mut Header = START as *mut Header;

/// Maps zeroed memory that later children share.
///
/// # Safety
///
/// Nothing may use the range yet.
pub(crate) unsafe fn map_shared(address: u64, len: u64) {
    let flags = MAP_SHARED | MAP_ANONYMOUS | MAP_FIXED | MAP_NORESERVE;
    // SAFETY: The range is unused.
    must("map the runtime's heap", unsafe { syscall(9, [address, len, 3, flags, u64::MAX, 0]) });
}

/// The length of the part that was ever allocated.
pub(crate) fn used() -> u64 {
    // SAFETY: The heap is mapped before any other code runs.
    4096 + unsafe { (*HEADER).used }
}

pub(crate) struct Heap;

#[cfg_attr(standalone, global_allocator)]
#[cfg_attr(not(standalone), used)]
static HEAP: Heap = Heap;

fn class(layout: Layout) -> usize {
    layout.size().max(layout.align()).max(16).next_power_of_two().trailing_zeros() as usize
}

// SAFETY: A block is aligned to its size or to a page, and belongs to one owner until it is on its free list.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = class(layout);
        // SAFETY: Only one thread of one process runs, and a free block starts with the next one's address.
        unsafe {
            let block = (*HEADER).free[class];
            if !block.is_null() {
                (*HEADER).free[class] = block.cast::<*mut u8>().read();
                return block;
            }
            let offset = (*HEADER).used.next_multiple_of(1 << class.min(12));
            if layout.align() > 4096 || offset + (1 << class) > SIZE - 4096 {
                return ptr::null_mut();
            }
            (*HEADER).used = offset + (1 << class);
            (START + 4096 + offset) as *mut u8
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: The block is unused, and has room for an address.
        unsafe {
            block.cast::<*mut u8>().write((*HEADER).free[class(layout)]);
            (*HEADER).free[class(layout)] = block;
        }
    }
}
