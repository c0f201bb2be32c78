//! The requests of `hovercraft-ctl snapshot restore`.

use core::net::SocketAddr;
use core::time::Duration;
use std::time::Instant;

use hovercraft::restore::Operation;
use hovercraft::wire::ClusterKeys;
use hovercraft_health::restore::Status;
use hovercraft_http::Request;

use super::auth::authorized;
use super::transport::convert;
use super::{AdminError, get, hex, size};

/// The most bytes of a backup in one request.
pub const PIECE_MAX: usize = 1 << 20;

/// The only route whose request has a body.
pub(crate) const UPLOAD: &str = "/restore/upload";

/// How long a node waits for a body, and then for the entries of a step.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// A request's MAC covers only its target, so the target has this hash of the body.
pub(crate) fn digest(bytes: &[u8]) -> String {
    hex::digits(&hovercraft_types::kdf::derive::<32>(bytes, "upload digest", &[]))
}

/// The refusal for the result of [`Status::lacks_memory`].
#[must_use]
pub fn lack_of_memory(node: &str, needed: u64) -> String {
    format!(
        "{node} has less than the {} of available memory that this backup needs. Free some memory, or bootstrap a \
         new cluster from it with `--restore` (docs/operations/recovery.md)",
        size(needed)
    )
}

/// Sends `GET /restore`.
pub fn status(address: SocketAddr, timeout: Duration) -> Result<Status, AdminError> {
    serde_json::from_slice(&get(address, "/restore", timeout)?)
        .map_err(|_| AdminError::Strange("the status of restores has an unknown format"))
}

/// Sends a step to the leader, and waits until it is in force. A chunk may have [`PIECE_MAX`] bytes.
pub fn send(
    address: SocketAddr,
    timeout: Duration,
    keys: Option<&ClusterKeys>,
    operation: &Operation,
) -> Result<(), AdminError> {
    let mut body = &[][..];
    let path = match *operation {
        Operation::Begin { id, hash, len } => {
            format!("/restore/begin?id={id}&hash={hash}&len={len}")
        }
        Operation::Chunk { id, offset, ref bytes } => {
            body = bytes;
            format!("{UPLOAD}?id={id}&offset={offset}&digest={}", digest(bytes))
        }
        Operation::Hold { id } => format!("/restore/hold?id={id}"),
        Operation::Commit { id, saved } => {
            format!("/restore/commit?id={id}&saved={}", saved.unwrap_or(0))
        }
        Operation::Cancel { id } => format!("/restore/cancel?id={id}"),
        _ => unreachable!("{operation:?} is unknown"),
    };
    let wait = timeout + PATIENCE;
    authorized(address, timeout, keys, &path, |key, headers| {
        let request = Request::new(address, "POST", &path, wait).key(key).headers(headers);
        request.body(body).deadline(Instant::now() + 2 * wait).send().map(drop).map_err(convert)
    })
}
