//! A node's cluster keys, read again while it runs (HC13), by `SIGHUP` or `POST /reload`.
//!
//! Invariants:
//! - K1. The file is read here, by the thread that was asked; the network thread gets the keys through its mailbox.
//! - K2. A file that cannot be taken changes nothing: unreadable, no keys, or not the next step after the keys in force
//!   ([`hovercraft_config::KeyFile::follows`]).

use std::sync::PoisonError;

use hovercraft::replica::KeysStatus;
use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::ConfigError;
use thiserror::Error;
use tracing::{info, warn};

use crate::handle::{AskError, Handle};
use crate::questions::NetworkQuestion;
use crate::report::{self, KeysReloaded};

/// Why a node goes on under the keys that it has.
#[derive(Debug, Error)]
pub enum ReloadError {
    /// The file, or what it says.
    #[error("{0}; the node goes on under the keys that it has")]
    File(#[from] ConfigError),
    /// The file named no key file when the node started.
    #[error(
        "cluster.ron names no key_file, and a cluster cannot get a key in place: save a backup, and restore it into a new cluster that has one (docs/operations/recovery.md)"
    )]
    NoKey,
    /// The network thread may take them yet.
    #[error("{0}; ask again")]
    Ask(#[from] AskError),
}

impl Handle {
    /// Reads the key file again and goes on under what it says, once the network thread has it.
    ///
    /// # Errors
    ///
    /// [`ReloadError`]: the node goes on under the keys that it has.
    pub fn reload_keys(&self) -> Result<KeysReloaded, ReloadError> {
        let reloaded = self.try_reload();
        match &reloaded {
            Ok(KeysReloaded { sends, accepts }) => {
                info!(sends, accepts = accepts.as_deref(), "cluster keys taken from their file");
            }
            Err(error) => warn!("the key file was not taken: {error}"),
        }
        reloaded
    }

    fn try_reload(&self) -> Result<KeysReloaded, ReloadError> {
        // One at a time: each has to follow the one before.
        let mut in_force = self.keys().lock().unwrap_or_else(PoisonError::into_inner);
        let now = in_force.as_ref().ok_or(ReloadError::NoKey)?;
        let loaded = self.plan().cluster.reload_keys(now)?;
        let (file, warning) = loaded.ok_or(ReloadError::NoKey)?;
        if let Some(warning) = warning {
            warn!("{warning}");
        }
        let keys = file.keys();
        self.ask_network(|answer| NetworkQuestion::Keys(keys.clone(), answer))?;
        let sends = KeyCheck::of(keys.first()).to_string();
        let accepts = keys.second().map(|key| KeyCheck::of(key).to_string());
        crate::ctl::look_under(&keys);
        *in_force = Some(keys);
        Ok(KeysReloaded { sends, accepts })
    }

    /// Those in force: for whoever checks a MAC.
    pub(crate) fn keys_in_force(&self) -> Option<ClusterKeys> {
        self.keys().lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl From<KeysStatus> for report::KeysStatus {
    fn from(keys: KeysStatus) -> Self {
        let text = |check: Option<KeyCheck>| check.map(|check| check.to_string());
        Self {
            sends: keys.sends.to_string(),
            accepts: text(keys.accepts),
            wraps: text(keys.wraps),
            lacks: text(keys.lacks),
        }
    }
}
