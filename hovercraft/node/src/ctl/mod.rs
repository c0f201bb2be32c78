//! `hovercraft-ctl`: looks at a cluster through its members' admin endpoints, and tells it what an operator wants.
//!
//! | exit code | means |
//! |---|---|
//! | 0 | done; looks: every member answered, and one leads, or the group has no replication; `health`: all is well |
//! | 1 | refused, or not possible now, and said why; `health`: something is wrong; `compare`: states differ; `trace`: the request is not known |
//! | 2 | wrong command line or configuration |
//! | 3 | some members did not answer |
//! | 4 | nobody who answers leads, or nobody answers |
//! | 5 | accepted and not done within the time given: it goes on by itself |
//!
//! Every wait ends: each question to a member after `--timeout`, each command that waits for the cluster after a `--timeout` of its own
//! behind it. The JSON of a version keeps its fields in the next ones; new ones may come.

mod bundle;
mod clients;
mod compare;
mod drain;
mod health;
mod keys;
mod limits;
mod members;
mod snapshot;
mod status;
mod storage;
mod switch;
#[cfg(test)]
mod tests;
mod top;
mod trace;
mod transfer;
mod upgrade;

use core::time::Duration;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Cluster, Group, KEY_VARIABLE, Span, cluster_file};
use serde_json::{Value, json};
use stdio::eprintln;

use crate::admin_client::ask_all;
pub use crate::admin_client::auth::{get, look_under};
use crate::admin_client::survey::survey;
pub use crate::admin_client::transport::{AdminError, post};

/// Exit codes, as the module says.
const REFUSED: u8 = 1;
const WRONG: u8 = 2;
const SOME_SILENT: u8 = 3;
const NO_LEADER: u8 = 4;
const LATE: u8 = 5;

const BEHIND: &str = "\
Exit codes: 0 done, or all well; 1 refused or not possible (health: something is wrong, compare: states differ, trace: the request is not known), \
with the reason; 2 wrong command line or configuration; 3 some members did not answer; 4 nobody leads, or nobody answers; \
5 accepted and not done in time: it goes on by itself.

Options may stand before the command and behind it. With --json failures are JSON as well: one object on standard output, with `error`, \
and `message`, which standard error has too.";

/// Looks at a cluster, and tells it what an operator wants
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-ctl", version, after_help = BEHIND, max_term_width = 100)]
struct Args {
    /// The cluster.ron; without it the one that HOVERCRAFT_CONFIG names, else /etc/hovercraft/cluster.ron. `snapshot show` and `storage` need none
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The group, where the file has several
    #[arg(long, global = true, value_name = "NAME")]
    group: Option<String>,
    /// How long to wait for each member, as in 2, 500ms or 1m
    #[arg(long, global = true, value_name = "TIME", default_value = "2s", value_parser = span)]
    timeout: Duration,
    /// JSON instead of words
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Role, term, commit, applied, lag, unordered requests and queue of each member
    Status {
        /// A JSON array of what each member says, null for one that does not answer
        #[arg(long)]
        json: bool,
        /// Again every second, until interrupted
        #[arg(long)]
        watch: bool,
    },
    /// A verdict on each member and on the cluster, with a remedy for each trouble
    Health {
        /// One JSON object: healthy, leader, cluster, notes, members
        #[arg(long)]
        json: bool,
    },
    /// Whether all members have the same state: of a service that follows the log alone they have
    Compare(compare::CompareArgs),
    /// Who takes part, and changes of that
    #[command(subcommand)]
    Members(members::MembersCommand),
    /// Who may read, write and operate
    #[command(subcommand)]
    Clients(clients::ClientsCommand),
    /// The limits in force, and changes of them
    #[command(subcommand)]
    Limits(limits::LimitsCommand),
    /// Backups of the state
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// The folder of a stopped node: what it holds, what is damaged, and what to do
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Makes ready for a stop: moves leadership away, and says whether the others go on without this member
    Drain(drain::DrainArgs),
    /// The members live: rates, queues, lag, latency, who leads; q ends
    Top(top::TopArgs),
    /// Moves leadership to another member
    Transfer {
        /// To this one; without it, to whoever has most of the log
        #[arg(long, value_name = "N")]
        to: Option<u8>,
    },
    /// All members run this release: from now on its rules decide, and no earlier release can take part
    Upgrade {
        /// One JSON object: leader, changed
        #[arg(long)]
        json: bool,
    },
    /// Has each member read its key file again, and says which keys it has then, by their check values
    Reload {
        /// This one alone
        #[arg(long, value_name = "N")]
        node: Option<u8>,
    },
    /// Tables of a programmable switch
    #[command(subcommand)]
    Switch(switch::SwitchCommand),
    /// The effective configuration of each member, equal ones together
    Config,
    /// A request's way through the nodes, with times
    Trace(trace::TraceArgs),
    /// One text file with what somebody needs who looks for a fault: neither keys nor what clients stored
    Report(bundle::ReportArgs),
}

