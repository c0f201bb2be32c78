//! Loads libibverbs, and implements connections with it.
//!
//! Safety rules:
//! - The library is never unloaded.
//! - Each verbs object has one [`Owned`] value. Fields are declared so that an object is destroyed before those that it
//!   refers to, and registered memory is freed last.
//! - Registered memory consists of atomics, because the device reads and writes it at any time. An outbound ring is the
//!   exception: see [`Exclusive`].
//! - Verbs are thread-safe, so the objects may be shared.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::net::IpAddr;
use core::ops::Range;
use core::ptr::{NonNull, null_mut};
use core::time::Duration;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use zerocopy::FromZeros as _;

use super::channel::{Channel, Completion, LANES, Offer, Provider, Region, WRITES_MAX};
use super::layout::{
    self, Attributes, InitAttributes, MemoryRegion, PortAttributes, QueuePair, Request, Segment,
    WorkCompletion,
};
use super::port::{Port, RdmaError};

type Object = *mut c_void;
type Destroy = unsafe extern "C" fn(Object) -> c_int;
type PollCq = unsafe extern "C" fn(Object, c_int, *mut WorkCompletion) -> c_int;
type PostSend = unsafe extern "C" fn(Object, *mut Request, *mut *mut Request) -> c_int;

/// The maximum number of retransmissions.
const RETRIES: u8 = 7;

/// Declares the library's functions, without their prefix `ibv_`.
macro_rules! functions {
    ($($name:ident: fn($($argument:ty),*) $(-> $result:ty)?,)*) => {
        #[derive(Debug)]
        struct Library {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Library {
            fn load() -> Option<Self> {
                // SAFETY: the name is zero-terminated.
                let library = NonNull::new(unsafe { libc::dlopen(c"libibverbs.so.1".as_ptr(), libc::RTLD_NOW) })?;
                let symbol = |name: &str| {
                    // SAFETY: the handle is open, and the name is zero-terminated.
                    NonNull::new(unsafe { libc::dlsym(library.as_ptr(), name.as_ptr().cast()) })
                };
                Some(Self {$(
                    // SAFETY: the symbol is a function with the declared signature.
                    $name: unsafe {
                        core::mem::transmute::<NonNull<c_void>, unsafe extern "C" fn($($argument),*) $(-> $result)?>(
                            symbol(concat!("ibv_", stringify!($name), "\0"))?,
                        )
                    },
                )*})
            }
        }
    };
}

functions! {
    fork_init: fn() -> c_int,
    get_device_list: fn(*mut c_int) -> *mut Object,
    free_device_list: fn(*mut Object),
    get_device_name: fn(Object) -> *const c_char,
    open_device: fn(Object) -> Object,
    close_device: fn(Object) -> c_int,
    query_port: fn(Object, u8, *mut PortAttributes) -> c_int,
    alloc_pd: fn(Object) -> Object,
    dealloc_pd: fn(Object) -> c_int,
    reg_mr: fn(Object, *mut c_void, usize, c_int) -> Object,
    dereg_mr: fn(Object) -> c_int,
    create_cq: fn(Object, c_int, Object, Object, c_int) -> Object,
    destroy_cq: fn(Object) -> c_int,
    create_qp: fn(Object, *mut InitAttributes) -> Object,
    modify_qp: fn(Object, *mut Attributes, c_int) -> c_int,
    destroy_qp: fn(Object) -> c_int,
}

fn library() -> Option<&'static Library> {
    static LIBRARY: OnceLock<Option<Library>> = OnceLock::new();
    let load = || {
        let library = Library::load()?;
        // Before Linux 5.12, a fork could otherwise move this process's registered pages away from the device.
        // SAFETY: the call takes no argument. It fails harmlessly if memory is already registered.
        unsafe { (library.fork_init)() };
        Some(library)
    };
    LIBRARY.get_or_init(load).as_ref()
}

/// A verbs object, and the function that destroys it.
#[derive(Debug)]
struct Owned(NonNull<c_void>, Destroy);

// SAFETY: verbs are thread-safe.
unsafe impl Send for Owned {}
// SAFETY: as above.
unsafe impl Sync for Owned {}

