//! The gate between the server and the kernel.
//!
//! The server reaches the gate by a jump from a patched system call, or from the handler of a real signal. The gate
//! saves the registers in [`FRAME`], and runs the kernel on the runtime's stack. The runtime's code uses only SSE
//! registers, so the other vector state stays as the server left it.

use alloc::boxed::Box;
use core::arch::global_asm;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::heap::ffi::{self as heap, HEADER};
use super::supervisor::ffi as supervisor;
use crate::abi::{R11, RCX, RIP, Registers, SIGBUS, SIGCHLD, SIGPIPE, SIGSYS};
use crate::kernel::Kernel;
use crate::protocol::INTERRUPT;
use crate::scheduler::{Next, Trap};
use crate::sys::ffi::{RUNTIME_START, exit, extended_components, process_id, syscall};
use crate::sys::{File, fatal, must};

/// The gate replaces the instruction `syscall`. It takes the return address in `rcx`.
pub(crate) const GATE: u64 = RUNTIME_START;
/// The number of words on which processes wait for their turn.
pub(crate) const TURNS: usize = 4096;
const TURNS_START: u64 = heap::START - (1 << 20);
/// The runtime's code is below this address.
const PROGRAM_END: u64 = RUNTIME_START + (16 << 20);
const GO: u32 = 1;
const LEAVE: u32 = 2;
const STACK_SIZE: usize = 1 << 20;

#[repr(C, align(16))]
struct Stack([u8; STACK_SIZE]);

static mut STACK: Stack = Stack([0; STACK_SIZE]);
static mut SIGNAL_STACK: Stack = Stack([0; STACK_SIZE]);
static mut FRAME: Registers = Registers::ZERO;
/// Why a signal handler has sent the server to the gate, and the registers that the way there overwrites.
static mut TRAP: Option<(Trap, [u64; 2])> = None;
/// The index of this process's turn.
static TURN: AtomicU64 = AtomicU64::new(0);
static SUPERVISOR: AtomicU64 = AtomicU64::new(0);
static FEATURES: AtomicU64 = AtomicU64::new(0);
/// The address at which a copy from or to the server has raised `SIGBUS`, or 0.
static BUS_ERROR: AtomicU64 = AtomicU64::new(0);

global_asm!(
    ".section .gate, \"ax\"",
    ".set .Lat, 0",
    ".irp register, r8, r9, r10, r11, r12, r13, r14, r15, rdi, rsi, rbp, rbx, rdx, rax, rcx, rsp, rcx",
    "mov [rip + {frame} + .Lat], \\register",
    ".set .Lat, .Lat + 8",
    ".endr",
    "lea rsp, [rip + {stack} + {size}]",
    "pushfq",
    "pop qword ptr [rip + {frame} + 136]",
    "cld",
    ".irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
    "movaps [rip + {frame} + 144 + 16 * \\n], xmm\\n",
    ".endr",
    "call {enter}",
    ".globl leave_gate",
    "leave_gate:",
    ".irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
    "movaps xmm\\n, [rip + {frame} + 144 + 16 * \\n]",
    ".endr",
    "push qword ptr [rip + {frame} + 136]",
    "popfq",
    ".set .Lat, 0",
    ".irp register, r8, r9, r10, r11, r12, r13, r14, r15, rdi, rsi, rbp, rbx, rdx, rax, rcx, rsp",
    "mov \\register, [rip + {frame} + .Lat]",
    ".set .Lat, .Lat + 8",
    ".endr",
    "jmp [rip + {frame} + 128]",
    ".globl _start, return_from_signal",
    "_start: mov rdi, rsp",
    "lea rsp, [rip + {stack} + {size}]",
    "call {start}",
    "return_from_signal: mov eax, 15",
    "syscall",
    // A new process forgets its parent's stack.
    ".globl begin_process",
    "begin_process: lea rsp, [rip + {stack} + {size}]",
    "call {begin}",
    "jmp leave_gate",
    ".text",
    frame = sym FRAME,
    stack = sym STACK,
    size = const STACK_SIZE,
    enter = sym enter,
    start = sym start,
    begin = sym begin,
);

