//! What several tests of labs need.
#![allow(dead_code, reason = "each test uses its part")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use hovercraft_config::Mode;
use hovercraft_lab::cluster::{Lab, Plan, View};
use hovercraft_lab::disks::Disks;
use hovercraft_lab::wire::{self, Wire};
pub(crate) use hovercraft_testkit::os::{Output, Process, wait_for, wait_until};
use hovercraft_testkit::{PATIENCE, os};
use serde_json::Value;
use tempfile::TempDir;

/// A node that accepts any file, writes its arguments to its log and waits to be ended.
const NODE: &str = r#"#!/bin/sh
case "$*" in *--check-config) exit ;; esac
echo "$@"
exec sleep 600
"#;

/// A name that no other test's lab has.
pub(crate) fn lab_name(test: &str) -> String {
    format!("t{}-{test}", std::process::id())
}

fn loopback_plan(name: String) -> Plan {
    Plan {
        name,
        mode: Mode::Hovercraft,
        aggregated: false,
        admitted: None,
        switches: 1,
        nodes: 3,
        spare: 0,
        service: "kv".to_owned(),
        threads: "split".to_owned(),
        idle: "sleep".to_owned(),
        audit: true,
        small_log: None,
        loopback: true,
        wire: Some(Wire::Udp),
        faults: None,
        in_kernel: Vec::new(),
        unicast: false,
        disks: Disks::None,
        bmv2: false,
        node_program: PathBuf::new(),
        other_program: None,
        switch_program: PathBuf::new(),
        lab_program: env!("CARGO_BIN_EXE_hovercraft-lab").into(),
        ends_with_us: true,
    }
}

/// A plan with a name of its own and idle nodes; the program is removed with the value.
pub(crate) struct Idle {
    pub(crate) plan: Plan,
    pub(crate) directory: TempDir,
}

impl Idle {
    pub(crate) fn new(test: &str, nodes: u8, loopback: bool) -> Self {
        let (name, directory) = (lab_name(test), TempDir::new().unwrap());
        let node_program = directory.path().join("node");
        fs::write(&node_program, NODE).unwrap();
        fs::set_permissions(&node_program, fs::Permissions::from_mode(0o755)).unwrap();
        let plan = Plan { nodes, loopback, node_program, ..loopback_plan(name) };
        Self { plan, directory }
    }

    /// Makes the plan's program start real nodes, with these further arguments.
    pub(crate) fn start_nodes_with(&self, arguments: &str) {
        let script =
            format!("#!/bin/sh\nexec {:?} \"$@\" {arguments}\n", program("hovercraft-node"));
        fs::write(&self.plan.node_program, script).unwrap();
    }
}

/// Starts a lab, and waits for its leader.
#[track_caller]
pub(crate) fn with_leader(plan: &Plan) -> (Lab, u8) {
    let mut lab = Lab::up(plan, &mut |line| eprintln!("{line}")).unwrap();
    let leader = lab.wait_for_leader(PATIENCE, &|| false).unwrap().unwrap();
    (lab, leader)
}

/// `hovercraft-lab` with this command line.
pub(crate) fn lab_command(line: &str) -> Command {
    let mut command = Command::new(program("hovercraft-lab"));
    command.args(line.split_whitespace()).stdin(Stdio::null());
    command
}

pub(crate) fn run_lab(line: &str) -> Output {
    os::run(&mut lab_command(line))
}

/// Runs one of our programs where a lab's clients are, with the lab's directory and cluster.ron.
pub(crate) fn client(view: &View, name: &str, line: &str) -> Output {
    let mut command = view.client_command(program(name).as_os_str(), true).unwrap();
    command.current_dir(&view.path).args(["--config", "cluster.ron"]).args(line.split_whitespace());
    os::run(command.stdin(Stdio::null()))
}

/// A place for the report that `--json` writes.
pub(crate) struct Report(TempDir);

impl Report {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("report.json")
    }

    #[track_caller]
    pub(crate) fn read(&self) -> Value {
        serde_json::from_slice(&fs::read(self.path()).unwrap()).unwrap()
    }

    /// Runs a command with `--json`. A failed test shows its output.
    #[track_caller]
    pub(crate) fn of(command: &mut Command) -> (Output, Value) {
        let report = Self::new();
        let output = os::run(command.arg("--json").arg(report.path()));
        println!("{output}");
        (output, report.read())
    }
}

pub(crate) fn has_namespaces() -> bool {
    hovercraft_lab::network::namespaces_possible()
        .map_err(|why| testing::skip(format_args!("{why:#}")))
        .is_ok()
}

/// Where the lab of this name keeps its files.
pub(crate) fn directory(name: &str) -> PathBuf {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let runtime = runtime.filter(|path| path.is_absolute() && path.is_dir());
    let user = hovercraft_lab::ffi::user();
    let shared = || std::env::temp_dir().join(format!("hovercraft-lab-{user}"));
    runtime.map_or_else(shared, |path| path.join("hovercraft-lab")).join(name)
}

/// The longest gap between acknowledged writes. A fail-over that waits for the election timeout of 150 ms exceeds it.
pub(crate) const FAILOVER_MAX_MS: f64 = 140.0;

/// Each cluster wants the machine for itself.
pub(crate) fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether each kind of test is to be played in full, and not a sample of it: `deploy/test.sh --long`.
pub(crate) fn in_full() -> bool {
    std::env::var_os("HOVERCRAFT_TESTS").is_some_and(|size| size == "long")
}

/// The path of a program under test. The programs that the lab and the documented commands start are beside it.
#[track_caller]
pub(crate) fn program(name: &str) -> PathBuf {
    const SIBLINGS: [&str; 7] = [
        "hovercraft-node",
        "hovercraft-ctl",
        "hovercraft-switch",
        "hovercraft-redis",
        "hovercraft-proxy",
        "kvctl",
        "lancet",
    ];
    if std::env::var_os("HOVERCRAFT_PROGRAMS").is_none() {
        let _built = SIBLINGS.map(os::built);
    }
    os::built(name)
}

/// The directory of the programs under test: `HOVERCRAFT_PROGRAMS`, for example a release build, or else this build's.
pub(crate) fn programs() -> PathBuf {
    program("")
}

/// The directory of the previous release's programs if `EARLIER` names it, and otherwise [`programs`].
pub(crate) fn earlier_programs() -> PathBuf {
    std::env::var_os("EARLIER").map_or_else(programs, PathBuf::from)
}

/// A plan for three real nodes; none, with the reason on standard error, where this machine has not got the wire.
pub(crate) fn real(test: &str, wire: Wire) -> Option<Plan> {
    let plan = Plan {
        threads: "inline".to_owned(),
        idle: if wire == Wire::Udp { "sleep" } else { "yield" }.to_owned(),
        loopback: false,
        wire: Some(wire),
        node_program: program("hovercraft-node"),
        switch_program: program("hovercraft-switch"),
        ..loopback_plan(lab_name(test))
    };
    match wire::choose(&plan) {
        Ok((network, _)) => {
            let is_it = wire == Wire::Udp || network.is_dpdk() || network.is_xdp();
            assert!(is_it, "{wire:?} was asked for: {}", network.describe());
            Some(plan)
        }
        Err(why) => {
            testing::skip(format_args!("{wire:?}: {why:#}"));
            None
        }
    }
}

/// Whether labs can use DPDK in namespaces, which packet faults need too. If not, this reports a skip.
pub(crate) fn has_dpdk() -> bool {
    real("probe", Wire::Vhost).is_some()
}
