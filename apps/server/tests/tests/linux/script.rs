//! Draws sequences of calls from grammar.txt, and translates them for programs/calls.c.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use linux_raw_sys::{errno, general, net};
use testing::Random;

/// The random steps of a sequence.
const STEPS: usize = 40;

macro_rules! table {
    ($($module:ident: $($name:ident)*;)*) => {
        BTreeMap::from([$($((stringify!($name), i64::from($module::$name)),)*)*])
    };
}

static CONSTANTS: LazyLock<BTreeMap<&str, i64>> = LazyLock::new(|| {
    let mut all = table! {
        general:
        __NR_accept __NR_accept4 __NR_access __NR_alarm __NR_bind __NR_chdir __NR_chmod __NR_chown __NR_clock_gettime
        __NR_close __NR_close_range __NR_connect __NR_dup __NR_dup2 __NR_dup3 __NR_epoll_create __NR_epoll_create1
        __NR_epoll_ctl __NR_epoll_wait __NR_eventfd2 __NR_fallocate __NR_fchdir __NR_fchmod __NR_fchown __NR_fcntl
        __NR_flock __NR_fstat __NR_fsync __NR_ftruncate __NR_getcwd __NR_getdents64 __NR_getitimer __NR_getpeername
        __NR_getpgid __NR_getppid __NR_getpriority __NR_getrlimit __NR_getsid __NR_getsockname __NR_getsockopt
        __NR_inotify_init __NR_ioctl __NR_kill __NR_link __NR_linkat __NR_listen __NR_lseek __NR_mkdir __NR_mkdirat
        __NR_mknod __NR_nanosleep __NR_newfstatat __NR_open __NR_openat __NR_pipe2 __NR_poll __NR_prctl __NR_pread64
        __NR_prlimit64 __NR_pwrite64 __NR_read __NR_readlink __NR_readv __NR_recvfrom __NR_recvmsg __NR_rename
        __NR_renameat2 __NR_rmdir __NR_rt_sigaction __NR_rt_sigpending __NR_rt_sigprocmask __NR_rt_sigqueueinfo
        __NR_rt_sigtimedwait __NR_select __NR_semctl __NR_semop __NR_semtimedop __NR_sendfile __NR_sendmsg __NR_sendto
        __NR_setgroups __NR_setitimer __NR_setpgid __NR_setpriority __NR_setrlimit __NR_setsid __NR_setsockopt
        __NR_shutdown __NR_signalfd4 __NR_socket __NR_socketpair __NR_stat __NR_symlink __NR_tgkill __NR_timer_create
        __NR_timer_delete __NR_timer_getoverrun __NR_timer_gettime __NR_timer_settime __NR_timerfd_create
        __NR_timerfd_gettime __NR_timerfd_settime __NR_truncate __NR_umask __NR_unlink __NR_unlinkat __NR_utimensat
        __NR_utimes __NR_wait4 __NR_waitid __NR_write __NR_writev
        __NR_fork __NR_memfd_create __NR_mmap __NR_mprotect __NR_mremap __NR_munmap __NR_shmget
        AT_FDCWD AT_REMOVEDIR AT_SYMLINK_FOLLOW AT_SYMLINK_NOFOLLOW CLOCK_MONOTONIC CLOCK_REALTIME EFD_SEMAPHORE EPOLLIN
        EPOLLOUT EPOLLONESHOT EPOLL_CTL_ADD EPOLL_CTL_DEL EPOLL_CTL_MOD F_DUPFD F_DUPFD_CLOEXEC F_GETFD F_GETFL F_GETLK
        F_GETPIPE_SZ F_OFD_SETLK F_RDLCK F_SETFD F_SETFL F_SETLK F_UNLCK F_WRLCK LOCK_EX LOCK_NB LOCK_SH LOCK_UN
        O_APPEND O_CLOEXEC O_CREAT O_DIRECTORY O_EXCL O_NOFOLLOW O_NONBLOCK O_PATH O_RDONLY O_RDWR O_SYNC O_TRUNC
        O_WRONLY POLLIN POLLOUT POLLRDHUP P_ALL P_PID RENAME_EXCHANGE RENAME_NOREPLACE RLIMIT_FSIZE RLIMIT_NOFILE
        SA_NODEFER SA_RESTORER SA_SIGINFO SEEK_CUR SEEK_END SEEK_SET SIGALRM SIGEV_NONE SIGEV_SIGNAL SIGKILL SIGPIPE
        SIGSTOP SIGTERM SIGUSR1 SIGUSR2 SIG_BLOCK SIG_UNBLOCK SI_QUEUE S_IFIFO S_IFREG S_IFSOCK TFD_TIMER_ABSTIME
        UTIME_NOW UTIME_OMIT WEXITED WNOHANG WNOWAIT WSTOPPED;
        net:
        AF_INET AF_NETLINK AF_UNIX MSG_DONTWAIT MSG_NOSIGNAL MSG_OOB MSG_PEEK SCM_RIGHTS SHUT_RD SHUT_WR SOCK_DGRAM
        SOCK_SEQPACKET SOCK_STREAM SOL_SOCKET SO_ACCEPTCONN SO_DOMAIN SO_ERROR SO_KEEPALIVE SO_LINGER SO_PEERCRED
        SO_PROTOCOL SO_TYPE TCP_NODELAY;
    };
    // The crate lacks these, or has them under other names and features.
    all.extend([
        ("FIONREAD", 0x541b),
        ("IPPROTO_TCP", 6),
        ("SOCK_NONBLOCK", 0o4000),
        ("SO_RCVTIMEO", 20),
    ]);
    all.extend([("GETALL", 13), ("SETVAL", 16), ("IPC_NOWAIT", 0o4000), ("SEM_UNDO", 0x1000)]);
    all
});

