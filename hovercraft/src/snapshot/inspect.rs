//! Inspection of a snapshot file without its service.

use r2p2::service::Snapshot;

use super::reader::Reader;
use super::{BLOCK, KIND, SnapshotError, SnapshotHead};

/// What a snapshot holds.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Summary {
    /// Its cluster and log position.
    pub head: SnapshotHead,
    /// Open sessions.
    pub sessions: usize,
    /// Request IDs without a session that are remembered for duplicate detection.
    pub plain_ids: usize,
    /// Replies stored for retries.
    pub kept_replies: u64,
    /// Bytes of the service's state.
    pub service_bytes: u64,
    /// The computed hash of its bytes.
    pub hash: u64,
    /// Whether the stored hash at the end matches.
    pub whole: bool,
    /// Total length in bytes.
    pub bytes: u64,
}

/// The kind of a file, judged by its first bytes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Front {
    /// A snapshot with this header. The rest may be corrupt.
    Snapshot(Box<SnapshotHead>),
    /// It starts like a snapshot, but is corrupt or of a later version.
    Unreadable,
    /// Not a snapshot.
    Other,
}

/// Classifies any input by its first bytes.
pub fn front(stream: &mut dyn Snapshot) -> Front {
    let mut reader = Reader::new(stream);
    match reader.head() {
        Ok(head) => Front::Snapshot(Box::new(head)),
        Err(_) if reader.magic.starts_with(&KIND) => Front::Unreadable,
        Err(_) => Front::Other,
    }
}

/// Reads a whole snapshot. Memory use is bounded only by the limits in the snapshot itself, so the source must be
/// trusted.
///
/// # Errors
///
/// [`SnapshotError`] if the snapshot is malformed. A wrong hash is not an error, and is reported in the summary.
pub fn inspect(stream: &mut dyn Snapshot) -> Result<Summary, SnapshotError> {
    let mut reader = Reader::new(stream);
    let head = reader.head()?;
    let limits = head.point.configuration.data.limits;
    let mut table = reader.table(&limits, 0)?;
    let mut kept_replies = 0;
    reader.kept(&mut table, &limits, |_, _| kept_replies += 1)?;
    let service_bytes = reader.service(|service| {
        let mut piece = vec![0; BLOCK];
        while service.read(&mut piece) > 0 {}
        Ok::<(), SnapshotError>(())
    })?;
    let (hash, whole) = reader.hash()?;
    let (sessions, plain_ids, bytes) = (table.sessions(), table.plain_ids(), reader.read);
    Ok(Summary { head, sessions, plain_ids, kept_replies, service_bytes, hash, whole, bytes })
}

/// Checks a snapshot of `len` bytes against the hash at its end, without parsing it.
///
/// # Errors
///
/// [`SnapshotError::Hash`], or an error if the input is shorter than `len`.
pub fn verify(stream: &mut dyn Snapshot, len: u64) -> Result<(), SnapshotError> {
    let (mut reader, mut piece) = (Reader::new(stream), vec![0; BLOCK]);
    while let left @ 1.. = len.saturating_sub(reader.read + 8) {
        reader.fill(&mut piece[..usize::try_from(left).map_or(BLOCK, |left| left.min(BLOCK))])?;
    }
    let (_, whole) = reader.hash()?;
    whole.then_some(()).ok_or(SnapshotError::Hash)
}
