//! Passes callers, session events, ticks and configurations to the service (design HC23).

use std::panic::{AssertUnwindSafe, catch_unwind};

use r2p2::service::events::{Caller, Event, MachineStatus};
use r2p2::service::{Context, Service};
use raft_core::ids::LogIndex;

use super::{Application, Done};
use crate::ring::Events;

impl<S: Service + 'static> Application<S> {
    /// The status of a state machine, or `None` for an ordinary service. Pass it to
    /// [`Replica::set_machine_status`](crate::replica::Replica::set_machine_status) with each completion.
    #[inline]
    #[must_use]
    pub fn machine_status(&self) -> Option<MachineStatus> {
        self.service.machine_info().map(|machine| machine.status())
    }

    /// Like [`Self::machine_status`], but a panic stops the service and gives `None` (A3).
    #[inline]
    pub fn poll_machine_status(&mut self) -> Option<MachineStatus> {
        catch_unwind(AssertUnwindSafe(|| self.machine_status())).unwrap_or_else(|_| {
            self.counters.panics += u64::from(!self.stopped);
            self.stopped = true;
            None
        })
    }

    /// The last entry that has changed the state. It is above [`Self::applied`] between two commands of one entry.
    #[must_use]
    pub fn started(&self) -> LogIndex {
        self.started.max(self.applied)
    }

    /// [`Self::handle_command`] for events, which it reads in place. An execution must follow.
    #[inline]
    pub fn handle_caller(&mut self, events: &Events) {
        self.commands += 1;
        self.handle_events(events);
    }

    #[inline(never)]
    pub(super) fn handle_events(&mut self, events: &Events) {
        self.done = Done::Nothing;
        if self.stopped {
            return; // A3
        }
        let (context, service) = (&events.context(), &mut self.service);
        let handle = || events.deliver(service);
        // A machine that survives a panic in a callback does not pass it on.
        if let Err(payload) = catch_unwind(AssertUnwindSafe(handle)) {
            self.stop_after(payload);
        }
        if events.is_caller() && !self.stopped {
            return;
        }
        self.started = events.index;
        self.run.add_execution();
        if (events.complete_entry() || self.stopped) && !self.is_superseded {
            (self.applied, self.log_time_us) = (self.started, context.log_time_us);
        }
    }

    /// Names the caller of a request that no entry describes: a stale read, or any request in mode `unreplicated`.
    #[inline]
    pub(super) fn name_caller(&mut self, context: &Context, caller: impl FnOnce() -> Caller) {
        if self.service.machine_info().is_some() {
            self.service.handle_event(context, Event::Caller { cluster: 0, caller: caller() });
        }
    }
}