// What the compiler expects from libc.
#[cfg(standalone)]
global_asm!(
    ".globl memcpy, memmove, memset, memcmp, bcmp, strlen, rust_eh_personality, _Unwind_Resume",
    "memmove: mov rax, rdi; sub rax, rsi; cmp rax, rdx; jae memcpy",
    "mov rax, rdi",
    "6: cmp rdx, 8; jb 2f; sub rdx, 8; mov rcx, [rsi + rdx]; mov [rdi + rdx], rcx; jmp 6b",
    "2: sub rdx, 1; jb 3f; mov cl, [rsi + rdx]; mov [rdi + rdx], cl; jmp 2b",
    "memcpy: mov rax, rdi; mov rcx, rdx; rep movsb",
    "3: ret",
    "memset: mov r8, rdi; mov eax, esi; mov rcx, rdx; rep stosb; mov rax, r8; ret",
    "bcmp: memcmp: xor eax, eax; xor r8d, r8d",
    "4: cmp r8, rdx; je 3b; movzx eax, byte ptr [rdi + r8]; movzx ecx, byte ptr [rsi + r8]",
    "inc r8; sub eax, ecx; jz 4b; ret",
    "strlen: mov rax, -1",
    "5: inc rax; cmp byte ptr [rdi + rax], 0; jne 5b; ret",
    "rust_eh_personality: _Unwind_Resume: ud2",
);

#[cfg(standalone)]
#[panic_handler]
fn on_panic(info: &core::panic::PanicInfo<'_>) -> ! {
    let (file, line) = info.location().map_or(("", 0), |at| (at.file(), at.line()));
    fatal(format_args!("a bug in the runtime at {file}:{line}: {}", info.message()))
}

unsafe extern "C" {
    fn return_from_signal();
    fn begin_process() -> !;
    fn copy_instruction();
    fn copy_failed();
}

/// The components for `xsave`, and whether `wrfsbase` is allowed.
pub(crate) fn features() -> (u8, bool) {
    let features = FEATURES.load(Ordering::Relaxed);
    (features as u8, features >> 8 != 0)
}

/// The address of the last `SIGBUS` in a copy from or to the server, once.
pub(crate) fn take_bus_error() -> Option<u64> {
    let address = Some(BUS_ERROR.load(Ordering::Relaxed)).filter(|&address| address != 0);
    address.inspect(|_| BUS_ERROR.store(0, Ordering::Relaxed))
}

