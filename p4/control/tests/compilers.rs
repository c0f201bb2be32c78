//! What the compilers of both targets say of the program. Ignored where they are not: `deploy/test.sh` runs these where they are.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use hovercraft_config::Cluster;
use p4_control::bmv2::{self, Runtime};
use p4_control::counters::COUNTERS;
use p4_control::plan::{Fabric, Plan};
use p4_control::{cluster, program, tofino};

const FILE: &str = include_str!("cluster.ron");

fn fabric() -> Fabric {
    let cluster = Cluster::from_str_at(Path::new("cluster.ron"), FILE).unwrap();
    cluster::fabric(&cluster, 0).unwrap()
}

fn plan(tick: Duration) -> Plan {
    Plan::of(&fabric(), tick).unwrap()
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
    text
}

/// Chip, architecture, its number, program, options, and the stages that the chip has.
type Target = (&'static str, &'static str, u8, &'static str, &'static [&'static str], usize);

const TARGETS: [Target; 4] = [
    ("tofino", "tna", 1, "hovercraft_tna", &[], 12),
    ("tofino", "tna", 1, "hovercraft_admission_tna", &[], 12),
    // The open assembler does not know what the compiler says of clots.
    ("tofino2", "t2na", 2, "hovercraft_tna", &["--no-clot"], 20),
    ("tofino2", "t2na", 2, "hovercraft_tna", &["--no-clot", "-DCOUNTS"], 20),
];

#[test]
#[ignore = "needs p4c-barefoot and bfas on PATH"]
fn the_programs_fit_tofino_1_and_2() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for (chip, architecture, number, name, options, most) in TARGETS {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        fs::create_dir_all(directory.join("out/logs")).unwrap();
        let bfrt = directory.join("bfrt.json");
        let mut compiler = Command::new("p4c-barefoot");
        compiler.args(["--target", chip, "--arch", architecture]).args(options);
        compiler.arg(format!("-D__TARGET_TOFINO__={number}"));
        compiler.arg("--bf-rt-schema").arg(&bfrt).arg("-o").arg(directory);
        run(compiler.arg(sources.join(name).with_extension("p4")));
        let assembly = directory.join("pipe").join(name).with_extension("bfa");
        let mut assembler = Command::new("bfas");
        assembler.current_dir(directory).args(["--target", chip]).arg(&assembly);
        run(assembler.args(["-o", "out"]));
        assert!(directory.join("out").join(chip).with_extension("bin").is_file(), "{chip}: {name}");

        let text = String::from_utf8_lossy(&fs::read(&assembly).unwrap()).into_owned();
        let stages = |gress: &str| {
            let ends = format!(" {gress}:");
            text.lines().filter(|line| line.starts_with("stage ") && line.ends_with(&ends)).count()
        };
        let [ingress, egress] = ["ingress", "egress"].map(stages);
        println!("{chip}, {name}: {ingress} stages of ingress, {egress} of egress, of {most}");
        assert!((1..=most).contains(&ingress.max(egress)));
        let bfrt = fs::read_to_string(bfrt).unwrap();
        assert_eq!(tofino::program_name(&bfrt).unwrap(), name);
        let has_counters = COUNTERS.iter().all(|counter| bfrt.contains(counter.array));
        assert_eq!(has_counters, options.contains(&"-DCOUNTS"));
        let (kept, _) = tofino::fit(plan(tofino::TICK), &bfrt).unwrap();
        assert!(kept.entries.len() >= 4, "{:?}", kept.entries.keys());
    }
}

#[test]
#[ignore = "needs p4c-bm2-ss, simple_switch and simple_switch_CLI on PATH"]
fn bmv2_takes_its_tables_and_later_changes() {
    const THRIFT: u16 = 9_091;
    bmv2::present().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let compiled = directory.path().join("program.json");
    program::compile(directory.path(), &compiled).unwrap();
    let mut command = Command::new("simple_switch");
    command.args(["--log-level", "off", "--thrift-port", &THRIFT.to_string()]);
    command.args(["--notifications-addr", "ipc:///tmp/hovercraft-told.ipc"]).arg(&compiled);
    let _switch = Ended(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let connected = (0..100).find_map(|_| {
        thread::sleep(Duration::from_millis(50));
        TcpStream::connect(("127.0.0.1", THRIFT)).ok()?;
        Runtime::connect(THRIFT).ok()
    });
    let (mut runtime, plan) = (connected.expect("simple_switch listens"), plan(bmv2::TICK));
    let first = runtime.apply(&plan).unwrap().len();
    let again = runtime.apply(&plan).unwrap();
    assert_eq!((first, again), (21, Vec::new()));
    assert_eq!(runtime.differences(&plan).unwrap(), []);
    assert!(runtime.counters(1).unwrap().iter().all(|counter| counter.1 == 0));

    let (mut moved, mut fewer) = (fabric(), fabric());
    moved.hosts[3].port = 7;
    fewer.hosts.pop();
    fewer.groups[0].members.pop();
    fewer.groups[0].middlebox.as_mut().unwrap().servers.pop();
    for changed in [moved, fewer, fabric(), Fabric { groups: Vec::new(), ..fabric() }] {
        assert_ne!(runtime.apply(&Plan::of(&changed, bmv2::TICK).unwrap()).unwrap(), []);
    }
}

/// A process that ends with its test.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
