//! `cargo xtask sim`, `plant`, `load`, `progress` and `reads`, and the experiments of
//! `hovercraft-lab figures --simulated`.
#![forbid(unsafe_code)]

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand, ValueEnum};
use figures::costs::Costs;
use hovercraft::replica::Mode;
use hovercraft_sim::batch::{Extent, Totals, run_all, run_seeds};
use hovercraft_sim::coverage::APPLIED_TWICE;
use hovercraft_sim::experiment::{self, Effort, Readers};
use hovercraft_sim::faults::Plan;
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::load::Span;
use hovercraft_sim::load::{redis, studies};
use hovercraft_sim::plants::{Planted, known_seeds, look_for, run_scenario};
use hovercraft_sim::report::Report;
use hovercraft_sim::run::run_plan;
use hovercraft_sim::timed::{Setup, cases};
use hovercraft_sim::{machines, store};
use hovercraft_sim_core::recoveries::Recoveries;
use hovercraft_sim_core::shrink::shrink;
use planted::Plant;
use stdio::{eprint, eprintln, println};

#[derive(Debug, Parser)]
#[command(
    name = "xtask",
    about = "Deterministic fault simulator, with planted bugs that test its checks"
)]
struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Simulate whole clusters under faults, one run per seed
    Run(RunArguments),
    /// Plant each bug in turn, and detect it with its scripted scenario or with a random seed
    Plant(PlantArguments),
    /// Measure throughput and latency at and above saturation, in virtual time
    Load(LoadArguments),
    /// Check latency, throughput and catch-up under loss, overload and slow links, in virtual time
    Progress(ProgressArguments),
    /// Run one experiment of the papers' figures in virtual time. Reads it as JSON from standard input, and prints its
    /// points as JSON
    Experiment(ExperimentArguments),
    /// Measure the capacity for linearizable reads with 1, 3, 5 and 7 nodes, in virtual time
    Reads(ReadsArguments),
}

#[derive(Debug, Parser)]
struct ReadsArguments {
    /// CPU costs that `hovercraft-bench --costs FILE` wrote [default: those of the reference machine]
    #[arg(long, value_name = "FILE")]
    costs: Option<PathBuf>,
    /// The service's time for a read, in nanoseconds, up to 10,000
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(..=10_000))]
    service_ns: u16,
}

#[derive(Debug, Parser)]
struct ExperimentArguments {
    /// CPU costs that `hovercraft-bench --costs FILE` wrote [default: those of the reference machine]
    #[arg(long, value_name = "FILE")]
    costs: Option<PathBuf>,
    /// Run fewer and shorter steps, for coarse results
    #[arg(long)]
    quick: bool,
}

#[derive(Debug, Parser)]
struct ProgressArguments {
    /// Seed for arrivals and packet loss
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run only this case
    #[arg(long, value_parser = cases::ALL.map(|(name, _)| name))]
    case: Option<String>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Service {
    /// Basic keys and values, with all kinds of clients. It tests the protocol most thoroughly
    Kv,
    /// The shipped store with leases, locks, watches, transactions, an observer, upgrades and restores
    Store,
    /// A machine that reports its timers, session events and streams, in the same runs as the store
    Probe,
}

#[derive(Debug, Parser)]
struct RunArguments {
    /// The service that the nodes run
    #[arg(long, value_enum, default_value_t = Service::Kv)]
    service: Service,
    /// Number of seeds [default: 1000, or unlimited with --minutes]
    #[arg(long)]
    seeds: Option<u64>,
    /// First seed. Seeds are independent, so a run can continue where another ended
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Number of threads [default: one per core]
    #[arg(long)]
    threads: Option<usize>,
    /// Run only the seeds whose nodes have disks (one third)
    #[arg(long)]
    disks: bool,
    /// Run only the seeds whose nodes use BPF offload
    #[arg(long)]
    kernel: bool,
    /// Run only the seeds whose clients have keys (one eighth)
    #[arg(long)]
    closed: bool,
    /// Run only the seeds with ordered sessions (one seventh)
    #[arg(long)]
    ordered: bool,
    /// Run only the seeds with ReadIndex reads (one third)
    #[arg(long)]
    read_index: bool,
    /// Stop after this many failures
    #[arg(long, default_value_t = 1)]
    failures: usize,
    /// Stop after this many minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// Maximum number of runs for shrinking a failure. 0 disables shrinking
    #[arg(long, default_value_t = 300)]
    shrink: u32,
    /// Fail if a named state was never reached. Intended for long runs
    #[arg(long)]
    all_states: bool,
    /// Fail if more than this percentage of the runs needs over three election timeouts to serve again under lasting
    /// faults. A small sample may exceed it by three standard deviations
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    slow_max: Option<u8>,
    /// Write the totals to this file as JSON
    #[arg(long)]
    json: Option<PathBuf>,
}

#[derive(Debug, Parser)]
struct PlantArguments {
    /// Plant only this bug [default: all except those that need the model checker]
    #[arg(long)]
    bug: Option<String>,
    /// Plant only every Nth bug, always the same ones
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..), conflicts_with = "bug")]
    one_of: u8,
    /// Search random seeds for the bugs that have a scripted scenario too. Some need thousands of seeds
    #[arg(long)]
    no_scenarios: bool,
    /// Plant only the bugs that have a scripted scenario
    #[arg(long, conflicts_with = "no_scenarios")]
    only_scenarios: bool,
    /// First seed. It also selects the timing of the scenarios
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Maximum number of seeds per bug
    #[arg(long, default_value_t = 3_000)]
    seeds: u64,
    /// JSON table of an earlier run. The seed that detected each bug is tried first
    #[arg(long, value_name = "FILE")]
    known: Option<PathBuf>,
    /// Number of threads [default: one per core]
    #[arg(long)]
    threads: Option<usize>,
    /// Write the table to this file as JSON
    #[arg(long)]
    json: Option<PathBuf>,
}

