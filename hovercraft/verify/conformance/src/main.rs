//! `switch-conformance`: holds switches to the vectors, or writes them.
#![forbid(unsafe_code)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Parser, Subcommand};
use p4_control::program::compile_file;
use stdio::{eprintln, println};
use switch_conformance::bmv2::Bmv2;
use switch_conformance::cable::Cable;
use switch_conformance::interpreter::{Interpreter, Target};
use switch_conformance::random::differ;
use switch_conformance::run::{Implementation, Refused, Software, check};
use switch_conformance::scenes;
use switch_conformance::vector::Vector;
use switch_conformance::xdp::Xdp;

/// Vectors of the switch: packets in, packets out.
///
/// Exit codes: 0 everything agrees; 1 something does not; 2 wrong command line.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Play vectors to the software switch, to the P4 program on BMv2 or in the interpreter, or to the switch in XDP
    Run {
        /// To this program on `simple_switch`, as root: hovercraft_v1model.p4, or what p4c-bm2-ss made of it
        #[arg(long, value_name = "FILE")]
        bmv2: Option<PathBuf>,
        /// To the switch in XDP, as root, in a network namespace of its own
        #[arg(long, conflicts_with = "bmv2")]
        xdp: bool,
        #[command(flatten)]
        interpreted: Interpreted,
        /// Files, or directories of them
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
    /// Give the software switch and another one the same random packets, and compare what leaves
    Differ {
        /// The program, as for `run`
        #[arg(long, value_name = "FILE", required_unless_present_any = ["xdp", "interpret"])]
        bmv2: Option<PathBuf>,
        /// The switch in XDP, as for `run`
        #[arg(long, conflicts_with = "bmv2")]
        xdp: bool,
        #[command(flatten)]
        interpreted: Interpreted,
        /// How many
        #[arg(long, default_value_t = 100_000)]
        packets: u64,
        /// Which
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Write the constants of the P4 program anew, from the crates that speak the same protocol
    Constants {
        /// p4/common/constants.p4
        file: PathBuf,
    },
    /// Write the vectors anew
    Write {
        /// The directory that has them, and nothing else
        directory: PathBuf,
    },
}

#[derive(Args, Debug)]
struct Interpreted {
    /// Interpret the P4 source for this target. It needs only a C compiler
    #[arg(long, value_name = "TARGET", conflicts_with_all = ["bmv2", "xdp"])]
    interpret: Option<Target>,
    /// The directory of the P4 source
    #[arg(long, value_name = "DIRECTORY", default_value = "p4", requires = "interpret")]
    sources: PathBuf,
}

fn main() -> ExitCode {
    stdio::run(Arguments::try_parse(), 2, program)
}

fn program(arguments: Arguments) -> ExitCode {
    let done = match arguments.command {
        Command::Run {
            interpreted: Interpreted { interpret: Some(target), sources },
            paths,
            ..
        } => run(&paths, &mut Interpreter::new(&sources, target)),
        Command::Differ {
            interpreted: Interpreted { interpret: Some(target), sources },
            packets,
            seed,
            ..
        } => compare(seed, packets, &mut Interpreter::new(&sources, target)),
        Command::Run { xdp: true, paths, .. } => with_xdp(|switch| run(&paths, switch)),
        Command::Run { bmv2: None, paths, .. } => run(&paths, &mut Software::default()),
        Command::Run { bmv2: Some(program), paths, .. } => {
            with_bmv2(&program, |switch| run(&paths, switch))
        }
        Command::Differ { bmv2: Some(program), packets, seed, .. } => {
            with_bmv2(&program, |switch| compare(seed, packets, switch))
        }
        Command::Differ { packets, seed, .. } => with_xdp(|switch| compare(seed, packets, switch)),
        Command::Constants { file } => {
            let written = fs::write(&file, p4_control::constants::text());
            written.map(|()| true).with_context(|| file.display().to_string())
        }
        Command::Write { directory } => write(&directory).map(|()| true),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("switch-conformance: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Does something with the program, which is compiled before when it is not yet.
fn with_bmv2(program: &Path, act: impl FnOnce(&mut Bmv2) -> Result<bool>) -> Result<bool> {
    p4_control::bmv2::present()?;
    if program.extension().is_none_or(|kind| kind != "p4") {
        return act(&mut Bmv2::new(program)?);
    }
    let directory = tempfile::tempdir()?;
    let compiled = directory.path().join("program.json");
    compile_file(program, &compiled)?;
    let mut switch = Bmv2::new(&compiled)?;
    act(&mut switch)
}

fn run(paths: &[PathBuf], with: &mut impl Implementation) -> Result<bool> {
    let (mut passed, mut failed) = (0, 0);
    for path in paths {
        for file in files(path)? {
            let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
            let vector: Vector = text.parse().with_context(|| file.display().to_string())?;
            match check(&vector, with) {
                Ok(()) => passed += 1,
                Err(error) if error.is::<Refused>() => {
                    println!("{}: refused: {error}", file.display())
                }
                Err(error) => {
                    failed += 1;
                    println!("{}: {error:#}", file.display());
                }
            }
        }
    }
    println!("{passed} passed, {failed} failed");
    Ok(failed == 0 && passed > 0)
}

fn files(path: &Path) -> Result<Vec<PathBuf>> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).with_context(|| path.display().to_string())?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.sort();
    Ok(files)
}

fn write(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    for old in files(directory)? {
        fs::remove_file(old)?;
    }
    for (name, vector) in scenes::all() {
        let text = vector.write(switch_conformance::words);
        fs::write(directory.join(name).with_extension("txt"), text)?;
    }
    Ok(())
}

fn with_xdp(act: impl FnOnce(&mut Xdp) -> Result<bool>) -> Result<bool> {
    let mut switch = Xdp::new(Cable::new()?)?;
    act(&mut switch).inspect(|_| println!("{} packets never came to the process", switch.taken()))
}

fn compare(seed: u64, packets: u64, with: &mut impl Implementation) -> Result<bool> {
    let tally = differ(seed, packets, &mut Software::default(), with)?;
    println!("{packets} packets, {} left, no difference: {:?}", tally.left, tally.packets);
    Ok(true)
}
