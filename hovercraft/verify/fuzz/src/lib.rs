//! Any bytes into everything that reads bytes from outside, and into the replica (HC13).
//!
//! Each fuzz target is an ordinary function of bytes that panics when a property does not hold. Three callers have it:
//!
//! - the ordinary test run: bounded, from a seed (`tests/ordinary.rs`);
//! - libFuzzer, which looks for new ways through the code (`fuzz/`, driven by `cargo xtask fuzz`);
//! - regression tests, with bytes that once failed.
//!
//! [`TARGETS`] lists them, and the sections below describe their properties. A parser that is private to its
//! crate is compiled here from its source file, with `#[path]`, so that it does not become public API.
//!
//! Invariants:
//! - F1. A body depends on its bytes alone: no clock, no randomness, no file.
//! - F2. A body says whether its bytes got past the first check, so that a run which tries nothing is noticed.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod access;
mod chunked;
pub mod closed;
pub mod cluster;
pub mod consensus;
mod datagrams;
mod draw;
pub mod folder;
mod forge;
pub mod frames;
mod group;
mod halves;
mod host;
pub mod ipv6;
pub mod machine;
mod observer;
pub mod ordinary;
pub mod r2p2;
mod rdb;
pub mod rdma;
mod redis_codec;
mod redis_texts;
pub mod replica;
pub mod requests;
mod resp;
mod server;
mod snapshot;
mod store;
pub mod streams;
pub mod texts;
pub mod wire;

// The included parsers refer to these names as `crate::NAME`.
#[allow(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../../../apps/redis/src/input.rs"]
mod input;
#[allow(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../../../dataplane/src/peer_cache.rs"]
mod peer_cache;
#[path = "../../../../apps/server/runtime/src/protocol.rs"]
mod protocol;
#[allow(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../../../apps/server/service/src/secret.rs"]
mod secret;
#[allow(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../../../apps/redis/src/words.rs"]
mod words;
extern crate alloc;
use dataplane::backend;
use server_host::Cpu;

/// One fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// What tools call it.
    pub name: &'static str,
    /// What it is fed.
    pub what: &'static str,
    /// The property: panics when it does not hold; true when the bytes were of use.
    pub body: fn(&[u8]) -> bool,
    /// Inputs to begin with.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Longest input that makes sense, in bytes.
    pub len_max: usize,
    /// Runs in the ordinary test run.
    pub runs: u32,
    /// Of a thousand of these, so many at least are of use.
    pub useful: u32,
}

/// For bodies that make sense of any bytes.
fn no_seeds() -> Vec<Vec<u8>> {
    Vec::new()
}

