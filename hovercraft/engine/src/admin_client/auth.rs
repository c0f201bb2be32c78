//! Authenticated admin requests. With a cluster key, each command carries a MAC (HC13). A query carries one only if the
//! node requires it.
//!
//! A request under a key that encrypts uses TLS, and no failure leads to a request in clear text (HC30).

use core::net::SocketAddr;
use core::time::Duration;
use std::io::Write;
use std::sync::{Mutex, PoisonError, Weak};
use std::time::Instant;

use hovercraft::wire::{ClusterKeys, MacKey};

use super::responses::IssuedChallenge;
use super::transport::{UNAUTHORIZED, exchange, post_into};
use super::{AdminError, hex};

/// The length of a MAC in bytes.
const MAC_LEN: usize = 16;

/// The keys that this process has registered, the newest first.
static KEYS: Mutex<Vec<ClusterKeys>> = Mutex::new(Vec::new());

/// The nodes of this process. Their keys are not copied, so that a removed key is never used again.
static NODES: Mutex<Vec<Weak<dyn KeySource>>> = Mutex::new(Vec::new());

/// A node, whose keys can change.
pub(crate) trait KeySource: Send + Sync {
    fn current_keys(&self) -> Option<ClusterKeys>;
}

/// Registers keys with which [`get`] authenticates to nodes that require it. Only MACs are sent, never the keys.
///
/// After keys from a cluster.ron with `encryption`, [`get`] and [`post`] use only TLS. That lasts for the life of the
/// process, and applies to all clusters. A running node that encrypts has the same effect. So query a cluster without
/// encryption with [`get_under`], and run its nodes in another process.
pub fn look_under(keys: &ClusterKeys) {
    let mut known = KEYS.lock().unwrap_or_else(PoisonError::into_inner);
    known.retain(|other| other != keys);
    known.insert(0, keys.clone());
    known.truncate(8);
}

/// Like [`look_under`], for the current keys of a node while it exists.
pub(crate) fn look_under_node(node: Weak<dyn KeySource>) {
    let mut nodes = NODES.lock().unwrap_or_else(PoisonError::into_inner);
    nodes.retain(|other| other.strong_count() > 0);
    nodes.insert(0, node);
}

pub(crate) fn registered() -> Vec<ClusterKeys> {
    let nodes = NODES.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let of_nodes = nodes.iter().filter_map(|node| node.upgrade()?.current_keys());
    of_nodes.chain(KEYS.lock().unwrap_or_else(PoisonError::into_inner).clone()).collect()
}

/// The keys to try, in order. If one of these sets sends with a key that encrypts, they all encrypt.
fn candidates(known: &[ClusterKeys]) -> Vec<MacKey> {
    let encrypts = known.iter().any(|keys| keys.first_mac().encrypts());
    let mut all = Vec::new();
    for keys in known {
        let keys = if encrypts { &keys.requiring_encryption() } else { keys };
        for key in [Some(keys.first_mac()), keys.second_mac()].into_iter().flatten() {
            all.extend(Some(key).filter(|key| !all.contains(key)));
        }
    }
    all
}

/// Tries one key after the other while the node refuses them. Without any key, it tries once with `None`.
fn with_each<T>(
    keys: &[MacKey],
    mut attempt: impl FnMut(Option<&MacKey>) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    let mut answer = attempt(keys.first());
    for key in keys.iter().skip(1) {
        if is_unauthorized(&answer) {
            answer = attempt(Some(key));
        }
    }
    answer
}

/// Sends a GET request, and returns the response body.
///
/// # Errors
///
/// [`AdminError`] if no response arrives within `timeout`, if it is malformed, or if its status is not 200.
pub fn get(address: SocketAddr, path: &str, timeout: Duration) -> Result<Vec<u8>, AdminError> {
    get_under(&registered(), address, path, timeout)
}

/// Like [`get`], with these keys instead of the registered ones.
pub fn get_under(
    known: &[ClusterKeys],
    address: SocketAddr,
    path: &str,
    timeout: Duration,
) -> Result<Vec<u8>, AdminError> {
    with_each(&candidates(known), |key| {
        let ask =
            |headers: &[(&str, &str)]| exchange((address, key), "GET", path, headers, timeout);
        let answer = ask(&[]);
        let needs_mac = key.is_some() && is_unauthorized(&answer);
        if needs_mac { under(address, timeout, key, path, ask) } else { answer }
    })
}

