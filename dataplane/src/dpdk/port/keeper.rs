//! Watches a port from a thread of its own: the link, stalled queues, and a device or peer that is lost and comes back.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::thread::JoinHandle;
use std::time::Instant;

use super::ffi::{self, Counts, Events, PortId};
use super::gate::Gate;
use super::monitor::{Monitor, Sample, Stall, Transmitted};
use super::start::{FOLLOWS_PEER, Up, bring_up, take_away};
use super::{Device, Link, PortConfig, PortHistory, PortOptions, PortStats, vfio};
use crate::dpdk::packet::Pool;

/// How often the link is looked at.
const LOOK: Duration = Duration::from_millis(20);

/// How often the device's counters are read.
const SAMPLE: Duration = Duration::from_millis(100);

/// From the loss of a device to its removal.
const GRACE: Duration = Duration::from_millis(50);

/// How often a device that is away is tried.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// The pause between attempts doubles up to this on a PCI device, because the EAL logs each failure.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// What a port, its keeper and its watchers share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: PortConfig,
    options: PortOptions,
    pub(super) name: String,
    /// The kernel driver that a PCI device had at the start.
    pub(super) kernel_driver: Option<String>,
    pub(super) received: Arc<Counts>,
    pub(super) transmitted: Vec<Arc<Counts>>,
    pub(super) stalls: Mutex<Vec<Stall>>,
    pools: Vec<Pool>,
    pub(super) gate: Arc<Gate>,
    /// Held by whoever asks the driver, and while the port is stopped, removed or closed: never by a queue.
    control: Mutex<()>,
    /// How the device was given to EAL, and its bus: what it takes to bring it back.
    pub(super) given: Option<(String, String)>,
    /// Given to DPDK for good.
    pub(super) events: &'static Events,
    /// The port as it was opened: what its queues were made for.
    pub(super) first: Up,
    pub(super) is_up: AtomicBool,
    pub(super) link_changes: AtomicU64,
    /// Totals of the devices that were lost.
    before: Mutex<PortStats>,
    /// The totals that were told last; held for a moment only.
    told: Mutex<PortStats>,
    /// The link as it was told last; as above.
    told_link: Mutex<Link>,
    losses: AtomicU64,
    returns: AtomicU64,
    refusals: AtomicU64,
}

impl Shared {
    pub(super) fn new(
        config: PortConfig,
        options: PortOptions,
        name: String,
        pools: Vec<Pool>,
        up: Up,
    ) -> Self {
        let events: &'static Events = Box::leak(Box::default());
        let _unable = ffi::listen(up.port, &name, up.abilities.removal_interrupt, events);
        Self {
            config,
            options,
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
            told: Mutex::default(),
            told_link: Mutex::default(),
            losses: AtomicU64::new(0),
            returns: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
        }
    }

    /// The driver's totals; while the port is stopped or removed, which may take long, those that were told last.
    pub(super) fn stats(&self) -> PortStats {
        self.read_stats();
        *self.told_stats()
    }

    /// Returns whether the driver answered. Some have no counters.
    fn read_stats(&self) -> bool {
        let Some(_held) = self.control_now() else { return false };
        let now = self.gate.port().and_then(|port| ffi::stats(port).ok());
        let before = *self.before.lock().unwrap_or_else(PoisonError::into_inner);
        // A driver that fails to answer has not reset its counters.
        if now.is_some() || self.gate.port().is_none() {
            *self.told_stats() = now.unwrap_or_default().and(before);
        }
        now.is_some()
    }

    /// The same without a call to a NIC's driver, which can wait for firmware or for a physical function for seconds.
    pub(super) fn recent_stats(&self) -> PortStats {
        let is_sampled = self.config.is_watched && self.kernel_driver.is_some();
        if is_sampled { *self.told_stats() } else { self.stats() }
    }

