//! Owning wrappers around DPDK's packet buffers.
//!
//! Safety rules:
//! - An [`Mbuf`] owns a chain of segments. It owns the first one exclusively. The others are exclusive, or are shared
//!   read-only payloads. Only a burst passes the pointer to DPDK or to another owner.
//! - Fields are accessed at the offsets that `dpdk_sys` defines (`field`).

use core::ptr::NonNull;
use core::slice;
use std::ffi::CString;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dpdk_sys as sys;

use super::{DeviceChecksums, PoolError, Verdict};
use crate::dpdk::eal::{CloseOnExec, Eal, error_of};

/// A pool of packet buffers. Clones refer to the same pool, and any thread may allocate and free.
#[derive(Clone, Debug)]
pub struct Pool(Arc<PoolState>);

#[derive(Debug)]
struct PoolState {
    raw: NonNull<sys::rte_mempool>,
    count: u32,
    room: u16,
    eal: Eal,
}

// SAFETY: DPDK's pools are thread-safe. Their caches are per thread, indexed by the EAL's lcore ID.
unsafe impl Send for PoolState {}
// SAFETY: as above.
unsafe impl Sync for PoolState {}

/// The size of the per-thread cache. A cache can hold up to 1.5 times as many buffers.
pub(crate) const CACHE: u32 = 128;

/// The approximate overhead per buffer in bytes: `rte_mbuf` and the pool's object header.
const BESIDE: u32 = 256;

impl Pool {
    /// Creates a pool of `count` buffers, each for `room` bytes of frame data, on a NUMA socket.
    ///
    /// # Errors
    ///
    /// Fails if the EAL has too little memory, or no mempool driver.
    pub fn new(eal: &Eal, count: u32, room: u16, socket: Option<u32>) -> Result<Self, PoolError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let data_room = room.saturating_add(sys::SHIM_HEADROOM);
        let failed = |cause| {
            let bytes = u32::from(data_room) + BESIDE;
            let megabytes = ((u64::from(count) * u64::from(bytes)) >> 19) + 64;
            PoolError { count, bytes, socket, cause, megabytes }
        };
        // SAFETY: reads a table that does not change after the EAL has started.
        if !unsafe { sys::shim_has_pool_driver() } {
            return Err(failed(io::Error::new(
                io::ErrorKind::Unsupported,
                "no mempool driver is loaded",
            )));
        }
        let name = format!("packets{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let name = CString::new(name).map_err(|why| failed(io::Error::other(why)))?;
        let cache = CACHE.min(count / 4);
        let place = socket.and_then(|socket| i32::try_from(socket).ok()).unwrap_or(ANY_SOCKET);
        let _private = CloseOnExec::begin();
        // SAFETY: the EAL is started (`eal`), and DPDK copies the name.
        let raw = unsafe {
            sys::rte_pktmbuf_pool_create(name.as_ptr(), count, cache, 0, data_room, place)
        };
        let raw = NonNull::new(raw).ok_or_else(|| failed(error_of(-1)))?;
        Ok(Self(Arc::new(PoolState { raw, count, room, eal: eal.clone() })))
    }

    /// Allocates an empty packet. Returns `None` if the pool is exhausted.
    #[must_use]
    pub fn take(&self) -> Option<Mbuf> {
        // SAFETY: the pool is alive, and the caller exclusively owns the returned buffer.
        let raw = unsafe { sys::shim_mbuf_alloc(self.raw()) };
        NonNull::new(raw).map(Mbuf)
    }

    /// Copies a packet, into one segment if it fits. Returns `None` if the pool is exhausted.
    #[must_use]
    pub fn copy(&self, packet: &Mbuf) -> Option<Mbuf> {
        // SAFETY: the packet and the pool are alive. The call reads the packet and allocates from the pool.
        let raw = unsafe { sys::rte_pktmbuf_copy(packet.0.as_ptr(), self.raw(), 0, u32::MAX) };
        NonNull::new(raw).map(Mbuf)
    }

