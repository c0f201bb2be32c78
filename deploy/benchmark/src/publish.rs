//! `--publish`: measures the figures of the documentation into docs/results.json, and regenerates the pages from it.
//!
//! Invariants:
//! - P1. No file changes unless every measurement succeeded, and has every figure that the pages show.
//! - P2. The tables and the plot depend only on docs/results.json.
//! - P3. That file has no name, address or path of the machine (C1, C2).

mod pages;
mod plot;
mod results;

use std::path::{Path, absolute};
use std::time::Instant;
use std::{fs, thread};

use anyhow::{Context as _, Result, bail, ensure};
use hovercraft_host::Root;
use serde_json::{Map, Value, json};
use stdio::{eprintln, println};

use self::results::Results;
use crate::clean::Private;
use crate::steps::{Runner, has_dpdk};
use crate::{Options, command, enter_checkout, machine, output_of};

const FILE: &str = "docs/results.json";

const BUILD: &str = "cargo build --profile dist --locked --bins \
    --features hovercraft-lab/dpdk,hovercraft-lab/etcd,hovercraft-node/dpdk";

/// Where Debian installs each major version. The lab takes the last one.
const POSTGRESQL: &str = "usr/lib/postgresql";

/// How the lab reports a measurement.
enum Report {
    /// As a JSON array. These fields of each row are kept.
    Json(&'static str),
    /// As the last table of its output, whose first heading is `workload`. These are the names of the other columns.
    Table(&'static str),
}

struct Measurement {
    name: &'static str,
    /// The arguments of `hovercraft-lab`.
    arguments: &'static str,
    report: Report,
}

const CLOSED_LOOP: Report = Report::Json("mode open rate p50_us p99_us cpu_us_per_op");

const SERVER: Report =
    Report::Table("connections plain_rate rate plain_us server_us node_us proxy_us ratio");

/// Together they must take at most nine minutes on two idle cores.
const MEASUREMENTS: [Measurement; 8] = [
    Measurement {
        name: "memory",
        arguments: "bench --where loopback --modes raft,hovercraft --beside redis,etcd --clients 64 \
            --rounds 3 --seconds 0.5",
        report: CLOSED_LOOP,
    },
    Measurement {
        name: "disk",
        arguments: "bench --where loopback --durability disk --modes raft,hovercraft --init --beside redis,etcd \
            --clients 64 --rounds 3 --seconds 0.5",
        report: CLOSED_LOOP,
    },
    Measurement {
        name: "dpdk",
        arguments: "bench --where dpdk --sessions 32 --open 1,64,256 --seconds 0.5",
        report: Report::Json("mode open rate p50_us p99_us busy_share busy_ns_per_op core_share"),
    },
    Measurement {
        name: "failures",
        arguments: "bench --failures --cases loss,kill,silent,overload,unreachable,mtu --beside etcd",
        report: Report::Json("case id value unit beside"),
    },
    Measurement {
        name: "watches",
        arguments: "bench-watch --seconds 0.5",
        report: Report::Table("system rate p50_us p99_us"),
    },
    Measurement {
        name: "redis",
        arguments: "bench-redis --connections 1,64 --read-bytes 0 --ycsb-nodes --seconds 0.5",
        report: Report::Json("system connections pipeline rate p50_us p99_us"),
    },
    Measurement {
        name: "memcached",
        arguments: "bench-server --init memcached --connections 1,8,64 --seconds 0.5",
        report: SERVER,
    },
    // A round of pgbench includes opening its connections, which would dominate a short one.
    Measurement {
        name: "postgresql",
        arguments: "bench-server --init postgresql --connections 1,8,64 --rounds 1 --seconds 5",
        report: SERVER,
    },
];

pub(crate) fn run(options: &Options) -> Result<()> {
    let (root, work) = (&Root::new(absolute(&options.root)?), tempfile::tempdir()?);
    let (logs, staged) = (work.path().join("results"), work.path().join("staged"));
    [&logs, &staged].into_iter().try_for_each(fs::create_dir)?;
    enter_checkout()?;
    pages::check_markers()?;
    let versions = prerequisites(root)?;
    let runner = Runner::new(options, work.path())?;
    let profile = profile(&runner.program("hovercraft-lab"))?;
    runner.build_with(&[BUILD.to_owned()])?;

    let mut head = describe(root, &runner, profile)?;
    head.insert("versions".to_owned(), versions);
    let mut measured = Vec::new();
    for measurement in &MEASUREMENTS {
        let context =
            || format!("{FILE} is unchanged: the measurement {} failed", measurement.name);
        measured.push(measurement.run(&runner, &logs).with_context(context)?);
    }

    let copy = staged.join("results.json");
    fs::write(&copy, file(&head, &measured))?;
    let left = Private::of(root, work.path())?.remove_from(&staged)?;
    ensure!(left.is_empty(), "{FILE} is unchanged: these lines identify this machine: {left:?}");
    let text = fs::read_to_string(copy)?;
    let mut files = derive(&text).with_context(|| format!("{FILE} is unchanged"))?;
    files.insert(0, (FILE, text));
    write(&files)
}

/// Regenerates the tables and the plot, without measuring.
pub(crate) fn regenerate() -> Result<()> {
    enter_checkout()?;
    write(&derive(&fs::read_to_string(FILE).context(FILE)?).context(FILE)?)
}

/// The path and the new contents of each file that shows the results (P2).
fn derive(text: &str) -> Result<Vec<(&'static str, String)>> {
    let results = Results::parse(text)?;
    let mut files = pages::all(&results)?;
    files.push(("docs/results.svg", plot::svg(&results)?));
    Ok(files)
}

fn write(files: &[(&str, String)]) -> Result<()> {
    for (path, text) in files {
        fs::write(path, text).with_context(|| format!("cannot write {path}"))?;
        println!("{path}");
    }
    Ok(())
}

/// The first word that starts with a digit in the output of `PROGRAM --version`.
fn version(program: &str) -> Option<String> {
    let output = command([program, "--version"]).output().ok().filter(|it| it.status.success())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut words = text.split_whitespace().map(|word| word.trim_start_matches(['v', '=']));
    words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())).map(str::to_owned)
}

