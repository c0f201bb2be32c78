//! A node that runs the order book as the service `orders`, or the service `book` of earlier releases.

use std::process::ExitCode;

use hovercraft_sdk::node::Node;
use hovercraft_sdk::service::Runtime;
use order_book::{Book, OrderBook};

hovercraft_sdk::node::use_jemalloc!();

fn main() -> ExitCode {
    Node::of::<OrderBook>().service("book", Runtime::<Book>::default).run()
}
