//! The options of `bench` that the frozen [`crate::cli::Bench`] has no field for.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser as _};
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, FromArgMatches as _, Parser, ValueEnum as _};

use super::LOAD_BESIDE;
use super::failures::Case;
use crate::cli::WhereName;

/// The value of `--where` that the frozen [`WhereName`] lacks.
const DPDK: &str = "dpdk";

/// The options of `bench` that each failure case chooses for itself.
const FIXED_BY_CASES: [&str; 13] = [
    "open",
    "modes",
    "places",
    "rounds",
    "seconds",
    "request",
    "reply",
    "nodes",
    "durability",
    "in_kernel",
    "clients",
    "sessions",
    "init",
];

/// More options of `bench`. The default is none.
#[derive(Args, Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Add a row for this many clients with one request in flight each. A client is a session, or a connection with
    /// --beside.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(2..=1_000))]
    pub clients: Vec<u32>,
    /// Also measure the three nodes that `hovercraft-ctl init` configures, on loopback: puts to kv, with client keys,
    /// encryption and the log on disk. The rows have the mode `init`.
    #[arg(long)]
    pub init: bool,
    /// With --where dpdk: the sessions that take turns to send the requests [default: 1000].
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=16_000))]
    pub sessions: Option<u32>,
    /// Whether `--where` names `dpdk`. [`crate::cli::Bench::places`] then has a placeholder for it.
    #[arg(skip)]
    pub dpdk: bool,
    /// Measure packet loss, fail-over, overload, catch-up, long replies, many clients and partial faults instead, and
    /// print each figure with its aim. Most cases need root. Exits with 1 if a case failed.
    #[arg(long, conflicts_with_all = FIXED_BY_CASES)]
    pub failures: bool,
    /// With --failures: the cases to run [default: all].
    #[arg(long, value_enum, value_delimiter = ',', requires = "failures")]
    pub cases: Vec<Case>,
    /// With --failures: multiply durations, rounds and data sizes by this factor, 0.01 to 10. The aims apply at 1 [default: 1].
    #[arg(long, value_name = "FACTOR", value_parser = scale, requires = "failures")]
    pub scale: Option<f64>,
    /// Connections to etcd, for the hidden command that loads it.
    #[arg(skip)]
    pub(super) connections: Option<u32>,
}

impl Options {
    /// Parses the program's command line as `P`, which contains [`crate::cli::Cli`], with these options added.
    ///
    /// # Errors
    ///
    /// Those of clap: a usage error, or the text of `--help`.
    pub fn parse_with<P: Parser>() -> Result<(P, Self), clap::Error> {
        let matches = augment(P::command()).try_get_matches()?;
        let options = match matches.subcommand() {
            Some(("bench", bench)) => Self::of_bench(bench)?,
            Some((LOAD_BESIDE, load)) => {
                Self { connections: load.get_one("connections").copied(), ..Self::default() }
            }
            _ => Self::default(),
        };
        Ok((P::from_arg_matches(&matches)?, options))
    }

    fn of_bench(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let dpdk = matches.get_raw("places").into_iter().flatten().any(|place| place == DPDK);
        let options = Self { dpdk, ..Self::from_arg_matches(matches)? };
        if options.sessions.is_some() && !dpdk {
            let message = "--sessions needs --where dpdk. On other networks, use --clients\n";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
        Ok(options)
    }
}

fn augment(command: clap::Command) -> clap::Command {
    let connections = clap::Arg::new("connections")
        .long("connections")
        .help("Connections to etcd that share the writes in flight")
        .value_parser(clap::value_parser!(u32).range(1..));
    command.mut_subcommand(LOAD_BESIDE, |load| load.arg(connections)).mut_subcommand(
        "bench",
        |bench| {
            // `augment_args` replaces the description with the comment on `Options`.
            let about = bench.get_about().cloned().unwrap_or_default();
            let bench = bench.mut_arg("places", with_dpdk).mut_arg("rounds", |rounds| {
                let help = format!(
                    "{}. With --where dpdk the default is 3",
                    rounds.get_help().cloned().unwrap_or_default()
                );
                rounds.default_value_if("places", DPDK, "3").help(help)
            });
            Options::augment_args(bench).about(about)
        },
    )
}

/// Lets `--where` accept [`DPDK`].
fn with_dpdk(places: clap::Arg) -> clap::Arg {
    let help = "One node on DPDK with a core to itself, beside a DPDK echo. It has its own table, and needs no root";
    let known = WhereName::value_variants().iter().filter_map(WhereName::to_possible_value);
    let parser = PossibleValuesParser::new(known.chain([PossibleValue::new(DPDK).help(help)]));
    places.value_parser(
        parser.map(|it| WhereName::from_str(&it, false).unwrap_or(WhereName::Loopback)),
    )
}

fn scale(text: &str) -> Result<f64, &'static str> {
    let factor = text.parse().ok().filter(|factor| (0.01..=10.0).contains(factor));
    factor.ok_or("must be a number from 0.01 to 10")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    fn parse(line: &str) -> Result<Options, ErrorKind> {
        let words = ["lab", "bench"].into_iter().chain(line.split_whitespace());
        let matches =
            augment(Cli::command()).try_get_matches_from(words).map_err(|error| error.kind())?;
        Options::of_bench(matches.subcommand().unwrap().1).map_err(|error| error.kind())
    }

    #[test]
    fn the_options_are_added_to_bench() {
        augment(Cli::command()).debug_assert();
        let options = parse("--failures --cases kill,replies --scale 0.5 --beside etcd").unwrap();
        assert_eq!((options.cases, options.scale), (vec![Case::Kill, Case::Replies], Some(0.5)));
        assert_eq!(parse("--clients 64").unwrap().clients, [64]);
        assert!(
            parse("--where dpdk --sessions 9").unwrap().dpdk && !parse("--where xdp").unwrap().dpdk
        );
    }

    #[test]
    fn options_that_would_be_ignored_are_rejected() {
        assert_eq!(parse("--failures --nodes 5").unwrap_err(), ErrorKind::ArgumentConflict);
        assert_eq!(parse("--sessions 9").unwrap_err(), ErrorKind::ArgumentConflict);
        assert_eq!(parse("--cases kill").unwrap_err(), ErrorKind::MissingRequiredArgument);
        assert_eq!(parse("--failures --scale 0").unwrap_err(), ErrorKind::ValueValidation);
    }
}
