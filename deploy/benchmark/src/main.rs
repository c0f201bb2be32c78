//! The program behind `deploy/benchmark.sh`: runs the benchmarks, describes the machine, and packs an anonymous archive.
//! With `--publish` it measures the figures of the documentation instead.
#![forbid(unsafe_code)]

mod clean;
mod cluster;
mod machine;
mod publish;
mod steps;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, ExitCode};
use std::{env, fs};

use anyhow::{Context as _, Result, bail, ensure};
use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser};
use hovercraft_host::Root;
use serde_json::Value;
use stdio::{eprintln, println};

use self::clean::Private;
use self::steps::{Interrupted, Runner, STEPS};

const NOTES: &str = "\
Needs a Rust toolchain. Instruction counts need valgrind, and the DPDK step needs libdpdk-dev.
HOVERCRAFT_PROGRAMS=DIRECTORY works like --built, with the programs in that directory.

A step that cannot run is listed as skipped, with the reason. The archive also includes failed steps.

Host names, user names, MAC addresses and IP addresses are removed. Review the archive before you publish it.

--publish needs root, two idle cores, DPDK, nft, etcd, redis-server, memcached and PostgreSQL. It skips nothing, and
changes no file if a measurement fails.

Exit status: 0 every step ran or was skipped, 1 a step failed or nothing was written, 2 invalid command line.

The procedure for several machines has never been run, and neither has DPDK on a physical NIC.";

const NOT_WITH_PUBLISH: [&str; 5] = ["quick", "steps", "output", "add", "hosts"];

/// Runs every benchmark on this machine, and packs results, versions and hardware details into an archive for publishing.
#[derive(Parser)]
#[command(bin_name = "benchmark.sh", args_override_self = true, after_help = NOTES)]
struct Options {
    /// Smoke test with small sizes. The figures are not meaningful
    #[arg(long)]
    quick: bool,
    /// Run only these steps: raft-core,operations,hand-over,snapshot,packets,packets-dpdk,end-to-end
    #[arg(long, value_name = "LIST", value_parser = steps::check_list)]
    steps: Option<String>,
    /// The archive (default: hovercraft-benchmark-DATE.tar.gz in the current directory)
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Skip the build, and use the programs in the target directory
    #[arg(long)]
    built: bool,
    /// Write no archive. Measure the figures of the documentation into docs/results.json, and regenerate its tables and
    /// its plot
    #[arg(long, conflicts_with_all = NOT_WITH_PUBLISH)]
    publish: bool,
    /// Only regenerate the tables and the plot from docs/results.json, for the tests
    #[arg(long, hide = true, conflicts_with = "publish", conflicts_with_all = NOT_WITH_PUBLISH)]
    pages: bool,
    /// Include a result measured elsewhere, such as lancet's --json. May be repeated
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    add: Vec<PathBuf>,
    /// Run no benchmark. Write a cluster.ron for DPDK nodes on these machines to the current directory, and print the
    /// commands to run on each. `hovercraft-lab figures --hosts` runs the papers' experiments over ssh instead
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', requires_all = ["admin", "port"])]
    hosts: Vec<Ipv4Addr>,
    /// The kernel's addresses of those machines
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', requires = "hosts")]
    admin: Vec<Ipv4Addr>,
    /// The PCI address of their NIC
    #[arg(long, value_name = "PCI", requires = "hosts")]
    port: Option<String>,
    /// The two cores of each node
    #[arg(long, default_value = "2-3")]
    cores: String,
    /// Another tree with sys, proc and etc, for the tests
    #[arg(long, hide = true, default_value = "/")]
    root: PathBuf,
}

fn existing_file(name: &str) -> Result<PathBuf, String> {
    fs::canonicalize(name).ok().filter(|it| it.is_file()).ok_or("no such file".to_owned())
}

fn main() -> ExitCode {
    let options = Options::try_parse().and_then(|options| match cluster::check(&options) {
        Ok(()) => Ok(options),
        Err(problem) => Err(Options::command().error(ErrorKind::ValueValidation, problem)),
    });
    stdio::run(options, 2, |options| {
        let result = match &options.port {
            Some(port) => cluster::write(&options, port),
            None if options.publish => publish::run(&options),
            None if options.pages => publish::regenerate(),
            None => archive(&options),
        };
        result.map_or_else(
            |error| {
                eprintln!("benchmark.sh: {error:#}");
                ExitCode::from(if error.is::<Interrupted>() { 130 } else { 1 })
            },
            |()| ExitCode::SUCCESS,
        )
    })
}

