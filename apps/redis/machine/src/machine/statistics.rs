//! The cluster's counters. See [`crate::statistics`].

use std::collections::BTreeMap;
use std::time::Instant;

use super::Machine;
use super::peers::Traffic;
use crate::codec::coded;
use crate::commands::Command;
use crate::resp::OK;
use crate::server::Server;
use crate::statistics::{Counters, Record, Total};
use crate::{Bytes, meter, rules};

/// The servers whose last CPU time is remembered. Each restart of a node adds one.
const SERVERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Statistics {
    pub(super) counters: Counters,
    pub(super) expired_keys: u64,
    /// User and system time of all servers.
    pub(super) cpu_us: (u64, u64),
    /// By server: the log time of its last report, and its CPU time.
    servers: BTreeMap<u64, (u64, (u64, u64))>,
}
coded!(Statistics: counters, expired_keys, cpu_us, servers);

impl Statistics {
    /// Reports of one server may arrive through several proxies, in any order.
    fn add_cpu(&mut self, server: u64, (user_us, system_us): (u64, u64), log_us: u64) {
        let (heard_us, last) = self.servers.entry(server).or_default();
        self.cpu_us.0 = self.cpu_us.0.saturating_add(user_us.saturating_sub(last.0));
        self.cpu_us.1 = self.cpu_us.1.saturating_add(system_us.saturating_sub(last.1));
        (*heard_us, *last) = (log_us, (user_us.max(last.0), system_us.max(last.1)));
        if self.servers.len() > SERVERS_MAX {
            let oldest = self.servers.iter().min_by_key(|(_, (heard_us, _))| *heard_us);
            let oldest = oldest.map_or(server, |(name, _)| *name);
            self.servers.remove(&oldest);
        }
    }

    fn traffic(&self) -> Traffic {
        let counters = &self.counters;
        ((counters.calls(), counters.total(Total::InputBytes)), counters.total(Total::OutputBytes))
    }
}

impl Machine {
    /// Measures the entry if its proxy takes measurements.
    pub(super) fn begin_measuring(&mut self, server: &Server, is_repeated: bool) {
        let is_on = !is_repeated && self.extended.peers.knows(self.head.door);
        meter::begin_entry(server, is_on);
        if is_on {
            self.slow_threshold = self.slowlog_threshold();
        }
    }

    /// Runs `execute` for a client's command, which appends its reply to `out`.
    pub(super) fn measure(
        &mut self,
        command: &'static Command,
        words: &[&[u8]],
        out: &mut Bytes,
        execute: impl FnOnce(&mut Self, &mut Bytes),
    ) {
        let at = out.len();
        let begun = meter::begin_command(command, words).map(|slot| (slot, Instant::now()));
        execute(self, out);
        let Some((slot, since)) = begun else { return };
        let duration = since.elapsed();
        meter::end_command(slot, duration, out.get(at..).unwrap_or_default());
        if command.name == "config|set" {
            self.slow_threshold = self.slowlog_threshold();
        }
        if duration >= self.slow_threshold {
            self.note_slow(&command.name, words, duration);
        }
    }

    pub(super) fn add_report(&mut self, records: &[u8]) {
        let (statistics, mut slow) = (&mut self.extended.statistics, Vec::new());
        let ((commands, input), output) = statistics.traffic();
        for record in Record::all(records) {
            match record {
                Record::Cpu(server, times) => statistics.add_cpu(server, times, self.log_us),
                Record::Slow(command) => slow.push(command),
                _ => statistics.counters.add(&record),
            }
        }
        let after = statistics.traffic();
        let traffic = ((after.0.0 - commands, after.0.1 - input), after.1 - output);
        self.extended.peers.add_traffic(self.head.door, traffic);
        self.log_slow(slow);
    }

    /// Called for each keyspace event.
    pub(super) fn count_event(&mut self, name: &[u8]) {
        if name == b"expired" && rules::at_least(3) {
            self.extended.statistics.expired_keys += 1;
        }
    }

    /// `CONFIG RESETSTAT`. As in Redis, the CPU time stays.
    pub(super) fn reset_statistics(&mut self, out: &mut Bytes) {
        super::memory::reset_statistics();
        let statistics = &mut self.extended.statistics;
        (statistics.counters, statistics.expired_keys) = (Counters::default(), 0);
        out.extend_from_slice(OK);
    }
}
