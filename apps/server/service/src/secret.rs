//! Derives the server's seeds.
//!
//! A start mixes a secret and a nonce from the log into a key, which is replicated state. Only a start or a restart
//! therefore needs the secret. It is the content of `server.secret_file`, or else the cluster key.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use hovercraft_config::{ClusterKey, KeyFile};
use sha2::{Digest, Sha256};

pub(crate) const DIFFERS: &str = "its server.secret_file, or else the first key of its key_file, is not that of the \
                                  other nodes. Copy the file from one of them";

const SECRET_MIN: usize = 32;
const SECRET_MAX: u64 = 4_096;

/// SHA-256 of a purpose and values, each after its length.
pub(crate) fn derive(purpose: &str, values: &[&[u8]]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for value in [purpose.as_bytes()].iter().chain(values) {
        hasher.update((value.len() as u64).to_be_bytes());
        hasher.update(value);
    }
    hasher.finalize().into()
}

/// It is empty if the cluster has neither file.
pub(crate) struct Secret(Vec<u8>);

impl Secret {
    /// The secrets that this node knows, the current one first. It knows two during a key rotation.
    pub(crate) fn load(
        secret_file: Option<&str>,
        key_file: Option<&Path>,
    ) -> Result<Vec<Self>, String> {
        match (secret_file, key_file) {
            (Some(path), _) => Ok(vec![Self::read(path)?]),
            (None, Some(path)) => {
                let keys = KeyFile::load(path)
                    .map_err(|error| format!("key_file {}: {error}", path.display()))?;
                let are_keys = keys.keys().accepted().map(|key| key.is_some());
                let keys = [keys.first].into_iter().chain(keys.second).zip(are_keys);
                // The line `none` is the empty secret of a cluster without a key.
                let secret = |(key, is_key): (ClusterKey, bool)| {
                    Self(if is_key { key.bytes().to_vec() } else { Vec::new() })
                };
                Ok(keys.map(secret).collect())
            }
            (None, None) => Ok(vec![Self(Vec::new())]),
        }
    }

    fn read(path: &str) -> Result<Self, String> {
        let mut bytes = Vec::new();
        let cause =
            match File::open(path).and_then(|it| it.take(SECRET_MAX).read_to_end(&mut bytes)) {
                Ok(SECRET_MIN..) => {
                    return hovercraft_config::check_secret_file(path.as_ref())
                        .map(|()| Self(bytes))
                        .map_err(|error| format!("server.secret_file {path}: {error}"));
                }
                Ok(len) => format!("has {len} bytes, but needs {SECRET_MIN}"),
                Err(error) => format!("cannot be read: {error}"),
            };
        Err(format!(
            "server.secret_file {path} {cause}. Create it with `(umask 077; head -c 32 /dev/urandom > FILE)`, and copy \
             it to every node"
        ))
    }

    pub(crate) fn is_public(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        derive("fingerprint", &[&self.0])
    }

    pub(crate) fn key(&self, nonce: &[u8; 32]) -> [u8; 32] {
        derive("key", &[&self.0, nonce])
    }
}
