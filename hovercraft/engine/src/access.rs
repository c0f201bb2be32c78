//! Publishes the client access list from the network half to its users: the application half's queue and the admin
//! port.

use core::net::{Ipv6Addr, SocketAddr};
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use dataplane::backend::{Arrival, BackendCounters, Instant, Queue};
use hovercraft::access::{AccessList, KeyGrant, KeyId, Revocation, Signer};
use hovercraft::replica::Replica;
use hovercraft_config::Encryption;

use crate::admin_client::responses::{KeyRecord, KeyState, RevokedKey};

/// The access settings that a replica enforces.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    pub(crate) list: Arc<AccessList>,
    pub(crate) asks_for_keys: bool,
    /// The setting in force, which the cluster's state can make stricter than cluster.ron's.
    pub(crate) encryption: Encryption,
    pub(crate) uses: Arc<KeyUses>,
}

/// When each client key was last used on the admin port, which includes event streams.
#[derive(Debug)]
pub(crate) struct KeyUses {
    pub(crate) since: std::time::Instant,
    last: Mutex<BTreeMap<KeyId, std::time::Instant>>,
}

impl Default for KeyUses {
    fn default() -> Self {
        Self { since: std::time::Instant::now(), last: Mutex::default() }
    }
}

impl KeyUses {
    pub(crate) fn note(&self, id: KeyId) {
        let now = std::time::Instant::now();
        self.last.lock().unwrap_or_else(PoisonError::into_inner).insert(id, now);
    }

    pub(crate) fn age(&self, id: KeyId) -> Option<Duration> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).get(&id).map(|at| at.elapsed())
    }
}

impl Access {
    /// The response to `GET /clients/keys`. `packets` has the ages of the last uses on the data path.
    pub(crate) fn key_record(&self, packets: &[(KeyId, Duration)]) -> KeyRecord {
        let state = |grant: &KeyGrant| {
            let id = grant.key.id();
            let ages = packets.iter().filter(|(key, _)| *key == id).map(|&(_, age)| age);
            KeyState {
                who: grant.name.clone(),
                key: id.to_string(),
                added: self.list.is_added(id),
                unused_seconds: ages.chain(self.uses.age(id)).min().map(|age| age.as_secs()),
            }
        };
        let revoked = |it: &Revocation| RevokedKey { who: it.name.clone(), key: it.id.clone() };
        KeyRecord {
            keys: self.list.keys().iter().map(state).collect(),
            revoked: self.list.revocations().iter().map(revoked).collect(),
            recorded_seconds: self.uses.since.elapsed().as_secs(),
        }
    }

    /// Whether clients need keys that this node has not learned from the log yet.
    pub(crate) fn lacks_keys(&self) -> bool {
        self.asks_for_keys && self.list.keys().is_empty()
    }
}

/// The shared access settings. The halves lock them only after a change.
#[derive(Debug, Default)]
pub(crate) struct InForce {
    changes: AtomicU64,
    access: Mutex<Access>,
}

impl InForce {
    pub(crate) fn get(&self) -> Access {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The publishing side, owned by the network half.
#[derive(Debug, Default)]
pub(crate) struct Publishing {
    pub(crate) in_force: Arc<InForce>,
    said: Arc<AccessList>,
}

impl Publishing {
    /// Call this before dispatching commands, so that the keys for their replies are available.
    #[inline]
    pub(crate) fn follow(&mut self, replica: &Replica) {
        if !Arc::ptr_eq(&self.said, replica.access()) {
            self.said = Arc::clone(replica.access());
            let access = Access {
                list: Arc::clone(&self.said),
                asks_for_keys: replica.asks_for_keys(),
                encryption: replica.encryption(),
                uses: self.in_force.get().uses,
            };
            *self.in_force.access.lock().unwrap_or_else(PoisonError::into_inner) = access;
            self.in_force.changes.fetch_add(1, Ordering::Release);
        }
    }
}

/// A queue that signs packets for clients that have keys.
#[derive(Debug)]
pub(crate) struct Signing<Q> {
    queue: Q,
    in_force: Arc<InForce>,
    seen: u64,
    signer: Signer,
    /// Set while this node's state differs from the majority's. The node then sends nothing to clients.
    muted: Arc<AtomicBool>,
}

impl<Q: Queue> Signing<Q> {
    pub(crate) fn new(
        queue: Q,
        in_force: Arc<InForce>,
        muted: Arc<AtomicBool>,
        own_ipv6: Option<Ipv6Addr>,
    ) -> Self {
        let mut signer = Signer::default();
        signer.set_own_ipv6(own_ipv6);
        Self { queue, in_force, seen: 0, signer, muted }
    }

    #[inline(never)]
    fn send_signed(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let changes = self.in_force.changes.load(Ordering::Acquire);
        if core::mem::replace(&mut self.seen, changes) != changes {
            self.signer.follow(&self.in_force.get().list);
        }
        self.signer
            .sign(to, [head, tail])
            .is_some_and(|(to, [head, tail])| self.queue.send(to, head, tail))
    }
}

impl<Q: Queue> Queue for Signing<Q> {
    fn now(&self) -> Instant {
        self.queue.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.queue.receive(take)
    }

    #[inline]
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        if self.muted.load(Ordering::Relaxed) {
            true
        } else if to.is_ipv4() {
            self.queue.send(to, head, tail)
        } else {
            self.send_signed(to, head, tail)
        }
    }

    fn flush(&mut self) {
        self.queue.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.queue.wait(for_at_most);
    }

    fn counters(&self) -> BackendCounters {
        self.queue.counters()
    }

    fn details(&self, tell: &mut dyn FnMut(&'static str, u64)) {
        self.queue.details(tell);
    }
}
