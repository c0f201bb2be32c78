//! Routes each system call. A call that is not listed fails with `ENOSYS` on every node.

use alloc::boxed::Box;
use core::fmt;

use crate::abi::{
    AT_FDCWD as CWD, AT_REMOVEDIR, AT_SYMLINK_NOFOLLOW, EAFNOSUPPORT, EINVAL, ENOSYS, EOPNOTSUPP,
    O_CLOEXEC, O_CREAT, O_RDWR, O_TRUNC, O_WRONLY, Result, Stop, USER, ensure,
};
use crate::call_names::{self, Syscall as S};
use crate::descriptors::Kind;
use crate::identity::{set_ids, uname};
use crate::io::{Buffers, read_vectors};
use crate::kernel::Kernel;
use crate::process::{FIRST_ID, VFORK};
use crate::sys::{read_words, write_u32, write_user, write_words};
use crate::time::{Period, SECOND, split};

pub(crate) type Arguments = [u64; 6];

impl Kernel {
    /// Names what the runtime does not support in the node's log, and fails.
    pub(crate) fn unsupported(&mut self, what: fmt::Arguments<'_>, error: Stop) -> Result {
        self.reply.notice(format_args!(
            "the server has used an unsupported feature, which fails on all nodes: {what}"
        ));
        Err(error)
    }

    /// The access mode of a timerfd or a signalfd.
    fn anonymous_mode(&self) -> u64 {
        if self.is_corrected { O_RDWR } else { 0 }
    }

    pub(crate) fn dispatch(&mut self, number: u64, arguments: Arguments) -> Result {
        match call_names::syscall(number) {
            Some(call) if self.is_corrected => self.corrected_call(call, arguments),
            Some(call) => self.transfer_call(call, arguments),
            None => self.unsupported(format_args!("system call {number}"), ENOSYS),
        }
    }

    pub(crate) fn transfer_call(&mut self, call: S, all @ [a, b, c, d, e, f]: Arguments) -> Result {
        let one = [[b, c]];
        let one = Buffers::User(&one);
        match call {
            S::read => self.read(a, one, None),
            S::write => self.write(a, one, None),
            S::pread64 => self.read(a, one, Some(d)),
            S::pwrite64 => self.write(a, one, Some(d)),
            S::readv => self.read(a, Buffers::User(&read_vectors(b, c)?), None),
            S::writev => self.write(a, Buffers::User(&read_vectors(b, c)?), None),
            S::preadv | S::preadv2 => self.read(
                a,
                Buffers::User(&read_vectors(b, c)?),
                Some(d).filter(|&it| it != u64::MAX),
            ),
            S::pwritev | S::pwritev2 => self.write(
                a,
                Buffers::User(&read_vectors(b, c)?),
                Some(d).filter(|&it| it != u64::MAX),
            ),
            S::sendfile => self.sendfile(a, b, c, d),
            S::sendto => self.sendto(a, one, d),
            S::recvfrom => self.recvfrom(a, one, d, if e == 0 { 0 } else { f }),
            S::sendmsg => self.sendmsg(a, b, c),
            S::recvmsg => self.recvmsg(a, b, c),
            S::getrandom => self.fill(Buffers::User(&[[a, b]]), true),

            S::epoll_ctl => self.epoll_ctl(a, b, c, d),
            S::epoll_wait => self.epoll_wait(a, b, c, self.clock.after_ms(d)),
            S::epoll_pwait => self
                .mask_for_call(e)
                .and_then(|()| self.epoll_wait(a, b, c, self.clock.after_ms(d))),
            S::epoll_pwait2 => self
                .mask_for_call(e)
                .and_then(|()| self.epoll_wait(a, b, c, self.clock.after_user(d, 1)?)),
            S::poll => self.poll(a, b, self.clock.after_ms(c)),
            S::ppoll => {
                self.mask_for_call(d).and_then(|()| self.poll(a, b, self.clock.after_user(c, 1)?))
            }
            S::select => self.select(a, [b, c, d], e, 1_000),
            S::pselect6 => {
                self.mask_for_call(if f == 0 { 0 } else { read_words::<1>(f)?[0] })?;
                self.select(a, [b, c, d], e, 1)
            }
            S::futex => self.futex(all),
            S::sched_yield => Ok(self.sched_yield()),

            S::clock_gettime => self.clock_gettime(a, b),
            S::gettimeofday => {
                write_words(a, split(self.clock.date(), 1_000)).and(write_words(b, [0]))
            }
            S::time => {
                Ok(self.clock.date() / SECOND).and_then(|now| write_words(a, [now]).map(|_| now))
            }
            S::times => write_words(a, [0; 4]).map(|_| self.clock.read() / (SECOND / 100)),
            S::clock_getres => write_words(b, [0, 1]),
            S::nanosleep => self.sleep(self.clock.after_user(a, 1)?, b),
            S::clock_nanosleep if b & 1 == 0 => self.sleep(self.clock.after_user(c, 1)?, d),
            S::clock_nanosleep => self.sleep(self.clock.at_user(c, a)?, 0),
            S::alarm => Ok(self.alarm(a)),
            S::setitimer => self.set_alarm(a, b, c),
            S::getitimer => self.set_alarm(a, 0, b),
            S::timerfd_settime => self.set_timerfd(a, b, c, d),
            S::timerfd_gettime => self.set_timerfd(a, 0, 0, b),
            _ => self.descriptor_call(call, all),
        }
    }

