//! Whether an observer has the members' state. It has no vote, so its hash never affects the verdict on the members.

use core::net::SocketAddr;

use hovercraft_integrity::comparison::{Comparison, StateHash};
use serde::{Deserialize, Serialize};

use crate::facts::Facts;
use crate::known_observers::{KnownObserver, merged};

/// What to do about an observer whose state differs.
pub const REMEDY: &str = "Do not use its backups or its events. Stop it, move its data directory aside if it has one, \
    and start it with the members' program. Then run `hovercraft-ctl compare`. If it differs again, the service is \
    not deterministic";

/// The result for one observer at one index.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ObserverVerdict {
    pub address: SocketAddr,
    /// [`KnownObserver::id`]. The verdict does not apply to another data directory at that address.
    pub id: String,
    pub index: u64,
    pub is_equal: bool,
}

impl ObserverVerdict {
    /// `None` unless the compared members agree, and are a majority of the `voters`.
    pub fn judge(
        observer: &KnownObserver,
        hash: &StateHash,
        members: &Comparison,
        voters: &[u8],
    ) -> Option<Self> {
        let compared = members.states.iter().flat_map(|state| &state.nodes);
        let votes = compared.filter(|id| voters.contains(id)).count();
        let is_unordered = members.is_unordered || hash.is_unordered;
        let is_equal = members.states.iter().any(|state| {
            state.state_hash == hash.state_hash || (is_unordered && state.letters == hash.letters)
        });
        (!members.is_finding() && 2 * votes > voters.len()).then(|| Self {
            address: observer.address,
            id: observer.id.clone(),
            index: members.index,
            is_equal,
        })
    }
}

/// The address of each observer, with the newest verdict that any member has on it.
pub(crate) fn newest(facts: &Facts) -> Vec<(SocketAddr, Option<&ObserverVerdict>)> {
    let known = merged(facts.noticed().flat_map(|(_, noticed)| &noticed.observers));
    let with_verdict = |observer: &KnownObserver| {
        let verdicts = facts.noticed().flat_map(|(_, noticed)| &noticed.observer_verdicts);
        let own = verdicts
            .filter(|verdict| verdict.address == observer.address && verdict.id == observer.id);
        (observer.address, own.max_by_key(|verdict| (verdict.index, !verdict.is_equal)))
    };
    known.iter().filter(|observer| !observer.is_removed).map(with_verdict).collect()
}
