//! Inspects and operates a cluster. See `hovercraft_node::ctl`.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    hovercraft_node::ctl::main()
}
