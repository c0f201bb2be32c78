//! The whole command line. It extends [`Arguments`] with the commands and options of version 1 of the store.

use core::time::Duration;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Subcommand, ValueEnum};
use hovercraft_config::Span;
use rustix::process::{Resource, Rlimit, getrlimit};

use crate::arguments::{self, Arguments};

mod keys;
mod leases;
mod lock;
mod output;
mod processes;
mod requests;
mod run;
mod script;
mod signals;
mod watchdog;

const GROUPS: &[(&str, &[&str])] = &[
    ("Keys", &["get", "put", "del", "delete", "scan"]),
    ("Atomic updates", &["cas", "incr", "append", "txn"]),
    ("Coordination", &["lease", "lock"]),
    ("History", &["watch", "compact"]),
];

const EXAMPLES: &str = "\
Examples:
  kvctl put app/color blue
  kvctl get app/ --prefix           # all keys that start with app/
  kvctl cas app/color blue green    # only if it is still blue
  kvctl lock backup -- ./backup.sh  # one process at a time";

// These three have no doc comments, because clap would replace the help of the command that they extend.
#[derive(Debug, Args)]
struct GlobalOptions {
    /// Output format. `-w json` is the same as --json.
    #[arg(short = 'w', long, global = true, value_name = "FORMAT", value_parser = ["simple", "json"])]
    #[arg(help_heading = "Global options")]
    write_out: Option<String>,
    #[arg(long, global = true, hide = true, value_parser = no_endpoints)]
    endpoints: Option<String>,
}

#[derive(Debug, Args)]
struct GetOptions {
    /// Print all keys that start with KEY, each followed by its value on the next line.
    #[arg(long, conflicts_with = "raw")]
    prefix: bool,
    /// Print only the keys.
    #[arg(long, requires = "prefix")]
    keys_only: bool,
    /// Maximum number of keys to print. Default, or with 0: all.
    #[arg(long, value_name = "N", requires = "prefix")]
    limit: Option<u32>,
    /// Which writes the read must see.
    #[arg(long, value_enum, default_value = "l")]
    consistency: Consistency,
}

