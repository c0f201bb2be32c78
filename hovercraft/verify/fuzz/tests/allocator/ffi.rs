//! An allocator that detects a parser which trusts a length field. A limit on resident memory would miss that, because
//! the pages are never touched. The tests and the libFuzzer program both use it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// The largest allocation that a target may make, in bytes.
pub(crate) const LIMIT: usize = 8 << 20;

thread_local!(static LARGEST: Cell<usize> = const { Cell::new(0) });

struct Recording;

#[global_allocator]
static ALLOCATOR: Recording = Recording;

// SAFETY: every call goes to the system allocator. The thread-local has no destructor and does not allocate.
unsafe impl GlobalAlloc for Recording {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LARGEST.set(LARGEST.get().max(layout.size()));
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        LARGEST.set(LARGEST.get().max(layout.size()));
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the system allocator returned this pointer for this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Runs `work`, and panics if one of its allocations exceeded [`LIMIT`].
pub(crate) fn with_allocation_limit<T>(work: impl FnOnce() -> T) -> T {
    LARGEST.set(0);
    let result = work();
    assert!(LARGEST.get() <= LIMIT, "an allocation of {} bytes", LARGEST.get());
    result
}
