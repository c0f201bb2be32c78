//! `INFO`, with the values that the server does not know.

use super::Machine;
use crate::channels::CHANNELS;
use crate::server::Server;
use crate::{Bytes, resp};

impl Machine {
    pub(super) fn info(&self, server: &Server, words: &[&[u8]], out: &mut Bytes) {
        let [channels, patterns, shards] = CHANNELS.with_borrow(|channels| channels.counts());
        let mut text = String::new();
        for line in String::from_utf8_lossy(server.ask(words).bytes()).split_inclusive('\n') {
            let name = line.split(':').next().unwrap_or_default();
            let number = match name {
                "connected_clients" => self.state.proxies.clients(&self.head),
                "blocked_clients" => self.state.waiters.clients().len() as u64,
                "number_of_cached_scripts" => self.state.scripts.len() as u64,
                "pubsub_channels" => channels as u64,
                "pubsub_patterns" => patterns as u64,
                "pubsubshard_channels" => shards as u64,
                "uptime_in_seconds" => self.log_us / 1_000_000,
                "uptime_in_days" => self.log_us / 86_400_000_000,
                _ if let Some(number) = self.extended.tracking.info(name) => number,
                _ => {
                    text.push_str(line);
                    continue;
                }
            };
            text.push_str(&format!("{name}:{number}\r\n"));
        }
        resp::put_text(out, &text, self.turn.resp3);
    }
}
