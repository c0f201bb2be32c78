//! The corrected rules: the checks of arguments that the original ones lack, and the calls that they add or replace.
//!
//! Logs of release 0.2.0 need the original rules (D6). Smaller corrections test `Kernel::is_corrected` in place.

use crate::abi::{
    AT_FDCWD as CWD, AT_REMOVEDIR, AT_SYMLINK_NOFOLLOW, EBADF, EINVAL, EISDIR, ENODEV, EOPNOTSUPP,
    EPERM, ESPIPE, ESRCH, O_ACCMODE, O_CLOEXEC, O_NONBLOCK, O_PATH, O_RDONLY, Result, USER, ensure,
};
use crate::call_names::Syscall as S;
use crate::descriptors::Kind;
use crate::dispatch::Arguments;
use crate::kernel::Kernel;
use crate::sys::write_words;

const O_DIRECT: u64 = 0o40_000;
const CREATION: u64 = O_CLOEXEC | O_NONBLOCK;

/// Whether an `int` has no other bits than these.
fn only(flags: u64, known: u64) -> bool {
    flags as u32 & !(known as u32) == 0
}

/// The checks that depend on the arguments alone. Linux makes them first.
fn is_valid(call: S, [a, b, c, d, e, _]: Arguments) -> bool {
    match call {
        S::pread64 | S::pwrite64 => d as i64 >= 0,
        S::truncate | S::ftruncate => b as i64 >= 0,
        S::readlink => c as i32 > 0,
        S::readlinkat => d as i32 > 0,
        S::access => only(b, 7),
        S::faccessat | S::faccessat2 => only(c, 7),
        S::unlinkat => only(c, AT_REMOVEDIR),
        S::renameat2 => e as u32 <= 2,
        S::flock => matches!(b as u32 & !4, 1 | 2 | 8),
        S::dup3 => only(c, O_CLOEXEC),
        S::close_range => a as u32 <= b as u32 && only(c, 6),
        S::pipe2 => only(b, CREATION | O_DIRECT),
        S::eventfd2 => only(b, CREATION | 1),
        S::timerfd_create => matches!(a as u32, 0 | 1 | 7..=9) && only(b, CREATION),
        S::timerfd_settime => only(b, 3),
        S::epoll_create => a as i32 > 0,
        S::epoll_create1 => only(a, O_CLOEXEC),
        S::epoll_wait | S::epoll_pwait | S::epoll_pwait2 => c as i32 > 0,
        S::signalfd4 => c == 8 && only(d, CREATION),
        S::socket | S::socketpair => only(b, CREATION | 15),
        S::rt_sigaction | S::rt_sigprocmask | S::rt_sigtimedwait => d == 8,
        S::wait4 => only(c, 0xe000_000b),
        S::waitid => only(d, 0xe100_000f) && d & 0xe != 0,
        S::clock_gettime | S::clock_getres => matches!(a as i32, i32::MIN..=9 | 11),
        _ => true,
    }
}

/// Whether the first argument is a descriptor that must not have `O_PATH`.
fn needs_open_file(call: S, b: u64) -> bool {
    match call {
        // The commands that work on the descriptor itself, and F_GETFL.
        S::fcntl => !matches!(b as u32, 0..=3 | 1030),
        S::utimensat => b == 0,
        S::lseek | S::ioctl | S::flock | S::fchmod | S::fchown | S::getdents64 => true,
        S::pread64 | S::pwrite64 | S::ftruncate | S::fallocate | S::fsync | S::fdatasync => true,
        _ => false,
    }
}

impl Kernel {
    /// The checks that depend on what the first argument names.
    fn check_descriptor(&mut self, call: S, [fd, b, c, d, ..]: Arguments) -> Result<()> {
        let id = self.description(fd)?;
        let (kind, flags) = (&self.descriptions[id].kind, self.descriptions[id].flags);
        let (is_writable, is_file) =
            (flags & O_ACCMODE != O_RDONLY, matches!(kind, Kind::File { .. }));
        let is_directory = matches!(kind, Kind::Directory { .. });
        ensure(flags & O_PATH == 0, EBADF)?;
        match call {
            S::pread64 if is_directory => Err(EISDIR),
            S::pread64 | S::pwrite64 => {
                ensure(is_file || is_directory || matches!(kind, Kind::Device(_)), ESPIPE)
            }
            S::lseek => ensure(c as u32 <= 4, EINVAL),
            S::ftruncate => ensure(is_writable, EINVAL),
            S::fsync | S::fdatasync => ensure(is_file || is_directory, EINVAL),
            S::fallocate => {
                ensure(c as i64 >= 0 && d as i64 > 0, EINVAL)?;
                ensure(is_writable, EBADF)?;
                ensure(is_file, if kind.is_pipe() { ESPIPE } else { ENODEV })
            }
            S::utimensat => ensure(b != 0 || d as u32 == 0, EINVAL),
            _ => Ok(()),
        }
    }

