//! The complete command line.
//!
//! [`Arguments`] is a released struct and cannot get new fields, so later options are in [`Options`].

use core::time::Duration;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Args, Command, CommandFactory, FromArgMatches, Parser};

use crate::agent::listener::AgentArguments;
use crate::agent::roles::Agents;
use crate::cli::Arguments;
use crate::help;
use crate::output::html::ReportArguments;
use crate::phases::parse_duration;
use crate::search::{FIRST_RATE, Sweep};
use crate::slo::Slo;
use crate::traffic::Traffic;
use crate::workload::mix::{is_papers_ycsb, is_retwis, is_ycsb};
use crate::workload::retwis;

/// The duration of a step without `--duration`.
const STEP_DURATION: Duration = Duration::from_secs(3);

/// YCSB's record size in bytes, and the number of records in the HovercRaft paper.
const YCSB_VALUE: u32 = 1_000;
const PAPERS_KEYS: u32 = 1_000_000;

// A doc comment here would replace the program's description in the help.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Options {
    /// Measure a latency-throughput curve at the rates FROM, FROM+STEP and so on up to TO, such as 10k:100k:10k.
    #[arg(
        long,
        value_name = "FROM:TO:STEP",
        conflicts_with_all = ["rate", "open", "phases", "phase_file", "history"],
        help_heading = help::SEARCH
    )]
    pub(crate) sweep: Option<Sweep>,
    /// A latency objective, such as p99:500us. With --rate or --open, it decides the exit status. With --sweep, each
    /// rate gets a verdict. Otherwise lancet searches for the highest rate that meets it.
    #[arg(long, value_name = "pN:LIMIT", help_heading = help::SEARCH)]
    pub(crate) slo: Option<Slo>,
    /// Double the duration until the 95 % confidence interval of p99, or of the SLO's percentile, is within this
    /// distance of the value, such as 10%. In a search, the width of the final bracket instead (default: 5%).
    #[arg(
        long,
        value_name = "PERCENT",
        value_parser = parse_precision,
        conflicts_with_all = ["phases", "phase_file", "history"],
        help_heading = help::SEARCH
    )]
    pub(crate) precision: Option<f64>,
    /// The longest duration to which a step is doubled. Default: 32 times --duration to reach --precision, and 4 times
    /// to reach a verdict in a sweep or search.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    #[arg(help_heading = help::SEARCH)]
    pub(crate) max_duration: Option<Duration>,
    /// Write a row for each phase or step to this file, as CSV.
    #[arg(long, value_name = "FILE", help_heading = help::OUTPUT)]
    pub(crate) csv: Option<PathBuf>,
    /// Write the latencies to this file, as an HDR histogram interval log in nanoseconds.
    #[arg(long, value_name = "FILE", help_heading = help::OUTPUT)]
    pub(crate) hdr: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) traffic: Traffic,
    #[command(flatten)]
    pub(crate) agents: Agents,
    #[command(flatten)]
    pub(crate) subnet: crate::dpdk::Subnet,
    #[arg(skip)]
    pub(crate) is_search: bool,
    /// The device given to `--rdma` before `--`.
    #[arg(skip)]
    pub(crate) rdma: Option<String>,
}

/// What the command line asks for.
pub(crate) enum Task {
    Load(Box<Arguments>, Box<Options>),
    Agent(AgentArguments),
    Report(ReportArguments),
}

/// The back end's arguments, which precede `--`.
#[derive(Default)]
struct BackEnd {
    dpdk: Option<Vec<String>>,
    xdp: Option<String>,
}

pub(crate) fn command() -> Command {
    Options::augment_args(Arguments::command())
        .mut_arg("rate", |rate| rate.required_unless_present_any(["sweep", "slo"]))
        .override_usage(help::USAGE)
        .after_help(help::AFTER_HELP)
        .subcommand(AgentArguments::command())
        .subcommand(ReportArguments::command())
        .subcommand_negates_reqs(true)
        .args_conflicts_with_subcommands(true)
        .disable_help_subcommand(true)
}

