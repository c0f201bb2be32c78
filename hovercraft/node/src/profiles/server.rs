//! Findings and notes about the service `server`.

use core::time::Duration;

use hovercraft_engine::admin_client::health::{Finding, ServiceHealth, Verdict};
use hovercraft_engine::admin_client::responses::ServerReport;
use hovercraft_engine::service::profile::Counts;

pub(super) fn report(count: Counts<'_>) -> Option<ServerReport> {
    let mut report = ServerReport::default();
    report.is_listening = count("server_listening")? != 0;
    report.starts = count("server_starts")?;
    report.crashes = count("server_crashes")?;
    report.aborts = count("server_aborts")?;
    Some(report)
}

pub(super) fn health(members: &[Verdict], serves: bool, _timeout: Duration) -> ServiceHealth {
    let mut health = ServiceHealth::default();
    // Without a majority the server cannot make progress, and other findings say why.
    health.outage = finding(members).filter(|_| serves);
    health.notes = Vec::from_iter(note(members));
    health
}

/// The report of the member that has applied the most.
fn newest(members: &[Verdict]) -> Option<ServerReport> {
    let report = |it: &Verdict| Some((it.status.as_ref()?.applied, it.noticed.as_ref()?.server?));
    let (_, report) = members.iter().filter_map(report).max_by_key(|&(applied, _)| applied)?;
    Some(report)
}

/// A server that was started and does not listen. One that keeps crashing spends most of its time in that state.
fn finding(members: &[Verdict]) -> Option<Finding> {
    let report = newest(members).filter(|it| it.starts > 0 && !it.is_listening)?;
    Some(Finding::new(
        "server",
        &format!("the server does not listen on all its ports. Crashes so far: {}", report.crashes),
        "Wait if it is starting. Otherwise read its log in `hovercraft-ctl server status`, correct the cause, and \
         run `hovercraft-ctl server restart`",
    ))
}

fn note(members: &[Verdict]) -> Option<String> {
    match newest(members)? {
        ServerReport { starts: 0, .. } => {
            Some("the server has not started. The first hovercraft-proxy starts it".to_owned())
        }
        ServerReport { is_listening: true, aborts: aborts @ 1.., crashes, .. } => Some(format!(
            "the server was restarted after a slow entry was aborted. Aborts so far: {aborts}, other crashes: {}. See \
             `hovercraft-ctl server status`",
            crashes.saturating_sub(aborts)
        )),
        ServerReport { is_listening: true, crashes: crashes @ 1.., .. } => Some(format!(
            "the server was restarted after a crash. Crashes so far: {crashes}. See `hovercraft-ctl server status`"
        )),
        _ => None,
    }
}
