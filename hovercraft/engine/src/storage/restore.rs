//! The state that a new cluster bootstraps from. For `--restore`, this loads the file and compares it with cluster.ron.

use std::io::{BufRead as _, Seek as _};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use hovercraft::snapshot::Beginning;
use hovercraft_config::Encryption;
use hovercraft_config::Mode;
use r2p2::service::{Service, snapshot_hash};
use raft_core::ids::{LogIndex, Member};
use tracing::{info, warn};

use super::backup::saved::SavedAt;
use super::file_bytes::FileBytes;
use crate::admin_client::limits::changes;
use crate::plan::Plan;
use crate::plan::settings::started_ms;
use crate::plan::start_error::StartError;
use crate::service::by_name::{imports_rdb, is_rdb, is_renumbered};
use crate::service::profile::TrialRestores;

mod clients;

pub(crate) use clients::inherit as inherit_clients;

// All founders must derive the same first index, so these four constants can never change.
/// 2026-01-01, in milliseconds since 1970.
const EPOCH_MS: u64 = 1_767_225_600_000;
const INDEXES_PER_MS: u64 = 100;
/// The clock reaches this index in 2070. Session IDs leave 48 bits for an index.
const CLOCK_INDEX_MAX: u64 = 1 << 47;
/// The indexes to skip if the clock is of no use.
const GAP: u64 = 100_000_000_000;

fn refusal(file: &Path, why: String) -> StartError {
    StartError::Restore { file: file.display().to_string(), why }
}

/// The index after which a renumbered cluster continues. It follows the wall clock, so it also rises if one backup is
/// restored twice. The history checker recognizes it as a multiple of 100.
fn first_index(backup: LogIndex, founders: &[Member]) -> LogIndex {
    let by_clock = |it: &Member| {
        started_ms(it.incarnation.to_wire()).saturating_sub(EPOCH_MS) * INDEXES_PER_MS
    };
    let usable = backup.to_wire().max(GAP) + 1..CLOCK_INDEX_MAX;
    let latest = founders.iter().map(by_clock).filter(|index| usable.contains(index)).max();
    LogIndex::from_wire(
        latest.unwrap_or_else(|| (backup.to_wire() + GAP).next_multiple_of(INDEXES_PER_MS)),
    )
}

/// Refuses a restore that would admit other clients or turn encryption off, and logs each value that cluster.ron
/// replaces. `inherited` is the result of [`inherit_clients`].
pub(crate) fn compare(
    file: &Path,
    origin: &Beginning,
    plan: &Plan,
    inherited: Result<(), String>,
) -> Result<(), StartError> {
    if origin.requires_encryption() && plan.cluster.encryption == Encryption::Off {
        let why = "the backup's cluster required encryption, but cluster.ron does not set `encryption`. Set it to \
                   `required`, or to `preferred` to admit clients that do not encrypt";
        return Err(refusal(file, why.to_owned()));
    }
    if let Err(why) = inherited {
        clients::refuse(&why, plan).map_err(|why| refusal(file, why))?;
    } else {
        if origin.restricts_clients() {
            clients::check(origin, plan).map_err(|why| refusal(file, why))?;
        }
        clients::check_choice(origin, plan).map_err(|why| refusal(file, why))?;
    }
    check_users(file, origin, plan).map_err(|why| refusal(file, why))?;
    for (name, old, new) in
        changes(&origin.head().point.configuration.data.limits, &plan.group.limits)
    {
        warn!(
            "the restore changes limits.{name} from {old} to {new}. To keep the backup's value, put it in \
             cluster.ron and run `hovercraft-ctl limits apply`"
        );
    }
    // The settings can contain secrets, so the log omits them.
    if origin.settings() != plan.group.settings.as_deref().unwrap_or_default() {
        warn!(
            "the restore changes the service's settings to those of cluster.ron. To keep the earlier ones, put \
             them in that file and run `hovercraft-ctl settings apply`"
        );
    }
    Ok(())
}

/// A backup cannot show whether its users were deleted later, so only the operator can admit them again.
fn check_users(file: &Path, origin: &Beginning, plan: &Plan) -> Result<(), String> {
    // An imported file comes from no cluster. It has only the users that the operator has put into it.
    if plan.restore_users || origin.head().cluster_id == 0 {
        return Ok(());
    }
    let users = (plan.profile.backup_users)(file).map_err(|error| error.to_string())?;
    if users.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the backup has the users [{}], and cannot show whether one was deleted or changed later. Add --restore-users \
         on all nodes to admit them. If one was, stop all proxies first, and replace the users with `hovercraft-redis \
         --acl-file FILE --replace-users --listen 127.0.0.1:0` before you start the proxies again",
        users.join(", ")
    );
    clients::refuse(&why, plan)
}

