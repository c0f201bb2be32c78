//! Looking into a snapshot without a service: what an operator has in a file.

use r2p2::service::Snapshot;

use super::reader::Reader;
use super::{BLOCK, KIND, SnapshotError, SnapshotHead};

/// What a snapshot holds.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Summary {
    /// Whose it is, and where it stands.
    pub head: SnapshotHead,
    /// Open sessions.
    pub sessions: usize,
    /// Plain ids in their window.
    pub plain_ids: usize,
    /// Replies kept for repetitions.
    pub kept_replies: u64,
    /// Bytes of the service's state.
    pub service_bytes: u64,
    /// Of all bytes, as computed.
    pub hash: u64,
    /// Whether the bytes end with this hash.
    pub whole: bool,
    /// All bytes.
    pub bytes: u64,
}

/// What bytes are, by their front.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Front {
    /// A snapshot's: whose it is, and where it stands. What follows may be damaged.
    Snapshot(Box<SnapshotHead>),
    /// They begin as a snapshot, and it cannot be read: damaged, or of a later version.
    Unreadable,
    /// No snapshot's.
    Other,
}

/// Reads the front of any bytes.
pub fn front(stream: &mut dyn Snapshot) -> Front {
    let mut reader = Reader::new(stream);
    match reader.head() {
        Ok(head) => Front::Snapshot(Box::new(head)),
        Err(_) if reader.magic.starts_with(&KIND) => Front::Unreadable,
        Err(_) => Front::Other,
    }
}

/// Reads a snapshot to its end. Its limits are its own: for bytes from a place that is trusted with memory.
///
/// # Errors
///
/// [`SnapshotError`]: where it stops making sense. That the hash is wrong is none: the summary says so.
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

/// Holds a snapshot of `len` bytes against the hash at its end, and believes nothing else of it.
///
/// # Errors
///
/// [`SnapshotError::Hash`], or that it is shorter.
pub fn verify(stream: &mut dyn Snapshot, len: u64) -> Result<(), SnapshotError> {
    let (mut reader, mut piece) = (Reader::new(stream), vec![0; BLOCK]);
    while let left @ 1.. = len.saturating_sub(reader.read + 8) {
        reader.fill(&mut piece[..usize::try_from(left).map_or(BLOCK, |left| left.min(BLOCK))])?;
    }
    let (_, whole) = reader.hash()?;
    whole.then_some(()).ok_or(SnapshotError::Hash)
}
