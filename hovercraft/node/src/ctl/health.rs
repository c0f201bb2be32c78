//! `hovercraft-ctl health`: prints the findings of [`hovercraft_health::diagnosis`].

use hovercraft_config::Cluster;
use hovercraft_engine::admin_client::survey::{Survey, survey};
use hovercraft_engine::admin_client::{health, names};
use hovercraft_health::cause::Cause;
use hovercraft_health::check::Check;
use hovercraft_health::diagnosis::{Finding, Health, encryption};

use super::{Context, NO_LEADER, REFUSED, SOME_SILENT, clients, say};
use crate::profiles;

/// Checks the cluster, and compares its list of clients and its encryption with those of the file.
fn check(cli: &Context<'_>, seen: &mut Survey) -> Health {
    let profile = profiles::of(&cli.group.service);
    let facts = health::gather_with_paths(cli.group, cli.timeout, seen);
    let mut health = health::report(cli.group, &facts, profile.health);
    health.notes.extend(clients::notes(cli, seen));
    if let Ok(file) = Cluster::load(&cli.cluster.file) {
        health.notes.extend(encryption::awaits_restart(file.encryption, &facts));
    }
    health
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, json: bool) -> u8 {
    let health = check(cli, &mut survey(cli.group, cli.timeout));
    if json {
        let text = serde_json::to_string(&health).unwrap_or_else(|error| error.to_string());
        say(&format!("{text}\n"));
    } else {
        say(&text_of(&health));
    }
    exit_code(&health)
}

/// The report as `health` prints it.
pub(super) fn as_text(cli: &Context<'_>, seen: &mut Survey) -> String {
    text_of(&check(cli, seen))
}

pub(super) fn exit_code(health: &Health) -> u8 {
    if health.cluster.iter().any(|finding| matches!(finding.cause, Cause::LeaderHidden { .. })) {
        REFUSED
    } else if health.cluster.iter().any(|finding| finding.check() == Check::ClusterLeader) {
        NO_LEADER
    } else if health.members.iter().any(|member| !member.answers) {
        SOME_SILENT
    } else if health.healthy {
        0
    } else {
        REFUSED
    }
}

/// The first line of a report without findings about the whole cluster.
fn summary(leader: Option<u8>, unwell: &[u8]) -> String {
    match (leader, unwell) {
        (None, []) => "well".to_owned(),
        (Some(id), []) => format!("well, node {id} leads"),
        (None, _) => format!("see the findings for {}", names(unwell)),
        (Some(id), _) => format!("node {id} leads, but see the findings for {}", names(unwell)),
    }
}

fn text_of(health: &Health) -> String {
    let mut text = String::new();
    let mut line = |who: &str, findings: &[Finding], good: &str| {
        if findings.is_empty() {
            text.push_str(&format!("{who}: {good}\n"));
        }
        for Finding { cause, remedy, .. } in findings {
            text.push_str(&format!("{who}: {}: {cause}\n    {remedy}\n", cause.name()));
        }
    };
    let unwell = health.members.iter().filter(|it| !it.findings.is_empty());
    line(
        "cluster",
        &health.cluster,
        &summary(health.leader, &Vec::from_iter(unwell.map(|it| it.id))),
    );
    for member in &health.members {
        // A node that does not answer lacks a standing only if no other node could list the members.
        let unlisted = if member.answers { "no member" } else { "membership unknown" };
        let standing = member.standing.as_deref().unwrap_or(unlisted);
        line(&format!("node {} ({standing})", member.id), &member.findings, "well");
    }
    if let Some(progress) = &health.progress {
        text.push_str(&format!("progress: {progress}\n"));
    }
    if let Some(comparison) = &health.comparison {
        text.push_str(&format!("comparison: {comparison}\n"));
    }
    for note in &health.notes {
        text.push_str(&format!("note: {note}\n"));
    }
    text
}
