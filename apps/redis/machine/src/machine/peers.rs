//! What the proxies know of each other: heartbeats, client IDs, and messages between them. See [`crate::peers`].

use std::collections::BTreeMap;

use super::Machine;
use crate::channels::CHANNELS;
use crate::codec::coded;
use crate::peers::{self, DOWN_AFTER, ID_BLOCK};
use crate::resp::{self, OK, integer};
use crate::server::Server;
use crate::wire::Said;
use crate::{Bytes, Client, meter};

const ANNOUNCEMENT_MAX: usize = 1 << 10;

/// IDs stay below 2^53, so that JavaScript and Lua hold them exactly.
const BLOCKS: u64 = (1 << 53) / ID_BLOCK;

/// Commands, bytes received and bytes sent.
pub(super) type Traffic = ((u64, u64), u64);

#[derive(Debug, Default)]
struct Peer {
    heard_us: u64,
    /// For the other proxies. Without a Sentinel port, it is empty or [`peers::REFUSING`].
    announcement: Bytes,
    since_heartbeat: Traffic,
    per_second: Traffic,
}
coded!(Peer: heard_us, announcement, since_heartbeat, per_second);

/// The proxies that send heartbeats. Those of older releases do not.
#[derive(Debug, Default)]
pub(super) struct Peers {
    all: BTreeMap<u64, Peer>,
    last_block: u64,
}
coded!(Peers: all, last_block);

fn sum(((a, b), c): Traffic, ((x, y), z): Traffic) -> Traffic {
    ((a.saturating_add(x), b.saturating_add(y)), c.saturating_add(z))
}

fn number(word: &[u8]) -> Result<u64, Said> {
    str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or(Said::Refused)
}

impl Peers {
    pub(super) fn knows(&self, proxy: u64) -> bool {
        self.all.contains_key(&proxy)
    }

    pub(super) fn forget(&mut self, proxy: u64) {
        self.all.remove(&proxy);
    }

    pub(super) fn add_traffic(&mut self, proxy: u64, traffic: Traffic) {
        if let Some(peer) = self.all.get_mut(&proxy) {
            peer.since_heartbeat = sum(peer.since_heartbeat, traffic);
        }
    }

    fn live(&self, log_us: u64) -> impl Iterator<Item = (u64, &Peer)> {
        let is_live = move |peer: &Peer| {
            u128::from(log_us.saturating_sub(peer.heard_us)) < DOWN_AFTER.as_micros()
        };
        self.all.iter().filter(move |(_, peer)| is_live(peer)).map(|(name, peer)| (*name, peer))
    }

    pub(super) fn count_live(&self, log_us: u64) -> usize {
        self.live(log_us).count()
    }

    pub(super) fn count_refusing(&self, log_us: u64) -> usize {
        self.live(log_us).filter(|(_, it)| it.announcement == peers::REFUSING.as_bytes()).count()
    }

    pub(super) fn traffic_per_second(&self, log_us: u64) -> Traffic {
        self.live(log_us).map(|(_, peer)| peer.per_second).fold(Traffic::default(), sum)
    }
}

impl Machine {
    /// The internal steps of [`crate::peers`].
    pub(super) fn peer_step(
        &mut self,
        server: &Server,
        words: &[&[u8]],
        out: &mut Bytes,
    ) -> Result<(), Said> {
        if self.is_read {
            return Err(Said::AsWrite);
        }
        match words {
            [peers::REPORT, records] => {
                self.add_report(records);
                meter::note_cpu(server);
            }
            [peers::HEARTBEAT, records, announcement, last_id]
                if announcement.len() <= ANNOUNCEMENT_MAX =>
            {
                self.add_report(records);
                self.heartbeat(announcement, integer(last_id), out);
                meter::note_cpu(server);
            }
            [peers::ASK_PROXIES, topic, message @ ..] => self.ask_proxies(topic, message, out),
            [peers::TELL_PROXY, proxy, topic, message @ ..] => {
                let from = self.head.door.to_string();
                self.tell_peer(number(proxy)?, topic, &from, message);
                out.extend_from_slice(OK);
            }
            _ => resp::put_error(out, "ERR malformed internal command"),
        }
        Ok(())
    }

    fn heartbeat(&mut self, announcement: &[u8], last_id: Option<i64>, out: &mut Bytes) {
        let (own, log_us, ahead_ms) = (self.head.door, self.log_us, self.clock_ahead_ms());
        let peers = &mut self.extended.peers;
        let peer = peers.all.entry(own).or_default();
        let (((commands, input), output), elapsed_us) = (
            core::mem::take(&mut peer.since_heartbeat),
            log_us.saturating_sub(peer.heard_us).max(1),
        );
        let rate = |count: u64| count.saturating_mul(1_000_000) / elapsed_us;
        peer.per_second = ((rate(commands), rate(input)), rate(output));
        peer.heard_us = log_us;
        announcement.clone_into(&mut peer.announcement);
        // The proxy's own IDs may date from before a bootstrap, and must still increase.
        let first_id = last_id.map_or(0, |last_id| {
            let last = peers.last_block.max(last_id.unsigned_abs() / ID_BLOCK);
            peers.last_block = if last + 1 < BLOCKS { last + 1 } else { 1 };
            peers.last_block * ID_BLOCK
        });
        let (first_id, ahead_ms) = (first_id.to_string(), ahead_ms.to_string());
        let mut reply = vec![first_id.as_bytes(), ahead_ms.as_bytes()];
        if !announcement.is_empty() {
            let others = peers.live(log_us).filter(|(name, _)| *name != own);
            reply
                .extend(others.map(|(_, peer)| &peer.announcement[..]).filter(|it| !it.is_empty()));
        }
        resp::put_strings(out, &reply);
    }

    fn tell_peer(&mut self, proxy: u64, topic: &[u8], from: &str, message: &[&[u8]]) {
        if self.extended.peers.knows(proxy) && !self.state.proxies.is_full(proxy) {
            self.tell_proxy(proxy, &[&[topic, from.as_bytes()], message].concat());
        }
    }

    fn ask_proxies(&mut self, topic: &[u8], message: &[&[u8]], out: &mut Bytes) {
        let (own, peers) = (self.head.door, &self.extended.peers);
        let live = peers.live(self.log_us).filter(|(name, _)| *name != own);
        let live: Vec<String> = live.map(|(name, _)| name.to_string()).collect();
        // A proxy that is only stalled still has to kill its clients.
        let others: Vec<u64> = peers.all.keys().copied().filter(|name| *name != own).collect();
        for proxy in others {
            self.tell_peer(proxy, topic, &own.to_string(), message);
        }
        resp::put_number(out, b'*', 2);
        resp::put_strings(out, &live);
        let subscribers: Vec<String> = CHANNELS.with_borrow(|channels| {
            let describe = |client: &Client| {
                let [sub, psub, ssub] = channels.counts_of(*client);
                format!("{} {} sub={sub} psub={psub} ssub={ssub}", client.0, client.1)
            };
            channels.clients().map(describe).collect()
        });
        resp::put_strings(out, &subscribers);
    }

    /// The blocked client with this ID, or else a client of the asking proxy.
    pub(super) fn blocked_client(&self, id: u64) -> Client {
        let mut blocked = self.state.waiters.clients();
        let is_unique = id >= ID_BLOCK && self.extended.peers.knows(self.head.door);
        let found = is_unique.then(|| blocked.find(|client| client.1 == id)).flatten();
        found.copied().unwrap_or((self.head.door, id))
    }
}
