//! A software switch for nodes on one machine. See `hovercraft_node::switch`.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    if !cfg!(feature = "dpdk") {
        dataplane::dpdk_build::exec_if_requested();
    }
    hovercraft_node::switch::main()
}
