//! `hovercraft-ctl snapshot`: an operator's backup. `save` brings one node's state into a file, whole or not at all; `show` says what a file
//! holds.

mod place;
mod sources;

use core::time::Duration;
use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Subcommand;
use hovercraft::snapshot::{BLOCK_LEN, SnapshotError, SnapshotHead, Summary, inspect};
use r2p2::service::Snapshot;
use raft_core::entry::Configuration;
use serde_json::{Value, json};
use stdio::{eprint, eprintln};

use self::place::{Kept, Place};
use self::sources::{Source, Sources};
use super::command::command_into;
use super::{AdminError, Context, Patience, REFUSED, WRONG, say};
use crate::snapshots::FileBytes;

/// What to do.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// Saves the state to a file, from a follower if one answers; without a leader, the whole of the most advanced log. An older one of the same cluster is replaced once the new one is whole;
    /// any other snapshot that stood there is kept beside it, which is said
    Save {
        /// Where to; `-` is standard output, where the bytes go once they are whole: they wait in a file without a name below $TMPDIR, and
        /// what else there is to say is on standard error
        file: PathBuf,
        /// From this member
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
        node: Option<u8>,
        /// Also from a node whose service has panicked, if no other gives one: half of what that request does may be in it
        #[arg(long)]
        after_panic: bool,
        /// It has an hour, if nothing else is said
        #[command(flatten)]
        patience: Patience,
        /// One JSON object: node, what `show` says, and as `kept` what was kept beside the file
        #[arg(long)]
        json: bool,
    },
    /// Says what a file holds, and whether it is whole; needs no cluster.ron
    Show {
        /// What `save` wrote; `-` is standard input
        file: PathBuf,
        /// One JSON object
        #[arg(long)]
        json: bool,
    },
}

/// How long a save may take.
const USUAL: Duration = Duration::from_secs(3_600);

/// An exit code with its reason.
type Failure = (u8, String);

/// What was saved or looked at.
struct Done {
    node: Option<u8>,
    summary: Summary,
    kept: Option<Kept>,
    /// What it may lack.
    caveat: Option<String>,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, command: &SnapshotCommand) -> u8 {
    match command {
        SnapshotCommand::Save { file, node, after_panic, patience, json } => {
            let is_passed_on = file == Path::new("-");
            // Standard output is for the bytes alone.
            stdio::fail_in_json(*json && !is_passed_on);
            let saved = save(cli, file, *node, *after_panic, Instant::now() + patience.or(USUAL));
            tell(saved, *json, |text| if is_passed_on { eprint!("{text}") } else { _ = say(text) })
        }
        SnapshotCommand::Show { file, json } => show(file, *json),
    }
}

/// Returns the exit code.
pub(super) fn show(file: &Path, json: bool) -> u8 {
    let bytes = match file.to_str() {
        Some("-") => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        _ => File::open(file),
    };
    let bytes = bytes.map_err(|error| unreadable(file, error));
    let summary = bytes.and_then(|bytes| read(bytes, file));
    tell(
        summary.map(|summary| Done { node: None, summary, kept: None, caveat: None }),
        json,
        |text| _ = say(text),
    )
}

fn tell(done: Result<Done, Failure>, json: bool, say: impl Fn(&str)) -> u8 {
    let Done { node, summary, kept, caveat } = match done {
        Ok(done) => done,
        Err((code, why)) => {
            eprintln!("{why}");
            return code;
        }
    };
    if let Some(kept) = &kept {
        eprintln!("{}", kept_text(kept, &summary.head));
    }
    caveat.iter().for_each(|caveat| eprintln!("{caveat}"));
    if json {
        let mut report = report(node, &summary);
        if let Some(caveat) = caveat {
            report["caveat"] = caveat.into();
        }
        if let Some(kept) = &kept {
            report["kept"] = kept_report(kept);
        }
        say(&format!("{report}\n"));
    } else {
        say(&text(node, &summary));
    }
    if summary.whole { 0 } else { REFUSED }
}

