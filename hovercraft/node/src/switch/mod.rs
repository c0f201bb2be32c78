//! `hovercraft-switch`: a software switch that connects node processes on one machine without a NIC.
//!
//! ```text
//!   node 1 (net_virtio_user) ── net_vhost1 ┐
//!   node 2 (net_virtio_user) ── net_vhost2 ┼─ one thread: learn, forward, copy multicast
//!   clients in the kernel ── net_af_packet ┘
//! ```
//!
//! [`dataplane::net::Bridge`] decides where a frame goes, and `dataplane::dpdk::forward` handles ports and copies. This
//! module has the program and its thread.
//!
//! With a cluster.ron, the switch also runs aggregation and admission control for the file's groups (`groups.rs`). On
//! DPDK it uses virtual hosts attached to the bridge (`virtual_host.rs`). On kernel UDP it bridges nothing
//! (`aggregate.rs`).
//!
//! Invariants:
//! - W1. The switch survives the exit or crash of a process at one of its ports. Frames for an unconnected port are
//!   dropped and counted, and the next process that connects to the socket is served.
//! - W2. It reuses the sockets of a killed predecessor. It refuses to start if another process listens on one of them.
//! - W3. The forwarding thread never blocks, logs or allocates. Metrics are read from the statistics that it publishes.
//! - W4. It drops and delays frames on purpose only with `--faults` (`faults.rs`).

mod aggregate;
mod cli;
#[cfg(feature = "dpdk")]
mod faults;
mod groups;
#[cfg(feature = "dpdk")]
mod report;
#[cfg(feature = "dpdk")]
mod run;
#[cfg(feature = "dpdk")]
mod virtual_host;

use std::process::ExitCode;

use hovercraft_engine::program::{not_followed, refuse};

use self::aggregate::AggregateError;
use self::cli::Operation;
pub(crate) use self::cli::command;

/// Runs a switch until a signal arrives.
pub fn main() -> ExitCode {
    hovercraft_config::disable_core_dumps();
    let operation = match cli::parse(std::env::args_os().skip(1)) {
        Ok(operation) => operation,
        Err(error) => return stdio::end(not_followed(&error)),
    };
    let (log, json) = match &operation {
        Operation::Forward(_, args) => (&args.log, args.log_json),
        Operation::Aggregate(args) => (&args.log, args.log_json),
    };
    if let Err(error) = hovercraft_engine::node::logs::init(log, json) {
        return refuse(&error);
    }
    match &operation {
        Operation::Forward(eal, args) => serve(eal, args),
        Operation::Aggregate(args) => match aggregate::run(args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(AggregateError::Groups(error)) if !error.is_temporary() => refuse(&error),
            Err(error) => hovercraft_engine::program::fail(&error),
        },
    }
}

#[cfg(feature = "dpdk")]
fn serve(eal: &[String], args: &cli::SwitchArgs) -> ExitCode {
    match run::run(eal, args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(run::SwitchError::Groups(error)) if !error.is_temporary() => refuse(&error),
        Err(error) => hovercraft_engine::program::fail(&error),
    }
}

/// Unreachable: the command line parser rejects `--dpdk` in this build.
#[cfg(not(feature = "dpdk"))]
fn serve(_eal: &[String], _args: &cli::SwitchArgs) -> ExitCode {
    refuse(&hovercraft_engine::program::cli::CliError::NoDpdk)
}
