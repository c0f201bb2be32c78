//! `hovercraft-ctl report`: collects diagnostic data into one text file, which the operator can review before sharing
//! it.
//!
//! The report contains no keys and no client data. A cluster.ron only names its key file, and no member is asked for
//! its state. The service's settings are hidden here, because a node shows them to an operator's key.

use core::fmt::Write as _;
use core::time::Duration;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use hovercraft_config::{HIDDEN, hide_secrets};
use hovercraft_engine::admin_client::ask_each;
use hovercraft_engine::admin_client::survey::survey;
use serde_json::Value;
use stdio::eprintln;

use super::{Context, NO_LEADER, SOME_SILENT, WRONG, get, health, say};

/// The routes that are fetched from each member, in order.
const ASKED: [&str; 8] = [
    "/livez?verbose",
    "/readyz?verbose",
    "/status",
    "/members",
    "/noticed",
    "/config",
    "/trace?last=16",
    "/metrics",
];

/// Arguments of `report`.
#[derive(Args, Clone, Debug)]
pub(super) struct ReportArgs {
    /// The output file
    #[arg(long, short, value_name = "FILE", default_value = "hovercraft-report.txt")]
    output: PathBuf,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &ReportArgs) -> u8 {
    let mut seen = survey(cli.group, cli.timeout);
    let all_nodes = seen.all_nodes(cli.group);
    let said = ask_each(&all_nodes, |&(_, admin)| Ok(ask(admin, cli.timeout)));
    let silent = said.iter().filter(|said| said.as_ref().is_ok_and(|(answers, _)| !answers));
    let silent = silent.count();

    let mut text = format!("hovercraft-ctl {}, {}", env!("CARGO_PKG_VERSION"), since_1970());
    let _ = writeln!(text, ", {}", kernel());
    section(&mut text, "hovercraft-ctl health", &health::as_text(cli, &mut seen));
    for ((id, admin), said) in all_nodes.iter().zip(said) {
        let (_, said) = said.unwrap_or_else(|error| (false, vec![error.to_string()]));
        for (path, answer) in ASKED.iter().zip(said) {
            section(&mut text, &format!("node {id}, {admin}{path}"), &answer);
        }
    }
    // A reader that closes the pipe early is not an error.
    if let Err(error) = write_private(&args.output, &text)
        && error.kind() != ErrorKind::BrokenPipe
    {
        eprintln!("{}: {error}", args.output.display());
        return WRONG;
    }
    say(&format!(
        "{}: {} KiB from {} members. It contains addresses and session IDs, so review it before you share it.\n",
        args.output.display(),
        text.len().div_ceil(1024),
        all_nodes.len()
    ));
    match silent {
        0 => 0,
        silent if silent == all_nodes.len() => NO_LEADER,
        _ => SOME_SILENT,
    }
}

/// Returns whether the member responded at all, and its responses.
fn ask(admin: SocketAddr, timeout: Duration) -> (bool, Vec<String>) {
    let (mut answers, mut said) = (false, Vec::new());
    for path in ASKED {
        match get(admin, path, timeout) {
            Ok(answer) => {
                answers = true;
                said.push(without_secrets(path, &String::from_utf8_lossy(&answer)));
            }
            Err(error) => {
                said.push(error.to_string());
                // An unreachable member should not cost eight timeouts.
                if said.len() > 1 && !answers {
                    break;
                }
            }
        }
    }
    (answers, said)
}

/// A response that cannot be parsed is left out, because it may have secrets.
fn without_secrets(path: &str, answer: &str) -> String {
    match path {
        "/config" => hide_secrets(answer).unwrap_or_else(str::to_owned),
        "/noticed" => {
            let Ok(mut noticed) = serde_json::from_str::<Value>(answer) else {
                return "the response has an unknown format".to_owned();
            };
            if let Some(settings) = noticed.pointer_mut("/machine/settings") {
                *settings = HIDDEN.into();
            }
            noticed.to_string()
        }
        _ => answer.to_owned(),
    }
}

/// Writes a file with mode 600, also if it exists. A device or a pipe keeps its mode.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    file.write_all(text.as_bytes())
}

fn section(text: &mut String, title: &str, body: &str) {
    let _ = writeln!(text, "\n== {title}\n{}", body.trim_end());
}

/// The time of the report, for finding it in the nodes' logs, which use UTC.
fn since_1970() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    format!("{} seconds since 1970", now.as_secs())
}

fn kernel() -> String {
    let version = fs::read_to_string("/proc/version").unwrap_or_default();
    let words: Vec<&str> = version.split_whitespace().take(3).collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secrets_that_a_node_of_an_earlier_release_sends_are_hidden() {
        for (path, answer) in [
            ("/config", r#"(name: "kept", groups: [(settings: "hunter2")])"#),
            ("/noticed", r#"{"kept": 1, "machine": {"settings": "hunter2"}}"#),
        ] {
            let shown = without_secrets(path, answer);
            assert!(shown.contains("kept") && !shown.contains("hunter2"), "{shown}");
            assert!(!without_secrets(path, "hunter2").contains("hunter2"));
        }
    }
}
