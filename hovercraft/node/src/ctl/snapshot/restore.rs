//! `hovercraft-ctl snapshot restore`: restores a backup into the running cluster. [`Restore`] decides, and this module
//! acts.

mod users;

use core::time::Duration;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Instant;

use clap::Args;
use hovercraft::restore::Operation;
use hovercraft::snapshot::Summary;
use hovercraft_config::Mode;
use hovercraft_engine::admin_client::auth::command_into;
use hovercraft_engine::admin_client::restore::{PIECE_MAX, lack_of_memory, send, status};
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_all, size};
use hovercraft_engine::storage::backup::destination::Destination;
use hovercraft_engine::storage::backup::saved::SavedAt;
use hovercraft_engine::storage::backup::{Failure, read, unreadable};
use hovercraft_health::restore::{Refusal, Restore, Restored, Status, Step};
use raft_core::ids::LogIndex;
use serde_json::json;
use stdio::eprintln;

use self::users::Users;
use super::{DEFAULT_TIMEOUT, Options, Trouble, fetch};
use crate::ctl::{AdminError, Context, LATE, REFUSED, Timeouts, fail, no_leader, say};

/// The command gives up when its requests have failed for this long.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long it waits for the other members after the leader.
const MEMBERS_PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);
/// The interval of progress lines, and of renewals of the leader's hold.
const INTERVAL: Duration = Duration::from_secs(1);
/// Each attempt to save the present state holds up writes.
const SAVES_MAX: u32 = 5;

/// The bits that an upload's ID takes from the file's hash. They identify the file also if a copy was uploaded.
const FILE_BITS: u64 = u64::MAX << 32;

/// Arguments of `snapshot restore`.
#[derive(Args, Clone, Debug)]
pub(in crate::ctl) struct RestoreArgs {
    /// A file written by `snapshot save`, `hovercraft-node recover` or an earlier restore
    file: PathBuf,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    /// Save the present state in this directory. Default: that of FILE
    #[arg(long, value_name = "DIR")]
    save_dir: Option<PathBuf>,
    /// Do not save the present state. The restore cannot be undone then
    #[arg(long, conflicts_with = "save_dir")]
    skip_save: bool,
    /// Continue if the leader cannot run a trial. If the service cannot load the backup, it stops on every node
    #[arg(long)]
    skip_trial: bool,
    /// Restore FILE although the last restore, at this log index, had the same file
    #[arg(long, value_name = "INDEX")]
    again: Option<u64>,
    /// Also restore the backup's Redis users, including deleted users and old passwords. Default: the present ones stay
    #[arg(long)]
    with_users: bool,
    /// The default timeout is one hour
    #[command(flatten)]
    patience: Timeouts,
}

/// Why a step was not taken.
enum Setback {
    /// The next status shows how to continue.
    Retry(Failure),
    End(Failure),
}

impl From<AdminError> for Setback {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Refused { status: 404, .. } => {
                Self::End((REFUSED, Refusal::NotUpgraded.to_string()))
            }
            AdminError::Refused { status: 400 | 401 | 403 | 409, text } => {
                Self::End((REFUSED, text))
            }
            error => Self::Retry((REFUSED, format!("the leader: {error}"))),
        }
    }
}

/// One run of the command.
struct Run<'a> {
    cli: &'a Context<'a>,
    args: &'a RestoreArgs,
    /// What is uploaded: the backup, or its copy with the present users.
    file: File,
    upload: Summary,
    backup: Summary,
    users: Users,
    id: u64,
    restore: Restore,
    /// The admin address of the last known leader.
    leader: Option<SocketAddr>,
    cluster_id: u64,
    end: Instant,
    saves: u32,
    /// Whether it has sent the first entry, and the commit.
    has_begun: bool,
    has_committed: bool,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &RestoreArgs) -> u8 {
    let restored = Run::new(cli, args).and_then(|mut run| {
        let restored = run.perform().map_err(|failure| run.give_up(failure))?;
        Ok(run.report(&restored))
    });
    restored.unwrap_or_else(fail)
}