impl Owned {
    /// Takes the result of a function that sets `errno` when it returns null.
    fn new(object: Object, destroy: Destroy, operation: &str) -> io::Result<Self> {
        NonNull::new(object)
            .map(|object| Self(object, destroy))
            .ok_or_else(|| failed(operation, io::Error::last_os_error()))
    }

    fn get(&self) -> Object {
        self.0.as_ptr()
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        // SAFETY: the object is of the function's type, is destroyed once, and its users were destroyed before.
        unsafe { (self.1)(self.get()) };
    }
}

fn failed(operation: &str, cause: io::Error) -> io::Error {
    let advice = if cause.kind() == io::ErrorKind::OutOfMemory {
        ". Raise the limit on locked memory (`ulimit -l`)"
    } else {
        ""
    };
    io::Error::new(cause.kind(), format!("cannot {operation}: {cause}{advice}"))
}

/// Converts a return value that is an error number.
fn checked(result: c_int, operation: &str) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(failed(operation, io::Error::from_raw_os_error(result.saturating_abs())))
    }
}

/// The arguments of [`Port::find`]. Each connection looks the port up and opens its device anew, because a context
/// fails for good when its driver is reloaded, and a GID's index can change with its interface.
#[derive(Debug)]
pub(super) struct Verbs {
    pub(super) choice: String,
    pub(super) own: IpAddr,
}

/// An open device.
#[derive(Debug)]
pub(super) struct Context {
    library: &'static Library,
    context: Owned,
}

impl Context {
    pub(super) fn open(name: &str) -> Result<Self, RdmaError> {
        let install = "install the Debian packages libibverbs1 and ibverbs-providers, or rdma-core";
        let library =
            library().ok_or_else(|| RdmaError::new("cannot load libibverbs.so.1", install))?;
        let mut count = 0;
        // SAFETY: the list has `count` devices with zero-terminated names. An open device outlives the list.
        let opened = unsafe {
            let list = (library.get_device_list)(&raw mut count);
            let devices = (0..usize::try_from(count).unwrap_or(0)).filter(|_| !list.is_null());
            let is_named = |&device: &Object| {
                CStr::from_ptr((library.get_device_name)(device)).to_bytes() == name.as_bytes()
            };
            let device = devices.map(|index| *list.add(index)).find(is_named);
            let opened = device.map(|device| {
                Owned::new((library.open_device)(device), library.close_device, "open it")
            });
            if !list.is_null() {
                (library.free_device_list)(list);
            }
            opened
        };
        let access = "run `modprobe ib_uverbs`, and give this process access to /dev/infiniband";
        let unknown = || {
            RdmaError::new(
                format!("libibverbs does not list {name}"),
                format!("{access}. Also {install}"),
            )
        };
        let context = opened
            .ok_or_else(unknown)?
            .map_err(|error| RdmaError::new(format!("{name}: {error}"), access))?;
        Ok(Self { library, context })
    }

    fn register(&self, domain: &Owned, region: &Region, access: c_int) -> io::Result<Owned> {
        let (start, bytes) = (region.as_ptr().cast_mut().cast(), size_of_val(&**region));
        // SAFETY: the domain is alive. The caller keeps the region until the registration is dropped.
        let registered = unsafe { (self.library.reg_mr)(domain.get(), start, bytes, access) };
        Owned::new(registered, self.library.dereg_mr, "register memory")
    }

    fn lane(&self, domain: &Owned) -> io::Result<Lane> {
        let library = self.library;
        // A failed queue pair reports each outstanding write, whether it was signalled or not.
        // SAFETY: the context is alive, and the other pointers may be null.
        let queue = unsafe {
            (library.create_cq)(
                self.context.get(),
                WRITES_MAX.cast_signed(),
                null_mut(),
                null_mut(),
                0,
            )
        };
        let completions = Owned::new(queue, library.destroy_cq, "create a completion queue")?;
        let (pair, inline) = InitAttributes::with_inline_data(|wanted| {
            (wanted.send_cq, wanted.recv_cq, wanted.qp_type) =
                (completions.get(), completions.get(), layout::QPT_RC);
            (wanted.max_send_wr, wanted.max_send_sge) = (WRITES_MAX, 1);
            (wanted.max_recv_wr, wanted.max_recv_sge) = (1, 1);
            // SAFETY: the domain and the completion queue are alive, and `wanted` outlives the call.
            let pair = unsafe { (library.create_qp)(domain.get(), wanted) };
            Owned::new(pair, library.destroy_qp, "create a queue pair")
        })?;
        Ok(Lane { pair, completions, inline })
    }
}