    fn descriptor_call(&mut self, call: S, all @ [a, b, c, d, e, _]: Arguments) -> Result {
        match call {
            S::close => self.close(a),
            S::close_range => Ok(self.close_range(a, b, c)),
            S::dup => self.duplicate(a, 0, 0),
            S::dup2 => self.duplicate_to(a, b, 0),
            S::dup3 => {
                ensure(a as u32 != b as u32, EINVAL).and_then(|()| self.duplicate_to(a, b, c))
            }
            S::fcntl => self.fcntl(a, b, c),
            S::ioctl => self.ioctl(a, b, c),
            S::flock => self.flock(a, b),
            S::pipe => self.make_pair(None, 0, a),
            S::pipe2 => self.make_pair(None, b, a),
            S::eventfd | S::eventfd2 => {
                let flags = if call == S::eventfd { 0 } else { b };
                let kind = Kind::Event { count: (a as u32).into(), is_semaphore: flags & 1 != 0 };
                self.open_description(kind, flags & !1 | O_RDWR)
            }
            S::timerfd_create => {
                let kind = Kind::Timer { period: Period::default(), count: 0, clock: a };
                self.open_description(kind, b | self.anonymous_mode())
            }
            S::signalfd4 if a as i32 == -1 => self.open_description(
                Kind::Signals { mask: read_words::<1>(b)?[0] },
                d | self.anonymous_mode(),
            ),
            S::signalfd4 => {
                let id = self.description(a)?;
                let Kind::Signals { mask } = &mut self.descriptions[id].kind else {
                    return Err(EINVAL);
                };
                read_words(b).map(|[new]| *mask = new).map(|()| a)
            }
            S::epoll_create => self.open_description(Kind::Epoll(Box::default()), O_RDWR),
            S::epoll_create1 => self.open_description(Kind::Epoll(Box::default()), a | O_RDWR),
            S::memfd_create => {
                let kind = Kind::File { inode: self.create_unnamed(0)?, offset: 0 };
                self.open_description(kind, O_RDWR | ((b & 1) * O_CLOEXEC))
            }

            S::socket => self.socket(a, b),
            S::socketpair => ensure(a as u32 == 1, EAFNOSUPPORT)
                .and_then(|()| self.make_pair(Some(b as u8 & 15), b, d)),
            S::bind => self.bind(a, b, c),
            S::listen => self.listen(a),
            S::accept => self.accept(a, b, c, 0),
            S::accept4 => self.accept(a, b, c, d),
            S::connect => self.connect(a, b, c),
            S::getsockname => self.socket_name(a, false, b, c),
            S::getpeername => self.socket_name(a, true, b, c),
            S::shutdown => self.shutdown(a, b),
            S::setsockopt => self.setsockopt(a, b, c, d),
            S::getsockopt => self.getsockopt(a, b, c, d, e),

            S::mmap => self.mmap(all),
            S::munmap => self.munmap(a, b),
            S::mprotect => self.mprotect(a, b, c),
            S::mremap => self.mremap(all),
            S::madvise => self.madvise(a, b, c),
            S::mincore => self.mincore(a, b, c),
            S::brk => Ok(self.brk(a)),
            S::shmget => self.shmget(a, b, c),
            S::shmat => self.shmat(a, b, c),
            S::shmdt => self.shmdt(a),
            S::shmctl => self.shmctl(a, b, c),
            _ => self.file_call(call, all),
        }
    }