impl<'a> Run<'a> {
    /// Checks the file, and finds the leader.
    fn new(cli: &'a Context<'a>, args: &'a RestoreArgs) -> Result<Self, Failure> {
        if cli.group.mode == Mode::Unreplicated {
            return Err((REFUSED, "mode unreplicated has no log, and cannot restore".to_owned()));
        }
        let unreadable = |error| unreadable(&args.file, error);
        let file = File::open(&args.file).map_err(unreadable)?;
        let backup = read(file.try_clone().map_err(unreadable)?, &args.file)?;
        if !backup.whole {
            let name = args.file.display();
            return Err((
                REFUSED,
                format!("{name} is corrupt: its hash is wrong. Use another copy"),
            ));
        }
        let users = Users::new(cli, args)?;
        let id = (backup.hash & FILE_BITS) | (rand::random::<u64>() & !FILE_BITS);
        let seen = survey(cli.group, cli.timeout);
        Ok(Self {
            cli,
            args,
            file,
            id,
            restore: Restore::new(id, backup.clone(), args.again, !args.skip_save),
            upload: backup.clone(),
            backup,
            users,
            leader: Some(seen.leader().ok_or_else(|| no_leader(&seen))?.0),
            cluster_id: 0,
            end: Instant::now() + args.patience.or(DEFAULT_TIMEOUT),
            saves: 0,
            has_begun: false,
            has_committed: false,
        })
    }

