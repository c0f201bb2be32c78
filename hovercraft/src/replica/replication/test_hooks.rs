//! Access to this module's private state for the tests of other modules.

use core::time::Duration;

use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Term};
use raft_core::message::Append;

use crate::parked::Came;
use crate::replica::Replica;
use crate::replica::fixtures::Change;
use crate::store::BodyKey;

/// Changes to this module's state that the protocol state must reflect.
pub(in crate::replica) const CHANGES: &[(&str, Change)] = &[
    ("a body missed", |it| {
        let key = BodyKey { id: r2p2::request_id::RequestId::default(), hash: 77 };
        let node = NodeId::new(2).unwrap();
        let index = LogIndex::from_wire(9);
        assert!(it.replication.recovery.want(Duration::ZERO, key, 8, node, index, &mut it.pool));
        let peers = NodeSet::only(node);
        let _ = it.replication.recovery.poll(Duration::from_secs(9), peers, index, Duration::ZERO);
    }),
    ("parked", |it| park(it, None)),
    ("a refusal, with an aggregator", |it| {
        it.settings.aggregators.push("10.0.3.1:1".parse().unwrap());
        it.refused_an_append(Duration::ZERO, NodeId::new(2).unwrap());
    }),
    ("applied_sent", |it| it.replication.applied_sent.0 = it.replication.applied_sent.0.next()),
    ("held", |it| it.replication.held_by_all = it.replication.held_by_all.next()),
    ("told held", |it| {
        it.replication.held_by_all_sent.0 = it.replication.held_by_all_sent.0.next()
    }),
    ("wants a configuration", |it| it.replication.wants_configuration = true),
];

/// Parks an empty append.
pub(in crate::replica) fn park(it: &mut Replica, came: Option<Came>) {
    let append = Append { term: Term::from_wire(1), ..Append::default() };
    it.replication.parked.park(
        Member::default(),
        append,
        came,
        Duration::ZERO,
        [].into_iter(),
        None,
    );
}

/// Moves this module's timers.
pub(in crate::replica) fn delay_timers(it: &mut Replica, by: Duration) {
    it.replication.applied_sent.1 += crate::spans::nanoseconds(by);
    it.replication.held_by_all_sent.1 += crate::spans::nanoseconds(by);
    it.replication.parked_check += by;
}

/// Uses up nearly all of this turn's budget for body chunks.
pub(in crate::replica) fn spend_chunk_budget(it: &mut Replica) {
    it.replication.chunk_bytes_left = 1;
}
