//! The replaced functions, the signal handlers, and the system calls in virtual time.
//!
//! The handlers can run at any point of a program, so they take no lock and allocate nothing.

use core::ffi::{c_int, c_long, c_void};
use core::mem::zeroed;
use core::ptr::null_mut;
use core::sync::atomic::Ordering::SeqCst;
use std::fs::File;
use std::sync::OnceLock;

use libc::{clockid_t, sigset_t, timespec};

use crate::clock::{self, Clock, EXEMPT, FILE_VARIABLE, WAKE_SIGNAL, Wait, nanoseconds};

/// Each read advances the clock by this many nanoseconds, so that no two events have the same time.
const READ_COST: u64 = 100;

/// The results of system calls, as the kernel returns them.
const INTERRUPTED: c_long = -(libc::EINTR as c_long);
const TIMED_OUT: c_long = -(libc::ETIMEDOUT as c_long);
const WOULD_BLOCK: c_long = -(libc::EAGAIN as c_long);

/// The timeout of `poll` and `epoll_wait` that never expires.
const FOREVER: c_long = -1;

/// The size of the kernel's signal set.
const MASK_LEN: c_long = 8;

static CLOCK: OnceLock<&Clock> = OnceLock::new();

#[used]
#[unsafe(link_section = ".init_array")]
static START: extern "C" fn() = start;

/// Runs before `main`. It does nothing if the supervisor has ended. A command that cleans up can then still run, up to
/// its first timed call.
extern "C" fn start() {
    let Some(path) = std::env::var_os(FILE_VARIABLE) else { return };
    let file = File::options().read(true).write(true).open(path);
    let Ok(clock) = file.and_then(|file| clock::map(&file)) else { return };
    CLOCK.get_or_init(|| clock);
    // Another handler can wait while a thread is inside this one.
    handle(libc::SIGSYS, on_timed_call as *const (), libc::SA_SIGINFO | libc::SA_NODEFER);
    handle(WAKE_SIGNAL, on_wake as *const (), 0);
    // A late signal must not interrupt other calls. New threads inherit the mask.
    change_mask(libc::SIG_BLOCK, WAKE_SIGNAL);
}

fn handle(signal: c_int, handler: *const (), flags: c_int) {
    // SAFETY: all zero is a valid action. Both callers pass a handler of the type that their flags require.
    unsafe {
        let mut action: libc::sigaction = zeroed();
        action.sa_sigaction = handler as usize;
        action.sa_flags = flags;
        assert_eq!(libc::sigaction(signal, &raw const action, null_mut()), 0);
    }
}

const fn bit_of(signal: c_int) -> u64 {
    1 << (signal - 1)
}

fn change_mask(how: c_int, signal: c_int) {
    let mask = bit_of(signal);
    // SAFETY: the mask lives through the call.
    unsafe { call(libc::SYS_rt_sigprocmask, [how.into(), address(&mask), 0, MASK_LEN, 0, 0]) };
}

fn address<T>(value: *const T) -> c_long {
    value as c_long
}

/// Makes a system call, and returns an error as its negative number. It leaves `errno` alone.
///
/// # Safety
///
/// The arguments must be valid for that call.
unsafe fn call(number: c_long, arguments: [c_long; 6]) -> c_long {
    let result;
    // SAFETY: this is the kernel's calling convention, and the caller vouches for the arguments.
    unsafe {
        core::arch::asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") arguments[0], in("rsi") arguments[1], in("rdx") arguments[2],
            in("r10") arguments[3], in("r8") arguments[4], in("r9") arguments[5],
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
    }
    result
}

/// How far a clock is ahead of the monotonic one. `None` for the clocks of CPU time, which stay real.
fn offset_of(clock: &Clock, id: c_long) -> Option<u64> {
    match clockid_t::try_from(id).ok()? {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            Some(clock.realtime_offset.load(SeqCst))
        }
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_BOOTTIME => Some(0),
        _ => None,
    }
}

fn timespec_of(time: u64) -> timespec {
    timespec {
        tv_sec: (time / 1_000_000_000).cast_signed(),
        tv_nsec: (time % 1_000_000_000).cast_signed(),
    }
}

/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(id: clockid_t, time: *mut timespec) -> c_int {
    let now = CLOCK.get().and_then(|clock| {
        Some(offset_of(clock, id.into())? + clock.now.fetch_add(READ_COST, SeqCst))
    });
    // SAFETY: the caller provides room for the time.
    unsafe {
        let Some(now) = now else {
            return if libc::syscall(libc::SYS_clock_gettime, id, time) == 0 { 0 } else { -1 };
        };
        time.write(timespec_of(now));
    }
    0
}

