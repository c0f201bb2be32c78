//! `hovercraft-node doctor`: checks whether this machine is ready to run a node, and suggests fixes.
//!
//! | file | checks |
//! |---|---|
//! | `memory.rs` | hugepages, the hugetlbfs mount, transparent hugepages, the locked memory limit |
//! | `devices.rs` | DPDK libraries, VFIO and IOMMU, the driver and NUMA node of each NIC, routes on DPDK |
//! | `cores.rs` | the node's cores, isolation, governor, SMT siblings, idle policy |
//! | `network.rs` | interface, multicast, MTU, socket buffers, AF_XDP rings |
//! | `rdma.rs` | RDMA device, port, GID, the locked memory limit |
//! | `host.rs` | clock, capabilities, virtualisation |
//!
//! Invariants:
//! - D1. It only reads files below one root, so a test can fake a machine. It prints commands and never runs them.
//! - D2. Missing or invalid input is reported and never causes a panic. A check that cannot run is `not applicable`,
//!   never `ok`.
//! - D3. A failure means that a node on the affected back end cannot run or is useless. Anything else is a warning.
//! - D4. No advice disconnects the machine: a NIC is suggested for DPDK only if none of its kernel interfaces is up.
//!   `hovercraft-host` checks in detail what a NIC is used for. It refuses a NIC that has the default route or an SSH
//!   connection.

mod args;
mod cores;
mod devices;
mod eal;
mod host;
mod memory;
mod network;
mod preparation;
mod rdma;
mod report;
#[cfg(test)]
mod tests;

use core::fmt;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::ValueEnum;
use hovercraft_config::{Clients, Group, Member};
use hovercraft_engine::program::WRONG;
use hovercraft_host::Root;
use serde::Serialize;
use stdio::{eprintln, print};

use self::args::Options;
pub(crate) use self::args::command;
use self::eal::Eal;

/// Exit code if a check fails for the selected back end.
const FAILED: u8 = 1;

/// The back ends that a check applies to.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Concerns {
    /// Nodes on any back end.
    All,
    /// Nodes on kernel UDP, with or without AF_XDP or RDMA.
    Udp,
    /// Nodes on AF_XDP.
    Xdp,
    /// Nodes on DPDK.
    Dpdk,
    /// Nodes on RDMA.
    Rdma,
}

/// The back end that the node will use.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum BackEnd {
    /// Kernel UDP.
    Udp,
    /// Kernel UDP plus AF_XDP.
    Xdp,
    /// DPDK.
    Dpdk,
    /// Kernel UDP plus RDMA.
    Rdma,
}

/// The outcome of a check.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
enum State {
    /// The check passed.
    #[serde(rename = "ok")]
    Ok,
    /// A node can run, but not as well as it could.
    #[serde(rename = "warn")]
    Warn,
    /// A node cannot run, or is useless.
    #[serde(rename = "fail")]
    Fail,
    /// There is nothing to check, or the input cannot be read.
    #[serde(rename = "not applicable")]
    NotApplicable,
}

/// The result of a check, with advice.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Verdict {
    state: State,
    found: String,
    advice: Option<String>,
}

/// A check's verdict with its name.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
struct Finding {
    name: &'static str,
    concerns: Concerns,
    state: State,
    found: String,
    advice: Option<String>,
}

/// The node that will run here, as far as the operator has described it.
#[derive(Clone, Debug, Default)]
struct Subject {
    group: Option<Group>,
    member: Option<Member>,
    clients: Option<Clients>,
    /// Cores of its threads, network first.
    cores: Vec<usize>,
    /// Its EAL arguments, on DPDK.
    eal: Eal,
    /// Whether its program would refuse `--dpdk`.
    lacks_dpdk: bool,
    /// Its argument of `--port`.
    port: Option<String>,
    /// Its argument of `--rdma`.
    rdma_device: String,
    /// The settings that its cluster.ron must state and does not, if there is such a file.
    omissions: Option<Result<(), String>>,
    /// The result of reading its key files and its certificate, if it has any.
    key_files: Option<Result<(), String>>,
}

/// The input of the checks.
#[derive(Debug)]
struct Machine {
    root: Root,
    subject: Subject,
}

struct Check {
    name: &'static str,
    concerns: Concerns,
    run: fn(&Machine) -> Verdict,
}

const fn check(name: &'static str, concerns: Concerns, run: fn(&Machine) -> Verdict) -> Check {
    Check { name, concerns, run }
}