/// Warns if a cluster that was just bootstrapped from a backup, and has reached this index, was not renumbered.
pub(crate) fn check_renumbered(plan: &Plan, last: LogIndex) {
    if is_renumbered(&plan.group) && last.to_wire() < GAP {
        warn!(
            "a member runs an earlier release, so revisions, lease IDs and fencing tokens from after the backup \
             will be used again"
        );
    }
}

/// The initial state of a key-value store without `--restore`. Its indexes follow the clock, so that no revision or
/// fencing token of a store that has lost its data is used again. Other services start at index 1.
pub(crate) fn empty_origin<S: Service + Send + 'static>(
    plan: &Plan,
    make: impl FnOnce() -> S,
) -> Option<Beginning> {
    let group = &plan.group;
    if !is_renumbered(group) || group.mode == Mode::Unreplicated || group.settings.is_some() {
        return None;
    }
    let service = make();
    // Only a state machine has locks and revisions.
    service.machine_info().filter(|machine| machine.support().versions.contains(&1))?;
    Some(Beginning::empty(service, plan.replica.group.clone()).renumbered(first_index))
}

/// Loads the snapshot file that a new cluster bootstraps from.
pub(crate) fn origin<S: Service + Send + 'static>(
    file: &Path,
    plan: &Plan,
    service: S,
) -> Result<Beginning, StartError> {
    let refused = |why: String| refusal(file, why);
    if plan.group.mode == Mode::Unreplicated {
        return Err(refused("mode unreplicated has no bootstrap. Omit this option".to_owned()));
    }
    let mut bytes = FileBytes::open(file).map_err(|error| refused(error.to_string()))?;
    if bytes.file.fill_buf().is_ok_and(is_rdb) {
        return imported(file, bytes, plan, service).map_err(refused);
    }
    let is_checked =
        plan.profile.trial_restores == TrialRestores::Always && plan.trials().why_off().is_none();
    plan.execution.checks_next_restore.store(is_checked, Relaxed);
    let origin = Beginning::read(service, &mut bytes);
    if let Some(error) = bytes.error {
        return Err(refused(error.to_string()));
    }
    let origin = origin.map_err(|error| {
        let why = bytes.describe(error);
        refused(format!("{why}; `hovercraft-ctl snapshot show` describes the file"))
    })?;
    let saved_at = SavedAt::of(file, origin.hash());
    let origin = if is_renumbered(&plan.group) { origin.renumbered(first_index) } else { origin };
    let head = origin.head();
    info!(
        file = %file.display(),
        origin = format_args!("{:016x}", origin.proposed_hash()),
        of_cluster = format_args!("{:016x}", head.cluster_id),
        index = %head.point.index,
        saved = saved_at.to_string(),
        "a new cluster will bootstrap from this snapshot. It is ignored if this node joins an existing cluster"
    );
    if let Some(index) = head.panicked {
        warn!(%index, "this snapshot was saved after a service panic: the request at this index may be partly applied");
    }
    Ok(origin)
}

/// Loads a Redis RDB file that a new cluster bootstraps from.
fn imported<S: Service + Send + 'static>(
    file: &Path,
    mut bytes: FileBytes,
    plan: &Plan,
    mut service: S,
) -> Result<Beginning, String> {
    if !imports_rdb(&plan.group) {
        return Err(format!("an RDB file is for `service: redis`, not {}", plan.group.service));
    }
    let hash = snapshot_hash(&mut bytes);
    bytes.file.rewind().map_err(|error| error.to_string())?;
    let restored = service.restore(&mut bytes);
    if let Some(error) = bytes.error {
        return Err(error.to_string());
    }
    restored.map_err(
        |_| "the Redis server cannot load this RDB file. It may be truncated, or come from a newer release or \
             another flavor such as Valkey. If the log has no reason, check it with `redis-check-rdb`",
    )?;
    info!(
        file = %file.display(),
        origin = format_args!("{hash:016x}"),
        "a new cluster will bootstrap from this RDB file. It is ignored if this node joins an existing cluster"
    );
    Ok(Beginning::imported(service, hash, plan.replica.group.clone()))
}

#[cfg(test)]
mod tests {
    use raft_core::ids::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn the_first_index_follows_the_latest_plausible_clock() {
        const YEAR_MS: u64 = 31_536_000_000;
        let first = |backup, clocks: &[u64]| {
            let member = |ms: &u64| Member {
                id: NodeId::new(1).unwrap(),
                incarnation: Incarnation::from_wire(ms << 20 | 7),
            };
            first_index(LogIndex::from_wire(backup), &clocks.iter().map(member).collect::<Vec<_>>())
                .to_wire()
        };
        let now = EPOCH_MS + YEAR_MS;
        assert_eq!(first(24, &[now, now + 5, 0, now + 50 * YEAR_MS]), 3_153_600_000_500);
        assert_eq!(first(24, &[0]), 100_000_000_100);
        assert_eq!(first(4_000_000_000_001, &[now]), 4_100_000_000_100);
    }
}
