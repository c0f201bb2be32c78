//! Redis clients that use a few strings, counters, lists and sets through two proxies.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use hovercraft_config::Span;
use redis_machine::resp;

use super::check::{DRAW, MIX, ROTATE};
use super::{DOOR, Door, Pressure};
use crate::proxied::load::{self, Protocol, Template};

/// The subcommand that runs this load.
pub const LOAD: &str = "load-redis";

const REDIS: Protocol = Protocol {
    proxy: DOOR,
    start: Door::start,
    resets: &[&["del", "s@", "n@", "m@", "l@", "t@"]],
    reads: &READS,
    writes: &WRITES,
    encode: |words| {
        let mut request = Vec::new();
        resp::put_strings(&mut request, words);
        request
    },
    reply: |client| Ok(client.reply()?.1),
};

/// With full queues, any write may get `OOM`.
const FULL: Protocol = Protocol { reply: |client| Ok(client.reply_or_oom()?.1), ..REDIS };

const READS: [Template; 5] = [
    &["get", "s@"],
    &["get", "n@"],
    &["get", "m@"],
    &["lrange", "l@", "0", "-1"],
    &["smembers", "t@"],
];
const WRITES: [Template; 15] = [
    &["set", "s@", "%"],
    &["getset", "s@", "%"],
    &["incr", "n@"],
    &["eval", MIX, "1", "m@", "#"],
    &["rpush", "l@", "%"],
    &["lpop", "l@"],
    &["blpop", "l@", "0.005"],
    &["eval", ROTATE, "1", "l@"],
    &["sadd", "t@", "m#", "m#"],
    &["sadd", "t@", "#"],
    &["srem", "t@", "m#"],
    &["spop", "t@"],
    &["eval", DRAW, "1", "t@"],
    // These keys are never read. They only affect the digests.
    &["psetex", "brief#", "#0", "%"],
    &["psetex", "lasting#", "#000", "%"],
];

/// The subset of `lancet`'s arguments that the lab passes.
#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    #[arg(long)]
    pub(crate) config: PathBuf,
    #[arg(long)]
    pub(crate) rate: u32,
    #[arg(long, value_delimiter = ',', value_parser = phase)]
    pub(crate) phases: Vec<(String, Duration)>,
    #[arg(long)]
    pub(crate) history: PathBuf,
    #[arg(long)]
    pub(crate) json: PathBuf,
    #[arg(long, default_value_t = 32)]
    pub(crate) value: usize,
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    #[arg(long)]
    pub(crate) maxmemory: Option<Pressure>,
    /// Accepted and ignored, like `--progress` and `--idle`.
    #[arg(long = "workload", aliases = ["progress", "idle"])]
    _others: Vec<String>,
}

fn phase(text: &str) -> anyhow::Result<(String, Duration)> {
    let (name, length) = text.rsplit_once(':').context("NAME:TIME")?;
    Ok((name.to_owned(), Span::typed(length)?.0))
}

/// Runs the load.
///
/// # Errors
///
/// If a proxy does not start, a client receives an error, or a file cannot be written.
pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    load::run(if arguments.maxmemory == Some(Pressure::Queue) { &FULL } else { &REDIS }, arguments)
}
