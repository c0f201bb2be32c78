//! The workloads of `bench-redis`.

use std::net::SocketAddr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redis_machine::resp::put_strings;

use crate::redis::Client;

const KEYS: u32 = 100_000;
const RECORDS: u32 = 10_000;

/// A record is a hash with ten fields of 100 bytes. A sorted set orders the keys. Each operation is one function call.
const LIBRARY: &str = "#!lua name=ycsb
redis.register_function('insert', function(keys, fields)
  redis.call('hset', keys[1], unpack(fields))
  return redis.call('zadd', 'index', 0, keys[1])
end)
redis.register_function{function_name = 'scan', flags = {'no-writes'}, callback = function(keys, count)
  local found = redis.call('zrange', 'index', '[' .. keys[1], '+', 'bylex', 'limit', 0, count[1])
  for place, key in ipairs(found) do found[place] = redis.call('hgetall', key) end
  return found
end}";

pub(super) enum Work {
    /// `SET` commands with 24-byte values.
    Sets { pipeline: usize, waits: bool, key: u32 },
    /// `GET` commands for one large value.
    Gets,
    /// YCSB-E: 95 % scans of 1 to 10 records from a Zipf-distributed key (0.99), and 5 % inserts.
    Ycsb { draw: Box<StdRng>, shares: Vec<f64>, records: u32 },
}

/// A record's key. Consecutive records are scattered over the key order.
fn key(record: u64) -> String {
    format!("user{:016x}", record.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn insert(record: u32) -> Vec<String> {
    let fields =
        (0..10).flat_map(|field| [format!("field{field}"), format!("{record:050}{field:050}")]);
    ["fcall", "insert", "1", &key(record.into())]
        .map(str::to_owned)
        .into_iter()
        .chain(fields)
        .collect()
}

impl Work {
    pub(super) fn sets(pipeline: usize, waits: bool) -> Self {
        Self::Sets { pipeline, waits, key: 0 }
    }

    /// Stores a value of this size in the server.
    pub(super) fn gets(address: SocketAddr, bytes: usize) -> anyhow::Result<Self> {
        Client::to(address)?.ask(&["set", "large", &"v".repeat(bytes)])?;
        Ok(Self::Gets)
    }

    /// Loads the initial records into the server.
    pub(super) fn ycsb(address: SocketAddr) -> anyhow::Result<Self> {
        let mut client = Client::to(address)?;
        client.ask(&["flushall"])?;
        client.ask(&["function", "load", "replace", LIBRARY])?;
        (0..RECORDS).try_for_each(|record| {
            client.send(&insert(record).iter().map(String::as_str).collect::<Vec<_>>())
        })?;
        (0..RECORDS).try_for_each(|_| client.reply().map(drop))?;
        let shares = (1..=RECORDS).scan(0.0, |sum, rank| {
            *sum += f64::from(rank).powf(-0.99);
            Some(*sum)
        });
        Ok(Self::Ycsb {
            draw: Box::new(StdRng::seed_from_u64(1)),
            shares: shares.collect(),
            records: RECORDS,
        })
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Sets { .. } => "SET",
            Self::Gets => "GET",
            Self::Ycsb { .. } => "YCSB-E",
        }
    }

    /// Operations per pipeline.
    pub(super) fn pipeline(&self) -> usize {
        if let Self::Sets { pipeline, .. } = self { *pipeline } else { 1 }
    }

    /// Writes the next pipeline. Returns the number of expected replies.
    pub(super) fn next(&mut self, out: &mut Vec<u8>) -> usize {
        match self {
            Self::Sets { pipeline, waits, key } => {
                for _ in 0..*pipeline {
                    *key = (*key + 7_919) % KEYS;
                    put_strings(out, &[b"SET", &key.to_be_bytes()[..], &[b'v'; 24]]);
                }
                if *waits {
                    put_strings(out, &["WAIT", "1", "5000"]);
                }
                *pipeline + usize::from(*waits)
            }
            Self::Gets => {
                put_strings(out, &["GET", "large"]);
                1
            }
            Self::Ycsb { draw, shares, records } => {
                if draw.random_range(0..100) < 5 {
                    *records += 1;
                    put_strings(out, &insert(*records));
                } else {
                    let drawn = draw.random_range(0.0..shares[shares.len() - 1]);
                    let first = key(shares.partition_point(|&share| share < drawn) as u64);
                    put_strings(
                        out,
                        &["fcall_ro", "scan", "1", &first, &draw.random_range(1..=10).to_string()],
                    );
                }
                1
            }
        }
    }
}