    fn told_stats(&self) -> MutexGuard<'_, PortStats> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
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
        let sample = Sample { delivered, transmitted, device: *self.told_stats(), is_stale };
        if self.is_up.load(Ordering::Relaxed) {
            monitor.observe(now, sample);
        } else {
            *monitor = Monitor::default();
        }
        *self.stalls.lock().unwrap_or_else(PoisonError::into_inner) = monitor.stalls();
    }

    /// The link, without waiting; while the port is stopped or removed, as it was told last.
    pub(super) fn link(&self) -> Link {
        let mut told = self.told_link();
        if let Some(_held) = self.control_now() {
            *told = self.gate.port().and_then(|port| ffi::link(port).ok()).unwrap_or_default();
        }
        *told
    }

    pub(super) fn told_link(&self) -> MutexGuard<'_, Link> {
        self.told_link.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// Looks once at a port that is there; true when it must be taken away.
    fn look(&self) -> bool {
        let _held = self.control();
        let Some(port) = self.gate.port() else { return true };
        let is_up = ffi::link(port).is_ok_and(|link| link.is_up);
        let was_up = self.is_up.swap(is_up, Ordering::Relaxed);
        self.link_changes.fetch_add(u64::from(was_up != is_up), Ordering::Relaxed);
        let peer_died = was_up && !is_up && self.first.abilities.driver == FOLLOWS_PEER;
        self.events.removed.swap(false, Ordering::AcqRel) || peer_died
    }

    /// The port is away from now on.
    pub(super) fn lose(&self) {
        let _held = self.control();
        self.losses.fetch_add(1, Ordering::Relaxed);
        if let Some(port) = self.shut() {
            // The driver's own handler of the lost peer may be about to run on EAL's interrupt thread.
            std::thread::sleep(GRACE);
            ffi::stop(port);
        }
        self.remove();
    }

    /// Keeps everybody out; gives the port, if it was there. Its totals are kept. With `control` held.
    fn shut(&self) -> Option<PortId> {
        self.is_up.store(false, Ordering::Relaxed);
        *self.told_link() = Link::default();
        let port = self.gate.shut()?;
        let last = ffi::stats(port).unwrap_or_default();
        let mut before = self.before.lock().unwrap_or_else(PoisonError::into_inner);
        *before = before.and(last);
        Some(port)
    }

    /// Closes the port for good, and takes away a device that was added.
    pub(super) fn close(&self) {
        let _held = self.control();
        if let Some(port) = self.shut() {
            ffi::stop(port);
        }
        take_away(&self.config, &self.name);
    }

    /// Tries to bring the device back; true when it is.
    pub(super) fn bring_back(&self) -> bool {
        let _held = self.control();
        let line = match (&self.config.device, &self.given) {
            (Device::Plugged(_), _) | (Device::Named(_), None) => return false,
            (Device::Added(line), _) | (Device::Named(_), Some((line, _))) => line,
        };
        if ffi::attach(line).is_err() {
            return false;
        }
        match bring_up(&self.config, &self.options, &self.name, &self.pools)
            .map(|up| up.with_mac_of(&self.first))
        {
            // Queues are given out, and rely on what the device could do: one that can do less must not be used.
            Ok(up) if up.lacks(&self.first).is_none() => {
                let tells = up.abilities.removal_interrupt;
                let _unable = ffi::listen(up.port, &self.name, tells, self.events);
                self.gate.open(up.port);
                self.returns.fetch_add(1, Ordering::Relaxed);
                // So that the next look notices when the peer dies at once.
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

    /// The keeper's thread.
    fn keep(&self, ends: &AtomicBool) {
        let (start, mut monitor, mut sample_at) =
            (Instant::now(), Monitor::default(), Duration::ZERO);
        // The pause before the next attempt, while the device is away.
        let mut away = None;
        while !ends.load(Ordering::Acquire) {
            away = match away {
                None if self.look() => {
                    self.lose();
                    Some(RETRY)
                }
                None => None,
                // A PCI device that is gone, or has another driver now, is not probed.
                Some(_) if vfio::kernel_driver(&self.name) != self.kernel_driver => Some(RETRY),
                Some(_) if self.bring_back() => None,
                Some(pause) if self.kernel_driver.is_some() => Some(RETRY_MAX.min(2 * pause)),
                Some(pause) => Some(pause),
            };
            let now = start.elapsed();
            if now >= sample_at || away.is_some() {
                sample_at = now + SAMPLE;
                self.sample(&mut monitor, now);
            }
            std::thread::park_timeout(away.unwrap_or(LOOK));
        }
    }

    /// Removes the device, whoever added it: it is lost.
    fn remove(&self) {
        if let Some((_, bus)) = &self.given {
            let _gone_already = ffi::detach(bus, &self.name);
        }
    }
}

/// The thread. Ended and joined when dropped.
#[derive(Debug)]
pub(super) struct Keeper {
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Keeper {
    pub(super) fn start(shared: &Arc<Shared>) -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let (told, shared) = (Arc::clone(&ends), Arc::clone(shared));
        let keep = move || shared.keep(&told);
        let thread = std::thread::Builder::new().name("dpdk-keeper".to_owned()).spawn(keep);
        Self { ends, thread: thread.ok() }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _panicked = thread.join();
        }
    }
}