#[derive(Debug, Parser)]
struct LoadArguments {
    /// Seed for request arrivals and contents
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Simulate 15 seconds of packet loss instead of one minute
    #[arg(long)]
    short: bool,
    /// Show the parts of each run
    #[arg(long)]
    parts: bool,
    /// Only compute the Redis throughput, from the output of `hovercraft-lab bench-redis --json`
    #[arg(long, value_name = "FILE", exclusive = true)]
    redis: Option<PathBuf>,
    /// Write the tables to this file as JSON
    #[arg(long)]
    json: Option<PathBuf>,
}

fn main() -> ExitCode {
    stdio::run(Arguments::try_parse(), 2, program)
}

fn program(arguments: Arguments) -> ExitCode {
    let ended = match arguments.what {
        What::Run(arguments) => run(&arguments),
        What::Plant(arguments) => plant(&arguments),
        What::Load(arguments) => load(&arguments),
        What::Progress(arguments) => Ok(progress(&arguments)),
        What::Experiment(arguments) => run_experiment(&arguments),
        What::Reads(arguments) => reads(&arguments),
    };
    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn threads(asked: Option<usize>) -> usize {
    asked.or_else(|| std::thread::available_parallelism().ok().map(usize::from)).unwrap_or(1)
}

fn run(arguments: &RunArguments) -> Result<bool> {
    let extent = Extent {
        from: arguments.from,
        seeds: arguments.seeds.unwrap_or(if arguments.minutes.is_some() {
            u64::MAX
        } else {
            1_000
        }),
        threads: threads(arguments.threads),
        failures_max: arguments.failures,
        time_max: arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes)),
    };
    let began = Instant::now();
    let (option, simulation) = match arguments.service {
        Service::Kv => ("", None),
        Service::Store => (" --service store", Some(store::simulation())),
        Service::Probe => (" --service probe", Some(machines::simulation())),
    };
    let draw = |seed| simulation.as_ref().map_or_else(|| Knobs::draw(seed), |it| it.draw(seed));
    let run = |knobs: &Knobs, plan: &Plan| {
        simulation.as_ref().map_or_else(|| run_plan(knobs, plan), |it| it.run_plan(knobs, plan))
    };
    let run_wanted = |seed| {
        let (knobs, plan) = draw(seed);
        let is_wanted = (!arguments.disks || knobs.disk.is_some())
            && (!arguments.closed || knobs.closed)
            && (!arguments.kernel || knobs.kernel)
            && (!arguments.ordered || hovercraft_sim::ordered::is_in(seed))
            && (!arguments.read_index || hovercraft_sim::read_index::is_in(seed));
        is_wanted.then(|| run(&knobs, &plan))
    };
    let totals = run_seeds(&extent, &run_wanted, &mut |totals| {
        if io::stderr().is_terminal() {
            eprint!("\r{} seeds, {} failed ", totals.seeds, totals.failures.len());
        }
    });
    eprintln!();
    let report = Report::new(arguments.from, &totals, began.elapsed());
    println!("{report}");
    if let Some(path) = &arguments.json {
        report.write(path)?;
    }
    for (seed, outcome) in &totals.failures {
        let (knobs, plan) = draw(*seed);
        println!("\nseed {seed} FAILED; again: cargo xtask sim{option} --from {seed} --seeds 1");
        println!("{}", shrink(&knobs, &plan, outcome.clone(), &run, arguments.shrink));
    }
    let recoveries = Recoveries::of(&totals.coverage);
    println!("{recoveries}");
    let exceeded = arguments.slow_max.filter(|&percent| recoveries.exceed(percent));
    if let Some(percent) = exceeded {
        println!("FAILED: --slow-max allows {percent} %");
    }
    Ok(totals.failures.is_empty()
        && exceeded.is_none()
        && !(arguments.all_states && misses_states(&totals, arguments.service)))
}

