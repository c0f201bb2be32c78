//! `hovercraft-ctl server`: operates the service `server` (docs/reference/server-operations.md).
//!
//! The server and its clients choose the text of its log, so all such text passes through [`printable`].

mod abort;
mod clients;
pub(super) mod export;
pub(super) mod image;
mod instances;
mod operations;
mod outcome;
mod start;
pub(super) mod trial;
mod usage;

use core::time::Duration;
use std::path::PathBuf;

use clap::Subcommand;
use hovercraft_client::Client;
use hovercraft_config::{Cluster, Member, Span};
use hovercraft_engine::admin_client::ask_each;
use hovercraft_engine::admin_client::survey::{Survey, survey};
use serde_json::{Value, json};
use server_service::control::Control;
use server_service::wire::Status;
use server_service::{HOST_FILES, OutsideData};
use stdio::eprintln;

use super::service::Failure;
use super::{Context, NO_LEADER, REFUSED, SOME_SILENT, Timeouts, WRONG, aligned, say};

#[derive(Clone, Debug, Subcommand)]
pub(super) enum ServerCommand {
    /// Show the server's state on each member, its last exit, its files outside `data`, and the end of its log
    Status,
    /// Upload an image, and start the server on it for the first time
    ///
    /// Each member first makes a trial start. The server does not start if that fails. The command returns when the
    /// server listens. If it is interrupted, repeat it to resume the upload.
    Start {
        /// The server's root directory, from `hovercraft-ctl server image`
        #[arg(long, value_name = "FILE")]
        image: PathBuf,
        /// A directory on this machine with the initial content of `data`. Default: no files
        #[arg(long, value_name = "DIRECTORY")]
        data: Option<PathBuf>,
        /// Start even if symbolic links lead out of that directory to targets that the image lacks
        #[arg(long, requires = "data")]
        allow_broken_links: bool,
    },
    /// Restart the server on all members, with the settings in force and optionally a new image
    ///
    /// All connections close, and only the server's data directory survives. The command asks for a confirmation. Each
    /// member then tries the restart on a copy of the server, and the command saves a backup. Nothing changes if either
    /// fails. A server without an image also stays if a member has other files, or if it has written files elsewhere.
    /// The command returns when the new server listens. Once the old server has its signal, the restart continues
    /// without the command.
    Restart(start::RestartArgs),
    /// Create or replace a file in the server's data directory, on all members
    ///
    /// The file is replaced as by a rename. It must fit in one request. Most servers read it only after a signal or a
    /// restart.
    Put(operations::PutArgs),
    /// Send a signal to the server's first process, on all members
    ///
    /// If the server exits, that counts as a crash. It loses its memory, and starts again on its files. The command
    /// therefore asks for a confirmation of INT, QUIT and TERM.
    Signal {
        /// HUP, INT, QUIT, USR1, USR2, TERM or WINCH
        #[arg(value_name = "NAME", value_parser = signal)]
        signal: u8,
        /// Do not ask for a confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Write the server's data directory as an ordinary directory, from the cluster or from a backup
    ///
    /// The cluster keeps running. The directory must not exist, and appears only when it is complete. Its file system
    /// must allow execution, because the command runs programs from the snapshot.
    Export(export::ExportArgs),
    /// End the entry that keeps the server busy, and restart the server on its files
    ///
    /// All connections close, and the server's memory is lost. Its files return to their state before the entry, so
    /// nothing is lost that it has written and acknowledged. The entry must have used 2 s of CPU time, and the command
    /// waits for that. It changes nothing if the entry ends first. It asks for a confirmation, and cannot save a backup
    /// of a busy server.
    Abort {
        /// Do not ask for a confirmation
        #[arg(long)]
        yes: bool,
        /// Abort even if a node cannot confirm that clients have no output of the entry. That can take back a reply
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        patience: Timeouts,
    },
    /// Test on this machine whether a server runs deterministically. It needs no cluster
    ///
    /// Three instances of the server get the same input from your client. The third is restored from its checkpoint now
    /// and then. The report names the first system call and the first output that differ.
    #[command(after_help = trial::EXAMPLE)]
    Try(trial::TryArgs),
    /// Make the image that a server runs from, or list its files. It needs no cluster
    ///
    /// An image is one file with the server's programs, libraries and other read-only files. It leaves out
    /// documentation and likely secrets. Every snapshot contains it, so keep it small.
    #[command(after_help = image::EXAMPLES)]
    Image(image::ImageArgs),
}

fn grace(text: &str) -> Result<Duration, String> {
    Ok(Span::typed(text).map_err(|error| format!("{error}; write it as 500ms or 2s"))?.0)
}

fn signal(text: &str) -> Result<u8, String> {
    const SIGNALS: [(&str, u8); 7] = [
        ("HUP", 1),
        ("INT", 2),
        ("QUIT", 3),
        ("USR1", 10),
        ("USR2", 12),
        ("TERM", 15),
        ("WINCH", 28),
    ];
    let name = text.to_ascii_uppercase();
    let found = SIGNALS.iter().find(|it| it.0 == name.strip_prefix("SIG").unwrap_or(&name));
    found.map(|it| it.1).ok_or_else(|| format!("use one of {}", SIGNALS.map(|it| it.0).join(", ")))
}

fn absolute(text: &str) -> Result<String, &'static str> {
    text.starts_with('/').then(|| text.to_owned()).ok_or("write an absolute path")
}