/// Returns the versions of the other systems. A missing one would otherwise fail the run after several minutes.
fn prerequisites(root: &Root) -> Result<Value> {
    let major = root.names(POSTGRESQL).into_iter().max().unwrap_or_default();
    let postgres = root.path().join(format!("{POSTGRESQL}/{major}/bin/postgres"));
    let dpdk = output_of("pkg-config --modversion libdpdk").filter(|_| has_dpdk());
    let needed = [
        ("dpdk", dpdk, "libdpdk-dev"),
        ("etcd", version("etcd"), "etcd-server"),
        ("memcached", version("memcached"), "memcached"),
        ("nftables", version("nft"), "nftables"),
        ("postgresql", version(&postgres.to_string_lossy()), "postgresql"),
        ("redis", version("redis-server"), "redis-server"),
    ];
    let missing = Vec::from_iter(needed.iter().filter(|it| it.1.is_none()).map(|it| it.2));
    ensure!(missing.is_empty(), "--publish needs these Debian packages: {}", missing.join(" "));
    ensure!(
        output_of("unshare --net true").is_some(),
        "--publish needs network namespaces for the failure cases. Run it as root"
    );
    Ok(Value::from_iter(needed.map(|(name, version, _)| (name, version))))
}

/// The Cargo profile of a program, as the name of its directory tells it.
fn profile(program: &str) -> Result<&'static str> {
    let directory = Path::new(program).parent().and_then(Path::file_name).unwrap_or_default();
    let known = ["dist", "release"].into_iter().find(|&name| directory == name);
    known.context(
        "--publish needs optimized programs. Set HOVERCRAFT_PROGRAMS to a directory named release or dist, or unset it",
    )
}