#[derive(Debug, Args)]
struct PutOptions {
    /// Attach the key to this lease. The end of the lease deletes the key.
    #[arg(long, value_name = "ID")]
    lease: Option<u64>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Consistency {
    /// Linearizable: all completed writes.
    #[value(name = "l", alias = "linearizable")]
    Linearizable,
    /// Stale: those that one node has applied. It needs no leader.
    #[value(name = "s", aliases = ["serializable", "stale"])]
    Stale,
}

#[derive(Debug, Subcommand)]
enum NewCommand {
    /// Remove a key or all keys with a prefix, and print how many were removed.
    Del {
        /// The key.
        key: String,
        /// Remove all keys that start with KEY.
        #[arg(long)]
        prefix: bool,
    },
    /// Run a transaction from standard input.
    ///
    /// It prints SUCCESS if all compares hold. Otherwise it prints FAILURE, and the exit status is 1.
    #[command(after_help = script::FORMAT)]
    Txn {
        /// Prompt for each part.
        #[arg(short, long)]
        interactive: bool,
    },
    /// Manage leases. A lease ends unless it is renewed, and its end deletes its keys.
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Print each change to a key as it happens: PUT or DELETE, the key, and the value.
    Watch {
        /// The key.
        key: String,
        /// Watch all keys that start with KEY.
        #[arg(long)]
        prefix: bool,
        /// Start with the changes at this revision. Default, or with 0: the next change.
        #[arg(long, value_name = "N")]
        rev: Option<u64>,
        /// While there is no change, print PROGRESS and the revision up to which the watch is complete.
        #[arg(long)]
        progress_notify: bool,
    },
    /// Drop old changes from the history of watches, including their deleted values.
    #[command(alias = "compaction")]
    Compact {
        /// The oldest revision from which a watch can still start. Default: drop all changes so far.
        revision: Option<u64>,
    },
    /// Wait for a lock, and hold it while a command runs.
    ///
    /// The command gets the fencing token in KVCTL_LOCK_TOKEN, and the lock's lease in KVCTL_LEASE. kvctl ends with the
    /// command's exit status. If the lease is lost or cannot be renewed in time, kvctl terminates the command and ends
    /// with status 1. Without a command it prints the token, and holds the lock until it is interrupted.
    Lock(LockOptions),
}

#[derive(Debug, Args)]
struct LockOptions {
    /// The lock's name.
    name: String,
    /// How long the lock outlasts a holder that has crashed, such as 10, 500ms or 2m.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = ttl)]
    ttl: Duration,
    /// Give up with status 1 after this time. 0 tries once. Default: no limit, because --timeout is per request.
    #[arg(long, value_name = "TIME", value_parser = wait)]
    wait: Option<Duration>,
    /// Only print the holder's lease and token. The exit status is 1 if the lock is free.
    #[arg(long, conflicts_with_all = ["ttl", "wait", "program"])]
    holder: bool,
    /// The command and its arguments. Put `--` before it if it has options.
    #[arg(value_name = "COMMAND")]
    program: Vec<OsString>,
}

#[derive(Debug, Subcommand)]
enum LeaseCommand {
    /// Create a lease, and print its ID.
    Grant {
        /// The time to live, such as 60, 500ms or 2m.
        #[arg(value_parser = ttl)]
        ttl: Duration,
    },
    /// End a lease, and delete its keys.
    Revoke {
        /// The lease.
        id: u64,
    },
    /// Print a lease's remaining time.
    #[command(name = "timetolive")]
    TimeToLive {
        /// The lease.
        id: u64,
        /// Also print its keys.
        #[arg(long)]
        keys: bool,
    },
    /// Renew a lease until interrupted.
    KeepAlive {
        /// The lease.
        id: u64,
        /// Renew it once, and exit.
        #[arg(long)]
        once: bool,
    },
    /// Print the IDs of all leases.
    List,
}

/// A parsed command line.
#[derive(Debug)]
struct Invocation {
    config: PathBuf,
    group: Option<String>,
    json: bool,
    timeout: Duration,
    /// The core file limit with which kvctl was started. The command of `lock` gets it back.
    core_limit: Rlimit,
    action: Action,
}

#[derive(Debug)]
enum Action {
    Get {
        key: String,
        raw: bool,
        options: GetOptions,
    },
    /// A command that version 0 has, unless it is a put with a lease.
    Basic {
        command: arguments::Command,
        source: Source,
        lease: Option<u64>,
    },
    New(NewCommand),
}

/// Where the value to write comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Source {
    Typed,
    Stdin,
    /// The value was left out. Standard input must then have one, so that an unset shell variable is an error.
    Omitted,
}

/// The definition of the command line, for help, manual pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    let command = Arguments::command().mut_subcommands(|command| match command.get_name() {
        "get" => GetOptions::augment_args(command),
        "put" => PutOptions::augment_args(command).mut_args(|arg| match arg.get_id().as_str() {
            "value" => arg.required(false).default_value("-").hide_default_value(true),
            _ => arg,
        }),
        _ => command,
    });
    let command = NewCommand::augment_subcommands(GlobalOptions::augment_args(command));
    stdio::help::group_commands(command.after_help(EXAMPLES), GROUPS)
}

/// Runs `kvctl` with the arguments of this process.
pub fn main() -> ExitCode {
    let line: Vec<OsString> = std::env::args_os().collect();
    if let [name, socket, program, arguments @ ..] = &line[..]
        && name.as_encoded_bytes() == watchdog::NAME.to_bytes()
    {
        return watchdog::main(socket, program, arguments);
    }
    let options: Vec<_> = line.iter().take_while(|word| *word != "--").collect();
    let is_format =
        |word: &OsString| ["-wjson", "-w=json", "--write-out=json"].iter().any(|it| word == it);
    let is_pair =
        |pair: &[&OsString]| (pair[0] == "-w" || pair[0] == "--write-out") && pair[1] == "json";
    stdio::fail_in_json(
        stdio::is_json_typed()
            || options.iter().copied().any(is_format)
            || options.windows(2).any(is_pair),
    );
    stdio::run(Invocation::read(&line), 2, |invocation| {
        hovercraft_config::disable_core_dumps();
        run::run(&invocation)
    })
}

