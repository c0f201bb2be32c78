//! The `hovercraft-lab` program. `hovercraft-lab --help` describes its commands.
#![forbid(unsafe_code)]

mod chaos;
mod comparisons;
mod plan;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Parser, Subcommand};
use hovercraft_config::CLUSTER_FILE_VARIABLE;
use hovercraft_lab::action::{Action, Target};
use hovercraft_lab::cli::{
    self, Command, DurabilityName, PresetName, ThreadsName, WhereName, WireName,
};
use hovercraft_lab::cluster::{self, Lab, Plan, View};
use hovercraft_lab::network::Nics;
use hovercraft_lab::run::custom::{self, WithLoad};
use hovercraft_lab::scenario::Scenario;
use hovercraft_lab::state::{MARK, NODE_PROGRAM};
use hovercraft_lab::{
    bench, disks, ffi, floor, inproc, memcached, network, papers, redis, run, slowdown, soak,
    status,
};
#[cfg(feature = "dpdk")]
use hovercraft_node::Services;
use stdio::{eprintln, print, println};

use crate::chaos::chaos;
use crate::comparisons::{bench_redis, bench_server, bench_watch};
use crate::plan::{SWITCH, load_program, plan, resolve, sibling_program};

const EXIT_STATUS: &str = "\
Exit status:
  0      success
  1      the command failed, or a check of `run`, `chaos`, `soak` or `bench --failures` did not
         pass, or an experiment of `figures` failed
  2      usage error
  128+N  `run` or `figures` was interrupted by signal N (an interrupted `soak` exits with 130)
`exec` exits with the status of its command.";

/// Start, test and benchmark HovercRaft clusters on this machine.
#[derive(Debug, Parser)]
#[command(name = "hovercraft-lab", version, after_help = EXIT_STATUS, max_term_width = stdio::help::WIDTH)]
struct Arguments {
    /// Name of the lab. Labs with different names can run at the same time.
    #[arg(long, global = true, default_value = "default")]
    name: String,
    #[command(subcommand)]
    command: AnyCommand,
    #[command(flatten)]
    nics: Nics,
}

// `Command` is a released exhaustive enum, so new commands are added here.
#[derive(Debug, Subcommand)]
enum AnyCommand {
    #[command(flatten)]
    Released(Box<Command>),
    Soak(soak::Options),
    Figures(papers::Options),
    BenchWatch(bench::watch::Arguments),
    BenchServer(bench::server::Arguments),
    /// Run the memcached clients of `run` or `chaos`.
    #[command(name = memcached::LOAD, hide = true)]
    LoadMemcached(redis::load::Arguments),
    /// Run a process of `bench --where dpdk`.
    #[command(name = bench::dpdk::PART, hide = true)]
    DpdkPart(bench::dpdk::Part),
}

fn main() -> ExitCode {
    stdio::run(bench::Options::parse_with(), 2, program)
}