/// Never blocks `SIGSYS`, because the kernel would then end the process at the thread's next timed call.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_sigmask(
    how: c_int,
    set: *const sigset_t,
    old: *mut sigset_t,
) -> c_int {
    // SAFETY: a signal set starts with the kernel's 64 bits. The caller provides both sets, or null.
    let result = unsafe {
        let mask = set.cast::<u64>().as_ref().map(|mask| mask & !bit_of(libc::SIGSYS));
        let mask = mask.as_ref().map_or(0, |mask| address(mask));
        call(libc::SYS_rt_sigprocmask, [how.into(), mask, address(old), MASK_LEN, 0, 0])
    };
    c_int::try_from(-result).unwrap_or(libc::EINVAL)
}

fn own_wait(clock: &Clock) -> &Wait {
    // SAFETY: the call has no arguments.
    clock.wait_of(unsafe { libc::gettid() }.unsigned_abs())
}

extern "C" fn on_wake(_: c_int) {
    if let Some(clock) = CLOCK.get() {
        own_wait(clock).wake_ups.fetch_add(1, SeqCst);
    }
}

extern "C" fn on_timed_call(_: c_int, _: *mut libc::siginfo_t, context: *mut c_void) {
    const ARGUMENTS: [c_int; 6] =
        [libc::REG_RDI, libc::REG_RSI, libc::REG_RDX, libc::REG_R10, libc::REG_R8, libc::REG_R9];
    let Some(clock) = CLOCK.get() else { std::process::abort() };
    // SAFETY: the kernel passes the context of the call that it has skipped, with the call's number in `rax`. The
    // program meant these arguments for that call.
    unsafe {
        let registers = &mut (*context.cast::<libc::ucontext_t>()).uc_mcontext.gregs;
        let arguments = ARGUMENTS.map(|register| registers[register.unsigned_abs() as usize]);
        let result = &mut registers[libc::REG_RAX as usize];
        *result = emulate(clock, *result, arguments);
    }
}

/// Performs a call that the supervisor's filter has stopped. The filter allows each call that this function makes.
///
/// # Safety
///
/// The arguments must be valid for the call with this number.
unsafe fn emulate(clock: &Clock, number: c_long, arguments: [c_long; 6]) -> c_long {
    let [first, second, third, fourth, fifth, sixth] = arguments;
    let after = |timeout: u64| clock.now.load(SeqCst).saturating_add(timeout);
    let after_ms = |timeout: c_long| after((timeout.cast_unsigned() & 0xFFFF_FFFF) * 1_000_000);
    // SAFETY: each call gets the program's own arguments, except for its timeout. The filter passes no null timeout.
    unsafe {
        let read = |time: c_long| nanoseconds((time as *const timespec).read());
        let poll = |timeout| call(libc::SYS_poll, [first, second, timeout, 0, 0, 0]);
        let epoll = |timeout| call(libc::SYS_epoll_wait, [first, second, third, timeout, 0, 0]);
        match number {
            libc::SYS_poll => wait_for_events(clock, after_ms(third), poll),
            libc::SYS_ppoll => wait_for_events(clock, after(read(third)), poll),
            libc::SYS_epoll_wait | libc::SYS_epoll_pwait => {
                wait_for_events(clock, after_ms(fourth), epoll)
            }
            libc::SYS_epoll_pwait2 => wait_for_events(clock, after(read(fourth)), epoll),
            libc::SYS_nanosleep => sleep(clock, after(read(first)), second),
            libc::SYS_clock_nanosleep if second & c_long::from(libc::TIMER_ABSTIME) == 0 => {
                sleep(clock, after(read(third)), fourth)
            }
            libc::SYS_clock_nanosleep => {
                sleep(clock, read(third).saturating_sub(offset_of(clock, first).unwrap_or(0)), 0)
            }
            libc::SYS_futex => {
                let has = |flag: c_int| second & c_long::from(flag) != 0;
                let deadline = if !has(libc::FUTEX_WAIT_BITSET) {
                    after(read(fourth))
                } else if has(libc::FUTEX_CLOCK_REALTIME) {
                    read(fourth).saturating_sub(clock.realtime_offset.load(SeqCst))
                } else {
                    read(fourth)
                };
                let untimed = || call(number, [first, second, third, 0, fifth, sixth]);
                wait(clock, deadline, untimed).unwrap_or(TIMED_OUT)
            }
            libc::SYS_rt_sigtimedwait => {
                let take =
                    |time| call(number, [first, second, time, fourth, 0, EXEMPT.cast_signed()]);
                let signal = wait(clock, after(read(third)), || take(0));
                signal.unwrap_or_else(|| take(address(&timespec_of(0))))
            }
            libc::SYS_recvfrom => receive(clock, arguments),
            _ => std::process::abort(),
        }
    }
}

