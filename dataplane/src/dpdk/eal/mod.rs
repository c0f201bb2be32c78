//! DPDK's Environment Abstraction Layer (EAL). It is started once per process, with the arguments before `--`.
//!
//! Invariants:
//! - E1. Everything that needs a started EAL holds a clone of [`Eal`]. Dropping the last clone cleans up the EAL,
//!   unless a packet from one of its pools still exists. In that case the memory is leaked.
//! - E2. The calling thread keeps its CPU affinity. The EAL pins it to the main lcore, and that is undone, because the
//!   node pins its own threads.
//! - E3. Arguments that need more than the machine has are rejected before the EAL is called. The error suggests
//!   arguments that work.
//! - E4. A program that this process starts inherits none of DPDK's file descriptors. See `descriptors.rs`.

mod arguments;
mod descriptors;
mod error;
#[allow(unsafe_code, reason = "calls DPDK; see its header")]
mod ffi;
mod machine;

use core::cell::OnceCell;
use core::marker::PhantomData;
use std::ffi::CString;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) use descriptors::CloseOnExec;
pub use error::EalError;
pub(super) use ffi::error_of;

use self::arguments::Arguments;
use self::machine::Machine;
pub use crate::nic::NoInterface;
use crate::nic::check_interface;

/// A started EAL. Clones refer to the same instance.
#[derive(Clone, Debug)]
pub struct Eal(Arc<Started>);

#[derive(Debug)]
struct Started {
    lcores: Vec<Lcore>,
    said: String,
    /// The device strings of `--vdev`.
    devices: Vec<String>,
    /// A pool was dropped while some of its packets still existed.
    leaks: AtomicBool,
}

/// A logical core (lcore) from the EAL arguments. The node pins a thread to its CPUs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Lcore {
    /// The lcore ID.
    pub id: u32,
    /// The CPUs that it may run on, in ascending order.
    pub cpus: Vec<u32>,
    /// Its NUMA socket.
    pub socket: u32,
}

/// Keeps the calling thread registered with the EAL until it is dropped. A registered thread has a cache in every pool.
/// This value cannot move to another thread.
#[derive(Debug)]
pub struct RegisteredThread {
    _eal: Eal,
    is_ours: bool,
    _stays: PhantomData<*const ()>,
}

thread_local! {
    static GUARD: OnceCell<RegisteredThread> = const { OnceCell::new() };
}

/// Silences the vhost library, which logs thirty lines for each new peer. A later `--log-level` overrides this.
const QUIET: &str = "--log-level=lib.vhost.config:warning";

/// The EAL can start only once.
static WAS_STARTED: AtomicBool = AtomicBool::new(false);

impl Eal {
    /// Starts the EAL with the arguments before `--`, without the program name.
    ///
    /// ```no_run
    /// # fn main() -> Result<(), dataplane::dpdk::EalError> {
    /// let arguments = ["--lcores", "2@0,3@1", "--no-huge", "-m", "512", "--no-pci"].map(str::to_owned);
    /// let eal = dataplane::dpdk::Eal::start(&arguments)?;
    /// assert_eq!(eal.lcores()[0].cpus, [0]); // the network thread's
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Each [`EalError`] includes a remedy. After [`EalError::Refused`], the process cannot try again. The same holds
    /// after [`EalError::HugePages`] if other processes hold the pages.
    pub fn start(arguments: &[String]) -> Result<Self, EalError> {
        let root = Path::new("/");
        let asked = Arguments::read(arguments);
        asked.check(&Machine::read(root))?;
        let separate =
            arguments.windows(2).filter(|pair| pair[0] == "--vdev").map(|pair| pair[1].as_str());
        let attached = arguments.iter().filter_map(|word| word.strip_prefix("--vdev="));
        let devices: Vec<String> = separate.chain(attached).map(str::to_owned).collect();
        devices.iter().try_for_each(|device| check_interface(device, root))?;
        let first = ["hovercraft", QUIET].into_iter();
        let program = first.chain(arguments.iter().map(String::as_str));
        let words: Result<Vec<CString>, _> = program.map(CString::new).collect();
        let words = words.map_err(|_| EalError::ZeroByte)?;
        if WAS_STARTED.swap(true, Ordering::AcqRel) {
            return Err(EalError::AlreadyStarted);
        }
        let _private = CloseOnExec::begin();
        let (said, result) = ffi::start(&words);
        if let Err(cause) = result {
            let explained =
                asked.explain(&Machine::read(root)).filter(|_| error::is_about_memory(&said));
            return Err(explained.unwrap_or_else(|| error::refused(cause, &said)));
        }
        let leaks = AtomicBool::new(false);
        Ok(Self(Arc::new(Started { lcores: ffi::lcores(), said, devices, leaks })))
    }

    /// The lcores in the EAL's order, the main one first. The first is for the network thread, and the second for the
    /// application thread. The list is never empty.
    #[must_use]
    pub fn lcores(&self) -> &[Lcore] {
        &self.0.lcores
    }

    /// The EAL's start-up log.
    #[must_use]
    pub fn said(&self) -> &str {
        &self.0.said
    }

    /// The lines of [`Self::said`] that report a failure. The EAL starts even if it cannot use a device.
    #[must_use]
    pub fn complaints(&self) -> Vec<&str> {
        error::complaints(&self.0.said)
    }

    /// The device strings of `--vdev`.
    pub(super) fn virtual_devices(&self) -> &[String] {
        &self.0.devices
    }

    /// The running DPDK version, such as `DPDK 22.11.11`.
    #[must_use]
    pub fn version(&self) -> String {
        ffi::version()
    }

    /// Registers the calling thread with the EAL. Allocating and freeing a packet buffer takes about twice as long on
    /// an unregistered thread. The queues of [`super::queue`] register their threads automatically.
    ///
    /// The EAL can register at most [`sys::SHIM_LCORES_MAX`](dpdk_sys::SHIM_LCORES_MAX) threads. Further threads still
    /// work, but more slowly.
    #[must_use]
    pub fn register_thread(&self) -> RegisteredThread {
        let is_ours = !ffi::is_registered() && ffi::register_thread().is_ok();
        RegisteredThread { _eal: self.clone(), is_ours, _stays: PhantomData }
    }

    /// Registers the calling thread for the rest of its lifetime, unless it is registered already.
    #[inline]
    pub(super) fn ensure_registered(&self) {
        // A thread that is exiting still works, without its caches.
        let _ending = GUARD.try_with(|guard| {
            guard.get_or_init(|| self.register_thread());
        });
    }

    /// Records that a pool's memory could not be freed (E1).
    pub(super) fn leaks(&self) {
        self.0.leaks.store(true, Ordering::Release);
    }
}

impl RegisteredThread {
    /// Whether the thread is registered with the EAL.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        ffi::is_registered()
    }
}

impl Drop for RegisteredThread {
    fn drop(&mut self) {
        if self.is_ours {
            ffi::unregister_thread();
        }
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        if !self.leaks.load(Ordering::Acquire) {
            ffi::clean_up();
        }
    }
}
