//! `hovercraft-node recover`: a backup from the data directories of stopped nodes.

mod target;

use core::time::Duration;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use clap::{CommandFactory as _, Parser};
use hovercraft::entry::{ENTRY_LEN, Request};
use hovercraft::snapshot::Taken;
use hovercraft::wire::entries;
use hovercraft_config::{Cluster, cluster_file};
use hovercraft_storage::{Folder, Opened, StorageError};
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, Member, Term};
use stdio::eprintln;

use self::target::{History, Target, Until};
use super::starting;
use crate::observer::closed_list;
use crate::observer::retained::{self, Retained};
use crate::plan::{KeysIn, Plan, WithoutClientKeys};
use crate::service::execution::{self, AnyService, Execution, Watched};
use crate::service::machine::ServiceView;
use crate::service::{Make, steps};
use crate::storage::disk::{OBSERVER_MODE, refuse_unconverted};
use crate::storage::recovery::{Caveat, completeness};
use crate::storage::replay::{Replay, new_halves, read_verdicts};
use crate::storage::replay_check::Recorded;

pub(crate) const USAGE: &str = "recover [OPTIONS] --output <FILE> <DIRECTORY>...";

pub(crate) const BEHIND: &str = "\
This command executes the most advanced log to its end, and reports whether acknowledged writes may be missing. It does \
not modify the directories. Nodes that start with `--restore FILE` on empty directories form a new cluster, which cannot \
affect the old one.

Exit codes: 0 the backup was written; 1 the recovery failed, the backup does not restore, or it may lack \
acknowledged writes; 2 invalid command line or configuration.";

/// Write a backup from the data directories of stopped nodes
#[derive(Clone, Debug, Parser)]
#[command(max_term_width = stdio::help::WIDTH)]
pub(crate) struct Args {
    /// Path of cluster.ron. Defaults to $HOVERCRAFT_CONFIG, then /etc/hovercraft/cluster.ron
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Where to write the backup
    #[arg(long, value_name = "FILE")]
    pub(crate) output: PathBuf,
    /// Stop after the entry at this index, or after the last entry that an observer with --retain-log had received at
    /// this time, such as 2027-01-04T09:30:00Z
    #[arg(long, value_name = "INDEX|TIME")]
    until: Option<Until>,
    /// The same as --until with an index
    #[arg(long, value_name = "INDEX", conflicts_with = "until", value_parser = clap::value_parser!(u64).range(1..))]
    up_to: Option<u64>,
    /// Do not execute the request at this index. Can be repeated
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    skip: Vec<u64>,
    /// Exit with 0 even if acknowledged writes may be missing. --until implies this
    #[arg(long)]
    allow_stale: bool,
    /// All surviving data directories, or copies of them
    #[arg(value_name = "DIRECTORY", required = true)]
    directories: Vec<PathBuf>,
}

/// The subcommand, for manual pages.
pub fn command(program: &'static str) -> clap::Command {
    crate::program::cli::described(Args::command(), program, USAGE, BEHIND).name("recover")
}

/// A directory that was read.
struct Survivor {
    path: PathBuf,
    opened: Opened<Folder>,
    cluster_id: u64,
}

/// What all members' copies of a log entry have in common. The last two fields are zero without a request.
#[derive(PartialEq)]
struct EntryId {
    index: LogIndex,
    term: Term,
    stamp_us: u64,
    hash: u64,
}

impl EntryId {
    fn of(index: LogIndex, entry: &Entry<Request>) -> Self {
        let (stamp_us, hash) = match &entry.payload {
            Payload::Command(request) => (request.stamp_us, request.hash),
            _ => (0, 0),
        };
        Self { index, term: entry.term, stamp_us, hash }
    }
}

/// A recovery whose directories were read.
pub(crate) struct Recovery {
    args: Args,
    /// The most advanced one first.
    survivors: Vec<Survivor>,
    execution: Arc<Execution>,
}

fn is_access_list(entry: &[u8; ENTRY_LEN]) -> bool {
    let payload = entries::read(entry).map(|entry| entry.payload);
    matches!(payload, Some(Payload::Command(it)) if it.is_access_list())
}

impl Survivor {
    /// `None` for a directory whose node never joined a cluster.
    fn read(path: &Path) -> Result<Option<Self>, StorageError> {
        let files = Folder::look_at(path)?;
        refuse_unconverted(path)?;
        let mut survey = hovercraft_storage::survey(&files)?;
        let cluster_id = survey.membership.as_ref().map(|one| one.cluster_id);
        let Some(cluster_id) = cluster_id else {
            return survey.damage.take().map_or(Ok(None), |damage| Err(damage.into()));
        };
        Ok(Some(Self { path: path.to_owned(), opened: Opened { files, survey }, cluster_id }))
    }

