//! Building: from the bytes of a snapshot to what both halves take over.

use core::any::Any;
use core::fmt;
use std::sync::{Arc, Mutex};

use r2p2::service::{Service, Snapshot};

use super::reader::Reader;
use super::{SnapshotError, SnapshotHead};
use crate::application::kept::KeptReplies;
use crate::limits::Limits;
use crate::table::Table;

/// All of a snapshot.
#[derive(Clone, Debug)]
pub struct Built {
    /// For the network half.
    pub network: NetworkPart,
    /// For the application half, by a command that the network half gives.
    pub application: ApplicationPart,
}

/// What the network half takes over.
#[derive(Clone, Debug)]
pub struct NetworkPart {
    /// Where the snapshot stands.
    pub head: SnapshotHead,
    pub(crate) table: Table,
}

/// What the application half takes over: kept replies and a service, of a type that only it knows. Taken once.
#[derive(Clone)]
pub struct ApplicationPart(Arc<Mutex<Option<Box<dyn Any + Send>>>>);

/// What the network half has no use for: a snapshot that came too late, or a table that another one replaced. Large, to be
/// dropped where nobody waits.
#[derive(Clone, Debug)]
pub struct Unwanted {
    pub(crate) _table: Option<Table>,
    pub(crate) _state: Option<ApplicationPart>,
}

impl From<Built> for Unwanted {
    fn from(built: Built) -> Self {
        Self { _table: Some(built.network.table), _state: Some(built.application) }
    }
}

impl ApplicationPart {
    pub(crate) fn new<S: Send + 'static>(kept: KeptReplies, service: S) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new((kept, service))))))
    }

    /// The parts; `None` when they were taken, or are another service's.
    pub(crate) fn take<S: 'static>(&self) -> Option<(KeptReplies, S)> {
        let parts = self.0.lock().ok()?.take()?;
        parts.downcast().ok().map(|parts| *parts)
    }
}

impl fmt::Debug for ApplicationPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApplicationPart")
    }
}

/// Reads a snapshot to its end into `service`, whose state is replaced. `limits` are those in force here: whatever the bytes say, no
/// more memory is taken than they allow, but for what the service takes (HC13). `seed` as in [`Table::new`].
///
/// # Errors
///
/// [`SnapshotError`]: the service is not to be used then.
pub fn build<S: Service + Send + 'static>(
    service: S,
    stream: &mut dyn Snapshot,
    limits: &Limits,
    seed: u64,
) -> Result<Built, SnapshotError> {
    read(service, Reader::new(stream), limits, seed)
}

/// As [`build`] without a look at the hash, for whoever has another thread [`verify`](super::verify) the same bytes meanwhile.
///
/// # Errors
///
/// As [`build`].
pub fn build_unverified<S: Service + Send + 'static>(
    service: S,
    stream: &mut dyn Snapshot,
    limits: &Limits,
    seed: u64,
) -> Result<Built, SnapshotError> {
    let mut reader = Reader::new(stream);
    reader.hasher = None;
    read(service, reader, limits, seed)
}

fn read<S: Service + Send + 'static>(
    mut service: S,
    mut reader: Reader<'_>,
    limits: &Limits,
    seed: u64,
) -> Result<Built, SnapshotError> {
    let head = reader.head()?;
    if head.panicked.is_some() {
        return Err(SnapshotError::AfterPanic); // P4
    }
    let own = limits;
    let limits = &head.point.configuration.data.limits;
    if !own.cover(limits) {
        return Err(SnapshotError::Limits);
    }
    let mut table = reader.table(limits, seed)?;
    let mut kept = KeptReplies::default();
    reader.kept(&mut table, limits, |slot, one| *kept.at(slot) = one)?;
    reader.service(|bytes| service.restore(bytes))?;
    let (_, whole) = reader.hash()?;
    if !whole {
        return Err(SnapshotError::Hash);
    }
    let application = ApplicationPart::new(kept, service);
    Ok(Built { network: NetworkPart { head, table }, application })
}
