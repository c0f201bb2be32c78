//! Sends a state machine the events of an entry, before the entry's own command (design HC23b).

use r2p2::Instant;
use raft_core::ids::LogIndex;

use crate::access::CLUSTER;
use crate::command::{Command, Tell, Told};
use crate::entry::{Request, ServiceEntry};
use crate::event_command::{self, Kind};
use crate::log_time::micros;
use crate::replica::Replica;
use crate::table::Decision;

impl Replica {
    /// Reports the sessions that an entry's timestamp expires. Call it before the tables decide the entry. Returns
    /// whether there are any.
    #[inline(never)]
    pub(in crate::replica) fn report_expiries(&mut self, index: LogIndex, stamp_us: u64) -> bool {
        let expired = self.dispatch.table().expired_by(stamp_us, self.dispatch.limits());
        let sessions: Vec<u8> = expired.flat_map(u64::to_be_bytes).collect();
        if !sessions.is_empty() {
            let from = (self.membership.cluster_id(), 0, CLUSTER);
            self.command(event_command::encode(Kind::Expired, (index, stamp_us), from, &sessions));
        }
        !sessions.is_empty()
    }

    /// Completes an entry that has expired sessions, and has no command of its own on this node.
    pub(in crate::replica) fn complete_expiries(&mut self, index: LogIndex, stamp_us: u64) {
        let tell = Tell { index, stamp_us, what: Told::Closed, answer: None };
        self.give(index, Command::Tell(tell), None);
    }

    /// Reports the caller of a request that this node will execute, or the opening or closing of a session.
    #[inline(never)]
    pub(in crate::replica) fn report_client(
        &mut self,
        (index, entry): (LogIndex, &Request),
        decision: &Decision,
        runs_read: bool,
    ) {
        let (kind, session) = match *decision {
            Decision::Execute { .. } => (Kind::Caller, entry.id.session),
            Decision::ExecuteRead if runs_read => (Kind::Caller, entry.id.session),
            Decision::Opened { session, .. } => (Kind::Opened, session),
            Decision::Closed => (Kind::Closed, entry.id.session),
            _ => return,
        };
        let from = (self.membership.cluster_id(), session, entry.client);
        self.command(event_command::encode(kind, (index, entry.stamp_us), from, &[]));
    }

    /// Dispatches a tick or a configuration. An ordinary service gets them too, and stops at a configuration.
    #[inline(never)]
    pub(in crate::replica) fn dispatch_for_service(
        &mut self,
        (index, stamp_us): (LogIndex, u64),
        what: ServiceEntry,
        body: &[u8],
    ) {
        let kind = match what {
            ServiceEntry::Tick => Kind::Tick,
            ServiceEntry::Configure => Kind::Configure,
        };
        let from = (self.membership.cluster_id(), 0, CLUSTER);
        self.give(index, event_command::encode(kind, (index, stamp_us), from, body), None);
    }

    /// Does the same in mode `unreplicated`. `None` if the command ring is full.
    pub(super) fn dispatch_without_log(
        &mut self,
        now: Instant,
        what: ServiceEntry,
        body: &[u8],
    ) -> Option<LogIndex> {
        let index = self.take_unreplicated_index(now)?;
        self.dispatch_for_service((index, micros(now)), what, body);
        Some(index)
    }
}