    /// The number of free buffers, including per-thread caches. This is too slow for the hot path.
    #[must_use]
    pub fn available(&self) -> u32 {
        // SAFETY: the pool is alive.
        unsafe { sys::rte_mempool_avail_count(self.raw()) }
    }

    /// Whether the calling thread could allocate `count` buffers now. Other threads' caches do not count.
    #[inline]
    pub(crate) fn has(&self, count: u32) -> bool {
        // SAFETY: the pool is alive.
        unsafe { sys::shim_pool_has(self.raw(), count) }
    }

    /// The total number of buffers.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.0.count
    }

    /// The capacity of one buffer, in bytes of frame data.
    #[must_use]
    pub fn room(&self) -> u16 {
        self.0.room
    }

    /// The EAL that owns the pool's memory.
    #[must_use]
    pub fn eal(&self) -> &Eal {
        &self.0.eal
    }

    /// The pointer for DPDK. It is valid while `self` lives.
    pub(crate) fn raw(&self) -> *mut sys::rte_mempool {
        self.0.raw.as_ptr()
    }
}

impl Drop for PoolState {
    fn drop(&mut self) {
        // SAFETY: this value owns the pool and has not freed it. If all buffers are free, no packet from the pool
        // exists, and none can be allocated any more.
        unsafe {
            if sys::rte_mempool_avail_count(self.raw.as_ptr()) == self.count {
                sys::rte_mempool_free(self.raw.as_ptr());
            } else {
                self.eal.leaks();
            }
        }
    }
}

/// `SOCKET_ID_ANY`.
const ANY_SOCKET: i32 = -1;

/// One packet: a chain of buffers.
#[derive(Debug)]
#[repr(transparent)]
pub struct Mbuf(pub(super) NonNull<sys::rte_mbuf>);

// SAFETY: a packet has one owner (B1). Its shared payloads are read-only and have atomic reference counts.
unsafe impl Send for Mbuf {}

impl Drop for Mbuf {
    fn drop(&mut self) {
        // SAFETY: this value owns the packet, which is not used afterwards.
        unsafe { sys::shim_mbuf_free(self.0.as_ptr()) };
    }
}

