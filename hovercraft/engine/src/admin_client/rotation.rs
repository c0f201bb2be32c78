//! The client of the routes `/keys/…`. It always uses TLS 1.3, whose ephemeral key exchange keeps a new key from anyone
//! who has the old key and a capture.

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_health::rotation::{Action, Change, KeyReport, Obstacle};
use hovercraft_tls::Refusal;

use super::auth::authorized;
use super::transport::exchange;
use super::{AdminError, hex};

/// A request names at most so many retired keys, which keeps it short.
const RETIRED_MAX: usize = 64;

fn request(
    (address, timeout): (SocketAddr, Duration),
    keys: &ClusterKeys,
    path: &str,
    secret: Option<&str>,
) -> Result<KeyReport, AdminError> {
    let keys = keys.requiring_encryption();
    let body = authorized(address, timeout, Some(&keys), path, |key, headers| {
        let secret = secret.map(|secret| ("Hovercraft-Key", secret));
        let headers = Vec::from_iter(headers.iter().copied().chain(secret));
        exchange((address, key), "POST", path, &headers, timeout)
    })?;
    serde_json::from_slice(&body)
        .map_err(|_| AdminError::Strange("the response has an unknown format"))
}

/// Asks a member or an observer for its keys.
pub fn report(
    address: SocketAddr,
    timeout: Duration,
    keys: &ClusterKeys,
) -> Result<KeyReport, Obstacle> {
    request((address, timeout), keys, "/keys/status", None).map_err(|error| match &error {
        AdminError::Refused { status: 404, .. } => Obstacle::TooOld,
        AdminError::Silent(io) if Refusal::of(io) == Some(Refusal::NotTls) => Obstacle::TooOld,
        _ if error.is_denial() => Obstacle::UnknownKey,
        _ => Obstacle::Down,
    })
}

/// Makes a member or an observer take a step.
pub fn tell(
    address: SocketAddr,
    timeout: Duration,
    keys: &ClusterKeys,
    change: &Change,
) -> Result<KeyReport, AdminError> {
    let (route, secret) = match change.action {
        Action::Accept => ("accept", change.secret.map(|secret| hex::digits(&secret))),
        Action::Send => ("send", None),
        _ => ("drop", None),
    };
    let field = |name, key: KeyCheck| format!("{name}={:08x}", key.to_wire());
    let mut path = format!("/keys/{route}?{}", field("key", change.goal.key));
    path.extend(change.goal.old.map(|old| field("&old", old)));
    for (place, key) in change.retired.iter().take(RETIRED_MAX).enumerate() {
        path.push_str(if place == 0 { "&retired=" } else { "-" });
        path.push_str(&hex::digits(&key.to_wire().to_be_bytes()));
    }
    request((address, timeout), keys, &path, secret.as_deref())
}