/// Replaces control characters, which a terminal would interpret.
fn printable(line: &str) -> String {
    line.replace(char::is_control, " ")
}

fn printable_lines<S: AsRef<str>>(lines: impl IntoIterator<Item = S>) -> Vec<String> {
    lines.into_iter().map(|line| printable(line.as_ref())).collect()
}

/// A heading with indented lines, or nothing if there are none.
fn section(heading: &str, lines: &[String]) -> String {
    let body: String = lines.iter().flat_map(|line| ["  ", line, "\n"]).collect();
    if body.is_empty() { body } else { format!("{heading}:\n{body}") }
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, command: &ServerCommand) -> u8 {
    let done = Target::find(cli).and_then(|target| match command {
        ServerCommand::Status => Ok(status(cli, &target)),
        ServerCommand::Start { image, data, allow_broken_links } => {
            start::first(cli, &target, image, data.as_deref(), *allow_broken_links)
        }
        ServerCommand::Restart(args) => start::again(cli, &target, args),
        ServerCommand::Put(args) => operations::put(cli, &target, args),
        ServerCommand::Signal { signal, yes } => operations::signal(cli, &target, *signal, *yes),
        ServerCommand::Export(args) => export::from_cluster(cli, args),
        ServerCommand::Abort { yes, force, patience } => {
            confirm(*yes, abort::LOSS, "nothing was aborted")?;
            abort::run(cli, &target, *force, patience.or(abort::DEFAULT_TIMEOUT))
        }
        // They ran before a cluster file was read.
        ServerCommand::Try(_) | ServerCommand::Image(_) => Ok(WRONG),
    });
    done.unwrap_or_else(fail)
}

/// Says what the command discards, and asks the operator, unless it has `--yes`.
fn confirm(has_yes: bool, loss: &str, refusal: &str) -> Result<(), Failure> {
    if has_yes {
        return Ok(());
    }
    eprintln!("{loss}");
    super::confirmation::ask(refusal)
}

/// Prints the message of a failure, and returns its exit code.
fn fail((code, why): Failure) -> u8 {
    eprintln!("{}", printable_lines(why.lines()).join("\n"));
    code
}

/// Prints the result of a command, and returns its exit code. `report` gets the warnings.
fn succeed(is_json: bool, mut report: Value, text: &str, warnings: Vec<String>) -> u8 {
    let warnings = printable_lines(warnings);
    if is_json {
        report["warnings"] = warnings.into();
        say(&format!("{report}\n"));
    } else {
        warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        say(&format!("{text}\n"));
    }
    0
}

/// The group with its current members, which may differ from those in the file.
struct Target {
    cluster: Cluster,
    group: usize,
    seen: Survey,
}

impl Target {
    fn find(cli: &Context<'_>) -> Result<Self, Failure> {
        let cluster = cli.cluster;
        let builder = Client::builder(cluster).group_named(&cli.group.name);
        let builder = builder.map_err(|error| (WRONG, error.to_string()))?;
        Control::of(&builder).map_err(|error| (WRONG, error.to_string()))?;
        let group = builder.get_group();
        let (mut cluster, seen) = (cluster.clone(), survey(cli.group, cli.timeout));
        cluster.groups[group] = seen.group(cli.group);
        Ok(Self { cluster, group, seen })
    }

    fn control(&self, timeout: Duration) -> Result<Control, String> {
        let builder = Client::builder(&self.cluster).group(self.group);
        let builder = builder.connect_timeout(timeout).request_timeout(timeout);
        Control::of(&builder).map_err(|error| error.to_string())
    }

    /// A client for a command that goes through the log.
    fn operator(&self, cli: &Context<'_>) -> Result<Control, Failure> {
        let (leader, _) = self.seen.leader().ok_or_else(|| super::no_leader(&self.seen))?;
        // A request may have to wait for an election, or for a step of the starting server.
        let control = self.control(cli.timeout.max(Duration::from_secs(15)));
        let control = control.map_err(|why| (WRONG, why))?;
        control.status_of(leader).map_err(|error| {
            (
                REFUSED,
                format!("cannot read the server's status: {error}. Run `hovercraft-ctl health`"),
            )
        })?;
        Ok(control)
    }
}

/// A member's status, and the files outside `data` if they are known.
type Report = (Status, Option<OutsideData>);
type Row = (u8, Result<Report, String>);

