//! Compares what the runtime writes out with maintained crates. Its bare `rustc` build cannot depend on them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};
use linux_raw_sys::{errno, general, net};

#[path = "../../runtime/src/call_names.rs"]
mod call_names;
#[path = "../../runtime/src/random.rs"]
#[allow(clippy::cast_possible_truncation, reason = "as in the runtime")]
mod random;

/// The names and values of these constants of a module.
macro_rules! linux {
    ($module:ident: $($name:ident)*) => { [$((stringify!($name), i64::from($module::$name)),)*] };
}

/// The text of all files below a directory.
fn sources(path: &Path) -> String {
    fs::read_dir(path).map_or_else(
        |_| fs::read_to_string(path).unwrap(),
        |entries| entries.map(|entry| sources(&entry.unwrap().path())).collect(),
    )
}

/// Most constants are private to their modules, so their values are read from the source.
#[test]
fn constants_are_those_of_linux() {
    let text = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../runtime/src"));
    let value = |name: &str| {
        let line = text.split_once(&format!("const {name}: ")).unwrap().1.lines().next().unwrap();
        let literal = line.split([' ', ';']).nth(2).unwrap().replace("_i64", "").replace('_', "");
        let (digits, radix) = match literal.split_at_checked(2) {
            Some(("0x", digits)) => (digits, 16),
            Some(("0o", digits)) => (digits, 8),
            _ => (&*literal, 10),
        };
        i64::from_str_radix(digits, radix).unwrap()
    };
    let general = linux! { general:
        O_ACCMODE O_RDONLY O_WRONLY O_RDWR O_CREAT O_EXCL O_TRUNC O_APPEND O_NONBLOCK O_DIRECTORY O_NOFOLLOW O_CLOEXEC
        O_PATH AT_FDCWD AT_SYMLINK_NOFOLLOW AT_REMOVEDIR AT_EMPTY_PATH S_IFMT S_IFIFO S_IFCHR S_IFDIR S_IFREG S_IFLNK
        S_IFSOCK PROT_READ PROT_WRITE PROT_EXEC MAP_SHARED MAP_PRIVATE MAP_FIXED MAP_ANONYMOUS MAP_NORESERVE POLLIN
        POLLOUT POLLERR POLLHUP POLLRDHUP SIGBUS SIGKILL SIGSEGV SIGPIPE SIGALRM SIGCHLD SIGSYS SI_KERNEL BUS_ADRALN
        SA_NOCLDWAIT CLONE_VM CLONE_VFORK CLONE_THREAD CLONE_SETTLS CLONE_PARENT_SETTID CLONE_CHILD_CLEARTID
        CLONE_CHILD_SETTID SA_ONSTACK SA_RESTART SA_NODEFER SA_RESETHAND
    };
    let net = linux! { net:
        AF_UNIX AF_INET AF_INET6 SOCK_STREAM SOCK_DGRAM SOL_SOCKET SO_REUSEPORT MSG_OOB MSG_PEEK MSG_DONTWAIT
        MSG_WAITALL MSG_NOSIGNAL
    };
    // The runtime's flag lacks `O_DIRECTORY`.
    let flag = ("O_TMPFILE", general::__O_TMPFILE.into());
    for (name, expected) in general.into_iter().chain(net).chain([flag]) {
        assert_eq!(value(name), expected, "{name}");
    }

    let errors = text.split_once("\nerrors! {").unwrap().1.split_once('}').unwrap().0;
    let words: Vec<&str> = errors.split_whitespace().collect();
    let errors: BTreeMap<_, _> =
        words.chunks(2).map(|it| (it[0], it[1].parse().unwrap())).collect();
    let expected = linux! { errno:
        EPERM ENOENT ESRCH EINTR ENXIO E2BIG ENOEXEC EBADF ECHILD EAGAIN ENOMEM EACCES EFAULT EEXIST ENODEV ENOTDIR
        EISDIR EINVAL EMFILE ENOTTY EFBIG ESPIPE EPIPE ERANGE ENAMETOOLONG ENOSYS ENOTEMPTY ELOOP ENOTSOCK EMSGSIZE
        ENOPROTOOPT EOPNOTSUPP EAFNOSUPPORT EADDRINUSE ENETUNREACH ECONNRESET EISCONN ENOTCONN ETIMEDOUT ECONNREFUSED
        EBUSY ENOSPC EIDRM EPROTOTYPE EXDEV EROFS
    };
    assert_eq!(errors, expected.into());
}

