//! A node of the services that come with HovercRaft.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use hovercraft_node::Services;
use tikv_jemallocator::Jemalloc;

/// Gives back what a burst of long bodies left, on a thread of its own, and does not stall who allocates behind a snapshot's end
/// (docs/guide/performance.md).
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    hovercraft_node::main("hovercraft-node", &Services::new().with_ours())
}
