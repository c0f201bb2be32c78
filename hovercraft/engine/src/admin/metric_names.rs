//! Metric names and help texts. Names use base units. The encoder adds the prefix, and `_total` for counters.

/// A gauge that exports one number published by the network thread.
#[derive(Debug)]
pub(super) struct Gauge {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) number: &'static str,
}

/// Counters that share a metric name and differ in their labels.
#[derive(Debug)]
pub(super) struct Family {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) counters: &'static [Counter],
}

/// One counter of one thread.
#[derive(Debug)]
pub(super) struct Counter {
    pub(super) thread: &'static str,
    pub(super) total: &'static str,
    pub(super) labels: &'static [(&'static str, &'static str)],
}

const fn gauge(name: &'static str, number: &'static str, help: &'static str) -> Gauge {
    Gauge { name, help, number }
}

const fn family(name: &'static str, help: &'static str, counters: &'static [Counter]) -> Family {
    Family { name, help, counters }
}

/// A counter of the network thread.
const fn net(total: &'static str, labels: &'static [(&'static str, &'static str)]) -> Counter {
    Counter { thread: "network", total, labels }
}

/// A counter of the application thread.
const fn app(total: &'static str, labels: &'static [(&'static str, &'static str)]) -> Counter {
    Counter { thread: "application", total, labels }
}

#[rustfmt::skip]
pub(super) const GAUGES: &[Gauge] = &[
    gauge("term", "term", "The node's current term"),
    gauge("commit_index", "commit", "Highest log index that the node knows to be committed"),
    gauge("applied_index", "applied", "Highest log index that the node has applied"),
    gauge("last_index", "last", "Index of the last entry in the node's log"),
    gauge("caught_up", "caught_up", "1 once the node has applied all entries that it knew to be committed"),
    gauge("in_place", "in_place", "1 if this incarnation is a voter or was added as a learner, 0 while it is rejoining"),
    gauge("leaving", "leaving", "1 while the node was asked to stop and waits until the cluster can spare it"),
    gauge("overloaded", "overloaded", "1 while the node would refuse new requests"),
    gauge("log_room_entries", "log_room", "Entries that still fit into the log"),
    gauge("log_reserve_entries", "log_reserve", "Log entries reserved for elections and membership changes"),
    gauge("unordered_requests", "unordered", "Requests waiting to be ordered"),
    gauge("missing_bodies", "missing_bodies", "Request bodies that the log refers to and the node does not have yet"),
    gauge("deaf", "deaf", "1 while client multicast does not reach the node, and requests arrive only through other nodes"),
    gauge("narrow", "narrow", "1 while long packets from another member do not reach the node, which indicates an MTU problem"),
    gauge("aggregator_failing", "aggregator_failing", "1 while this leader sends appends directly because its aggregator keeps failing"),
    gauge("middlebox_bypassed", "middlebox_bypassed", "1 while clients report to this node that they bypass the middlebox"),
    gauge("fan_out", "way", "How the last client request to all nodes arrived: 1 by multicast, 2 by unicast, 0 if none has arrived"),
    gauge("body_lost", "body_lost", "1 if the node has stopped because no member has a request body that its log refers to"),
    gauge("parked_appends", "parked", "Appends waiting for a missing request body"),
    gauge("commands_outstanding", "outstanding", "Commands dispatched to the application thread and not yet completed"),
    gauge("sessions", "sessions", "Open client sessions"),
    gauge("plain_ids", "plain_ids", "IDs of sessionless requests that are stored to detect duplicates"),
    gauge("kept_reply_slots", "kept_replies", "Slots for replies that are cached for retries"),
    gauge("body_bytes", "body_bytes", "Bytes in buffers for request bodies, counting whole buffers. Short bodies need no buffer"),
];

/// Gauges that a node exports only if its back end publishes the number.
#[rustfmt::skip]
pub(super) const BACKEND_GAUGES: &[Gauge] = &[
    gauge("receive_buffers_in_use", "receive_buffers_in_use", "DPDK: buffers of the receive pool that are in use"),
    gauge("receive_buffers_free", "receive_buffers_free", "DPDK: free buffers in the receive pool"),
    gauge("transmit_buffers_in_use", "transmit_buffers_in_use", "DPDK: buffers of the transmit pool that are in use"),
    gauge("transmit_buffers_free", "transmit_buffers_free", "DPDK: free buffers in the transmit pool"),
];

