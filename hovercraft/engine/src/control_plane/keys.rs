//! Reloads the cluster keys of a running node, on `SIGHUP` or `POST /reload` (HC13).
//!
//! Invariants:
//! - K1. The thread that handles the reload reads the file. The network thread receives the keys through its mailbox.
//! - K2. A rejected file changes nothing. A file is rejected if it is unreadable, has no keys, or is not a valid next
//!   step from the current keys ([`hovercraft_config::KeyFile::follows`]). The key that encrypts the hash key must stay,
//!   because a durable node cannot restart without it.
//! - K3. A new first key is rejected if a member reports that it accepts the current one and not the new one. A member
//!   that does not respond blocks nothing, so a key can be rotated while a node is down.
//! - K4. A file that `keys rotate` has outdated is ignored.

use core::time::Duration;

use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::{ConfigError, Problem, StepError};
use thiserror::Error;
use tracing::{info, warn};

use super::handle::{AskError, Handle};
use crate::admin_client::keys::KeyedNode;
use crate::admin_client::{ask_each, get_json, names};
use crate::data_path::questions::NetworkQuestion;
use crate::keyring;
use crate::report::{self, KeysReloaded, NodeStatus};

/// Half of the time that `hovercraft-ctl` waits for a reload by default.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a key reload failed.
#[derive(Debug, Error)]
pub enum ReloadError {
    /// The key file is unreadable, or its contents were rejected.
    #[error("{0}; the node keeps its current keys")]
    File(#[from] ConfigError),
    /// The configuration had no key file when the node started.
    #[error(
        "cluster.ron had no key_file when this node started. To give the cluster its first key, restart the nodes as \
         docs/reference/encryption.md describes"
    )]
    NoKey,
    /// The network thread did not respond. It may still apply the keys.
    #[error("{0}; try again")]
    Ask(#[from] AskError),
}

impl Handle {
    /// Reloads the key file, and returns after the network thread has applied the keys.
    ///
    /// # Errors
    ///
    /// [`ReloadError`] if the file was rejected or the network thread did not respond.
    pub fn reload_keys(&self) -> Result<KeysReloaded, ReloadError> {
        let reloaded = self.try_reload();
        match &reloaded {
            Ok(KeysReloaded { sends, accepts }) => {
                info!(sends, accepts = accepts.as_deref(), "cluster keys reloaded");
            }
            Err(error) => warn!("cannot reload the key file: {error}"),
        }
        reloaded
    }

    /// Reloads the certificate and the key file, each even if the other fails. It logs the results.
    pub(crate) fn reload_files(&self) -> (Result<bool, String>, Result<KeysReloaded, ReloadError>) {
        let certificate = self.plan().credentials.reload_certificate();
        if certificate != Ok(false) && self.keys_in_force().is_none() {
            return (certificate, Ok(KeysReloaded { sends: "none".to_owned(), accepts: None }));
        }
        (certificate, self.reload_keys())
    }

    fn try_reload(&self) -> Result<KeysReloaded, ReloadError> {
        let (plan, cluster) = (self.plan(), &self.plan().cluster);
        let store = plan.key_store.as_ref().ok_or(ReloadError::NoKey)?;
        let mut keyring = store.lock();
        if let Some(warning) = keyring::outdated(cluster, &keyring)? {
            warn!("{warning}"); // K4
        } else {
            let now = &keyring.keys().clone();
            let keys = cluster.reload_keys(now)?.ok_or(ReloadError::NoKey)?.keys();
            self.check_hash_key(now, &keys)?;
            self.check_peers(now, &keys)?;
            store.take(&mut keyring, &keys).map_err(|error| {
                let found = format!("a key that the node cannot store ({error})");
                let remedy = "check the data directory and its free space";
                self.key_file_error(Problem::NotServed { found, remedy })
            })?;
        }
        let keys = keyring.keys();
        plan.credentials.set_keys(keys.clone());
        self.ask_network(|answer| NetworkQuestion::Keys(keys.clone(), answer))?;
        let sends = KeyCheck::of(keys.first()).to_string();
        Ok(KeysReloaded { sends, accepts: keys.second().map(|key| KeyCheck::of(key).to_string()) })
    }

    /// K2.
    fn check_hash_key(&self, now: &ClusterKeys, next: &ClusterKeys) -> Result<(), ReloadError> {
        let Some(wraps) = self.view()?.status.keys.and_then(|it| it.wraps) else { return Ok(()) };
        let has_it = |keys: &ClusterKeys| {
            KeyCheck::of(keys.first()) == wraps || keys.second().map(KeyCheck::of) == Some(wraps)
        };
        if has_it(next) || !has_it(now) {
            return Ok(());
        }
        let error = StepError::Dropped { first: KeyCheck::of(next.first()), sends: wraps };
        let path = self.plan().cluster.key_path().unwrap_or_default();
        Err(self.key_file_error(Problem::KeyStep { path, error }))
    }

    /// K3.
    fn check_peers(&self, now: &ClusterKeys, next: &ClusterKeys) -> Result<(), ReloadError> {
        if now.first() == next.first() {
            return Ok(());
        }
        let [old, new] = [now, next].map(|keys| KeyCheck::of(keys.first()).to_string());
        let mut peers = self.members()?.members;
        peers.retain(|peer| peer.id != self.plan().member.id.number());
        let answers =
            ask_each(&peers, |peer| get_json::<NodeStatus>(peer.admin, "/status", PEER_TIMEOUT));
        let mut lacking = Vec::new();
        for (&report::MemberReport { id, .. }, answer) in peers.iter().zip(answers) {
            match answer.map(|status| KeyedNode::new(id, status.keys)) {
                Ok(peer) if peer.accepts(&new) => {}
                Ok(peer) if peer.accepts(&old) => lacking.push(id),
                Ok(_) => warn!("node {id} accepts neither the key {old} nor {new}"),
                Err(error) => warn!("cannot check that node {id} accepts the key {new}: {error}"),
            }
        }
        // A member that is being replaced has two incarnations.
        lacking.dedup();
        if lacking.is_empty() {
            return Ok(());
        }
        Err(self.key_file_error(Problem::NotServed {
            found: format!("{new} as the first key, which {} would reject,", names(&lacking)),
            remedy: "swap the two lines back before any node restarts. Copy that one file to every machine, and \
                     reload. Then swap them again",
        }))
    }

    fn key_file_error(&self, problem: Problem) -> ReloadError {
        ReloadError::File(keyring::key_file_error(&self.plan().cluster, problem))
    }

    /// The current keys, with the setting `encryption` that is in force.
    pub(crate) fn keys_in_force(&self) -> Option<ClusterKeys> {
        self.plan().credentials.keys()
    }
}