/// These are the calls that the runtime implements, and the last one of each range.
#[test]
fn system_calls_have_their_numbers() {
    let calls = linux! { general:
        __NR_read __NR_write __NR_open __NR_close __NR_stat __NR_fstat __NR_lstat __NR_poll __NR_lseek __NR_mmap
        __NR_mprotect __NR_munmap __NR_brk __NR_rt_sigaction __NR_rt_sigprocmask __NR_rt_sigreturn __NR_ioctl
        __NR_pread64 __NR_pwrite64 __NR_readv __NR_writev __NR_access __NR_pipe __NR_select __NR_sched_yield __NR_mremap
        __NR_msync __NR_mincore __NR_madvise __NR_shmget __NR_shmat __NR_shmctl __NR_dup __NR_dup2 __NR_pause
        __NR_nanosleep __NR_getitimer __NR_alarm __NR_setitimer __NR_getpid __NR_sendfile __NR_socket __NR_connect
        __NR_accept __NR_sendto __NR_recvfrom __NR_sendmsg __NR_recvmsg __NR_shutdown __NR_bind __NR_listen
        __NR_getsockname __NR_getpeername __NR_socketpair __NR_setsockopt __NR_getsockopt __NR_clone __NR_fork
        __NR_vfork __NR_execve __NR_exit __NR_wait4 __NR_kill __NR_uname __NR_shmdt __NR_fcntl __NR_flock __NR_fsync
        __NR_fdatasync __NR_truncate __NR_ftruncate __NR_getcwd __NR_chdir __NR_fchdir __NR_rename __NR_mkdir __NR_rmdir
        __NR_creat __NR_link __NR_unlink __NR_symlink __NR_readlink __NR_chmod __NR_fchmod __NR_chown __NR_fchown
        __NR_lchown __NR_umask __NR_gettimeofday __NR_getrlimit __NR_getrusage __NR_sysinfo __NR_times __NR_getuid
        __NR_getgid __NR_setuid __NR_setgid __NR_geteuid __NR_getegid __NR_setpgid __NR_getppid __NR_getpgrp __NR_setsid
        __NR_setreuid __NR_setregid __NR_getgroups __NR_setresuid __NR_getresuid __NR_setresgid __NR_getresgid
        __NR_getpgid __NR_getsid __NR_capget __NR_rt_sigpending __NR_rt_sigtimedwait __NR_rt_sigsuspend __NR_sigaltstack
        __NR_utime __NR_statfs __NR_fstatfs __NR_getpriority __NR_setpriority __NR_sched_setparam __NR_sched_getparam
        __NR_sched_setscheduler __NR_sched_getscheduler __NR_sched_get_priority_max __NR_sched_get_priority_min
        __NR_mlock __NR_munlock __NR_mlockall __NR_munlockall __NR_prctl __NR_arch_prctl __NR_setrlimit __NR_sync
        __NR_gettid __NR_readahead __NR_setxattr __NR_lsetxattr __NR_fsetxattr __NR_getxattr __NR_lgetxattr
        __NR_fgetxattr __NR_listxattr __NR_llistxattr __NR_flistxattr __NR_tkill __NR_time __NR_futex
        __NR_sched_setaffinity __NR_sched_getaffinity __NR_epoll_create __NR_getdents64 __NR_set_tid_address
        __NR_fadvise64 __NR_clock_gettime __NR_clock_getres __NR_clock_nanosleep __NR_exit_group __NR_epoll_wait
        __NR_epoll_ctl __NR_tgkill __NR_utimes __NR_get_mempolicy __NR_waitid __NR_ioprio_set __NR_openat __NR_mkdirat
        __NR_fchownat __NR_newfstatat __NR_unlinkat __NR_renameat __NR_linkat __NR_symlinkat __NR_readlinkat
        __NR_fchmodat __NR_faccessat __NR_pselect6 __NR_ppoll __NR_set_robust_list __NR_sync_file_range __NR_utimensat
        __NR_epoll_pwait __NR_timerfd_create __NR_eventfd __NR_fallocate __NR_timerfd_settime __NR_timerfd_gettime
        __NR_accept4 __NR_signalfd4 __NR_eventfd2 __NR_epoll_create1 __NR_dup3 __NR_pipe2 __NR_preadv __NR_pwritev
        __NR_prlimit64 __NR_syncfs __NR_getcpu __NR_renameat2 __NR_getrandom __NR_memfd_create __NR_membarrier
        __NR_mlock2 __NR_copy_file_range __NR_preadv2 __NR_pwritev2 __NR_pkey_alloc __NR_statx __NR_rseq __NR_pidfd_open
        __NR_clone3 __NR_close_range __NR_openat2 __NR_faccessat2 __NR_epoll_pwait2 __NR_set_mempolicy_home_node
    };
    for (name, number) in calls {
        let call = call_names::syscall(number.try_into().unwrap());
        assert_eq!(call.map(call_names::Syscall::name), name.strip_prefix("__NR_"));
    }
}

#[test]
fn random_bytes_are_the_key_stream_of_chacha20() {
    for seed in [[0; 32], core::array::from_fn(|at| u8::try_from(7 * at + 1).unwrap())] {
        let (mut ours, mut expected) = (random::Random::new(&seed), [0; 64 * 300]);
        ChaCha20Rng::from_seed(seed).fill_bytes(&mut expected);
        for block in expected.as_chunks().0 {
            assert_eq!(&ours.block(), block);
        }
    }
}