impl Mbuf {
    /// Length of the frame in bytes, over all segments.
    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "no frame is empty; a fresh buffer is")]
    pub fn len(&self) -> usize {
        self.get::<u32>(sys::SHIM_AT_PKT_LEN) as usize
    }

    /// The number of segments.
    #[inline]
    #[must_use]
    pub fn segments(&self) -> usize {
        usize::from(self.get::<u16>(sys::SHIM_AT_NB_SEGS))
    }

    /// The bytes of the first segment. For a single-segment packet, this is the whole frame.
    #[inline]
    #[must_use]
    pub fn first(&self) -> &[u8] {
        let len = usize::from(self.get::<u16>(sys::SHIM_AT_DATA_LEN));
        // SAFETY: the segment has `data_len` initialized bytes at `data`, and is borrowed through `self`.
        unsafe { slice::from_raw_parts(self.data(), len) }
    }

    /// The whole frame. A multi-segment frame is copied into `room`, and gives `None` if it does not fit.
    #[must_use]
    pub fn contiguous<'a>(&'a self, room: &'a mut [u8]) -> Option<&'a [u8]> {
        if self.segments() == 1 {
            return Some(self.first());
        }
        let len = self.len();
        if len > room.len() {
            return None;
        }
        let wanted = u32::try_from(len).ok()?;
        // SAFETY: `room` has at least `len` bytes. The result points into it or into the first segment.
        unsafe {
            let bytes = sys::shim_mbuf_read(self.0.as_ptr(), 0, wanted, room.as_mut_ptr().cast());
            (!bytes.is_null()).then(|| slice::from_raw_parts(bytes.cast::<u8>(), len))
        }
    }

    /// Appends to a single-segment packet. Returns false and writes nothing if the bytes do not fit.
    #[inline(always)]
    #[must_use]
    pub fn append(&mut self, bytes: &[u8]) -> bool {
        let used = self.get::<u16>(sys::SHIM_AT_DATA_LEN);
        let before = usize::from(self.get::<u16>(sys::SHIM_AT_DATA_OFF)) + usize::from(used);
        let room = usize::from(self.get::<u16>(sys::SHIM_AT_BUF_LEN)).saturating_sub(before);
        let Ok(more) = u16::try_from(bytes.len()) else { return false };
        if bytes.len() > room || self.segments() != 1 {
            return false;
        }
        // SAFETY: the tailroom is large enough for `bytes`, and the segment is not shared.
        unsafe {
            let end = self.data().cast_mut().add(usize::from(used));
            end.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        }
        self.set(sys::SHIM_AT_DATA_LEN, used + more);
        self.set(sys::SHIM_AT_PKT_LEN, u32::from(used + more));
        true
    }

    /// Replaces the data of a single-segment packet. `write` gets the whole buffer behind the headroom, and returns the
    /// length of the frame.
    #[inline(always)]
    pub(crate) fn write<E>(
        &mut self,
        write: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<(), E> {
        let offset = self.get::<u16>(sys::SHIM_AT_DATA_OFF);
        let room = self.get::<u16>(sys::SHIM_AT_BUF_LEN).saturating_sub(offset);
        // SAFETY: the first segment is not shared, and has `room` bytes at `data`. They are mapped memory, which holds
        // zeros or earlier frames.
        let len = write(unsafe { slice::from_raw_parts_mut(self.data().cast_mut(), room.into()) })?;
        assert!(len <= room.into() && self.segments() == 1, "the frame is within the buffer");
        #[expect(clippy::cast_possible_truncation, reason = "it is at most `room`")]
        let len = len as u16;
        self.set(sys::SHIM_AT_DATA_LEN, len);
        self.set(sys::SHIM_AT_PKT_LEN, u32::from(len));
        Ok(())
    }

    /// Prepends bytes. Returns false and writes nothing if the headroom is too small.
    #[must_use]
    pub fn prepend(&mut self, bytes: &[u8]) -> bool {
        let offset = self.get::<u16>(sys::SHIM_AT_DATA_OFF);
        let Ok(more) = u16::try_from(bytes.len()) else { return false };
        if more > offset {
            return false;
        }
        let len = self.get::<u16>(sys::SHIM_AT_DATA_LEN);
        let total = self.get::<u32>(sys::SHIM_AT_PKT_LEN);
        self.set(sys::SHIM_AT_DATA_OFF, offset - more);
        self.set(sys::SHIM_AT_DATA_LEN, len + more);
        self.set(sys::SHIM_AT_PKT_LEN, total + u32::from(more));
        // SAFETY: the `more` bytes before the old data are the segment's headroom.
        unsafe {
            self.data().cast_mut().copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        }
        true
    }

    /// Chains a payload to a single-segment packet, without copying it.
    pub fn attach(&mut self, payload: &Payload) {
        assert_eq!(self.segments(), 1, "one payload for one header");
        let more = payload.0.get::<u32>(sys::SHIM_AT_PKT_LEN);
        let total = self.get::<u32>(sys::SHIM_AT_PKT_LEN);
        // SAFETY: the payload is alive, and the added reference keeps it alive as long as this packet.
        unsafe { sys::shim_mbuf_reference(payload.0.0.as_ptr(), 1) };
        self.set(sys::SHIM_AT_NEXT, payload.0.0.as_ptr());
        self.set(sys::SHIM_AT_NB_SEGS, 2_u16);
        self.set(sys::SHIM_AT_PKT_LEN, total + more);
    }

    /// Requests IPv4 and UDP checksum offload. `l2` and `l3` are the lengths of the Ethernet header (with its VLAN tag)
    /// and the IPv4 header. The IPv4 checksum field must be zero, and the UDP field must hold the pseudo-header sum.
    #[inline]
    pub fn ask_checksums(&mut self, (ipv4, udp): (bool, bool), l2: u8, l3: u8) {
        let mut flags = sys::SHIM_MBUF_TX_IPV4;
        flags |= if ipv4 { sys::SHIM_MBUF_TX_IP_CHECKSUM } else { 0 };
        flags |= if udp { sys::SHIM_MBUF_TX_UDP_CHECKSUM } else { 0 };
        let lengths = u64::from(l2) | u64::from(l3) << sys::SHIM_L3_LEN_SHIFT;
        self.set(sys::SHIM_AT_TX_OFFLOAD, lengths);
        let old: u64 = self.get(sys::SHIM_AT_OL_FLAGS);
        self.set(sys::SHIM_AT_OL_FLAGS, old | flags);
    }

    /// The device's verdict on the checksums of a received packet.
    #[inline]
    #[must_use]
    pub fn checksums(&self) -> DeviceChecksums {
        let flags: u64 = self.get(sys::SHIM_AT_OL_FLAGS);
        // Separate bits let a caller that only asks for intact data test one of them.
        let verdict = |good: u64, bad: u64| match (flags & good != 0, flags & bad != 0) {
            (true, false) => Verdict::Good,
            (false, true) => Verdict::Bad,
            (true, true) => Verdict::Trusted,
            (false, false) => Verdict::Unknown,
        };
        let ipv4 = verdict(sys::SHIM_MBUF_IP_GOOD, sys::SHIM_MBUF_IP_BAD);
        let udp = verdict(sys::SHIM_MBUF_L4_GOOD, sys::SHIM_MBUF_L4_BAD);
        DeviceChecksums { ipv4, udp }
    }

    /// The 16-bit VLAN tag that the device stripped from a received frame, if any.
    #[inline]
    #[must_use]
    pub fn stripped_vlan(&self) -> Option<u16> {
        let flags: u64 = self.get(sys::SHIM_AT_OL_FLAGS);
        (flags & sys::SHIM_MBUF_VLAN_STRIPPED != 0).then(|| self.get(sys::SHIM_AT_VLAN_TCI))
    }

    /// Converts a single-segment packet into a payload that other packets can share.
    #[must_use]
    pub fn share(self) -> Payload {
        assert_eq!(self.segments(), 1, "a shared payload is one segment");
        Payload(self)
    }

    /// Where the first segment's data begins.
    #[inline]
    fn data(&self) -> *const u8 {
        let offset = usize::from(self.get::<u16>(sys::SHIM_AT_DATA_OFF));
        // SAFETY: the offset lies within the buffer.
        unsafe { self.get::<*const u8>(sys::SHIM_AT_BUF_ADDR).add(offset) }
    }

    fn field<T>(&self, at: usize) -> *mut T {
        // SAFETY: `at` is one of the offsets from `dpdk_sys`, which lie within the structure.
        unsafe { self.0.as_ptr().byte_add(at).cast() }
    }

    fn get<T: Copy>(&self, at: usize) -> T {
        // SAFETY: the field at this offset is an initialized `T`. Each caller names the field's type.
        unsafe { self.field::<T>(at).read() }
    }

    fn set<T: Copy>(&mut self, at: usize, value: T) {
        // SAFETY: as in `get`. This value exclusively owns the first segment.
        unsafe { self.field::<T>(at).write(value) };
    }
}

const _: () = assert!(
    sys::SHIM_MBUF_IP_NONE == sys::SHIM_MBUF_IP_GOOD | sys::SHIM_MBUF_IP_BAD
        && sys::SHIM_MBUF_L4_NONE == sys::SHIM_MBUF_L4_GOOD | sys::SHIM_MBUF_L4_BAD
);

/// One segment that many packets carry behind their headers.
#[derive(Debug)]
pub struct Payload(Mbuf);

impl Payload {
    /// Its bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.0.first()
    }

    /// The reference count, including this value.
    #[must_use]
    pub fn holders(&self) -> u16 {
        // SAFETY: the buffer is alive.
        unsafe { sys::shim_mbuf_references(self.0.0.as_ptr()) }
    }
}