/// All of them, what matters most first.
pub const TARGETS: &[Target] = &[
    Target {
        name: "replica",
        what: "one node of a group, fed with arbitrary well-formed messages and time",
        body: replica::replica,
        seeds: no_seeds,
        len_max: 4_096,
        runs: 2_000,
        useful: 100,
    },
    Target {
        name: "cluster",
        what: "a group whose network is the fuzzer",
        body: cluster::cluster,
        seeds: no_seeds,
        len_max: 4_096,
        runs: 2_000,
        useful: 100,
    },
    Target {
        name: "closed",
        what: "a group whose clients have keys",
        body: closed::closed,
        seeds: no_seeds,
        len_max: 2_048,
        runs: 500,
        useful: 100,
    },
    Target {
        name: "wire",
        what: "messages between nodes",
        body: wire::wire,
        seeds: wire::seeds,
        len_max: 1_473,
        runs: 50_000,
        useful: 100,
    },
    Target {
        name: "consensus",
        what: "the consensus core",
        body: consensus::consensus,
        seeds: no_seeds,
        len_max: 2_048,
        runs: 4_000,
        useful: 50,
    },
    Target {
        name: "codecs",
        what: "R2P2's packets",
        body: r2p2::codecs,
        seeds: r2p2::packets,
        len_max: 1_600,
        runs: 200_000,
        useful: 300,
    },
    Target {
        name: "reassembly",
        what: "R2P2's messages of several packets",
        body: r2p2::reassembly,
        seeds: r2p2::received,
        len_max: 32_768,
        runs: 500,
        useful: 300,
    },
    Target {
        name: "endpoints",
        what: "R2P2's client and server",
        body: r2p2::endpoints,
        seeds: r2p2::conversations,
        len_max: 32_768,
        runs: 500,
        useful: 300,
    },
    Target {
        name: "ipv6",
        what: "frames for the IPv6 stack",
        body: ipv6::ipv6,
        seeds: ipv6::seeds,
        len_max: 1_600,
        runs: 3_000,
        useful: 50,
    },
    Target {
        name: "rdma",
        what: "the rings and offers of RDMA peers",
        body: rdma::rdma,
        seeds: rdma::seeds,
        len_max: 4_096,
        runs: 5_000,
        useful: 100,
    },
    Target {
        name: "frames",
        what: "the network stack below DPDK",
        body: frames::frames,
        seeds: frames::seeds,
        len_max: 8_192,
        runs: 5_000,
        useful: 50,
    },
    Target {
        name: "requests",
        what: "requests and snapshots of services",
        body: requests::requests,
        seeds: requests::seeds,
        len_max: 4_096,
        runs: 5_000,
        useful: 300,
    },
    Target {
        name: "streams",
        what: "frames, requests and records of event streams",
        body: streams::streams,
        seeds: streams::seeds,
        len_max: 1_024,
        runs: 5_000,
        useful: 200,
    },
    Target {
        name: "machine",
        what: "a state machine with timers, streams and sessions",
        body: machine::machine,
        seeds: no_seeds,
        len_max: 1_024,
        runs: 300,
        useful: 100,
    },
    Target {
        name: "runtime",
        what: "snapshots of a state machine",
        body: machine::runtime,
        seeds: machine::snapshots,
        len_max: 2_048,
        runs: 3_000,
        useful: 100,
    },
    Target {
        name: "folder",
        what: "the folder of a node",
        body: folder::folder,
        seeds: no_seeds,
        len_max: 256,
        runs: 1_000,
        useful: 100,
    },
    Target {
        name: "config",
        what: "cluster.ron",
        body: texts::config,
        seeds: texts::files,
        len_max: 2_048,
        runs: 5_000,
        useful: 5,
    },
    Target {
        name: "lines",
        what: "histories, audits and states",
        body: texts::lines,
        seeds: texts::evidence,
        len_max: 2_048,
        runs: 5_000,
        useful: 100,
    },
    Target {
        name: "resp",
        what: "Redis commands and replies",
        body: resp::resp,
        seeds: resp::seeds,
        len_max: 1_024,
        runs: 2_000,
        useful: 300,
    },
    Target {
        name: "rdb",
        what: "RDB files",
        body: rdb::rdb,
        seeds: rdb::seeds,
        len_max: 2_048,
        runs: 1_000,
        useful: 100,
    },
    Target {
        name: "redis-conf",
        what: "redis.conf",
        body: redis_texts::conf,
        seeds: redis_texts::conf_seeds,
        len_max: 1_024,
        runs: 3_000,
        useful: 200,
    },
    Target {
        name: "acl",
        what: "ACL rules, ACL files and glob patterns",
        body: redis_texts::acl,
        seeds: redis_texts::acl_seeds,
        len_max: 512,
        runs: 2_000,
        useful: 200,
    },
    Target {
        name: "redis-wire",
        what: "messages between Redis proxies and nodes",
        body: redis_codec::messages,
        seeds: redis_codec::message_seeds,
        len_max: 512,
        runs: 5_000,
        useful: 200,
    },
    Target {
        name: "redis-state",
        what: "the state in a snapshot of the Redis service",
        body: redis_codec::state,
        seeds: redis_codec::state_seeds,
        len_max: 1_024,
        runs: 1_000,
        useful: 100,
    },
    Target {
        name: "store",
        what: "commands, replies and events of the store",
        body: store::commands,
        seeds: store::command_seeds,
        len_max: 2_048,
        runs: 500,
        useful: 200,
    },
    Target {
        name: "store-state",
        what: "snapshots of the store",
        body: store::state,
        seeds: store::state_seeds,
        len_max: 2_048,
        runs: 1_000,
        useful: 100,
    },
    Target {
        name: "txn-script",
        what: "the input of kvctl txn",
        body: store::txn_script,
        seeds: store::script_seeds,
        len_max: 512,
        runs: 2_000,
        useful: 100,
    },
    Target {
        name: "checkpoint",
        what: "checkpoints of an unmodified server",
        body: server::checkpoint,
        seeds: server::checkpoint_seeds,
        len_max: 1_024,
        runs: 3_000,
        useful: 100,
    },
    Target {
        name: "server-wire",
        what: "requests and replies of the server service",
        body: server::messages,
        seeds: server::message_seeds,
        len_max: 1_024,
        runs: 3_000,
        useful: 200,
    },
    Target {
        name: "observer",
        what: "frames of an observer's log stream and files",
        body: observer::observer,
        seeds: observer::seeds,
        len_max: 1_024,
        runs: 2_000,
        useful: 200,
    },
    Target {
        name: "snapshot",
        what: "snapshot files and their session tables",
        body: snapshot::snapshot,
        seeds: snapshot::seeds,
        len_max: 2_048,
        runs: 1_000,
        useful: 100,
    },
    Target {
        name: "datagrams",
        what: "fragments and coalesced datagrams",
        body: datagrams::datagrams,
        seeds: datagrams::seeds,
        len_max: 4_096,
        runs: 2_000,
        useful: 200,
    },
    Target {
        name: "access",
        what: "sealed lists of client keys",
        body: access::access,
        seeds: access::seeds,
        len_max: 1_024,
        runs: 2_000,
        useful: 100,
    },
];
