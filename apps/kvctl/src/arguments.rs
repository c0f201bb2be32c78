//! The global options, and the commands that are one [`Request`]. [`crate::cli`] adds the others.

use core::time::Duration;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use hovercraft_config::{Span, usual_cluster_file};
use kv::Request;

/// Reads and writes the key-value store of a cluster.
///
/// Options may come before or after the command. With --json, failures are JSON too: one object with `error` on
/// standard output. To inspect or administer the cluster itself (status, health, members, snapshots, upgrades), use
/// hovercraft-ctl.
///
/// Exit status: 0 success; 1 negative result (no such key, value mismatch, refused or failed); 2 invalid command line
/// or configuration; 3 no reply (a write may have been applied, or may still be applied).
#[derive(Clone, Debug, Parser)]
#[command(name = "kvctl", version, max_term_width = stdio::help::WIDTH)]
pub struct Arguments {
    /// Cluster configuration file. Default: the file named by HOVERCRAFT_CONFIG, else /etc/hovercraft/cluster.ron.
    #[arg(long, global = true, value_name = "FILE", default_value_os_t = usual_cluster_file(), hide_default_value = true)]
    #[arg(help_heading = "Global options")]
    pub config: PathBuf,
    /// Name of the group. Default: the first group in the file.
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub group: Option<String>,
    /// Print the result as one line of JSON.
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Timeout, such as 5, 500ms or 2m.
    #[arg(long, global = true, value_name = "TIME", default_value = "5s", value_parser = span)]
    #[arg(help_heading = "Global options")]
    pub timeout: Duration,
    /// Whether `-` came after `--`, and so is a literal value instead of standard input.
    #[arg(skip)]
    pub is_literal: bool,
    /// The operation.
    #[command(subcommand)]
    pub command: Command,
}

/// An operation on the store.
#[derive(Clone, Debug, Eq, PartialEq, Subcommand)]
pub enum Command {
    /// Print the value of a key.
    Get {
        /// The key.
        key: String,
        /// Print the exact bytes without a newline. This is the inverse of `put KEY - < FILE`.
        #[arg(long, conflicts_with = "json")]
        raw: bool,
    },
    /// Set a key to a value.
    Put {
        /// The key.
        key: String,
        /// The new value. If it is left out or `-`, it is read from standard input. `put -- KEY -` stores a literal `-`.
        #[arg(allow_hyphen_values = true)]
        value: String,
    },
    /// Remove a key. Unlike `del`, it fails if the key does not exist.
    Delete {
        /// The key.
        key: String,
    },
    /// Compare and swap: set a key only if it has the expected value.
    Cas {
        /// The key.
        key: String,
        /// The expected value and the new value, or only the new value with --absent. The new value may be `-`, as for
        /// `put`.
        #[arg(value_names = ["EXPECTED", "VALUE"], num_args = 1..=2, required = true)]
        values: Vec<String>,
        /// The key must not exist.
        #[arg(long)]
        absent: bool,
    },
    /// Append a suffix to a key's value, and print the result.
    Append {
        /// The key.
        key: String,
        /// The suffix. It may be `-`, as for `put`.
        #[arg(allow_hyphen_values = true)]
        suffix: String,
    },
    /// Increment the number stored at a key, and print the result.
    Incr {
        /// The key.
        key: String,
        /// The amount to add.
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
    },
    /// Print keys and values in key order.
    Scan {
        /// The key to start from.
        #[arg(default_value = "")]
        from: String,
        /// Maximum number of pairs to print. Default: all.
        #[arg(long, value_name = "N")]
        limit: Option<u32>,
    },
}

impl Arguments {
    /// Parses a command line, including the program name.
    ///
    /// # Errors
    ///
    /// The error from clap, which includes the message and the exit status (2, or 0 for help).
    pub fn read<T: Into<OsString> + Clone>(
        line: impl IntoIterator<Item = T>,
    ) -> Result<Self, clap::Error> {
        let line: Vec<OsString> = line.into_iter().map(Into::into).collect();
        let is_literal = line.iter().any(|word| word == "--");
        let arguments = Self { is_literal, ..Self::try_parse_from(line)? };
        arguments.command.check()?;
        Ok(arguments)
    }
}