fn save(
    cli: &Context<'_>,
    file: &Path,
    node: Option<u8>,
    after_panic: bool,
    end: Instant,
) -> Result<Done, Failure> {
    let is_passed_on = file == Path::new("-");
    if is_passed_on && io::stdout().is_terminal() {
        let text = "-: standard output is a terminal: send it to a file or a program";
        return Err((WRONG, text.to_owned()));
    }
    let hold = || if is_passed_on { Place::nameless() } else { Place::hold(file) };
    let deliver = |place: Place, head: &SnapshotHead| {
        let kept = if is_passed_on { place.pass_on().map(|()| None) } else { place.keep(head) };
        kept.map_err(|why| (REFUSED, why))
    };
    let mut place = hold()?;
    let sources = Sources::find(cli, node)?;
    let (source, mut done) = fetch_applied(cli, &sources, after_panic, &mut place, end)?;
    if !sources.has_unapplied(source, &done.summary.head) {
        return Ok(Done { kept: deliver(place, &done.summary.head)?, ..done });
    }
    // An entry that ended the other nodes can end this one, so what it has applied is saved first.
    let mut fallback = None;
    if is_passed_on {
        fallback = Some(place);
    } else {
        done.kept = deliver(place, &done.summary.head)?;
    }
    let (id, applied) = (source.id, done.summary.head.point.index.to_wire());
    eprintln!(
        "fetched the state up to index {applied}; node {id} now executes the rest of its log"
    );
    let mut place = hold()?;
    match fetch(cli, source.admin, "/snapshot?whole-log", &mut place, end) {
        Ok(summary) => {
            done.caveat = sources.judge(&summary.head).map_err(|why| (REFUSED, why))?;
            done.kept = done.kept.or(deliver(place, &summary.head)?);
            done.summary = summary;
        }
        Err(Trouble::Here(why) | Trouble::There(why)) => {
            eprintln!("the rest of the log of node {id} was not saved: {why}");
            if let Some(place) = fallback {
                deliver(place, &done.summary.head)?;
            }
        }
    }
    Ok(done)
}

/// Fetches the applied state of the first source that gives it.
fn fetch_applied<'a>(
    cli: &Context<'_>,
    sources: &'a Sources,
    after_panic: bool,
    place: &mut Place,
    end: Instant,
) -> Result<(&'a Source, Done), Failure> {
    let mut refusals = Vec::new();
    // What a panic has left is taken where no service stands any more.
    for path in ["/snapshot"].into_iter().chain(after_panic.then_some("/snapshot?after-panic")) {
        refusals.clear();
        for source in &sources.ordered {
            let id = source.id;
            match fetch(cli, source.admin, path, place, end).and_then(|summary| {
                Ok((sources.judge(&summary.head).map_err(Trouble::There)?, summary))
            }) {
                Ok((caveat, summary)) => {
                    return Ok((source, Done { node: Some(id), summary, kept: None, caveat }));
                }
                // Another node's bytes have no more room here.
                Err(Trouble::Here(why)) => {
                    return Err((REFUSED, format!("nothing was saved: {why}")));
                }
                Err(Trouble::There(why)) => refusals.push(format!("node {id}: {why}")),
            }
        }
    }
    Err((REFUSED, format!("nothing was saved: {}", refusals.join("; "))))
}

/// The file of a backup that is made in this process.
pub(crate) struct Output(Place);

impl Output {
    pub(crate) fn hold(file: &Path) -> Result<Self, Failure> {
        if file == Path::new("-") {
            return Err((WRONG, "-: name a file".to_owned()));
        }
        Place::hold(file).map(Self)
    }

    /// Writes it whole or not at all. Returns what `snapshot show` says of it.
    pub(crate) fn write(mut self, snapshot: &mut dyn Snapshot) -> Result<String, Failure> {
        let part = self.0.part().to_owned();
        let here = |error: io::Error| (REFUSED, format!("{}: {error}", part.display()));
        let (file, mut block) = (self.0.begin().map_err(here)?, vec![0; BLOCK_LEN]);
        while let len @ 1.. = snapshot.read(&mut block) {
            file.write_all(&block[..len]).map_err(here)?;
        }
        let summary = read(self.0.whole().map_err(here)?, &part)?;
        if !summary.whole {
            return Err((
                REFUSED,
                format!("{}: it reads differently than it was written", part.display()),
            ));
        }
        if let Some(kept) = self.0.keep(&summary.head).map_err(|why| (REFUSED, why))? {
            eprintln!("{}", kept_text(&kept, &summary.head));
        }
        Ok(text(None, &summary))
    }
}

