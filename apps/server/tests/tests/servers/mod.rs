//! One description per server.
//!
//! Each has a client that keeps one connection for the whole test and checks every reply. The clients also ask for
//! values that would differ between replicas without the runtime: random numbers, times, addresses and statistics.

mod databases;
mod stores;
mod web;

pub(crate) use databases::{MARIADB, OPENLDAP, POSTGRESQL};
pub(crate) use stores::{BEANSTALKD, CLAMAV, MEMCACHED, MOSQUITTO, REDIS};
pub(crate) use web::{APACHE, GO, GUNICORN, JAVA, NGINX, NODEJS, PYTHON};

use crate::site::Server;

const DEFAULT: Server = Server {
    packages: &[],
    ports: 1,
    files: &[],
    prepare: "",
    command: "",
    setup: "",
    check: "later",
    clients: &[],
};

/// The server of tests/limits.rs.
pub(crate) static GREEDY: Server = Server {
    files: &[("greedy.c", include_str!("../../programs/greedy.c"))],
    prepare: "TMPDIR=. cc greedy.c -o greedy",
    command: "@DATA/greedy @PORT",
    ..DEFAULT
};

/// A value that no other round uses. Some are larger than the flow control window.
fn value(round: u64) -> String {
    format!("{round:08}").repeat(if round % 32 == 2 { 40_000 } else { 5 })
}
