//! `GET /service`, and the commands `check`, `try` and `apply` below it: a state machine's version and settings
//! (design HC23).

use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use std::sync::PoisonError;
use std::thread;
use std::time::Instant;

use hovercraft::access::Right;
use hovercraft::replica::ConfigureError;
use hovercraft_config::HIDDEN;

use super::routes::Routes;
use crate::admin_client::hex;
use crate::admin_client::responses::MachineReport;
use crate::control_plane::checksums::state_at;
use crate::control_plane::handle::unavailable;
use crate::control_plane::migration::try_change;
use crate::data_path::questions::{ApplicationQuestion, NetworkQuestion};
use crate::http::{Answer, Request, Status, json};
use crate::service::machine::ServiceView;
use crate::service::trial::NotPassed;

/// How often, and how long apart, a command checks whether its entry is applied. The caller then retries.
const CHECKS: u32 = 100;
const PAUSE: Duration = Duration::from_millis(10);

impl Routes {
    /// The machine's report, or `null` for an ordinary service.
    pub(super) fn service(&self, may: Right) -> Result<Answer, Answer> {
        Ok(json(&self.view_service()?.machine.map(|report| visible_to(may, report))))
    }

    /// Responds whether `version` accepts `settings`, or else those in force. With `trial`, it also tries the change
    /// on a copy of the state. It changes nothing.
    pub(super) fn check_service(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let (version, settings) = parse(request)?;
        // A new command begins with this request.
        self.unreported_change.store(0, Relaxed);
        if request.has("trial") {
            let skipped = self.check_change(version, settings.as_deref(), true)?;
            let text = skipped.map_or_else(|| "passed".to_owned(), |why| format!("skipped: {why}"));
            return Ok(Answer::text(Status::Ok, &text));
        }
        if let Some(old) = self.view_service()?.machine {
            self.check_settings(version.max(old.version), &settings.unwrap_or(old.settings))?;
        }
        Ok(Answer::text(Status::Ok, "accepted"))
    }

