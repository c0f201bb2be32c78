//! Constants and result types of the Linux ABI on x86-64.

/// Why a system call has no result.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stop {
    Error(u16),
    /// The thread waits, and then executes the call again (D3).
    Blocked,
    /// The call has replaced the thread's registers, or ended the thread.
    Diverted,
}

pub(crate) type Result<T = u64> = core::result::Result<T, Stop>;

/// Fails with `error` unless the condition holds.
pub(crate) fn ensure(condition: bool, error: Stop) -> Result<()> {
    if condition { Ok(()) } else { Err(error) }
}

macro_rules! errors {
    ($($name:ident $number:literal)*) => { $(pub(crate) const $name: Stop = Stop::Error($number);)* };
}

errors! {
    EPERM 1 ENOENT 2 ESRCH 3 EINTR 4 ENXIO 6 E2BIG 7 ENOEXEC 8 EBADF 9 ECHILD 10 EAGAIN 11 ENOMEM 12 EACCES 13 EFAULT 14
    EBUSY 16 EXDEV 18 ENOSPC 28 EROFS 30 EIDRM 43 EPROTOTYPE 91
    EEXIST 17 ENODEV 19 ENOTDIR 20 EISDIR 21 EINVAL 22 EMFILE 24 ENOTTY 25 EFBIG 27 ESPIPE 29 EPIPE 32 ERANGE 34
    ENAMETOOLONG 36 ENOSYS 38 ENOTEMPTY 39 ELOOP 40 ENOTSOCK 88 EMSGSIZE 90 ENOPROTOOPT 92 EOPNOTSUPP 95
    EAFNOSUPPORT 97 EADDRINUSE 98 ENETUNREACH 101 ECONNRESET 104 EISCONN 106 ENOTCONN 107 ETIMEDOUT 110 ECONNREFUSED 111
}

pub(crate) const PAGE: u64 = 4096;

pub(crate) fn page_up(len: u64) -> u64 {
    len.saturating_add(PAGE - 1) & !(PAGE - 1)
}

pub(crate) const O_ACCMODE: u64 = 3;
pub(crate) const O_RDONLY: u64 = 0;
pub(crate) const O_WRONLY: u64 = 1;
pub(crate) const O_RDWR: u64 = 2;
pub(crate) const O_CREAT: u64 = 0o100;
pub(crate) const O_EXCL: u64 = 0o200;
pub(crate) const O_TRUNC: u64 = 0o1000;
pub(crate) const O_APPEND: u64 = 0o2000;
pub(crate) const O_NONBLOCK: u64 = 0o4000;
pub(crate) const O_DIRECTORY: u64 = 0o200_000;
pub(crate) const O_NOFOLLOW: u64 = 0o400_000;
pub(crate) const O_CLOEXEC: u64 = 0o2_000_000;
pub(crate) const O_PATH: u64 = 0o10_000_000;
pub(crate) const O_TMPFILE: u64 = 0o20_000_000;

pub(crate) const AT_FDCWD: u64 = -100_i64 as u64;
pub(crate) const AT_SYMLINK_NOFOLLOW: u64 = 0x100;
pub(crate) const AT_REMOVEDIR: u64 = 0x200;
pub(crate) const AT_EMPTY_PATH: u64 = 0x1000;

pub(crate) const S_IFMT: u32 = 0o170_000;
pub(crate) const S_IFIFO: u32 = 0o010_000;
pub(crate) const S_IFCHR: u32 = 0o020_000;
pub(crate) const S_IFDIR: u32 = 0o040_000;
pub(crate) const S_IFREG: u32 = 0o100_000;
pub(crate) const S_IFLNK: u32 = 0o120_000;
pub(crate) const S_IFSOCK: u32 = 0o140_000;

pub(crate) const PROT_READ: u64 = 1;
pub(crate) const PROT_WRITE: u64 = 2;
pub(crate) const PROT_EXEC: u64 = 4;
pub(crate) const MAP_SHARED: u64 = 1;
pub(crate) const MAP_PRIVATE: u64 = 2;
pub(crate) const MAP_FIXED: u64 = 0x10;
pub(crate) const MAP_ANONYMOUS: u64 = 0x20;
pub(crate) const MAP_NORESERVE: u64 = 0x4000;

pub(crate) const POLLIN: u32 = 1;
pub(crate) const POLLOUT: u32 = 4;
pub(crate) const POLLERR: u32 = 8;
pub(crate) const POLLHUP: u32 = 0x10;
pub(crate) const POLLRDHUP: u32 = 0x2000;

pub(crate) const SIGBUS: u8 = 7;
pub(crate) const SIGKILL: u8 = 9;
pub(crate) const SIGSEGV: u8 = 11;
pub(crate) const SIGPIPE: u8 = 13;
pub(crate) const SIGALRM: u8 = 14;
pub(crate) const SIGCHLD: u8 = 17;
pub(crate) const SIGSYS: u8 = 31;

/// The server's user and group.
pub(crate) const USER: u64 = 1000;

/// The general registers, in the order of `mcontext_t`, and the SSE registers.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(16))]
pub(crate) struct Registers {
    pub(crate) general: [u64; 18],
    pub(crate) xmm: [u64; 32],
}

impl Registers {
    pub(crate) const ZERO: Self = Self { general: [0; 18], xmm: [0; 32] };
}

pub(crate) const R8: usize = 0;
pub(crate) const R9: usize = 1;
pub(crate) const R10: usize = 2;
pub(crate) const R11: usize = 3;
pub(crate) const RDI: usize = 8;
pub(crate) const RSI: usize = 9;
pub(crate) const RBX: usize = 11;
pub(crate) const RDX: usize = 12;
pub(crate) const RAX: usize = 13;
pub(crate) const RCX: usize = 14;
pub(crate) const RSP: usize = 15;
pub(crate) const RIP: usize = 16;
pub(crate) const FLAGS: usize = 17;
/// The flags of a new program or signal handler.
pub(crate) const INITIAL_FLAGS: u64 = 0x202;