    fn member(&self) -> Member {
        let identity = &self.opened.survey.identity;
        Member { id: identity.owner.member, incarnation: identity.incarnation }
    }

    /// The last entry in its snapshot.
    fn covered(&self) -> LogIndex {
        self.opened.survey.snapshot.unwrap_or_default().0.index
    }

    /// The readable entries after its snapshot, in order.
    fn entries(&self) -> Vec<EntryId> {
        let mut found = Vec::new();
        // The execution reports an error in the chosen log.
        let _ = self.opened.survey.replay(&self.opened.files, |one| {
            found.extend(entries::read(one.entry).map(|entry| EntryId::of(one.index, &entry)));
            Ok::<(), String>(())
        });
        found
    }

    /// Whether an entry after `index` has an access list, or cannot be read.
    fn may_change_access_after(&self, index: LogIndex) -> bool {
        let mut found = false;
        let read = self.opened.survey.replay(&self.opened.files, |one| {
            found |= one.index > index && is_access_list(one.entry);
            Ok::<(), String>(())
        });
        found || read.is_err()
    }

    /// Whether this log has committed an entry that `chosen` does not have, or if one term had two leaders.
    ///
    /// After a rollback, two logs can differ in the middle and still end with the same entries.
    fn contradicts(&self, chosen: &Self) -> bool {
        let committed = self.opened.survey.standing.committed;
        let theirs = chosen.entries();
        let conflicts = |own: &EntryId| {
            theirs.binary_search_by_key(&own.index, |it| it.index).is_ok_and(|at| {
                theirs[at] != *own && (own.index <= committed || own.term == theirs[at].term)
            })
        };
        committed > chosen.opened.survey.last().index || self.entries().iter().any(conflicts)
    }

    fn describe(&self) -> String {
        let survey = &self.opened.survey;
        let (id, last) = (self.member().id.number(), survey.last());
        let (index, term) = (last.index.to_wire(), last.term.to_wire());
        let is_observer = survey.identity.owner.mode == OBSERVER_MODE;
        let owner = if is_observer { "an observer".to_owned() } else { format!("node {id}") };
        let mut line =
            format!("{}: {owner}, last index {index} of term {term}", self.path.display());
        if let Some(damage) = &survey.damage {
            line += &format!("; READ ONLY IN PART: {damage}");
        }
        if let Some(index) = execution::interrupted_at(&self.path) {
            line += &format!("; its process ended while executing entry {index}");
        }
        line
    }
}

impl Recovery {
    /// Reads the directories and chooses one.
    pub(crate) fn new(args: Args) -> Result<Self, String> {
        let mut survivors = Vec::new();
        let output = path::absolute(&args.output).ok();
        let output = output.and_then(|file| file.parent()?.canonicalize().ok());
        for path in &args.directories {
            if output.is_some() && path.canonicalize().ok() == output {
                return Err(format!(
                    "--output is in {}: name a file outside the data directories",
                    path.display()
                ));
            }
            match Survivor::read(path) {
                Ok(Some(one)) => survivors.push(one),
                Ok(None) => eprintln!("{}: its node never joined a cluster", path.display()),
                Err(StorageError::Taken) => {
                    return Err(format!(
                        "{}: a node runs on this directory. Stop it, or use `hovercraft-ctl snapshot save`",
                        path.display()
                    ));
                }
                Err(StorageError::Damaged(damage)) => {
                    return Err(format!(
                        "{}: {damage}. Leave this directory out, or restore a backup if it is the only one",
                        path.display()
                    ));
                }
                Err(error) => return Err(format!("{}: {error}", path.display())),
            }
        }
        survivors.sort_by_key(|one| {
            let last = one.opened.survey.last();
            core::cmp::Reverse((last.term, last.index, one.opened.survey.damage.is_none()))
        });
        let (chosen, others) =
            survivors.split_first().ok_or("no directory holds a cluster's data")?;
        survivors.iter().for_each(|one| eprintln!("{}", one.describe()));
        for other in others {
            let trouble = if other.cluster_id != chosen.cluster_id {
                "belong to different clusters"
            } else if other.contradicts(chosen) {
                "have committed different entries, so a disk was rolled back to an older state"
            } else {
                continue;
            };
            return Err(format!(
                "{} and {} {trouble}. Recover each into a file of its own, and choose one",
                chosen.path.display(),
                other.path.display()
            ));
        }
        Ok(Self { args, survivors, execution: Arc::default() })
    }

