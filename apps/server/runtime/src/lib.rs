//! The deterministic runtime for unmodified servers. See docs/reference/server-runtime.md.
//!
//! It is a static program without libc. It loads a server into its own process, intercepts the server's system calls,
//! and answers them from the state in `kernel::Kernel`. That state lives in a heap that all the server's processes
//! share.
//!
//! Invariants:
//! - D1. Everything that the server can observe follows from the node's messages and from the host files that are
//!   reported as facts.
//! - D2. One thread of one process runs at a time. Threads change only at system calls and faults.
//! - D3. A blocked call keeps no stack. It is executed again when its thread wakes, so the heap and the processes'
//!   memory are the whole state.
//! - D4. A failure of this machine, such as a full disk, ends the runtime. The server never sees it.
//! - D5. Nothing is written outside the work directory.
//! - D6. Under the original rules, a server observes exactly what it does in release 0.2.0. That includes the number of
//!   clock readings and of inodes. A correction therefore applies only if `Kernel::is_corrected` is set.
//!
//! The runtime is not a sandbox. The server can overwrite the runtime's memory.
#![cfg(all(any(standalone, clippy), target_arch = "x86_64"))]
#![no_std]
#![cfg_attr(standalone, no_main)]
#![deny(unsafe_code)]
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "system calls pass all types in 64-bit registers"
)]

extern crate alloc;

mod abi;
mod abort;
mod call_names;
mod checkpoint;
mod corrected;
mod cpu;
mod descriptors;
mod dispatch;
mod entry;
mod fs;
mod futex;
mod identity;
mod io;
mod kernel;
mod limits;
mod loader;
mod memory;
mod net;
mod patch;
mod poll;
mod posix_timers;
mod process;
mod protocol;
mod random;
mod scheduler;
mod semaphores;
mod sessions;
mod shared_memory;
mod signal_frames;
mod signals;
mod sys;
mod table;
mod time;
