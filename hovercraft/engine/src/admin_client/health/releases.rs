//! Findings about members on different releases, and the progress of an upgrade (design HC14).

use super::{Finding, Verdict, is_bootstrapped, machines};
use crate::admin_client::names;
use crate::report::NodeStatus;

/// Finds members whose program is too old for the cluster's log. Such a node only waits, and reports no problem itself.
pub(super) fn find_outdated(members: &mut [Verdict]) {
    // An old release usually lacks the service's version too. The release is then the cause, and replaces this finding.
    machines::find_missing_version(members);
    let in_force = rules(members).map_or(1, |(in_force, _)| in_force);
    for member in members {
        if member.status.as_ref().is_some_and(|status| status.protocol < in_force) {
            // All its other findings are consequences.
            member.findings = vec![Finding {
                check: "release".to_owned(),
                trouble: "its release is older than the cluster's rules require".to_owned(),
                remedy: "Install the release of the other nodes, and restart it".to_owned(),
            }];
            member.well = false;
        }
    }
}

/// The remaining steps of an upgrade.
pub(super) fn note(members: &[Verdict]) -> Option<String> {
    let (in_force, wanted) = rules(members).filter(|_| is_bootstrapped(members))?;
    let statuses = || members.iter().filter_map(|member| member.status.as_ref());
    let newest = statuses().map(|status| status.protocol).max()?;
    let earlier = statuses().filter(|status| (in_force..newest).contains(&status.protocol));
    let earlier: Vec<u8> = earlier.map(|status| status.id).collect();
    if !earlier.is_empty() {
        return Some(format!(
            "an upgrade is in progress: {} to go. Upgrade one node at a time, each after this command reports no \
             findings",
            names(&earlier)
        ));
    }
    (in_force < wanted && members.iter().all(|member| member.answers)).then(|| {
        "all members run a newer release, but the cluster still follows the rules of an earlier one. When you no \
         longer need to roll back, run `hovercraft-ctl upgrade`"
            .to_owned()
    })
}

/// The highest rules level in force, and the highest that a member's file asks for.
fn rules(members: &[Verdict]) -> Option<(u16, u16)> {
    let of = |status: &NodeStatus| status.rules.map(|rules| (rules.in_force, rules.wanted));
    let said = members.iter().filter_map(|member| of(member.status.as_ref()?));
    said.reduce(|one, other| (one.0.max(other.0), one.1.max(other.1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::fixtures::status;
    use crate::admin_client::responses::MachineReport;
    use crate::admin_client::responses::Noticed;
    use crate::report::RulesStatus;

    fn member(id: u8, protocol: u16, rules: Option<(u16, u16)>) -> Verdict {
        let rules = rules.map(|(in_force, wanted)| RulesStatus { in_force, wanted });
        let status = NodeStatus { protocol, rules, ..status(id, "follower", 10) };
        Verdict::of(status)
    }

    #[test]
    fn an_old_release_is_reported_instead_of_its_service_version() {
        let mut members = [member(1, 3, Some((3, 3))), member(2, 3, None), member(3, 2, None)];
        for member in &mut members {
            member.noticed = Some(Noticed::default());
        }
        members[0].noticed = Some(Noticed {
            machine: Some(MachineReport {
                supports: (0, 1),
                version: 1,
                settings: String::new(),
                configure_panicked: false,
                applied: 0,
                change_index: 0,
                undone_index: 0,
            }),
            service_versions: Some((0, 1)),
            ..Noticed::default()
        });
        find_outdated(&mut members);
        let findings = members.iter().flat_map(|member| &member.findings);
        let checks: Vec<&str> = findings.map(|finding| finding.check.as_str()).collect();
        assert_eq!(checks, ["service-version", "release"]);
    }

    #[test]
    fn hc14_an_upgrade_is_told_step_by_step() {
        let old = |id| member(id, 1, None);
        let new = |id, in_force| member(id, 2, Some((in_force, 2)));
        let told = |mut members: [Verdict; 3]| {
            find_outdated(&mut members);
            let well = members.iter().all(|member| member.well);
            (note(&members).unwrap_or_default(), well)
        };
        assert_eq!(told([old(1), old(2), old(3)]), (String::new(), true));
        let (text, well) = told([old(1), new(2, 1), old(3)]);
        assert!(text.contains("nodes 1, 3 to go") && well, "{text}");
        let (text, well) = told([new(1, 1), new(2, 1), new(3, 1)]);
        assert!(text.contains("`hovercraft-ctl upgrade`") && well, "{text}");
        assert_eq!(told([new(1, 2), new(2, 2), new(3, 2)]), (String::new(), true));
        assert_eq!(told([new(1, 2), old(2), new(3, 2)]), (String::new(), false));
    }
}