/// For commands that wait for the cluster: `--timeout` behind them is how long all of it may take.
#[derive(clap::Args, Clone, Copy, Debug)]
struct Patience {
    /// How long all of it may take: usually 30s for a change of the members, 1min to compare states, 1h to save one
    #[arg(id = "patience", long = "timeout", value_name = "TIME", value_parser = span)]
    all: Option<Duration>,
    /// How long to wait for each member: what --timeout before the command says
    #[arg(id = "timeout", long = "member-timeout", value_name = "TIME", value_parser = span)]
    each: Option<Duration>,
}

impl Patience {
    /// How long all may take: `usual`, if nothing else is said, or as long as one member may.
    fn or(self, usual: Duration) -> Duration {
        self.all.unwrap_or_else(|| usual.max(self.each.unwrap_or_default()))
    }
}

/// What every command goes by.
struct Context<'a> {
    group: &'a Group,
    file: &'a Path,
    /// For each question to a member.
    timeout: Duration,
    keys: Option<ClusterKeys>,
    json: bool,
}

fn span(text: &str) -> Result<Duration, String> {
    let span = Span::typed(text).map_err(|error| format!("{error}; write it as 500ms or 2s"))?;
    if span.0.is_zero() {
        return Err("must be more than nothing".to_owned());
    }
    Ok(span.0)
}

/// Its command line.
pub(crate) fn command() -> clap::Command {
    Args::command()
}

/// The program.
#[must_use]
pub fn main() -> ExitCode {
    stdio::fail_in_json(stdio::is_json_typed());
    stdio::run(Args::try_parse(), WRONG, program)
}

fn program(args: Args) -> ExitCode {
    if let Command::Snapshot(snapshot::SnapshotCommand::Show { file, json }) = &args.command {
        return ExitCode::from(snapshot::show(file, *json));
    }
    if let Command::Storage(command) = &args.command {
        return ExitCode::from(storage::run(command, args.json));
    }
    let file = cluster_file(args.config.as_deref());
    let cluster = match file.and_then(|file| Cluster::load(&file)) {
        Ok(cluster) => cluster,
        Err(error) => return wrong(&error.to_string()),
    };
    if let Command::Switch(command) = &args.command {
        // It serves all groups.
        return ExitCode::from(switch::run(&cluster, command));
    }
    let group = match (&args.group, cluster.groups.as_slice()) {
        (Some(name), _) => cluster.group_named(name),
        (None, [group]) => Some(group),
        (None, _) => None,
    };
    let Some(group) = group else {
        let known: Vec<&str> = cluster.groups.iter().map(|group| group.name.as_str()).collect();
        return wrong(&format!("say which group with --group: there are {}", known.join(", ")));
    };
    let keys = match keys_of(&cluster) {
        Ok(keys) => keys,
        Err(error) => return wrong(&error),
    };
    keys.iter().for_each(look_under);
    let Args { timeout, json, .. } = args;
    // A key that was taken away is not to look like a cluster that is down.
    let of_client = keys != cluster.load_keys().ok().flatten().map(|(file, _)| file.keys());
    if of_client && let Some(why) = clients::refusal(survey(group, timeout)) {
        eprintln!("{why}");
        return ExitCode::from(REFUSED);
    }
    let cli = Context { group, file: &cluster.file, timeout, keys, json };
    ExitCode::from(run(&cli, &args.command))
}

