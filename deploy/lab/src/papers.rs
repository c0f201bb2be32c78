//! `hovercraft-lab figures`: runs the experiments of the crate `figures`, and writes CSV files and plots.
//!
//! ```text
//! simulated ───────────────────────────────────────────┬─> results ─> plot
//! testbed (namespaces, or hosts_file) ─> loads ────────┘
//!                                         └─> deployment ─> host ─> child
//! ```
//!
//! Invariants:
//! 1. A figure's files are rewritten after each of its experiments, so an interruption loses no result (results.rs).
//! 2. Every plot and CSV row says how it was obtained. An experiment that failed or was skipped is listed.
//! 3. Processes and files on a host do not outlive this command, even if it is killed (host.rs).

mod child;
mod deployment;
mod host;
mod hosts_file;
mod loads;
mod plot;
mod results;
mod simulated;
mod testbed;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args, ValueEnum, value_parser};
use figures::{Figure, Setting};
use stdio::eprintln;

use self::hosts_file::HostsFile;
use self::loads::Runner;
use self::results::{Method, Results, Selected};
use self::testbed::Testbed;
use crate::ffi;

/// The figures in which link rates decide. The others depend on CPU time, which namespaces share.
const BANDWIDTH_BOUND: [&str; 2] = ["hovercraft-8", "hovercraft-10"];

/// The link rate in the HovercRaft paper, in Mbit/s.
const PAPER_LINK_MBIT: u32 = 10_000;

/// The p99 limit in the HovercRaft paper, in microseconds.
const PAPER_SLO_US: u32 = 500;

/// Reproduce the figures of the HovercRaft and Electrode papers.
///
/// Writes NAME.csv and NAME.svg for each figure, with the published numbers beside the measured ones. The files are
/// updated after each experiment. docs/reference/papers.md describes the figures and the hosts file.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("method").required(true).args(["simulated", "namespaces", "hosts"])))]
pub struct Options {
    /// Run real replicas in virtual time, with the CPU costs of this machine. Uses all cores.
    #[arg(long)]
    simulated: bool,
    /// Run real processes in network namespaces with slow links. Shows hovercraft-8 and hovercraft-10. Needs root.
    #[arg(long)]
    namespaces: bool,
    /// Run real processes over ssh, on the hosts that this file lists.
    #[arg(long, value_name = "FILE")]
    hosts: Option<PathBuf>,
    /// Run only these figures.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = names())]
    only: Vec<String>,
    /// Run only one setting [default: both].
    #[arg(long, value_enum)]
    setting: Option<SettingName>,
    /// Run short experiments that only check the procedure.
    #[arg(long)]
    quick: bool,
    /// Directory for the results. Files of the same figures in it are replaced.
    #[arg(long, value_name = "DIR", default_value = "figures")]
    output: PathBuf,
    /// Directory with the other programs [default: this program's directory].
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// With --simulated: use these costs from `hovercraft-bench --costs` instead of measuring them.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["namespaces", "hosts"])]
    costs: Option<PathBuf>,
    /// With --simulated: the simulator [default: `hovercraft-sim` among the programs].
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["namespaces", "hosts"])]
    simulator: Option<PathBuf>,
    /// With --namespaces: the rate of each node's link. The paper's p99 limit is stretched to match.
    #[arg(long, value_name = "MBIT", default_value_t = 10, value_parser = value_parser!(u32).range(5..=1_000), conflicts_with_all = ["simulated", "hosts"])]
    link_mbit: u32,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SettingName {
    /// The product's defaults.
    Shipped,
    /// As in the paper: one request per datagram, and no retry after a refusal.
    Paper,
}

fn names() -> PossibleValuesParser {
    PossibleValuesParser::new(figures::all(Setting::Shipped).iter().map(|figure| figure.name))
}

impl Options {
    /// The path of a program, which must exist. `package` builds it.
    fn program(&self, name: &str, package: &str) -> anyhow::Result<PathBuf> {
        let path = match &self.programs {
            Some(directory) => std::path::absolute(directory)?.join(name),
            None => std::env::current_exe()?.with_file_name(name),
        };
        ensure!(
            path.is_file(),
            "{} is missing. Build it with `cargo build --release -p {package}`, or give its directory with --programs",
            path.display()
        );
        Ok(path)
    }

    /// The chosen figures, each in the chosen settings.
    fn selection(&self) -> Vec<Selected> {
        let settings = match self.setting {
            Some(SettingName::Shipped) => vec![Setting::Shipped],
            Some(SettingName::Paper) => vec![Setting::Paper],
            None => vec![Setting::Shipped, Setting::Paper],
        };
        let is_chosen =
            |figure: &Figure| self.only.is_empty() || self.only.iter().any(|it| it == figure.name);
        let mut selection: Vec<Selected> = Vec::new();
        for setting in settings {
            for figure in figures::all(setting).into_iter().filter(is_chosen) {
                match selection.iter_mut().find(|known| known.figure().name == figure.name) {
                    Some(known) => known.variants.push((setting, figure)),
                    None => selection.push(Selected { variants: vec![(setting, figure)] }),
                }
            }
        }
        selection
    }
}

/// Runs the command. The exit status is 1 if an experiment failed or none could run, and 128 + N after signal N.
///
/// # Errors
///
/// If the experiments cannot be prepared, or a result cannot be written.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    ffi::catch_signals()?;
    let output = &options.output;
    std::fs::create_dir_all(output)
        .with_context(|| format!("--output: cannot create the directory {}", output.display()))?;
    let results = if options.simulated { simulated::run(options) } else { run_processes(options) };
    if let Some(signal) = ffi::caught() {
        eprintln!("interrupted. The results so far are in {}", output.display());
        return Ok(ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX)));
    }
    Ok(if results?.conclude() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_processes(options: &Options) -> anyhow::Result<Results> {
    let mut selection = options.selection();
    let testbed = if let Some(file) = &options.hosts {
        Testbed::over_ssh(&HostsFile::load(file)?, options, &selection)?
    } else {
        keep_bandwidth_bound(&mut selection, options)?;
        Testbed::in_namespaces(options, &selection)?
    };
    let method = Method {
        describe: &|selected| testbed.describe(selected),
        published_scale: testbed.link_scale(),
        slo_us: f64::from(PAPER_SLO_US) * testbed.slo_scale,
    };
    let mut results = Results::new(options, selection, &method);
    let mut runner = Runner::new(&testbed, options.quick);
    for experiment in results.experiments() {
        let outcome = runner.run(&experiment);
        crate::wait::check_interrupt()?;
        results.record(experiment, outcome)?;
    }
    Ok(results)
}

/// Removes the figures that namespaces cannot show, and names them.
fn keep_bandwidth_bound(selection: &mut Vec<Selected>, options: &Options) -> anyhow::Result<()> {
    let names = selection.iter().map(|selected| selected.figure().name);
    let others: Vec<&str> = names.filter(|name| !BANDWIDTH_BOUND.contains(name)).collect();
    if !others.is_empty() {
        let reason = format!(
            "--namespaces cannot show {}: all nodes would share this machine's cores. Use --simulated or --hosts",
            others.join(", ")
        );
        ensure!(options.only.is_empty(), reason);
        eprintln!("{reason}");
    }
    selection.retain(|selected| BANDWIDTH_BOUND.contains(&selected.figure().name));
    Ok(())
}

/// The name of an enum's variant in JSON, which is also its name in cluster.ron.
fn word(value: impl serde::Serialize) -> String {
    let value = serde_json::to_value(value).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}
