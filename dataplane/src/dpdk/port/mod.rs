//! A DPDK port: one device with one receive queue, and transmit queues for one or more threads.
//!
//! Invariants:
//! - P1. The types ensure that only one thread at a time uses a queue. While the device is unavailable, its queues
//!   neither receive nor accept frames.
//! - P2. If a device is removed or its peer dies (`net_virtio_user`), a background thread removes the device and keeps
//!   trying to add it again. The recovered device is used only if it has all capabilities that the queues rely on.
//! - P3. An offload is requested only if the device has the capability. Other drivers would silently send wrong
//!   checksums.
//! - P4. A driver's advertised capabilities are not trusted. `drivers.rs` limits them, and `monitor.rs` reports queues
//!   that do not work.
//! - P5. A port is started only as [`crate::nic`] allows, so that the host keeps its traffic (N1).

mod drivers;
#[allow(unsafe_code, reason = "calls DPDK; see its header")]
mod ffi;
mod gate;
mod monitor;
mod queues;
mod shared_eal;
mod sharing;
mod start;
mod supervisor;
mod survey;
#[cfg(test)]
mod tests;
mod types;
mod vfio;
mod waiting;

use core::net::SocketAddr;
use core::sync::atomic::Ordering;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

pub use monitor::Stall;
pub use queues::{RxQueue, TxQueue};
pub use shared_eal::{SharedEalError, shared_eal};
pub(super) use survey::{Survey, buffer_mtu, nics};
pub use types::{
    Abilities, Device, Hearing, Link, PortConfig, PortError, PortHistory, PortOptions, PortStats,
};

use self::drivers::Setup;
use self::queues::Source;
use self::sharing::{ControlFrames, Sharing};
use self::start::Up;
use self::supervisor::{Shared, Supervisor};
use super::eal::Eal;
use super::packet::Pool;
use crate::nic;

/// The names of the devices that are open in this process. A device has one owner (P1).
static OPEN: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Exclusive ownership of a device, until this is dropped.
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

/// An open port. Dropping it closes the port, and removes the device if the port added it. Its queues then stop
/// working.
#[derive(Debug)]
pub struct Port {
    shared: Arc<Shared>,
    supervisor: Option<Supervisor>,
    abilities: Abilities,
    rx_descriptors: u16,
    tx_queues: u16,
    mac: [u8; 6],
    hearing: Hearing,
    waiting_max: usize,
    /// Dropped last.
    _claim: Claim,
}

/// The NUMA socket of a device, if the EAL already knows the device.
pub(super) fn socket(device: &Device) -> Option<u32> {
    ffi::find(device_name(device)).and_then(ffi::abilities).ok()?.socket
}

/// The names of the EAL's ports, except those that belong to another port's driver.
#[must_use]
pub fn names(_eal: &Eal) -> Vec<String> {
    ffi::names()
}

impl Port {
    /// Opens a port and returns it with its queues. It receives into `pools[0]`, and can send packets from all `pools`.
    ///
    /// # Errors
    ///
    /// [`PortError`] names the step that failed, and a remedy.
    pub fn open(
        config: PortConfig,
        pools: Vec<Pool>,
    ) -> Result<(Self, RxQueue, Vec<TxQueue>), PortError> {
        Self::open_for(config, PortOptions::default(), pools, &[])
    }