fn misses_states(totals: &Totals, service: Service) -> bool {
    let mut missed: Vec<_> = match service {
        Service::Kv => totals.coverage.all().collect(),
        Service::Store | Service::Probe => totals.coverage.declared().collect(),
    };
    // The store's streams stay open.
    let is_optional = |state| {
        state == APPLIED_TWICE
            || (service == Service::Store && state == "listeners_of_closed_streams")
    };
    missed.retain(|&(state, times)| times == 0 && !is_optional(state));
    for (state, _) in &missed {
        println!("never reached: {state}");
    }
    !missed.is_empty()
}

fn plant(arguments: &PlantArguments) -> Result<bool> {
    if !planted::CAN_PLANT {
        bail!("this build cannot plant bugs: run it as `cargo xtask plant`");
    }
    let wanted = |plant: &&Plant| match &arguments.bug {
        Some(bug) => plant.name() == bug,
        None => !plant.is_for_model(),
    };
    let plants = Plant::ALL.iter().filter(wanted).step_by(arguments.one_of.into());
    let plants: Vec<Plant> = plants.copied().collect();
    if plants.is_empty() {
        let names: Vec<_> = Plant::ALL.iter().map(|plant| plant.name()).collect();
        bail!("unknown bug name. Known bugs: {}", names.join(", "));
    }
    let threads = threads(arguments.threads);
    println!("{:14} {:18} {:10} {:>6}  by", "bug", "sentence", "", "seeds");
    let known = arguments.known.as_deref().map(known_seeds).transpose()?.unwrap_or_default();
    let (mut table, mut clean) = (Vec::new(), true);
    for plant in plants {
        let known = known.get(plant.name()).copied();
        let scripted = (!arguments.no_scenarios).then(|| run_scenario(plant, arguments.from));
        let planted = match scripted.flatten() {
            Some((planted, Ok(()))) => planted,
            Some((planted, Err(violation))) => {
                println!("the scenario of {} fails with nothing planted: {violation}", planted.bug);
                clean = false;
                planted
            }
            None if arguments.only_scenarios => continue,
            None => look_for(plant, known, arguments.from, arguments.seeds, threads),
        };
        print_row(&planted);
        table.push(planted);
    }
    clean &= is_clean_without(&table);
    print_summary(&table);
    if let Some(path) = &arguments.json {
        let text = serde_json::to_string_pretty(&table).context("the table as JSON")?;
        std::fs::write(path, text).with_context(|| path.display().to_string())?;
    }
    Ok(clean && !table.is_empty() && table.iter().all(Planted::is_right))
}

/// Accounts for every bug, including those that this run did not plant.
fn print_summary(table: &[Planted]) {
    let passed = table.iter().filter(|planted| planted.is_right()).count();
    println!(
        "{} of {} bugs planted, {passed} with the expected result",
        table.len(),
        Plant::ALL.len()
    );
    for (is_for_model, reason) in
        [(true, "left to the model checker's tests"), (false, "not selected")]
    {
        let plants = Plant::ALL.iter().filter(|plant| plant.is_for_model() == is_for_model);
        let mut names: Vec<_> = plants.map(|plant| plant.name()).collect();
        names.retain(|name| table.iter().all(|planted| planted.bug != *name));
        if !names.is_empty() {
            println!("{reason}: {}", names.join(", "));
        }
    }
}

fn print_row(planted: &Planted) {
    let found = match (planted.covered, planted.is_right()) {
        (Some(_), true) => "covered",
        (Some(_), false) => "NOT COVERED",
        (None, true) => "found",
        (None, false) => "NOT FOUND",
    };
    let times = planted.covered.map(|times| format!("the rule behind it decided {times} times"));
    println!(
        "{:14} {:18} {found:10} {:>6}  {} ({:.1} s): {}",
        planted.bug,
        planted.sentence,
        if planted.seeds == 0 { "-".to_owned() } else { planted.seeds.to_string() },
        planted.by.unwrap_or("-"),
        planted.took.as_secs_f64(),
        planted.text.as_deref().or(times.as_deref()).unwrap_or("-")
    );
}

