//! Findings and notes about the service `server`.

use hovercraft_config::Group;

use super::{Finding, Verdict};
use crate::admin_client::responses::ServerReport;

/// The report of the member that has applied the most.
fn newest(group: &Group, members: &[Verdict]) -> Option<ServerReport> {
    let report = |it: &Verdict| Some((it.status.as_ref()?.applied, it.noticed.as_ref()?.server?));
    let (_, report) = members.iter().filter_map(report).max_by_key(|&(applied, _)| applied)?;
    (group.service == "server").then_some(report)
}

/// A server that was started and does not listen. One that keeps crashing spends most of its time in that state.
pub(super) fn finding(group: &Group, members: &[Verdict]) -> Option<Finding> {
    let report = newest(group, members).filter(|it| it.starts > 0 && !it.is_listening)?;
    Some(Finding::new(
        "server",
        &format!("the server does not listen on all its ports. Crashes so far: {}", report.crashes),
        "Wait if it is starting. Otherwise read its log in `hovercraft-ctl server status`, correct the cause, and \
         run `hovercraft-ctl server restart`",
    ))
}

pub(super) fn note(group: &Group, members: &[Verdict]) -> Option<String> {
    match newest(group, members)? {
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
