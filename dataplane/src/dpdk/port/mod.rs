//! A port: one device, set up with a receive queue and a transmit queue for each thread that has one of its own.
//!
//! Invariants:
//! - P1. A queue is used by one thread at a time, by its type; while a port is away, queues receive nothing and take nothing.
//! - P2. A device that is removed, or whose peer died (`net_virtio_user`), is removed and brought back by a thread of its own,
//!   off the hot path, as often as it takes.
//!   What comes back is used only if it can do all that its queues were made for.
//! - P3. Offloads are asked for where the device has the capability, and nowhere else: other drivers send wrong checksums
//!   without a word.
//! - P4. What a driver advertises is not trusted: `drivers.rs` limits it, and `monitor.rs` reports queues that do not work.

mod drivers;
#[allow(unsafe_code, reason = "calls DPDK; see its header")]
mod ffi;
mod gate;
mod keeper;
mod monitor;
mod start;
#[cfg(test)]
mod tests;
mod types;
mod vfio;
mod waiting;

use core::sync::atomic::Ordering;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

pub use ffi::{RxQueue, TxQueue};
pub use monitor::Stall;
pub use types::{
    Abilities, Device, Hearing, Link, PortConfig, PortError, PortHistory, PortOptions, PortStats,
};

use self::drivers::Setup;
use self::keeper::{Keeper, Shared};
use super::eal::Eal;
use super::packet::Pool;

/// Names of the devices that are open in this process: a device has one owner (P1).
static OPEN: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A device that is ours until this is dropped.
#[derive(Debug)]
struct Claim(String);

impl Claim {
    fn lay(name: &str) -> Option<Self> {
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        if open.iter().any(|other| other == name) {
            return None;
        }
        open.push(name.to_owned());
        Some(Self(name.to_owned()))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        OPEN.lock().unwrap_or_else(PoisonError::into_inner).retain(|open| *open != self.0);
    }
}

/// A port that is open. Closed, and its device removed where it was added, when dropped; its queues then give nothing.
#[derive(Debug)]
pub struct Port {
    shared: Arc<Shared>,
    keeper: Option<Keeper>,
    abilities: Abilities,
    rx_descriptors: u16,
    tx_queues: u16,
    mac: [u8; 6],
    hearing: Hearing,
    /// Given up last.
    _claim: Claim,
}

/// The NUMA socket that a device is on, where EAL knows it already.
pub(super) fn socket(device: &Device) -> Option<u32> {
    ffi::find(device_name(device)).and_then(ffi::abilities).ok()?.socket
}

/// Names of the ports that EAL found or was given.
#[must_use]
pub fn names(_eal: &Eal) -> Vec<String> {
    ffi::names()
}

impl Port {
    /// Opens a port that receives into `pools[0]` and may be given packets of all `pools` to send; gives its queues.
    ///
    /// # Errors
    ///
    /// [`PortError`] says which step the device refused, and what to do.
    pub fn open(
        config: PortConfig,
        pools: Vec<Pool>,
    ) -> Result<(Self, RxQueue, Vec<TxQueue>), PortError> {
        Self::open_with(config, PortOptions::default(), pools)
    }

