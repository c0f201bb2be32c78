//! A node that runs the order book as the service `book`.

use std::process::ExitCode;

use hovercraft_machine::Runtime;
use order_book::Book;

hovercraft_node::use_jemalloc!();

fn main() -> ExitCode {
    hovercraft_node::run("book", Runtime::<Book>::default)
}
