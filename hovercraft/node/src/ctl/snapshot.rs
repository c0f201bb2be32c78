//! `hovercraft-ctl snapshot`: backups. `save` writes one node's state to a file atomically, `show` describes a
//! file, and `restore` puts it into the running cluster.

mod agreement;
mod observer;
mod restore;
mod sources;

use core::time::Duration;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Subcommand;
use hovercraft::snapshot::Summary;
use hovercraft_engine::admin_client::auth::command_into;
use hovercraft_engine::storage::backup::destination::{Destination, Kept};
use hovercraft_engine::storage::backup::saved::SavedAt;
use hovercraft_engine::storage::backup::trailer::TrialResult;
use hovercraft_engine::storage::backup::{
    Failure, kept_report, kept_text, read, read_tried, report, text, unreadable,
};
use hovercraft_engine::storage::recovery::{Caveat, SAVED_STALE};
use stdio::{eprint, eprintln};

use self::agreement::{Agreement, compare_after, replacements};
use self::sources::{Alarms, Source, Sources};
use super::{AdminError, Context, REFUSED, Timeouts, WRONG, fail, say};
use crate::redis_backup::RedisBackup;

/// Subcommands of `snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// Save a backup to a file
    ///
    /// The state comes from a follower if one responds. Without a leader, it includes the whole of the most advanced
    /// log. An older backup of the same cluster is replaced once the new one is complete. Any other snapshot at that
    /// path is kept under a new name, which is printed
    ///
    /// The node restores the backup on trial. If that fails, the backup is saved as FILE.unrestorable, and the exit
    /// code is 1. The members then compare their states, so that the backup does not come from a diverged node
    Save {
        /// The output file, or `-` for standard output. With `-`, the backup is staged in an unnamed file in $TMPDIR
        /// until it is complete, and messages go to standard error
        file: PathBuf,
        /// Save from this member
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
        node: Option<u8>,
        /// Save from the observer with this admin address. No member has to be alive. If a leader answers, the observer
        /// must reach its commit index
        #[arg(long, value_name = "ADDRESS", conflicts_with = "node")]
        observer: Option<SocketAddr>,
        /// Accept a backup that may lack acknowledged writes, as after the loss of a majority, from an observer that is
        /// behind, or during an incomplete Redis import. Otherwise the exit code is 1
        #[arg(long)]
        allow_stale: bool,
        /// Save the state of --node even if it differs from the majority's. It may be wrong
        #[arg(long, requires = "node")]
        allow_diverged: bool,
        /// If no other node can provide a backup, use one whose service has panicked. The request that panicked may be
        /// partly applied in it. This implies --allow-stale
        #[arg(long)]
        after_panic: bool,
        /// Do not check that the backup restores. The trial needs memory for a second copy of the state on the node
        #[arg(long)]
        skip_trial: bool,
        /// Do not compare the members' states. A comparison takes a snapshot on all members at once
        #[arg(long)]
        skip_compare: bool,
        /// The default timeout is one hour
        #[command(flatten)]
        patience: Timeouts,
        /// Print one JSON object: node, the fields of `show`, `states_equal`, `restores`, and `kept` if an existing file
        /// was renamed
        #[arg(long)]
        json: bool,
    },
    /// Replace the data of the running cluster with that of a backup
    ///
    /// The leader tries the file first. Writes then wait while the present state is saved to a file, which this command
    /// can restore to undo the change. All sessions end. Members, keys, limits and settings stay as they are
    ///
    /// After an interruption, run the same command again. It does not restore the same file twice in a row. With
    /// --json, it prints one object: index, already_restored, saved_as, pending, stopped
    Restore(restore::RestoreArgs),
    /// Describe a backup and verify its checksum. This needs no cluster.ron
    Show {
        /// A file written by `save`, or `-` for standard input
        file: PathBuf,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

/// The default timeout of `save`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3_600);

const TIMED_OUT: &str = "the download timed out. Raise the `--timeout` of `snapshot save`";
const INCOMPLETE: &str = "the received snapshot is incomplete or invalid. See `hovercraft-ctl health` and the node's log";
const INCOMPLETE_IMPORT: &str = "the cluster's copy of another Redis server is incomplete. See \
                                 `hovercraft-redis --follow-status`";

/// How to fetch a snapshot.
#[derive(Clone, Copy)]
struct Options {
    allow_stale: bool,
    allow_diverged: bool,
    after_panic: bool,
    skip_trial: bool,
    skip_compare: bool,
    end: Instant,
}

/// The result of `save` or `show`.
struct Done {
    node: Option<u8>,
    summary: Summary,
    saved_at: SavedAt,
    kept: Option<Kept>,
    caveat: Option<Caveat>,
    /// `None` for `show`.
    trial: Option<TrialResult>,
    /// `None` for `show`.
    agreement: Option<Agreement>,
    /// The file, if the backup does not restore.
    saved_as: Option<PathBuf>,
}

impl Done {
    fn new(summary: Summary, saved_at: SavedAt) -> Self {
        Self {
            node: None,
            summary,
            saved_at,
            kept: None,
            caveat: None,
            trial: None,
            agreement: None,
            saved_as: None,
        }
    }

    /// The caveat, if it makes the command fail.
    fn staleness(&self, options: Options) -> Option<&str> {
        let caveat = self.caveat.as_ref().filter(|caveat| caveat.may_lack_writes)?;
        (!options.allow_stale).then_some(&caveat.text)
    }

    fn is_unrestorable(&self) -> bool {
        self.trial.as_ref().is_some_and(|trial| trial.restores == Some(false))
    }
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, command: &SnapshotCommand) -> u8 {
    match command {
        SnapshotCommand::Save {
            file,
            node,
            observer,
            allow_stale,
            allow_diverged,
            after_panic,
            skip_trial,
            skip_compare,
            patience,
            json,
        } => {
            let is_stdout = file == Path::new("-");
            // Standard output carries only the backup.
            stdio::fail_in_json(*json && !is_stdout);
            let end = Instant::now() + patience.or(DEFAULT_TIMEOUT);
            let options = Options {
                // A service that has panicked is always behind.
                allow_stale: *allow_stale || *after_panic,
                allow_diverged: *allow_diverged,
                after_panic: *after_panic,
                skip_trial: *skip_trial,
                skip_compare: *skip_compare,
                end,
            };
            let saved = save(cli, file, (*node, *observer), options);
            let is_stale = saved.as_ref().is_ok_and(|done| done.staleness(options).is_some());
            let print = |text: &str| if is_stdout { eprint!("{text}") } else { _ = say(text) };
            match tell(saved, *json, print) {
                0 if is_stale => fail((REFUSED, SAVED_STALE.to_owned())),
                code => code,
            }
        }
        SnapshotCommand::Restore(args) => restore::run(cli, args),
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
    let dated = if file == Path::new("-") { Path::new("/dev/stdin") } else { file };
    let done = summary.map(|summary| (SavedAt::of(dated, summary.hash), summary));
    tell(done.map(|(saved_at, summary)| Done::new(summary, saved_at)), json, |text| _ = say(text))
}

/// Saves a backup with all acknowledged writes from any member. Returns its summary, and a note about its source.
#[cfg(feature = "tools")]
pub(super) fn save_any(
    cli: &Context<'_>,
    file: &Path,
    if_stale: &str,
) -> Result<(Summary, Option<String>), Failure> {
    let end = Instant::now() + DEFAULT_TIMEOUT.max(cli.timeout);
    let options = Options {
        allow_stale: false,
        allow_diverged: false,
        after_panic: false,
        skip_trial: true,
        skip_compare: true,
        end,
    };
    let done = save(cli, file, (None, None), options)?;
    if let Some(why) = done.staleness(options) {
        return Err((REFUSED, format!("{why}. {if_stale}")));
    }
    Ok((done.summary, done.caveat.map(|caveat| caveat.text)))
}

fn tell(done: Result<Done, Failure>, json: bool, say: impl Fn(&str)) -> u8 {
    let is_unrestorable = done.as_ref().is_ok_and(Done::is_unrestorable);
    let Done { node, summary, saved_at, kept, caveat, trial, agreement, saved_as } = match done {
        Ok(done) => done,
        Err((code, why)) => {
            eprintln!("{why}");
            return code;
        }
    };
    if let Some(kept) = &kept {
        eprintln!("{}", kept_text(kept, &summary.head));
    }
    caveat.iter().for_each(|caveat| eprintln!("{}", caveat.text));
    if is_unrestorable {
        let place =
            saved_as.as_ref().map(|file| format!(", so it was saved as {}", file.display()));
        eprintln!(
            "THE BACKUP DOES NOT RESTORE{}. Keep the nodes running, and see docs/reference/snapshots.md",
            place.unwrap_or_default()
        );
    }
    if json {
        let mut report = report(node, &summary);
        report["saved_at"] = saved_at.json();
        if let Some(caveat) = caveat {
            report["caveat"] = caveat.text.into();
        }
        if let Some(kept) = &kept {
            report["kept"] = kept_report(kept);
        }
        if let Some(agreement) = agreement {
            report["states_equal"] = agreement.is_equal().into();
        }
        if let Some(trial) = trial {
            report["restores"] = trial.restores.into();
            report["trial_problem"] = trial.reason.into();
        }
        if let Some(file) = saved_as {
            report["saved_as"] = file.display().to_string().into();
        }
        say(&format!("{report}\n"));
    } else {
        let agreement = agreement.map(|it| it.text()).unwrap_or_default();
        let trial = trial.map(|it| it.text()).unwrap_or_default();
        say(&(text(node, &summary) + &saved_at.text() + &agreement + &trial));
    }
    if summary.whole && !is_unrestorable { 0 } else { REFUSED }
}

fn save(
    cli: &Context<'_>,
    file: &Path,
    (node, observer): (Option<u8>, Option<SocketAddr>),
    options: Options,
) -> Result<Done, Failure> {
    let is_stdout = file == Path::new("-");
    if is_stdout && io::stdout().is_terminal() {
        let text = "-: standard output is a terminal. Redirect it to a file or a pipe";
        return Err((WRONG, text.to_owned()));
    }
    let hold = || if is_stdout { Destination::unlinked() } else { Destination::hold(file) };
    let deliver = |mut place: Destination, mut done: Done| -> Result<Done, Failure> {
        if !options.allow_stale && has_incomplete_import(cli, &place) {
            return Err(not_saved(INCOMPLETE_IMPORT));
        }
        if is_stdout {
            // The reader of a pipe may not see the exit code.
            if let Some(why) = done.staleness(options) {
                return Err(not_saved(why));
            }
            return place.copy_to_stdout().map(|()| done).map_err(|why| (REFUSED, why));
        }
        done.saved_as = done.is_unrestorable().then(|| place.mark_unrestorable().to_owned());
        let kept = place.keep(&done.summary.head).map_err(|why| (REFUSED, why))?;
        Ok(Done { kept: done.kept.or(kept), ..done })
    };
    let mut place = hold()?;
    if let Some(observer) = observer {
        let done = fetch_observed(cli, observer, &mut place, options)?;
        return deliver(place, done);
    }
    let alarms = if options.allow_diverged { Alarms::Ignored } else { Alarms::OfMembers };
    let sources = Sources::find(cli, node, alarms)?;
    // The cluster probably serves, so a stale state must not take the place of a backup.
    if let Some(why) = sources.refusal.as_ref().filter(|_| !options.allow_stale) {
        return Err(not_saved(why));
    }
    let began = Instant::now();
    let (source, mut done) = fetch_applied(cli, &sources, &mut place, options)?;
    match sources
        .check_comparable()
        .and_then(|()| compare_after(cli, None, began.elapsed(), options))
    {
        Err(why) => done.agreement = Some(Agreement::Unchecked(why)),
        Ok(comparison) => {
            let index = done.summary.head.point.index.to_wire();
            let mut id = source.id;
            if !options.allow_diverged
                && let Some(trusted) = replacements(cli, node, &comparison, id, index)?
            {
                eprintln!("the state from node {id} may be wrong, so the backup is taken again");
                let (other, again) = fetch_applied(cli, &trusted, &mut place, options)?;
                (id, done) = (other.id, again);
            }
            done.agreement = Some(Agreement::of(&comparison, id));
        }
    }
    if !sources.has_unapplied(source, &done.summary.head) {
        return deliver(place, done);
    }
    // An entry that crashed the other nodes can crash this one too, so the applied state is saved first.
    let mut fallback = None;
    if is_stdout {
        fallback = Some(place);
    } else {
        done = deliver(place, done)?;
    }
    let (id, applied) = (source.id, done.summary.head.point.index.to_wire());
    eprintln!(
        "fetched the state up to index {applied}. Node {id} now executes the rest of its log"
    );
    let mut place = hold()?;
    match fetch(cli, source.admin, "/snapshot?whole-log", &mut place, options) {
        Ok(whole) => {
            let caveat = sources.judge(&whole.summary.head).map_err(|why| (REFUSED, why))?;
            let Done { node, kept, agreement, .. } = done;
            done = deliver(place, Done { node, kept, caveat, agreement, ..whole })?;
        }
        Err(Trouble::Here(why) | Trouble::There(why)) => {
            eprintln!("the rest of the log of node {id} was not saved: {why}");
            if let Some(place) = fallback {
                done = deliver(place, done)?;
            }
        }
    }
    Ok(done)
}

/// Such a state must not take the place of an earlier backup.
fn has_incomplete_import(cli: &Context<'_>, place: &Destination) -> bool {
    let backup = || place.whole().and_then(|file| RedisBackup::read(&file));
    cli.group.service == "redis"
        && backup().is_ok_and(|backup| backup.state.has_incomplete_import())
}

fn not_saved(why: &str) -> Failure {
    (REFUSED, format!("nothing was saved: {why}. To accept a stale backup, add --allow-stale"))
}

/// Fetches the state of an observer.
fn fetch_observed(
    cli: &Context<'_>,
    observer: SocketAddr,
    place: &mut Destination,
    options: Options,
) -> Result<Done, Failure> {
    let refuse = |why| (REFUSED, format!("nothing was saved: observer {observer}: {why}"));
    let warning =
        observer::check(cli, observer, options.allow_stale, options.end).map_err(refuse)?;
    let path = if options.after_panic { "/snapshot?after-panic" } else { "/snapshot" };
    let began = Instant::now();
    let done = fetch(cli, observer, path, place, options).map_err(|trouble| match trouble {
        Trouble::Here(why) => (REFUSED, format!("nothing was saved: {why}")),
        Trouble::There(why) => refuse(why),
    })?;
    let compared = match warning {
        None => compare_after(cli, Some(observer), began.elapsed(), options),
        Some(_) => Err("the observer may be stale".to_owned()),
    };
    let agreement = match compared {
        Ok(comparison) => Agreement::of_observer(&comparison).map_err(refuse)?,
        Err(why) => Agreement::Unchecked(why),
    };
    let may_lack_writes = warning.is_some();
    let text = format!(
        "saved from the observer {observer}, up to index {}. Writes that the cluster committed after that index are \
         not in this backup{}",
        done.summary.head.point.index.to_wire(),
        warning.map(|why| format!(". The observer may be stale: {why}")).unwrap_or_default()
    );
    Ok(Done { caveat: Some(Caveat { text, may_lack_writes }), agreement: Some(agreement), ..done })
}

/// Fetches the applied state from the first source that provides it.
fn fetch_applied<'a>(
    cli: &Context<'_>,
    sources: &'a Sources,
    place: &mut Destination,
    options: Options,
) -> Result<(&'a Source, Done), Failure> {
    let mut refusals = Vec::new();
    // The state after a panic is used only if no node has a running service.
    for path in
        ["/snapshot"].into_iter().chain(options.after_panic.then_some("/snapshot?after-panic"))
    {
        refusals.clear();
        for source in &sources.ordered {
            let id = source.id;
            match fetch(cli, source.admin, path, place, options).and_then(|done| {
                Ok((sources.judge(&done.summary.head).map_err(Trouble::There)?, done))
            }) {
                Ok((caveat, done)) => {
                    return Ok((source, Done { node: Some(id), caveat, ..done }));
                }
                // A local error would recur with every other node.
                Err(Trouble::Here(why)) => {
                    return Err((REFUSED, format!("nothing was saved: {why}")));
                }
                Err(Trouble::There(why)) => refusals.push(format!("node {id}: {why}")),
            }
        }
    }
    Err((REFUSED, format!("nothing was saved: {}", refusals.join("; "))))
}

/// Whether a fetch failed locally or at the node.
enum Trouble {
    Here(String),
    There(String),
}

/// Downloads a snapshot, and verifies it by reading the file back.
fn fetch(
    cli: &Context<'_>,
    at: SocketAddr,
    path: &str,
    place: &mut Destination,
    options: Options,
) -> Result<Done, Trouble> {
    let part = place.part().to_owned();
    let here = |error: io::Error| Trouble::Here(format!("{}: {error}", part.display()));
    let bytes = place.begin().map_err(here)?;
    let mut path = path.to_owned();
    for (field, is_set) in [("trial", !options.skip_trial), ("diverged", options.allow_diverged)] {
        if is_set {
            path.extend([if path.contains('?') { "&" } else { "?" }, field]);
        }
    }
    let interruption =
        match command_into(at, cli.timeout, cli.keys.as_ref(), &path, options.end, bytes) {
            Ok(()) => None,
            Err(AdminError::Output(error)) => return Err(here(error)),
            Err(_) if Instant::now() >= options.end => Some(TIMED_OUT.to_owned()),
            // The snapshot may be complete, and only its trial unfinished.
            Err(error) => Some(error.to_string()),
        };
    let bytes = place.whole().map_err(here)?;
    let (summary, trial) = read_tried(bytes, &part).map_err(|(code, why)| match interruption {
        Some(why) => Trouble::There(why),
        None if code == WRONG => Trouble::Here(why),
        None => Trouble::There(INCOMPLETE.to_owned()),
    })?;
    if !summary.whole {
        return Err(Trouble::There(
            "the received snapshot is corrupt: its hash is wrong".to_owned(),
        ));
    }
    let trial =
        if options.skip_trial { TrialResult::unchecked("--skip-trial was given") } else { trial };
    let saved_at = place.record_date(summary.hash);
    Ok(Done { trial: Some(trial), ..Done::new(summary, saved_at) })
}
