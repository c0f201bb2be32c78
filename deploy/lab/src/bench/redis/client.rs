//! A closed-loop client. Each connection sends its next pipeline when all replies have arrived.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use redis_machine::resp::{self, integer};
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};

use crate::floor::{FloorReport, sum_up};
use crate::redis::Client;

const SILENCE: Timespec = Timespec { tv_sec: 20, tv_nsec: 0 };

/// Writes the next pipeline, and returns the number of replies. For memcached, each line counts as a reply.
type Next<'a> = &'a mut dyn FnMut(&mut Vec<u8>) -> usize;

struct Link {
    socket: TcpStream,
    came: Vec<u8>,
    /// Outstanding replies and reply elements.
    missing: usize,
    sent_at: Instant,
}

impl Link {
    fn send(&mut self, work: Next<'_>, bytes: &mut Vec<u8>) -> anyhow::Result<()> {
        bytes.clear();
        (self.missing, self.sent_at) = (work(bytes), Instant::now());
        Ok(self.socket.write_all(bytes)?)
    }

    fn read(&mut self, buffer: &mut [u8]) -> anyhow::Result<()> {
        let len = self.socket.read(buffer)?;
        ensure!(len > 0, "the server has closed the connection");
        self.came.extend_from_slice(&buffer[..len]);
        let (mut rest, mut taken) = (&self.came[..], 0);
        while let Some(line) = resp::line(&mut rest) {
            // Fail if no replica acknowledged the write, or a scan found nothing.
            ensure!(
                !matches!(line, [] | [b'-', ..] | b":0" | b"*0") && !is_memcached_error(line),
                "unexpected reply from the server: {}",
                line.escape_ascii()
            );
            let count =
                integer(&line[1..]).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
            match line[0] {
                b'$' if rest.split_off(..count + 2).is_none() => break,
                b'*' => self.missing += count,
                _ => {}
            }
            (self.missing, taken) = (self.missing - 1, self.came.len() - rest.len());
        }
        self.came.drain(..taken);
        Ok(())
    }
}

fn is_memcached_error(line: &[u8]) -> bool {
    [&b"ERROR"[..], b"CLIENT_ERROR", b"SERVER_ERROR"].iter().any(|word| line.starts_with(word))
}

pub(in crate::bench) struct Clients(OwnedFd, Vec<Link>);

impl Clients {
    pub(in crate::bench) fn connect(address: SocketAddr, count: usize) -> anyhow::Result<Self> {
        let mut all = Self(epoll::create(epoll::CreateFlags::CLOEXEC)?, Vec::new());
        for place in 0..count as u64 {
            let socket = Client::to(address)?.socket;
            epoll::add(&all.0, &socket, epoll::EventData::new_u64(place), epoll::EventFlags::IN)?;
            all.1.push(Link { socket, came: Vec::new(), missing: 0, sent_at: Instant::now() });
        }
        Ok(all)
    }

    /// Sends for the given time and waits for the outstanding replies. The report counts pipelines.
    pub(in crate::bench) fn load(
        &mut self,
        work: Next<'_>,
        length: Duration,
    ) -> anyhow::Result<FloorReport> {
        let Self(epoll, links) = self;
        let (mut events, mut bytes, mut buffer) =
            (Vec::with_capacity(1_024), Vec::new(), vec![0; 64 << 10]);
        let (mut latencies, mut open, began) =
            (Vec::with_capacity(1 << 20), links.len(), Instant::now());
        links.iter_mut().try_for_each(|link| link.send(work, &mut bytes))?;
        while open > 0 {
            events.clear();
            match epoll::wait(&*epoll, spare_capacity(&mut events), Some(&SILENCE)) {
                Ok(0) => bail!("the server does not answer"),
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            for &epoll::Event { data, .. } in &events {
                let link = &mut links[usize::try_from(data.u64())?];
                link.read(&mut buffer)?;
                if link.missing == 0 {
                    latencies
                        .push(link.sent_at.elapsed().as_nanos().try_into().unwrap_or(u32::MAX));
                    if began.elapsed() < length { link.send(work, &mut bytes)? } else { open -= 1 }
                }
            }
        }
        let answered = latencies.len() as u64;
        Ok(sum_up(
            &mut latencies,
            began.elapsed(),
            FloorReport { sent: answered, answered, ..FloorReport::default() },
        ))
    }
}