fn describe(root: &Root, runner: &Runner<'_>, profile: &str) -> Result<Map<String, Value>> {
    let (machine, node) = (machine::describe(root), runner.program("hovercraft-node"));
    let text = |line| output_of(line).with_context(|| format!("cannot run `{line}`"));
    let fields = [
        ("commit", machine::describe_build()["commit"].take()),
        ("cores", thread::available_parallelism()?.get().into()),
        ("date", text("date -u +%Y-%m-%d")?.into()),
        ("kernel", text("uname -sr")?.into()),
        ("os", machine["os"].clone()),
        ("processor", machine["cpu"].clone()),
        ("profile", profile.into()),
        ("release", version(&node).with_context(|| format!("cannot run {node}"))?.into()),
    ];
    Ok(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

impl Measurement {
    /// Returns its entry in the file.
    fn run(&self, runner: &Runner<'_>, logs: &Path) -> Result<String> {
        let Self { name, arguments, report } = self;
        // The default name belongs to the user's own lab.
        let line = format!("hovercraft-lab {arguments} --name publish");
        eprintln!("{name}: {line}");
        let program = runner.program("hovercraft-lab");
        let json = logs.join(format!("{name}.json")).display().to_string();
        let mut words = Vec::from_iter([&*program].into_iter().chain(line.split(' ').skip(1)));
        if matches!(report, Report::Json(_)) {
            words.extend(["--json", &json]);
        }
        let began = Instant::now();
        if let Some(failure) = runner.execute(name, &words)? {
            bail!(failure);
        }
        let seconds = began.elapsed().as_secs();
        eprintln!("{name}: {seconds} s");
        let rows = match report {
            Report::Json(fields) => json_rows(&fs::read(&json).context("no JSON file")?, fields),
            Report::Table(columns) => {
                table_rows(&fs::read_to_string(logs.join(format!("{name}.txt")))?, columns)
            }
        };
        let rows = Vec::from_iter(rows?.iter().map(|row| format!("\n      {row}"))).join(",");
        let line = json!(line);
        Ok(format!(
            "\n    \"{name}\": {{\"command\": {line}, \"seconds\": {seconds}, \"rows\": [{rows}\n    ]}}"
        ))
    }
}

fn json_rows(bytes: &[u8], fields: &str) -> Result<Vec<Value>> {
    let rows: Vec<Value> = serde_json::from_slice(bytes).context("expected an array of rows")?;
    let keep = |row: &Value| {
        let field = |name: &str| {
            let value = row.get(name).with_context(|| format!("no {name} in the row {row}"))?;
            Ok((name.to_owned(), rounded(value)))
        };
        fields.split(' ').map(field).collect::<Result<Map<_, _>>>().map(Value::Object)
    };
    rows.iter().map(keep).collect()
}

/// Keeps three decimals of a number.
fn rounded(value: &Value) -> Value {
    let number = value.as_f64().filter(|_| value.is_f64());
    number.map_or_else(|| value.clone(), |it| json!((it * 1e3).round() / 1e3))
}

fn table_rows(output: &str, columns: &str) -> Result<Vec<Value>> {
    let table = output.rsplit_once("\nworkload ").context("no table in the output")?.1;
    let row = |line: &str| {
        let (mut words, mut row) = (Vec::from_iter(line.split_whitespace()), Map::new());
        for name in columns.rsplit(' ') {
            let word = words.pop().with_context(|| format!("too few columns in {line:?}"))?;
            row.insert(name.to_owned(), word.parse().unwrap_or_else(|_| json!(word)));
        }
        row.insert("workload".to_owned(), words.join(" ").into());
        Ok(Value::Object(row))
    };
    table.lines().skip(1).take_while(|line| !line.is_empty()).map(row).collect()
}

/// The contents of the file. Each row has its own line, so that a diff is readable.
fn file(head: &Map<String, Value>, measured: &[String]) -> String {
    let head = Vec::from_iter(head.iter().map(|(name, value)| format!("  \"{name}\": {value},\n")));
    format!("{{\n{}  \"measurements\": {{{}\n  }}\n}}\n", head.concat(), measured.join(","))
}