impl Invocation {
    fn read(line: &[OsString]) -> Result<Self, clap::Error> {
        // A value such as `-west` stays a value, although it begins like the option `-w`.
        let is_value = |it: Arguments| it.command.value().is_some_and(|it| it.starts_with("-w"));
        let command = || match Arguments::read(line).is_ok_and(is_value) {
            true => command().mut_arg("write_out", |arg| arg.short(None)),
            false => command(),
        };
        let matches = command().try_get_matches_from(line)?;
        let format = GlobalOptions::from_arg_matches(&matches)?.write_out;
        let json = matches.get_flag("json") || format.as_deref() == Some("json");
        let action = Action::read(&matches, line.iter().any(|word| word == "--"))?;
        if json && matches!(action, Action::Get { raw: true, .. }) {
            return Err(command()
                .error(ErrorKind::ArgumentConflict, "--raw cannot be used with JSON output"));
        }
        Ok(Self {
            config: matches.get_one("config").cloned().unwrap_or_default(),
            group: matches.get_one("group").cloned(),
            json,
            timeout: matches.get_one("timeout").copied().unwrap_or_default(),
            core_limit: getrlimit(Resource::Core),
            action,
        })
    }
}

impl Action {
    fn read(matches: &ArgMatches, is_literal: bool) -> Result<Self, clap::Error> {
        let Some((name, own)) = matches.subcommand().filter(|it| !NewCommand::has_subcommand(it.0))
        else {
            return NewCommand::from_arg_matches(matches).map(Self::New);
        };
        let command = arguments::Command::from_arg_matches(matches)?;
        command.check()?;
        if let arguments::Command::Get { key, raw } = command {
            return Ok(Self::Get { key, raw, options: GetOptions::from_arg_matches(own)? });
        }
        let is_put = name == "put";
        let source = match command.value() {
            _ if is_put && own.value_source("value") == Some(ValueSource::DefaultValue) => {
                Source::Omitted
            }
            Some("-") if !is_literal => Source::Stdin,
            _ => Source::Typed,
        };
        let lease = if is_put { PutOptions::from_arg_matches(own)?.lease } else { None };
        Ok(Self::Basic { command, source, lease })
    }
}

fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = Span::typed(text).ok().map(|span| span.0);
    let valid = ttl.filter(|ttl| (1..=kv::TTL_MAX_MS.into()).contains(&ttl.as_millis()));
    valid.ok_or_else(|| "expected a time such as 60, 500ms or 2m, from 1ms to 365 days".to_owned())
}

fn wait(text: &str) -> Result<Duration, &'static str> {
    Span::typed(text).map(|span| span.0).map_err(|_| "expected a time such as 0, 60, 500ms or 2m")
}

fn no_endpoints(_: &str) -> Result<String, &'static str> {
    Err(
        "kvctl finds the nodes in the cluster's configuration file. Use --config FILE, or set HOVERCRAFT_CONFIG",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_begin_like_the_option_for_the_format() {
        for (line, value, json) in [
            ("put k -west", "-west", false),
            ("append k -w", "-w", false),
            ("put k v -w json", "v", true),
        ] {
            let words: Vec<_> =
                ["kvctl", "--config", "f"].into_iter().chain(line.split(' ')).collect();
            let read =
                Invocation::read(&words.iter().map(OsString::from).collect::<Vec<_>>()).unwrap();
            let Action::Basic { command, .. } = &read.action else { panic!("{line}") };
            assert_eq!((command.value(), read.json), (Some(value), json), "{line}");
        }
    }
}
