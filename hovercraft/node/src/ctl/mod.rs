//! `hovercraft-ctl`: inspects and operates a cluster through the admin endpoints of its members.
//!
//! | exit code | meaning |
//! |---|---|
//! | 0 | Success. For queries: all members responded, and there is a leader unless the group is unreplicated. |
//! | 1 | Refused or failed. Also: `health` has findings, `compare` found a difference, `trace` found nothing. |
//! | 2 | Invalid command line or configuration. |
//! | 3 | Some members did not respond. |
//! | 4 | There is no leader, or no member responded. |
//! | 5 | The operation was accepted and timed out. It continues in the cluster. |
//!
//! Every wait is bounded. `--timeout` before the command limits each request to a member. After a command that waits
//! for the cluster, `--timeout` limits the whole command. Later releases keep all JSON fields, and may add new ones.

mod bootstrap;
mod clients;
mod compare;
mod config;
mod confirmation;
mod drain;
mod health;
mod init;
mod keys;
mod limits;
mod members;
mod observers;
mod redis;
mod report;
mod rotate;
#[cfg(feature = "tools")]
mod server;
mod service;
mod snapshot;
mod status;
mod storage;
#[cfg(feature = "tools")]
mod switch;
#[cfg(test)]
mod tests;
mod top;
mod trace;
mod transfer;
mod typed;
mod upgrade;

use core::time::Duration;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Cluster, Group, KEY_VARIABLE, KeyError, Problem, Span, cluster_file};
pub use hovercraft_engine::admin_client::auth::{get, look_under, post};
use hovercraft_engine::admin_client::survey::{Survey, survey};
pub use hovercraft_engine::admin_client::transport::AdminError;
use stdio::eprintln;

/// The exit codes of the table above.
const REFUSED: u8 = 1;
const WRONG: u8 = 2;
const SOME_SILENT: u8 = 3;
const NO_LEADER: u8 = 4;
const LATE: u8 = 5;

const GROUPS: &[(&str, &[&str])] = &[
    ("Setup", &["init", "bootstrap", "switch"]),
    ("Monitoring", &["status", "health", "top", "trace", "compare", "report"]),
    ("Maintenance", &["members", "observers", "transfer", "drain", "upgrade"]),
    ("Configuration", &["config", "limits", "settings", "clients", "keys", "reload"]),
    ("Backups and storage", &["snapshot", "storage"]),
    ("Typed services", &["describe", "call"]),
    ("Redis", &["redis"]),
    ("Unmodified servers", &["server"]),
];

const AFTER_HELP: &str = "\
Examples:
  hovercraft-ctl init 10.0.0.1 10.0.0.2 10.0.0.3  # write the files of a new cluster
  hovercraft-ctl health                           # find problems and their remedies
  hovercraft-ctl drain --node 2                   # before you stop node 2
  hovercraft-ctl snapshot save backup.snapshot    # save a backup

Exit codes:
  0  success
  1  refused or failed (health: there are findings, compare and server try: states differ,
     trace: not found)
  2  invalid command line or configuration
  3  some members did not respond
  4  there is no leader, or no member responded
  5  started, but timed out: the operation continues in the cluster (a membership change that
     is still pending gives 1, because the leader soon drops it)

Options may come before or after the command. With --json, a failure prints one JSON object with `error` and \
`message` on standard output. The message also goes to standard error.";