    fn file_call(&mut self, call: S, all @ [a, b, c, d, e, _]: Arguments) -> Result {
        match call {
            S::open => self.open(CWD, a, b, c),
            S::creat => self.open(CWD, a, O_CREAT | O_WRONLY | O_TRUNC, b),
            S::openat => self.open(a, b, c, d),
            S::lseek => self.lseek(a, b, c),
            S::stat => self.stat(CWD, a, b, 0),
            S::lstat => self.stat(CWD, a, b, AT_SYMLINK_NOFOLLOW),
            S::fstat => self.stat(a, 0, b, 0),
            S::newfstatat => self.stat(a, b, c, d),
            S::statfs => self.inode_at(CWD, a, 0).and_then(|_| self.statfs(b)),
            S::fstatfs => self.description(a).and_then(|_| self.statfs(b)),
            S::access => self.access(CWD, a, b, 0),
            S::faccessat => self.access(a, b, c, 0),
            S::faccessat2 => self.access(a, b, c, d),
            S::getdents64 => self.getdents(a, b, c),
            S::getcwd => self.getcwd(a, b),
            S::chdir => self.inode_at(CWD, a, 0).and_then(|id| self.chdir(id)),
            S::fchdir => self.inode_at(a, 0, 0).and_then(|id| self.chdir(id)),
            S::mkdir => self.mkdir(CWD, a, b),
            S::mkdirat => self.mkdir(a, b, c),
            S::rmdir => self.unlink(CWD, a, AT_REMOVEDIR),
            S::unlink => self.unlink(CWD, a, 0),
            S::unlinkat => self.unlink(a, b, c),
            S::rename => self.rename([CWD, a, CWD, b], 0),
            S::renameat => self.rename([a, b, c, d], 0),
            S::renameat2 => self.rename([a, b, c, d], e),
            S::link => self.link([CWD, a, CWD, b], 0),
            S::linkat => self.link([a, b, c, d], e),
            S::symlink => self.symlink(a, CWD, b),
            S::symlinkat => self.symlink(a, b, c),
            S::readlink => self.readlink(CWD, a, b, c),
            S::readlinkat => self.readlink(a, b, c, d),
            S::chmod => self.chmod(CWD, a, b),
            S::fchmod => self.chmod(a, 0, b),
            S::fchmodat => self.chmod(a, b, c),
            S::chown => self.inode_at(CWD, a, 0).map(|_| 0),
            S::lchown => self.inode_at(CWD, a, AT_SYMLINK_NOFOLLOW).map(|_| 0),
            S::fchownat => self.inode_at(a, b, e).map(|_| 0),
            S::utime => self.set_times(CWD, a, b, 0, 0),
            S::utimes => self.set_times(CWD, a, b, 1_000, 0),
            S::utimensat => self.set_times(a, b, c, 1, d),
            S::truncate => self.inode_at(CWD, a, 0).and_then(|id| self.truncate(id, b)),
            S::ftruncate => self.writable_file(a).and_then(|id| self.truncate(id, b)),
            S::fallocate => self.fallocate(a, b, c, d),
            S::umask => {
                Ok(core::mem::replace(&mut self.processes[self.process].umask, a as u32 & 0o777)
                    .into())
            }
            // The replicated log provides durability, and not the server's files.
            S::fsync
            | S::fdatasync
            | S::syncfs
            | S::sync_file_range
            | S::fadvise64
            | S::readahead
            | S::fchown => self.description(a).map(|_| 0),
            S::getxattr
            | S::lgetxattr
            | S::fgetxattr
            | S::setxattr
            | S::lsetxattr
            | S::fsetxattr => Err(EOPNOTSUPP),
            S::listxattr | S::llistxattr | S::flistxattr => Ok(0),
            _ => self.process_call(call, all),
        }
    }

