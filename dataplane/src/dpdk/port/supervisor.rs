//! Supervises a port from a separate thread. It watches the link and the queues, and recovers a lost device or peer.
//!
//! A returning device must match its queues in offloads, segments, queue count and address. Otherwise it stays
//! detached, and `device_refusals` counts the event.

mod members;

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::thread::JoinHandle;
use std::time::Instant;

use self::members::Members;
use super::ffi::{self, Bond, Events, PortId};
use super::gate::Gate;
use super::monitor::{Monitor, Sample, Stall, Transmitted};
use super::queues::Counts;
use super::sharing::Sharing;
use super::start::{FOLLOWS_PEER, Up, bring_up, remove_added};
use super::{Device, Link, PortConfig, PortHistory, PortOptions, PortStats, vfio};
use crate::dpdk::packet::Pool;

/// The interval between link checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// How often the device's counters are read.
const SAMPLE: Duration = Duration::from_millis(100);

/// The delay between the loss of a device and its removal.
const GRACE: Duration = Duration::from_millis(50);

/// The interval between attempts to recover a lost device.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// The pause between attempts doubles up to this on a PCI device, because the EAL logs each failure.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// The state that a port shares with its supervisor and its watchers.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: PortConfig,
    options: PortOptions,
    pub(super) sharing: Option<Sharing>,
    pub(super) name: String,
    /// The kernel driver that a PCI device had at the start.
    pub(super) kernel_driver: Option<String>,
    pub(super) received: Arc<Counts>,
    pub(super) transmitted: Vec<Arc<Counts>>,
    pub(super) stalls: Mutex<Vec<Stall>>,
    pools: Vec<Pool>,
    pub(super) gate: Arc<Gate>,
    /// Held during control calls to the driver, and while the port is stopped, removed or closed. Queues never take it.
    control: Mutex<()>,
    /// The device string and the bus, which are needed to add the device again.
    pub(super) given: Option<(String, String)>,
    /// Leaked, because DPDK keeps a pointer to it.
    pub(super) events: &'static Events,
    /// The port's state when it was opened. The queues rely on these capabilities.
    pub(super) first: Up,
    pub(super) is_up: AtomicBool,
    pub(super) link_changes: AtomicU64,
    /// The state of a bond at the last check. The lock is held only briefly.
    pub(super) bond: Mutex<Bond>,
    /// The counters from before the last loss of the device.
    before: Mutex<PortStats>,
    /// The most recently read counters. The lock is held only briefly.
    cached: Mutex<PortStats>,
    /// The most recently read link state. The lock is held only briefly.
    cached_link: Mutex<Link>,
    losses: AtomicU64,
    returns: AtomicU64,
    refusals: AtomicU64,
}

/// What the driver says about its link.
#[derive(Debug, Default)]
struct LinkState {
    reported: bool,
    /// The driver has reported a link before. Until then, a received frame proves that there is one.
    is_trusted: bool,
    query_at: Duration,
}

impl Shared {
    pub(super) fn new(
        config: PortConfig,
        options: PortOptions,
        sharing: Option<Sharing>,
        name: String,
        pools: Vec<Pool>,
        up: Up,
    ) -> Self {
        let events: &'static Events = Box::leak(Box::default());
        let _unable = ffi::listen(up.port, &name, up.abilities.removal_interrupt, events);
        Self {
            config,
            options,
            sharing,
            bond: Mutex::default(),
            kernel_driver: vfio::kernel_driver(&name),
            name,
            received: Arc::default(),
            transmitted: (0..up.tx_queues).map(|_| Arc::default()).collect(),
            stalls: Mutex::default(),
            pools,
            gate: Gate::new(up.port),
            control: Mutex::new(()),
            given: ffi::given(up.port).ok(),
            events,
            first: up,
            is_up: AtomicBool::new(false),
            link_changes: AtomicU64::new(0),
            before: Mutex::default(),
            cached: Mutex::default(),
            cached_link: Mutex::default(),
            losses: AtomicU64::new(0),
            returns: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
        }
    }

    /// The driver's counters. Returns cached values while the port is being stopped or removed, which can take long.
    pub(super) fn stats(&self) -> PortStats {
        self.read_stats();
        *self.cached_stats()
    }

