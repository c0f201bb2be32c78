//! Real system calls, and access to the server's memory and registers.
//!
//! No Rust reference points into the server's memory. The functions that take its addresses are therefore safe, as long
//! as they refuse the runtime's own range.

use core::arch::{asm, global_asm};

use crate::abi::{EFAULT, MAP_ANONYMOUS, MAP_FIXED, MAP_NORESERVE, MAP_PRIVATE, Result, ensure};

/// The range of the runtime's program, its heap and its scratch memory.
pub(crate) const RUNTIME_START: u64 = 0x2000_0000_0000;
pub(crate) const RUNTIME_END: u64 = 0x2100_0000_0000;
/// The server's addresses are below this one. Linux places the real stack and vDSO above it.
pub(crate) const USER_END: u64 = 0x6000_0000_0000;

/// A result of Linux: a value or an error number.
pub(crate) type Raw = core::result::Result<u64, u16>;

/// # Safety
///
/// The call must not touch memory that Rust uses, except through pointers that are valid for it.
pub(crate) unsafe fn syscall<const N: usize>(number: u64, given: [u64; N]) -> Raw {
    let mut all = [0; 6];
    all[..N].copy_from_slice(&given);
    loop {
        let result: i64;
        // SAFETY: The caller vouches for the call. The instruction changes only these registers.
        unsafe {
            asm!("syscall", inlateout("rax") number => result, in("rdi") all[0], in("rsi") all[1], in("rdx") all[2],
                in("r10") all[3], in("r8") all[4], in("r9") all[5], lateout("rcx") _, lateout("r11") _, options(nostack));
        }
        match result {
            -4 => {}
            -4095..0 => return Err(-result as u16),
            _ => return Ok(result as u64),
        }
    }
}

/// An argument of a system call, with the right that the kernel needs for it.
pub(crate) enum Argument<'a> {
    Number(u64),
    Input(&'a [u8]),
    Output(&'a mut [u8]),
}

/// The calls on files. Each takes the length of a buffer in the argument after it, or has a buffer of a fixed size.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum FileCall {
    Read = 0,
    Write = 1,
    Open = 2,
    Close = 3,
    Status = 6,
    Seek = 8,
    ReadAt = 17,
    WriteAt = 18,
    Lock = 73,
    Truncate = 77,
    MakeDirectory = 83,
    Link = 86,
    Unlink = 87,
    Symlink = 88,
    ReadLink = 89,
    Chmod = 90,
    List = 217,
    SetTimes = 235,
}

/// Makes a call on files. A buffer's length is added as the next argument where the call takes one.
pub(crate) fn file_call<const N: usize>(call: FileCall, arguments: [Argument<'_>; N]) -> Raw {
    use FileCall::{List, Read, ReadAt, ReadLink, SetTimes, Status, Write, WriteAt};
    // What the call reads or writes through each argument: a path, a buffer and its length, a struct, or nothing.
    let (has_path, second) = match call {
        Read | Write | ReadAt | WriteAt | List => (false, Some(None)),
        ReadLink => (true, Some(None)),
        Status => (true, Some(Some(144))),
        SetTimes => (true, Some(Some(32))),
        FileCall::Link | FileCall::Symlink => (true, Some(Some(1))),
        FileCall::Open | FileCall::MakeDirectory | FileCall::Unlink | FileCall::Chmod => {
            (true, None)
        }
        FileCall::Close | FileCall::Seek | FileCall::Lock | FileCall::Truncate => (false, None),
    };
    let writes = matches!(call, Read | ReadAt | ReadLink | Status | List);
    let (mut words, mut count) = ([0; 6], 0);
    for (index, argument) in arguments.into_iter().enumerate() {
        let is_path = (index == 0 && has_path) || (index == 1 && second == Some(Some(1)));
        let is_buffer = index == 1 && second.is_some() && !is_path;
        let (word, len) = match argument {
            Argument::Number(number) if !is_path && !is_buffer => (number, 0),
            Argument::Input(path) if is_path && path.ends_with(&[0]) => (path.as_ptr() as u64, 0),
            Argument::Input(bytes) if is_buffer && !writes => (bytes.as_ptr() as u64, bytes.len()),
            Argument::Output(bytes) if is_buffer => (bytes.as_mut_ptr() as u64, bytes.len()),
            _ => unreachable!("a wrong argument for {call:?}"),
        };
        words[count] = word;
        count += 1;
        match second {
            Some(None) if is_buffer => (words[count], count) = (len as u64, count + 1),
            Some(Some(size)) if is_buffer => assert!(len >= size),
            _ => {}
        }
    }
    // SAFETY: Each pointer was checked against what the call does with it. A missing argument is a null pointer.
    unsafe { syscall(call as u64, words) }
}

pub(crate) fn is_user(address: u64, len: u64) -> bool {
    let end = address.saturating_add(len);
    end <= RUNTIME_START || (address >= RUNTIME_END && end <= USER_END)
}

// The fault handler continues at `copy_failed` after a fault at `copy_instruction`.
global_asm!(
    ".globl copy_checked, copy_instruction, copy_failed",
    "copy_checked: mov rcx, rdx",
    "copy_instruction: rep movsb",
    "mov eax, 1",
    "ret",
    "copy_failed: xor eax, eax",
    "ret",
);

unsafe extern "C" {
    fn copy_checked(to: u64, from: u64, len: usize) -> bool;
}

pub(crate) fn read_user(address: u64, bytes: &mut [u8]) -> Result<()> {
    ensure(is_user(address, bytes.len() as u64), EFAULT)?;
    // SAFETY: The target is a slice, and a fault at the source returns false.
    ensure(unsafe { copy_checked(bytes.as_mut_ptr() as u64, address, bytes.len()) }, EFAULT)
}

pub(crate) fn write_user(address: u64, bytes: &[u8]) -> Result<()> {
    ensure(is_user(address, bytes.len() as u64), EFAULT)?;
    // SAFETY: The target is the server's, and a fault at it returns false.
    ensure(unsafe { copy_checked(address, bytes.as_ptr() as u64, bytes.len()) }, EFAULT)
}

/// The calls whose first two arguments are a range of the server's memory.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MemoryCall {
    Map = 9,
    Protect = 10,
    Unmap = 11,
    Advise = 28,
}