fn run(cli: &Context<'_>, command: &Command) -> u8 {
    let now = || survey(cli.group, cli.timeout).group(cli.group);
    match command {
        Command::Status { json, watch } => status::run(now, cli.timeout, *json, *watch),
        Command::Health { json } => health::run(cli, *json),
        Command::Compare(args) => compare::run(cli, args),
        Command::Members(command) => members::run(cli, command),
        Command::Clients(command) => clients::run(cli, command),
        Command::Limits(command) => limits::run(cli, command),
        Command::Snapshot(command) => snapshot::run(cli, command),
        Command::Drain(args) => drain::run(cli, args),
        Command::Top(args) => top::run(cli, args),
        // They were served before a group was chosen.
        Command::Switch(_) | Command::Storage(_) => WRONG,
        Command::Config => config(cli, &now()),
        Command::Trace(which) => trace::run(&now(), cli.timeout, which),
        Command::Report(args) => bundle::run(cli, args),
        Command::Upgrade { json } => upgrade::run(cli, *json),
        Command::Transfer { to } => transfer::run(cli, *to),
        Command::Reload { node } => keys::reload(cli, &now(), *node),
    }
}

/// What commands are authenticated under: a client's key where one is named, or where the cluster key cannot be read.
fn keys_of(cluster: &Cluster) -> Result<Option<ClusterKeys>, String> {
    let named = std::env::var_os(KEY_VARIABLE).is_some_and(|name| !name.is_empty());
    let file = match cluster.load_keys() {
        _ if named => cluster.load_own_key(),
        Ok(loaded) => Ok(loaded.map(|(file, _)| file)),
        Err(error) => cluster.load_own_key().and_then(|own| own.ok_or(error).map(Some)),
    };
    Ok(file.map_err(|error| error.to_string())?.map(|file| file.keys()))
}

fn wrong(text: &str) -> ExitCode {
    eprintln!("{text}");
    ExitCode::from(WRONG)
}

/// Prints to whoever still reads; whether somebody does.
fn say(text: &str) -> bool {
    stdio::print!("{text}");
    stdio::is_read()
}

/// Columns that hold words; numbers stand to the right.
const WORDS: [&str; 10] =
    ["limit", "who", "may", "role", "address", "standing", "leads", "answers", "data", "admin"];

/// Lines with columns in line; the first one has the headings.
fn aligned(lines: &[Vec<String>]) -> String {
    let Some(headings) = lines.first() else { return String::new() };
    let width = |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..headings.len()).map(width).collect();
    let mut text = String::new();
    for line in lines {
        let mut padded = String::new();
        for (column, (cell, &width)) in line.iter().zip(&widths).enumerate() {
            let word = WORDS.contains(&headings[column].as_str());
            let cell = if word { format!("{cell:<width$}") } else { format!("{cell:>width$}") };
            padded.push_str(&cell);
            padded.push_str("  ");
        }
        text.push_str(padded.trim_end());
        text.push('\n');
    }
    text
}

/// Each different configuration, headed by who has it.
fn config(cli: &Context<'_>, group: &Group) -> u8 {
    let answers = ask_all(group, |member| get(member.admin, "/config", cli.timeout));
    let mut different: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    let mut silent = 0;
    for (member, answer) in group.members.iter().zip(answers) {
        let node = member.id.number();
        match answer {
            Ok(text) => match different.iter_mut().find(|(other, _)| *other == text) {
                Some((_, nodes)) => nodes.push(node),
                None => different.push((text, vec![node])),
            },
            Err(error) => {
                silent += 1;
                eprintln!("node {node}: {error}");
            }
        }
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if cli.json {
        let rows =
            different.iter().map(|(config, nodes)| json!({"nodes": nodes, "config": text(config)}));
        say(&format!("{}\n", Value::from_iter(rows)));
    } else {
        for (config, nodes) in different {
            let names: Vec<String> = nodes.iter().map(u8::to_string).collect();
            say(&format!("// nodes {}\n{}", names.join(", "), text(&config)));
        }
    }
    if silent > 0 { SOME_SILENT } else { 0 }
}
