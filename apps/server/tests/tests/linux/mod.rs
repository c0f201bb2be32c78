//! The differential test: random sequences of system calls must have the same results in the runtime as on Linux.
//!
//! The ordinary run compares the runtime with digests of Linux's results in recorded.txt, so it does not depend on the
//! host's kernel, file system or user. The long run executes new seeds on the host too. A difference is shrunk to the
//! steps that it needs. After a change to the grammar, `REWRITE=1` records the host's results again.

mod differences;
mod limits;
mod script;
mod transcript;

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use hovercraft_testkit::os::{Process, run};
use script::Sequence;
use server_host::{Cpu, Exit, Instance, Options, Origin, Output, Platform, Program, Rules};
use tempfile::TempDir;

use crate::site::{give_away, run_unprivileged};

/// recorded.txt has a digest for each batch of this many seeds.
const BATCH: u64 = 90;
const RECORDED_BATCHES: u64 = 8;
const LONG_BATCHES: u64 = 100;

type Transcript = Vec<String>;

#[derive(Clone, Copy, PartialEq)]
enum Kernel {
    Runtime(Platform),
    Host,
    /// The host, with a pause after each call. It delivers packets and fires timers in the background.
    SlowHost,
}

fn runtime(rules: Rules) -> Kernel {
    let mut platform = Platform::default();
    platform.rules = rules;
    Kernel::Runtime(platform)
}

/// The compiled programs/calls.c.
struct Interpreter(TempDir);

impl Interpreter {
    fn build() -> Option<Self> {
        if !cfg!(target_arch = "x86_64") {
            testing::skip("needs x86-64");
            return None;
        }
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join("calls.c"), include_str!("../../programs/calls.c"))
            .unwrap();
        let arguments =
            "-O1 -ffreestanding -fno-stack-protector -nostdlib -static calls.c -o calls";
        run(Command::new("cc").args(arguments.split(' ')).current_dir(&directory)).succeeds();
        Some(Self(directory))
    }

    fn run(&self, kernel: Kernel, sequences: &[Sequence]) -> Vec<Transcript> {
        let data = TempDir::new().unwrap();
        let first = if kernel == Kernel::SlowHost { "slow\n" } else { "\n" };
        let lines: Vec<&str> =
            [first].into_iter().chain(sequences.iter().flat_map(Sequence::lines)).collect();
        let script: String = lines[1..].iter().map(|line| script::translate(line)).collect();
        fs::write(data.path().join("script"), first.to_owned() + &script).unwrap();
        // A copy would be open for writing, and another thread's child could keep it so.
        fs::hard_link(self.0.path().join("calls"), data.path().join("calls")).unwrap();
        let output = match kernel {
            Kernel::Runtime(platform) => self.run_in_runtime(data.path(), platform),
            _ => self.run_on_host(data.path()),
        };
        let transcripts = transcript::parse(&lines, &output);
        assert_eq!(transcripts.len(), sequences.len());
        transcripts
    }

    fn run_on_host(&self, data: &Path) -> String {
        ["", "script", "calls"].into_iter().for_each(|name| give_away(&data.join(name)));
        let (mut command, log) = (Command::new(data.join("calls")), self.0.path().join("output"));
        run_unprivileged(&mut command).current_dir(data).process_group(0);
        let mut process = Process::spawn(command.stdout(File::create(&log).unwrap()));
        assert_eq!(process.exit_code(), Some(0));
        fs::read_to_string(log).unwrap()
    }

    fn run_in_runtime(&self, data: &Path, platform: Platform) -> String {
        let mut program = Program::new(vec!["./calls".to_owned()], Vec::new());
        (program.data, program.platform) = (Some(data.to_str().unwrap().to_owned()), platform);
        let mut options = Options::default();
        options.directory = self.0.path().to_owned();
        let origin = Origin::new([7; 32], 1_800_000_000_000_000, 0, Cpu::of_host());
        let (mut instance, mut output) =
            (Instance::start(&program, &origin, &options).unwrap(), Vec::new());
        while let Some(next_us) = instance.step().next_us {
            instance.run(next_us).unwrap();
            for item in instance.outputs() {
                if let Output::Log(bytes) = item {
                    output.extend_from_slice(bytes);
                }
            }
        }
        let last: Vec<&str> = instance.last_lines().collect();
        assert_eq!(instance.step().exit, Some(Exit::Status(0)), "a call is blocked after {last:?}");
        String::from_utf8(output).unwrap()
    }

    /// The sequences whose results differ, each with both transcripts.
    fn differing(
        &self,
        host: Kernel,
        sequences: Vec<Sequence>,
    ) -> Vec<(Sequence, [Transcript; 2])> {
        let [ours, theirs] =
            [runtime(Rules::Corrected), host].map(|kernel| self.run(kernel, &sequences));
        let pairs = ours.into_iter().zip(theirs).map(<[Transcript; 2]>::from);
        sequences.into_iter().zip(pairs).filter(|(_, [ours, theirs])| ours != theirs).collect()
    }

    /// Removes steps for as long as the results differ.
    fn shrink(&self, mut found: (Sequence, [Transcript; 2])) -> (Sequence, [Transcript; 2]) {
        let mut size = found.0.0.len() / 2;
        while size > 0 {
            let steps = &found.0.0;
            let without =
                |at| Sequence([&steps[..at], &steps[steps.len().min(at + size)..]].concat());
            let shorter = (1..steps.len()).step_by(size).map(without).collect();
            match self.differing(Kernel::Host, shorter).pop() {
                Some(smaller) => found = smaller,
                None => size /= 2,
            }
        }
        found
    }

    /// Describes each sequence of a batch whose results differ from the host's.
    fn compare(&self, first_seed: u64) -> impl Iterator<Item = String> {
        let suspects = self.differing(Kernel::Host, batch(first_seed)).into_iter();
        let confirmed =
            suspects.flat_map(|(sequence, _)| self.differing(Kernel::SlowHost, vec![sequence]));
        confirmed.map(move |found| {
            let (_, [ours, theirs]) = self.shrink(found);
            let common =
                ours.iter().zip(&theirs).take_while(|(ours, theirs)| ours == theirs).count();
            let (before, ours, theirs) =
                (ours[..common].join("\n"), &ours[common], &theirs[common]);
            format!("FUZZ_SEED={first_seed}\n{before}\nruntime: {ours}\nhost:    {theirs}")
        })
    }
}