impl Provider for Verbs {
    fn create(
        &self,
        inbound: Arc<Region>,
        outbound: Arc<Region>,
        offer: &mut Offer,
    ) -> io::Result<Box<dyn Channel>> {
        let port =
            Port::find(Path::new("/"), &self.choice, Some(self.own)).map_err(io::Error::other)?;
        let Some((gid_index, gid)) = port.gid.filter(|_| port.is_active()) else {
            let lack = if port.is_active() { "has no usable GID" } else { "is not active" };
            return Err(io::Error::other(format!(
                "port {} of {} {lack}",
                port.number, port.device
            )));
        };
        let device = Context::open(&port.device).map_err(io::Error::other)?;
        let (library, context) = (device.library, device.context.get());
        let mut attributes = PortAttributes::new_zeroed();
        // SAFETY: the context is alive, and the structure is larger than the library's.
        let queried = unsafe { (library.query_port)(context, port.number, &raw mut attributes) };
        checked(queried, "query the port")?;
        // SAFETY: the context is alive.
        let domain = unsafe { (library.alloc_pd)(context) };
        let domain = Owned::new(domain, library.dealloc_pd, "allocate a protection domain")?;
        let target = device.register(
            &domain,
            &inbound,
            layout::ACCESS_LOCAL_WRITE | layout::ACCESS_REMOTE_WRITE,
        )?;
        let source = device.register(&domain, &outbound, 0)?;
        let lanes = [device.lane(&domain)?, device.lane(&domain)?];
        // SAFETY: each object is alive, and starts with the fields of its structure. Every provider sets both operations.
        let (lkey, poll_cq, post_send) = unsafe {
            offer.key = (*target.get().cast::<MemoryRegion>()).rkey.into();
            offer.queue_pairs =
                lanes.each_ref().map(|lane| (*lane.pair.get().cast::<QueuePair>()).number.into());
            let ops = &(*context.cast::<layout::Context>()).ops;
            (
                (*source.get().cast::<MemoryRegion>()).lkey,
                core::mem::transmute::<*const c_void, PollCq>(ops[layout::POLL_CQ]),
                core::mem::transmute::<*const c_void, PostSend>(ops[layout::POST_SEND]),
            )
        };
        offer.address = (inbound.as_ptr().expose_provenance() as u64).into();
        offer.mtu = u8::try_from(attributes.active_mtu).map_err(io::Error::other)?;
        (offer.gid, offer.lid) =
            (gid.octets(), if port.is_ethernet { 0 } else { attributes.lid }.into());
        Ok(Box::new(End {
            library,
            poll_cq,
            post_send,
            port: (port.number, gid_index),
            lkey,
            remote: (0, 0),
            lanes,
            _registrations: [target, source],
            _domain: domain,
            _context: device.context,
            _inbound: inbound,
            outbound,
        }))
    }
}

#[derive(Debug)]
struct Lane {
    pair: Owned,
    completions: Owned,
    /// A write of up to this many bytes is copied into its work request, which saves the NIC a DMA read.
    inline: u32,
}

/// Words of an outbound region that one thread fills with plain copies, which are much cheaper than atomic stores.
#[derive(Debug)]
pub(super) struct Exclusive {
    region: Arc<Region>,
    words: Range<usize>,
}

impl Exclusive {
    /// The caller must let no other thread access these words. A device may read them.
    pub(super) fn new(region: Arc<Region>, words: Range<usize>) -> Self {
        Self { region, words }
    }

    #[inline]
    pub(super) fn words(&mut self) -> &mut [u64] {
        let words = &self.region[self.words.start..self.words.end];
        // SAFETY: atomics have the layout of integers, and are mutable through a shared reference. Only this thread
        // accesses the words, and it makes no other reference to them while the result lives.
        unsafe { core::slice::from_raw_parts_mut(words.as_ptr().cast_mut().cast(), words.len()) }
    }
}

/// One end of a connection.
#[derive(Debug)]
struct End {
    library: &'static Library,
    poll_cq: PollCq,
    post_send: PostSend,
    /// The port's number and the GID's index.
    port: (u8, u8),
    lkey: u32,
    /// The address and the key of the peer's inbound region.
    remote: (u64, u32),
    lanes: [Lane; LANES],
    _registrations: [Owned; 2],
    _domain: Owned,
    _context: Owned,
    _inbound: Arc<Region>,
    outbound: Arc<Region>,
}

