//! Stops a run early on a signal. Each thread notices the request in its next iteration.
//!
//! Invariants:
//! - E1. A stop is graceful. Each thread stops sending, waits for its requests in flight, and returns its measurements.
//! - E2. A second signal ends the process at once, with the signal's default action.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

/// Whether to stop, shared by all threads of a run.
#[derive(Clone, Debug, Default)]
pub struct Stop {
    /// The signal; 0 = none.
    asked: Arc<AtomicUsize>,
    by_signals: bool,
}

impl Stop {
    /// Creates a flag with no stop requested.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a flag that `SIGINT`, `SIGTERM` or `SIGHUP` sets during the run (E2).
    #[must_use]
    pub fn on_signals() -> Self {
        Self { by_signals: true, ..Self::default() }
    }

    /// Installs the signal handlers, before the run opens its sessions. Until then a signal ends the process, because
    /// there is nothing to close.
    ///
    /// # Errors
    ///
    /// The handlers cannot be installed.
    pub fn arm(&self) -> io::Result<()> {
        if !self.by_signals {
            return Ok(());
        }
        let armed = Arc::new(AtomicBool::new(false));
        for (signal, number) in [(SIGINT, 2), (SIGTERM, 15), (SIGHUP, 1)] {
            // The handlers run in this order. The first signal finds the flag clear and then sets it.
            flag::register_conditional_default(signal, Arc::clone(&armed))?;
            flag::register(signal, Arc::clone(&armed))?;
            flag::register_usize(signal, Arc::clone(&self.asked), number)?;
        }
        Ok(())
    }

    /// Requests a stop, as this signal would.
    pub fn ask(&self, signal: u8) {
        self.asked.store(signal.into(), Relaxed);
    }

    /// The signal that requested the stop, if any.
    #[must_use]
    pub fn asked(&self) -> Option<u8> {
        u8::try_from(self.asked.load(Relaxed)).ok().filter(|&signal| signal != 0)
    }
}
