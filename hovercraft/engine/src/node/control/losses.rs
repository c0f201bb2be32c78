//! Periodically logs one line with the counts of lost and rejected packets and requests.
//!
//! The warning covers only losses that need attention. Losses that are normal during an election, a rejoin or a
//! membership change appear only in `/metrics`.

use core::time::Duration;
use std::collections::BTreeMap;
use std::time::Instant;

use tracing::warn;

use crate::report::Totals;

/// Interval between log lines.
const EVERY: Duration = Duration::from_secs(10);

/// Counters of the replica.
const OF_REPLICA: [&str; 36] = [
    "aggregator_lost",
    "audit_lost",
    "bad_mac",
    "bad_packets",
    "bodies_not_here",
    "bodies_wrong_hash",
    "clients_before_upgrade",
    "clients_not_encrypted",
    "clients_without_key",
    "clients_without_list",
    "clients_wrong_key",
    "forwards_dropped",
    "forwards_too_late",
    "handed_over_deaf",
    "handed_over_full",
    "impossible_messages",
    "log_full",
    "nack_too_large",
    "other_cluster",
    "other_mode",
    "other_version",
    "outbox_dropped",
    "own_packets",
    "parked_dropped",
    "peers_not_encrypted",
    "quorums_lost",
    "recovery_throttled",
    "refused_overload",
    "refused_plain_full",
    "replies_without_room",
    "sealed_hash_keys",
    "snapshots_failed",
    "snapshots_overtaken",
    "terms_at_limit",
    "unordered_full",
    "wants_refused",
];

/// Counters of the application half.
const OF_APPLICATION: [&str; 3] = ["too_late", "long_answers_dropped", "panics"];

/// Counters of the back ends, in addition to all their drop counters.
const OF_BACKEND: [&str; 9] = [
    "duplicate_address",
    "fragments",
    "too_long_on_way",
    "unreachable",
    "neighbours_full",
    "device_missed",
    "device_no_buffer",
    "device_losses",
    "device_refusals",
];

/// The cause behind a counter, if it has only one.
fn hint(counter: &str, stood_outside: bool) -> &'static str {
    match counter {
        "peers_not_encrypted" if stood_outside => {
            " (this node requires encryption, and others do not encrypt. If they hold the cluster's data, do not \
             restart them: restart this node with `encryption: preferred`)"
        }
        "bad_mac" => {
            " (wrong key: a node uses a different cluster key, and `hovercraft-ctl health` shows which node)"
        }
        "clients_not_encrypted" => {
            " (encryption is required: a client's cluster.ron lacks `encryption`, or it runs an earlier release or \
             standard R2P2)"
        }
        "handed_over_deaf" => {
            " (this node gave up leadership, because a request reached only followers. If that recurs, look for \
             packet loss between the clients and this node, also of multicast if the cluster uses it)"
        }
        "sealed_hash_keys" => {
            " (a log entry needs another cluster key. That is normal after a key rotation, unless `hovercraft-ctl \
             health` reports `hash-key`)"
        }
        "clients_before_upgrade" => " (clients can encrypt only after `hovercraft-ctl upgrade`)",
        "clients_without_list" => {
            " (a dropped cluster key seals the access list. Run `hovercraft-ctl clients apply`)"
        }
        "peers_not_encrypted" => {
            " (encryption is required: the cluster.ron of a node or switch lacks `encryption`, or it runs an earlier \
             release)"
        }
        _ => "",
    }
}

/// The warning about a peer whose messages have this protocol version.
pub(super) fn other_version(version: u8) -> &'static str {
    if hovercraft_types::is_encrypted_version(version) {
        "a peer encrypts, but this node has no cluster key. Its messages are rejected. While a cluster gets its first \
         key, the first line of the key file must be `none`"
    } else {
        "a peer uses another protocol version. Its messages are rejected"
    }
}

/// The counts that have been logged.
#[derive(Debug)]
pub(super) struct Losses {
    seen: BTreeMap<String, u64>,
    next: Instant,
    /// The node was outside a cluster since the last line. Messages of the running cluster then count as foreign.
    stood_outside: bool,
    /// The longest reply that was too long, in bytes.
    long_reply: u64,
}

impl Losses {
    pub(super) fn new(now: Instant) -> Self {
        Self { seen: BTreeMap::new(), next: now + EVERY, stood_outside: true, long_reply: 0 }
    }

    /// Records whether the node is in a cluster now.
    pub(super) fn stands(&mut self, inside: bool) {
        self.stood_outside |= !inside;
    }

    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        let due = now >= self.next;
        if due {
            self.next = now + EVERY;
        }
        due
    }

    /// Logs the losses and rejections since the last line.
    pub(super) fn tell(&mut self, totals: &Totals, reply_max: u32) {
        let stood_outside = core::mem::take(&mut self.stood_outside);
        let is = |names: &[&str], name: &String| names.contains(&name.as_str());
        let replica = totals.replica.iter().filter(|(name, _)| is(&OF_REPLICA, name));
        let application = totals.application.iter().filter(|(name, _)| is(&OF_APPLICATION, name));
        let of_backend = |name: &String| name.starts_with("dropped") || is(&OF_BACKEND, name);
        let backend = totals.backend.iter().filter(|(name, _)| of_backend(name));
        let mut words = Vec::new();
        for (name, &total) in replica.chain(application).chain(backend) {
            let before = self.seen.insert(name.clone(), total).unwrap_or(0);
            if total > before && !(stood_outside && name == "other_cluster") {
                words.push(format!("{name} +{}{}", total - before, hint(name, stood_outside)));
            }
        }
        if !words.is_empty() {
            warn!(seconds = EVERY.as_secs(), "lost or refused: {}", words.join(", "));
        }
        self.log_long_reply(totals, reply_max);
    }

    /// Warns about an oversized reply if its length has not been logged yet.
    fn log_long_reply(&mut self, totals: &Totals, reply_max: u32) {
        let longest = totals.application.get("reply_too_long_max").copied().unwrap_or(0);
        if longest > self.long_reply {
            self.long_reply = longest;
            warn!(
                bytes = longest,
                reply_max,
                "a reply of the service exceeds `limits.reply_max`. The client received an error instead. Make the \
                 service reply in parts. A limit below the default can be raised by bootstrapping a new cluster"
            );
        }
    }
}