/// Inspect and operate a HovercRaft cluster
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-ctl", version, after_help = AFTER_HELP, max_term_width = stdio::help::WIDTH)]
struct Args {
    /// The cluster file. Default: $HOVERCRAFT_CONFIG, else /etc/hovercraft/cluster.ron. `init`, `snapshot show`,
    /// `storage`, `server image`, `server try` and `server export --from` do not need one
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    config: Option<PathBuf>,
    /// The Raft group, if the file defines several
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    group: Option<String>,
    /// The timeout of each request to a member, such as 2, 500ms or 1m
    #[arg(long, global = true, value_name = "TIME", default_value = "2s", value_parser = span)]
    #[arg(help_heading = "Global options")]
    timeout: Duration,
    /// Print JSON instead of text
    #[arg(long, global = true, help_heading = "Global options")]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Write cluster.ron and the keys of a new cluster, with authentication, encryption and a log on disk
    Init(init::InitArgs),
    /// Begin a new, empty cluster on disk, once all its nodes run. It changes nothing if a member has a cluster
    Bootstrap(Timeouts),
    /// Show each member's role, term, commit index, applied index, lag, unordered requests and queue depth
    Status {
        /// Print a JSON array with each member's status, or null for a member that does not respond
        #[arg(long)]
        json: bool,
        /// Refresh every second until interrupted
        #[arg(long)]
        watch: bool,
    },
    /// Send a request through the log, check each member and the cluster, and print a remedy for each problem
    Health {
        /// Print one JSON object: healthy, leader, tolerated_failures, progress, cluster, notes, members
        #[arg(long)]
        json: bool,
    },
    /// Check that all members have the same state, as they do with a deterministic service
    Compare(compare::CompareArgs),
    /// List, add, promote, replace or remove members
    #[command(subcommand)]
    Members(members::MembersCommand),
    /// List the observers, or forget one
    #[command(subcommand)]
    Observers(observers::ObserversCommand),
    /// Manage client authentication and permissions
    #[command(subcommand)]
    Clients(clients::ClientsCommand),
    /// Replace the cluster key
    #[command(subcommand)]
    Keys(rotate::KeysCommand),
    /// Show or change the cluster's limits
    #[command(subcommand)]
    Limits(limits::LimitsCommand),
    /// Show or change the settings of the service
    #[command(subcommand)]
    Settings(service::SettingsCommand),
    /// Show the calls, the types, the timers and the events of a typed service
    Describe,
    /// Call a method of a typed service, and print its value as JSON
    Call(typed::CallArgs),
    /// Inspect, restart, change or export a replicated server, or test whether a server is deterministic (experimental)
    #[cfg(feature = "tools")]
    #[command(subcommand)]
    Server(server::ServerCommand),
    /// Show the Redis programs of the members, or switch to a patch release
    #[command(subcommand)]
    Redis(redis::RedisCommand),
    /// Save, inspect or restore a backup
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Inspect the data directory of a stopped node, and check it for corruption
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Prepare a member for shutdown: transfer its leadership, and check that a majority works without it
    Drain(drain::DrainArgs),
    /// Monitor throughput, latency, queues and lag. Press q to quit
    Top(top::TopArgs),
    /// Transfer leadership to another member
    Transfer {
        /// The new leader. Default: the member with the most complete log
        #[arg(long, value_name = "N")]
        to: Option<u8>,
    },
    /// Finish a rolling upgrade: activate this release's rules and the service's new version. Earlier releases can no
    /// longer take part
    Upgrade(upgrade::UpgradeArgs),
    /// Make each member reload its key file and its certificate, and print the check values of its keys
    Reload {
        /// Reload only this member
        #[arg(long, value_name = "N")]
        node: Option<u8>,
    },
    /// Configure the tables of a programmable switch
    #[cfg(feature = "tools")]
    #[command(subcommand)]
    Switch(switch::SwitchCommand),
    /// Print the effective configuration of the members, grouping identical ones
    Config {
        /// Also print the service's settings, and a server's arguments and environment. It needs an operator's key
        #[arg(long)]
        show_secrets: bool,
    },
    /// Trace a request through the nodes, with timestamps
    Trace(trace::TraceArgs),
    /// Write a diagnostic report to a text file. It contains no keys, service settings or client data
    Report(report::ReportArgs),
    #[cfg(not(feature = "tools"))]
    #[command(name = "server", alias = "switch", hide = true, disable_help_flag = true)]
    Omitted {
        #[arg(allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

/// Timeouts of a command that waits for the cluster. `--timeout` after the command limits the whole command.
#[derive(clap::Args, Clone, Copy, Debug)]
struct Timeouts {
    /// The timeout of the whole command. Default: 30s for a change, 1min for `compare` and `keys rotate`,
    /// 1h for `snapshot`
    #[arg(id = "patience", long = "timeout", value_name = "TIME", value_parser = span)]
    all: Option<Duration>,
    /// The timeout of each request to a member. The same as --timeout before the command
    #[arg(id = "timeout", long = "member-timeout", value_name = "TIME", value_parser = span)]
    each: Option<Duration>,
}

impl Timeouts {
    /// The timeout of the whole command. Unless it is set, it is the longer of `usual` and the member timeout.
    fn or(self, usual: Duration) -> Duration {
        self.all.unwrap_or_else(|| usual.max(self.each.unwrap_or_default()))
    }
}

/// The settings that all commands share.
struct Context<'a> {
    cluster: &'a Cluster,
    group: &'a Group,
    /// The timeout of each request to a member.
    timeout: Duration,
    keys: Option<ClusterKeys>,
    json: bool,
}

fn span(text: &str) -> Result<Duration, String> {
    let span = Span::typed(text).map_err(|error| format!("{error}; write it as 500ms or 2s"))?;
    if span.0.is_zero() {
        return Err("must be greater than zero".to_owned());
    }
    Ok(span.0)
}

/// The command-line definition.
pub(crate) fn command() -> clap::Command {
    stdio::help::group_commands(Args::command(), GROUPS)
}

/// Runs `hovercraft-ctl`.
pub fn main() -> ExitCode {
    hovercraft_config::disable_core_dumps();
    stdio::fail_in_json(stdio::is_json_typed());
    let args = command().try_get_matches().and_then(|matches| Args::from_arg_matches(&matches));
    stdio::run(args, WRONG, program)
}

fn program(args: Args) -> ExitCode {
    #[cfg(not(feature = "tools"))]
    if let Command::Omitted { .. } = args.command {
        return wrong(
            "this build lacks the commands `server` and `switch`. Build it with the feature `tools`",
        );
    }
    if let Command::Init(init) = &args.command {
        if args.config.is_some() || args.group.is_some() {
            return wrong(
                "init takes no --config and no --group. Choose its place with --directory",
            );
        }
        return ExitCode::from(init::run(init, args.json));
    }
    if let Command::Snapshot(snapshot::SnapshotCommand::Show { file, json }) = &args.command {
        return ExitCode::from(snapshot::show(file, *json));
    }
    if let Command::Storage(command) = &args.command {
        return ExitCode::from(storage::run(command, args.json));
    }
    #[cfg(feature = "tools")]
    if let Command::Server(server::ServerCommand::Image(image)) = &args.command {
        return ExitCode::from(server::image::run(image, args.json));
    }
    #[cfg(feature = "tools")]
    if let Command::Server(server::ServerCommand::Try(trial)) = &args.command {
        return ExitCode::from(server::trial::run(trial, args.json));
    }
    #[cfg(feature = "tools")]
    if let Command::Server(server::ServerCommand::Export(export)) = &args.command
        && let Some(backup) = &export.from
    {
        return ExitCode::from(server::export::from_backup(backup, export, args.json));
    }
    let file = cluster_file(args.config.as_deref());
    let mut cluster = match file.and_then(|file| Cluster::load(&file)) {
        Ok(cluster) => cluster,
        Err(error) => return wrong(&error.to_string()),
    };
    cluster.prefer_operator_key();
    #[cfg(feature = "tools")]
    if let Command::Switch(command) = &args.command {
        // A switch serves all groups.
        return ExitCode::from(switch::run(&cluster, command));
    }
    if let Command::Keys(command) = &args.command {
        let settings = (args.timeout, args.json);
        return ExitCode::from(rotate::run(&cluster, args.group.as_deref(), command, settings));
    }
    let group = match (&args.group, cluster.groups.as_slice()) {
        (Some(name), _) => cluster.group_named(name),
        (None, [group]) => Some(group),
        (None, _) => None,
    };
    let Some(group) = group else {
        let known: Vec<&str> = cluster.groups.iter().map(|group| group.name.as_str()).collect();
        return wrong(&format!(
            "the file defines several groups. Choose one with --group: {}",
            known.join(", ")
        ));
    };
    let keys = match keys_of(&cluster) {
        Ok(keys) => keys,
        Err(error) => return wrong(&error),
    };
    keys.iter().for_each(look_under);
    let Args { timeout, json, .. } = args;
    // A revoked key must not look like a cluster that is down.
    let of_client = keys != cluster.load_keys().ok().flatten().map(|file| file.keys());
    if of_client && let Some(why) = survey(group, timeout).denial() {
        eprintln!("{why}");
        return ExitCode::from(REFUSED);
    }
    let cli = Context { cluster: &cluster, group, timeout, keys, json };
    ExitCode::from(run(&cli, &args.command))
}

fn run(cli: &Context<'_>, command: &Command) -> u8 {
    let now = || survey(cli.group, cli.timeout).group(cli.group);
    match command {
        Command::Status { json, watch } => status::run(cli, *json, *watch),
        Command::Bootstrap(timeouts) => bootstrap::run(cli, *timeouts),
        Command::Health { json } => health::run(cli, *json),
        Command::Compare(args) => compare::run(cli, args),
        Command::Members(command) => members::run(cli, command),
        Command::Observers(command) => observers::run(cli, command),
        Command::Clients(command) => clients::run(cli, command),
        Command::Limits(command) => limits::run(cli, command),
        Command::Settings(command) => service::run(cli, command),
        #[cfg(feature = "tools")]
        Command::Server(command) => server::run(cli, command),
        Command::Describe => typed::describe(cli),
        Command::Call(args) => typed::call(cli, args),
        Command::Redis(command) => redis::run(cli, command),
        Command::Snapshot(command) => snapshot::run(cli, command),
        Command::Drain(args) => drain::run(cli, args),
        Command::Top(args) => top::run(cli, args),
        // These commands ran before a group was chosen.
        Command::Init(_) | Command::Keys(_) | Command::Storage(_) => WRONG,
        #[cfg(feature = "tools")]
        Command::Switch(_) => WRONG,
        #[cfg(not(feature = "tools"))]
        Command::Omitted { .. } => WRONG,
        Command::Config { show_secrets } => config::run(cli, &now(), *show_secrets),
        Command::Trace(which) => trace::run(&now(), cli.timeout, which),
        Command::Report(args) => report::run(cli, args),
        Command::Upgrade(args) => upgrade::run(cli, args),
        Command::Transfer { to } => transfer::run(cli, *to),
        Command::Reload { node } => keys::reload(cli, cli.cluster, &now(), *node),
    }
}

/// The keys that authenticate commands. A client key is used if one is named, or if the cluster key is unreadable.
fn keys_of(cluster: &Cluster) -> Result<Option<ClusterKeys>, String> {
    let name = std::env::var_os(KEY_VARIABLE).filter(|name| !name.is_empty());
    if let Some(keys) = name.as_ref().and_then(|name| rotate::two_keys(cluster, name.as_ref())) {
        return Ok(Some(keys));
    }
    if name.is_some()
        && let Some(file) = cluster.load_own_key().map_err(|error| error.to_string())?
    {
        return Ok(Some(file.keys()));
    }
    let file = cluster.load_keys().or_else(|error| match *error.problem {
        // The file was read, and contradicts cluster.ron or is open to all users.
        Problem::NotServed { .. } | Problem::Key { error: KeyError::Exposed(_), .. } => Err(error),
        _ => cluster.load_own_key().and_then(|own| own.ok_or(error).map(Some)),
    });
    Ok(file.map_err(|error| error.to_string())?.map(|file| file.keys()))
}

/// The exit code and the message when no leader has responded.
fn no_leader(seen: &Survey) -> (u8, String) {
    if let Some(why) = seen.denial().map(AdminError::to_string).or_else(|| seen.refusal()) {
        return (REFUSED, why);
    }
    let Some((id, admin)) = seen.unreachable_leader() else {
        return (NO_LEADER, "there is no leader. Run `hovercraft-ctl health`".to_owned());
    };
    let text = format!(
        "node {id} leads, but its admin port {admin} is unreachable. Allow TCP from this host to that port"
    );
    (SOME_SILENT, text)
}

/// Prints the message of a failure, and returns its exit code.
fn fail((code, text): (u8, String)) -> u8 {
    eprintln!("{text}");
    code
}

fn wrong(text: &str) -> ExitCode {
    eprintln!("{text}");
    ExitCode::from(WRONG)
}

/// Prints to standard output. Returns false once the reader has closed it.
fn say(text: &str) -> bool {
    stdio::print!("{text}");
    stdio::is_read()
}

/// The left-aligned text columns. All other columns are numbers, and are right-aligned.
const TEXT_COLUMNS: [&str; 14] = [
    "limit",
    "who",
    "may",
    "role",
    "address",
    "standing",
    "leads",
    "answers",
    "data",
    "admin",
    "server",
    "state",
    "running",
    "installed",
];

/// Formats a table. The first line holds the headings.
fn aligned(lines: &[Vec<String>]) -> String {
    let Some(headings) = lines.first() else { return String::new() };
    let width = |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..headings.len()).map(width).collect();
    let mut text = String::new();
    for line in lines {
        let mut padded = String::new();
        for (column, (cell, &width)) in line.iter().zip(&widths).enumerate() {
            let word = TEXT_COLUMNS.contains(&headings[column].as_str());
            let cell = if word { format!("{cell:<width$}") } else { format!("{cell:>width$}") };
            padded.push_str(&cell);
            padded.push_str("  ");
        }
        text.push_str(padded.trim_end());
        text.push('\n');
    }
    text
}