/// The seeds by which bugs were found pass without any.
fn is_clean_without(table: &[Planted]) -> bool {
    let mut seeds: Vec<u64> = table.iter().filter_map(|planted| planted.seed).collect();
    seeds.sort_unstable();
    seeds.dedup();
    let mut clean = true;
    for &from in &seeds {
        let extent = Extent { from, seeds: 1, threads: 1, failures_max: 1, time_max: None };
        for (seed, outcome) in run_all(&extent, |_| {}).failures {
            clean = false;
            println!("seed {seed} fails with nothing planted: {:?}", outcome.found);
        }
    }
    let ended = if clean { "all pass" } else { "NOT CLEAN" };
    println!("{} seeds that found them, with nothing planted: {ended}", seeds.len());
    clean
}

fn load(arguments: &LoadArguments) -> Result<bool> {
    if let Some(path) = &arguments.redis {
        let json = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        println!("{}", redis::table(&json).with_context(|| path.display().to_string())?);
        return Ok(true);
    }
    let all = if arguments.short {
        studies::all_losing_for(arguments.seed, Duration::from_secs(15))
    } else {
        studies::all(arguments.seed)
    };
    for study in &all {
        println!("{}", study.name);
        println!("{:17} {}", "", Span::TITLES);
        for row in &study.rows {
            println!("{:17} {}", row.name, row.whole);
            for part in row.parts.iter().filter(|_| arguments.parts) {
                println!("{:17} {part}", "");
            }
        }
        println!("{}: {}\n", study.bound, if study.holds { "holds" } else { "DOES NOT HOLD" });
    }
    println!(
        "{}(of a recorded run of `hovercraft-lab bench-redis`; --redis takes another)",
        redis::table(redis::MEASURED)?
    );
    if let Some(path) = &arguments.json {
        let text = serde_json::to_string_pretty(&all).context("the tables as JSON")?;
        std::fs::write(path, text).with_context(|| path.display().to_string())?;
    }
    Ok(all.iter().all(|study| study.holds))
}

fn progress(arguments: &ProgressArguments) -> bool {
    let mut holds = true;
    let is_wanted = |name: &str| arguments.case.as_ref().is_none_or(|case| case == name);
    for (name, run) in cases::ALL.into_iter().filter(|(name, _)| is_wanted(name)) {
        for (word, mode) in [("hovercraft", Mode::Hovercraft), ("raft", Mode::Raft)] {
            let mut setup = Setup::default();
            (setup.seed, setup.mode) = (arguments.seed, mode);
            for figure in run(setup) {
                println!("{name:<14} {word:<11} {figure}");
                holds &= figure.holds();
            }
        }
    }
    holds
}

fn read_costs(path: Option<&Path>) -> Result<Costs> {
    let Some(path) = path else { return Ok(experiment::reference_costs()) };
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    serde_json::from_str(&text).with_context(|| {
        format!(
            "{} is not a costs file. Create one with `hovercraft-bench --costs FILE`",
            path.display()
        )
    })
}

fn reads(arguments: &ReadsArguments) -> Result<bool> {
    let costs = read_costs(arguments.costs.as_deref())?;
    let service_time = Duration::from_nanos(arguments.service_ns.into());
    let capacity = |readers| experiment::read_capacity(readers, service_time, &costs);
    let server = capacity(Readers::Server)?;
    println!("one unreplicated server: {server:.0} reads/s");
    println!("nodes  ordered reads/s  over the server  ReadIndex reads/s  over the server");
    for nodes in [1, 3, 5, 7] {
        let (ordered, unlogged) =
            (capacity(Readers::Ordered(nodes))?, capacity(Readers::ReadIndex(nodes))?);
        let (slower, faster) = (ordered / server, unlogged / server);
        println!("{nodes:5}  {ordered:15.0}  {slower:15.2}  {unlogged:17.0}  {faster:15.2}");
    }
    Ok(true)
}

fn run_experiment(arguments: &ExperimentArguments) -> Result<bool> {
    let costs = read_costs(arguments.costs.as_deref())?;
    let wanted = serde_json::from_reader(io::stdin().lock()).context(
        "standard input is not an experiment in JSON. deploy/figures/README.md has an example",
    )?;
    let effort = if arguments.quick { Effort::Quick } else { Effort::Full };
    println!("{}", serde_json::to_string(&experiment::run(&wanted, &costs, effort)?)?);
    Ok(true)
}