#[rustfmt::skip]
pub(super) const COUNTERS: &[Family] = &[
    family("packets_received", "Packets received", &[net("received", &[])]),
    family("packets_sent", "Packets sent", &[
        net("sent", &[("thread", "network")]),
        app("sent", &[("thread", "application")]),
    ]),
    family("packets_coalesced", "Packets from or to clients that shared a datagram with an earlier packet", &[
        net("coalesced_received", &[("direction", "receive"), ("thread", "network")]),
        net("coalesced_sent", &[("direction", "send"), ("thread", "network")]),
        app("coalesced_sent", &[("direction", "send"), ("thread", "application")]),
    ]),
    family("packets_dropped", "Packets dropped on this host, in the kernel's receive buffers or because they could not be sent", &[
        net("dropped_receive", &[("direction", "receive"), ("thread", "network")]),
        net("dropped_send", &[("direction", "send"), ("thread", "network")]),
        app("dropped_send", &[("direction", "send"), ("thread", "application")]),
    ]),
    family("packets_refused", "Packets that the node discarded, by reason", &[
        net("bad_packets", &[("reason", "malformed")]),
        net("bad_mac", &[("reason", "mac")]),
        net("clients_without_key", &[("reason", "no_client_key")]),
        net("clients_wrong_key", &[("reason", "client_key")]),
        net("clients_without_list", &[("reason", "sealed_access_list")]),
        net("clients_before_upgrade", &[("reason", "needs_upgrade")]),
        net("clients_not_encrypted", &[("reason", "client_not_encrypted")]),
        net("peers_not_encrypted", &[("reason", "peer_not_encrypted")]),
        net("other_version", &[("reason", "version")]),
        net("other_mode", &[("reason", "mode")]),
        net("other_cluster", &[("reason", "cluster")]),
        net("strangers", &[("reason", "session")]),
        net("own_packets", &[("reason", "own_name")]),
        net("unexpected_packets", &[("reason", "unexpected")]),
        net("not_standing", &[("reason", "in_no_cluster")]),
        net("stale_messages", &[("reason", "stale")]),
        net("stale_reports", &[("reason", "stale_report")]),
        net("stale_bodies", &[("reason", "stale_body")]),
    ]),
    family("clear_text_packets", "Unencrypted packets that `encryption: preferred` accepted, and `required` would refuse", &[
        net("clients_in_clear_text", &[("from", "client")]),
        net("peers_in_clear_text", &[("from", "peer")]),
    ]),
    family("second_key_packets", "Messages from other nodes that were accepted with the second cluster key", &[net("second_key", &[])]),
    family("hash_keys_sealed", "Configurations whose hash key is wrapped with a cluster key that this node lacks", &[net("sealed_hash_keys", &[])]),
    family("hash_keys_rewrapped", "Times that this node, as leader, wrapped the hash key with another cluster key", &[net("hash_keys_rewrapped", &[])]),
    family("request_packets", "Client request packets received, including forwarded ones", &[net("request_packets", &[])]),
    family("proposals_ordered", "Requests that this node appended to the log as leader", &[net("ordered", &[])]),
    family("requests_executed", "Requests executed on this node, by kind", &[
        app("executed", &[("kind", "write")]),
        app("reads", &[("kind", "read")]),
        app("queries", &[("kind", "query")]),
    ]),
    family("read_index_reads", "ReadIndex reads, by outcome: executed without a log entry, ordered instead, refused or dropped", &[
        net("read_index_executed", &[("outcome", "executed")]),
        net("read_index_ordered", &[("outcome", "ordered")]),
        net("read_index_refused", &[("outcome", "refused")]),
        net("read_index_dropped", &[("outcome", "dropped")]),
    ]),
    family("read_rounds", "Rounds that confirm ReadIndex reads: begun or repeated by this node, or answered for another", &[
        net("read_rounds", &[("what", "begun")]),
        net("read_rounds_repeated", &[("what", "repeated")]),
        net("read_queries_answered", &[("what", "answered")]),
    ]),
    family("read_retries", "Retries of reads: admitted, or dropped because an earlier attempt is in progress", &[
        net("read_retries_admitted", &[("outcome", "admitted")]),
        net("read_retries_dropped", &[("outcome", "dropped")]),
    ]),
    family("read_retries_expired", "Retries of reads that expired on a follower, because the leader did not order them", &[net("read_retries_expired", &[])]),
    family("read_retries_occupied", "Retries of reads that this node was still executing", &[net("read_retries_occupied", &[])]),
    family("answers", "Replies sent by the application thread, including refusals", &[app("answers", &[])]),
    family("nack", "Refusals sent to clients, by reason", &[
        net("nack_overload", &[("reason", "overload"), ("thread", "network")]),
        net("nack_unknown_session", &[("reason", "unknown_session"), ("thread", "network")]),
        net("nack_above_window", &[("reason", "above_window"), ("thread", "network")]),
        net("nack_too_large", &[("reason", "too_large"), ("thread", "network")]),
        net("nack_no_leader", &[("reason", "no_leader"), ("thread", "network")]),
        net("nack_failed", &[("reason", "failed"), ("thread", "network")]),
        net("nack_disk_full", &[("reason", "disk_full"), ("thread", "network")]),
        app("nack_overload", &[("reason", "overload"), ("thread", "application")]),
        app("nack_unknown_session", &[("reason", "unknown_session"), ("thread", "application")]),
        app("nack_above_window", &[("reason", "above_window"), ("thread", "application")]),
        app("nack_changes_state", &[("reason", "changes_state"), ("thread", "application")]),
        app("nack_not_kept", &[("reason", "not_kept"), ("thread", "application")]),
        app("nack_failed", &[("reason", "failed"), ("thread", "application")]),
        app("nack_reply_too_long", &[("reason", "reply_too_long"), ("thread", "application")]),
    ]),
    family("elections", "Elections by step: pre-vote started (asked), election started (stood), election won (won)", &[
        net("pre_votes_started", &[("step", "asked")]),
        net("elections_started", &[("step", "stood")]),
        net("elections_won", &[("step", "won")]),
    ]),
    family("leadership_lost", "Times that this node stepped down as leader because no majority responded", &[net("quorums_lost", &[])]),
    family("leaves_granted", "Times that this node, as leader, allowed a stopping member to exit", &[net("leaves_granted", &[])]),
    family("clusters_born", "Empty clusters that this node bootstrapped", &[net("births", &[])]),
    family("older_lives", "Messages from a member's previous incarnation, received during cluster discovery", &[net("older_lives", &[])]),
    family("appends_sent", "Appends sent, counted once per destination", &[
        net("appends_sent", &[("kind", "entries")]),
        net("empty_appends_sent", &[("kind", "empty")]),
    ]),
    family("appends_parked", "Appends that were accepted only up to a missing request body", &[net("appends_parked", &[])]),
    family("recovery_bodies_wanted", "Request bodies to fetch from another node: those missing for an append, and long ones in mode raft", &[
        net("bodies_missed", &[("reason", "missing")]),
        net("bodies_pulled", &[("reason", "long")]),
    ]),
    family("recovery_requests", "Fetch requests for a body that were sent to other nodes", &[net("bodies_asked", &[])]),
    family("recovery_bodies", "Request bodies fetched from other nodes", &[net("bodies_recovered", &[])]),
    family("recovery_bytes", "Bytes of request bodies fetched from other nodes", &[net("bytes_recovered", &[])]),
    family("recovery_failures", "Body fetches that failed, were not started or were not served, by reason", &[
        net("bodies_wrong_hash", &[("reason", "wrong_hash")]),
        net("wants_refused", &[("reason", "no_room")]),
        net("bodies_not_here", &[("reason", "not_here")]),
        net("recovery_throttled", &[("reason", "throttled")]),
    ]),
    family("snapshots", "Snapshots by event: sent (given), created (taken), installed, failed, or outdated on arrival (overtaken)", &[
        net("snapshots_given", &[("what", "given")]),
        app("snapshots_taken", &[("what", "taken")]),
        net("snapshots_installed", &[("what", "installed")]),
        net("snapshots_failed", &[("what", "failed")]),
        net("snapshots_overtaken", &[("what", "overtaken")]),
    ]),
    family("snapshot_chunks", "Snapshot chunks sent, received, or unwanted (unrequested, duplicate or late)", &[
        net("snapshot_chunks_sent", &[("what", "sent")]),
        net("snapshot_chunks_received", &[("what", "received")]),
        net("snapshot_chunks_unwanted", &[("what", "unwanted")]),
    ]),
    family("recovery_chunks_sent", "Chunks of request bodies sent to other nodes", &[net("chunks_sent", &[])]),
    family("unordered_expired", "Requests that expired before they were ordered", &[net("unordered_expired", &[])]),
    family("unordered_duplicates", "Waiting copies of a request that were dropped as duplicates when the hash key changed", &[net("unordered_duplicates", &[])]),
    family("unordered_dropped", "Requests dropped because the set of unordered requests was full", &[net("unordered_full", &[])]),
    family("repetitions", "Duplicate requests received, by how they were answered", &[
        net("repetitions_noted", &[("answered", "at_apply")]),
        net("repetitions_answered", &[("answered", "at_once")]),
        net("repetitions_applied", &[("answered", "from_the_log")]),
    ]),
    family("copied_bytes", "Bytes that the node copied on the request path", &[
        net("body_bytes_copied", &[("what", "body")]),
        net("packet_bytes_copied", &[("what", "packet")]),
        app("reply_bytes_copied", &[("what", "reply")]),
    ]),
    family("answers_late", "Replies that would have reached a sessionless client too late", &[app("too_late", &[])]),
    family("service_panics", "Executions in which the service panicked", &[app("panics", &[])]),
];