    fn chosen(&self) -> &Survivor {
        &self.survivors[0]
    }

    /// Whether the backup can lack writes before its index.
    pub(crate) fn has_skips(&self) -> bool {
        !self.args.skip.is_empty()
    }

    /// The directories that hold the cluster, the chosen one first.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.survivors.iter().map(|one| one.path.clone()).collect()
    }

    /// The settings of the node whose log is executed.
    pub(crate) fn plan(&self) -> Result<Plan, String> {
        let identity = &self.chosen().opened.survey.identity;
        let cluster =
            cluster_file(self.args.config.as_deref()).and_then(|file| Cluster::load(&file));
        let cluster = cluster.map_err(|error| error.to_string())?;
        let owner = &identity.owner;
        let group =
            cluster.group_named(&owner.group).filter(|group| group.service == owner.service);
        let any_member = group.and_then(|group| group.members.first()).ok_or_else(|| {
            let file = cluster.file.display();
            format!(
                "{file} has no group {} with service {}, as the directory has",
                owner.group, owner.service
            )
        })?;
        let id = any_member.id.number();
        // The backup takes its access list from the log.
        let clients = WithoutClientKeys::Use(closed_list());
        let keys = KeysIn::Other(Some(&self.chosen().path));
        let plan = Plan::create(cluster, Some(&owner.group), Some(id), clients, keys);
        let mut plan = plan.map_err(|error| error.to_string())?;
        (plan.replica.me, plan.replica.incarnation) = (owner.member, identity.incarnation);
        Ok(plan)
    }

    /// Executes the chosen log. It may add a note to the target.
    pub(crate) fn execute(
        &self,
        plan: &Plan,
        make: &Make<AnyService>,
        target: &mut Target,
    ) -> Result<Taken, String> {
        let Survivor { path, opened, .. } = self.chosen();
        let failed = |why: &dyn core::fmt::Display| format!("{}: {why}", path.display());
        let up_to = LogIndex::from_wire(target.last);
        let base = target.open_base(opened)?;
        self.execution.trials.set_factory(Arc::clone(make));
        let make = || Watched::new(make(), &self.execution, &self.args.skip);
        let recorded = Recorded::load(path, &opened.survey, plan);
        let recorded = recorded
            .filter(|it| self.args.skip.iter().all(|&skipped| skipped > it.index.to_wire()));
        let work = || {
            let found = base.as_ref().unwrap_or(opened).found(make, plan.replica.seed);
            let found = found.map_err(|error| match base {
                Some(_) => target.base_failure(&error),
                None => failed(&error),
            })?;
            let now = Duration::ZERO;
            let (replica, application) = &mut new_halves(plan, make(), now);
            let mut replay = Replay { now, replica, application };
            replay
                .resume(found.ok_or("the directory has no cluster")?)
                .map_err(|error| failed(&error))?;
            let replayed = target.replay_retained(|one| {
                let index = LogIndex::from_wire(one.index);
                if replay.application.is_stopped() {
                    return Ok(());
                }
                replay
                    .entry(index, (index, one.entry), one.bytes)
                    .map_err(|error| error.to_string())
            });
            replayed.map_err(|error| failed(&error))?;
            let replayed = opened.survey.replay(&opened.files, |one| {
                if target.retained_up_to == target.last
                    || one.index > up_to
                    || replay.application.is_stopped()
                {
                    return Ok(());
                }
                replay
                    .entry(one.index, (one.index, one.entry), one.bytes)
                    .map_err(|error| error.to_string())?;
                recorded.iter().try_for_each(|it| it.check(one.index, &mut replay))
            });
            replayed.map_err(|error| failed(&error))?;
            let mut taken = replay.snapshot()?;
            taken.make_backup();
            let machine = ServiceView::of(replay.application.service(), target.last).machine;
            Ok::<_, String>((taken, machine.map_or(0, |it| it.change_index)))
        };
        let (verdicts, _) = read_verdicts(opened, up_to).map_err(|error| failed(&error))?;
        let (taken, change) =
            starting::watched(&self.execution, None, || steps::replaying(verdicts, work)).0?;
        if base.is_some() && change > 0 {
            // HC23a: the log does not record whether a change was undone.
            target.notes.push(format!(
                "REPLAYED changes of the version or the settings, the last at index {change}. If the cluster undid one \
                 after a panic, a corrected program applies it. In that case, recover with the program of that time"
            ));
        }
        match self.args.skip.iter().find(|&&index| self.execution.is_skipped_write(index).is_none())
        {
            Some(index) => Err(format!(
                "--skip {index}: this entry has no write. Check the index in the node's log"
            )),
            None => Ok(taken),
        }
    }

    /// Checks `--until` and `--skip` against the log.
    pub(crate) fn target(&self) -> Result<Target, String> {
        let (Args { until, up_to, skip, .. }, chosen) = (&self.args, self.chosen());
        let own = chosen.covered().to_wire()..=chosen.opened.survey.last().index.to_wire();
        let option = if up_to.is_some() { "--up-to" } else { "--until" };
        let until = until.or(up_to.map(Until::Index));
        // A retained log that cannot be read must not prevent a recovery that does not need it.
        let is_needed = until.is_some() || skip.iter().any(|index| index <= own.start());
        let until = until.unwrap_or(Until::Index(*own.end()));
        let read = |retained| History::read(retained, own.clone(), until);
        let history =
            is_needed.then(|| Retained::open(&chosen.path, chosen.cluster_id).and_then(read));
        let history = history.and_then(|history| {
            let path = chosen.path.join(retained::DIRECTORY);
            history.inspect_err(|error| eprintln!("{} is ignored: {error}", path.display())).ok()
        });
        let history = history.unwrap_or_else(|| History::own(&chosen.path, own));
        history.target(option, until, skip).map_err(|why| {
            let mut others = self.survivors[1..].iter().map(|one| &one.path);
            match others.find(|path| path.join(retained::DIRECTORY).exists()) {
                Some(path) => {
                    format!("{why}. To use the retained log, give only {}", path.display())
                }
                None => why,
            }
        })
    }

    /// Whether the operator accepts a backup that lacks the latest writes.
    pub(crate) fn allows_stale(&self) -> bool {
        self.args.allow_stale || self.args.until.is_some() || self.args.up_to.is_some()
    }

    /// The backup's limitations, one per line.
    pub(crate) fn caveats(&self, taken: &Taken, target: &Target) -> Caveat {
        let (end, own_last) = (taken.head().point.index, self.chosen().opened.survey.last().index);
        let last = LogIndex::from_wire(target.end);
        let whole = self.survivors.iter().filter(|one| one.opened.survey.damage.is_none());
        let whole: Vec<Member> = whole.map(Survivor::member).collect();
        let mut lines = vec![format!("executed the log of {}", self.chosen().path.display())];
        lines.extend(target.notes.iter().cloned());
        let covered = self.chosen().covered();
        let older = self.survivors[1..].iter().filter(|one| {
            covered > LogIndex::ZERO && one.opened.survey.standing.committed <= covered
        });
        lines.extend(older.map(|one| {
            format!(
                "{} ends before that log begins, so they were not compared. If a disk was rolled back, recover it separately",
                one.path.display()
            )
        }));
        lines.extend(self.args.skip.iter().map(|&index| match self.execution.is_skipped_write(index) {
            Some(true) => format!("SKIPPED the request at index {index}"),
            _ => format!("SKIPPED entry {index}, which has no write. Only a state machine's `on_skip` can act on it"),
        }));
        let mut has_list = end < own_last && self.chosen().may_change_access_after(end);
        let only_retained = [(end, covered), (end.max(own_last), last)];
        let read = only_retained.into_iter().try_for_each(|(after, last)| {
            target.retained.replay((after.to_wire(), last.to_wire()), |one| {
                has_list |= is_access_list(one.entry);
                Ok(())
            })
        });
        if has_list || read.is_err() {
            let what = if has_list { "a later" } else { "a gap that may have a" };
            lines.push(format!(
                "LEFT OUT {what} client access list, so a restore cannot detect the keys that it revoked. Check \
                 `clients` in the nodes' files"
            ));
        }
        if end >= last && self.chosen().opened.survey.identity.owner.mode == OBSERVER_MODE {
            lines.push(format!(
                "A RESTORE DISCARDS the writes after index {}, where this observer has stopped. If the cluster is \
                 running, stop its writers, start the observer until it has caught up, and run this command again",
                end.to_wire()
            ));
        }
        let Caveat { text, may_lack_writes } = completeness(taken.head(), &whole);
        lines.push(if end < last {
            format!("LEFT OUT the entries {} to {}", end.next().to_wire(), last.to_wire())
        } else if self.has_skips() {
            format!("apart from that, {text}")
        } else {
            text
        });
        Caveat { text: lines.join("\n"), may_lack_writes: may_lack_writes || end < last }
    }
}