    /// Loads this node's state into an isolated instance that has `settings`, and responds with the milliseconds that
    /// this took. It changes nothing.
    pub(super) fn try_settings(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let (settings, plan) = (parse(request)?.1.unwrap_or_default(), self.handle.plan());
        // A replicated server would start from the settings.
        let is_supported = plan.trials().is_isolated() && !plan.profile.runs_a_server;
        let machine = self.view_service()?.machine.filter(|_| is_supported);
        let version = machine.ok_or_else(|| conflict("this service has no such trial"))?.version;
        self.check_settings(version, &settings)?;
        let no_comparison = self.hashing.one.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, state) = state_at(&self.handle, None)?;
        drop(no_comparison);
        let began = Instant::now();
        match plan.trials().try_settings(state.snapshot, version, &settings) {
            Ok(()) => Ok(json(&began.elapsed().as_millis())),
            Err(NotPassed::Failed(why)) => Err(conflict(&why)),
            Err(NotPassed::Skipped(why)) => Err(conflict(&format!("no trial can run: {why}"))),
            Err(_) => Err(Answer::text(
                Status::ServiceUnavailable,
                "another trial is running on the node",
            )),
        }
    }

    /// Sets `version`, `settings` or both, and responds when they are in force. A repeated command changes nothing.
    /// The change is first tried on a copy of the state, unless the request has `skip-trial`.
    pub(super) fn configure_service(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let (version, settings) = parse(request)?;
        let later = |text: &str| Answer::text(Status::ServiceUnavailable, text);
        let is_done = |it: &MachineReport| {
            it.version >= version && settings.as_ref().is_none_or(|text| *text == it.settings)
        };
        // The caller retries while a slow migration runs. One that has failed must not run again.
        let unreported = &self.unreported_change;
        self.check_undone(&self.view_service()?, unreported.load(Relaxed))?;
        self.check_change(version, settings.as_deref(), !request.has("skip-trial"))?;
        // Even a change to the current values needs an entry, because an earlier change may be in flight.
        let ask = |to| NetworkQuestion::Configure(version, settings.clone(), to);
        let index =
            self.handle.ask_network(ask).map_err(unavailable)?.map_err(|why| match why {
                ConfigureError::NotLeader | ConfigureError::Busy => later(&why.to_string()),
                why => conflict(&why.to_string()),
            })?;
        unreported.store(index.to_wire(), Relaxed);
        for _ in 0..CHECKS {
            let view = self.view_service()?;
            self.check_undone(&view, index.to_wire())?;
            if let Some(new) =
                view.machine.as_ref().filter(|it| view.applied >= index.to_wire() && is_done(it))
            {
                self.check_last_change(&view, new.version)?;
                tracing::info!(%index, version = new.version, "the operator has configured the service");
                return Ok(json(new));
            }
            thread::sleep(PAUSE);
        }
        Err(later("the change is not in force yet"))
    }

    /// Returns the reason if the change needs a trial, and this node runs none.
    fn check_change(
        &self,
        version: u16,
        settings: Option<&str>,
        tries: bool,
    ) -> Result<Option<String>, Answer> {
        let view = self.view_service()?;
        let old = view
            .machine
            .as_ref()
            .ok_or_else(|| conflict(&ConfigureError::NoMachine.to_string()))?;
        let (version, settings) = (version.max(old.version), settings.unwrap_or(&old.settings));
        if version == 0 {
            return Err(conflict(
                "version 0 of the service has no settings. Run `hovercraft-ctl upgrade --with-settings`",
            ));
        }
        self.check_settings(version, settings)?;
        if version == old.version && settings == old.settings {
            return self.check_last_change(&view, version).map(|()| None);
        }
        // A replicated server migrates no data.
        if !tries || self.handle.plan().profile.runs_a_server {
            return Ok(None);
        }
        if let Some(why) = self.handle.plan().trials().why_off() {
            tracing::warn!("the change is not tried first, because {why}");
            return Ok(Some(why));
        }
        try_change(&self.handle, version, settings, &self.hashing.one).map(|()| None)
    }

    /// Fails if the change at `index` was undone. A write after the trial can make it panic.
    fn check_undone(&self, view: &ServiceView, index: u64) -> Result<(), Answer> {
        let is_undone = |it: &&MachineReport| index > 0 && it.undone_index == index;
        let Some(old) = view.machine.as_ref().filter(is_undone) else { return Ok(()) };
        self.unreported_change.store(0, Relaxed);
        let wait = if self.handle.boards().disk.is_some() {
            ". Install another program only when `hovercraft-ctl health` passes, because each node must first write \
             a snapshot"
        } else {
            ""
        };
        Err(conflict(&format!(
            "the service panicked at the change, and keeps version {} and its settings. This node's log has the \
             panic. Correct the program, the data or the settings, and try again{wait}",
            old.version
        )))
    }

    /// Fails if the last change has panicked, and could not be undone.
    fn check_last_change(&self, view: &ServiceView, version: u16) -> Result<(), Answer> {
        if !view.has_configure_panicked() {
            return Ok(());
        }
        let effect = if self.handle.is_serving() {
            "It now runs them on a state that was not migrated. Restore a backup, or migrate in a further version"
        } else {
            "It has stopped. Run `hovercraft-node recover` with a corrected program"
        };
        Err(conflict(&format!(
            "the service panicked while it applied version {version} and its settings. {effect}"
        )))
    }

    fn view_service(&self) -> Result<ServiceView, Answer> {
        self.handle.ask_application(ApplicationQuestion::Service).map_err(unavailable)
    }

    fn check_settings(&self, version: u16, text: &str) -> Result<(), Answer> {
        let ask = |to| ApplicationQuestion::CheckSettings(version, text.to_owned(), to);
        self.handle.ask_application(ask).map_err(unavailable)?.map_err(|reason| {
            let text = format!("version {version} of the service rejects the settings: {reason}");
            Answer::text(Status::BadRequest, &text)
        })
    }
}

/// The settings can contain secrets, so only an operator gets them.
pub(super) fn visible_to(may: Right, mut report: MachineReport) -> MachineReport {
    if may < Right::Operate && !report.settings.is_empty() {
        HIDDEN.clone_into(&mut report.settings);
        report.settings_hidden = true;
    }
    report
}

fn conflict(text: &str) -> Answer {
    Answer::text(Status::Conflict, text)
}

/// The fields `version`, which is 0 if it is absent, and `settings`.
fn parse(request: &Request<'_>) -> Result<(u16, Option<String>), Answer> {
    let bad = |text| Answer::text(Status::BadRequest, text);
    let version = request.field("version").map_or(Ok(0), str::parse);
    let settings = request.field("settings").map(|digits| {
        let text = hex::parse(digits).and_then(|bytes| String::from_utf8(bytes).ok());
        text.ok_or_else(|| bad("settings must be UTF-8 in hexadecimal digits"))
    });
    Ok((version.map_err(|_| bad("version must be a number up to 65535"))?, settings.transpose()?))
}
