//! Sends a state machine the events of an entry, before the entry's own command (design HC23b).

use r2p2::Instant;
use r2p2::request_id::ClientAddress;
use raft_core::ids::LogIndex;

use super::Appended;
use crate::command::{Tell, Told};
use crate::entry::{Request, ServiceEntry, UNDOABLE};
use crate::log_time::micros;
use crate::replica::Replica;
use crate::ring::{Command, EventKind, Events};
use crate::service_body::take_clocks;
use crate::table::Decision;
use crate::verdict;

impl Replica {
    fn events(&self, index: LogIndex, stamp_us: u64, kind: EventKind) -> Command {
        Command::Events(Events { index, stamp_us, cluster: self.membership.cluster_id(), kind })
    }

    /// Reports the sessions that an entry's timestamp expires. Call it before the tables decide the entry. Returns
    /// whether there are any.
    #[inline(never)]
    pub(in crate::replica) fn report_expiries(&mut self, index: LogIndex, stamp_us: u64) -> bool {
        let expired = self.dispatch.table().expired_by(stamp_us, self.dispatch.limits());
        let sessions: Vec<u64> = expired.collect();
        let has_any = !sessions.is_empty();
        if has_any {
            self.command(self.events(index, stamp_us, EventKind::Expired(sessions)));
        }
        has_any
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
        let kind = match *decision {
            Decision::Execute { .. } => EventKind::Caller(self.callers().of(entry)),
            Decision::ExecuteRead if runs_read => EventKind::Caller(self.callers().of(entry)),
            Decision::Opened { session, .. } => EventKind::Opened(session, entry.client),
            Decision::Closed => EventKind::Closed(entry.id.session),
            _ => return,
        };
        self.command(self.events(index, entry.stamp_us, kind));
    }

    /// Reports the caller of a read that is executed after the entry at `index` (HC28c).
    pub(in crate::replica) fn report_caller(
        &mut self,
        (index, stamp_us): (LogIndex, u64),
        session: u64,
        client: ClientAddress,
    ) {
        let caller = self.current_caller(session, client);
        self.command(self.events(index, stamp_us, EventKind::Caller(caller)));
    }

    /// Dispatches a tick, a configuration or a restore. An ordinary service stops at a configuration.
    #[inline(never)]
    pub(in crate::replica) fn dispatch_for_service(
        &mut self,
        (index, stamp_us): (LogIndex, u64),
        what: ServiceEntry,
        number: u64,
        body: &[u8],
    ) {
        let kind = match what {
            ServiceEntry::Tick if verdict::is_silent(number) => return,
            ServiceEntry::Tick => {
                self.note_leases((index, stamp_us), number);
                take_clocks(&mut &*body).map_or(EventKind::Tick, EventKind::Clocks)
            }
            ServiceEntry::Configure => {
                EventKind::Configure { body: body.to_vec(), is_undoable: number & UNDOABLE != 0 }
            }
            ServiceEntry::Restore => match self.dispatch.decide_restore(index, body) {
                Some(backup) => {
                    // The restore keeps the date, but not that it stands still. The next date restores that.
                    self.machine.dated = Appended::default();
                    EventKind::Restore(Box::new(backup))
                }
                None => return,
            },
        };
        self.give(index, self.events(index, stamp_us, kind), None);
    }

    /// Does the same in mode `unreplicated`. `None` if the command ring is full.
    pub(super) fn dispatch_without_log(
        &mut self,
        now: Instant,
        what: ServiceEntry,
        body: &[u8],
    ) -> Option<LogIndex> {
        let index = self.take_unreplicated_index(now)?;
        let number = if self.machine.can_undo_change() { UNDOABLE } else { 0 };
        self.dispatch_for_service((index, micros(now)), what, number, body);
        Some(index)
    }
}
