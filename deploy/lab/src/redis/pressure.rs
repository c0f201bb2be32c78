//! A client that keeps a Redis cluster at its `maxmemory` while the checked load runs.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redis_machine::resp::{Value, integer};

use super::Client;

const LIMIT: i64 = 8 << 20;

/// The longest value. The limit holds about 1,500 values.
const VALUE_MAX: usize = 8 << 10;

/// How far the commands that were admitted last can exceed the limit.
const OVERSHOOT_MAX: i64 = 64 << 10;

const PAUSE: Duration = Duration::from_millis(10);

/// None of these evicts the keys of the checked load, which have no time to live and are in constant use.
const POLICIES: [&str; 5] =
    ["allkeys-lru", "volatile-lfu", "volatile-random", "volatile-ttl", "volatile-lru"];

/// What fills the memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Pressure {
    /// A cache under eviction. The policy changes with each period.
    Cache,
    /// Queues in a list, a sorted set and a stream, with `noeviction`.
    Queue,
}

impl Pressure {
    /// The option of the load's command line.
    #[must_use]
    pub fn arguments(self) -> Vec<String> {
        let name = if self == Self::Cache { "cache" } else { "queue" };
        vec!["--maxmemory".to_owned(), name.to_owned()]
    }
}

pub(crate) struct Filler {
    pressure: Pressure,
    client: Client,
    draw: StdRng,
    /// The number of the next value.
    next: u64,
    /// The values that each queue has accepted.
    queues: [VecDeque<String>; 3],
    /// The commands that got `OOM`.
    refused: u64,
}

impl Filler {
    /// Sets the limit and fills the memory.
    pub(crate) fn start(pressure: Pressure, proxy: SocketAddr, seed: u64) -> anyhow::Result<Self> {
        let mut client = Client::to(proxy)?;
        let policy = match pressure {
            Pressure::Cache => POLICIES[usize::try_from(seed % POLICIES.len() as u64)?],
            Pressure::Queue => "noeviction",
        };
        // A new cluster enables its newest rules a moment after its first election.
        for _ in 0..3_000 {
            if client.ask(&["config", "get", "hovercraft-rules"])?.at(1).bytes() >= &b"3"[..] {
                break;
            }
            thread::sleep(PAUSE);
        }
        client.ask(&[
            "config",
            "set",
            "maxmemory",
            &LIMIT.to_string(),
            "maxmemory-policy",
            policy,
        ])?;
        client.ask(&["del", "list", "zset", "stream"])?;
        let (draw, queues) = (StdRng::seed_from_u64(seed), Default::default());
        let mut filler = Self { pressure, client, draw, next: seed << 32, queues, refused: 0 };
        let before = filler.info("evicted_keys")?;
        for _ in 0..100 {
            (0..100).try_for_each(|_| filler.add())?;
            if filler.refused > 0 || filler.info("evicted_keys")? > before {
                return Ok(filler);
            }
        }
        anyhow::bail!("maxmemory has no effect: no key was evicted, and no command was refused")
    }

    fn info(&mut self, name: &str) -> anyhow::Result<i64> {
        let info = self.client.ask(&["info", "memory", "stats"])?;
        let text = String::from_utf8_lossy(info.bytes());
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value
            .and_then(|value| integer(value.as_bytes()))
            .with_context(|| format!("INFO lacks {name}"))
    }

    fn add(&mut self) -> anyhow::Result<()> {
        self.next += 1;
        let number = format!("{:020}", self.next);
        let value = format!("{number}{}", ".".repeat(self.draw.random_range(0..VALUE_MAX)));
        if self.pressure == Pressure::Cache {
            let seconds = self.draw.random_range(600..1_200).to_string();
            return self
                .client
                .ask(&["setex", &format!("cached{number}"), &seconds, &value])
                .map(drop);
        }
        let queue = self.draw.random_range(0..3);
        let commands: [&[&str]; 3] =
            [&["rpush", "list"], &["zadd", "zset", "0"], &["xadd", "stream", "*", "job"]];
        self.client.send(&[commands[queue], &[value.as_str()]].concat())?;
        if self.client.reply_or_oom()?.0.is_error() {
            self.refused += 1;
        } else {
            self.queues[queue].push_back(value);
        }
        Ok(())
    }

    /// Reads a recent key of the cache. It may have been evicted.
    fn read(&mut self) -> anyhow::Result<()> {
        let number = format!("{:020}", self.next.saturating_sub(self.draw.random_range(0..2_000)));
        let value = self.client.ask(&["get", &format!("cached{number}")])?;
        let is_right = value == Value::Null || value.bytes().starts_with(number.as_bytes());
        ensure!(is_right, "the cache returned the value of another key");
        Ok(())
    }

    /// Takes the oldest value of a queue. A refused value must not appear, and an accepted one must not be missing.
    fn take(&mut self, queue: usize) -> anyhow::Result<()> {
        let found = match queue {
            0 => self.client.ask(&["lpop", "list"])?,
            1 => self.client.ask(&["zpopmin", "zset"])?.at(0).clone(),
            _ => {
                let entries = self.client.ask(&["xrange", "stream", "-", "+", "count", "1"])?;
                if let Some(entry) = entries.elements().first() {
                    self.client.ask(&["xdel", "stream", str::from_utf8(entry.at(0).bytes())?])?;
                }
                entries.at(0).at(1).at(1).clone()
            }
        };
        let expected = self.queues[queue].pop_front().unwrap_or_default();
        let found = String::from_utf8_lossy(found.bytes());
        ensure!(
            found == expected,
            "queue {queue} returned `{found:.20}` in place of `{expected:.20}`"
        );
        Ok(())
    }

    /// Keeps the memory full until `stop` is set.
    pub(crate) fn run(mut self, stop: &AtomicBool) -> anyhow::Result<()> {
        while !stop.load(Ordering::Relaxed) {
            let refused = self.refused;
            self.add()?;
            let used = self.info("used_memory")?;
            ensure!(
                used <= LIMIT + OVERSHOOT_MAX,
                "{used} bytes are in use, with a limit of {LIMIT}"
            );
            thread::sleep(PAUSE);
            if self.pressure == Pressure::Cache {
                self.read()?;
            } else if self.refused > refused {
                // The other clients then get OOM for some of their writes, but not for all.
                (0..3).try_for_each(|queue| self.take(queue))?;
            }
        }
        Ok(())
    }
}