pub(super) static ERRORS: LazyLock<BTreeMap<&str, i64>> = LazyLock::new(|| {
    table! { errno:
        EACCES EADDRINUSE EAFNOSUPPORT EAGAIN EBADF EBUSY ECHILD ECONNREFUSED ECONNRESET EEXIST EFBIG EINPROGRESS EINTR
        EINVAL EISCONN EISDIR ELOOP EMFILE ENOENT ENOSYS ENOTCONN ENOTDIR ENOTEMPTY ENOTSOCK ENOTTY ENXIO EOPNOTSUPP
        EPERM EPIPE EPROTOTYPE ERANGE ESPIPE ESRCH ENOMEM ENOSPC;
    }
});

#[derive(Default)]
struct Grammar {
    choices: BTreeMap<&'static str, Vec<&'static str>>,
    families: Vec<Vec<&'static str>>,
}

static GRAMMAR: LazyLock<Grammar> = LazyLock::new(|| {
    let text: &str = std::fs::read_to_string(super::beside("grammar.txt")).unwrap().leak();
    let mut grammar = Grammar::default();
    for line in text.lines().filter(|it| !it.is_empty() && !it.starts_with('#')) {
        if let Some((name, choices)) = line.strip_prefix('<').and_then(|it| it.split_once("> = ")) {
            grammar.choices.insert(name, choices.split(" / ").collect());
        } else if line.starts_with('[') {
            grammar.families.push(Vec::new());
        } else {
            grammar.families.last_mut().unwrap().push(line);
        }
    }
    grammar
});

fn expand(random: &mut Random, template: &str) -> String {
    let Some((before, rest)) = template.split_once('<') else { return template.to_owned() };
    let (name, after) = rest.split_once('>').unwrap();
    let choice = random.one_of(&GRAMMAR.choices[name]);
    [before.to_owned(), expand(random, choice), expand(random, after)].concat()
}

/// Steps, each of one or more calls. Shrinking keeps the first step, and the calls of a step together.
#[derive(Clone, Debug)]
pub(super) struct Sequence(pub(super) Vec<String>);

impl Sequence {
    /// The seeds take turns among the families.
    pub(super) fn of(seed: u64) -> Self {
        let families = &GRAMMAR.families;
        let steps = &families[usize::try_from(seed % families.len() as u64).unwrap()];
        let random = &mut Random::new(seed);
        let drawn = (0..STEPS).map(|_| random.one_of(&steps[1..]));
        let templates: Vec<&str> = [steps[0]].into_iter().chain(drawn).collect();
        Self(templates.into_iter().map(|template| expand(random, template)).collect())
    }

    /// The lines of its script, before their translation.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        ["begin"].into_iter().chain(self.0.iter().flat_map(|step| step.split("; ")))
    }
}

fn number(word: &str) -> Option<i64> {
    let radix = |prefix, radix| i64::from_str_radix(word.strip_prefix(prefix)?, radix).ok();
    CONSTANTS.get(word).copied().or(radix("0x", 16)).or(radix("0o", 8)).or(word.parse().ok())
}

/// `A|B` joins flags. `A:B` packs two 32-bit numbers into a word, and `A,B,C,D` up to four 16-bit ones.
fn value(word: &str) -> Option<i64> {
    for (separator, bits) in [(':', 32), (',', 16)] {
        if word.contains(separator) {
            let mut parts = word.rsplit(separator);
            return parts
                .try_fold(0, |all, part| Some(all << bits | value(part)? & ((1 << bits) - 1)));
        }
    }
    word.split('|').try_fold(0, |all, flag| Some(all | number(flag)?))
}

/// Replaces the names of calls and constants by their numbers.
pub(super) fn translate(line: &str) -> String {
    let line = line.split(" #").next().unwrap();
    if line == "begin" || line.starts_with(['{', '}']) {
        return format!("{line}\n");
    }
    let (mut words, mark) =
        (line.trim_start_matches('=').split(' '), &line[..line.starts_with('=').into()]);
    let mut text = format!("{mark}{}", CONSTANTS[&*format!("__NR_{}", words.next().unwrap())]);
    for word in words {
        let is_literal =
            word.starts_with(|it: char| it.is_ascii_lowercase() || "\"$>[]".contains(it));
        text.push(' ');
        text += &if is_literal {
            word.to_owned()
        } else {
            value(word).unwrap_or_else(|| panic!("{word} in {line}")).to_string()
        };
    }
    text + "\n"
}
