//! A closed-loop TCP client that keeps a fixed number of writes in flight.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddrV4, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use stdio::println;

use super::System;
use super::etcd::Streams;
use super::redis::Commands;
use crate::bench::Options;
use crate::floor::{FloorReport, sum_up};

/// The load fails after this much silence from the server.
const SILENCE: Duration = Duration::from_secs(10);

/// The number of keys, which are written in rotation.
const KEYS: u32 = 100_000;

/// The client's parameters.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The system under test.
    pub system: System,
    /// The address that accepts writes.
    pub to: SocketAddrV4,
    /// Writes in flight.
    pub open: u32,
    /// Value size in bytes.
    pub value: usize,
    /// Warm-up time, which is not measured.
    pub warm: Duration,
    /// Measurement time.
    pub length: Duration,
}

/// One connection's protocol.
pub(super) trait Speak {
    /// Writes the handshake that precedes the first write.
    fn greet(&mut self, _out: &mut Vec<u8>) {}

    /// Encodes one write.
    fn write(&mut self, now: Duration, key: &[u8], value: &[u8], out: &mut Vec<u8>);

    /// Consumes received bytes and returns their count. Calls `ended` with the start time and success of each completed
    /// write.
    fn take(
        &mut self,
        came: &[u8],
        out: &mut Vec<u8>,
        ended: &mut Vec<(Duration, bool)>,
    ) -> anyhow::Result<usize>;
}

pub(super) struct Link {
    pub(super) stream: TcpStream,
    pub(super) speaks: Box<dyn Speak>,
    came: Vec<u8>,
    pub(super) out: Vec<u8>,
}

impl Link {
    pub(super) fn open(system: System, to: SocketAddrV4) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(to).with_context(|| format!("cannot connect to {to}"))?;
        stream.set_nodelay(true)?;
        let speaks: Box<dyn Speak> = match system {
            System::Redis => Box::new(Commands::default()),
            System::Etcd => Box::new(Streams::default()),
        };
        let mut link = Self { stream, speaks, came: Vec::new(), out: Vec::new() };
        link.speaks.greet(&mut link.out);
        link.flush()?;
        Ok(link)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        if !self.out.is_empty() {
            self.stream.write_all(&self.out)?;
            self.out.clear();
        }
        Ok(())
    }
}

/// Runs a load. Prints a `begin` event first, like every client whose CPU time is measured.
///
/// # Errors
///
/// If a connection fails, or the server stops answering.
pub fn load(load: Load) -> anyhow::Result<FloorReport> {
    load_with(load, &Options::default())
}

/// Like [`load`], over the number of connections that `options` asks for.
///
/// # Errors
///
/// When a connection fails or the server stops answering.
pub fn load_with(load: Load, options: &Options) -> anyhow::Result<FloorReport> {
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let mut links = connect(&load, options.connections.unwrap_or(1))?;
    for (place, link) in links.iter().enumerate() {
        epoll::add(
            &epoll,
            &link.stream,
            epoll::EventData::new_u64(place as u64),
            epoll::EventFlags::IN,
        )?;
    }
    println!(r#"{{"event":"begin"}}"#);
    io::stdout().flush()?;
    let (start, end, value) = (Instant::now(), load.warm + load.length, vec![b'v'; load.value]);
    let mut report = FloorReport::default();
    let mut next_key = 0;
    let mut write = |link: &mut Link, sent: &mut u64| {
        next_key = (next_key + 7_919) % KEYS;
        link.speaks.write(
            start.elapsed(),
            format!("k{next_key:09}").as_bytes(),
            &value,
            &mut link.out,
        );
        *sent += 1;
    };
    let count = links.len();
    for place in 0..load.open as usize {
        write(&mut links[place % count], &mut report.sent);
    }
    links.iter_mut().try_for_each(Link::flush)?;
    let (mut open, mut latencies, mut ended) = (load.open, Vec::with_capacity(1 << 20), Vec::new());
    let mut events = Vec::with_capacity(256);
    while open > 0 {
        events.clear();
        let patience =
            rustix::event::Timespec { tv_sec: SILENCE.as_secs().cast_signed(), tv_nsec: 0 };
        match epoll::wait(&epoll, spare_capacity(&mut events), Some(&patience)) {
            Ok(0) => bail!("{} does not answer, {open} writes in flight", load.system.word()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        for event in &events {
            let data = event.data;
            let link = &mut links[usize::try_from(data.u64())?];
            read(link, &mut ended)?;
            let now = start.elapsed();
            for (began, is_good) in ended.drain(..) {
                report.answered += u64::from(is_good);
                if is_good && (load.warm..end).contains(&now) {
                    let latency = now.saturating_sub(began).as_nanos();
                    latencies.push(u32::try_from(latency).unwrap_or(u32::MAX));
                }
                if now < end {
                    write(link, &mut report.sent);
                } else {
                    open -= 1;
                }
            }
            link.flush()?;
        }
    }
    Ok(sum_up(&mut latencies, load.length, report))
}

/// The number of connections needed for the writes in flight.
fn connect(load: &Load, connections: u32) -> anyhow::Result<Vec<Link>> {
    // `WAIT` blocks its connection. HTTP/2 streams do not.
    let count = if load.system == System::Redis { load.open } else { connections };
    (0..count).map(|_| Link::open(load.system, load.to)).collect()
}

/// Reads the available bytes from a readable connection, without blocking.
pub(super) fn read(link: &mut Link, ended: &mut Vec<(Duration, bool)>) -> anyhow::Result<()> {
    let mut buffer = [0; 1 << 14];
    let count = link.stream.read(&mut buffer)?;
    link.came.extend_from_slice(&buffer[..count]);
    if count == 0 {
        bail!("the server has closed the connection");
    }
    let taken = link.speaks.take(&link.came, &mut link.out, ended)?;
    link.came.drain(..taken);
    Ok(())
}
