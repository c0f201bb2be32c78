//! Clients that use a few keys through two proxies.
//!
//! This load replaces `lancet` in `run` and `chaos`, with the same arguments, events, report and history. An error
//! reply or a broken connection fails it, because no injected fault may cause either.

use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use anyhow::anyhow;
use evidence::history::{Operation, OperationKind, OperationOutcome};
use evidence::lines::Writer;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use stdio::println;

use crate::ffi;
use crate::floor::{FloorReport, sum_up};
use crate::load::Phase;
use crate::redis::load::Arguments;
use crate::redis::pressure::Filler;
use crate::redis::{Client, Door};

const CLIENTS: u32 = 8;
const KEYS: u32 = 3;

/// A command's words. `@` is a key number, `%` a unique value of the requested size, and `#` a number from 1 to 99.
pub(crate) type Template = &'static [&'static str];

/// A server's protocol, and the commands that the load draws from.
pub(crate) struct Protocol {
    /// The name of the proxy's program.
    pub(crate) proxy: &'static str,
    /// Starts that program with a cluster.ron.
    pub(crate) start: fn(&Path, &Path) -> anyhow::Result<Door>,
    /// Commands that give the keys the values that the check assumes at the start.
    pub(crate) resets: &'static [Template],
    pub(crate) reads: &'static [Template],
    pub(crate) writes: &'static [Template],
    pub(crate) encode: fn(&[String]) -> Vec<u8>,
    /// Reads the next reply. It fails if that is an error.
    pub(crate) reply: fn(&mut Client) -> anyhow::Result<Vec<u8>>,
}

fn micros(time: Duration) -> u64 {
    time.as_micros().try_into().unwrap_or(u64::MAX)
}

/// One connection and its history.
struct Connection {
    protocol: &'static Protocol,
    client: Client,
    id: u64,
    draw: StdRng,
    seen: Vec<Operation>,
}

impl Connection {
    fn pipeline(&mut self, shapes: &[Template], key: u32, value: usize) -> anyhow::Result<()> {
        let (first, mut bytes) = (self.seen.len(), Vec::new());
        for shape in shapes {
            let number = self.seen.len() as u64;
            let fill = |word: &&str| match *word {
                "%" => format!("{:.<value$}", format!("{}-{number}", self.id)),
                word => word
                    .replace('@', &key.to_string())
                    .replace('#', &self.draw.random_range(1..100).to_string()),
            };
            let request = (self.protocol.encode)(&shape.iter().map(fill).collect::<Vec<_>>());
            bytes.extend_from_slice(&request);
            self.seen.push(Operation {
                client: self.id,
                session: 0,
                number,
                address: None,
                kind: if self.protocol.reads.contains(shape) {
                    OperationKind::Read
                } else {
                    OperationKind::Write
                },
                invoked_us: micros(ffi::monotonic()),
                completed_us: None,
                outcome: OperationOutcome::Answered,
                index: 0,
                request,
                reply: Vec::new(),
            });
        }
        self.client.socket.write_all(&bytes)?;
        for operation in &mut self.seen[first..] {
            operation.reply = (self.protocol.reply)(&mut self.client)?;
            operation.completed_us = Some(micros(ffi::monotonic()));
        }
        Ok(())
    }

    fn work(
        &mut self,
        arguments: &Arguments,
        mut due: Duration,
        end: Duration,
    ) -> anyhow::Result<()> {
        let all = [self.protocol.reads, self.protocol.reads, self.protocol.writes].concat();
        while ffi::monotonic() < end {
            let (count, key) = (self.draw.random_range(1..=3), self.draw.random_range(0..KEYS));
            let shapes: Vec<_> =
                (0..count).map(|_| all[self.draw.random_range(0..all.len())]).collect();
            self.pipeline(&shapes, key, arguments.value)?;
            due += Duration::from_secs(1) * count * CLIENTS / arguments.rate.max(1);
            thread::sleep(due.min(end).saturating_sub(ffi::monotonic()));
        }
        Ok(())
    }
}

