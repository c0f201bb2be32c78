//! The files of a rotation on the operator's machine: the key file, and the journal `KEY_FILE.rotation` beside it.
//!
//! Invariants:
//! - F1. The journal holds both keys. It is durable before any node gets the new key, and exists until all have it. So
//!   a run finishes a rotation exactly if it finds a journal.
//! - F2. The key file always has a key that the nodes accept. It lists the new key first before any node sends with it,
//!   and keeps the old key until all have dropped that. A node that is down can therefore start with it.
//! - F3. Only a file with a key of this rotation is overwritten.
//! - F4. The old key stays in a file of its own, because it seals the client keys in earlier backups. So does the
//!   new key of an aborted rotation.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::{Cluster, KeyFile};
use hovercraft_engine::keyring::file::{self, SecretFile};
use hovercraft_engine::keyring::retired_path;
use hovercraft_health::rotation::{Action, Change, Goal, Keyring};

use super::{Failure, REFUSED, WRONG};

#[derive(Debug)]
pub(super) struct Files {
    key_file: SecretFile,
    journal: SecretFile,
    /// The file that has the key in force.
    source: PathBuf,
    /// In the order in which the nodes are likely to accept them.
    keys: ClusterKeys,
    old: [u8; 32],
    /// `None` in an abort.
    new: Option<[u8; 32]>,
    is_resumed: bool,
    has_journal: bool,
    /// The locked directory.
    _lock: File,
}

fn failure(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| (REFUSED, format!("{}: {error}", path.display()))
}

