//! Where a member or an observer keeps its cluster keys (design HC13). [`Keyring`] has the rules.
//!
//! The first `keys rotate` creates the file `cluster-keys` in the data directory. A node without a data directory
//! rewrites its key file instead.
//!
//! Invariants:
//! - S1. Keys are durable before they are used.
//! - S2. One change or reload runs at a time, because each must be a valid step from the previous one.
//! - S3. A start only reads the file, so `--check-config` and `recover` see the keys that the node would use.

pub mod file;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::{Cluster, ConfigError, Problem};
use hovercraft_health::noticed::RotationRecord;
use hovercraft_health::rotation::{Keyring, Reload};

use self::file::SecretFile;

/// The name of the keyring in a data directory.
pub(crate) const FILE: &str = "cluster-keys";

/// A node's keyring, and its place on disk.
#[derive(Debug)]
pub(crate) struct KeyStore {
    keyring: Mutex<Keyring>,
    key_file: PathBuf,
    /// `None` without a data directory.
    stored: Option<PathBuf>,
}

/// Where a retired key is kept, beside the key file. Only a restore of an earlier backup reads it.
#[must_use]
pub fn retired_path(key_file: &Path, key: KeyCheck) -> PathBuf {
    key_file.with_added_extension(format!("retired-{key}"))
}

/// An error about the setting `key_file`.
pub(crate) fn key_file_error(cluster: &Cluster, problem: Problem) -> ConfigError {
    ConfigError {
        file: cluster.file.clone(),
        position: None,
        field: "key_file".to_owned(),
        problem: Box::new(problem),
        more: Vec::new(),
    }
}

impl KeyStore {
    /// Reads the key file, and the keyring in the data directory (S3). `None` without a key file.
    pub(crate) fn open(
        cluster: &Cluster,
        data_dir: Option<&Path>,
    ) -> Result<Option<Self>, ConfigError> {
        let Some((listed, key_file)) = cluster.load_keys()?.zip(cluster.key_path()) else {
            return Ok(None);
        };
        let (listed, stored) = (listed.keys(), data_dir.map(|directory| directory.join(FILE)));
        let read = |path: &PathBuf| {
            file::read(path, cluster.encryption).map_err(|error| {
                let found = format!("the unreadable file {} ({error})", path.display());
                let remedy = "check its owner. If it is damaged, put the cluster's current key into the key file, and \
                              delete the damaged file";
                key_file_error(cluster, Problem::NotServed { found, remedy })
            })
        };
        let keyring = match stored.as_ref().map(read).transpose()?.flatten() {
            Some(keyring) => keyring.at_start(&listed),
            None => Keyring::new(listed),
        };
        Ok(Some(Self { keyring: Mutex::new(keyring), key_file, stored }))
    }

    /// S2.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Keyring> {
        self.keyring.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// It is `None` during a change, so that a hung disk delays no health check.
    pub(crate) fn record(&self, cluster: &Cluster) -> Option<RotationRecord> {
        let keyring = self.keyring.try_lock().ok()?.clone();
        let mut record = RotationRecord::default();
        record.target = keyring.target().map(|key| key.to_string());
        record.retired = keyring.retired().iter().map(KeyCheck::to_string).collect();
        record.is_file_outdated =
            !record.retired.is_empty() && !matches!(outdated(cluster, &keyring), Ok(None));
        Some(record)
    }

    /// The key file, if this node would have to write it and cannot.
    pub(crate) fn read_only_file(&self) -> Option<String> {
        let is_writable = || SecretFile::at(&self.key_file).is_ok_and(|it| it.is_writable());
        (self.stored.is_none() && !is_writable()).then(|| self.key_file.display().to_string())
    }

    /// Stores a change of `keys rotate` (S1).
    pub(crate) fn save(&self, keyring: &Keyring) -> io::Result<()> {
        match &self.stored {
            Some(path) => SecretFile::new(path).replace(&file::text(keyring)),
            None => SecretFile::at(&self.key_file)?.replace(&file::lines(keyring.keys())),
        }
    }

    /// Takes the keys of a reloaded key file. A node that `keys rotate` has never reached stores nothing.
    pub(crate) fn take(&self, keyring: &mut Keyring, listed: &ClusterKeys) -> io::Result<()> {
        let next = keyring.reloaded(listed);
        if self.stored.as_ref().is_some_and(|path| path.exists()) && !listed.accepts_none() {
            self.save(&next)?;
        }
        *keyring = next;
        Ok(())
    }
}

/// A warning if the key file is outdated. `Ok(None)` means that the file decides.
///
/// # Errors
///
/// The file is unreadable, or has a new key beside a retired one.
pub(crate) fn outdated(
    cluster: &Cluster,
    keyring: &Keyring,
) -> Result<Option<String>, ConfigError> {
    let Some((listed, path)) = cluster.load_keys()?.zip(cluster.key_path()) else {
        return Ok(None);
    };
    let (path, current) = (path.display(), KeyCheck::of(keyring.keys().first()));
    match keyring.on_reload(&listed.keys()) {
        Reload::Take => Ok(None),
        Reload::Refuse(retired) => {
            let found = format!("the retired key {retired} in {path}");
            let remedy = "the node ignores this file. Replace that line with the key that `hovercraft-ctl keys rotate` \
                          has written";
            Err(key_file_error(cluster, Problem::NotServed { found, remedy }))
        }
        _ => Ok(Some(format!(
            "{path} is outdated, so the node sends with its stored key {current}. Replace the file with the one that \
             `hovercraft-ctl keys rotate` has written. A start with an empty data directory needs it"
        ))),
    }
}
