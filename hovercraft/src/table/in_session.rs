//! The decisions about a session's requests (HC7b, HC22a).

use planted::Plant;
use r2p2::refusal::Reason;
use raft_core::ids::LogIndex;

use super::slots::fingerprint;
use super::{Asked, Decision, Kept, Known, Table};
use crate::entry::{EntryKind, Request};
use crate::limits::Limits;
use crate::log_time::micros;

impl Table {
    #[inline(always)]
    pub(super) fn in_session(
        &mut self,
        index: LogIndex,
        request: &Request,
        limits: &Limits,
    ) -> Decision {
        let (id, number, kind) = (request.id.session, request.id.number, request.kind);
        if planted::is(Plant::Hc7bUnknown) && self.sessions.held(id).is_none() {
            self.sessions.open(id, self.log_time_us);
        }
        let Some((place, session)) = self.sessions.touch(id, self.log_time_us) else {
            return Decision::Refused(Reason::UnknownSession);
        };
        let released = session.raise_floor(request.floor(), &mut self.slots);
        let is_write =
            kind == EntryKind::Write || (planted::is(Plant::Hc5Table) && kind == EntryKind::Read);
        let decision = if number < session.floor() {
            Decision::Dropped
        } else if is_write && let Some(slot) = session.slot_of(number) {
            Decision::Repetition(Kept { slot, index: self.slots.index(slot), opened: None })
        } else if number - session.floor() >= limits.session_window.into() {
            Decision::Refused(Reason::AboveWindow)
        } else if !session.accept_in_order(number, kind) {
            Decision::Dropped
        } else if is_write {
            let slot = self.slots.exchange(released, index, fingerprint(request.hash));
            session.keep(number, slot);
            return Decision::Execute { slot };
        } else if kind == EntryKind::Read {
            Decision::ExecuteRead
        } else {
            self.sessions.close(place, &mut self.slots);
            Decision::Closed
        };
        if let Some(slot) = released {
            self.slots.give_back(slot);
        }
        decision
    }

    pub(super) fn lookup_in_session(&self, asked: &Asked, now: u64, limits: &Limits) -> Known {
        let expiry_us = micros(limits.session_expiry);
        let Some(session) = self.sessions.find(asked.id.session, now, expiry_us) else {
            return Known::UnknownSession;
        };
        let number = asked.id.number;
        let floor = session.floor().max(asked.floor());
        if number < floor {
            return Known::BelowFloor;
        }
        if asked.kind == EntryKind::Write
            && let Some(slot) = session.slot_of(number)
        {
            let index = self.slots.index(slot);
            return Known::Applied(Kept { slot, index, opened: None });
        }
        let above = number - floor >= limits.session_window.into();
        if above { Known::AboveWindow } else { Known::New }
    }
}
