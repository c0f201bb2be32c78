//! The decisions about a session's requests (HC7b, HC22a).

use planted::Plant;
use r2p2::refusal::Reason;
use raft_core::ids::LogIndex;

use super::slots::fingerprint;
use super::{Asked, Decision, Kept, Known, Slot, Table};
use crate::entry::{EntryKind, Request};
use crate::limits::Limits;
use crate::log_time::micros;

impl Table {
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
        let is_write =
            kind == EntryKind::Write || (planted::is(Plant::Hc5Table) && kind == EntryKind::Read);
        if is_write && let Some(slot) = self.accept_write(index, request, limits) {
            return Decision::Execute { slot };
        }
        if kind == EntryKind::Read && self.accept_read(request, limits) {
            return Decision::ExecuteRead;
        }
        let Some((place, session)) = self.sessions.touch(id, self.log_time_us) else {
            return Decision::Refused(Reason::UnknownSession);
        };
        let released = session.raise_floor(request.floor(), &mut self.slots);
        self.slots.give_back_any(released);
        if number < session.floor() {
            Decision::Dropped
        } else if is_write && let Some(slot) = session.slot_of(number) {
            Decision::Repetition(Kept { slot, index: self.slots.index(slot), opened: None })
        } else if !session.is_in_window(number, limits.session_window) {
            Decision::Refused(Reason::AboveWindow)
        } else if kind == EntryKind::Close && session.accept_in_order(number, kind) {
            self.sessions.close(place, &mut self.slots);
            Decision::Closed
        } else {
            // It is out of order in an ordered session.
            Decision::Dropped
        }
    }

    /// Takes a slot for a session's write, if it is to be executed. Otherwise this only does what every decision of the
    /// entry does first: it notes the session's use, and raises its floor. Log time must have reached the entry.
    #[inline(always)]
    pub(crate) fn accept_write(
        &mut self,
        index: LogIndex,
        request: &Request,
        limits: &Limits,
    ) -> Option<Slot> {
        let number = request.id.number;
        let (_, session) = self.sessions.touch(request.id.session, self.log_time_us)?;
        let released = session.raise_floor(request.floor(), &mut self.slots);
        let is_new = session.is_in_window(number, limits.session_window)
            && session.slot_of(number).is_none()
            && session.accept_in_order(number, request.kind);
        if !is_new {
            core::hint::cold_path();
            self.slots.give_back_any(released);
            return None;
        }
        let slot = self.slots.exchange(released, index, fingerprint(request.hash));
        session.keep(number, slot);
        Some(slot)
    }

    /// Whether a session's read is to be executed. It is otherwise like [`Self::accept_write`].
    #[inline(always)]
    pub(crate) fn accept_read(&mut self, request: &Request, limits: &Limits) -> bool {
        let number = request.id.number;
        let Some((_, session)) = self.sessions.touch(request.id.session, self.log_time_us) else {
            return false;
        };
        let released = session.raise_floor(request.floor(), &mut self.slots);
        self.slots.give_back_any(released);
        session.is_in_window(number, limits.session_window)
            && !planted::is(Plant::Hc5Table)
            && session.accept_in_order(number, EntryKind::Read)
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