fn status(cli: &Context<'_>, target: &Target) -> u8 {
    let members = &target.cluster.groups[target.group].members;
    let ask = |member: &Member| match target.seen.error_at(member.admin) {
        Some(error) => Err(error.to_string()),
        None => {
            abort::busy(member.admin, cli.timeout).map_or(Ok(()), Err)?;
            let control = target.control(cli.timeout)?;
            let status = control.status_of(member.admin).map_err(|it| it.to_string())?;
            Ok((status, control.outside_data_of(member.admin).map_err(|it| it.to_string())?))
        }
    };
    let answers = ask_each(members, |member| Ok(ask(member)));
    let answers = answers.into_iter().map(|it| it.unwrap_or_else(|error| Err(error.to_string())));
    let rows: Vec<Row> = members.iter().map(|member| member.id.number()).zip(answers).collect();
    if cli.json {
        say(&format!("{}\n", rows.iter().map(json_of).collect::<Value>()));
    } else {
        say(&text_of(&rows));
    }
    let errors = || rows.iter().filter_map(|(_, answer)| answer.as_ref().err());
    match errors().filter(|why| !abort::is_busy(why)).count() {
        silent if silent == rows.len() => NO_LEADER,
        _ if target.seen.leader().is_none() => super::no_leader(&target.seen).0,
        0 if errors().count() > 0 => REFUSED,
        0 => 0,
        _ => SOME_SILENT,
    }
}

fn json_of((node, answer): &Row) -> Value {
    let (status, outside) = match answer {
        Ok(report) => report,
        Err(why) => return json!({"node": node, "error": printable(why)}),
    };
    json!({
        "node": node,
        "phase": status.phase.to_string(),
        "command": printable_lines(&status.command),
        "ports": status.ports,
        "image": status.image.map(hex::encode),
        "check": if status.checks_before { "before" } else { "later" },
        "needs_restart": status.needs_restart,
        "starts": status.starts,
        "crashes": status.crashes,
        "last_exit": status.last_exit.as_deref().map(printable),
        "started_index": status.started_index,
        "uptime_us": status.uptime_us,
        "proxies": status.proxies,
        "connections": status.connections,
        "pid": Some(status.process_id).filter(|&id| id != 0),
        "memory_bytes": status.usage.map(|it| it.memory),
        "memory_max": status.limits.memory,
        "disk_bytes": status.usage.map(|it| it.disk),
        "disk_max": status.limits.disk,
        "outside_data": outside.as_ref().map(|it| printable_lines(&it.paths)),
        "outside_data_omitted": outside.as_ref().map(|it| it.omitted),
        "notices": printable_lines(&status.notices),
        "log": printable_lines(&status.log),
    })
}

fn text_of(rows: &[Row]) -> String {
    let headings =
        ["node", "server", "pid", "uptime", "starts", "crashes", "proxies", "connections"];
    let (mut table, mut errors) = (vec![headings.map(str::to_owned).to_vec()], String::new());
    for (node, answer) in rows {
        let mut line = vec![node.to_string()];
        match answer {
            Ok((it, _)) => {
                let pid =
                    if it.process_id == 0 { "-".to_owned() } else { it.process_id.to_string() };
                line.extend([it.phase.to_string(), pid, format!("{}s", it.uptime_us / 1_000_000)]);
                let counts = [it.starts, it.crashes, it.proxies.into(), it.connections];
                line.extend(counts.map(|count| count.to_string()));
            }
            Err(why) => {
                line.push(if abort::is_busy(why) { "busy" } else { "no answer" }.to_owned());
                errors += &format!("node {node}: {}\n", printable(why));
            }
        }
        line.resize(headings.len(), "-".to_owned());
        table.push(line);
    }
    if !errors.is_empty() {
        errors += "Run `hovercraft-ctl health`\n";
    }
    // A node that was restored from a snapshot lacks the earlier log.
    let answers =
        rows.iter().rev().filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)));
    let newest = answers.max_by_key(|(_, (it, _))| (it.starts, it.crashes, it.log.len()));
    aligned(&table) + &errors + &newest.map(details).unwrap_or_default()
}

fn details((node, (status, outside)): (u8, &Report)) -> String {
    let (command, ports) = (printable(&status.command.join(" ")), &status.ports);
    let check = if status.checks_before { "before" } else { "later" };
    let mut text = format!("\ncommand:    {command}\nports:      {ports:?}\ncheck:      {check}\n");
    text.extend(status.image.map(|hash| format!("image:      {}\n", hex::encode(hash))));
    if status.starts > 0 {
        text += &usage::lines(status.usage, status.limits);
        text += &format!("last start: at index {}\n", status.started_index);
    }
    if let Some(exit) = &status.last_exit {
        text += &format!("last exit:  {}\n", printable(exit));
    }
    if status.needs_restart {
        text += "The settings in force differ. `hovercraft-ctl server restart` applies them.\n";
    }
    if status.starts > 0 && status.image.is_none() {
        text += &format!("warning: {HOST_FILES}\n");
    }
    if let Some(files) = outside {
        text += &section(
            "files outside `data`, which a restart cannot keep",
            &printable_lines(files.lines()),
        );
    } else if status.starts > 0 {
        text += "The files outside `data` are unknown, because the server was started before service version 3.\n";
    }
    text + &section(&format!("notices on node {node}"), &printable_lines(&status.notices))
        + &section(&format!("log on node {node}"), &printable_lines(&status.log))
}
