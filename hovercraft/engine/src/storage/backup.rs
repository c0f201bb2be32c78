//! Writes, verifies and describes backup files, for `hovercraft-ctl snapshot` and the node's `recover`.

pub mod destination;
pub mod saved;
pub mod trailer;

use core::time::Duration;
use std::fs::File;
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::path::{Path, PathBuf};

use hovercraft::snapshot::{BLOCK_LEN, SnapshotHead, Summary, inspect};
use r2p2::service::Snapshot;
use raft_core::entry::Configuration;
use serde_json::{Value, json};
use stdio::eprintln;

use self::destination::{Destination, Kept};
use self::trailer::TrialResult;
use super::file_bytes::FileBytes;
use crate::service::snapshot_faults;
use crate::service::trial::Trials;

/// The exit code when the backup cannot be written, or is corrupt.
const REFUSED: u8 = 1;
/// The exit code when the file name cannot be used.
const WRONG: u8 = 2;

/// Bytes of a trailer that are read. This allows for a trial of twelve days.
const TRAILER_MAX: u64 = 1 << 20;

/// An exit code with its reason.
pub type Failure = (u8, String);

/// The output file of a backup that this process produces itself.
pub(crate) struct Output(Destination);

/// A backup that [`Output`] has written.
pub(crate) struct Written {
    /// What `snapshot save` prints for it.
    pub(crate) text: String,
    /// Its file, if it does not restore.
    pub(crate) unrestorable: Option<PathBuf>,
}

impl Output {
    pub(crate) fn hold(file: &Path) -> Result<Self, Failure> {
        if file == Path::new("-") {
            return Err((
                WRONG,
                "-: standard output is not supported here. Give a file name".to_owned(),
            ));
        }
        Destination::hold(file).map(Self)
    }

    /// Writes the backup atomically. One with skipped entries, or one that fails its trial, supersedes no other backup.
    pub(crate) fn write(
        mut self,
        mut snapshot: impl Snapshot,
        has_skips: bool,
        trials: &Trials,
    ) -> Result<Written, Failure> {
        self.0.has_skips = has_skips;
        let part = self.0.part().to_owned();
        let here = |error: io::Error| (REFUSED, format!("{}: {error}", part.display()));
        let (file, mut block) = (self.0.begin().map_err(here)?, vec![0; BLOCK_LEN]);
        while let len @ 1.. = snapshot_faults::read(&mut snapshot, &mut block).map_err(here)? {
            file.write_all(&block[..len]).map_err(here)?;
        }
        let summary = read(self.0.whole().map_err(here)?, &part)?;
        if !summary.whole {
            return Err((
                REFUSED,
                format!("{}: the data read back differs from the data written", part.display()),
            ));
        }
        drop(snapshot);
        let mut bytes = FileBytes::from(self.0.whole().map_err(here)?);
        let trial = TrialResult::of(&trials.run(&mut bytes, &mut || true));
        bytes.error.map(here).map_or(Ok(()), Err)?;
        let unrestorable =
            (trial.restores == Some(false)).then(|| self.0.mark_unrestorable().to_owned());
        let saved_at = self.0.record_date(summary.hash);
        if let Some(kept) = self.0.keep(&summary.head).map_err(|why| (REFUSED, why))? {
            eprintln!("{}", kept_text(&kept, &summary.head));
        }
        Ok(Written { text: text(None, &summary) + &saved_at.text() + &trial.text(), unrestorable })
    }
}

pub fn unreadable(file: &Path, error: io::Error) -> Failure {
    (WRONG, format!("{}: {error}", file.display()))
}

/// Reads and checks a whole snapshot. `file` is its name for error messages.
pub fn read(bytes: File, file: &Path) -> Result<Summary, Failure> {
    let mut bytes = FileBytes::from(bytes);
    let summary = summarize(&mut bytes, file)?;
    match bytes.rest().map_err(|error| unreadable(file, error))? {
        0 => Ok(summary),
        rest => Err(damaged(file, &format!("{rest} unexpected bytes at the end"))),
    }
}

/// Like [`read`], for a downloaded snapshot with a [`trailer`]. Removes the trailer from the file.
pub fn read_tried(bytes: File, file: &Path) -> Result<(Summary, TrialResult), Failure> {
    let (mut bytes, mut trailer) = (FileBytes::from(bytes), Vec::new());
    let summary = summarize(&mut bytes, file)?;
    let read = bytes.file.by_ref().take(TRAILER_MAX).read_to_end(&mut trailer);
    read.and_then(|_| bytes.file.get_ref().set_len(summary.bytes))
        .map_err(|error| unreadable(file, error))?;
    Ok((summary, TrialResult::parse(&String::from_utf8_lossy(&trailer))))
}

