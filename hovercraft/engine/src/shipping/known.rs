//! The observers that this node knows. [`Register`] has the rules.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use hovercraft_health::known_observers::{KnownObserver, MISSING_MS, Register};
use hovercraft_health::observer_states::ObserverVerdict;

use crate::admin_client::hex;
use crate::admin_client::observers::Record;

/// So many entries fit into the head of a request.
const ENTRIES_PER_REQUEST: usize = 16;

#[derive(Debug)]
pub(crate) struct KnownObservers {
    began: Instant,
    register: Mutex<Register>,
    /// When an observer of an earlier release last used each cluster key.
    earlier: Mutex<BTreeMap<String, Instant>>,
    /// The last comparison of each observer with the members.
    verdicts: Mutex<BTreeMap<SocketAddr, ObserverVerdict>>,
}

impl KnownObservers {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            register: Mutex::default(),
            earlier: Mutex::default(),
            verdicts: Mutex::default(),
        }
    }

    pub(crate) fn register(&self) -> MutexGuard<'_, Register> {
        let mut register = self.register.lock().unwrap_or_else(PoisonError::into_inner);
        register.advance(self.began.elapsed());
        register
    }

    fn earlier(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut uses = self.earlier.lock().unwrap_or_else(PoisonError::into_inner);
        uses.retain(|_, at| at.elapsed() < Duration::from_millis(MISSING_MS));
        uses
    }

    /// An observer of an earlier release does not say who it is. Its MAC shows this key.
    pub(crate) fn note_earlier_release(&self, key: String) {
        self.earlier().insert(key, Instant::now());
    }

    pub(crate) fn record(&self) -> Record {
        let observers = self.register().entries().to_vec();
        Record { observers, keys_of_earlier_releases: self.earlier().keys().cloned().collect() }
    }

    /// Those of removed observers are dropped, so the register bounds their number.
    pub(crate) fn verdicts(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, ObserverVerdict>> {
        let mut verdicts = self.verdicts.lock().unwrap_or_else(PoisonError::into_inner);
        verdicts.retain(|&address, _| self.is_at(address));
        verdicts
    }

    pub(crate) fn is_at(&self, address: SocketAddr) -> bool {
        self.register().entries().iter().any(|it| it.address == address && !it.is_removed)
    }
}

/// The entries as values of a query field, one for each request.
pub(crate) fn encode(entries: &[KnownObserver]) -> impl Iterator<Item = String> {
    let digits = |some| hex::digits(&serde_json::to_vec(some).unwrap_or_default());
    entries.chunks(ENTRIES_PER_REQUEST).map(digits)
}

pub(crate) fn decode(digits: &str) -> Option<Vec<KnownObserver>> {
    serde_json::from_slice(&hex::parse(digits)?).ok()
}
