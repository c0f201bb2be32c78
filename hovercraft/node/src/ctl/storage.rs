//! `hovercraft-ctl storage`: describes the data directory of a stopped node, and checks it for corruption. It writes
//! nothing.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use hovercraft_engine::admin_client::size;
use hovercraft_engine::program::writes::{self, LoggedWrite};
use hovercraft_engine::service::execution;
use hovercraft_engine::storage::disk::{OBSERVER_MODE, OBSERVER_REMEDY, refuse_unconverted};
use hovercraft_storage::{Damage, FORMAT, Folder, Name, StorageError, Survey};
use serde_json::{Value, json};
use stdio::eprintln;

use super::{REFUSED, say};

#[derive(Clone, Debug, Subcommand)]
pub(super) enum StorageCommand {
    /// Read the log, and show the owner, term, vote, first and last index, snapshot and files
    Show {
        /// A node's data_dir
        dir: PathBuf,
    },
    /// Like `show`, and also verify the snapshot. Exits with 0 if nothing is corrupt
    Verify {
        /// A node's data_dir
        dir: PathBuf,
    },
    /// List the clients' writes in the log, to find an index for `hovercraft-node recover`. This prints client data
    Writes {
        /// A node's data_dir
        dir: PathBuf,
    },
}

/// The bytes of a request that `storage writes` shows.
const SHOWN_BYTES: usize = 100;

/// Returns the exit code.
pub(super) fn run(command: &StorageCommand, json: bool) -> u8 {
    let (StorageCommand::Show { dir }
    | StorageCommand::Verify { dir }
    | StorageCommand::Writes { dir }) = command;
    let verifies = matches!(command, StorageCommand::Verify { .. });
    let interrupted = execution::interrupted_at(dir);
    let describe = |survey: Survey| {
        say(&if json {
            format!("{}\n", as_json(&survey, verifies, interrupted))
        } else {
            as_text(&survey, verifies, interrupted)
        });
        if survey.damage.is_some() { REFUSED } else { 0 }
    };
    let done = match command {
        StorageCommand::Writes { .. } => list_writes(dir, json).map(|()| 0),
        _ => read(dir, verifies).map(describe),
    };
    match done {
        Ok(code) => return code,
        Err(StorageError::Taken) => {
            eprintln!(
                "{}: a running node is using this directory. Stop it first, or query it with `hovercraft-ctl health`",
                dir.display()
            );
        }
        Err(error) => eprintln!("{}: {error}", dir.display()),
    }
    REFUSED
}

/// Prints one line for each write, because a retained log can be larger than the memory.
fn list_writes(dir: &Path, json: bool) -> Result<(), StorageError> {
    writes::read(dir, |LoggedWrite { index, time, request, body, .. }| {
        let (time, bytes) = (time.map(|it| it.to_string()), body.len());
        let start = body[..bytes.min(SHOWN_BYTES)].escape_ascii().to_string();
        say(&if json {
            let row = json!({"index": index, "time": time, "request": request, "bytes": bytes, "start": start});
            format!("{row}\n")
        } else {
            format!("{index}  {}  {request}  {bytes} B  {start}\n", time.as_deref().unwrap_or("-"))
        });
    })
}

fn read(dir: &Path, verifies: bool) -> Result<Survey, StorageError> {
    let mut directory = Folder::look_at(dir)?;
    refuse_unconverted(dir)?;
    if verifies {
        directory.drop_cached()?;
    }
    let mut survey = hovercraft_storage::survey(&directory)?;
    if verifies && survey.damage.is_none() {
        match survey.verify_snapshot(&directory) {
            Err(StorageError::Damaged(damage)) => survey.damage = Some(damage),
            verified => verified?,
        }
    }
    Ok(survey)
}

/// The member's ID, or `None` for an observer.
fn member(survey: &Survey) -> Option<u8> {
    let owner = &survey.identity.owner;
    (owner.mode != OBSERVER_MODE).then(|| owner.member.number())
}

fn remedy(survey: &Survey) -> &'static str {
    member(survey).map_or(OBSERVER_REMEDY, |_| Damage::REMEDY)
}

