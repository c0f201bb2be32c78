//! Remedies for a member's findings that have their cause elsewhere.

use hovercraft_config::Group;

use super::progress::{CAUSES, REMEDY};
use super::{Finding, Survey, Verdict};

/// The end of a remedy that [`name`] replaces.
pub(super) const SEE_CLUSTER: &str = "See the cluster's findings";

/// The checks that a running node fails because it is not a member.
pub(super) const OF_STRANGERS: [&str; 5] = ["born", "member", "leader", "caught-up", "progress"];

/// Gives one finding to each running node of the file that the leader does not list.
pub(super) fn advise_strangers(group: &Group, seen: &Survey, members: &mut [Verdict]) {
    let is_stranger = |it: &&mut Verdict| it.standing.is_none() && it.has(&OF_STRANGERS);
    for stranger in members.iter_mut().filter(|it| seen.leader().is_some() && is_stranger(it)) {
        let Some(listed) = group.members.iter().find(|it| it.id.number() == stranger.id) else {
            continue;
        };
        let (id, data, admin) = (stranger.id, listed.data, listed.admin);
        let add = format!(
            "`hovercraft-ctl members add --id {id} --data {data} --admin {admin}`, and then \
             `hovercraft-ctl members promote --id {id}`"
        );
        // The leader adds only a node without state.
        let finding = if stranger.has(&["born"]) {
            let remedy = format!("Stop it, or run {add}");
            Finding::new("born", "it runs without state, and is not a member", &remedy)
        } else {
            let remedy = format!(
                "Stop it. To add it again, move its data directory aside if it has one, start it, run {add}"
            );
            Finding::new("member", "it runs with its own state, but is not a member", &remedy)
        };
        stranger.findings.retain(|it| !OF_STRANGERS.contains(&it.check.as_str()));
        stranger.findings.push(finding);
    }
}

/// Replaces each [`SEE_CLUSTER`] with the name of the finding that has the remedy, or else with a remedy.
pub(super) fn name(cluster: &[Finding], members: &mut [Verdict]) {
    for member in members {
        let own = CAUSES.into_iter().find(|&check| member.has(&[check]));
        for finding in &mut member.findings {
            let Some(before) = finding.remedy.strip_suffix(SEE_CLUSTER) else { continue };
            let causes: &[&str] = match finding.check.as_str() {
                "diverged" => &["states"],
                _ => &["entry", "quorum", "leader", "stall"],
            };
            let cause = causes.iter().find(|&&check| cluster.iter().any(|it| it.check == check));
            finding.remedy = match (cause, own, finding.check.as_str()) {
                (Some(check), ..) => format!("{before}See the cluster's finding `{check}`"),
                (None, Some(check), "leader") => format!("See this node's finding `{check}`"),
                (None, None, "leader") => REMEDY.to_owned(),
                (None, _, "diverged") => "Run `hovercraft-ctl compare`".to_owned(),
                (None, ..) => {
                    format!("{before}Make the leader's admin port reachable, and check again")
                }
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::fixtures::status;

    /// The remedy of a member's first finding.
    fn remedy(of_member: &[&str], of_cluster: &[&str]) -> String {
        let findings = |checks: &[&str]| {
            Vec::from_iter(checks.iter().map(|check| Finding::new(check, "", SEE_CLUSTER)))
        };
        let mut members =
            [Verdict { findings: findings(of_member), ..Verdict::of(status(2, "follower", 10)) }];
        name(&findings(of_cluster), &mut members);
        members[0].findings.remove(0).remedy
    }

    #[test]
    fn a_remedy_names_only_a_finding_that_the_report_has() {
        assert_eq!(
            remedy(&["leader"], &["leader", "quorum"]),
            "See the cluster's finding `quorum`"
        );
        assert_eq!(
            remedy(&["diverged"], &["stall", "states"]),
            "See the cluster's finding `states`"
        );
        assert_eq!(remedy(&["leader", "life"], &[]), "See this node's finding `life`");
        assert_eq!(remedy(&["leader"], &["disk-speed"]), REMEDY);
    }
}
