//! Runs an unmodified server as a deterministic function of its inputs. See docs/reference/server-runtime.md.
//!
//! An [`Instance`] is a server inside the runtime of the crate `server-runtime`. Instances with the same [`Program`],
//! [`Origin`], host files and sequence of steps produce the same outputs, hashes and memory.
//!
//! Invariants:
//! - H1. An [`Error`] is local to this machine. Whatever the server does, including a crash, is a [`Step`].
//! - H2. The server's processes end with their instance, and with the process that owns it.
//! - H3. An incomplete checkpoint never appears complete.
//!
//! # System calls
//!
//! The runtime is a static program without libc, in `apps/server/runtime`. This crate embeds it, starts it, and
//! exchanges one message with it per step. The runtime loads the server into its own process. A seccomp filter traps
//! each system call from outside the runtime's address range. At the first trap, the runtime rewrites the call into a
//! jump if it recognizes the instructions. The runtime's own documentation has its invariants.
//!
//! # Processes
//!
//! Each process of the server is a real process, and a futex passes the turn between them. Threads are only sets of
//! registers. A supervisor is the parent of all processes. It ends them if one is killed from outside, or if the node
//! is gone.
//!
//! # Files
//!
//! The runtime asks the node for the metadata, content or listing of a path, and waits for the answer within the step.
//! The node answers from the server's image. The image is replicated state, so the answers follow from the log. Without
//! an image, the runtime reads the host directly under `server try`, and under a node of release 0.2.0.
//!
//! # Undoing a step
//!
//! A server that was started under version 3 of the service records each step, so that an abort (design HC29) can undo
//! it:
//!
//! - An inode is copied at its first change. Directories record single names.
//! - The old bytes of each overwritten or truncated range are kept. Appends and new files need none.
//! - The content of a removed file is deleted only at the next command.
//! - Named files with a writable shared mapping are copied whole at the start of each step. A step that begins with
//!   over 128 KiB of them cannot be undone. Mapping a larger file ends the step.
//! - Shared memory and /dev/shm need no record, because an abort removes them.
//!
//! The node interrupts a step with `SIGUSR2`, which it repeats until the signal meets the server's own code. The
//! runtime's state is consistent there. Killing only the computing process would not do, because it has written to
//! shared memory up to a different point on each node.
//!
//! # Checkpoints
//!
//! Between two steps, each process forks a frozen copy that writes its private pages. The heap and all writable shared
//! mappings are copied during the pause, so the pause grows with shared memory. Other files are copied in chunks of 64
//! KiB, and only when the server overwrites them while the checkpoint is being read.
//!
//! A checkpoint contains the runtime's program, because the heap fits only that build. It also contains the files that
//! the server has opened. It therefore restores after an upgrade of the node. The module `format` describes the format.
//!
//! # Rules
//!
//! A log replay starts the server in the node's current runtime, which must answer as the first one did. The runtime
//! therefore has three sets of `Rules`:
//!
//! - `Original` is for servers that were started before version 3 of the service.
//! - `Corrected` is for later servers without an image, also in `server try`. Every path is writable.
//! - `Image` is for servers on an image.
//!
//! A server keeps its rules until `hovercraft-ctl server restart`. Once rules are released, any change that a server
//! can observe needs new ones. That includes the number of clock readings. A test compares the original rules with
//! digests from the runtime of 0.2.0.
//!
//! `deploy/tests/server-guest.sh` tests a replica on another kernel and an emulated CPU. That node is refused, because
//! its CPU differs. If the other nodes report the same CPU, its output and files stay equal to theirs, also after it
//! has restored their checkpoint.
#![forbid(unsafe_code)]

extern crate alloc;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fmt, io};

#[path = "../../runtime/src/call_names.rs"]
mod call_names;
mod checkpoint;
mod cpu;
mod cpu_time;
mod format;
mod host_files;
pub mod image;
mod instance;
mod messages;
mod platform;
mod probe;
mod process;
#[path = "../../runtime/src/protocol.rs"]
mod protocol;
mod query;
mod restore;
mod stage;
mod tree;

pub use checkpoint::{Checkpoint, Digest};
pub use cpu::Cpu;
pub use cpu_time::CpuMeter;
pub use host_files::{Manifest, Recording};
pub use instance::{Instance, Keep, Offline};
pub use messages::{Call, Exit, Input, Output, Step};
pub use platform::{Limits, Platform, Rules, Usage};
pub use process::Interrupter;
pub use query::{Answer, Host, Query};
pub use tree::Attributes;

/// The most bytes that a connection holds in each direction.
pub const WINDOW: u64 = protocol::WINDOW;

/// The directories whose files no server expects to survive a reboot.
pub const VOLATILE: [&str; 4] = ["/dev", "/proc", "/run", "/sys"];

