//! Event counters.

use crate::totals::totals;

totals! {
    /// The event counters of one replica.
    pub Counters {
        /// Packets received.
        packets,
        /// Packets of client requests, including forwarded ones.
        request_packets,
        /// Malformed packets, which were dropped.
        bad_packets,
        /// Messages between nodes that were dropped for a wrong MAC.
        bad_mac,
        /// Messages between nodes that were accepted under the second cluster key.
        second_key,
        /// Configurations whose hash key is wrapped under a cluster key that this node lacks.
        sealed_hash_keys,
        /// Times that this node, as leader, rewrapped the hash key under another cluster key.
        hash_keys_rewrapped,
        /// Messages between nodes that were dropped for an unsupported version.
        other_version,
        /// Discovery reports from nodes with another mode or durability. No cluster is formed with them.
        other_mode,
        /// Messages that were dropped because they are from another cluster, or because this node is in none yet.
        other_cluster,
        /// Messages that were dropped because they carry this node's own ID.
        own_packets,
        /// Messages that were dropped for an unexpected kind, term or leader.
        unexpected_packets,
        /// Discovery queries answered.
        questions,
        /// Discovery queries forwarded to the leader, from incarnations that the configuration does not name.
        questions_passed_on,
        /// Discovery reports that were dropped as outdated or unsolicited.
        stale_reports,
        /// Body chunks and "no body" answers that were dropped because this node does not wait for them.
        stale_bodies,
        /// Requests dropped while this node is in no cluster, and standard R2P2 requests that it could not forward for
        /// lack of a leader.
        not_standing,
        /// Requests appended as leader.
        ordered,
        /// Times that a request waited because the log was full.
        log_full,
        /// Leadership transfers because this node's application lags behind a full log.
        handed_over_full,
        /// Leadership transfers because client multicast reaches a follower but not this node.
        handed_over_deaf,
        /// Elections won.
        elections_won,
        /// Appends with entries sent, one for each destination.
        appends_sent,
        /// Heartbeats and commit notifications sent, one for each destination.
        empty_appends_sent,
        /// Acknowledgements received, including those of heartbeats.
        acks_received,
        /// Acknowledgements received that covered new entries.
        append_acks_received,
        /// Separate reports of the applied index sent.
        reports_sent,
        /// Separate reports of the applied index received.
        reports_received,
        /// Appends parked at a missing body.
        appends_parked,
        /// Body chunks sent to other nodes.
        chunks_sent,
        /// Body chunks not sent because the turn's budget was spent.
        recovery_throttled,
        /// Requests from other nodes for bodies that this node does not have.
        bodies_not_here,
        /// Bodies that were missing when an append named them.
        bodies_missed,
        /// Long bodies fetched from the leader, which is normal in mode `raft`.
        bodies_pulled,
        /// Request packets in sessions that this cluster did not open. They are for another cluster, or from before a
        /// new bootstrap.
        strangers,
        /// Requests forwarded to the leader.
        forwarded,
        /// Requests not forwarded because they had waited here too long (HC8).
        forwards_too_late,
        /// Member lists sent to clients.
        members_told,
        /// Requests to clients to retransmit packets.
        packets_wanted,
        /// Requests refused because of overload.
        refused_overload,
        /// Sessionless requests refused because the tables are full.
        refused_plain_full,
        /// Retries of an entry that was not yet applied.
        repetitions_noted,
        /// Retries answered from a kept reply.
        repetitions_answered,
        /// Entries that turned out to be duplicates when they were applied.
        repetitions_applied,
        /// Replies not kept because there are too many (HC12).
        replies_without_room,
        /// Audit records dropped for newer ones. The history check does not see them.
        audit_lost,
        /// Queries answered without a log entry.
        queries,
        /// Queries left unanswered.
        queries_ignored,
        /// Bytes of bodies copied out of packets.
        body_bytes_copied,
        /// Configurations appended as leader, except a cluster's first.
        configurations_proposed,
        /// Configurations that could not be appended yet.
        configurations_refused,
        /// Graceful shutdowns granted as leader (HC11e).
        leaves_granted,
        /// Snapshots started for other nodes.
        snapshots_given,
        /// Snapshot chunks sent.
        snapshot_chunks_sent,
        /// Snapshot chunks received.
        snapshot_chunks_received,
        /// Snapshot chunks that were duplicate, late or unsolicited.
        snapshot_chunks_unwanted,
        /// Snapshots that replaced this node's state.
        snapshots_installed,
        /// Snapshots that arrived complete and could not be used.
        snapshots_failed,
        /// Installed snapshots that the leader's log had already overtaken, so that another one was needed.
        snapshots_overtaken,
        /// Appends sent once, to an aggregator.
        appends_aggregated,
        /// Quorum reports received from an aggregator.
        aggregates_received,
        /// Times that appends began to go through an aggregator.
        aggregator_used,
        /// Times that an aggregator stopped answering, so that appends went directly again.
        aggregator_lost,
        /// Load reports sent to middleboxes.
        recounts_sent,
        /// Clusters that this node has bootstrapped (HC11c). The driver reports each one.
        births,
    }
}