    /// Takes steps until the leader has applied the restore.
    fn perform(&mut self) -> Result<Restored, Failure> {
        let mut failing_since = None;
        while Instant::now() < self.end {
            match self.step() {
                Ok(Some(restored)) => return Ok(restored),
                Ok(None) => failing_since = None,
                Err(Setback::End(failure)) => return Err(failure),
                Err(Setback::Retry(failure)) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > PATIENCE {
                        return Err(failure);
                    }
                    self.leader = None;
                    thread::sleep(PAUSE);
                }
            }
        }
        Err((REFUSED, "the command timed out. Raise its `--timeout`".to_owned()))
    }

    fn step(&mut self) -> Result<Option<Restored>, Setback> {
        let cli = self.cli;
        let find = || {
            let seen = survey(cli.group, cli.timeout);
            seen.leader().map(|(admin, _)| admin).ok_or_else(|| Setback::Retry(no_leader(&seen)))
        };
        let leader = self.leader.map_or_else(find, Ok)?;
        let mut status = status(leader, cli.timeout)?;
        if let Some(last) = &mut status.last
            && last.id & FILE_BITS == self.id & FILE_BITS
        {
            last.hash = self.upload.hash;
        }
        if !status.leads {
            return Err(Setback::Retry((REFUSED, "the leader keeps changing".to_owned())));
        }
        if self.cluster_id != 0 && self.cluster_id != status.cluster_id {
            return Err(Setback::End((REFUSED, "the nodes now form another cluster".to_owned())));
        }
        (self.leader, self.cluster_id) = (Some(leader), status.cluster_id);
        match self.restore.next(&status) {
            Step::Wait => thread::sleep(PAUSE),
            Step::Confirm if matches!(self.users, Users::Unread) => self.keep_users(leader)?,
            Step::Confirm => self.confirm(&status).map_err(Setback::End)?,
            Step::Send(operation) => {
                self.has_begun = true;
                if matches!(operation, Operation::Commit { .. })
                    && !core::mem::replace(&mut self.has_committed, true)
                {
                    eprintln!("restoring");
                }
                self.send(leader, &operation)?;
            }
            Step::Upload(offset) => self.upload(leader, offset)?,
            Step::Check => self.check(leader)?,
            Step::Save(began) => self.save(leader, began)?,
            Step::Done(restored) | Step::DoneBefore(restored) => return Ok(Some(restored)),
            Step::Refuse(refusal) => {
                // The outcome of a failed restore is known.
                self.has_begun &= !matches!(refusal, Refusal::Failed(_));
                return Err(Setback::End((REFUSED, refusal.to_string())));
            }
            step => unreachable!("{step:?} is unknown"),
        }
        Ok(None)
    }

    fn send(&self, leader: SocketAddr, operation: &Operation) -> Result<(), AdminError> {
        send(leader, self.cli.timeout, self.cli.keys.as_ref(), operation)
    }

    /// Frees the upload's memory on the nodes, and says what has become of the restore.
    fn give_up(&self, (code, why): Failure) -> Failure {
        if !self.has_begun {
            return (code, why);
        }
        if let Some(leader) = self.leader {
            // An upload that is left behind expires.
            let _ = self.send(leader, &Operation::Cancel { id: self.id });
        }
        if self.has_committed {
            let advice = "The restore may have happened. Run the same command again to complete it";
            return (LATE, format!("{why}. {advice}"));
        }
        (code, format!("nothing was restored: {why}"))
    }

    /// The file of the state before the upload that began at this index.
    fn saved_file(&self, began: u64) -> PathBuf {
        let beside = self.args.file.parent().unwrap_or(Path::new(""));
        let name = format!("before-restore-{:016x}-{began}.snapshot", self.cluster_id);
        self.args.save_dir.as_deref().unwrap_or(beside).join(name)
    }

    fn hold_saved_file(&self, began: u64) -> Result<Destination, Failure> {
        Destination::hold(&self.saved_file(began)).map_err(|(code, why)| {
            (code, format!("cannot save the present state: {why}. Name a writable directory with --save-dir"))
        })
    }

    /// Every member holds the upload. One that does not respond is left out.
    fn check_memory(&self) -> Result<(), Failure> {
        let cli = self.cli;
        let group = survey(cli.group, cli.timeout).group(cli.group);
        let statuses = ask_all(&group, |member| status(member.admin, cli.timeout));
        for (member, status) in group.members.iter().zip(statuses) {
            if let Some(needed) = status.ok().and_then(|it| it.lacks_memory(self.upload.bytes)) {
                let node = format!("node {}", member.id.number());
                return Err((REFUSED, lack_of_memory(&node, needed)));
            }
        }
        Ok(())
    }

    fn confirm(&mut self, status: &Status) -> Result<(), Failure> {
        self.check_memory()?;
        let (args, head) = (self.args, &self.backup.head);
        if !args.skip_save {
            self.hold_saved_file(0)?;
        }
        eprintln!(
            "{} ({}) has the state at index {}. File written: {}",
            args.file.display(),
            size(self.backup.bytes),
            head.point.index.to_wire(),
            SavedAt::of(&args.file, self.backup.hash)
        );
        if head.cluster_id != status.cluster_id {
            eprintln!("IT COMES FROM ANOTHER CLUSTER, {:016x}", head.cluster_id);
        }
        if let Some(index) = head.panicked.map(LogIndex::to_wire) {
            eprintln!(
                "it was saved after a panic, so the request at index {index} may be partly applied"
            );
        }
        eprintln!(
            "it replaces all data of cluster {} ({:016x}), which is at index {}, and ends all sessions",
            self.cli.cluster.name, status.cluster_id, status.applied
        );
        self.users.describe().inspect(|line| eprintln!("{line}"));
        if !args.yes {
            crate::ctl::confirmation::ask("nothing was restored")?;
        }
        self.end = Instant::now() + args.patience.or(DEFAULT_TIMEOUT);
        self.restore.on_confirmed();
        Ok(())
    }

    /// Sends the file from `offset` on, for about [`INTERVAL`].
    fn upload(&self, leader: SocketAddr, mut offset: u64) -> Result<(), Setback> {
        let (len, began) = (self.upload.bytes, Instant::now());
        while offset < len && began.elapsed() < INTERVAL {
            let count = (len - offset).min(PIECE_MAX as u64);
            let mut bytes = vec![0; usize::try_from(count).unwrap_or(PIECE_MAX)];
            let read = self.file.read_exact_at(&mut bytes, offset);
            read.map_err(|error| Setback::End(unreadable(&self.args.file, error)))?;
            self.send(leader, &Operation::Chunk { id: self.id, offset, bytes })?;
            offset += count;
        }
        eprintln!("uploaded {} of {}", size(offset), size(len));
        Ok(())
    }

    fn check(&mut self, leader: SocketAddr) -> Result<(), Setback> {
        let (cli, skips) = (self.cli, self.args.skip_trial);
        let path =
            format!("/restore/check?id={}{}", self.id, if skips { "&skip-trial" } else { "" });
        eprintln!("trying the backup on the leader");
        command_into(leader, cli.timeout, cli.keys.as_ref(), &path, self.end, &mut io::sink())?;
        self.restore.on_checked();
        Ok(())
    }

    /// Saves the leader's state, and renews its hold of writes meanwhile.
    fn save(&mut self, leader: SocketAddr, began: u64) -> Result<(), Setback> {
        let refuse = |why: &str| {
            if self.args.skip_save {
                return Setback::End(users::unreadable(why));
            }
            let advice = "To restore without saving it, add --skip-save";
            Setback::End((REFUSED, format!("cannot save the present state: {why}. {advice}")))
        };
        self.saves += 1;
        if self.saves > SAVES_MAX {
            return Err(refuse("the leader keeps changing, or does not hold writes long enough"));
        }
        // With --skip-save, the state only shows that the users have not changed.
        let is_kept = !self.args.skip_save;
        let place = if is_kept { self.hold_saved_file(began) } else { Destination::unlinked() };
        let mut place = place.map_err(Setback::End)?;
        let action = if is_kept { "saving the present state" } else { "checking the users" };
        eprintln!("{action}. Writes wait until the restore is done");
        let options = Options {
            allow_stale: false,
            allow_diverged: !is_kept,
            after_panic: false,
            skip_trial: self.args.skip_trial || !is_kept,
            skip_compare: true,
            end: self.end,
        };
        let (this, hold) = (&*self, &Operation::Hold { id: self.id });
        let fetched = thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    // The leader refuses the commit if the hold has ended.
                    let _ = this.send(leader, hold);
                }
            });
            fetch(this.cli, leader, "/snapshot", &mut place, options)
        });
        let done = match fetched {
            Ok(done) if done.is_unrestorable() => {
                return Err(refuse("its snapshot does not restore"));
            }
            Ok(done) => done,
            Err(Trouble::There(why)) if self.saves < SAVES_MAX => {
                thread::sleep(INTERVAL);
                return Err(Setback::Retry((REFUSED, why)));
            }
            Err(Trouble::Here(why) | Trouble::There(why)) => return Err(refuse(&why)),
        };
        self.users.check_unchanged(&place).map_err(Setback::End)?;
        if is_kept {
            place.keep(&done.summary.head).map_err(|why| refuse(&why))?;
            eprintln!("saved it as {}", self.saved_file(began).display());
        }
        self.restore.on_saved(done.summary.head.point.index.to_wire());
        Ok(())
    }

    /// Waits for the members that respond. Returns those that have not applied the restore, and those whose service has
    /// stopped.
    fn wait_for_members(&self, index: u64) -> (Vec<u8>, Vec<u8>) {
        let (cli, end) = (self.cli, Instant::now() + MEMBERS_PATIENCE);
        let group = survey(cli.group, cli.timeout).group(cli.group);
        let statuses = ask_all(&group, |member| {
            loop {
                let status = status(member.admin, cli.timeout)?;
                if status.applied >= index || status.is_stopped || Instant::now() >= end {
                    return Ok(status);
                }
                thread::sleep(PAUSE);
            }
        });
        let members_that = |is_it: &dyn Fn(Option<&Status>) -> bool| {
            let all = group.members.iter().zip(&statuses);
            all.filter(|(_, it)| is_it(it.as_ref().ok())).map(|(it, _)| it.id.number()).collect()
        };
        (
            members_that(&|status| status.is_none_or(|it| it.applied < index && !it.is_stopped)),
            members_that(&|status| status.is_some_and(|it| it.is_stopped)),
        )
    }

    /// Returns the exit code.
    fn report(&self, restored: &Restored) -> u8 {
        let (index, name, is_new) =
            (restored.index, self.args.file.display(), restored.id == self.id);
        let (pending, stopped) = self.wait_for_members(index);
        let saved = restored.saved.filter(|_| !self.args.skip_save);
        // An earlier run may have had --skip-save, or another --save-dir.
        let saved = saved.map(|_| self.saved_file(restored.began)).filter(|file| file.exists());
        let saved = saved.map(|file| file.display().to_string());
        let mut lines = vec![if is_new {
            format!("restored {name} at index {index}")
        } else {
            format!(
                "{name} was already restored at index {index}, so nothing was changed. To restore it again and discard \
                 the writes since then, add --again {index}"
            )
        }];
        lines.extend(self.users.describe().filter(|_| is_new));
        let option = if self.args.with_users { " --with-users" } else { "" };
        let undo = |file| format!("to undo: hovercraft-ctl snapshot restore {file}{option}");
        lines.extend(saved.iter().map(undo));
        lines.extend(pending.iter().map(|id| {
            format!("node {id} is down or behind. It gets the restored state when it catches up")
        }));
        if self.cli.json {
            let report = json!({
                "index": index, "already_restored": !is_new, "saved_as": saved, "pending": pending, "stopped": stopped,
            });
            say(&format!("{report}\n"));
        } else {
            say(&(lines.join("\n") + "\n"));
        }
        for id in &stopped {
            eprintln!(
                "the service on node {id} has stopped. Its log has the reason. Correct that, and restart it"
            );
        }
        if stopped.is_empty() { 0 } else { REFUSED }
    }
}