/// The directories that every server on an image can write, besides its data directory.
const SCRATCH: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];

/// A server.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Program {
    /// The program and its arguments. A name without a slash is searched in the server's `PATH`.
    pub command: Vec<String>,
    /// Variables as `NAME=value`. `PATH`, `HOME`, `USER` and `LANG` have defaults.
    pub environment: Vec<String>,
    /// The ports on which the server listens.
    pub ports: Vec<u16>,
    /// The absolute path of the data directory, which is copied at the first start. The default is an empty `/data`.
    pub data: Option<String>,
    /// The rules of its system calls, and its limits.
    pub platform: Platform,
    /// The absolute paths of further writable directories under [`Rules::Image`].
    pub scratch: Vec<String>,
}

impl Program {
    /// A server with the default environment and an empty data directory.
    #[must_use]
    pub fn new(command: Vec<String>, ports: Vec<u16>) -> Self {
        let (environment, platform, scratch) = Default::default();
        Self { command, environment, ports, data: None, platform, scratch }
    }

    /// All directories besides the data directory that the server can write under [`Rules::Image`].
    pub fn scratch_paths(&self) -> impl Iterator<Item = &str> {
        SCRATCH.into_iter().chain(self.scratch.iter().map(String::as_str))
    }

    /// The path of the data directory, as the server sees it.
    #[must_use]
    pub fn data_path(&self) -> &str {
        self.data.as_deref().unwrap_or("/data")
    }
}

/// What all instances must agree on at a start.
#[derive(Clone)]
#[non_exhaustive]
pub struct Origin {
    /// The source of all randomness. It determines the server's keys, so it must stay secret.
    pub seed: [u8; 32],
    /// The Unix time at `log_time_us`, in microseconds.
    pub date_us: u64,
    /// The log time of the start.
    pub log_time_us: u64,
    /// The CPU that the server sees.
    pub cpu: Cpu,
    /// What the data directory keeps. With `None`, the runtime imports it as release 0.2.0 does, whose logs need that.
    pub keeps: Option<Attributes>,
    /// The server's root directory. It replaces [`Options::host`] from this start on, and needs [`Rules::Image`].
    pub image: Option<image::Image>,
    /// The content of the data directory at a first start on an image. Without it, that directory is empty.
    pub data: Option<image::Image>,
}

impl Origin {
    /// Creates a value that keeps no [`Attributes`].
    #[must_use]
    pub fn new(seed: [u8; 32], date_us: u64, log_time_us: u64, cpu: Cpu) -> Self {
        Self { seed, date_us, log_time_us, cpu, keeps: None, image: None, data: None }
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Origin").field("date_us", &self.date_us).finish_non_exhaustive()
    }
}

/// Settings that may differ between instances.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The parent of each instance's work directory. Its file system must allow execution.
    pub directory: PathBuf,
    /// Whether to report each system call as [`Output::Call`].
    pub trace: bool,
    /// What answers the server's reads of host files. Without it, the runtime reads them directly. So does the runtime
    /// in a checkpoint of a release that lacks this field.
    pub host: Option<Arc<Mutex<dyn Host>>>,
    /// Whether a restored instance gets the priority of the calling thread, and is killed first if memory runs out.
    pub is_spare: bool,
}

impl Options {
    /// Makes an image answer the server's reads. A checkpoint does not contain the image of its server.
    pub fn use_image(&mut self, image: &image::Image) {
        self.host = Some(Arc::new(Mutex::new(image.clone())));
    }
}

impl Default for Options {
    /// Servers inherit the priority and CPU affinity of the first thread that calls this.
    fn default() -> Self {
        process::prepare_spawner();
        Self { directory: std::env::temp_dir(), trace: false, host: None, is_spare: false }
    }
}

/// A failure on this machine (H1).
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    text: String,
    is_incompatible: bool,
    is_environmental: bool,
}

impl Error {
    fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_incompatible: false, is_environmental: false }
    }

    fn environmental(text: String) -> Self {
        Self { is_environmental: true, ..Self::new(text) }
    }

    fn copying(query: &Query, error: &io::Error) -> Self {
        Self::new(format!("cannot copy the host's {}: {error}", query.path().display()))
    }

    fn incompatible(text: impl Into<String>) -> Self {
        Self { is_incompatible: true, ..Self::new(text) }
    }

    /// Whether this machine's CPU or files do not match the cluster's. Another attempt would fail too.
    #[must_use]
    pub fn is_incompatible(&self) -> bool {
        self.is_incompatible
    }

    /// Whether the cause is a kill from outside, the disk, or a lack of resources or permissions. Such a failure says
    /// nothing about a checkpoint.
    #[must_use]
    pub fn is_environmental(&self) -> bool {
        self.is_environmental
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
