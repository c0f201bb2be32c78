//! `hovercraft-ctl keys rotate`: replaces the cluster key on all members and observers of all groups (design HC13).
//! [`next`] decides, and this module acts.

mod files;
mod nodes;

use core::time::Duration;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;

use clap::{Args, Subcommand};
use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Cluster, KEY_VARIABLE, KeyFile};
use hovercraft_engine::admin_client::ask_each;
use hovercraft_engine::admin_client::rotation::{report, tell};
use hovercraft_health::rotation::{Action, Awaited, Obstacle, Step, next, retired};
use serde_json::json;
use stdio::eprintln;

use self::files::Files;
use self::nodes::Nodes;
use super::{AdminError, LATE, NO_LEADER, REFUSED, SOME_SILENT, Timeouts, WRONG, fail, say};

const POLL_EVERY: Duration = Duration::from_millis(100);

const MANUAL: &str = "docs/reference/manual-procedures.md#rotating-the-cluster-key";

#[derive(Clone, Debug, Subcommand)]
pub(super) enum KeysCommand {
    /// Replace the cluster key on all members and observers, or finish an interrupted rotation
    Rotate(RotateArgs),
}

#[derive(Args, Clone, Debug)]
pub(super) struct RotateArgs {
    /// Write the new key to this file instead of `key_file`. If it exists, it must hold the current key
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Give up an unfinished rotation: keep the old key, and remove every other key from the nodes
    #[arg(long)]
    abort: bool,
    /// Rotate although the switches keep the old key. They cannot work with the nodes until you restart them
    #[arg(long)]
    skip_switches: bool,
    #[command(flatten)]
    timeouts: Timeouts,
}

/// Exit code and reason.
type Failure = (u8, String);

struct Run<'a> {
    cluster: &'a Cluster,
    files: Files,
    /// The timeout of each request.
    timeout: Duration,
    json: bool,
    /// Whether a node may have taken a step.
    has_changed: bool,
}

/// Returns the exit code.
pub(super) fn run(
    cluster: &Cluster,
    group: Option<&str>,
    KeysCommand::Rotate(args): &KeysCommand,
    (timeout, json): (Duration, bool),
) -> u8 {
    let is_all = |name| cluster.groups.iter().all(|group| group.name == name);
    if !group.is_none_or(is_all) {
        return fail((WRONG, "all groups of a file share its key, so omit --group".to_owned()));
    }
    let named = named_key_file(cluster, timeout);
    let files = match Files::open(cluster, named, args.output.as_deref(), args.abort) {
        Ok(files) => files,
        Err(failure) => return fail(failure),
    };
    let has_changed = files.is_resumed();
    let mut run = Run { cluster, files, timeout, json, has_changed };
    if run.has_switches() && !(args.skip_switches || args.abort || has_changed) {
        let why = format!(
            "this command cannot reach the switches, which have the cluster key too. Rotate it by hand \
             ({MANUAL}), or give --skip-switches and restart them afterwards. Nothing was changed"
        );
        return fail((REFUSED, why));
    }
    let end = Instant::now() + args.timeouts.or(Duration::from_secs(60));
    run.perform(end).unwrap_or_else(|failure| fail(run.give_up(failure)))
}

/// The file in `HOVERCRAFT_KEY`, if a member takes it for the cluster key. The variable can also name a client's key.
fn named_key_file(cluster: &Cluster, timeout: Duration) -> Option<PathBuf> {
    cluster.key_path()?;
    let path = PathBuf::from(std::env::var_os(KEY_VARIABLE)?);
    let keys = KeyFile::load(&path).ok()?.keys();
    let members = Vec::from_iter(cluster.groups.iter().flat_map(|group| &group.members));
    let answers = ask_each(&members, |member| Ok(report(member.admin, timeout, &keys).is_ok()));
    answers.into_iter().flatten().any(|is_accepted| is_accepted).then_some(path)
}

/// The keys of a file that has two, as that of an unfinished rotation does. A client's file has only one.
pub(super) fn two_keys(cluster: &Cluster, path: &Path) -> Option<ClusterKeys> {
    let keys = KeyFile::load(path).ok()?.keys();
    Some(ClusterKeys::listed(Some(*keys.first()), Some(Some(*keys.second()?)), cluster.encryption))
}