/// Returns the result of a blocking call, or `None` if the clock reaches the deadline first.
fn wait(clock: &Clock, deadline: u64, blocking_call: impl Fn() -> c_long) -> Option<c_long> {
    let own = own_wait(clock);
    // This may be a signal handler's wait inside another one.
    let outer_deadline = own.deadline.load(SeqCst);
    // The return from the handler restores the mask.
    change_mask(libc::SIG_UNBLOCK, WAKE_SIGNAL);
    // The supervisor signals only a sleeping thread, and repeats that while its deadline is due. No wake-up is lost.
    own.deadline.store(deadline, SeqCst);
    let result = loop {
        let wake_ups = own.wake_ups.load(SeqCst);
        if clock.now.load(SeqCst) >= deadline {
            break None;
        }
        let result = blocking_call();
        if result != INTERRUPTED || own.wake_ups.load(SeqCst) == wake_ups {
            break Some(result);
        }
    };
    own.deadline.store(outer_deadline, SeqCst);
    result
}

/// `poll` takes a timeout in milliseconds.
fn wait_for_events(clock: &Clock, deadline: u64, poll: impl Fn(c_long) -> c_long) -> c_long {
    wait(clock, deadline, || poll(FOREVER)).unwrap_or_else(|| poll(0))
}

/// # Safety
///
/// `remaining` must be null, or have room for a `timespec`.
unsafe fn sleep(clock: &Clock, deadline: u64, remaining: c_long) -> c_long {
    // SAFETY: `pause` has no arguments, and the caller vouches for `remaining`.
    unsafe {
        let Some(error) = wait(clock, deadline, || call(libc::SYS_pause, [0; 6])) else { return 0 };
        if let Some(remaining) = (remaining as *mut timespec).as_mut() {
            *remaining = timespec_of(deadline.saturating_sub(clock.now.load(SeqCst)));
        }
        error
    }
}

/// `recvfrom`, whose timeout is the socket's `SO_RCVTIMEO`.
///
/// # Safety
///
/// The arguments must be valid for that call.
unsafe fn receive(clock: &Clock, mut arguments: [c_long; 6]) -> c_long {
    let socket = arguments[0];
    arguments[3] |= c_long::from(libc::MSG_DONTWAIT);
    // SAFETY: the caller vouches for the arguments, and the other pointers are to local variables of the right types.
    unsafe {
        let mut result = call(libc::SYS_recvfrom, arguments);
        let flags = || call(libc::SYS_fcntl, [socket, libc::F_GETFL.into(), 0, 0, 0, 0]);
        if result != WOULD_BLOCK || flags() & c_long::from(libc::O_NONBLOCK) != 0 {
            return result;
        }
        let mut timeout: libc::timeval = zeroed();
        let mut len = libc::socklen_t::try_from(size_of_val(&timeout)).unwrap_or(0);
        let [level, name] = [libc::SOL_SOCKET, libc::SO_RCVTIMEO].map(c_long::from);
        let [value, len] = [address(&raw mut timeout), address(&raw mut len)];
        call(libc::SYS_getsockopt, [socket, level, name, value, len, 0]);
        let timeout = timespec { tv_sec: timeout.tv_sec, tv_nsec: timeout.tv_usec * 1_000 };
        let deadline = match nanoseconds(timeout) {
            0 => u64::MAX,
            timeout => clock.now.load(SeqCst).saturating_add(timeout),
        };
        let fd = c_int::try_from(socket).unwrap_or(-1);
        let mut file = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        let file = address(&raw mut file);
        while result == WOULD_BLOCK {
            result =
                match wait(clock, deadline, || call(libc::SYS_poll, [file, 1, FOREVER, 0, 0, 0])) {
                    None => break,
                    // Without a timeout, `SA_RESTART` would repeat the call.
                    Some(INTERRUPTED) if deadline != u64::MAX => INTERRUPTED,
                    Some(_) => call(libc::SYS_recvfrom, arguments),
                };
        }
        result
    }
}