    /// As [`Self::open`], with more options.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_with(
        config: PortConfig,
        options: PortOptions,
        pools: Vec<Pool>,
    ) -> Result<(Self, RxQueue, Vec<TxQueue>), PortError> {
        let name = device_name(&config.device).to_owned();
        let refuse = |operation, remedy| {
            let device = name.clone();
            move |cause| PortError { device, operation, cause, remedy }
        };
        let in_use = || io::Error::from(io::ErrorKind::ResourceBusy);
        let claim = Claim::lay(&name).ok_or_else(in_use);
        let claim = claim.map_err(refuse("open it twice", "give each queue its own device"))?;
        if let Device::Added(line) = &config.device {
            let deadline = Instant::now() + config.patience;
            start::clear_path(line);
            retry(deadline, || ffi::attach(line)).map_err(refuse(
                "add the device",
                "check its arguments, and for net_virtio_user check that the switch listens at its path",
            ))?;
        }
        vfio::check_memlock(&name, ffi::mapped_bytes()).map_err(refuse(
            "map its buffers for DMA",
            "raise the limit with `ulimit -l unlimited` (systemd: LimitMEMLOCK=infinity)",
        ))?;
        let opened = start::bring_up(&config, &options, &name, &pools).map_err(|(operation, cause)| {
            let remedy =
                "see the EAL log above, and choose an MTU, descriptor counts and a pool that the device supports";
            refuse(operation, remedy)(cause)
        });
        if opened.is_err() {
            start::take_away(&config, &name);
        }
        let up = opened?;
        let tx_queues = up.tx_queues;
        let is_watched = config.is_watched;
        let (abilities, mac, hearing) = (up.abilities.clone(), up.mac, up.hearing);
        let rx_descriptors = up.rx_descriptors;
        let shared = Arc::new(Shared::new(config, options, name, pools, up));
        let (receive, transmit) = ffi::queues(&shared.gate, &shared.received, &shared.transmitted);
        let keeper = is_watched.then(|| Keeper::start(&shared));
        let port = Self {
            shared,
            keeper,
            abilities,
            rx_descriptors,
            tx_queues,
            mac,
            hearing,
            _claim: claim,
        };
        Ok((port, receive, transmit))
    }

    /// The device's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// What the device can do.
    #[must_use]
    pub fn abilities(&self) -> &Abilities {
        &self.abilities
    }

    /// Its Ethernet address; all zero for a virtual device that has none.
    #[must_use]
    pub fn mac(&self) -> [u8; 6] {
        self.mac
    }

    /// Transmit queues that it has.
    #[must_use]
    pub fn tx_queues(&self) -> u16 {
        self.tx_queues
    }

    /// Receive descriptors, as the device has adjusted them.
    #[must_use]
    pub fn rx_descriptors(&self) -> u16 {
        self.rx_descriptors
    }

    /// Frames that can wait at the device, at most.
    #[must_use]
    pub fn waiting_max(&self) -> usize {
        let line = self.shared.given.as_ref().map_or("", |(line, _)| line);
        waiting::waiting_max(&self.abilities.driver, line, self.rx_descriptors)
    }

    /// How frames to groups get in.
    #[must_use]
    pub fn hearing(&self) -> Hearing {
        self.hearing
    }

    /// The link now, without waiting; down while the device is away.
    #[must_use]
    pub fn link(&self) -> Link {
        self.shared.link()
    }

    /// The driver's totals. Asks the driver: not for the hot path.
    #[must_use]
    pub fn stats(&self) -> PortStats {
        self.shared.stats()
    }

    /// The driver's totals, up to 100 ms old. Never waits for a NIC.
    pub(super) fn recent_stats(&self) -> PortStats {
        self.shared.recent_stats()
    }

    /// The offloads that are in use.
    pub(super) fn setup(&self) -> &Setup {
        &self.shared.first.setup
    }

    /// Buffers that the driver took for its receive queue at the start.
    pub(super) fn rx_buffers(&self) -> u32 {
        self.shared.first.rx_buffers
    }

    /// Why the device refused to register the VLAN, if it did.
    pub(super) fn vlan_refusal(&self) -> Option<&str> {
        self.shared.first.vlan_refusal.as_deref()
    }

    /// What asks for the driver's totals from another thread.
    #[must_use]
    pub fn watch(&self) -> PortWatch {
        PortWatch(Arc::clone(&self.shared))
    }

    /// What happened to it.
    #[must_use]
    pub fn history(&self) -> PortHistory {
        self.shared.history()
    }
}

/// Sees a port from any thread, for metrics.
#[derive(Clone, Debug)]
pub struct PortWatch(Arc<Shared>);

impl PortWatch {
    /// The driver's totals. Asks the driver: not for the hot path.
    #[must_use]
    pub fn stats(&self) -> PortStats {
        self.0.stats()
    }

    /// What happened to the port.
    #[must_use]
    pub fn history(&self) -> PortHistory {
        self.0.history()
    }

    /// Changes of the link that were seen: one load, for the hot path.
    #[must_use]
    pub fn link_changes(&self) -> u64 {
        self.0.link_changes.load(Ordering::Relaxed)
    }

    /// The device's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Whether the device is there. It is not from its removal or reset until it is set up again.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.0.gate.port().is_some()
    }

    /// The queues that do not work. Always empty for a port that is not watched.
    #[must_use]
    pub fn stalls(&self) -> Vec<Stall> {
        self.0.stalls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the link was up when last looked at.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.0.is_up.load(Ordering::Relaxed)
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        // First: nobody brings the device back while it is taken away.
        drop(self.keeper.take());
        self.shared.close();
    }
}

fn device_name(device: &Device) -> &str {
    match device {
        Device::Named(name) => name,
        Device::Plugged(plug) => plug.name(),
        Device::Added(line) => line.split(',').next().unwrap_or(line),
    }
}

/// Tries until it goes, or the time is over; then the last error.
fn retry<T>(deadline: Instant, mut what: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        let result = what();
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        std::thread::sleep(keeper::RETRY);
    }
}