/// # Safety
///
/// `stack` is the initial stack that Linux has built.
unsafe extern "C" fn start(mut stack: *const u64) -> ! {
    // SAFETY: The stack has the arguments, the environment and the auxiliary vector. Nothing uses the mapped ranges, a
    // restored heap was saved by this same program, and the signal handler runs on a stack of its own.
    unsafe {
        stack = stack.add(*stack as usize + 2);
        while *stack != 0 {
            stack = stack.add(1);
        }
        let pairs = (0..).map(|index| stack.add(1 + 2 * index).cast::<[u64; 2]>().read());
        let has_wrfsbase =
            pairs.take_while(|pair| pair[0] != 0).any(|[key, value]| key == 26 && value & 2 != 0);
        FEATURES.store(
            u64::from(extended_components()) | u64::from(has_wrfsbase) << 8,
            Ordering::Relaxed,
        );
        SUPERVISOR.store(process_id(), Ordering::Relaxed);
        supervisor::prepare();
        heap::map_shared(TURNS_START, 4 * TURNS as u64);
        heap::map_shared(heap::START, heap::SIZE);
        if let Ok(saved) = syscall(2, [c"heap".as_ptr() as u64, 0]).map(File) {
            let mut done = 0;
            while let len @ 1.. =
                must("read the heap", syscall(0, [saved.0, heap::START + done, heap::SIZE - done]))
            {
                done += len;
            }
            let _ = syscall(87, [c"heap".as_ptr() as u64]);
        } else {
            (*HEADER).kernel = Box::into_raw(Box::new(Kernel::new()));
        }
        let signal_stack = [&raw mut SIGNAL_STACK as u64, 0, STACK_SIZE as u64];
        must("set the signal stack", syscall(131, [signal_stack.as_ptr() as u64, 0]));
        // The flags are SA_SIGINFO, SA_RESTORER, SA_ONSTACK and SA_RESTART.
        let action =
            [on_signal as *const () as u64, 0x1c00_0004, return_from_signal as *const () as u64, 0];
        for signal in [4, 5, SIGBUS, 8, 11, SIGSYS, INTERRUPT] {
            must("handle a signal", syscall(13, [signal.into(), action.as_ptr() as u64, 0, 8]));
        }
        must(
            "ignore a signal",
            syscall(13, [SIGPIPE.into(), [1_u64, 0, 0, 0].as_ptr() as u64, 0, 8]),
        );
    }
    supervisor::intercept();
    turn(0).store(GO, Ordering::Release);
    // SAFETY: The child has copies of everything but the heap, which the supervisor no longer uses.
    unsafe {
        if must("create a process", syscall(57, [])) == 0 {
            begin_process();
        }
    }
    supervisor::supervise()
}

/// # Safety
///
/// Linux calls it with a `siginfo_t` and a `ucontext_t`.
unsafe extern "C" fn on_signal(signal: i32, info: *const [u64; 3], context: *mut u64) {
    // SAFETY: The general registers start at the context's sixth word.
    let (registers, [_, code, address]) =
        unsafe { (&mut *context.add(5).cast::<[u64; 18]>(), *info) };
    let (signal, code, at) = (signal as u8, code as i32, registers[RIP]);
    let is_in_runtime = (RUNTIME_START..PROGRAM_END).contains(&at);
    if signal == INTERRUPT && is_in_runtime {
        // The kernel's state may be inconsistent. The node repeats the signal.
    } else if code <= 0 && signal != INTERRUPT {
        fatal(format_args!("signal {signal} from outside ended it"));
    } else if at == copy_instruction as *const () as u64 {
        if signal == SIGBUS {
            BUS_ERROR.store(address, Ordering::Relaxed);
        }
        registers[RIP] = copy_failed as *const () as u64;
    } else if is_in_runtime {
        fatal(format_args!(
            "a bug in the runtime: signal {signal} at {at:#x} for address {address:#x}"
        ));
    } else {
        let trap = match signal {
            SIGSYS => Trap::Unpatched,
            INTERRUPT => Trap::Interrupt,
            _ => Trap::Fault { signal, code, address },
        };
        // SAFETY: The signal has interrupted the server, so the runtime is not using the variable.
        unsafe { TRAP = Some((trap, [registers[RCX], registers[R11]])) };
        (registers[RCX], registers[RIP]) = (at, GATE);
    }
}

/// # Safety
///
/// Only the gate calls it.
unsafe extern "C" fn enter() {
    // SAFETY: This process has the turn, so nothing else uses the kernel or these variables.
    unsafe {
        let (frame, trap) = (&raw mut FRAME, &raw mut TRAP);
        let frame = &mut *frame;
        let trap = trap.replace(None).map_or(Trap::Patched, |(trap, registers)| {
            [frame.general[RCX], frame.general[R11]] = registers;
            trap
        });
        if !(*(*HEADER).kernel).enter(frame, trap) {
            resume();
        }
    }
}

/// # Safety
///
/// Only `begin_process` calls it.
unsafe extern "C" fn begin() {
    supervisor::follow(SUPERVISOR.load(Ordering::Relaxed));
    await_turn();
    // SAFETY: This process has the turn.
    unsafe { resume() }
}

