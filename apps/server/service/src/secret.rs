//! Derives the server's seeds.
//!
//! A start mixes `server.secret_file` and a nonce from the log into a key, which is replicated state. Only a start or
//! a restart therefore needs the file. The cluster key is unsuitable, because a node may replay a start after a
//! rotation.

use std::fs::File;
use std::io::Read;

use sha2::{Digest, Sha256};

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

/// The content of `server.secret_file`. It is empty without that setting.
pub(crate) struct Secret(Vec<u8>);

impl Secret {
    pub(crate) fn load(path: Option<&str>) -> Result<Self, String> {
        let mut bytes = Vec::new();
        let Some(path) = path else { return Ok(Self(bytes)) };
        let cause =
            match File::open(path).and_then(|it| it.take(SECRET_MAX).read_to_end(&mut bytes)) {
                Ok(SECRET_MIN..) => return Ok(Self(bytes)),
                Ok(len) => format!("has {len} bytes, but needs {SECRET_MIN}"),
                Err(error) => format!("cannot be read: {error}"),
            };
        Err(format!(
            "server.secret_file {path} {cause}. Create it with `head -c 32 /dev/urandom`, and copy it to every node"
        ))
    }

    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        derive("fingerprint", &[&self.0])
    }

    pub(crate) fn key(&self, nonce: &[u8; 32]) -> [u8; 32] {
        derive("key", &[&self.0, nonce])
    }
}