fn as_json(survey: &Survey, verified: bool, interrupted: Option<u64>) -> Value {
    let (owner, standing, end) = (&survey.identity.owner, &survey.standing, survey.end());
    let snapshots = survey.snapshot.iter().map(|&(point, bytes)| {
        let (file, index, term) = (Name::Snapshot(point).to_string(), point.index.to_wire(), point.term.to_wire());
        json!({"file": file, "index": index, "term": term, "bytes": bytes, "verified": verified && survey.damage.is_none()})
    });
    let files =
        survey.files.iter().map(|(name, bytes)| json!({"file": name.to_string(), "bytes": bytes}));
    let damage = survey.damage.as_ref().map(|Damage { file, offset, what }| {
        json!({"file": file.to_string(), "offset": offset, "what": what, "remedy": remedy(survey)})
    });
    json!({
        "format": FORMAT,
        "cluster": owner.cluster,
        "cluster_id": survey.membership.as_ref().map(|one| format!("{:016x}", one.cluster_id)),
        "group": owner.group,
        "member": member(survey),
        "mode": owner.mode,
        "service": owner.service,
        "incarnation": format!("{:016x}", survey.identity.incarnation.to_wire()),
        "starts": standing.starts,
        "term": standing.term.to_wire(),
        "vote": standing.vote.map(|vote| vote.id.number()),
        "first_index": survey.first.to_wire(),
        "last_index": standing.last.index.to_wire(),
        "commit": standing.committed.to_wire(),
        "snapshots": Value::from_iter(snapshots),
        "files": Value::from_iter(files),
        "end": {"file": end.file.to_string(), "offset": end.offset},
        "torn_bytes": survey.torn,
        "damage": damage,
        "fills_last_file": survey.fills_last_file(),
        "interrupted_at": interrupted,
    })
}

fn as_text(survey: &Survey, verified: bool, interrupted: Option<u64>) -> String {
    let (owner, standing, end) = (&survey.identity.owner, &survey.standing, survey.end());
    let id = survey
        .membership
        .as_ref()
        .map_or("no id".to_owned(), |one| format!("{:016x}", one.cluster_id));
    let snapshot = survey.snapshot.map(|(point, bytes)| {
        format!("{}, up to index {}, {}", Name::Snapshot(point), point.index.to_wire(), size(bytes))
    });
    let bytes = size(survey.files.iter().map(|file| file.1).sum());
    let incarnation = survey.identity.incarnation.to_wire();
    let mut lines = vec![
        (
            "cluster",
            format!(
                "{} ({id}), group {}, mode {}, service {}",
                owner.cluster, owner.group, owner.mode, owner.service
            ),
        ),
        (
            "member",
            member(survey)
                .map_or("none".to_owned(), |id| format!("{id}, incarnation {incarnation:016x}")),
        ),
        ("term", standing.term.to_wire().to_string()),
        (
            "vote",
            standing.vote.map_or("none".to_owned(), |vote| format!("node {}", vote.id.number())),
        ),
        ("first index", survey.first.to_wire().to_string()),
        (
            "last index",
            format!(
                "{}, committed at least up to {}",
                standing.last.index.to_wire(),
                standing.committed.to_wire()
            ),
        ),
        ("snapshot", snapshot.unwrap_or_else(|| "none".to_owned())),
        ("files", format!("{} with {bytes}, format {FORMAT}", survey.files.len())),
    ];
    if survey.torn > 0 {
        let at = format!("the last write, in {} at offset {}", end.file, end.offset);
        lines.push((
            "torn",
            format!("{at}, typical of a power failure. No action is needed, because the node truncates it"),
        ));
    }
    if let Some(index) = interrupted {
        lines
            .push(("interrupted", format!("the last process ended while executing entry {index}")));
    }
    if survey.damage.is_none() && survey.fills_last_file() {
        lines.push((
            "warning",
            format!("the last file is full: if {} was removed, entries are lost", end.file),
        ));
    }
    match &survey.damage {
        Some(damage) => lines.extend([
            ("DAMAGED", format!("{damage}. The lines above describe the readable part")),
            ("what to do", remedy(survey).to_owned()),
        ]),
        None if verified || survey.snapshot.is_none() => lines.push(("damage", "none".to_owned())),
        None => lines.push((
            "damage",
            "none in the log. `storage verify` also checks the snapshot".to_owned(),
        )),
    }
    lines.iter().map(|(name, value)| format!("{name:<12} {value}\n")).collect()
}