/// In the order in which an operator sets a machine up.
const CHECKS: [Check; 36] = [
    check("virtualisation", Concerns::All, host::virtualisation),
    check("clock", Concerns::All, host::clock),
    check("capabilities", Concerns::Dpdk, host::capabilities),
    check("BPF", Concerns::Xdp, host::xdp),
    check("kernel", Concerns::Xdp, host::kernel),
    check("DPDK", Concerns::Dpdk, devices::libraries),
    check("hugepages", Concerns::Dpdk, memory::hugepages),
    check("hugetlbfs", Concerns::Dpdk, memory::mount),
    check("locked memory", Concerns::Dpdk, memory::locked),
    check("transparent hugepages", Concerns::All, memory::transparent),
    check("VFIO", Concerns::Dpdk, devices::vfio),
    check("devices", Concerns::Dpdk, devices::bound),
    check("device access", Concerns::Dpdk, devices::access),
    check("admin address", Concerns::Dpdk, network::admin),
    check("routes", Concerns::Dpdk, devices::routes),
    check("NUMA", Concerns::Dpdk, devices::numa),
    check("cores", Concerns::All, cores::exist),
    check("isolation", Concerns::All, cores::isolation),
    check("siblings", Concerns::All, cores::siblings),
    check("governor", Concerns::All, cores::governor),
    check("idle policy", Concerns::All, cores::idle),
    check("interface", Concerns::Udp, network::interface),
    check("multicast", Concerns::Udp, network::multicast),
    check("multicast route", Concerns::Udp, network::route),
    check("memberships", Concerns::Udp, network::memberships),
    check("reverse path", Concerns::Udp, network::reverse_path),
    check("own packets", Concerns::Udp, network::accept_local),
    check("MTU", Concerns::All, network::mtu),
    check("rings", Concerns::Xdp, network::rings),
    check("socket buffers", Concerns::Udp, network::buffers),
    check("settings", Concerns::All, host::settings),
    check("key files", Concerns::All, host::key_files),
    check("RDMA device", Concerns::Rdma, rdma::device),
    check("RDMA port", Concerns::Rdma, rdma::port),
    check("RDMA GID", Concerns::Rdma, rdma::gid),
    check("RDMA locked memory", Concerns::Rdma, rdma::locked),
];

impl Verdict {
    fn ok(found: impl Into<String>) -> Self {
        Self { state: State::Ok, found: found.into(), advice: None }
    }

    fn warn(found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { state: State::Warn, found: found.into(), advice: Some(advice.into()) }
    }

    fn fail(found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { state: State::Fail, found: found.into(), advice: Some(advice.into()) }
    }

    fn not_applicable(why: impl Into<String>) -> Self {
        Self { state: State::NotApplicable, found: why.into(), advice: None }
    }

    /// The verdict for a file that is missing or invalid (D2).
    fn unreadable(file: &str) -> Self {
        Self::not_applicable(format!("/{file} is missing or has unexpected contents"))
    }
}

impl Concerns {
    fn is_about(self, back_end: BackEnd) -> bool {
        match self {
            Self::All => true,
            Self::Udp => back_end != BackEnd::Dpdk,
            Self::Xdp => back_end == BackEnd::Xdp,
            Self::Dpdk => back_end == BackEnd::Dpdk,
            Self::Rdma => back_end == BackEnd::Rdma,
        }
    }
}

impl fmt::Display for BackEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Udp => "udp",
            Self::Xdp => "xdp",
            Self::Dpdk => "dpdk",
            Self::Rdma => "rdma",
        })
    }
}

/// Runs the checks that apply to the back end `only`. By default, it runs all but those of RDMA.
fn examine(machine: &Machine, only: Option<BackEnd>) -> Vec<Finding> {
    let wanted = CHECKS.iter().filter(|check| {
        only.map_or(check.concerns != Concerns::Rdma, |one| check.concerns.is_about(one))
    });
    let find = |&Check { name, concerns, run }: &Check| {
        let Verdict { state, found, advice } = run(machine);
        Finding { name, concerns, state, found, advice }
    };
    wanted.map(find).collect()
}

/// Runs `doctor` with the arguments that follow it.
pub(crate) fn main(program: &'static str, args: impl IntoIterator<Item = OsString>) -> ExitCode {
    hovercraft_config::disable_core_dumps();
    stdio::fail_in_json(stdio::is_json_typed());
    let Options { machine, only, json } = match args::read(program, args) {
        Ok(asked) => asked,
        Err(args::ArgsError::Arguments(error)) => return stdio::shown(&error, WRONG),
        Err(error) => {
            eprintln!("{program} doctor: {error}");
            return ExitCode::from(WRONG);
        }
    };
    // A node's default back end.
    let back_end = only.unwrap_or(BackEnd::Udp);
    let findings = examine(&machine, only);
    let text = if json {
        report::json(&findings, back_end)
    } else {
        report::text(program, &findings, back_end)
    };
    print!("{text}");
    let fails = report::failures(&findings, back_end) > 0;
    if fails { ExitCode::from(FAILED) } else { ExitCode::SUCCESS }
}

/// Formats cores as a comma-separated list.
fn list(cores: &BTreeSet<usize>) -> String {
    let numbers: Vec<String> = cores.iter().map(usize::to_string).collect();
    if numbers.is_empty() { "none".to_owned() } else { numbers.join(",") }
}