    /// As [`Self::open`], with options. A host that receives only at `addresses` can share a NIC with the kernel.
    pub(super) fn open_for(
        mut config: PortConfig,
        options: PortOptions,
        pools: Vec<Pool>,
        addresses: &[SocketAddr],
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
        let survey = Survey::around(&name);
        let opened = survey.sharing(&name, options.vlan, addresses).and_then(|sharing| {
            let fitted = |sharing: &Sharing| sharing.mtu.min(config.mtu);
            config.mtu = sharing.as_ref().map_or_else(|| survey.mtu(&name, config.mtu), fitted);
            Ok((start(&config, &options, sharing.as_ref(), &pools)?, sharing))
        });
        if opened.is_err() {
            start::remove_added(&config, &name);
        }
        let ((up, source), sharing) = opened?;
        let tx_queues = up.tx_queues;
        let is_watched = config.is_watched;
        let (abilities, mac, hearing) = (up.abilities.clone(), up.mac, up.hearing);
        let rx_descriptors = up.rx_descriptors;
        let shared = Arc::new(Shared::new(config, options, sharing, name, pools, up));
        let line = shared.given.as_ref().map_or("", |(line, _)| line);
        // gve in DPDK 22.11 sizes its queue as the device says, whatever was configured.
        let filled = usize::try_from(shared.first.rx_buffers).unwrap_or(0);
        let in_device = waiting::waiting_max(&abilities.driver, line, rx_descriptors).max(filled);
        let waiting_max = match source {
            Source::Device => in_device,
            Source::Bond => in_device.max(survey.waiting_in_members(&shared.name, rx_descriptors)),
            // A control frame can precede each of the device's frames.
            Source::Shared(_) => 2 * in_device + 1,
        };
        let (receive, transmit) =
            queues::queues(&shared.gate, (&shared.received, source), &shared.transmitted);
        let supervisor = is_watched.then(|| Supervisor::start(&shared));
        let port = Self {
            shared,
            supervisor,
            abilities,
            rx_descriptors,
            tx_queues,
            mac,
            hearing,
            waiting_max,
            _claim: claim,
        };
        Ok((port, receive, transmit))
    }

    /// The device's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// The device's capabilities.
    #[must_use]
    pub fn abilities(&self) -> &Abilities {
        &self.abilities
    }

    /// The MAC address. It is all zeros for a virtual device that has none.
    #[must_use]
    pub fn mac(&self) -> [u8; 6] {
        self.mac
    }

    /// The number of transmit queues.
    #[must_use]
    pub fn tx_queues(&self) -> u16 {
        self.tx_queues
    }

    /// The number of receive descriptors, as adjusted by the driver.
    #[must_use]
    pub fn rx_descriptors(&self) -> u16 {
        self.rx_descriptors
    }

    /// The maximum number of frames that can wait in the device's receive queue.
    #[must_use]
    pub fn waiting_max(&self) -> usize {
        self.waiting_max
    }

    /// The MTU that applies. See [`PortConfig::mtu`].
    pub(super) fn mtu(&self) -> u16 {
        self.shared.config.mtu
    }

    /// The addresses that the port has in common with the host.
    pub(super) fn shared_addresses(&self) -> Vec<core::net::IpAddr> {
        let flows = self.shared.sharing.iter().flat_map(|sharing| &sharing.flows);
        flows.filter(|flow| flow.port.is_some()).map(|flow| flow.address).collect()
    }

    /// What the host uses the NIC for, if the port shares it.
    pub(super) fn host_usage(&self) -> Option<&str> {
        self.shared.sharing.as_ref().map(|sharing| sharing.usage.as_str())
    }

    /// Whether the port is a bond that needs [`TxQueue::transmit_none`].
    pub(super) fn uses_lacp(&self) -> bool {
        self.setup().is_bond && ffi::uses_lacp(self.shared.first.port)
    }

    /// How the device filters multicast frames.
    #[must_use]
    pub fn hearing(&self) -> Hearing {
        self.hearing
    }

    /// The current link state, without waiting. The link is down while the device is unavailable.
    #[must_use]
    pub fn link(&self) -> Link {
        self.shared.link()
    }

    /// The driver's counters. This calls the driver, so keep it off the hot path.
    #[must_use]
    pub fn stats(&self) -> PortStats {
        self.shared.stats()
    }

    /// The driver's counters, up to 100 ms old. Never waits for a NIC.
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

    /// Returns a handle for monitoring the port from another thread.
    #[must_use]
    pub fn watch(&self) -> PortWatch {
        PortWatch(Arc::clone(&self.shared))
    }

