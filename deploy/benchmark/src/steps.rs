//! The table of benchmarks, and what became of each.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use std::{env, fmt};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use stdio::eprintln;

use crate::{Options, command, output_of};

pub(crate) struct Step {
    name: &'static str,
    title: &'static str,
    /// A program of the `dist` build, or the selection for `cargo bench`, which starts with a dash.
    program: &'static str,
    /// The arguments of a full run and of a quick run. JSON stands for the file of the results.
    arguments: [&'static str; 2],
}

pub(crate) const STEPS: [Step; 7] = [
    Step {
        name: "raft-core",
        title: "the consensus core alone, per committed entry",
        program: "-p raft-core",
        arguments: ["-- --json JSON", "-- --json JSON --entries 16384 --repetitions 2"],
    },
    Step {
        name: "operations",
        title: "whole nodes in one thread, per ordered operation",
        program: "hovercraft-bench",
        arguments: [
            "--split --json JSON",
            "--nodes 3 --request 24 --reply 8 --ops 1000 --rounds 1 --no-instructions --json JSON",
        ],
    },
    Step {
        name: "hand-over",
        title: "between the two threads of a node, per entry",
        program: "-p hovercraft-node --bench hand_over",
        arguments: ["-- --json JSON", "-- --json JSON --entries 16384 --repetitions 2"],
    },
    // It takes about 3 GB of memory.
    Step {
        name: "snapshot",
        title: "snapshots of the key-value store at 1 GB: per request, and the longest calls",
        program: "-p kv --bench snapshot",
        arguments: [
            "-- --json JSON",
            "-- --json JSON --keys 10000 --requests 1000 --repetitions 1",
        ],
    },
    Step {
        name: "packets",
        title: "the network stack, per packet",
        program: "-p dataplane --bench net",
        arguments: ["", "-- receive"],
    },
    Step {
        name: "packets-dpdk",
        title: "the DPDK back end, per packet",
        program: "-p dataplane --features dpdk --bench dpdk",
        arguments: ["", ""],
    },
    Step {
        name: "end-to-end",
        title: "clusters of processes on kernel UDP, compared with a UDP echo",
        program: "hovercraft-lab",
        arguments: [
            "bench --where namespaces,loopback --json JSON",
            "bench --where loopback --open 1,16 --modes hovercraft --rounds 1 --seconds 0.2 --json JSON",
        ],
    },
];

/// The row of the results that `--add` names.
const CLUSTER: Step = Step {
    name: "cluster",
    title: "nodes on DPDK on several machines",
    program: "",
    arguments: ["", ""],
};

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ']).filter(|name| !name.is_empty())
}

pub(crate) fn check_list(list: &str) -> Result<String, String> {
    let all = STEPS.map(|step| step.name);
    match names(list).find(|name| !all.contains(name)) {
        Some(name) => Err(format!("unknown step '{name}'. The steps are: {}", all.join(" "))),
        None => Ok(list.to_owned()),
    }
}

pub(crate) fn target_directory() -> String {
    env::var("CARGO_TARGET_DIR").ok().filter(|it| !it.is_empty()).unwrap_or("target".to_owned())
}

pub(crate) fn has_dpdk() -> bool {
    output_of("pkg-config --atleast-version=22.11 libdpdk").is_some()
}

/// A signal has arrived. It ends the run after the present command, so that the temporary directory is removed.
#[derive(Debug)]
pub(crate) struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("interrupted")
    }
}

struct Row {
    step: &'static Step,
    status: &'static str,
    reason: String,
    seconds: u64,
    command: String,
}

pub(crate) struct Runner<'a> {
    options: &'a Options,
    pack: &'a Path,
    /// The value of `HOVERCRAFT_PROGRAMS`.
    programs: Option<String>,
    is_interrupted: Arc<AtomicBool>,
    rows: Vec<Row>,
}