impl Files {
    /// Reads the files, and makes a new key unless a rotation is unfinished. It writes nothing.
    /// `named` takes the place of `key_file`.
    pub(super) fn open(
        cluster: &Cluster,
        named: Option<PathBuf>,
        output: Option<&Path>,
        is_abort: bool,
    ) -> Result<Self, Failure> {
        let no_key = || {
            let why = "the cluster has no key yet. See docs/reference/encryption.md#encrypting-a-running-cluster";
            (REFUSED, why.to_owned())
        };
        let configured = named.or_else(|| cluster.key_path()).ok_or_else(no_key)?;
        let path = output.unwrap_or(&configured);
        let key_file = SecretFile::at(path).map_err(failure(path))?;
        if !key_file.is_writable() {
            let why = "cannot be written. Give --output FILE, in a directory that you can write to";
            return Err((REFUSED, format!("{} {why}", path.display())));
        }
        let lock = File::open(key_file.directory()).map_err(failure(key_file.directory()))?;
        if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
            let why = "is locked, probably by another `keys rotate`. Wait for its end";
            return Err((REFUSED, format!("{} {why}", key_file.directory().display())));
        }
        let source = if path.exists() { path.to_owned() } else { configured.clone() };
        let listed = KeyFile::load(&source)
            .map_err(|error| (WRONG, format!("{}: {error}", source.display())))?;
        let listed = Some(listed.keys()).filter(|it| !it.accepts_none()).ok_or_else(no_key)?;
        let journal = key_file.path().with_added_extension("rotation");
        let found = file::read(&journal, cluster.encryption).map_err(failure(&journal))?;
        let (old, new) = match found.as_ref().map(keys_of) {
            None if is_abort && listed.second().is_some() => {
                let (journal, source) = (journal.display(), source.display());
                let why = format!(
                    "{source} has two keys, and without {journal} either may be the old one. Write the key to keep \
                     into a new file, and give that as --output FILE. Nothing was changed"
                );
                return Err((REFUSED, why));
            }
            None => (*listed.first(), rand::random()),
            Some(Some((old, new))) if [old, new].contains(listed.first()) => (old, new),
            Some(_) => {
                let (journal, source) = (journal.display(), source.display());
                let why = format!(
                    "{journal} is not a rotation of the key in {source}. If that is the current key, rename {journal}. \
                     Keep it, because it may have the last copy of a key that a node or a backup needs"
                );
                return Err((REFUSED, why)); // F3
            }
        };
        let other = (found.is_some() || !is_abort).then_some(Some(new));
        Ok(Self {
            journal: SecretFile::new(&journal),
            keys: ClusterKeys::listed(Some(old), other, cluster.encryption),
            new: (!is_abort).then_some(new),
            is_resumed: found.is_some(),
            has_journal: found.is_some(),
            _lock: lock,
            key_file,
            source,
            old,
        })
    }

    pub(super) fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// The keys that authenticate requests.
    pub(super) fn keys(&self) -> &ClusterKeys {
        &self.keys
    }

    pub(super) fn source(&self) -> &Path {
        &self.source
    }

    pub(super) fn journal(&self) -> &Path {
        self.journal.path()
    }

    /// Where the old key is kept.
    pub(super) fn retired(&self) -> PathBuf {
        self.retired_file(&self.old).path().to_owned()
    }

    fn retired_file(&self, key: &[u8; 32]) -> SecretFile {
        SecretFile::new(&retired_path(self.key_file.path(), KeyCheck::of(key)))
    }

    /// F4.
    fn keep(&self, key: [u8; 32]) -> Result<(), Failure> {
        let (kept, text) = (self.retired_file(&key), file::lines(&ClusterKeys::new(key, None)));
        kept.replace(&text).map_err(failure(kept.path()))
    }

    pub(super) fn goal(&self) -> Goal {
        let old = KeyCheck::of(&self.old);
        self.new.map_or(Goal::abort(old), |new| Goal::rotate(old, KeyCheck::of(&new)))
    }

    pub(super) fn change(&self, action: Action) -> Change {
        Change::new(action, self.goal(), self.new)
    }

    /// Writes what must be durable before a node takes this step (F1, F2).
    pub(super) fn prepare(&mut self, action: Action) -> Result<(), Failure> {
        let Some(new) = self.new else { return Ok(()) };
        if !self.has_journal {
            let keyring = Keyring::stored(self.keys.clone(), Some(self.goal().key), Vec::new());
            self.journal.replace(&file::text(&keyring)).map_err(failure(self.journal.path()))?;
            self.has_journal = true;
        }
        if action != Action::Accept {
            self.keep(self.old)?;
            self.keys =
                ClusterKeys::listed(Some(new), Some(Some(self.old)), self.keys.encryption());
            self.write_key_file(&self.keys.clone())?;
        }
        Ok(())
    }

    /// Leaves only the goal's key.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        let dropped = if self.new.is_some() { Some(&self.old) } else { self.keys.second() };
        if let Some(&dropped) = dropped {
            self.keep(dropped)?;
        }
        if self.new.is_some() || self.key_file.path().exists() {
            self.write_key_file(&ClusterKeys::new(self.new.unwrap_or(self.old), None))?;
        }
        if self.new.is_none() && self.has_journal && self.key_file.path().exists() {
            self.retired_file(&self.old).remove().map_err(failure(&self.retired()))?;
        }
        self.journal.remove().map_err(failure(self.journal.path()))
    }

    /// Forgets a new key that no node has taken.
    pub(super) fn discard(&self) -> io::Result<()> {
        self.journal.remove()
    }

    fn write_key_file(&mut self, keys: &ClusterKeys) -> Result<(), Failure> {
        self.key_file.replace(&file::lines(keys)).map_err(failure(self.key_file.path()))?;
        self.key_file.path().clone_into(&mut self.source);
        Ok(())
    }
}

/// The old and the new key. A node's stored keys can stand in for a lost journal, so either may be the first.
fn keys_of(journal: &Keyring) -> Option<([u8; 32], [u8; 32])> {
    let (first, second) = (*journal.keys().first(), *journal.keys().second()?);
    Some(if KeyCheck::of(&first) == journal.target()? { (second, first) } else { (first, second) })
}
