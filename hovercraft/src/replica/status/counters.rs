//! What happened how often.

use crate::totals::totals;

totals! {
    /// Totals of one replica.
    pub Counters {
        /// Packets received.
        packets,
        /// Packets of clients' requests, passed on ones included.
        request_packets,
        /// Packets that are no message: dropped.
        bad_packets,
        /// Messages between nodes with a wrong MAC: dropped.
        bad_mac,
        /// Messages between nodes under the second cluster key: taken.
        second_key,
        /// Configurations whose hash key is wrapped under a cluster key that this node has not got.
        sealed_hash_keys,
        /// Times that this node as leader wrapped the hash key under another cluster key.
        hash_keys_rewrapped,
        /// Messages between nodes of another version: dropped.
        other_version,
        /// Reports of nodes that run another mode: no cluster is formed with them.
        other_mode,
        /// Messages of another cluster, or before this node has one: dropped.
        other_cluster,
        /// Messages under this node's own name: dropped.
        own_packets,
        /// Messages of a kind that nobody should send here, or of another term or leader than this: dropped.
        unexpected_packets,
        /// Questions answered, who this node is.
        questions,
        /// Of these, passed on to the leader: of a life that the configuration does not name.
        questions_passed_on,
        /// Answers to such a question that this node has no use for any more, or never asked: dropped.
        stale_reports,
        /// Bodies, or word that there is none, that this node does not wait for: dropped.
        stale_bodies,
        /// Requests while this node is in no cluster, and plain ones in mode raft while it knows no leader: dropped.
        not_standing,
        /// Requests appended as leader.
        ordered,
        /// Times that a request waited because the log was full.
        log_full,
        /// Leadership handed over because this node's application lags behind a full log.
        handed_over_full,
        /// Leadership handed over because clients' multicast reaches a follower and not this node.
        handed_over_deaf,
        /// Elections won.
        elections_won,
        /// Appends with entries sent, one for each destination.
        appends_sent,
        /// Heartbeats and news of a commit sent, one for each destination.
        empty_appends_sent,
        /// Acknowledgements received, heartbeats' included.
        acks_received,
        /// Of these, the ones that told of entries not acknowledged before.
        append_acks_received,
        /// Applied indexes told outside an acknowledgement.
        reports_sent,
        /// Applied indexes heard outside an acknowledgement.
        reports_received,
        /// Appends cut at a missing body.
        appends_parked,
        /// Chunks of bodies given to other nodes.
        chunks_sent,
        /// Chunks not given because this turn's budget was spent.
        recovery_throttled,
        /// Bodies asked for that this node does not have.
        bodies_not_here,
        /// Bodies that an append named and that were not here yet.
        bodies_missed,
        /// Long bodies that mode `raft` fetches from the leader as a matter of course.
        bodies_pulled,
        /// Packets of requests in sessions that this cluster has not opened: another one's clients, or this one's from before a rebirth.
        strangers,
        /// Requests passed on to the leader.
        forwarded,
        /// Requests not passed on because they waited here too long (HC8).
        forwards_too_late,
        /// Clients told who the members are.
        members_told,
        /// Clients asked for packets.
        packets_wanted,
        /// First packets refused because too much is in the system.
        refused_overload,
        /// Plain requests refused because the window of ids is full.
        refused_plain_full,
        /// Repetitions noted against an entry not yet applied.
        repetitions_noted,
        /// Repetitions answered from a kept reply.
        repetitions_answered,
        /// Entries that were repetitions when applied.
        repetitions_applied,
        /// Replies not kept because there are too many (HC12).
        replies_without_room,
        /// Audited entries forgotten for newer ones: the check of histories misses them.
        audit_lost,
        /// Requests answered outside the log.
        queries,
        /// Requests outside the log left unanswered.
        queries_ignored,
        /// Bytes of bodies copied out of packets.
        body_bytes_copied,
        /// Configurations appended as leader, but for a cluster's first.
        configurations_proposed,
        /// Configurations that could not be appended yet.
        configurations_refused,
        /// Members let go as leader, which wanted to end (HC11e).
        leaves_granted,
        /// Snapshots begun to be given to others.
        snapshots_given,
        /// Chunks of them sent.
        snapshot_chunks_sent,
        /// Chunks of a snapshot received.
        snapshot_chunks_received,
        /// Chunks that came twice, too late, or unasked.
        snapshot_chunks_unwanted,
        /// Snapshots that replaced this node's state.
        snapshots_installed,
        /// Snapshots that came whole and could not be used.
        snapshots_failed,
        /// Of those installed, the ones behind which the leader's log began no more: another had to be got.
        snapshots_overtaken,
        /// Appends sent once, to an aggregator.
        appends_aggregated,
        /// An aggregator's words of a quorum.
        aggregates_received,
        /// Times that appends began to go through an aggregator.
        aggregator_used,
        /// Times that it fell silent, and they went directly again.
        aggregator_lost,
        /// Words to middleboxes of how many requests there are.
        recounts_sent,
        /// Clusters born here (HC11c): every one is loud.
        births,
    }
}