    pub(crate) fn corrected_call(
        &mut self,
        call: S,
        all @ [a, b, c, d, e, _]: Arguments,
    ) -> Result {
        ensure(is_valid(call, all), EINVAL)?;
        if needs_open_file(call, b) {
            self.check_descriptor(call, all)?;
        }
        match call {
            S::fcntl if matches!(b as u32, 0 | 1030) => {
                self.description(a)?;
                ensure(u64::from(c as u32) < self.processes[self.process].files_max, EINVAL)?;
                self.fcntl(a, b, c)
            }
            S::dup2 if a as u32 == b as u32 => self.description(a).map(|_| (b as u32).into()),
            S::rename => self.move_entry([CWD, a, CWD, b], 0),
            S::renameat => self.move_entry([a, b, c, d], 0),
            S::renameat2 => self.move_entry([a, b, c, d], e),
            S::mknod => self.mknod(CWD, a, b),
            S::mknodat => self.mknod(a, b, c),
            S::chown => self.chown(CWD, a, 0),
            S::lchown => self.chown(CWD, a, AT_SYMLINK_NOFOLLOW),
            S::fchown => self.chown(a, 0, 0),
            S::fchownat => self.chown(a, b, e),
            S::utime => self.set_both_times([CWD, a, b], 0, 0),
            S::utimes => self.set_both_times([CWD, a, b], 1_000, 0),
            S::futimesat => self.set_both_times([a, b, c], 1_000, 0),
            S::utimensat => self.set_both_times([a, b, c], 1, d),
            S::removexattr | S::lremovexattr | S::fremovexattr => Err(EOPNOTSUPP),
            S::setsockopt => self.set_option([a, b, c, d, e]),
            S::getsockopt => self.get_option([a, b, c, d, e]),
            _ => self.corrected_process_call(call, all),
        }
    }

    fn corrected_process_call(&mut self, call: S, all @ [a, b, c, d, ..]: Arguments) -> Result {
        match call {
            S::getsid => Ok(self.processes[self.find_process(a)?].session.into()),
            S::setsid => self.begin_session(),
            S::setpgid => self.join_group(a, b),
            S::getrlimit => self.change_limit([0, a, 0, b]),
            S::setrlimit => self.change_limit([0, a, b, 0]),
            S::prlimit64 => self.change_limit([a, b, c, d]),
            S::prctl if matches!(a as u32, 1 | 2) => self.parent_death_signal(a, b),
            S::rt_sigpending => write_words(a, [self.pending() & self.me().signals.mask]),
            S::rt_sigqueueinfo => self.queue_signal(a, b, c),
            S::tgkill => {
                let (process, thread) = (self.find_process(a)?, b as u32);
                self.threads.find(|it| it.id == thread && it.process == process).ok_or(ESRCH)?;
                self.tkill(b, c)
            }
            S::timer_create => self.create_timer(a, b, c),
            S::timer_settime => self.set_timer([a, b, c, d]),
            S::timer_gettime => self.set_timer([a, 0, 0, b]),
            S::timer_getoverrun => self.timer_overrun(a),
            S::timer_delete => self.delete_timer(a),
            S::semget => self.semget(a, b, c),
            S::semop => self.semop([a, b, c, 0]),
            S::semtimedop => self.semop([a, b, c, d]),
            S::semctl => self.semctl([a, b, c, d]),
            S::setfsuid | S::setfsgid => Ok(USER),
            // The server's user has no privileges.
            S::setgroups
            | S::chroot
            | S::mount
            | S::umount2
            | S::sethostname
            | S::setdomainname
            | S::settimeofday
            | S::clock_settime => Err(EPERM),
            _ => self.transfer_call(call, all),
        }
    }
}
