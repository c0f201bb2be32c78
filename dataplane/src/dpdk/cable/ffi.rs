//! DPDK rings, and ports of the `net_ring` driver on top of them.
//!
//! Safety rules:
//! - A packet in a ring was given up by its owner. The code that dequeues it becomes its owner.
//! - A port is removed before its rings are freed, because [`RingPort`] holds the rings.

use core::ffi::c_void;
use core::ptr::NonNull;
use std::ffi::CString;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dpdk_sys as sys;

use crate::dpdk::eal::{Eal, error_of};
use crate::dpdk::packet::{Burst, Mbuf};

/// A port that transmits into rings and receives from a ring. Removed when dropped.
#[derive(Debug)]
pub(super) struct RingPort {
    device: CString,
    /// DPDK's name for the port.
    pub(super) name: String,
    pub(super) inbox: Arc<Ring>,
    pub(super) outboxes: Vec<Arc<Ring>>,
}

impl RingPort {
    /// A port with one receive queue on `inbox` and a transmit queue on each of `outboxes`.
    pub(super) fn new(inbox: Arc<Ring>, outboxes: Vec<Arc<Ring>>) -> io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let short = format!("cable{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let name = CString::new(short.as_str())?;
        let device = CString::new(format!("net_ring_{short}"))?;
        let receive = [inbox.raw()];
        let transmit: Vec<_> = outboxes.iter().map(|ring| ring.raw()).collect();
        let count = u32::try_from(transmit.len()).unwrap_or(u32::MAX);
        // SAFETY: the counts match the arrays, and the rings live as long as the port (`self`). DPDK copies the name
        // and the pointers.
        let port = unsafe {
            sys::rte_eth_from_rings(name.as_ptr(), receive.as_ptr(), 1, transmit.as_ptr(), count, 0)
        };
        if port < 0 {
            return Err(error_of(-1));
        }
        let name = device.to_string_lossy().into_owned();
        Ok(Self { device, name, inbox, outboxes })
    }
}

impl Drop for RingPort {
    fn drop(&mut self) {
        // SAFETY: the name is valid. The port's user has closed it, and otherwise DPDK closes it here.
        unsafe { sys::rte_vdev_uninit(self.device.as_ptr()) };
    }
}

/// `SOCKET_ID_ANY`.
const ANY_SOCKET: i32 = -1;

/// A multi-producer, multi-consumer ring of packets in DPDK's memory.
#[derive(Debug)]
pub(super) struct Ring {
    raw: NonNull<sys::rte_ring>,
    _eal: Eal,
}

// SAFETY: the ring was created without flags, so any number of threads may enqueue and dequeue concurrently.
unsafe impl Send for Ring {}
// SAFETY: as above.
unsafe impl Sync for Ring {}

impl Ring {
    /// A ring for `capacity` packets, rounded up to a power of two minus one.
    pub(super) fn new(eal: &Eal, capacity: u32) -> io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = CString::new(format!("ring{}", NEXT.fetch_add(1, Ordering::Relaxed)))?;
        let count = capacity.saturating_add(1).next_power_of_two();
        // SAFETY: the EAL is started (`eal`), and DPDK copies the name.
        let raw = unsafe { sys::rte_ring_create(name.as_ptr(), count, ANY_SOCKET, 0) };
        let raw = NonNull::new(raw).ok_or_else(|| error_of(-1))?;
        Ok(Self { raw, _eal: eal.clone() })
    }

    /// Enqueues as many packets from the front of a burst as fit.
    pub(super) fn put(&self, burst: &mut Burst) -> usize {
        let put = |first: *mut *mut sys::rte_mbuf, count: u16| {
            // SAFETY: `first` points to `count` pointers, and the ring is alive.
            let put = unsafe {
                sys::shim_ring_put(self.raw.as_ptr(), first.cast::<*mut c_void>(), count.into())
            };
            u16::try_from(put).unwrap_or(count)
        };
        // SAFETY: the ring owns the packets that it has accepted.
        unsafe { burst.hand_over(put) }
    }

    /// Dequeues packets into an empty burst.
    pub(super) fn take(&self, burst: &mut Burst) -> usize {
        self.take_some(burst, u16::MAX)
    }

    /// Dequeues one packet.
    pub(super) fn take_one(&self) -> Option<Mbuf> {
        let mut burst = Burst::default();
        self.take_some(&mut burst, 1);
        burst.pop()
    }

    pub(super) fn is_empty(&self) -> bool {
        // SAFETY: the ring lives as long as `self`, and any thread may read its count.
        unsafe { sys::shim_ring_count(self.raw()) == 0 }
    }

    fn take_some(&self, burst: &mut Burst, at_most: u16) -> usize {
        let take = |first: *mut *mut sys::rte_mbuf, capacity: u16| {
            let count = capacity.min(at_most);
            // SAFETY: `first` has space for `count` pointers, and the ring is alive.
            let taken = unsafe {
                sys::shim_ring_take(self.raw.as_ptr(), first.cast::<*mut c_void>(), count.into())
            };
            u16::try_from(taken).unwrap_or(0)
        };
        // SAFETY: the previous owners gave up these packets when they enqueued them.
        unsafe { burst.fill(take) }
    }

    /// The pointer for DPDK. It is valid while `self` lives.
    pub(super) fn raw(&self) -> *mut sys::rte_ring {
        self.raw.as_ptr()
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        let mut left = Burst::default();
        while self.take(&mut left) > 0 {
            left.clear();
        }
        // SAFETY: this value owns the ring, which is empty and no longer in use.
        unsafe { sys::rte_ring_free(self.raw.as_ptr()) };
    }
}
