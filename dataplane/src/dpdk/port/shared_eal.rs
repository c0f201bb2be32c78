//! The EAL of an application, whose nodes and clients open and close ports at any time.
//!
//! DPDK cannot start twice in a process, so this EAL is never cleaned up. Closing a port removes it from the EAL, so its
//! device is added again for the next user.

use std::sync::{Mutex, PoisonError};

use thiserror::Error;

use super::{Claim, PortError, ffi};
use crate::dpdk::eal::{Eal, EalError};

static STARTED: Mutex<Option<Started>> = Mutex::new(None);

struct Started {
    eal: Eal,
    arguments: Vec<String>,
    devices: Vec<Device>,
}

/// A device that the EAL had when it started.
struct Device {
    name: String,
    /// The name with the device's arguments.
    line: String,
    bus: String,
}

/// Why [`shared_eal`] failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SharedEalError {
    /// The EAL did not start.
    #[error(transparent)]
    Eal(EalError),
    /// The EAL runs with these other arguments.
    #[error(
        "the EAL already runs with the arguments `{0}`, and can start only once per process. Give all nodes and \
         clients of this process the same arguments"
    )]
    OtherArguments(String),
    /// An earlier start failed, or other code has started the EAL.
    #[error(
        "this process has already tried to start the EAL, which is possible only once. Restart the process"
    )]
    Unavailable,
    /// A device could not be added again.
    #[error(transparent)]
    Device(#[from] PortError),
}

/// Starts the EAL, or returns the one that an earlier call has started. All its closed ports can be opened again.
///
/// # Errors
///
/// [`SharedEalError`], with a remedy.
pub fn shared_eal(arguments: &[String]) -> Result<Eal, SharedEalError> {
    let mut started = STARTED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(started) = &*started {
        if started.arguments != arguments {
            return Err(SharedEalError::OtherArguments(started.arguments.join(" ")));
        }
        started.devices.iter().try_for_each(Device::add_if_closed)?;
        return Ok(started.eal.clone());
    }
    let eal = Eal::start(arguments).map_err(|error| match error {
        EalError::AlreadyStarted => SharedEalError::Unavailable,
        error => SharedEalError::Eal(error),
    })?;
    let devices = ffi::names().into_iter().filter_map(Device::of).collect();
    *started = Some(Started { eal: eal.clone(), arguments: arguments.to_vec(), devices });
    Ok(eal)
}

impl Device {
    /// `None` for a port that is not named after its device. Removing that device could close other ports.
    fn of(name: String) -> Option<Self> {
        let (line, bus) = ffi::find(&name).and_then(ffi::given).ok()?;
        (line.split(',').next() == Some(&name)).then_some(Self { name, line, bus })
    }

    fn add_if_closed(&self) -> Result<(), PortError> {
        if ffi::find(&self.name).is_ok() {
            return Ok(());
        }
        // An open port that has lost its device adds it itself.
        let Some(_claim) = Claim::lay(&self.name) else { return Ok(()) };
        let _gone_already = ffi::detach(&self.bus, &self.name);
        super::start::clear_path(&self.line);
        ffi::attach(&self.line).map_err(|cause| PortError {
            device: self.name.clone(),
            operation: "add the device again after its port was closed",
            cause,
            remedy: "check that the device still exists, or restart the process",
        })
    }
}