    fn process_call(&mut self, call: S, all @ [a, b, c, d, e, _]: Arguments) -> Result {
        let process = &self.processes[self.process];
        match call {
            S::clone => self.clone_task([a, b, c, d, e]),
            S::fork => self.clone_task([0; 5]),
            S::vfork => self.clone_task([VFORK, 0, 0, 0, 0]),
            S::execve => self.execve(a, b, c),
            S::exit => self.exit_thread(a),
            S::exit_group => self.exit_process(a),
            S::wait4 => self.wait4(a, b, c, d),
            S::waitid => self.waitid(a, b, c, d),
            S::getpid => Ok(process.id.into()),
            S::gettid => Ok(self.me().id.into()),
            S::getppid => Ok(process.parent.map_or(1, |parent| self.processes[parent].id.into())),
            S::getpgrp => Ok(process.group.into()),
            S::getpgid => Ok(self.processes[self.find_process(a)?].group.into()),
            S::getsid => Ok(FIRST_ID.into()),
            S::setpgid => self.set_group(a, b).map(|_| 0),
            S::setsid => self.set_group(0, 0),
            S::set_tid_address => {
                self.me().clear_id_at = a;
                Ok(self.me().id.into())
            }
            S::arch_prctl => self.arch_prctl(a, b),
            S::prctl => self.prctl(a, b),

            S::rt_sigaction => self.sigaction(a, b, c),
            S::rt_sigprocmask => self.sigprocmask(a, b, c),
            S::rt_sigreturn => self.sigreturn(),
            S::rt_sigpending => write_words(a, [self.pending()]),
            S::rt_sigsuspend => self.sigsuspend(a),
            S::pause => self.sigsuspend(0),
            S::rt_sigtimedwait => self.sigtimedwait(a, b, c),
            S::sigaltstack => self.sigaltstack(a, b),
            S::kill => self.kill(a, b),
            S::tkill => self.tkill(a, b),
            S::tgkill => self.tkill(b, c),
            _ => self.machine_call(call, all),
        }
    }

    fn machine_call(&mut self, call: S, all @ [a, b, c, d, ..]: Arguments) -> Result {
        match call {
            S::getuid | S::geteuid | S::getgid | S::getegid => Ok(USER),
            S::getresuid | S::getresgid => {
                [a, b, c].into_iter().try_fold(0, |_, at| write_u32(at, USER as u32))
            }
            S::setuid | S::setgid => set_ids(&all[..1]),
            S::setreuid | S::setregid => set_ids(&all[..2]),
            S::setresuid | S::setresgid => set_ids(&all[..3]),
            S::capget => write_words(b, [0; 3]),
            S::uname => uname(a),
            S::sysinfo => self.sysinfo(a),
            S::getrusage => self.getrusage(b),
            S::getrlimit => self.prlimit(a, 0, b),
            S::setrlimit => self.prlimit(a, b, 0),
            S::prlimit64 => self.prlimit(b, c, d),
            S::sched_getaffinity => write_user(c, &1_u64.to_le_bytes()).map(|()| 8),
            S::getcpu => write_u32(a, 0).and(write_u32(b, 0)),
            S::sched_getparam => write_u32(b, 0),
            S::getpriority => Ok(20),
            // With one CPU and no real resources, these have nothing to do.
            S::getgroups
            | S::setpriority
            | S::sched_setaffinity
            | S::sched_setparam
            | S::sched_setscheduler
            | S::sched_getscheduler
            | S::sched_get_priority_max
            | S::sched_get_priority_min
            | S::set_robust_list
            | S::mlock
            | S::mlock2
            | S::munlock
            | S::mlockall
            | S::munlockall
            | S::msync
            | S::sync
            | S::ioprio_set => Ok(0),
            // Libraries try these and then use another way, so they need no notice.
            S::clone3
            | S::rseq
            | S::statx
            | S::membarrier
            | S::copy_file_range
            | S::openat2
            | S::pidfd_open
            | S::get_mempolicy
            | S::pkey_alloc => Err(ENOSYS),
            _ => self.unsupported(format_args!("system call {}", call.name()), ENOSYS),
        }
    }
}
