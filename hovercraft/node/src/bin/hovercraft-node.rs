//! A node that runs the bundled services.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use hovercraft_node::Services;

#[cfg(feature = "jemalloc")]
hovercraft_node::use_jemalloc!();

fn main() -> ExitCode {
    if !cfg!(feature = "dpdk") {
        dataplane::dpdk_build::exec_if_requested();
    }
    hovercraft_node::main("hovercraft-node", &Services::new().with_ours())
}
