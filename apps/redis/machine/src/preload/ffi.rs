//! Replacements for libc functions in the server, and bindings to libc. For 64-bit Linux.
//!
//! The replacements have libc's names only in the shared library, so a program that links this crate keeps its own
//! clock.

use core::ffi::{CStr, c_char, c_int, c_long, c_ulong, c_void};
use core::sync::atomic::{AtomicU64, Ordering};
use core::{mem, ptr};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::{fs, io};

type Open = unsafe extern "C" fn(*const c_char, *const c_char) -> *mut c_void;

unsafe extern "C" {
    fn dlsym(library: isize, name: *const c_char) -> *mut c_void;
    fn prctl(option: c_int, ...) -> c_int;
    fn sigprocmask(how: c_int, set: *const [u64; 16], before: *mut c_void) -> c_int;
    fn fork() -> c_int;
    fn waitpid(process: c_int, status: *mut c_int, options: c_int) -> c_int;
    fn close(file: c_int) -> c_int;
    safe fn nice(by: c_int) -> c_int;
    safe fn _exit(status: c_int) -> !;
}

const RTLD_NEXT: isize = -1;
const PR_SET_PDEATHSIG: c_int = 1;
const SIGKILL: c_ulong = 9;
const SIG_SETMASK: c_int = 2;
const WNOHANG: c_int = 1;

/// So early that no key has expired.
pub(crate) const EARLY_US: u64 = 1_000_000;

/// Microseconds since 1970.
static CLOCK: AtomicU64 = AtomicU64::new(EARLY_US);

pub(crate) fn set_clock(time_us: u64) {
    CLOCK.store(time_us, Ordering::Relaxed);
}

/// The time of the last entry.
///
/// # Safety
///
/// Each pointer is null, or to a `timeval` and a `timezone`.
#[cfg_attr(preloaded, unsafe(no_mangle))]
pub unsafe extern "C" fn gettimeofday(time: *mut [u64; 2], zone: *mut [c_int; 2]) -> c_int {
    let now = CLOCK.load(Ordering::Relaxed);
    // SAFETY: by the contract.
    unsafe {
        if !time.is_null() {
            time.write([now / 1_000_000, now % 1_000_000]);
        }
        if !zone.is_null() {
            zone.write([0; 2]);
        }
    }
    0
}

/// Processor time in microseconds. Only Lua's `os.clock` calls it, in Redis 7.4 and later and in Valkey: it gets the script's steps.
#[cfg_attr(preloaded, unsafe(no_mangle))]
pub extern "C" fn clock() -> c_long {
    crate::budget::script_clock_us().try_into().unwrap_or(c_long::MAX)
}

/// Gives all servers the same hash seed, so that a `SCAN` cursor from one node is valid on another. Also hides the
/// CPU's time stamp counter, which newer servers use to estimate the time between clock reads.
///
/// # Safety
///
/// As for libc's `fopen`.
#[cfg_attr(preloaded, unsafe(no_mangle))]
pub unsafe extern "C" fn fopen(path: *const c_char, mode: *const c_char) -> *mut c_void {
    // SAFETY: the path is a text; the next function of this name is libc's, of this type.
    unsafe {
        let path = match (!path.is_null()).then(|| CStr::from_ptr(path).to_bytes()) {
            Some(b"/dev/urandom") => c"/dev/zero".as_ptr(),
            Some(b"/proc/cpuinfo") => c"/dev/null".as_ptr(),
            _ => path,
        };
        let open = mem::transmute::<*mut c_void, Option<Open>>(dlsym(RTLD_NEXT, c"fopen".as_ptr()));
        open.map_or(ptr::null_mut(), |open| open(path, mode))
    }
}

/// The 64-bit variant of `fopen`.
///
/// # Safety
///
/// As for libc's `fopen64`.
#[cfg_attr(preloaded, unsafe(no_mangle))]
pub unsafe extern "C" fn fopen64(path: *const c_char, mode: *const c_char) -> *mut c_void {
    // SAFETY: the same contract.
    unsafe { fopen(path, mode) }
}

/// Makes the server exit with the node, and unblocks the signals that the node blocked. Returns whether the node is
/// still its parent.
pub(crate) fn end_with(node: Option<i64>) -> bool {
    // SAFETY: numbers, and an empty set of libc's size.
    unsafe {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        sigprocmask(SIG_SETMASK, &[0; 16], ptr::null_mut());
    }
    node == Some(std::os::unix::process::parent_id().into())
}

fn open_files() -> Vec<c_int> {
    let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    open.filter_map(|file| file.file_name().to_str()?.parse().ok()).collect()
}

#[used]
#[cfg_attr(preloaded, unsafe(link_section = ".init_array"))]
static BEFORE_MAIN: extern "C" fn() = close_inherited_files;

/// A NIC cannot return from a reset while the server holds the node's descriptor of it.
extern "C" fn close_inherited_files() {
    // A server that has not preloaded the library has its own files by now. The node refuses such a server.
    if std::env::var_os("LD_PRELOAD").is_none_or(|it| it.is_empty()) {
        return;
    }
    for file in open_files().into_iter().filter(|&file| file > 2) {
        // SAFETY: the server's code has not run yet, so nothing owns the file.
        unsafe { close(file) };
    }
}

/// Runs `work` in a fork that has no open file except `kept`. The server's own fork API allows one child at a time, but
/// a node may need three. Exited children are reaped at the next fork.
pub(crate) fn in_copy(kept: BorrowedFd<'_>, work: impl FnOnce()) -> io::Result<()> {
    // SAFETY: the server has no children of its own, and is written to be forked between commands.
    match unsafe {
        while waitpid(-1, ptr::null_mut(), WNOHANG) > 0 {}
        fork()
    } {
        -1 => return Err(io::Error::last_os_error()),
        0 => {}
        _ => return Ok(()),
    }
    for file in open_files().into_iter().filter(|&file| file != kept.as_raw_fd()) {
        // SAFETY: this copy never returns to those who own them. The node learns of the server's end by theirs.
        unsafe { close(file) };
    }
    // The server's log output must not go to a file that reuses a standard descriptor.
    let _standard = [0; 3].map(|_| fs::File::options().write(true).open("/dev/null"));
    // The priority of the node's snapshot threads. A lower one starves catch-up on busy cores.
    nice(5);
    work();
    _exit(0)
}

#[cfg(test)]
mod tests {
    use super::clock;
    use crate::budget::{Engine, spend, within};

    #[test]
    fn the_clock_of_a_script_follows_its_steps_and_begins_at_zero() {
        for limit_ms in [0, 5] {
            let mut times = Vec::new();
            within(Engine::Scripts, limit_ms, false, || {
                times.extend([clock(), clock()]);
                spend(100_000);
                times.push(clock());
            });
            assert_eq!((times, clock()), (vec![1, 2, 1_003], 0));
        }
    }
}