/// Runs the load, and writes its history and report.
pub(crate) fn run(protocol: &'static Protocol, arguments: &Arguments) -> anyhow::Result<()> {
    let program = std::env::current_exe()?.with_file_name(protocol.proxy);
    let start = || (protocol.start)(&program, &arguments.config);
    let proxies = [start()?, start()?];
    let mut connections = Vec::new();
    for (id, proxy) in (0..CLIENTS.into()).zip(proxies.iter().cycle()) {
        let draw = StdRng::seed_from_u64(arguments.seed.rotate_left(8) ^ id);
        connections.push(Connection {
            protocol,
            client: Client::to(proxy.address)?,
            id,
            draw,
            seen: Vec::new(),
        });
    }
    let fill = |pressure| Filler::start(pressure, proxies[1].address, arguments.seed);
    let (filler, stop) = (arguments.maxmemory.map(fill).transpose()?, AtomicBool::new(false));
    (0..KEYS).try_for_each(|key| connections[0].pipeline(protocol.resets, key, 0))?;
    connections[0].seen.clear();
    let began = ffi::monotonic();
    let end = began + arguments.phases.iter().map(|(_, length)| *length).sum();
    println!("{}", json!({"event": "begin", "monotonic_us": micros(began)}));
    thread::scope(|scope| {
        let threads: Vec<_> = connections
            .iter_mut()
            .map(|one| scope.spawn(move || one.work(arguments, began, end)))
            .collect();
        let filler = filler.map(|filler| scope.spawn(|| filler.run(&stop)));
        let join = |thread: ScopedJoinHandle<'_, _>| {
            thread.join().map_err(|_| anyhow!("a client panicked"))?
        };
        let worked: anyhow::Result<()> = threads.into_iter().try_for_each(join);
        stop.store(true, Ordering::Relaxed);
        worked.and(filler.map_or(Ok(()), join))
    })?;
    (0..KEYS).try_for_each(|key| connections[0].pipeline(protocol.reads, key, 0))?;
    let history: Vec<Operation> = connections.into_iter().flat_map(|one| one.seen).collect();
    let mut file = Writer::create(&arguments.history)?;
    history.iter().try_for_each(|operation| file.write(operation))?;
    file.flush()?;
    Ok(std::fs::write(&arguments.json, report(arguments, began, &history).to_string())?)
}

fn report(arguments: &Arguments, mut from: Duration, history: &[Operation]) -> serde_json::Value {
    let phases = arguments.phases.iter().map(|(name, length)| {
        let span = micros(from)..micros(from + *length);
        from += *length;
        let took = history
            .iter()
            .filter(|one| span.contains(&one.invoked_us))
            .filter_map(|one| Some(one.completed_us? - one.invoked_us));
        let mut took: Vec<u32> =
            took.map(|us| (us * 1_000).try_into().unwrap_or(u32::MAX)).collect();
        let FloorReport { rate, p50_us, p99_us, .. } =
            sum_up(&mut took, *length, FloorReport::default());
        let p999_us = took.get(took.len() * 999 / 1_000).map(|&ns| f64::from(ns) / 1e3);
        let (p50_us, p99_us) = (p999_us.and(Some(p50_us)), p999_us.and(Some(p99_us)));
        // A proxy's client gets no NACKs and never retries.
        Phase {
            name: name.clone(),
            offered_rps: arguments.rate.into(),
            achieved_rps: rate,
            p50_us,
            p99_us,
            p999_us,
            nacks: 0,
            retries: 0,
        }
    });
    let mut writes: Vec<u64> = history
        .iter()
        .filter(|one| one.kind == OperationKind::Write)
        .filter_map(|one| one.completed_us)
        .collect();
    writes.sort_unstable();
    let gap = writes.windows(2).map(|pair| Duration::from_micros(pair[1] - pair[0])).max();
    json!({
        "phases": phases.collect::<Vec<_>>(),
        "longest_write_gap_ms": gap.map(|gap| gap.as_secs_f64() * 1e3),
        "operations": history.len(),
        "warnings": ["the clients are closed-loop: latency is measured from the send time, not from the scheduled time"],
    })
}
