//! A start without a client key file (design HC16i). The log decides who has access, so a member whose data directory
//! has an access list needs none of these files. It then takes no list from cluster.ron, so no list is ever partial.

use std::fs;
use std::io::ErrorKind;

use hovercraft::replica::Replica;
use hovercraft_config::{Cluster, ConfigError, Group, KeyError, Member, Problem};
use tracing::warn;

use super::Plan;
use super::start_error::StartFailure;

/// Whether the member's data directory may make up for this error of [`Cluster::load_access`].
pub(super) fn may_be_harmless(
    error: &ConfigError,
    cluster: &Cluster,
    (group, member): (&Group, Member),
) -> bool {
    let is_missing = matches!(
        &*error.problem,
        Problem::Key { error: KeyError::Unreadable(cause), .. } if cause.kind() == ErrorKind::NotFound
    );
    let files = cluster.data_dir(group, member.id).and_then(|path| fs::read_dir(path).ok());
    is_missing && files.is_some_and(|mut files| files.next().is_some())
}

/// Decides on the start, once the replica has read its data directory.
pub(crate) fn check(plan: &Plan, replica: &Replica) -> Result<(), StartFailure> {
    let Some(error) = &plan.missing_key else { return Ok(()) };
    if replica.access().is_open() {
        return Err(StartFailure::Config(error.clone()));
    }
    warn!(
        field = error.field,
        "a client key file is missing, so only the access list in the data directory applies. `--restore` or \
         a start with an empty data directory would fail. Restore the file, or remove its entry from cluster.ron"
    );
    Ok(())
}
