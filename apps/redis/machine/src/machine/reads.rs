//! Executes reads, and bounds the size of their replies.
//!
//! A read without a log entry has the log time of the last entry, which may be a second old. It must still not see a
//! key that expired before it was sent, nor report that time (M6).
//!
//! If the reply to an extended request is full, the remaining read-only steps are postponed, and the proxy sends them
//! again (M5). A single step with a longer reply is sent in fragments from this node's cache. Any node may receive the
//! request for the next fragment, and a node without the reply executes the read again. The proxy distinguishes
//! versions by their hash, and uses the first complete one.

use std::collections::BTreeMap;
use std::mem;

use super::{Kept, Machine};
use crate::server::Server;
use crate::wire::{INTERNAL, Said};
use crate::{Bytes, hooks, resp};

/// A long reply is dropped if it has not been requested for this long.
const UNUSED_US: u64 = 5_000_000;

#[derive(Debug)]
struct LongRead {
    /// The read's number, and the length of its jobs.
    name: (u64, usize),
    used_us: u64,
    reply: Kept,
}

/// By proxy, and by whether it has asked for more. A proxy fetches one long reply at a time, which its newer reads must not displace.
#[derive(Debug, Default)]
pub(super) struct LongReads(BTreeMap<(u64, bool), LongRead>);

impl LongReads {
    pub(super) fn drop_unused(&mut self, log_us: u64) {
        self.0.retain(|_, read| log_us < read.used_us.saturating_add(UNUSED_US));
    }

    fn take(&mut self, door: u64, name: (u64, usize)) -> Option<Kept> {
        let mut found =
            self.0.extract_if((door, false)..=(door, true), |_, read| read.name == name);
        found.next().map(|(_, read)| read.reply)
    }
}

impl Machine {
    /// Executes a read whose log time may be out of date (M6).
    pub(super) fn index_read(
        &mut self,
        server: &Server,
        jobs: &[u8],
        out: &mut Bytes,
    ) -> Result<(), Said> {
        let sent_us = self.state.proxies.sent_us(&self.head).max(self.log_us);
        hooks::take_clock_use();
        self.read(server, jobs, None, sent_us, out)?;
        if hooks::take_clock_use() {
            self.long_reads.take(self.head.door, (self.head.number, jobs.len()));
            return Err(Said::Later);
        }
        Ok(())
    }

    /// `received` is what the proxy has of the reply, if it asks for more. The read must see all that is due at the log
    /// time `due_us`.
    pub(super) fn read(
        &mut self,
        server: &Server,
        jobs: &[u8],
        received: Option<&BTreeMap<u64, usize>>,
        due_us: u64,
        out: &mut Bytes,
    ) -> Result<(), Said> {
        let (head, name) = (self.head, (self.head.number, jobs.len()));
        let reply = match self.long_reads.take(head.door, name) {
            Some(reply) => reply,
            None => {
                self.state.proxies.admit_read(&head, due_us)?;
                let expires = self.is_expiry_due(self.time_us(due_us));
                if expires || self.state.waiters.is_due(head.door, due_us) {
                    return Err(Said::AsWrite); // M2
                }
                self.jobs(server, jobs, out)?;
                if out.len() <= head.reply_max {
                    return Ok(());
                }
                if !self.is_extended {
                    // An older proxy fetches only the replies to writes in fragments.
                    return Err(Said::AsWrite);
                }
                Kept::long(mem::take(out))
            }
        };
        if !reply.put_piece(received.unwrap_or(&BTreeMap::new()), head.reply_max, out) {
            let read = LongRead { name, used_us: self.log_us, reply };
            self.long_reads.0.insert((head.door, received.is_some()), read);
        }
        Ok(())
    }

    /// Bytes of a reply that steps or mail may fill; the rest is for the headers of other jobs. Older proxies take no partial reply.
    pub(super) fn reply_limit(&self) -> usize {
        if self.is_extended { self.head.reply_max - self.head.reply_max / 32 } else { usize::MAX }
    }

    /// Whether `steps` wait for another request, when the reply has `used` bytes. The next reply is expected to be as long as the last.
    pub(super) fn postpones(&self, server: &Server, steps: &[u8], used: usize) -> bool {
        self.last_reply.is_some_and(|last| used + last > self.reply_limit())
            && !self.login.is_aborted
            && self.turn.tracked == 0
            && (self.is_read || self.only_read(server, steps) == Some(true))
    }

    /// `None` when the steps are malformed.
    fn only_read(&self, server: &Server, mut steps: &[u8]) -> Option<bool> {
        let (commands, mut words) = (hooks::commands(server), Vec::new());
        while let Some(&kind) = steps.first() {
            let writes = match kind {
                b'*' => {
                    resp::words(&mut steps, &mut words)?;
                    commands
                        .check(&words)
                        .is_ok_and(|command| command.writes(&words) || self.would_deny(&words))
                }
                // A transaction ends its client's watches.
                b'#' => resp::length(&mut steps, kind)
                    .map(|_| self.state.watches.has(self.turn.client))?,
                INTERNAL => true,
                _ => resp::line(&mut steps).map(|_| false)?,
            };
            if writes {
                return Some(false);
            }
        }
        Some(true)
    }
}