impl Task {
    /// Parses a command line, including the program name. For a sweep or search, the arguments describe its first step.
    pub(crate) fn parse(mut words: Vec<OsString>) -> Result<Self, clap::Error> {
        let rdma = take_named(&mut words, "--rdma", ("device", "mlx5_0"))?;
        let BackEnd { dpdk, xdp } =
            if rdma.is_some() { BackEnd::default() } else { take_back_end(&mut words)? };
        let matches = command().try_get_matches_from(words)?;
        let conflict = |text| Err(command().error(ErrorKind::ArgumentConflict, text));
        match matches.subcommand() {
            Some(("agent", agent)) => {
                let mut agent = AgentArguments::from_arg_matches(agent)?;
                (agent.dpdk, agent.xdp, agent.rdma) = (dpdk, xdp, rdma);
                let wrong = agent.subnet.conflict(agent.dpdk.is_some(), agent.from);
                return wrong.map_or(Ok(Self::Agent(agent)), conflict);
            }
            Some((_, report)) => {
                return ReportArguments::from_arg_matches(report).map(Self::Report);
            }
            None => {}
        }
        let mut arguments = Arguments { dpdk, xdp, ..Arguments::from_arg_matches(&matches)? };
        let mut options = Options { rdma, ..Options::from_arg_matches(&matches)? };
        let is_default = |name| matches.value_source(name) == Some(ValueSource::DefaultValue);
        if is_ycsb(&arguments.workload) && is_default("value") {
            arguments.value = YCSB_VALUE;
        }
        if is_papers_ycsb(&arguments.workload) && is_default("keys") {
            arguments.keys = PAPERS_KEYS;
        }
        if is_retwis(&arguments.workload) {
            arguments.keys = if is_default("keys") { retwis::KEYS } else { arguments.keys };
            arguments.value = if is_default("value") { retwis::VALUE } else { arguments.value };
        }
        if let Some(text) = options.subnet.conflict(arguments.dpdk.is_some(), arguments.from) {
            return conflict(text);
        }
        if options.rdma.is_some() {
            let is_many = arguments.threads != 1 || *arguments.sessions.get_or_insert(1) != 1;
            if is_many || !options.traffic.server.is_empty() || matches.contains_id("list") {
                return conflict(
                    "--rdma supports one thread with one R2P2 session: omit --threads, --sessions and --server. With --agent, give --rdma to the agents",
                );
            }
        }
        if options.shares_a_file_with(&arguments) {
            return conflict("--csv and --hdr each need a file that no other option writes");
        }
        if let Some(sweep) = &options.sweep {
            arguments.rate = Some(sweep.first());
        } else if arguments.rate.is_none() && arguments.open.is_none() {
            let Arguments { phases, phase_file, history, .. } = &arguments;
            if phases.is_some() || phase_file.is_some() || history.is_some() {
                return conflict(
                    "a search cannot use phases or --history: add --rate to test one rate",
                );
            }
            (arguments.rate, options.is_search) = (Some(FIRST_RATE), true);
        }
        if options.has_steps() || options.precision.is_some() {
            let duration = *arguments.duration.get_or_insert(STEP_DURATION);
            if options.max_duration.is_some_and(|max| max < duration) {
                return conflict(
                    "--max-duration must not be below --duration, which is 3s by default",
                );
            }
        } else if options.max_duration.is_some() {
            return conflict("--max-duration needs --precision, --sweep or a search");
        }
        Ok(Self::Load(Box::new(arguments), Box::new(options)))
    }
}

impl Options {
    /// Whether one output would overwrite another.
    fn shares_a_file_with(&self, arguments: &Arguments) -> bool {
        let files = [&self.csv, &self.hdr, &arguments.json, &arguments.history]
            .map(|file| std::path::absolute(file.as_ref()?).ok());
        (0..2).any(|index| files[index].is_some() && files[index + 1..].contains(&files[index]))
    }

    /// Whether several rates are measured.
    pub(crate) fn has_steps(&self) -> bool {
        self.sweep.is_some() || self.is_search
    }
}

impl Arguments {
    /// Parses a command line, including the program name: `lancet [--xdp NIC -- | --dpdk EAL… --] …`, as for a node.
    ///
    /// # Errors
    ///
    /// The error from clap, which may be the text of `--help`.
    pub fn of(words: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut words: Vec<OsString> = words.into_iter().collect();
        let BackEnd { dpdk, xdp } = take_back_end(&mut words)?;
        Ok(Self { dpdk, xdp, ..Self::try_parse_from(words)? })
    }
}

/// Removes `--xdp NIC --` or `--dpdk EAL… --` from the start of a command line.
fn take_back_end(words: &mut Vec<OsString>) -> Result<BackEnd, clap::Error> {
    let (mut eal, xdp) = (None, take_named(words, "--xdp", ("NIC", "eth0"))?);
    if words.get(1).is_some_and(|word| word == "--dpdk") {
        let wrong = || {
            let text = "--dpdk: the EAL arguments must end with `--`: lancet --dpdk EAL… -- --config FILE …";
            Arguments::command().error(ErrorKind::MissingRequiredArgument, text)
        };
        let end = words.iter().position(|word| word == "--").ok_or_else(wrong)?;
        let taken: Vec<OsString> = words.drain(1..=end).collect();
        let taken = &taken[1..taken.len() - 1];
        eal = Some(taken.iter().map(|word| word.to_string_lossy().into_owned()).collect());
    }
    Ok(BackEnd { dpdk: eal, xdp })
}

/// Removes `OPTION [NAME] --` from the start of a command line, and returns the name.
fn take_named(
    words: &mut Vec<OsString>,
    option: &str,
    (kind, example): (&str, &str),
) -> Result<Option<String>, clap::Error> {
    if words.get(1).is_none_or(|word| word != option) {
        return Ok(None);
    }
    let wrong = || {
        let text = format!(
            "{option}: expected an optional {kind} name and then `--`: lancet {option} {example} -- --config FILE …"
        );
        Arguments::command().error(ErrorKind::MissingRequiredArgument, text)
    };
    let end = words.iter().position(|word| word == "--").filter(|&end| end <= 3);
    let taken: Vec<OsString> = words.drain(1..=end.ok_or_else(wrong)?).collect();
    let name = taken.get(1).filter(|word| *word != "--");
    Ok(Some(name.map_or_else(String::new, |name| name.to_string_lossy().into_owned())))
}

fn parse_precision(text: &str) -> Result<f64, &'static str> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.1..=100.0).contains(percent));
    percent.map(|percent| percent / 100.0).ok_or("write a percentage from 0.1% to 100%, as in 10%")
}
