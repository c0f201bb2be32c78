//! `history-check`: reads histories, audits and states, prints the verdict.
//!
//! Exit code 0 = linearizable, 1 = not, 2 = undecided, 3 = the check could not be made (arguments, files).

#![forbid(unsafe_code)]

use std::fs;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use evidence::history::Operation;
use evidence::lines::Reader;
use evidence::state::NodeState;
use history_checker::{
    Audits, KnownService, Options, Truth, Verdict, check, kv_reference, restore_backup,
};
use r2p2::service::Service;
use stdio::{eprintln, print};
use synthetic::{Pace, Synthetic};

/// Checks recorded client histories of a replicated service for linearizability.
#[derive(Debug, Parser)]
#[command(name = "history-check", version)]
struct Arguments {
    /// Client histories (JSON lines). Together they must contain every operation.
    #[arg(long, required = true, num_args = 1..)]
    history: Vec<PathBuf>,
    /// Node audit files (JSON lines), one per node and incarnation.
    #[arg(long, num_args = 1..)]
    audit: Vec<PathBuf>,
    /// Final node states (JSON).
    #[arg(long, num_args = 1..)]
    state: Vec<PathBuf>,
    /// The service that the cluster ran.
    #[arg(long)]
    service: ServiceName,
    /// The backup that the cluster was started from with --restore. The histories and audits begin after it.
    #[arg(long, value_name = "FILE", conflicts_with = "no_log")]
    restore: Option<PathBuf>,
    /// Maximum reply size in bytes, as in the cluster's limits.
    #[arg(long, default_value_t = Options::default().reply_max)]
    reply_max: usize,
    /// For mode `unreplicated`, which has no log: use only the black-box check.
    #[arg(long)]
    no_log: bool,
    /// Allow a session that is not in the histories and whose writes change nothing. May be repeated.
    #[arg(long)]
    allow_session: Vec<u64>,
    /// Step limit for the black-box search.
    #[arg(long, default_value_t = Options::default().black_box_steps)]
    black_box_steps: u64,
    /// Write the verdict to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
}

/// Services that can be replayed.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ServiceName {
    /// The key-value store.
    Kv,
    /// Synthetic service times and sizes.
    Synthetic,
}

impl ServiceName {
    fn fresh(self) -> Box<dyn Service> {
        match self {
            Self::Kv => kv_reference(),
            Self::Synthetic => Box::new(Synthetic::new(Pace::NONE)),
        }
    }

    fn known(self) -> KnownService {
        match self {
            Self::Kv => KnownService::Kv,
            Self::Synthetic => KnownService::Other,
        }
    }
}

fn main() -> ExitCode {
    stdio::run(Arguments::try_parse(), 3, program)
}

fn program(arguments: Arguments) -> ExitCode {
    match run(&arguments) {
        Ok(verdict) => {
            print!("{verdict}");
            ExitCode::from(match verdict.linearizable {
                Truth::True => 0,
                Truth::False => 1,
                Truth::Undecided => 2,
            })
        }
        Err(error) => {
            eprintln!("history-check: {error:#}");
            ExitCode::from(3)
        }
    }
}

fn run(arguments: &Arguments) -> Result<Verdict> {
    stdio::can_write(&arguments.json)?;
    let mut history = Vec::new();
    for path in &arguments.history {
        read_history(path, &mut history).with_context(|| path.display().to_string())?;
    }
    let mut audits = Audits::new();
    for path in &arguments.audit {
        read_audit(path, &mut audits).with_context(|| path.display().to_string())?;
    }
    let mut states = Vec::new();
    for path in &arguments.state {
        read_states(path, &mut states).with_context(|| path.display().to_string())?;
    }
    let (mut service, mut begin) = (arguments.service.fresh(), 0);
    if let Some(path) = &arguments.restore {
        let name = || format!("--restore {}", path.display());
        let backup = fs::read(path).with_context(name)?;
        begin = restore_backup(&mut *service, backup).with_context(name)?;
    }
    let options = Options {
        begin,
        known: arguments.service.known(),
        reply_max: arguments.reply_max,
        log: !arguments.no_log,
        allowed_sessions: arguments.allow_session.clone(),
        black_box_steps: arguments.black_box_steps,
        ..Options::default()
    };
    let verdict = check(&history, &audits, &mut *service, &states, &options);
    if let Some(path) = &arguments.json {
        let json = serde_json::to_string_pretty(&verdict).context("verdict")?;
        fs::write(path, json + "\n").with_context(|| path.display().to_string())?;
    }
    Ok(verdict)
}

fn read_history(path: &Path, history: &mut Vec<Operation>) -> Result<()> {
    let mut lines = Reader::open(path)?;
    for operation in &mut lines {
        history.push(operation?);
    }
    note_if_cut(path, lines.cut());
    Ok(())
}

fn read_audit(path: &Path, audits: &mut Audits) -> Result<()> {
    let cut = audits.add_lines(path.display().to_string(), Reader::open(path)?)?;
    note_if_cut(path, cut);
    Ok(())
}

fn read_states(path: &Path, states: &mut Vec<NodeState>) -> Result<()> {
    let file = BufReader::new(fs::File::open(path)?);
    for state in serde_json::Deserializer::from_reader(file).into_iter() {
        states.push(state?);
    }
    Ok(())
}

fn note_if_cut(path: &Path, cut: bool) {
    if cut {
        eprintln!("history-check: {}: last line unfinished, left out", path.display());
    }
}