pub(crate) fn memory_call(call: MemoryCall, address: u64, len: u64, [c, d, e, f]: [u64; 4]) -> Raw {
    assert!(is_user(address, len));
    // SAFETY: The range is the server's. A new mapping is in that range or at an unused address.
    unsafe { syscall(call as u64, [address, len, c, d, e, f]) }
}

pub(crate) fn move_mapping(from: u64, len: u64, to: u64, new_len: u64) -> Raw {
    assert!(is_user(from, len) && is_user(to, new_len));
    // SAFETY: Both ranges are the server's. The call is `mremap` to a fixed address.
    unsafe { syscall(25, [from, len, new_len, 3, to]) }
}

/// Calls `body` with zeroed memory that is private to this process, unlike the heap.
pub(crate) fn with_private_words<T>(count: usize, body: impl FnOnce(&mut [u64]) -> T) -> Option<T> {
    const SCRATCH: u64 = RUNTIME_START + (1 << 30);
    static IS_USED: core::sync::atomic::AtomicBool = core::sync::atomic::AtomicBool::new(false);
    assert!(count < 1 << 26 && !IS_USED.swap(true, core::sync::atomic::Ordering::Relaxed));
    let (len, flags) =
        (8 * count as u64 + 8, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | MAP_NORESERVE);
    // SAFETY: Nothing else uses this range, and the slice ends before it is unmapped.
    unsafe {
        syscall(9, [SCRATCH, len, 3, flags, u64::MAX, 0]).ok()?;
        let result = body(core::slice::from_raw_parts_mut(SCRATCH as *mut u64, count));
        IS_USED.store(false, core::sync::atomic::Ordering::Relaxed);
        syscall(11, [SCRATCH, len]).ok().map(|_| result)
    }
}

pub(crate) fn exit(status: u64) -> ! {
    loop {
        // SAFETY: `exit_group` touches no memory.
        let _ = unsafe { syscall(231, [status]) };
    }
}

pub(crate) fn process_id() -> u64 {
    // SAFETY: `getpid` touches no memory.
    unsafe { syscall(39, []) }.unwrap_or(0)
}

/// The registers that the gate does not save: x87, `mxcsr`, and the upper parts of the vector registers.
#[derive(Clone, Debug)]
#[repr(C, align(64))]
pub(crate) struct ExtendedState([u8; 2_752]);

impl ExtendedState {
    /// The state of a new program.
    pub(crate) const INITIAL: Self = {
        let mut area = [0; 2_752];
        (area[0], area[1], area[24], area[25]) = (0x7f, 0x03, 0x80, 0x1f);
        Self(area)
    };

    /// `components` is a mask for `xsave`, or 0 on a CPU without that instruction.
    pub(crate) fn save(&mut self, components: u8) {
        let (area, mask) = (self.0.as_mut_ptr(), components & 0xe7);
        // SAFETY: The area is aligned, and holds all components up to AVX-512.
        unsafe {
            if mask == 0 {
                asm!("fxsave64 [{}]", in(reg) area, options(nostack));
                // `xrstor` on another node then loads the x87 and SSE state.
                self.0[512] = 3;
            } else {
                asm!("xsave64 [{}]", in(reg) area, in("eax") u32::from(mask), in("edx") 0, options(nostack));
            }
        }
    }

    pub(crate) fn load(&self, components: u8) {
        let (area, mask) = (self.0.as_ptr(), components & 0xe7);
        // SAFETY: The area is initial or was saved. The runtime uses no floating point, so any control word suits it.
        unsafe {
            if mask == 0 {
                asm!("fxrstor64 [{}]", in(reg) area, clobber_abi("C"), options(nostack));
            } else {
                asm!("xrstor64 [{}]", in(reg) area, in("eax") u32::from(mask), in("edx") 0, clobber_abi("C"));
            }
        }
    }
}

/// The mask for [`ExtendedState`] on this CPU. Call it before `cpuid` is intercepted.
pub(crate) fn extended_components() -> u8 {
    if core::arch::x86_64::__cpuid(1).ecx >> 27 & 1 == 0 {
        return 0;
    }
    let enabled: u32;
    // SAFETY: `cpuid` has reported that the instruction is enabled.
    unsafe {
        asm!("xgetbv", in("ecx") 0, out("eax") enabled, out("edx") _, options(nomem, nostack))
    };
    enabled as u8
}

/// Sets the base of the server's thread-local storage.
pub(crate) fn set_fs(base: u64, has_instruction: bool) {
    assert!(base < USER_END);
    // SAFETY: The runtime has no thread-local storage. Without support, the instruction only faults.
    unsafe {
        if has_instruction {
            asm!("wrfsbase {}", in(reg) base, options(nomem, nostack));
        } else {
            let _ = syscall(158, [0x1002, base]);
        }
    }
}

/// Makes `cpuid` fault in this process and its children.
pub(crate) fn intercept_cpuid() -> Raw {
    // SAFETY: This `arch_prctl` touches no memory, and the runtime executes `cpuid` only at its start.
    unsafe { syscall(158, [0x1012, 0]) }
}
