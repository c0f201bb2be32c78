//! Access to this module's private state for the tests of other modules.

use raft_core::ids::LogIndex;

use crate::entry::Request;
use crate::limits::Limits;
use crate::replica::Replica;
use crate::replica::fixtures::Change;

/// Changes to this module's state that the protocol state must reflect.
pub(in crate::replica) const CHANGES: &[(&str, Change)] = &[
    ("limits", |it| it.dispatch.limits.reply_keep_max += 1),
    ("table", |it| {
        let request = *it.core.entry(LogIndex::from_wire(6)).unwrap();
        let raft_core::entry::Payload::Command(request) = request.payload else { panic!() };
        let other = Request { hash: 1, ..request };
        let _ = it.dispatch.table.decide(LogIndex::from_wire(7), &other, &it.dispatch.limits, 1);
    }),
    ("handed", |it| it.dispatch.dispatched = it.dispatch.dispatched.next()),
    ("applied", |it| it.dispatch.applied = it.dispatch.applied.next()),
    ("pending", |it| it.dispatch.pending.complete(LogIndex::from_wire(u64::MAX))),
    ("outstanding", |it| it.dispatch.outstanding += 1),
    ("caught up", |it| it.dispatch.caught_up = !it.dispatch.caught_up),
    ("stopped", |it| it.dispatch.stopped = true),
];

/// The limits in force.
pub(in crate::replica) fn limits(it: &mut Replica) -> &mut Limits {
    &mut it.dispatch.limits
}

/// Makes the ring to the application half look full.
pub(in crate::replica) fn fill_ring(it: &mut Replica) {
    it.dispatch.outstanding = it.settings.commands_max;
}

/// Forgets the audited decisions.
pub(in crate::replica) fn clear_audit(it: &mut Replica) {
    it.dispatch.audit.clear();
}
