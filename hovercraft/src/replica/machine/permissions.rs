//! Tells a state machine whether its caller may operate (design HC16f).
//!
//! A replica cannot always decrypt the access list of an old entry, for example in a replay after a key rotation. The
//! leader therefore records the permission in the entry.
//!
//! Invariants:
//! - M1. The permission of an entry follows from the log alone, without any key.
//! - M2. An entry has a mark only under a version that asks for permissions. Earlier releases would misread the mark,
//!   and their programs lack that version.

use r2p2::request_id::ClientAddress;
use r2p2::service::events::Caller;
use raft_core::ids::LogIndex;

use crate::access::{AccessList, Right};
use crate::entry::{EntryKind, Request};
use crate::replica::Replica;
use crate::ring::{Command, EventKind, Events};

/// Names the callers of entries. It holds until an entry changes the access list.
#[derive(Clone, Copy)]
pub(in crate::replica) struct Callers {
    cluster: u64,
    /// Whether every client may operate.
    is_open: bool,
}

impl Callers {
    #[inline(always)]
    pub(super) fn of(self, entry: &Request) -> Caller {
        Caller::new(entry.id.session, entry.client.unmarked())
            .with_operate(self.is_open || entry.client.is_marked_as_operator())
    }

    /// The command that names the caller of the entry at `index`.
    #[inline(always)]
    pub(in crate::replica) fn event(self, index: LogIndex, entry: &Request) -> Command {
        let kind = EventKind::Caller(self.of(entry));
        Command::Events(Events { index, stamp_us: entry.stamp_us, cluster: self.cluster, kind })
    }
}

impl Replica {
    /// Whether this leader can record the permissions of the next entry. They begin with the version `first`.
    #[inline(never)]
    pub(super) fn knows_permissions(&self, first: u16) -> bool {
        if !self.intake.checks_access() {
            true
        } else if self.machine.status.version >= first {
            // While only the configuration file has a list, replicas would take every client for an operator.
            self.dispatch.table().access.is_some()
        } else {
            let configured = self.machine.configured.in_term(self.core.term());
            self.is_status_current() && configured.index <= self.dispatch.applied()
        }
    }

    /// Whether the client's address in a new entry gets the mark of an operator (M2).
    #[inline]
    pub(in crate::replica) fn marks_operator(
        &self,
        session: u64,
        client: &ClientAddress,
        kind: EntryKind,
    ) -> bool {
        // Without a session, the address is part of the request's ID.
        self.machine.asks_for_permissions()
            && session != 0
            && matches!(kind, EntryKind::Write | EntryKind::Read)
            && self.has_operator_key(*client)
    }

    /// Names the callers of the next entries that are dispatched (M1).
    #[inline]
    pub(in crate::replica) fn callers(&self) -> Callers {
        let access = self.dispatch.table().access.as_deref();
        let is_open = access.is_none_or(AccessList::is_sealed_open);
        Callers { cluster: self.membership.cluster_id(), is_open }
    }

    /// The caller of a read without an entry, under the access list in force.
    pub(super) fn current_caller(&self, session: u64, client: ClientAddress) -> Caller {
        let may_operate = !self.intake.checks_access() || self.has_operator_key(client);
        Caller::new(session, client).with_operate(may_operate)
    }

    fn has_operator_key(&self, client: ClientAddress) -> bool {
        client.key().is_some() && self.access().right_of(client) == Some(Right::Operate)
    }
}