fn program((arguments, extra): (WithLoad<Arguments>, bench::Options)) -> ExitCode {
    match dispatch(arguments, &extra) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("hovercraft-lab: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(
    WithLoad { arguments: Arguments { name, command, nics }, load, maxmemory, settings, .. }: WithLoad<
        Arguments,
    >,
    extra: &bench::Options,
) -> anyhow::Result<ExitCode> {
    check_nics(&command, &nics)?;
    let command = match command {
        AnyCommand::Released(command) => *command,
        AnyCommand::Soak(options) => return soak(&name, &options),
        AnyCommand::BenchWatch(options) => return bench_watch(&name, &options),
        AnyCommand::BenchServer(options) => return bench_server(&name, &options),
        AnyCommand::LoadMemcached(it) => return memcached::load(&it).map(|()| ExitCode::SUCCESS),
        AnyCommand::DpdkPart(it) => return bench::dpdk::run_part(&it).map(|()| ExitCode::SUCCESS),
        AnyCommand::Figures(options) => return papers::run(&options),
    };
    match command {
        Command::Up(options) => up(&name, &options, &nics, settings.as_deref())?,
        Command::Status { json } => {
            stdio::fail_in_json(json);
            print!("{}", status::of(&View::of(&name)?, json)?);
        }
        Command::Kill { node, signal } => kill(&View::of(&name)?, node, signal)?,
        Command::StartSwitch => {
            Lab::of(&name)?.start_switch(&sibling_program(SWITCH)?)?;
            println!("restarted the switch");
        }
        Command::Restart { node, node_program } => {
            let mut lab = Lab::of(&name)?;
            if let Some(program) = &node_program {
                lab.go_on_with(program)?;
            }
            println!("{}", lab.act(&Action::Restart { node })?.words);
        }
        Command::AddNode { id } => {
            let place = Lab::of(&name)?.add_node(id)?;
            eprintln!(
                "node {} is running. Pass these arguments to `hovercraft-ctl members add` or `members replace`:",
                place.node
            );
            println!("{place}");
        }
        Command::RemoveNode { id } => {
            Lab::of(&name)?.remove_node(id)?;
            println!("stopped node {id} and removed it from cluster.ron");
        }
        Command::PowerCut { node } => act(&name, &Action::PowerCut { node })?,
        Command::Pause { node } => act(&name, &Action::Pause { node })?,
        Command::Resume { node } => act(&name, &Action::Resume { node })?,
        Command::Partition { links, multicast } => {
            act(&name, &Action::Partition { links, multicast })?;
        }
        Command::Heal { links } => act(&name, &Action::Heal { links })?,
        Command::Loss { per_mille, links } => act(&name, &Action::Loss { per_mille, links })?,
        Command::Delay { ms, jitter, links } => {
            act(&name, &Action::Delay { ms, jitter_ms: jitter, links })?;
        }
        Command::Down => match cluster::down(&name)? {
            0 => println!("the lab {name} was not up"),
            ended => println!("the lab {name} is down: stopped {ended} processes"),
        },
        Command::Exec { command } => return exec(&View::of(&name)?, &command),
        Command::Run(options) => return run(&name, &options, &load, &nics),
        Command::Torment(options) => return chaos(&name, &options, maxmemory, &nics),
        Command::Bench(options) if extra.failures => return bench_failures(&name, &options, extra),
        Command::Bench(options) => bench(&name, &options, extra)?,
        Command::BenchRedis(options) => bench_redis(&name, &options)?,
        Command::LoadRedis(options) => redis::load::run(&options)?,
        Command::Echo { own, reply } => floor::echo(own, reply)?,
        Command::LoadEcho { to, open, request, warm, length } => {
            let [warm, length] = [warm, length].map(Duration::from_millis);
            floor::print(&floor::load(floor::Load { to, open, request, warm, length })?)?;
        }
        Command::LoadBeside { system, to, open, value, warm, length } => {
            let [warm, length] = [warm, length].map(Duration::from_millis);
            let load = bench::Load { system, to, open, value, warm, length };
            floor::print(&bench::load_with(load, extra)?)?;
        }
        Command::StepNodes { directory } => step_nodes(directory.as_deref())?,
        Command::ServeDisks { directory } => disks::serve(&directory)?,
        Command::Hold { count } => network::hold(count)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn check_nics(command: &AnyCommand, nics: &Nics) -> anyhow::Result<()> {
    let is_run = matches!(command, AnyCommand::Released(it) if matches!(**it, Command::Run(_)));
    ensure!(!nics.are_used() || is_run, "--pci: only with `run`");
    let starts_lab = matches!(command, AnyCommand::Released(it) if matches!(**it, Command::Up(_) | Command::Run(_) | Command::Torment(_)));
    ensure!(
        *nics == Nics::default() || starts_lab,
        "--ipv6, --rdma and --encryption: only with `up`, `run` and `chaos`"
    );
    Ok(())
}

fn act(name: &str, action: &Action) -> anyhow::Result<()> {
    println!("{}", View::of(name)?.act(action)?.words);
    Ok(())
}

#[cfg(feature = "dpdk")]
fn step_nodes(directory: Option<&Path>) -> anyhow::Result<()> {
    inproc::run(&Services::new().with_ours(), directory)
}

#[cfg(not(feature = "dpdk"))]
fn step_nodes(_directory: Option<&Path>) -> anyhow::Result<()> {
    inproc::not_built()
}

fn up(
    name: &str,
    options: &cli::Cluster,
    nics: &Nics,
    settings: Option<&str>,
) -> anyhow::Result<()> {
    ffi::catch_signals()?;
    options.check_up()?;
    let (options, nics) = resolve(options, PresetName::Init, nics)?;
    let plan = Plan { spare: cluster::SPARE, ..plan(name, &options, false, false)? };
    let mut lab = Lab::up_with_settings(&plan, &nics, settings, &mut |line| eprintln!("{line}"))?;
    lab.wait_for_leader(run::ELECTION, &|| ffi::caught().is_some())?;
    let view = lab.keep()?;
    println!("{}", view.how_to_talk(name));
    Ok(())
}

fn run(
    name: &str,
    options: &cli::Run,
    load: &custom::Options,
    nics: &Nics,
) -> anyhow::Result<ExitCode> {
    ffi::catch_signals()?;
    options.check()?;
    let load_program = load_program(options.load_program.as_deref())?;
    let scenario = load.scenario(options.scenario.as_deref())?.map(Scenario::load).transpose()?;
    let (mut cluster, nics) = resolve(&options.cluster, PresetName::Paper, nics)?;
    if let Some(scenario) = &scenario {
        cluster.nodes = cluster.nodes.or(scenario.nodes);
        cluster.faults = cluster.faults.or_else(|| scenario.needs_faults().then_some(1));
    }
    let of_scenario = |wanted: fn(&Scenario) -> Option<u32>| scenario.as_ref().and_then(wanted);
    let seconds = options.seconds.or_else(|| of_scenario(|scenario| scenario.seconds));
    let rate = options.rate.or_else(|| of_scenario(|scenario| scenario.rate));
    let plan = run::Plan {
        cluster: plan(name, &cluster, true, !options.keep)?,
        load_program,
        rate: rate.unwrap_or(match cluster.switch {
            cli::SwitchName::Hovercraft => run::RATE / slowdown::factor(),
            cli::SwitchName::Bmv2 => run::RATE_OF_BMV2,
        }),
        length: Duration::from_secs(seconds.unwrap_or(run::SECONDS).into()),
        scenario,
        // `--wire inproc` cannot restart a node.
        restart: !options.no_restart && cluster.wire != Some(WireName::Inproc),
        keep: options.keep,
        json: options.json.clone(),
    };
    let interrupted = || ffi::caught().is_some();
    let holds = match &load.load {
        Some(program) => custom::run(&plan, program, &load.load_arguments, &nics, &interrupted),
        None => run::run_on(&plan, &nics, &interrupted),
    };
    // The shell's convention: 128 plus the signal number.
    if let (Err(error), Some(signal)) = (&holds, ffi::caught()) {
        eprintln!("{error:#}");
        return Ok(ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX)));
    }
    let holds = holds?;
    // The headline measures the synthetic service. Its throughput could be mistaken for that of the server.
    let has_headline = options.headline && !has_proxy(&options.cluster);
    if holds && has_headline && !options.keep && options.json.is_none() {
        println!("{}", headline(name, options)?);
    }
    Ok(if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn has_proxy(cluster: &cli::Cluster) -> bool {
    cluster.service == redis::SERVICE || memcached::SERVICES.contains(&cluster.service.as_str())
}

/// Measures throughput and latency on this machine, with kernel UDP on loopback.
fn headline(name: &str, options: &cli::Run) -> anyhow::Result<String> {
    let nodes = options.cluster.nodes.unwrap_or(run::NODES);
    let bench = cli::Bench {
        in_kernel: Vec::new(),
        open: vec![1, 256],
        modes: vec![cli::ModeName::Raft, cli::ModeName::Hovercraft],
        places: vec![WhereName::Loopback],
        rounds: 3,
        seconds: 0.4,
        request: 24,
        reply: 8,
        nodes,
        threads: ThreadsName::Auto,
        idle: None,
        durability: options.cluster.durability.unwrap_or(DurabilityName::Memory),
        beside: Vec::new(),
        json: None,
        node_program: options.cluster.node_program.clone(),
        load_program: options.load_program.clone(),
    };
    let logs = match bench.durability {
        DurabilityName::Memory => "in memory",
        DurabilityName::Disk => "synced on its real disk",
    };
    let rows = measure(name, &bench, &bench::Options::default(), &mut |_| ())?;
    Ok(format!("{}, not encrypted, {logs}", bench::headline(&rows, nodes)))
}

fn soak(name: &str, options: &soak::Options) -> anyhow::Result<ExitCode> {
    ffi::catch_signals()?;
    let cluster = plan(name, &options.cluster(), false, true)?;
    match soak::run(options, &cluster, &load_program(options.load_program.as_deref())?) {
        Err(error) if ffi::caught().is_some() => {
            eprintln!("{error:#}");
            Ok(ExitCode::from(130))
        }
        passed => Ok(if passed? { ExitCode::SUCCESS } else { ExitCode::FAILURE }),
    }
}

fn bench(name: &str, options: &cli::Bench, extra: &bench::Options) -> anyhow::Result<()> {
    ffi::catch_signals()?;
    if extra.dpdk {
        let program =
            options.node_program.clone().map_or_else(|| sibling_program(NODE_PROGRAM), Ok)?;
        return bench::dpdk::run(name, program, options, extra);
    }
    stdio::can_write(&options.json)?;
    let rows = measure(name, options, extra, &mut |line| eprintln!("{line}"))?;
    if let Some(file) = &options.json {
        bench::write_json(&rows, file)?;
    }
    print!("{}", bench::table(&rows));
    Ok(())
}

fn bench_failures(
    name: &str,
    options: &cli::Bench,
    extra: &bench::Options,
) -> anyhow::Result<ExitCode> {
    ffi::catch_signals()?;
    let cluster = bench_cluster(name, options, cli::ModeName::Hovercraft, WhereName::Loopback)?;
    let load_program = load_program(options.load_program.as_deref())?;
    let is_complete = bench::failures::run(&cluster, &load_program, options, extra)?;
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn measure(
    name: &str,
    options: &cli::Bench,
    extra: &bench::Options,
    say: &mut dyn FnMut(&str),
) -> anyhow::Result<Vec<bench::Row>> {
    let mut places = options.places.clone();
    if places.iter().any(|&place| place != WhereName::Loopback)
        && let Err(reason) = network::namespaces_possible()
    {
        eprintln!("{reason:#}: loopback only");
        places.retain(|&place| place == WhereName::Loopback);
        ensure!(!places.is_empty(), "nothing is left to measure");
    }
    let has_it = |mode: &&_| {
        options.durability == DurabilityName::Memory || **mode != cli::ModeName::Unreplicated
    };
    ensure!(
        options.modes.iter().any(|mode| has_it(&mode)),
        "--durability disk: mode unreplicated has no log"
    );
    let mut clusters = Vec::new();
    for place in places {
        for &mode in options.modes.iter().filter(has_it) {
            clusters.push((place.word(), bench_cluster(name, options, mode, place)?));
        }
    }
    let plan = bench::Plan {
        clusters,
        beside: options.beside.clone(),
        load_program: load_program(options.load_program.as_deref())?,
        open: options.open.clone(),
        rounds: options.rounds,
        length: Duration::from_secs_f64(options.seconds),
        request: options.request,
        reply: options.reply,
    };
    bench::run_with(&plan, extra, say, &|| ffi::caught().is_some())
}

fn bench_cluster(
    name: &str,
    options: &cli::Bench,
    mode: cli::ModeName,
    place: WhereName,
) -> anyhow::Result<Plan> {
    let cluster = cli::Cluster {
        mode,
        nodes: Some(options.nodes),
        service: "synthetic".to_owned(),
        threads: Some(options.threads),
        idle: options.idle,
        preset: Some(PresetName::Paper),
        durability: Some(options.durability),
        small_tables: false,
        unicast: false,
        in_kernel: if place == WhereName::Loopback {
            Vec::new()
        } else {
            options.in_kernel.clone()
        },
        wire: match place {
            WhereName::Namespaces => Some(WireName::Udp),
            WhereName::Xdp => Some(WireName::Xdp),
            WhereName::Loopback => None,
        },
        loopback: place == WhereName::Loopback,
        faults: None,
        middlebox: None,
        switches: 1,
        switch: cli::SwitchName::Hovercraft,
        node_program: options.node_program.clone(),
        other_node_program: None,
    };
    plan(name, &cluster, false, true)
}

fn kill(view: &View, target: Target, signal: i32) -> anyhow::Result<()> {
    let (was_alive, name) = match target {
        Target::Switch => (view.switch()?.signal(signal)?, "the switch".to_owned()),
        Target::Aggregator => {
            // The leader has switched to another aggregator since this one was paused.
            let stopped = view.stopped_aggregator().filter(|_| signal == libc::SIGCONT);
            let (number, aggregator) = stopped.map_or_else(|| view.aggregator(), Ok)?;
            (aggregator.signal(signal)?, format!("aggregator {number}"))
        }
        Target::Leader => {
            let leader = view.agreed_leader().flatten();
            let leader = leader.context(
                "the running nodes do not agree on a leader. See `hovercraft-lab status`",
            )?;
            (view.kill(leader, signal)?, format!("node {leader}"))
        }
        other => {
            let nodes = other.nodes(view)?;
            ensure!(nodes.len() == 1, "{} nodes match `{other}`. Give one node ID", nodes.len());
            (view.kill(nodes[0], signal)?, format!("node {}", nodes[0]))
        }
    };
    ensure!(was_alive, "{name} is already dead");
    println!("sent signal {signal} to {name}");
    Ok(())
}

fn exec(view: &View, command: &[OsString]) -> anyhow::Result<ExitCode> {
    let (program, arguments) = command.split_first().context("no command")?;
    // HovercRaft's own programs are found without a path.
    let ours =
        program.to_str().map(sibling_program).transpose()?.filter(|program| program.is_file());
    let program = ours.map_or_else(|| program.clone(), PathBuf::into_os_string);
    let mut command = view.client_command(&program, false)?;
    // This makes `cluster.ron` refer to the lab's file.
    command.current_dir(&view.path).args(arguments);
    command.env(CLUSTER_FILE_VARIABLE, &view.cluster.file);
    if [redis::DOOR, memcached::PROXY].iter().any(|proxy| Path::new(&program).ends_with(proxy)) {
        // The mark lets `down` stop the proxy. Otherwise it would keep the port that the next lab's proxy needs.
        command.env(MARK, &view.path);
    }
    // Replace this process, so that the command receives signals and sets the exit status itself.
    let error = command.exec();
    Err(error).with_context(|| format!("cannot run {}", program.to_string_lossy()))
}