impl Command {
    /// Checks what clap cannot.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        if let Self::Cas { values, absent, .. } = self {
            let wanted = if *absent { 1 } else { 2 };
            if values.len() != wanted {
                let message = if *absent {
                    "cas --absent needs a key and a new value, without an expected value"
                } else {
                    "cas needs a key, the expected value and the new value. Use --absent if the key must not exist"
                };
                return Err(Arguments::command().error(ErrorKind::WrongNumberOfValues, message));
            }
        }
        Ok(())
    }

    /// The value to write, as given on the command line.
    #[must_use]
    pub fn value(&self) -> Option<&str> {
        match self {
            Self::Put { value, .. } | Self::Append { suffix: value, .. } => Some(value),
            Self::Cas { values, .. } => values.last().map(String::as_str),
            _ => None,
        }
    }

    /// The request, with the value as given. A scan request covers one reply, and the caller continues after its last
    /// pair.
    #[must_use]
    pub fn request(&self) -> Request<'_> {
        self.request_with(self.value().unwrap_or_default().as_bytes())
    }

    /// The request, with `value` as the value to write, if there is one.
    #[must_use]
    pub fn request_with<'a>(&'a self, value: &'a [u8]) -> Request<'a> {
        match self {
            Self::Get { key, .. } => Request::Get { key: key.as_bytes() },
            Self::Put { key, .. } => Request::Put { key: key.as_bytes(), value },
            Self::Delete { key } => Request::Delete { key: key.as_bytes() },
            Self::Cas { key, values, absent } => {
                let expected = values.first().filter(|_| !absent).map(String::as_bytes);
                Request::CompareAndSwap { key: key.as_bytes(), expected, value }
            }
            Self::Append { key, .. } => Request::Append { key: key.as_bytes(), suffix: value },
            Self::Incr { key, by } => Request::Increment { key: key.as_bytes(), by: *by },
            Self::Scan { from, limit } => {
                Request::Scan { from: from.as_bytes(), limit: limit.unwrap_or(u32::MAX) }
            }
        }
    }
}

/// The maximum timeout.
const HOUR: Duration = Duration::from_secs(3_600);

fn span(text: &str) -> Result<Duration, String> {
    let span = Span::typed(text).ok().map(|span| span.0);
    let right = span.filter(|span| (1..=HOUR.as_nanos()).contains(&span.as_nanos()));
    right.ok_or_else(|| "expected a time such as 5, 500ms or 2m, above 0 and at most 1h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Arguments, clap::Error> {
        let words = ["kvctl", "--config", "cluster.ron"].into_iter().chain(line.split_whitespace());
        Arguments::read(words.map(str::to_owned))
    }

    #[test]
    fn every_command_stands_for_its_request() {
        let (key, value) = (&b"k"[..], &b"v"[..]);
        for (line, wanted) in [
            ("get k", Request::Get { key }),
            ("put k v", Request::Put { key, value }),
            ("put k -v", Request::Put { key, value: b"-v" }),
            ("delete k", Request::Delete { key }),
            ("cas k old v", Request::CompareAndSwap { key, expected: Some(b"old"), value }),
            ("cas --absent k v", Request::CompareAndSwap { key, expected: None, value }),
            ("append k v", Request::Append { key, suffix: value }),
            ("incr k", Request::Increment { key, by: 1 }),
            ("incr k -3", Request::Increment { key, by: -3 }),
            ("scan", Request::FULL_SCAN),
            ("scan k --limit 7", Request::Scan { from: key, limit: 7 }),
        ] {
            assert_eq!(read(line).unwrap().command.request(), wanted, "{line}");
        }
    }

    #[test]
    fn wrong_lines_end_with_status_2() {
        for line in [
            "",
            "get",
            "put k",
            "cas k v",
            "cas --absent k old v",
            "incr k many",
            "scan --limit -1",
            "get k --timeout 0",
            "get k --timeout soon",
            "drop k",
        ] {
            let error = read(line).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}: {error}");
        }
    }

    #[test]
    fn options_may_follow_the_command() {
        let arguments = read("get k --json --timeout 0.5").unwrap();
        assert!(arguments.json);
        assert_eq!(arguments.timeout, Duration::from_millis(500));
        let behind = Arguments::read(["kvctl", "get", "k", "--config", "c", "--timeout", "2m"]);
        assert_eq!(behind.unwrap().timeout, Duration::from_secs(120));
        assert_eq!(Arguments::read(["kvctl", "get", "k"]).unwrap().config, usual_cluster_file());
    }

    #[test]
    fn a_hyphen_is_standard_input_unless_it_stands_behind_two() {
        let typed =
            |line| read(line).map(|read| (read.command.value() == Some("-"), read.is_literal));
        assert_eq!(typed("put k -").unwrap(), (true, false));
        assert_eq!(typed("put -- k -").unwrap(), (true, true));
    }
}