fn beside(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/linux").join(name)
}

fn batch(first_seed: u64) -> Vec<Sequence> {
    (0..BATCH).map(|offset| Sequence::of(first_seed.wrapping_add(offset))).collect()
}

/// FNV-1a, which no release of Rust changes.
fn digest(transcripts: &[Transcript]) -> String {
    let bytes = transcripts.iter().flatten().flat_map(|line| line.bytes().chain(*b"\n"));
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    format!("{hash:016x}")
}

/// The digests in a file beside this one. With `REWRITE`, they are computed first.
fn recorded(name: &str, compute: impl Fn(u64) -> String) -> Vec<(u64, String)> {
    let path = beside(name);
    let seeds = (0..RECORDED_BATCHES).map(|index| index * BATCH);
    if std::env::var_os("REWRITE").is_some() {
        fs::write(&path, seeds.clone().map(|seed| compute(seed) + "\n").collect::<String>())
            .unwrap();
    }
    let digests: Vec<_> =
        seeds.zip(fs::read_to_string(path).unwrap().lines().map(str::to_owned)).collect();
    assert_eq!(digests.len() as u64, RECORDED_BATCHES);
    digests
}

#[test]
fn calls_have_the_recorded_results_of_linux() {
    let Some(interpreter) = Interpreter::build() else { return };
    let on = |kernel, seed| digest(&interpreter.run(kernel, &batch(seed)));
    for (seed, expected) in recorded("recorded.txt", |seed| on(Kernel::Host, seed)) {
        if on(runtime(Rules::Corrected), seed) != expected {
            let advice = "This host agrees with the runtime. If the grammar has changed, run the test with REWRITE=1";
            panic!("{}", interpreter.compare(seed).next().as_deref().unwrap_or(advice));
        }
    }
}

#[test]
fn open_creates_no_file_through_a_link_whose_target_ends_with_a_slash() {
    let Some(interpreter) = Interpreter::build() else { return };
    let sequences = ["", r#"symlink "d/ "d; "#, r#"mknod "d S_IFREG|0o644; "#].map(|before| {
        Sequence(vec![format!(r#"{before}symlink "d/ "a; symlink "a "b; open "b O_CREAT 0o600"#)])
    });
    for lines in interpreter.run(runtime(Rules::Corrected), &sequences) {
        assert!(lines.iter().any(|line| line.ends_with("-> EISDIR")), "{lines:?}");
    }
}

/// original.txt comes from the runtime of release 0.2.0. Rewrite it only in a commit that leaves the runtime alone.
#[test]
fn the_original_rules_have_the_results_and_clock_readings_of_release_0_2_0() {
    let Some(interpreter) = Interpreter::build() else { return };
    let compute = |seed| {
        let mut sequences = batch(seed);
        for step in sequences.iter_mut().flat_map(|sequence| &mut sequence.0) {
            *step += "; clock_gettime CLOCK_MONOTONIC >16";
        }
        digest(&interpreter.run(runtime(Rules::Original), &sequences))
    };
    for (seed, expected) in recorded("original.txt", compute) {
        assert_eq!(
            compute(seed),
            expected,
            "logs of 0.2.0 would replay differently (seeds from {seed})"
        );
    }
}

/// These run with `deploy/test.sh --long`.
mod on_this_host {
    use super::{BATCH, Interpreter, LONG_BATCHES};

    #[test]
    fn new_seeds_have_the_same_results() {
        let Some(interpreter) = Interpreter::build() else { return };
        let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
        let (first, batches) =
            (number("FUZZ_SEED").unwrap_or(0), number("BATCHES").unwrap_or(LONG_BATCHES));
        let seeds = (0..batches).map(|index| first.wrapping_add(index * BATCH));
        let found: Vec<String> =
            seeds.flat_map(|seed| interpreter.compare(seed)).take(12).collect();
        assert!(found.is_empty(), "{}", found.join("\n\n"));
    }

    #[test]
    fn each_listed_difference_is_one() {
        Interpreter::build().inspect(super::differences::differ_from_the_host);
    }
}