impl<'a> Runner<'a> {
    pub(crate) fn new(options: &'a Options, pack: &'a Path) -> Result<Self> {
        let is_interrupted = Arc::default();
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            signal_hook::flag::register(signal, Arc::clone(&is_interrupted))?;
        }
        let programs = env::var("HOVERCRAFT_PROGRAMS").ok().filter(|it| !it.is_empty());
        Ok(Self { options, pack, programs, is_interrupted, rows: Vec::new() })
    }

    pub(crate) fn program(&self, name: &str) -> String {
        format!("{}/{name}", self.programs.clone().unwrap_or(target_directory() + "/dist"))
    }

    fn wants(&self, name: &str) -> bool {
        self.options.steps.as_ref().is_none_or(|list| names(list).any(|it| it == name))
    }

    /// Appends a command's output to `results/NAME.txt`. Returns why it has failed, and then shows the end of that file.
    pub(crate) fn execute(&self, name: &str, words: &[&str]) -> Result<Option<String>> {
        let path = self.pack.join(format!("results/{name}.txt"));
        let log = File::options().create(true).append(true).open(&path)?;
        let mut command = command(words.iter().copied());
        let status = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status();
        ensure!(!self.is_interrupted.load(Ordering::Relaxed), Interrupted);
        let failure = match status {
            Ok(status) if status.success() => return Ok(None),
            Ok(status) => status.to_string().replace(':', ""),
            Err(error) => format!("cannot run {}: {error}", words[0]),
        };
        let output = String::from_utf8_lossy(&fs::read(path)?).into_owned();
        let lines = Vec::from_iter(output.lines());
        eprintln!("{}", lines[lines.len().saturating_sub(20)..].join("\n"));
        Ok(Some(failure))
    }

    /// Builds the programs as users do, so that the times of the steps do not include that.
    pub(crate) fn build(&self) -> Result<()> {
        let mut builds = Vec::new();
        if self.wants("operations") || self.wants("end-to-end") {
            let features = if has_dpdk() { "--features hovercraft-node/dpdk " } else { "" };
            let crates = "-p hovercraft-node -p lancet-rs -p hovercraft-lab -p hovercraft-bench";
            builds.push(format!("cargo build --profile dist --locked {features}{crates}"));
        }
        let benches = STEPS.iter().filter(|it| it.program.starts_with('-') && self.wants(it.name));
        // That step may be skipped.
        let benches = benches.filter(|it| it.name != "packets-dpdk");
        builds.extend(benches.map(|it| format!("cargo bench --no-run --locked {}", it.program)));
        self.build_with(&builds)
    }

    /// Runs these command lines, unless the programs are already built.
    pub(crate) fn build_with(&self, builds: &[String]) -> Result<()> {
        if self.options.built || self.programs.is_some() {
            return Ok(());
        }
        eprintln!("building");
        for line in builds {
            let failure = self.execute("build", &Vec::from_iter(line.split(' ')))?;
            ensure!(failure.is_none(), "the build failed: {}", failure.unwrap_or_default());
        }
        Ok(())
    }

    /// What a reader should know about a step's results, or the reason to skip it.
    fn remark(&self, name: &str) -> Result<&'static str, &'static str> {
        match name {
            _ if !self.wants(name) => Err("not selected"),
            "packets" => Ok(""),
            "packets-dpdk" if !has_dpdk() => {
                Err("no DPDK 22.11 or later (Debian: dpdk libdpdk-dev libclang-dev clang)")
            }
            "packets-dpdk" if self.options.quick => Err("it has no quick variant"),
            "packets-dpdk" => Ok("an in-process link, no NIC"),
            "end-to-end" if output_of("unshare --net true").is_some() => Ok(""),
            "end-to-end" => Ok("no network namespaces without root: loopback only"),
            "operations" if self.options.quick => Ok("a quick run: instructions are not counted"),
            _ if output_of("valgrind --version").is_some() => Ok(""),
            _ => Ok("no valgrind: instructions are not counted"),
        }
    }

    pub(crate) fn run(&mut self, step: &'static Step) -> Result<()> {
        let remark = match self.remark(step.name) {
            Ok(remark) => remark,
            Err(reason) => {
                self.note(step, "skipped", reason, 0, "");
                return Ok(());
            }
        };
        let program = self.program(step.program);
        let json = format!("{}/results/{}.json", self.pack.display(), step.name);
        let mut words = vec![&*program];
        if step.program.starts_with('-') {
            words = ["cargo", "bench", "--locked"].into_iter().chain(names(step.program)).collect();
        }
        let arguments = step.arguments[usize::from(self.options.quick)].split_whitespace();
        words.extend(arguments.map(|word| match word {
            "JSON" => &json,
            // The only remark on that step is that there are no namespaces.
            "namespaces,loopback" if !remark.is_empty() => "loopback",
            word => word,
        }));
        let (line, began) = (words.join(" "), Instant::now());
        eprintln!("{}: {line}", step.name);
        let failure = self.execute(step.name, &words)?;
        let (status, reason) = failure.as_deref().map_or(("ran", remark), |it| ("failed", it));
        self.note(step, status, reason, began.elapsed().as_secs(), &line);
        Ok(())
    }

    pub(crate) fn add_results(&mut self) -> Result<()> {
        for (number, file) in (1..).zip(&self.options.add) {
            let name = file.file_name().unwrap_or_default().display();
            fs::create_dir_all(self.pack.join("added"))?;
            fs::write(self.pack.join(format!("added/{number}-{name}")), fs::read(file)?)?;
        }
        let advice = "needs several machines: deploy/benchmark.sh --hosts prints the commands, and --add includes their results";
        match self.options.add.len() {
            0 => self.note(&CLUSTER, "skipped", advice, 0, ""),
            count => {
                self.note(&CLUSTER, "added", &format!("{count} files measured elsewhere"), 0, "")
            }
        }
        Ok(())
    }

    fn note(
        &mut self,
        step: &'static Step,
        status: &'static str,
        reason: &str,
        seconds: u64,
        command: &str,
    ) {
        eprintln!("{:14} {status:8} {seconds:5} s  {reason}", step.name);
        self.rows.push(Row {
            step,
            status,
            reason: reason.into(),
            seconds,
            command: command.into(),
        });
    }

    pub(crate) fn failed(&self) -> usize {
        self.rows.iter().filter(|row| row.status == "failed").count()
    }

    /// The contents of steps.json.
    pub(crate) fn summary(&self) -> Value {
        let rows = self.rows.iter().map(|Row { step, status, reason, seconds, command }| {
            json!({"name": step.name, "status": status, "reason": reason, "seconds": seconds, "command": command})
        });
        rows.collect()
    }

    /// The same as rows of a Markdown table.
    pub(crate) fn table(&self) -> String {
        let rows = self.rows.iter().map(|Row { step, status, reason, seconds, command }| {
            let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
            let command = if command.is_empty() { String::new() } else { format!("`{command}`") };
            format!(
                "| {} | {} | {status}{reason} | {seconds} | {command} |\n",
                step.name, step.title
            )
        });
        rows.collect()
    }
}
