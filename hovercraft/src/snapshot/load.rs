//! Loads a backup into the service of a running cluster (design HC31).

use r2p2::service::change::Change;
use r2p2::service::events::{Event, MACHINE_MAGIC};
use r2p2::service::{Context, RestoreError, Service, Snapshot, SnapshotReader};

use super::reader::Reader;
use super::{SnapshotError, SnapshotHead};
use crate::restore::Backup;

/// Replaces the state of `service` with the service's part of a backup. Its tables and members are ignored.
///
/// # Errors
///
/// [`SnapshotError`]. The service must not be used afterwards.
pub fn load(service: &mut dyn Service, backup: &Backup) -> Result<SnapshotHead, SnapshotError> {
    read(backup, |bytes| service.restore(bytes))
}

/// The version in the header of a state machine's backup. It is 0 without such a header.
#[must_use]
pub fn service_version(backup: &Backup) -> u16 {
    let mut version = 0;
    // The error ends the reading.
    let _ = read(backup, |bytes| {
        let mut reader = SnapshotReader::new(bytes);
        if reader.array::<16>()? == MACHINE_MAGIC {
            let [_, _, high, low] = reader.array()?;
            version = u16::from_be_bytes([high, low]);
        }
        Err(RestoreError { offset: 0 })
    });
    version
}

fn read(
    backup: &Backup,
    restore: impl FnOnce(&mut dyn Snapshot) -> Result<(), RestoreError>,
) -> Result<SnapshotHead, SnapshotError> {
    let mut bytes = backup.reader();
    let mut reader = Reader::new(&mut bytes);
    let head = reader.head()?;
    let limits = head.point.configuration.data.limits;
    let mut table = reader.table(&limits, 0)?;
    reader.kept(&mut table, &limits, |_, _| ())?;
    drop(table);
    reader.service(restore)?;
    let (_, whole) = reader.hash()?;
    whole.then_some(head).ok_or(SnapshotError::Hash)
}

/// Continues a state from [`load`] in this cluster. `in_force` is the configuration of a state machine.
/// `replay_floor` is that of the replaced state (HC26d).
pub fn adopt(
    service: &mut dyn Service,
    context: &Context,
    (cluster, backup): (u64, &SnapshotHead),
    in_force: Option<&Change>,
    replay_floor: u64,
) {
    if let Some(change) = in_force {
        service.handle_event(context, Event::Loaded { version: change.version, replay_floor });
        change.deliver(service, context);
    }
    // The indexes of another cluster say nothing about this one's history.
    let backup = if backup.cluster_id == cluster { backup.point.index.to_wire() } else { 0 };
    service.handle_event(context, Event::Restored { cluster, backup });
}
