//! A node whose service is another program, in any language. byte-level-services.md defines the protocol.
//!
//! `SERVICE_PROGRAM` is the path of that program, such as `tickets.py` in this directory.

mod remote;

use std::process::{Command, ExitCode};

use hovercraft_sdk::node::Node;

fn main() -> ExitCode {
    let Some(program) = std::env::var_os("SERVICE_PROGRAM") else {
        eprintln!("set SERVICE_PROGRAM to the path of the service's program");
        return ExitCode::from(2);
    };
    Node::new("tickets", move || remote::Remote::start(Command::new(&program))).run()
}
