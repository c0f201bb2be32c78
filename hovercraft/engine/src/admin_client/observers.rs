//! Asks the members which observers the cluster has.

use core::time::Duration;

use hovercraft_config::Member;
pub use hovercraft_health::known_observers::KnownObserver;
use hovercraft_health::known_observers::merged;
use serde::{Deserialize, Serialize};

use super::{AdminError, ask_each, get_json};

/// The response to `GET /observers`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Record {
    /// Including the removed ones.
    pub(crate) observers: Vec<KnownObserver>,
    pub(crate) keys_of_earlier_releases: Vec<String>,
}

/// The observers that any of the members knows. It is complete if one member of the running cluster has answered,
/// except for changes of the last few seconds.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Observers {
    /// Ordered by address. See [`KnownObserver::is_connected`].
    pub known: Vec<KnownObserver>,
    pub removed: Vec<KnownObserver>,
    /// The check values of the cluster keys that observers of release 0.3.0 or earlier have used in the last 30 s. Such
    /// an observer does not report its address, and is not in `known`.
    pub keys_of_earlier_releases: Vec<String>,
    /// The members whose records these are.
    pub answered: Vec<Member>,
    /// The members of an earlier release, which keep no record.
    pub too_old: Vec<u8>,
    /// The other members.
    pub failures: Vec<(u8, AdminError)>,
}

/// Merges the records of these members. `timeout` applies to each request.
pub fn list(members: &[Member], timeout: Duration) -> Observers {
    let answers = ask_each(members, |it| get_json::<Record>(it.admin, "/observers", timeout));
    let (mut all, mut entries) = (Observers::default(), Vec::new());
    for (member, answer) in members.iter().zip(answers) {
        match answer {
            Ok(record) => {
                all.answered.push(*member);
                all.keys_of_earlier_releases.extend(record.keys_of_earlier_releases);
                entries.extend(record.observers);
            }
            Err(AdminError::Refused { status: 404, .. }) => all.too_old.push(member.id.number()),
            Err(error) => all.failures.push((member.id.number(), error)),
        }
    }
    all.keys_of_earlier_releases.sort();
    all.keys_of_earlier_releases.dedup();
    (all.removed, all.known) = merged(&entries).into_iter().partition(|it| it.is_removed);
    all
}
