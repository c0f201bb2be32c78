//! Starts and stops the EAL, lists lcores and registers threads.
//!
//! Safety rules:
//! - Memory that the EAL keeps a pointer to (the arguments and the log stream) is leaked. The EAL starts only once per
//!   process.
//! - Data that the EAL returns is copied before the function returns.

use core::ffi::{CStr, c_char, c_int};
use core::mem::zeroed;
use core::ptr::null_mut;
use std::ffi::CString;
use std::io;

use dpdk_sys as sys;

use super::Lcore;

/// Converts a negative DPDK status to an error. The status is `-errno`, or -1 with the reason in `rte_errno`.
pub(crate) fn error_of(status: c_int) -> io::Error {
    let errno = if status < -1 {
        -status
    } else {
        // SAFETY: reads a thread-local variable.
        unsafe { sys::shim_errno() }
    };
    io::Error::from_raw_os_error(errno)
}

/// Whether a descriptor is open, and lacks `FD_CLOEXEC`.
pub(super) fn is_inheritable(descriptor: c_int) -> bool {
    // SAFETY: all arguments are integers, and the call changes nothing.
    unsafe { libc::fcntl(descriptor, libc::F_GETFD) == 0 }
}

pub(super) fn close_on_exec(descriptor: c_int) {
    // SAFETY: all arguments are integers. The descriptor stays open for its owner.
    unsafe { libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC) };
}

/// Starts the EAL, and returns its log and the result. The calling thread keeps its CPU affinity.
pub(super) fn start(arguments: &[CString]) -> (String, Result<(), io::Error>) {
    let affinity = Affinity::of_this_thread();
    let log = Log::open();
    let mut pointers: Vec<*mut c_char> =
        arguments.iter().map(|argument| argument.clone().into_raw()).collect();
    let count = c_int::try_from(pointers.len()).unwrap_or(c_int::MAX);
    pointers.push(null_mut());
    // SAFETY: the array has `count` leaked strings followed by null, like the `argv` of `main`.
    let status = unsafe { sys::rte_eal_init(count, pointers.leak().as_mut_ptr()) };
    let result = if status < 0 { Err(error_of(status)) } else { Ok(()) };
    affinity.restore();
    (log.close(), result)
}

/// Releases the EAL's resources. Called once, when the last [`super::Eal`] is dropped.
pub(super) fn clean_up() {
    // SAFETY: ports, pools and registered threads each hold an `Eal`, so none is left. No packet is left either: a pool
    // that is dropped before its packets sets a flag that prevents this call.
    unsafe { sys::rte_eal_cleanup() };
}

/// The configured lcores, the main one first.
pub(super) fn lcores() -> Vec<Lcore> {
    let mut all = Vec::new();
    // SAFETY: the EAL is started, and the calls take and return only integers.
    unsafe {
        all.push(lcore(sys::rte_get_main_lcore()));
        let mut next = sys::rte_get_next_lcore(u32::MAX, 1, 0);
        while next < sys::SHIM_LCORES_MAX {
            all.push(lcore(next));
            next = sys::rte_get_next_lcore(next, 1, 0);
        }
    }
    all
}

fn lcore(id: u32) -> Lcore {
    let mut cpus = [0; 256];
    // SAFETY: `cpus` has the length that is passed.
    let (count, socket) = unsafe {
        (sys::shim_lcore_cpus(id, cpus.as_mut_ptr(), 256), sys::rte_lcore_to_socket_id(id))
    };
    Lcore { id, cpus: cpus.iter().copied().take(count as usize).collect(), socket }
}

/// Registers the calling thread with the EAL.
pub(super) fn register_thread() -> io::Result<()> {
    // SAFETY: changes thread-local variables, and the EAL's own table under its lock.
    let status = unsafe { sys::rte_thread_register() };
    if status < 0 { Err(error_of(status)) } else { Ok(()) }
}

/// Whether the calling thread is registered.
pub(super) fn is_registered() -> bool {
    // SAFETY: reads a thread-local variable.
    unsafe { sys::shim_lcore_id() != sys::SHIM_NO_LCORE }
}

/// Undoes [`register_thread`].
pub(super) fn unregister_thread() {
    // SAFETY: as in `register_thread`. The call does nothing if the thread is not registered.
    unsafe { sys::rte_thread_unregister() };
}

/// The running DPDK version, such as `DPDK 22.11.11`.
pub(super) fn version() -> String {
    // SAFETY: the function returns a string constant.
    unsafe { CStr::from_ptr(sys::rte_version()) }.to_string_lossy().into_owned()
}

/// A thread's CPU affinity.
struct Affinity(Option<libc::cpu_set_t>);

impl Affinity {
    fn of_this_thread() -> Self {
        // SAFETY: all zeros is a valid CPU set. The ID 0 means the calling thread.
        unsafe {
            let mut set: libc::cpu_set_t = zeroed();
            let status = libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &raw mut set);
            Self((status == 0).then_some(set))
        }
    }

    fn restore(&self) {
        if let Some(set) = &self.0 {
            // SAFETY: the set lives until the call returns.
            unsafe {
                libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const *set);
            }
        }
    }
}

/// Captures the EAL's start-up log in memory. The stream is never closed, because an EAL thread may be writing to it
/// while it is replaced.
struct Log {
    stream: *mut libc::FILE,
    text: &'static mut Memory,
}

struct Memory {
    bytes: *mut c_char,
    len: usize,
}

impl Log {
    fn open() -> Self {
        let text = Box::leak(Box::new(Memory { bytes: null_mut(), len: 0 }));
        // SAFETY: both fields are leaked, so they stay valid.
        let stream = unsafe { libc::open_memstream(&raw mut text.bytes, &raw mut text.len) };
        if !stream.is_null() {
            // SAFETY: the stream is open and is never closed.
            unsafe { sys::shim_log_to(stream.cast()) };
        }
        Self { stream, text }
    }

    fn close(self) -> String {
        if self.stream.is_null() {
            return String::new();
        }
        // SAFETY: null selects the EAL's default stream. A flushed memory stream has `len` bytes at `bytes`, followed
        // by a zero.
        unsafe {
            sys::shim_log_to(null_mut());
            libc::fflush(self.stream);
            if self.text.bytes.is_null() {
                return String::new();
            }
            CStr::from_ptr(self.text.bytes).to_string_lossy().into_owned()
        }
    }
}