impl End {
    fn change(
        &self,
        lane: &Lane,
        (state, mask): (u32, c_int),
        attributes: &mut Attributes,
    ) -> io::Result<()> {
        attributes.state = state;
        // SAFETY: the queue pair is alive, and `attributes` outlives the call.
        checked(
            unsafe { (self.library.modify_qp)(lane.pair.get(), attributes, mask) },
            "connect a queue pair",
        )
    }
}

impl Channel for End {
    fn connect(&mut self, own: &Offer, peer: &Offer, give_up_after: Duration) -> io::Result<()> {
        if (own.lid == 0) != (peer.lid == 0) {
            return Err(io::Error::other("one port uses InfiniBand, and the other RoCE"));
        }
        self.remote = (peer.address.get(), peer.key.get());
        let mut set = Attributes::new_zeroed();
        // Without IBV_ACCESS_REMOTE_READ, the peer cannot read any memory.
        (set.port_num, set.access, set.path_mtu) =
            (self.port.0, layout::ACCESS_REMOTE_WRITE, own.mtu.min(peer.mtu).into());
        (set.rq_psn, set.sq_psn, set.min_rnr_timer) = (peer.sequence.get(), own.sequence.get(), 12);
        // The timeout is 4.096 µs times a power of two, and 0 would disable it.
        let each = give_up_after.as_nanos() / 4_096 / u128::from(RETRIES + 1);
        (set.timeout, set.retry_cnt) =
            (u8::try_from(each.max(2).ilog2().min(31)).unwrap_or(31), RETRIES);
        (set.address.port_num, set.address.dlid) = (self.port.0, peer.lid.get());
        // RoCE and the virtual functions of InfiniBand need the global route header. All other ports accept it.
        let address = &mut set.address;
        (address.is_global, address.dgid, address.sgid_index, address.hop_limit) =
            (1, peer.gid, self.port.1, 64);
        for (lane, number) in self.lanes.iter().zip(peer.queue_pairs) {
            set.dest_qp_num = number.get();
            [layout::INIT, layout::RTR, layout::RTS]
                .into_iter()
                .try_for_each(|step| self.change(lane, step, &mut set))?;
        }
        Ok(())
    }

    fn write(&self, lane: usize, words: Range<usize>, signal: Option<u64>) -> bool {
        let (lane, offset, words) =
            (&self.lanes[lane], 8 * words.start as u64, &self.outbound[words]);
        let length = u32::try_from(size_of_val(words)).unwrap_or(0);
        let segment =
            Segment { address: words.as_ptr().expose_provenance() as u64, length, lkey: self.lkey };
        let mut request = Request::new_zeroed();
        (request.id, request.opcode) = (signal.unwrap_or(0), layout::WR_RDMA_WRITE);
        (request.segments, request.segment_count) = (&raw const segment, 1);
        (request.remote_address, request.rkey) =
            (self.remote.0.wrapping_add(offset), self.remote.1);
        request.flags = signal.map_or(0, |_| layout::SEND_SIGNALED)
            | if length <= lane.inline { layout::SEND_INLINE } else { 0 };
        let mut refused = null_mut();
        // The provider orders the stores to the region before its doorbell.
        // SAFETY: the queue pair is alive, and the segment is within the registered region. The call copies the request.
        unsafe { (self.post_send)(lane.pair.get(), &raw mut request, &raw mut refused) == 0 }
    }

    fn poll(&self, lane: usize) -> Completion {
        let mut completion = WorkCompletion::new_zeroed();
        // SAFETY: the queue is alive, and `completion` has space for one entry.
        match unsafe { (self.poll_cq)(self.lanes[lane].completions.get(), 1, &raw mut completion) }
        {
            0 => Completion::None,
            1 if completion.status == 0 => Completion::Done(completion.id),
            _ => Completion::Failed,
        }
    }

    fn halt(&self) {
        for lane in &self.lanes {
            // This fails only if the device is gone, which also ends its writes.
            let _ = self.change(lane, layout::ERROR, &mut Attributes::new_zeroed());
        }
    }
}