/// Whose fault it is that nothing came.
enum Trouble {
    Here(String),
    There(String),
}

/// Reads what has come from the file itself: it is whole there.
fn fetch(
    cli: &Context<'_>,
    at: SocketAddr,
    path: &str,
    place: &mut Place,
    end: Instant,
) -> Result<Summary, Trouble> {
    let part = place.part().to_owned();
    let here = |error: io::Error| Trouble::Here(format!("{}: {error}", part.display()));
    let bytes = place.begin().map_err(here)?;
    match command_into(at, cli.timeout, cli.keys.as_ref(), path, end, bytes) {
        Ok(()) => {}
        Err(AdminError::Output(error)) => return Err(here(error)),
        Err(error) => return Err(Trouble::There(error.to_string())),
    }
    let bytes = place.whole().map_err(here)?;
    let summary = read(bytes, &part).map_err(|(_, why)| Trouble::There(why))?;
    if !summary.whole {
        return Err(Trouble::There("what came is damaged: its hash is wrong".to_owned()));
    }
    Ok(summary)
}

fn unreadable(file: &Path, error: io::Error) -> Failure {
    (WRONG, format!("{}: {error}", file.display()))
}

/// All of it; `file` is its name.
fn read(bytes: File, file: &Path) -> Result<Summary, Failure> {
    let unreadable = |error: io::Error| unreadable(file, error);
    let mut bytes = FileBytes::from(bytes);
    let summary = inspect(&mut bytes);
    if let Some(error) = bytes.error {
        return Err(unreadable(error));
    }
    let damaged = |why: String| {
        (REFUSED, format!("{}: no whole snapshot: {why}; take another file", file.display()))
    };
    let summary = summary.map_err(|error: SnapshotError| damaged(error.to_string()))?;
    let rest = bytes.rest().map_err(unreadable)?;
    if rest > 0 {
        return Err(damaged(format!("{rest} bytes too many")));
    }
    Ok(summary)
}

fn report(node: Option<u8>, summary: &Summary) -> Value {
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

fn text(node: Option<u8>, summary: &Summary) -> String {
    let said = report(None, summary);
    let members = said["members"].as_array().map(Vec::as_slice).unwrap_or_default();
    let members = members.iter().map(|member| {
        let learns = if member["votes"] == true { "" } else { " (learner)" };
        format!("{}{learns} at {}", member["id"], member["data"].as_str().unwrap_or("?"))
    });
    let members: Vec<String> = members.collect();
    let from = node.map(|node| format!("saved from node {node}\n")).unwrap_or_default();
    let hash = if summary.whole { "right" } else { "WRONG: the file is damaged, take another" };
    let panicked = summary.head.panicked.map_or_else(String::new, |index| {
        format!(
            "PANIC          the service panicked over the request at index {index}: half of what that does may be in this state\n"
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

fn kept_report(Kept { file, head }: &Kept) -> Value {
    json!({
        "file": file.display().to_string(),
        "cluster_id": head.as_ref().map(|head| format!("{:016x}", head.cluster_id)),
        "name": head.as_ref().map(|head| &head.point.configuration.data.name),
        "index": head.as_ref().map(|head| head.point.index.to_wire()),
    })
}

/// What stood there before, why it was not replaced, and where it is.
fn kept_text(Kept { file, head }: &Kept, new: &SnapshotHead) -> String {
    let file = file.display();
    let Some(old) = head else {
        return format!(
            "KEPT: what stood there is a snapshot that cannot be read here; it is {file} now"
        );
    };
    let (index, now) = (old.point.index, new.point.index);
    let why = if old.cluster_id != new.cluster_id {
        format!(
            "is of another cluster, {:016x}: this one, {:016x}, has none of its data, unless it began with that. If yours was born anew, as \
             `hovercraft-ctl health` would say, its old data is in that file",
            old.cluster_id, new.cluster_id
        )
    } else if new.panicked.is_some() && old.panicked.is_none() {
        "is of before the service panicked".to_owned()
    } else {
        format!("is newer, of index {index}: this one is of {now}")
    };
    format!("KEPT: the snapshot that stood there {why}. It is {file} now")
}