/// Runs the scheduler until [`FRAME`] has a thread of this process.
///
/// # Safety
///
/// This process must have the turn, and hold no reference to the kernel.
unsafe fn resume() {
    loop {
        let (own, frame) = (TURN.load(Ordering::Relaxed) as usize, &raw mut FRAME);
        // SAFETY: The references end before another process gets the turn.
        match unsafe { (*(*HEADER).kernel).schedule(own, &mut *frame) } {
            Next::Return => return,
            Next::Again => {}
            Next::HandOver(next) => {
                give(next, GO);
                await_turn();
            }
            Next::Exit(next) => {
                give(next, GO);
                exit(0);
            }
        }
    }
}

fn turn(index: usize) -> &'static AtomicU32 {
    // SAFETY: The words are mapped for the life of the process, and only used atomically.
    unsafe { &(*(TURNS_START as *const [AtomicU32; TURNS]))[index] }
}

fn give(index: usize, value: u32) {
    turn(index).store(value, Ordering::Release);
    // SAFETY: FUTEX_WAKE writes no memory.
    let _ = unsafe { syscall(202, [turn(index).as_ptr() as u64, 1, 1]) };
}

fn await_turn() {
    let word = turn(TURN.load(Ordering::Relaxed) as usize);
    loop {
        match word.swap(0, Ordering::Acquire) {
            GO => return,
            LEAVE => exit(0),
            // SAFETY: FUTEX_WAIT writes no memory.
            _ => drop(unsafe { syscall(202, [word.as_ptr() as u64, 0, 0, 0]) }),
        }
    }
}

/// Makes a waiting process exit.
pub(crate) fn dismiss(index: usize) {
    give(index, LEAVE);
}

/// Whether no dismissed process still waits on this turn.
pub(crate) fn is_turn_free(index: usize) -> bool {
    turn(index).load(Ordering::Acquire) == 0
}

/// Forks a child of the supervisor. Returns whether this is the child.
///
/// # Safety
///
/// The child must not use the heap until it gets the turn.
unsafe fn fork() -> bool {
    // SAFETY: `clone` with CLONE_PARENT copies the private memory.
    must("create a process", unsafe { syscall(56, [0x8000 | u64::from(SIGCHLD), 0]) }) == 0
}

/// Creates a copy of this process that waits for the turn with this index.
pub(crate) fn fork_process(index: usize) {
    // SAFETY: The child leaves all references behind, and waits for its turn.
    unsafe {
        if fork() {
            TURN.store(index as u64, Ordering::Relaxed);
            begin_process();
        }
    }
}

/// Runs `body` in a copy of this process, which outlives the server. The copy has no heap, so any use of it faults.
pub(crate) fn fork_frozen(body: impl FnOnce()) {
    // SAFETY: The child unmaps the heap first. The other calls are `setpgid`, `close`, `getpriority` and
    // `setpriority`.
    unsafe {
        if fork() {
            let _ = syscall(11, [heap::START, heap::SIZE]).and(syscall(109, [0, 0]));
            let _ = syscall(3, [0]).and(syscall(3, [1]));
            // Adds 5 to the nice value, like the node's snapshot threads. `getpriority` returns 20 minus that value.
            let _ =
                syscall(140, [0, 0]).and_then(|own| syscall(141, [0, 0, 25_u64.wrapping_sub(own)]));
            body();
            exit(0);
        }
    }
}

/// Writes the heap to a file. It takes the kernel, so that all its changes are in memory.
pub(crate) fn save_heap(kernel: &mut Kernel, file: &File) {
    core::hint::black_box(kernel);
    let mut done = 0;
    while done < heap::used() {
        // SAFETY: `write` only reads the heap.
        done += must("save the heap", unsafe {
            syscall(1, [file.0, heap::START + done, heap::used() - done])
        });
    }
}
