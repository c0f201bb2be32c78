//! What the log tells a state machine besides requests: its configuration, callers, session events and time.

use core::time::Duration;
use std::sync::atomic::Ordering::Relaxed;

use r2p2::reassembly::Request;
use r2p2::service::change::{Change, SIMULATED_START_US};
use r2p2::service::events::{Caller, Event};
use r2p2::service::{Context, Service};

use super::{CLUSTER, Serving};

/// Puts a version and settings in force. Without `version`, it picks the highest one that accepts the settings, as a new
/// cluster does.
pub(super) fn configure(
    service: &mut dyn Service,
    version: Option<u16>,
    settings: &str,
) -> Result<(), String> {
    let Some(machine) = service.machine_info() else {
        return Err("the service is not a state machine. Use `TestServer::start`".to_owned());
    };
    let support = machine.support();
    let versions = support.versions.clone();
    let (first, last) = (*versions.start(), *versions.end());
    let check = |version| match version {
        0 if settings.is_empty() => Ok(()),
        0 => Err("version 0 has no settings".to_owned()),
        _ => machine.check_settings(version, settings),
    };
    let accepting = || versions.clone().rev().find(|&it| it > 0 && check(it).is_ok());
    let version = version.or_else(accepting).unwrap_or(last);
    if !versions.contains(&version) {
        return Err(format!("the service supports versions {first} to {last}, and not {version}"));
    }
    check(version).map_err(|reason| format!("the service rejects the settings: {reason}"))?;
    if version > 0 {
        let context = Context { index: 0, log_time_us: 0 };
        Change::of(&support, version, settings, SIMULATED_START_US).deliver(service, &context);
    }
    Ok(())
}

impl Serving {
    /// Advances log time. Then sessions expire and timers fire.
    pub(super) fn advance(&mut self, now: Duration) {
        let since = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let now_us = since.saturating_add(self.controls.ahead_us.load(Relaxed));
        self.log_time_us = self.log_time_us.max(now_us);
        let forgets = self.faults.forget_sessions.swap(false, Relaxed);
        let expiry_ms = self.controls.session_expiry_ms.load(Relaxed);
        if forgets || expiry_ms != 0 {
            let oldest_us = self.log_time_us.saturating_sub(u64::from(expiry_ms) * 1_000);
            let sessions = self.sessions.iter().map(|(&session, &used_us)| (used_us, session));
            let mut expired: Vec<_> = sessions.filter(|it| forgets || it.0 < oldest_us).collect();
            expired.sort_unstable();
            for (_, session) in expired {
                self.end_session(session, Event::Expired { session });
            }
        }
        let timer = self.service.machine_info().and_then(|machine| machine.status().next_timer_us);
        if timer.is_some_and(|due_us| due_us <= self.log_time_us) {
            self.index += 1;
            self.tell(Event::Tick { cluster: CLUSTER });
        }
    }

    /// Removes a session. A state machine hears of that at a log index of its own.
    pub(super) fn end_session(&mut self, session: u64, event: Event<'_>) {
        self.sessions.remove(&session);
        self.ordered.remove(&session);
        if self.service.machine_info().is_some() {
            self.index += 1;
            self.tell(event);
        }
    }

    /// Names the caller of the request that is executed next.
    pub(super) fn name_caller(&mut self, request: &Request) {
        let session = request.id.session;
        self.tell(Event::Caller { cluster: CLUSTER, caller: Caller::new(session, request.client) });
    }

    /// Passes an event to the service, if that is a state machine.
    pub(super) fn tell(&mut self, event: Event<'_>) {
        if self.service.machine_info().is_some() {
            let context = Context { index: self.index, log_time_us: self.log_time_us };
            self.service.handle_event(&context, event);
        }
    }
}
