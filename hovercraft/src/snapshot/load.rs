//! Loads a backup into the service of a running cluster (design HC31).

use r2p2::service::events::Event;
use r2p2::service::{Context, Service};

use super::reader::Reader;
use super::{SnapshotError, SnapshotHead};
use crate::restore::Backup;

/// Replaces the state of `service` with the service's part of a backup. Its tables and members are ignored.
///
/// # Errors
///
/// [`SnapshotError`]. The service must not be used afterwards.
pub fn load(service: &mut dyn Service, backup: &Backup) -> Result<SnapshotHead, SnapshotError> {
    let mut bytes = backup.reader();
    let mut reader = Reader::new(&mut bytes);
    let head = reader.head()?;
    let limits = head.point.configuration.data.limits;
    let mut table = reader.table(&limits, 0)?;
    reader.kept(&mut table, &limits, |_, _| ())?;
    drop(table);
    reader.service(|bytes| service.restore(bytes))?;
    let (_, whole) = reader.hash()?;
    whole.then_some(head).ok_or(SnapshotError::Hash)
}

/// Continues a state from [`load`] in this cluster. `in_force` is the version and the settings of a state machine.
pub fn adopt(
    service: &mut dyn Service,
    context: &Context,
    (cluster, backup): (u64, &SnapshotHead),
    in_force: Option<(u16, &str)>,
) {
    if let Some((version, settings)) = in_force {
        service.handle_event(context, Event::Configure { version, settings: Some(settings) });
    }
    // The indexes of another cluster say nothing about this one's history.
    let backup = if backup.cluster_id == cluster { backup.point.index.to_wire() } else { 0 };
    service.handle_event(context, Event::Restored { cluster, backup });
}
