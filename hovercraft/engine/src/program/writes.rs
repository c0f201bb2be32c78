//! Reads the clients' writes from the data directory of a stopped node, for `hovercraft-ctl storage writes`.

use std::path::Path;

use hovercraft::entry::EntryKind;
use hovercraft::wire::entries;
use hovercraft_storage::{Folder, StorageError};
use hovercraft_types::date::Date;
use raft_core::entry::Payload;

use crate::admin_client::trace;
use crate::observer::retained::Retained;
use crate::shipping::frames::Record;
use crate::storage::disk::refuse_unconverted;

/// A client's write in the log.
#[derive(Debug)]
#[non_exhaustive]
pub struct LoggedWrite<'a> {
    pub index: u64,
    /// When an observer with a retained log received it.
    pub time: Option<Date>,
    /// As `hovercraft-ctl trace` names it.
    pub request: String,
    pub body: &'a [u8],
}

/// Passes the writes of the retained log to `each`, and then the later ones of the directory's own log.
///
/// # Errors
///
/// The directory is in use or unreadable. Damage is reported after the writes that precede it.
pub fn read(path: &Path, mut each: impl FnMut(LoggedWrite<'_>)) -> Result<(), StorageError> {
    let files = Folder::look_at(path)?;
    refuse_unconverted(path)?;
    let survey = hovercraft_storage::survey(&files)?;
    let mut last = 0;
    let mut take = |time, Record { index, entry, bytes }: Record<'_>| {
        if index > last
            && let Some(Payload::Command(request)) = entries::read(entry).map(|it| it.payload)
            && request.kind == EntryKind::Write
            && !request.is_access_list()
        {
            each(LoggedWrite { index, time, request: trace::name(&request.id), body: bytes });
            last = index;
        }
    };
    if let Some(membership) = &survey.membership {
        Retained::open(path, membership.cluster_id)
            .and_then(|log| log.read_all(|time, record| take(Some(time), record)))
            .map_err(|error| StorageError::Unusable(format!("its retained log: {error}")))?;
    }
    survey.replay(&files, |it| {
        take(None, Record { index: it.index.to_wire(), entry: it.entry, bytes: it.bytes });
        Ok::<(), String>(())
    })?;
    survey.damage.map_or(Ok(()), |damage| Err(damage.into()))
}