impl Run<'_> {
    /// The setting that other commands need if the new key is not in `key_file`.
    fn variable(&self) -> Option<String> {
        let (source, configured) = (self.files.source(), self.cluster.key_path()?);
        let is_elsewhere = configured.canonicalize().ok() != source.canonicalize().ok();
        is_elsewhere.then(|| format!("{KEY_VARIABLE}={}", source.display()))
    }

    fn has_switches(&self) -> bool {
        self.cluster.groups.iter().any(|group| group.aggregated || group.middlebox.is_some())
    }

    fn progress(&self, text: &str) {
        if !self.json {
            say(&format!("{text}\n"));
        }
    }

    fn perform(&mut self, end: Instant) -> Result<u8, Failure> {
        let goal = self.files.goal();
        self.progress(&match goal.old {
            Some(old) if self.files.is_resumed() => {
                format!("finishing the rotation from key {old} to key {}", goal.key)
            }
            Some(old) => format!("starting a new rotation from key {old} to key {}", goal.key),
            None => format!("removing all keys but {}", goal.key),
        });
        let mut announced = None;
        loop {
            let nodes = Nodes::ask(self.cluster, self.files.keys(), self.timeout);
            let pending = match next(goal, nodes.facts()) {
                Step::Tell(action, whom) => match self.tell(&nodes, action, &whom)? {
                    Some(why) => (SOME_SILENT, why),
                    None if Instant::now() < end => continue,
                    None => (LATE, "the last step".to_owned()),
                },
                Step::Wait(Awaited::Upgrade(group)) => {
                    let option = nodes.option_of(group);
                    let why = format!(
                        "the cluster still admits earlier releases, which cannot store a key. Run `hovercraft-ctl \
                         upgrade{option}` first"
                    );
                    return Err((REFUSED, why));
                }
                Step::Wait(awaited) => nodes.describe(&awaited),
                Step::Refuse(node, obstacle) => return Err(self.refusal(&nodes, node, &obstacle)),
                Step::End(behind) => return self.end(&nodes, &behind),
                step => unreachable!("{step:?} is unknown"),
            };
            if Instant::now() >= end {
                let code = if self.has_changed { LATE } else { pending.0 };
                return Err((code, format!("timed out waiting for {}", pending.1)));
            }
            if announced.replace(pending.1.clone()).as_ref() != Some(&pending.1) {
                self.progress(&format!("waiting for {}", pending.1));
            }
            thread::sleep(POLL_EVERY);
        }
    }

    /// Returns what to wait for, if a node has not confirmed its step.
    fn tell(
        &mut self,
        nodes: &Nodes<'_>,
        action: Action,
        whom: &[usize],
    ) -> Result<Option<String>, Failure> {
        self.files.prepare(action)?;
        let mut change = self.files.change(action);
        if action == Action::Drop {
            change.retired = retired(nodes.facts());
        }
        for &node in whom {
            let name = nodes.name(node);
            let answer = tell(nodes.address(node), self.timeout, self.files.keys(), &change);
            if let Err(AdminError::Refused { status: 409, text }) = answer {
                return Err((REFUSED, format!("{name}: {text}")));
            }
            self.has_changed = true;
            if let Err(error) = answer {
                return Ok(Some(format!("{name}: {error}")));
            }
            let key = change.goal.key;
            self.progress(&match action {
                Action::Accept => format!("{name} accepts key {key}"),
                Action::Send => format!("{name} sends with key {key}"),
                _ => format!("{name} accepts no other key"),
            });
        }
        Ok(None)
    }

    fn refusal(&self, nodes: &Nodes<'_>, node: usize, obstacle: &Obstacle) -> Failure {
        let (name, file) = (nodes.name(node), self.files.source().display());
        let is_abort = self.files.goal().old.is_none();
        let is_unanswered = nodes.facts().iter().all(|it| it.report.is_err());
        let why = match obstacle {
            Obstacle::Down if is_unanswered => {
                return (NO_LEADER, "no member responds. Run `hovercraft-ctl health`".to_owned());
            }
            Obstacle::Down => {
                let why = "does not respond, and may depend on the new key. Start it, or finish the rotation";
                return (SOME_SILENT, format!("{name} {why}"));
            }
            Obstacle::UnknownKey | Obstacle::OtherKey(_) if is_abort => format!(
                "does not have the key {}. Finish the rotation instead, on the machine that started it",
                self.files.goal().key
            ),
            Obstacle::UnknownKey if is_unanswered => format!(
                "does not have the cluster key of {file}, and no other node accepts it. Use the key file that the last \
                 rotation has written"
            ),
            Obstacle::UnknownKey => format!(
                "does not have the cluster key. To give it that key, {}",
                self.by_hand(nodes, node)
            ),
            Obstacle::TooOld => "runs an earlier release. Upgrade it, and wait for 30 s".to_owned(),
            Obstacle::ReadOnly(path) => format!(
                "has no data directory, and cannot write {path}. Let it write to that directory, or rotate the key by \
                 hand ({MANUAL})"
            ),
            Obstacle::OtherKey(key) => format!(
                "has the key {key} of another rotation. Finish that one with the machine and the options that started \
                 it, or run `hovercraft-ctl keys rotate --abort`"
            ),
            _ => "has retired the new key. Run `hovercraft-ctl keys rotate --abort`".to_owned(),
        };
        (REFUSED, format!("{name} {why}"))
    }

    /// How a node gets the key without this command.
    fn by_hand(&self, nodes: &Nodes<'_>, node: usize) -> String {
        let file = self.files.source().display();
        let advice = format!("copy {file} over its key file, and restart it");
        match nodes.facts()[node].member {
            Some(_) => {
                format!("{advice}. If it then asks for an earlier key, make that the second line")
            }
            None => advice,
        }
    }

    /// How a node that was left behind gets the key.
    fn advice(&self, nodes: &Nodes<'_>, node: usize, obstacle: &Obstacle) -> String {
        let by_hand = self.by_hand(nodes, node);
        let removal =
            || self.variable().map(|it| it + " ").unwrap_or_default() + &nodes.removal(node);
        match obstacle {
            Obstacle::Down if self.files.goal().old.is_none() => {
                "is down, and may still have a second key. Start it, and run this command again"
                    .to_owned()
            }
            Obstacle::Down if nodes.is_volatile_member(node) => format!(
                "is down. It keeps its log in memory, so it starts only with the new key. Copy {} over its key file, \
                 start it, and run this command again. If it is gone for good, run `{}` instead",
                self.files.source().display(),
                removal()
            ),
            Obstacle::Down => format!(
                "is down, and is cut off until it has the new key. Start it, and run this command again, which sends \
                 it the key. If it is gone for good, run `{}` instead",
                removal()
            ),
            Obstacle::TooOld => {
                "runs an earlier release. Upgrade it, and run this command again".to_owned()
            }
            Obstacle::ReadOnly(path) => format!(
                "has no data directory, and cannot write {path}. Put only the new key into that file, restart it, and \
                 run this command again"
            ),
            Obstacle::Aborted => format!(
                "has retired the new key. Delete `cluster-keys` in its data directory, {by_hand}. Then run this command \
                 again"
            ),
            _ => format!(
                "has another key. To give it the new one, {by_hand}. Then run this command again"
            ),
        }
    }

    fn end(&mut self, nodes: &Nodes<'_>, behind: &[(usize, Obstacle)]) -> Result<u8, Failure> {
        let goal = self.files.goal();
        if behind.is_empty() || goal.old.is_none() {
            self.files.finish()?;
        } else {
            // A node that shares the key file may have dropped the old key from it.
            self.files.prepare(Action::Drop)?;
        }
        let advice =
            behind.iter().map(|(node, why)| (nodes.name(*node), self.advice(nodes, *node, why)));
        let (advice, file) = (Vec::from_iter(advice), self.files.source().display());
        if self.json {
            let missing =
                advice.iter().map(|(node, advice)| json!({"node": node, "advice": advice}));
            let result = json!({
                "key": goal.key.to_string(),
                "replaced": goal.old.map(|old| old.to_string()),
                "resumed": self.files.is_resumed(),
                "key_file": file.to_string(),
                "missing": Vec::from_iter(missing),
            });
            say(&format!("{result}\n"));
        }
        for (node, advice) in &advice {
            eprintln!("{node} {advice}");
        }
        if !behind.is_empty() {
            eprintln!(
                "the other nodes accept only key {}, but the command is not complete",
                goal.key
            );
            return Ok(SOME_SILENT);
        }
        self.progress(&format!("done: all members and observers accept only key {}", goal.key));
        if goal.old.is_some() {
            self.progress(&format!(
                "The new key is in {file}. Copy it to the other operators now. Copy it to the nodes before one starts \
                 with an empty data directory.\nThe old key is in {}. Delete it when the earlier backups have expired",
                self.files.retired().display()
            ));
            if let Some(variable) = self.variable() {
                self.progress(&format!(
                    "Until key_file has the new key, run hovercraft-ctl with {variable}"
                ));
            }
            if self.has_switches() {
                eprintln!("warning: the switches still have the old key. Restart them with {file}");
            }
        }
        Ok(0)
    }

    /// Adds the state in which a failure leaves the rotation.
    fn give_up(&mut self, (code, why): Failure) -> Failure {
        let state = if !self.has_changed && self.files.discard().is_ok() {
            "Nothing was changed".to_owned()
        } else if self.files.goal().old.is_none() {
            "The rotation is not aborted yet".to_owned()
        } else {
            let journal = self.files.journal().display();
            format!("The rotation is not complete. Keep {journal}, and run this command again")
        };
        (code, format!("{why}. {state}"))
    }
}
