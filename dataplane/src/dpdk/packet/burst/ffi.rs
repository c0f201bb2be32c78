//! A burst of packets, as the array of pointers that DPDK's calls take.
//!
//! Safety rule: each pointer in a burst's range is a packet that the burst owns.

use core::ptr::{NonNull, null_mut};
use core::slice;

use dpdk_sys as sys;

use crate::dpdk::packet::{BURST, Mbuf, Pool};

/// Up to [`BURST`] packets, in order.
#[derive(Debug)]
pub struct Burst {
    packets: [*mut sys::rte_mbuf; BURST],
    /// The burst owns the packets in `begin..end`.
    begin: usize,
    end: usize,
}

// SAFETY: as for `Mbuf`.
unsafe impl Send for Burst {}

impl Default for Burst {
    fn default() -> Self {
        Self { packets: [null_mut(); BURST], begin: 0, end: 0 }
    }
}

impl Burst {
    /// The number of packets.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.end.wrapping_sub(self.begin)
    }

    /// Whether the burst has no packets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.begin == self.end
    }

    /// Whether no more can be pushed.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.end == BURST && !self.is_empty()
    }

    /// Removes the first packet.
    #[inline]
    pub fn pop(&mut self) -> Option<Mbuf> {
        if self.is_empty() {
            return None;
        }
        // SAFETY: the burst owned this packet, so it is not null. It leaves the range.
        let packet = unsafe { NonNull::new_unchecked(self.packets[self.begin % BURST]) };
        self.begin = self.begin.wrapping_add(1);
        Some(Mbuf(packet))
    }

    /// The packets, in order.
    #[inline]
    pub(crate) fn packets(&self) -> &[Mbuf] {
        // SAFETY: the range lies within the array. `Mbuf` is a transparent wrapper of the pointers in it, which are not
        // null.
        unsafe { slice::from_raw_parts(self.packets.as_ptr().add(self.begin).cast(), self.len()) }
    }

    /// Prefetches all frames in parallel. A NIC or another core wrote them, so each cache line would miss in turn.
    #[inline]
    pub(crate) fn prefetch(&self) {
        for packet in self.packets() {
            let (frame, mut offset) = (packet.first(), 0);
            loop {
                prefetch(frame.as_ptr().wrapping_add(offset));
                prefetch(frame.as_ptr().wrapping_add(offset + LINE));
                offset += 2 * LINE;
                if offset >= frame.len() {
                    break;
                }
            }
        }
    }

    /// Removes the first packet of a burst of empty packets. An empty burst is first filled from `pool`, with one call.
    #[inline(always)]
    pub(crate) fn pop_or_allocate(&mut self, pool: &Pool) -> Option<Mbuf> {
        self.pop().or_else(|| self.allocate(pool))
    }

    #[inline(never)]
    fn allocate(&mut self, pool: &Pool) -> Option<Mbuf> {
        // SAFETY: the pool is alive. The call writes `count` new packets, or fails and writes none.
        unsafe {
            self.fill(|packets, count| {
                if sys::shim_mbuf_alloc_bulk(pool.raw(), packets, count.into()) == 0 {
                    count
                } else {
                    0
                }
            });
        }
        self.pop().or_else(|| pool.take())
    }

    /// Appends a packet.
    ///
    /// # Errors
    ///
    /// Returns the packet if the burst is full.
    #[inline]
    pub fn push(&mut self, packet: Mbuf) -> Result<(), Mbuf> {
        if self.is_empty() {
            (self.begin, self.end) = (0, 0);
        }
        let Some(slot) = self.packets.get_mut(self.end) else { return Err(packet) };
        *slot = packet.0.as_ptr();
        self.end += 1;
        core::mem::forget(packet);
        Ok(())
    }

    /// Frees all packets, and returns their number.
    #[inline]
    pub fn clear(&mut self) -> usize {
        // SAFETY: `hand_over` passes at least one packet, and the call frees all that it gets.
        unsafe {
            self.hand_over(|packets, count| {
                sys::shim_mbuf_free_bulk(packets, count.into());
                count
            })
        }
    }

    /// Lets DPDK fill an empty burst. `with` writes pointers and returns their number. The burst then owns them.
    ///
    /// # Safety
    ///
    /// `with` must write as many packets as it returns, at most [`BURST`], and they must have no other owner.
    pub(crate) unsafe fn fill(
        &mut self,
        with: impl FnOnce(*mut *mut sys::rte_mbuf, u16) -> u16,
    ) -> usize {
        if !self.is_empty() {
            return 0;
        }
        (self.begin, self.end) = (0, 0);
        self.end = usize::from(with(self.packets.as_mut_ptr(), MOST)).min(BURST);
        self.end
    }

    /// Lets DPDK take packets from the front. `with` gets the packets and returns how many it now owns.
    ///
    /// # Safety
    ///
    /// `with` must take ownership of as many leading packets as it returns, and of no more than it was given.
    pub(crate) unsafe fn hand_over(
        &mut self,
        with: impl FnOnce(*mut *mut sys::rte_mbuf, u16) -> u16,
    ) -> usize {
        if self.is_empty() {
            return 0;
        }
        #[expect(clippy::cast_possible_truncation, reason = "it is at most `BURST`")]
        let count = self.len() as u16;
        let first = self.packets.as_mut_ptr().wrapping_add(self.begin);
        let taken = usize::from(with(first, count).min(count));
        self.begin = self.begin.wrapping_add(taken);
        taken
    }
}

/// The size of a cache line.
const LINE: usize = 64;

#[inline(always)]
fn prefetch(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every x86-64 CPU has this instruction. It is a hint that neither reads nor writes.
    unsafe {
        use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: the same holds on every AArch64 CPU.
    unsafe {
        core::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _unused = address;
}

/// [`BURST`] in DPDK's integer type.
#[allow(clippy::cast_possible_truncation, reason = "32")]
const MOST: u16 = BURST as u16;

impl Drop for Burst {
    fn drop(&mut self) {
        self.clear();
    }
}