    /// Returns whether the driver answered. Some have no counters.
    fn read_stats(&self) -> bool {
        let Some(_held) = self.control_now() else { return false };
        let now = self.gate.port().and_then(|port| ffi::stats(port).ok());
        let before = *self.before.lock().unwrap_or_else(PoisonError::into_inner);
        // A driver that fails to answer has not reset its counters.
        if now.is_some() || self.gate.port().is_none() {
            *self.cached_stats() = now.unwrap_or_default().and(before);
        }
        now.is_some()
    }

    /// Like `stats`, but never calls a NIC's driver, which can wait seconds for firmware or for a physical function.
    pub(super) fn recent_stats(&self) -> PortStats {
        let is_nic = self.kernel_driver.is_some() || self.first.setup.is_upper;
        let is_sampled = self.config.is_watched && is_nic;
        if is_sampled { *self.cached_stats() } else { self.stats() }
    }

    fn cached_stats(&self) -> MutexGuard<'_, PortStats> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Feeds the monitor, and publishes its verdict. A port without a link has no stalls.
    fn sample(&self, monitor: &mut Monitor, now: Duration) {
        let load = |total: &AtomicU64| total.load(Ordering::Relaxed);
        let totals = |it: &Arc<Counts>| Transmitted {
            offered: load(&it.offered),
            accepted: load(&it.passed),
        };
        let transmitted = self.transmitted.iter().map(totals).collect();
        let delivered = load(&self.received.passed);
        let is_stale = !self.read_stats();
        let mut device = *self.cached_stats();
        // A bond also counts frames that it never delivers: LACP's, and those of its standby members.
        if self.first.setup.is_bond {
            device.received = 0;
        }
        let sample = Sample { delivered, transmitted, device, is_stale };
        if self.is_up.load(Ordering::Relaxed) {
            monitor.observe(now, sample);
        } else {
            *monitor = Monitor::default();
        }
        *self.stalls.lock().unwrap_or_else(PoisonError::into_inner) = monitor.stalls();
    }

    /// The link state, without waiting. Returns the cached state while the port is being stopped or removed.
    pub(super) fn link(&self) -> Link {
        let mut cached = self.cached_link();
        if let Some(_held) = self.control_now() {
            *cached = self.gate.port().and_then(|port| ffi::link(port).ok()).unwrap_or_default();
        }
        *cached
    }

