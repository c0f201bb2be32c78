//! A command to a node: something that changes it, under a MAC when the cluster has a key (HC13); a look at one, where that asks for a key.

use core::net::SocketAddr;
use core::time::Duration;
use std::io::Write;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use hovercraft::wire::{ClusterKeys, MacKey};

use super::transport::{exchange, post_into};
use super::{AdminError, post};
use crate::hex;
use crate::report::Challenge;

/// Bytes of a MAC.
const MAC_LEN: usize = 16;

/// The answer's status when a MAC is wrong.
const UNAUTHORIZED: u16 = 401;

/// The keys of this process, the newest first.
static KEYS: Mutex<Vec<ClusterKeys>> = Mutex::new(Vec::new());

/// From now on [`get`] proves these keys to a node that asks for one. The keys themselves never leave.
pub fn look_under(keys: &ClusterKeys) {
    let mut known = KEYS.lock().unwrap_or_else(PoisonError::into_inner);
    known.retain(|other| other != keys);
    known.insert(0, keys.clone());
    known.truncate(8);
}

/// Asks for a path.
///
/// # Errors
///
/// [`AdminError`]: no answer within `timeout`, a strange one, or another status than 200.
pub fn get(address: SocketAddr, path: &str, timeout: Duration) -> Result<Vec<u8>, AdminError> {
    let ask = |headers: &[(&str, &str)]| exchange(address, "GET", path, headers, timeout);
    let mut answer = ask(&[]);
    let mut known = KEYS.lock().unwrap_or_else(PoisonError::into_inner).clone().into_iter();
    while is_unauthorized(&answer)
        && let Some(keys) = known.next()
    {
        answer = authorized(address, timeout, Some(&keys), path, ask);
    }
    answer
}

/// Whether another key might do.
pub(crate) fn is_unauthorized<T>(answer: &Result<T, AdminError>) -> bool {
    matches!(answer, Err(AdminError::Refused { status: UNAUTHORIZED, .. }))
}

/// Gives the command `path`; the answer's body. Under the first key, and when the node does not know that one under the second:
/// while keys change, its file may be a step behind this one or before it.
pub(crate) fn command(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    path: &str,
) -> Result<Vec<u8>, AdminError> {
    authorized(address, timeout, keys, path, |headers| post(address, path, headers, timeout))
}

/// Gives the command `path`, whose answer goes to `out` as it comes, all of it before `end`; as [`command`] otherwise.
pub(crate) fn command_into(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    path: &str,
    end: Instant,
    out: &mut impl Write,
) -> Result<(), AdminError> {
    authorized(address, timeout, keys, path, |headers| post_into(address, path, headers, end, out))
}

fn authorized<T>(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    path: &str,
    mut tell: impl FnMut(&[(&str, &str)]) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    let Some(keys) = keys else { return tell(&[]) };
    match (under(address, timeout, &keys.first_mac(), path, &mut tell), keys.second_mac()) {
        (Err(AdminError::Refused { status: UNAUTHORIZED, .. }), Some(second)) => {
            under(address, timeout, &second, path, &mut tell)
        }
        (answer, _) => answer,
    }
}

fn under<T>(
    address: SocketAddr,
    timeout: Duration,
    key: &MacKey,
    path: &str,
    tell: &mut impl FnMut(&[(&str, &str)]) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    let answer = exchange(address, "GET", "/challenge", &[], timeout)?;
    let strange = || AdminError::Strange("a challenge of another version");
    let challenge: Challenge = serde_json::from_slice(&answer).map_err(|_| strange())?;
    let bytes = hex::bytes(&challenge.challenge).and_then(|bytes| bytes.try_into().ok());
    let bytes: [u8; 16] = bytes.ok_or_else(strange)?;
    let mac = hex::digits(&command_mac(key, &bytes, path));
    let headers =
        [("Hovercraft-Challenge", challenge.challenge.as_str()), ("Hovercraft-Mac", mac.as_str())];
    tell(&headers)
}

/// The MAC under which a command of an operator is done: over a label, the challenge and the request line's path.
#[must_use]
pub fn command_mac(key: &MacKey, challenge: &[u8; 16], path: &str) -> [u8; MAC_LEN] {
    // No message between nodes begins like this: theirs begin with R2P2's magic byte.
    let mut bytes = b"hovercraft admin command\0".to_vec();
    bytes.extend_from_slice(challenge);
    bytes.extend_from_slice(path.as_bytes());
    key.mac(&bytes)
}