    /// Counts of link changes, device losses and recoveries.
    #[must_use]
    pub fn history(&self) -> PortHistory {
        self.shared.history()
    }
}

/// Monitors a port from any thread, for example for metrics.
#[derive(Clone, Debug)]
pub struct PortWatch(Arc<Shared>);

impl PortWatch {
    /// The driver's counters. This calls the driver, so keep it off the hot path.
    #[must_use]
    pub fn stats(&self) -> PortStats {
        self.0.stats()
    }

    /// Counts of link changes, device losses and recoveries.
    #[must_use]
    pub fn history(&self) -> PortHistory {
        self.0.history()
    }

    /// The number of observed link changes. This is one atomic load, so it suits the hot path.
    #[inline]
    #[must_use]
    pub fn link_changes(&self) -> u64 {
        self.0.link_changes.load(Ordering::Relaxed)
    }

    /// The device's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Whether the device is available. It is unavailable from its removal or reset until it is set up again.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.0.gate.port().is_some()
    }

    /// The queues that do not work. Always empty for a port that is not watched.
    #[must_use]
    pub fn stalls(&self) -> Vec<Stall> {
        self.0.stalls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The MTU that applies. See [`PortConfig::mtu`].
    #[must_use]
    pub fn mtu(&self) -> u16 {
        self.0.config.mtu
    }

    /// The members of a bond that had no link at the last check. Zero for other ports.
    #[must_use]
    pub fn members_down(&self) -> u16 {
        let bond = self.0.bond.lock().unwrap_or_else(PoisonError::into_inner);
        bond.members.saturating_sub(bond.active)
    }

    /// Whether the link was up at the last check.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.0.is_up.load(Ordering::Relaxed)
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        // Stop the supervisor first, so that it does not add the device again during its removal.
        drop(self.supervisor.take());
        self.shared.close();
    }
}

/// Starts a device for the first time.
fn start(
    config: &PortConfig,
    options: &PortOptions,
    sharing: Option<&Sharing>,
    pools: &[Pool],
) -> Result<(Up, Source), PortError> {
    let device = device_name(&config.device);
    let error = |operation, cause, remedy| PortError {
        device: device.to_owned(),
        operation,
        cause,
        remedy,
    };
    let control = sharing.zip(pools.first()).map(|(sharing, pool)| {
        ControlFrames::start(&sharing.interface, options.vlan, &config.groups, pool.clone())
    });
    let control = control.transpose().map_err(|cause| {
        let remedy = "run the node as root, or with CAP_NET_RAW and access to AF_PACKET";
        error("open a packet socket for ARP on the host's interface", cause, remedy)
    })?;
    let up = start::bring_up(config, options, sharing, device, pools).map_err(|(operation, cause)| {
        match sharing.filter(|_| [start::ISOLATE, start::STEER].contains(&operation)) {
            Some(Sharing { usage, .. }) => {
                error(operation, io::Error::new(cause.kind(), format!("{cause} ({usage})")), nic::OTHER_NIC)
            }
            None if ffi::find(device).and_then(ffi::abilities).is_ok_and(|it| it.driver == nic::BOND) => {
                error(operation, cause, nic::BOND_FORM)
            }
            None => error(
                operation,
                cause,
                "see the EAL log above, and choose an MTU, descriptor counts and a pool that the device supports",
            ),
        }
    })?;
    let source = match control {
        Some(control) => Source::Shared(Box::new(control.into())),
        None if up.setup.is_bond => Source::Bond,
        None => Source::Device,
    };
    Ok((up, source))
}

fn device_name(device: &Device) -> &str {
    match device {
        Device::Named(name) => name,
        Device::Plugged(plug) => plug.name(),
        Device::Added(line) => line.split(',').next().unwrap_or(line),
    }
}

/// Retries until the operation succeeds or the deadline passes. Returns the last result.
fn retry<T>(deadline: Instant, mut what: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        let result = what();
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        std::thread::sleep(supervisor::RETRY);
    }
}