fn summarize(bytes: &mut FileBytes, file: &Path) -> Result<Summary, Failure> {
    if bytes.file.fill_buf().is_ok_and(crate::service::by_name::is_rdb) {
        let advice = "Import it into a new cluster with `hovercraft-node --restore`";
        return Err((REFUSED, format!("{}: it is a Redis RDB file. {advice}", file.display())));
    }
    let summary = inspect(bytes);
    if let Some(error) = bytes.error.take() {
        return Err(unreadable(file, error));
    }
    summary.map_err(|error| damaged(file, &bytes.describe(error)))
}

fn damaged(file: &Path, why: &str) -> Failure {
    (REFUSED, format!("{}: not a valid snapshot: {why}. Use another file", file.display()))
}

pub fn report(node: Option<u8>, summary: &Summary) -> Value {
    let point = &summary.head.point;
    let Configuration { epoch, voters, learners, data, .. } = &point.configuration;
    let members = voters.iter().map(|member| (member, true));
    let members = members.chain(learners.iter().map(|member| (member, false)));
    let members = members.map(|(member, votes)| {
        let address = data.addresses.iter().find(|address| address.id == member.id);
        json!({
            "id": member.id.number(),
            "incarnation": format!("{:016x}", member.incarnation.to_wire()),
            "votes": votes,
            "data": address.map(|address| address.data),
            "admin": address.map(|address| address.admin),
        })
    });
    let mut report = json!({
        "cluster_id": format!("{:016x}", summary.head.cluster_id),
        "name": data.name,
        "index": point.index.to_wire(),
        "term": point.term.to_wire(),
        "epoch": epoch.to_wire(),
        "members": members.collect::<Vec<_>>(),
        "log_time_us": summary.head.stamp_us,
        "sessions": summary.sessions,
        "plain_ids": summary.plain_ids,
        "kept_replies": summary.kept_replies,
        "service_bytes": summary.service_bytes,
        "bytes": summary.bytes,
        "hash": format!("{:016x}", summary.hash),
        "whole": summary.whole,
    });
    if let Some(index) = summary.head.panicked {
        report["panicked"] = index.to_wire().into();
    }
    if let Some(node) = node {
        report["node"] = node.into();
    }
    report
}

pub fn text(node: Option<u8>, summary: &Summary) -> String {
    let said = report(None, summary);
    let members = said["members"].as_array().map(Vec::as_slice).unwrap_or_default();
    let members = members.iter().map(|member| {
        let learns = if member["votes"] == true { "" } else { " (learner)" };
        format!("{}{learns} at {}", member["id"], member["data"].as_str().unwrap_or("?"))
    });
    let members: Vec<String> = members.collect();
    let from = node.map(|node| format!("saved from node {node}\n")).unwrap_or_default();
    let hash = if summary.whole { "right" } else { "WRONG: the file is corrupt, use another" };
    let panicked = summary.head.panicked.map_or_else(String::new, |index| {
        format!(
            "PANIC          the service panicked on the request at index {index}, which may be partly applied in \
             this state\n"
        )
    });
    let word = |name: &str| said[name].as_str().unwrap_or_default().to_owned();
    format!(
        "{from}{panicked}cluster        {} ({})\nlog            index {}, term {}, time {:.3} s\n\
         configuration  epoch {}: {}\nsessions       {}; plain ids {}; kept replies {}\n\
         service        {} bytes of {}\nhash           {} {hash}\n",
        word("cluster_id"),
        word("name"),
        said["index"],
        said["term"],
        Duration::from_micros(summary.head.stamp_us).as_secs_f64(),
        said["epoch"],
        members.join(", "),
        summary.sessions,
        summary.plain_ids,
        summary.kept_replies,
        summary.service_bytes,
        summary.bytes,
        word("hash"),
    )
}

pub fn kept_report(Kept { file, head }: &Kept) -> Value {
    json!({
        "file": file.display().to_string(),
        "cluster_id": head.as_ref().map(|head| format!("{:016x}", head.cluster_id)),
        "name": head.as_ref().map(|head| &head.point.configuration.data.name),
        "index": head.as_ref().map(|head| head.point.index.to_wire()),
    })
}

/// Explains why the existing file was not replaced, and gives its new name.
pub fn kept_text(Kept { file, head }: &Kept, new: &SnapshotHead) -> String {
    let file = file.display();
    let Some(old) = head else {
        return format!(
            "KEPT: the existing file is a snapshot that this program cannot read. It is {file} now"
        );
    };
    let (index, now) = (old.point.index, new.point.index);
    let why = if old.cluster_id != new.cluster_id {
        format!(
            "is from another cluster, {:016x}. The current cluster, {:016x}, has none of that data unless it was \
             restored from it. If `hovercraft-ctl health` reports a new bootstrap, your old data is in that file",
            old.cluster_id, new.cluster_id
        )
    } else if new.panicked.is_some() && old.panicked.is_none() {
        "is from before the service panicked".to_owned()
    } else if index > now {
        format!("is newer: it ends at index {index}, and the new one at {now}")
    } else {
        "may have the writes that were skipped".to_owned()
    };
    format!("KEPT: the existing snapshot {why}. It is {file} now")
}
