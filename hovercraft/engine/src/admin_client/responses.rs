//! Responses of the admin endpoint that are not public API. The public ones are in [`crate::report`].

use hovercraft::access::AccessList;
pub use hovercraft_health::noticed::*;
pub use hovercraft_integrity::alarms::Divergence;
pub(crate) use hovercraft_integrity::comparison::StateHash;
use serde::{Deserialize, Serialize};

/// A key or a network that has access. It contains no secret.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[non_exhaustive]
pub struct Grant {
    /// The key's name, or the network.
    pub who: String,
    /// The key's ID.
    pub key: Option<String>,
    pub may: String,
}

/// All entries of a list, sorted by name.
pub fn grants(list: &AccessList) -> Vec<Grant> {
    let keys =
        list.keys().iter().map(|one| (one.name.clone(), Some(one.key.id().to_string()), one.may));
    let addresses = list
        .addresses()
        .iter()
        .map(|one| (format!("{}/{}", one.network, one.prefix), None, one.may));
    let mut all: Vec<Grant> = keys
        .chain(addresses)
        .map(|(who, key, may)| Grant { who, key, may: may.to_string() })
        .collect();
    all.sort();
    all
}

/// The response to `GET /clients/keys`: what a node knows about the client keys beyond their [`Grant`]s.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct KeyRecord {
    /// The keys in force.
    pub keys: Vec<KeyState>,
    /// The revoked keys, oldest first.
    pub revoked: Vec<RevokedKey>,
    /// For how long the node has recorded uses.
    pub recorded_seconds: u64,
}

/// A key in force.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct KeyState {
    pub who: String,
    pub key: String,
    /// Whether `clients add` has created it.
    pub added: bool,
    /// The time since its last use on this node.
    pub unused_seconds: Option<u64>,
}

/// The response to `GET /challenge`. It extends the frozen [`crate::report::Challenge`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct IssuedChallenge {
    /// 32 hex digits.
    pub challenge: String,
    /// Whether the node accepts the MAC and the sealed list whose keys HKDF derives. Release 0.3.0 omits it.
    #[serde(default)]
    pub hkdf: bool,
}

impl IssuedChallenge {
    pub(crate) fn new(bytes: &[u8; 16]) -> Self {
        Self { challenge: super::hex::digits(bytes), hkdf: true }
    }
}

/// A key that `clients revoke` has removed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct RevokedKey {
    pub who: String,
    pub key: String,
}

/// The prefix of an offload's back-end counter in `/status`. The value is 1 if it is active, and 0 if it is only
/// configured.
pub const IN_USE: &str = "in_kernel_";

/// The prefix of the back-end counter that is 1 while a member is reached by RDMA, and 0 while it is reached by UDP.
pub const PATH: &str = "rdma_path_";

/// The response to `POST /reload`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Reloaded {
    /// The cluster keys that the node now uses.
    #[serde(flatten)]
    pub keys: crate::report::KeysReloaded,
    /// Whether it has read the files of `admin_tls`. Release 0.2.0 does not send it.
    #[serde(default)]
    pub certificate: bool,
}