fn command<'a>(line: impl IntoIterator<Item = &'a str>) -> Command {
    let mut words = line.into_iter();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    command
}

/// The trimmed output of a command line, if it succeeds.
fn output_of(line: &str) -> Option<String> {
    let output = command(line.split(' ')).output().ok().filter(|it| it.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn enter_checkout() -> Result<()> {
    let checkout =
        env::var_os("CHECKOUT").context("start this program with deploy/benchmark.sh")?;
    Ok(env::set_current_dir(checkout)?)
}

fn archive(options: &Options) -> Result<()> {
    let date = output_of("date -u +%Y-%m-%dT%H-%M-%SZ").context("cannot run `date`")?;
    let default = format!("hovercraft-benchmark-{date}.tar.gz").into();
    let output = absolute(options.output.as_ref().unwrap_or(&default))?;
    ensure!(output.parent().is_some_and(Path::is_dir), "--output: no such directory");
    let (root, work) = (&Root::new(absolute(&options.root)?), tempfile::tempdir()?);
    let pack = work.path().join("hovercraft-benchmark");
    fs::create_dir_all(pack.join("results"))?;
    enter_checkout()?;

    let mut runner = Runner::new(options, &pack)?;
    runner.build()?;
    let (machine, build) = (machine::describe(root), machine::describe_build());
    let save = |name, value: &Value| fs::write(pack.join(name), format!("{value:#}\n"));
    save("machine.json", &machine)?;
    save("build.json", &build)?;
    if let Some(cpu) = output_of("lscpu -J") {
        fs::write(pack.join("lscpu.json"), cpu + "\n")?;
    }
    // A failed check is part of the result.
    let mut node = Command::new(runner.program("hovercraft-node"));
    if let Ok(doctor) = node.args(["doctor", "--json"]).output() {
        fs::write(pack.join("doctor.json"), doctor.stdout)?;
    }
    STEPS.iter().try_for_each(|step| runner.run(step))?;
    runner.add_results()?;
    save("steps.json", &runner.summary())?;
    fs::write(pack.join("README.md"), readme(&date, options, &machine, &build, &runner.table()))?;

    let left = Private::of(root, work.path())?.remove_from(&pack)?;
    if !left.is_empty() {
        eprintln!("{}", left.join("\n"));
        bail!("no archive written: these names or addresses of this machine remain in the results");
    }
    let anonymous = "--owner=0 --group=0 --numeric-owner --sort=name --mode=u=rwX,go=rX";
    let mut tar = command(format!("tar --create --gzip {anonymous} --mtime={date:.10}").split(' '));
    tar.arg("--file").arg(&output).arg("--directory").arg(work.path()).arg("hovercraft-benchmark");
    ensure!(tar.status().context("cannot run `tar`")?.success(), "no archive written: tar failed");
    println!("{}", output.display());
    let failed = runner.failed();
    ensure!(failed == 0, "{failed} steps failed. Their output is in the archive");
    Ok(())
}

fn readme(date: &str, options: &Options, machine: &Value, build: &Value, table: &str) -> String {
    let keys = ["cpu", "cores_online", "cores_isolated", "memory_kib", "kernel"];
    let [cpu, online, isolated, memory, kernel] =
        keys.map(|key| machine[key].as_str().unwrap_or_default());
    let isolated = if isolated.is_empty() { "none" } else { isolated };
    let commit = build["commit"].as_str().unwrap_or_default();
    let quick = " **Quick run: a smoke test whose figures are not meaningful.**";
    let quick = if options.quick { quick } else { "" };
    format!(
        "# HovercRaft: benchmark of one machine, {date}

Commit {commit}.{quick}

{cpu}, cores {online} (isolated: {isolated}), {memory} KiB, {kernel}

| step | what | | seconds | command |
|---|---|---|---:|---|
{table}
machine.json, lscpu.json: hardware and settings. build.json: commit, compiler and profile. doctor.json: the findings of
`hovercraft-node doctor`. steps.json: the table above. results/: each step's output, and its rows as JSON.
added/: results measured elsewhere. docs/guide/performance.md in the repository has figures to compare with.

Removed or replaced: host, user and directory names, MAC and IP addresses (and text that looks like them, such as a
version of four small numbers), serial numbers, boot arguments that do not concern speed.
"
    )
}