/// Sends a POST request, and returns the response body.
///
/// # Errors
///
/// As [`get`].
pub fn post(
    address: SocketAddr,
    path: &str,
    headers: &[(&str, &str)],
    timeout: Duration,
) -> Result<Vec<u8>, AdminError> {
    let mut keys = candidates(&registered());
    if !keys.first().is_some_and(MacKey::encrypts) {
        keys.clear();
    }
    with_each(&keys, |key| exchange((address, key), "POST", path, headers, timeout))
}

/// Whether the request might succeed with another key.
pub fn is_unauthorized<T>(answer: &Result<T, AdminError>) -> bool {
    matches!(answer, Err(AdminError::Refused { status: UNAUTHORIZED, .. }))
}

/// Sends the command `path`, and returns the response body. If the node rejects the first key, the second is tried,
/// because the node's key file may be one step ahead or behind during a key rotation.
pub fn command(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    path: &str,
) -> Result<Vec<u8>, AdminError> {
    command_of_key(address, timeout, keys, |_| path.to_owned())
}

/// Like [`command`], for a path that depends on the key.
pub fn command_of_key(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    path: impl Fn(Option<&MacKey>) -> String,
) -> Result<Vec<u8>, AdminError> {
    with_each(&candidates(keys.cloned().as_slice()), |key| {
        let path = &path(key);
        under(address, timeout, key, path, |headers| {
            exchange((address, key), "POST", path, headers, timeout)
        })
    })
}

/// Like [`command`], but streams the response to `out` until the deadline `end`.
pub fn command_into(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    path: &str,
    end: Instant,
    out: &mut impl Write,
) -> Result<(), AdminError> {
    authorized(address, timeout, keys, path, |key, headers| {
        post_into((address, key), path, headers, end, out)
    })
}

/// Calls `tell` with a key and the headers that authenticate `path` under it, as [`command`] does.
pub(crate) fn authorized<T>(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    path: &str,
    mut tell: impl FnMut(Option<&MacKey>, &[(&str, &str)]) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    with_each(&candidates(keys.cloned().as_slice()), |key| {
        under(address, timeout, key, path, |headers| tell(key, headers))
    })
}

/// Fetches a challenge, and passes the headers that authenticate `path` under this key to `tell`.
fn under<T>(
    address: SocketAddr,
    timeout: Duration,
    key: Option<&MacKey>,
    path: &str,
    tell: impl FnOnce(&[(&str, &str)]) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    let Some(key) = key else { return tell(&[]) };
    let answer = exchange((address, Some(key)), "GET", "/challenge", &[], timeout)?;
    let unknown_format = || AdminError::Strange("the challenge has an unknown format");
    let challenge: IssuedChallenge =
        serde_json::from_slice(&answer).map_err(|_| unknown_format())?;
    let bytes = hex::parse(&challenge.challenge).and_then(|bytes| bytes.try_into().ok());
    let bytes: [u8; 16] = bytes.ok_or_else(unknown_format)?;
    let mac = key.command_header(&bytes, path, challenge.hkdf);
    let headers =
        [("Hovercraft-Challenge", challenge.challenge.as_str()), ("Hovercraft-Mac", mac.as_str())];
    tell(&headers)
}

/// The SipHash MAC of an admin request, which all releases accept. It covers the challenge, path and query.
#[must_use]
pub fn command_mac(key: &MacKey, challenge: &[u8; 16], path: &str) -> [u8; MAC_LEN] {
    key.command_mac(challenge, path)
}

pub(crate) const PASSWORD_TEXT: &[u8] = b"hovercraft admin password";

/// The password for read access from a browser. It reveals nothing about the key.
pub fn password(key: &MacKey) -> String {
    hex::digits(&key.mac(PASSWORD_TEXT))
}

#[cfg(test)]
mod tests {
    use hovercraft_config::Encryption::{Off, Preferred};

    use super::*;

    #[test]
    fn hc30_no_key_in_clear_text_follows_one_that_encrypts() {
        let encrypt = |known: &[_]| Vec::from_iter(candidates(known).iter().map(MacKey::encrypts));
        let (one, two) = (Some([1; 32]), Some([2; 32]));
        let listed = ClusterKeys::listed;
        assert_eq!(encrypt(&[listed(one, Some(two), Off)]), [false, false]);
        assert_eq!(encrypt(&[listed(one, Some(two), Preferred)]), [true, true]);
        assert_eq!(encrypt(&[listed(one, Some(None), Preferred)]), [true]);
        assert_eq!(encrypt(&[listed(None, Some(one), Preferred)]), [false, true]);
        assert_eq!(encrypt(&[listed(one, None, Off), listed(two, None, Preferred)]), [true, true]);
    }
}
