//! Findings and notes about the service `server`.

use hovercraft_engine::admin_client::responses::ServerReport;
use hovercraft_engine::service::profile::Counts;
use hovercraft_health::check::Check;
use hovercraft_health::diagnosis::ServiceHealth;
use hovercraft_health::facts::Facts;
use hovercraft_health::noticed::Problem;

pub(super) fn report(count: Counts<'_>) -> Option<ServerReport> {
    let mut report = ServerReport::default();
    report.is_listening = count("server_listening")? != 0;
    report.starts = count("server_starts")?;
    report.crashes = count("server_crashes")?;
    report.aborts = count("server_aborts")?;
    Some(report)
}

pub(super) fn health(facts: &Facts, serves: bool) -> ServiceHealth {
    let mut health = ServiceHealth::default();
    // Without a majority the server cannot make progress, and other findings say why.
    health.problems = Vec::from_iter(finding(facts).filter(|_| serves));
    health.notes = Vec::from_iter(note(facts));
    health
}

/// The report of the member that has applied the most.
fn newest(facts: &Facts) -> Option<ServerReport> {
    facts.newest(|member| member.noticed.as_ref()?.server)
}

/// A server that was started and does not listen. One that keeps crashing spends most of its time in that state.
fn finding(facts: &Facts) -> Option<Problem> {
    let report = newest(facts).filter(|it| it.starts > 0 && !it.is_listening)?;
    Some(Problem::new(
        Check::Server,
        format!("the server does not listen on all its ports. Crashes so far: {}", report.crashes),
        "Wait if it is starting. Otherwise read its log in `hovercraft-ctl server status`, correct the cause, and \
         run `hovercraft-ctl server restart`",
    ))
}

fn note(facts: &Facts) -> Option<String> {
    match newest(facts)? {
        ServerReport { starts: 0, .. } => Some(
            "the server has not started. Run `hovercraft-ctl server start --image FILE`".to_owned(),
        ),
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
