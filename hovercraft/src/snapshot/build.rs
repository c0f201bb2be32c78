//! Builds the state of both halves from the bytes of a snapshot.

use core::any::Any;
use core::fmt;
use std::sync::{Arc, Mutex};

use r2p2::service::events::Event;
use r2p2::service::{Context, Service, Snapshot};

use super::reader::Reader;
use super::{SnapshotError, SnapshotHead};
use crate::application::kept::KeptReplies;
use crate::limits::Limits;
use crate::table::Table;

/// A fully decoded snapshot.
#[derive(Clone, Debug)]
pub struct Built {
    /// For the network half.
    pub network: NetworkPart,
    /// For the application half, by a command that the network half gives.
    pub application: ApplicationPart,
}

/// The state that the network half installs.
#[derive(Clone, Debug)]
pub struct NetworkPart {
    /// The snapshot's cluster and log position.
    pub head: SnapshotHead,
    pub(crate) table: Table,
}

/// The state that the application half installs: stored replies and a type-erased service. It can be taken only once.
#[derive(Clone)]
pub struct ApplicationPart(Arc<Mutex<Option<Box<dyn Any + Send>>>>);

/// State that the network half no longer needs: a snapshot that came too late, or a replaced table. It may be large, so
/// drop it on a background thread.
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

    /// Passes an event to the service, if it has this type and was not taken.
    pub(super) fn notify<S: Service + 'static>(&self, context: &Context, event: Event<'_>) {
        if let Ok(mut parts) = self.0.lock()
            && let Some((_, service)) =
                parts.as_mut().and_then(|it| it.downcast_mut::<(KeptReplies, S)>())
        {
            service.handle_event(context, event);
        }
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

/// Reads a whole snapshot and replaces the state of `service`. `limits` are this node's current limits. They bound the
/// memory used for any input, except for what the service allocates (HC13). `seed` is as in [`Table::new`].
///
/// # Errors
///
/// [`SnapshotError`]. The service must not be used afterwards.
pub fn build<S: Service + Send + 'static>(
    service: S,
    stream: &mut dyn Snapshot,
    limits: &Limits,
    seed: u64,
) -> Result<Built, SnapshotError> {
    read(service, Reader::new(stream), limits, seed)
}

/// Like [`build`], but does not check the hash. The caller must [`verify`](super::verify) the same bytes on another
/// thread.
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