    pub(super) fn cached_link(&self) -> MutexGuard<'_, Link> {
        self.cached_link.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn control_now(&self) -> Option<MutexGuard<'_, ()>> {
        match self.control.try_lock() {
            Ok(held) => Some(held),
            Err(TryLockError::Poisoned(held)) => Some(held.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    pub(super) fn history(&self) -> PortHistory {
        PortHistory {
            link_changes: self.link_changes.load(Ordering::Relaxed),
            losses: self.losses.load(Ordering::Relaxed),
            returns: self.returns.load(Ordering::Relaxed),
            refusals: self.refusals.load(Ordering::Relaxed),
        }
    }

    pub(super) fn control(&self) -> MutexGuard<'_, ()> {
        self.control.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks a running port once. Returns true if the device must be removed.
    fn check(&self, link: &mut LinkState, now: Duration) -> bool {
        let _held = self.control();
        let Some(port) = self.gate.port() else { return true };
        if now >= link.query_at {
            link.query_at = now + self.first.setup.link_interval;
            link.reported = ffi::link(port).is_ok_and(|link| link.is_up);
            link.is_trusted |= link.reported;
        }
        let has_received = self.received.passed.load(Ordering::Relaxed) > 0;
        let is_up = if link.is_trusted { link.reported } else { has_received };
        let was_up = self.is_up.swap(is_up, Ordering::Relaxed);
        // After a failover, the switches must learn the node's address and groups on another link.
        let has_failed_over = self.first.setup.is_bond && self.bond_has_changed(port);
        self.link_changes
            .fetch_add(u64::from(was_up != is_up || has_failed_over), Ordering::Relaxed);
        let peer_died = was_up && !is_up && self.first.abilities.driver == FOLLOWS_PEER;
        self.events.removed.swap(false, Ordering::AcqRel) || peer_died
    }

    fn bond_has_changed(&self, port: PortId) -> bool {
        let mut known = self.bond.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(mut now) = ffi::bond(port) else { return false };
        // A member that was taken out counts as one without a link.
        now.members = now.members.max(known.members);
        core::mem::replace(&mut *known, now) != now
    }

    /// Stops and removes a lost device.
    pub(super) fn lose(&self) {
        let _held = self.control();
        self.losses.fetch_add(1, Ordering::Relaxed);
        if let Some(port) = self.shut() {
            // The driver's own handler for the lost peer may be about to run on the EAL's interrupt thread.
            std::thread::sleep(GRACE);
            ffi::stop(port);
        }
        self.remove();
    }

    /// Shuts the gate and saves the counters. Returns the port if it was running. The caller holds `control`.
    fn shut(&self) -> Option<PortId> {
        self.is_up.store(false, Ordering::Relaxed);
        *self.cached_link() = Link::default();
        let port = self.gate.shut()?;
        self.save_stats(port);
        Some(port)
    }

    /// Saves the counters of a port that is about to be closed.
    fn save_stats(&self, port: PortId) {
        let last = ffi::stats(port).unwrap_or_default();
        let mut before = self.before.lock().unwrap_or_else(PoisonError::into_inner);
        *before = before.and(last);
    }

    /// Closes the port permanently, and removes the device if this port added it.
    pub(super) fn close(&self) {
        let _held = self.control();
        if let Some(port) = self.shut() {
            ffi::stop(port);
        }
        remove_added(&self.config, &self.name);
    }

    /// Tries to recover the device, and returns whether that succeeded.
    pub(super) fn recover(&self) -> bool {
        let _held = self.control();
        let line = match (&self.config.device, &self.given) {
            (Device::Plugged(_), _) | (Device::Named(_), None) => return false,
            (Device::Added(line), _) | (Device::Named(_), Some((line, _))) => line,
        };
        if ffi::attach(line).is_err() {
            return false;
        }
        match bring_up(&self.config, &self.options, self.sharing.as_ref(), &self.name, &self.pools)
            .map(|up| up.with_mac_of(&self.first))
        {
            // The existing queues rely on the original capabilities, so a device with fewer must not be used.
            Ok(up) if up.lacks(&self.first).is_none() => {
                let tells = up.abilities.removal_interrupt;
                let _unable = ffi::listen(up.port, &self.name, tells, self.events);
                self.gate.open(up.port);
                self.returns.fetch_add(1, Ordering::Relaxed);
                // Mark the link as up, so that the next check notices a peer that dies immediately.
                self.is_up.store(true, Ordering::Relaxed);
                self.link_changes.fetch_add(1, Ordering::Relaxed);
                true
            }
            brought => {
                self.refusals.fetch_add(u64::from(brought.is_ok()), Ordering::Relaxed);
                self.remove();
                false
            }
        }
    }

    /// The supervisor thread.
    fn supervise(&self, ends: &AtomicBool) {
        let (start, mut monitor, mut sample_at) =
            (Instant::now(), Monitor::default(), Duration::ZERO);
        // The pause before the next attempt, while the device is lost.
        let mut away = None;
        let mut link = LinkState::default();
        let mut members = Members::of(self);
        while !ends.load(Ordering::Acquire) {
            away = match away {
                None if self.check(&mut link, start.elapsed()) => {
                    self.lose();
                    Some(RETRY)
                }
                None => None,
                // A PCI device that is gone, or has another driver now, is not probed.
                Some(_) if vfio::kernel_driver(&self.name) != self.kernel_driver => Some(RETRY),
                Some(_) if self.recover() => None,
                Some(pause) if self.kernel_driver.is_some() => Some(RETRY_MAX.min(2 * pause)),
                Some(pause) => Some(pause),
            };
            let now = start.elapsed();
            members.supervise(self, now);
            if now >= sample_at || away.is_some() {
                sample_at = now + SAMPLE;
                self.sample(&mut monitor, now);
            }
            std::thread::park_timeout(away.unwrap_or(CHECK_INTERVAL));
        }
    }

    /// Removes a lost device, even if the EAL added it.
    fn remove(&self) {
        if let Some((_, bus)) = &self.given {
            let _gone_already = ffi::detach(bus, &self.name);
        }
    }
}

/// The supervisor thread. Dropping this stops and joins it.
#[derive(Debug)]
pub(super) struct Supervisor {
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Supervisor {
    pub(super) fn start(shared: &Arc<Shared>) -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let (cached, shared) = (Arc::clone(&ends), Arc::clone(shared));
        let supervise = move || shared.supervise(&cached);
        let thread = std::thread::Builder::new().name("dpdk-keeper".to_owned()).spawn(supervise);
        Self { ends, thread: thread.ok() }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _panicked = thread.join();
        }
    }
}
