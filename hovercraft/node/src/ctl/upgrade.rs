//! `hovercraft-ctl upgrade`: activates the rules of a newer release once all members run it (design HC14), and the
//! new version of its service (HC23a).

use core::time::Duration;
use std::time::Instant;

use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_each, get_json};
use serde::Serialize;
use stdio::eprintln;

use super::{AdminError, Context, REFUSED, fail, no_leader, say, service, span, typed};
use crate::report::{Members, NodeStatus, Upgraded};

#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct UpgradeArgs {
    /// Print one JSON object: leader, changed, and service_version if the service has one
    #[arg(long)]
    json: bool,
    /// Also apply the service's settings in cluster.ron, at the same log index as its new version
    #[arg(long)]
    with_settings: bool,
    /// Do not try the service's new version on a copy of the leader's state first
    #[arg(long)]
    skip_trial: bool,
    /// The timeout of that trial
    #[arg(long, value_name = "TIME", value_parser = span, default_value = "5min", conflicts_with = "skip_trial")]
    trial_timeout: Duration,
}

/// `upgrade --json`.
#[derive(Debug, Serialize)]
struct Done {
    leader: u8,
    changed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_version: Option<u16>,
}

/// New rules need an answer from every member. The leader knows only the release of a member's last message, and a member
/// that is down may be on its way back to an earlier one.
fn check_rules(cli: &Context<'_>, leader: &Members) -> Result<(), service::Failure> {
    let answers = ask_each(&leader.members, |member| {
        get_json::<NodeStatus>(member.admin, "/status", cli.timeout)
    });
    let own = answers.iter().flatten().find(|status| status.id == leader.node);
    if own.is_some_and(|own| own.rules.as_ref().is_none_or(|rules| rules.in_force >= rules.wanted))
    {
        // A leader of an earlier release knows no newer rules, and would report that there is nothing to do.
        let wanted = |status: &NodeStatus| status.rules.as_ref().map(|rules| rules.wanted);
        if answers.iter().flatten().any(|other| wanted(other) > own.and_then(wanted)) {
            let advice = "First install this release on every member, one at a time";
            return Err((
                REFUSED,
                format!("node {} runs an earlier release. {advice}", leader.node),
            ));
        }
        return Ok(());
    }
    leader.members.iter().zip(answers).try_for_each(|(member, answer)| {
        let advice = "The upgrade needs every member. Start this one, or remove it";
        answer
            .map(drop)
            .map_err(|error| (REFUSED, format!("node {}: {error}. {advice}", member.id)))
    })
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &UpgradeArgs) -> u8 {
    let UpgradeArgs { json, with_settings, skip_trial, trial_timeout } = *args;
    let seen = survey(cli.group, cli.timeout);
    let Some((at, leader)) = seen.leader() else { return fail(no_leader(&seen)) };
    // Neither step can be undone, so both are checked before the first.
    let check = |version| {
        let trial =
            service::Trial { end: Instant::now() + trial_timeout, option: "--trial-timeout" };
        service::check(cli, version, with_settings, (!skip_trial).then_some(trial))
    };
    let changes_service = |(before, highest): (u16, u16)| before != highest || with_settings;
    let plan = check_rules(cli, leader).and_then(|()| {
        let plan = service::plan_upgrade(cli, leader, with_settings)?;
        typed::check_same_interfaces(cli, leader)?;
        if let Some((_, highest)) = plan.filter(|plan| changes_service(*plan)) {
            check(highest)?;
        }
        Ok(plan)
    });
    let plan = match plan {
        Ok(plan) => plan,
        Err((code, why)) => {
            eprintln!("{why}. Nothing was changed");
            return code;
        }
    };
    let leader = leader.node;
    let answer = command(at, cli.timeout, cli.keys.as_ref(), "/upgrade");
    let said = |error| match error {
        AdminError::Refused { status: 404, .. } => "it runs an earlier release".to_owned(),
        other => other.to_string(),
    };
    let answer = answer.map_err(said).and_then(|answer| {
        serde_json::from_slice::<Upgraded>(&answer).map_err(|error| error.to_string())
    });
    let changed = match answer {
        Ok(Upgraded { changed }) => changed,
        Err(why) => {
            eprintln!(
                "node {leader}: {why}. First install this release on every member, one at a time. `hovercraft-ctl \
                 health` names the members that run another release"
            );
            return REFUSED;
        }
    };
    let mut text = String::new();
    if changed {
        text += "the cluster now follows the rules of this release. Earlier releases can no longer take part\n";
    }
    let upgrade_service = |(before, highest)| {
        // Without a change, the leader reports whether the last one has panicked.
        if !changes_service((before, highest)) {
            check(highest)?;
        }
        service::upgrade(cli, (before, highest), with_settings)
    };
    let versions = match plan.map(upgrade_service).transpose() {
        Ok(versions) => versions,
        Err((code, why)) => {
            eprintln!("{text}{why}");
            return code;
        }
    };
    if let Some((before, after)) = versions.filter(|(before, after)| before != after) {
        text += &format!("the service now runs version {after} instead of {before}\n");
    }
    if with_settings {
        text += &format!("the settings of {} are in force\n", cli.cluster.file.display());
    }
    if json {
        let (changed, service_version) = (!text.is_empty(), versions.map(|(_, after)| after));
        let done = serde_json::to_string(&Done { leader, changed, service_version });
        text = format!("{}\n", done.unwrap_or_else(|error| error.to_string()));
    } else if text.is_empty() {
        text += "nothing to do: the cluster already follows the rules of its leader's release and file\n";
    }
    say(&text);
    0
}
