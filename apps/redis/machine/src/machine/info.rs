//! `INFO`: the server's text, with the cluster's values in place of those that describe one server.

use std::fmt::Write;

use super::Machine;
use crate::channels::CHANNELS;
use crate::server::Server;
use crate::statistics::Total;
use crate::{Bytes, resp, rules};

/// Sections whose lines all describe the machine's own calls to one server.
const REPLACED: [&str; 3] = ["Commandstats", "Errorstats", "Latencystats"];

fn seconds(microseconds: u64) -> String {
    format!("{}.{:06}", microseconds / 1_000_000, microseconds % 1_000_000)
}

/// A quotient with two decimals.
fn ratio(dividend: u64, divisor: u64) -> String {
    let hundredths = (u128::from(dividend) * 100).checked_div(divisor.into()).unwrap_or(0);
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

impl Machine {
    pub(super) fn info(&self, server: &Server, words: &[&[u8]], out: &mut Bytes) {
        let (mut text, mut section, own) = (String::new(), "", server.ask(words));
        let own = String::from_utf8_lossy(own.bytes());
        for line in own.lines() {
            let Some((name, value)) = line.split_once(':') else {
                section = line.strip_prefix("# ").unwrap_or_default();
                text.extend([line, "\r\n"]);
                // Writing to a string cannot fail.
                let _ = self.begin_section(section, &mut text);
                continue;
            };
            let known = self.info_field(name).or_else(|| super::memory::info_field(name));
            let counter = || rules::at_least(3).then(|| self.counter(section, name)).flatten();
            if !(rules::at_least(3) && REPLACED.contains(&section)) {
                text.extend([
                    name,
                    ":",
                    known.or_else(counter).as_deref().unwrap_or(value),
                    "\r\n",
                ]);
            }
        }
        resp::put_text(out, &text, self.turn.resp3);
    }

    /// A value that the machine knows and the server does not.
    fn info_field(&self, name: &str) -> Option<String> {
        let channels =
            |kind: usize| CHANNELS.with_borrow(|channels| channels.counts()[kind] as u64);
        let number = match name {
            "connected_clients" => self.state.proxies.clients(&self.head),
            "blocked_clients" => self.state.waiters.clients().len() as u64,
            "number_of_cached_scripts" => self.state.scripts.len() as u64,
            "pubsub_channels" => channels(0),
            "pubsub_patterns" => channels(1),
            "pubsubshard_channels" => channels(2),
            "uptime_in_seconds" => self.log_us / 1_000_000,
            "uptime_in_days" => self.log_us / 86_400_000_000,
            _ => self.extended.tracking.info(name)?,
        };
        Some(number.to_string())
    }

    /// The cluster's value for a counter (S2).
    fn counter(&self, section: &str, name: &str) -> Option<String> {
        let statistics = &self.extended.statistics;
        let (counters, traffic) =
            (&statistics.counters, || self.extended.peers.traffic_per_second(self.log_us));
        let number = match (section, name) {
            ("CPU", "used_cpu_user" | "used_cpu_user_main_thread") => {
                return Some(seconds(statistics.cpu_us.0));
            }
            ("CPU", "used_cpu_sys" | "used_cpu_sys_main_thread") => {
                return Some(seconds(statistics.cpu_us.1));
            }
            ("CPU", _) => return Some(seconds(0)),
            (_, "instantaneous_input_kbps") => return Some(ratio(traffic().0.1, 1_024)),
            (_, "instantaneous_output_kbps") => return Some(ratio(traffic().1, 1_024)),
            (_, "instantaneous_ops_per_sec") => traffic().0.0,
            (_, "total_commands_processed") => counters.calls(),
            (_, "total_connections_received") => counters.total(Total::Connections),
            (_, "rejected_connections") => counters.total(Total::RejectedConnections),
            (_, "total_net_input_bytes") => counters.total(Total::InputBytes),
            (_, "total_net_output_bytes") => counters.total(Total::OutputBytes),
            (_, "total_reads_processed") => counters.total(Total::Reads),
            (_, "total_writes_processed") => counters.total(Total::Writes),
            (_, "keyspace_hits") => counters.total(Total::Hits),
            (_, "keyspace_misses") => counters.total(Total::Misses),
            (_, "expired_keys") => statistics.expired_keys,
            (_, "total_error_replies") => {
                counters.errors.values().fold(0, |sum: u64, count| sum.saturating_add(*count))
            }
            // These count the work of one server process.
            ("Stats", _) | (_, "lazyfreed_objects" | "rdb_changes_since_last_save") => 0,
            _ => return None,
        };
        Some(number.to_string())
    }

    /// Writes the lines that the server does not have.
    fn begin_section(&self, section: &str, text: &mut String) -> std::fmt::Result {
        let counters = &self.extended.statistics.counters;
        match section {
            "Server" => write!(text, "hovercraft_clock_ahead_ms:{}\r\n", self.clock_ahead_ms()),
            "Clients" if rules::at_least(3) => {
                let proxies = self.extended.peers.count_live(self.log_us);
                write!(text, "hovercraft_proxies:{proxies}\r\n")
            }
            "Commandstats" => counters.commands.iter().try_for_each(|(name, one)| {
                write!(
                    text,
                    "cmdstat_{}:calls={},usec={},usec_per_call={},rejected_calls={},failed_calls={}\r\n",
                    String::from_utf8_lossy(name),
                    one.calls,
                    one.nanoseconds / 1_000,
                    ratio(one.nanoseconds, one.calls.saturating_mul(1_000)),
                    one.rejected,
                    one.failed
                )
            }),
            "Errorstats" => counters.errors.iter().try_for_each(|(code, count)| {
                write!(text, "errorstat_{}:count={count}\r\n", String::from_utf8_lossy(code))
            }),
            _ => Ok(()),
        }
    }
}
