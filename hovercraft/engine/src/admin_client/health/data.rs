//! Findings about the members' data: outdated or copied directories, entries that never finish, and unapplied limits.

use hovercraft_config::Group;

use super::causes::SEE_CLUSTER;
use super::safety::span;
use super::{Finding, Survey, Verdict, disks};
use crate::admin_client::limits::difference;
use crate::admin_client::names;
use crate::admin_client::remedies::{self, FRESH_DIRECTORY, skip_advice};
use crate::admin_client::responses::{Compared, Repairs};
use crate::report::Members;

/// A member that fails one of these checks does not count towards a majority.
pub(super) const UNCOUNTED: [&str; 3] = ["history", "rolled-back", "replaced"];

/// Checks that fail as a consequence of those. Their advice to wait would be wrong.
const CONSEQUENCES: [&str; 6] = ["caught-up", "lag", "leader", "member", "progress", "counted"];

/// Finds members whose data directory was rolled back, or belongs to a replaced incarnation.
pub(super) fn outdated_directories(seen: &Survey, members: &mut [Verdict]) {
    let noticed = members.iter().filter_map(|member| member.noticed.as_ref());
    let rolled_back: Vec<u8> = noticed.flat_map(|noticed| noticed.rolled_back.clone()).collect();
    let newest = newest_configuration(seen, members);
    let (replace, repair) = match seen.leader() {
        Some(_) => (FRESH_DIRECTORY, remedies::ROLLED_BACK),
        None => (SEE_CLUSTER, remedies::ROLLED_BACK_WITHOUT_LEADER),
    };
    for member in members {
        if newest.as_ref().is_some_and(|(said, cluster)| is_replaced(member, said, cluster)) {
            member.findings.push(Finding::new("replaced", remedies::REPLACED_TROUBLE, replace));
        } else if rolled_back.contains(&member.id) && is_voter(member) {
            member.findings.push(Finding::new(
                "rolled-back",
                remedies::ROLLED_BACK_TROUBLE,
                repair,
            ));
        }
        if member.has(&UNCOUNTED) {
            member.findings.retain(|finding| !CONSEQUENCES.contains(&finding.check.as_str()));
            member.well = false;
        }
    }
}

fn is_voter(member: &Verdict) -> bool {
    member.status.as_ref().is_some_and(|status| status.standing == "voter")
}

/// The membership and cluster ID according to the leader, or else to the node with the most advanced log.
fn newest_configuration<'a>(
    seen: &'a Survey,
    members: &[Verdict],
) -> Option<(&'a Members, String)> {
    let leads = |member: &Verdict| seen.leader().is_some_and(|(at, _)| at == member.admin);
    let best = members
        .iter()
        .max_by_key(|one| (leads(one), one.noticed.as_ref().and_then(|noticed| noticed.log_end)))?;
    let (_, said) = seen.said().find(|(at, _)| *at == best.admin)?;
    Some((said, best.status.as_ref()?.cluster_id.clone()))
}

fn is_replaced(member: &Verdict, newest: &Members, cluster: &str) -> bool {
    let Some(status) = member.status.as_ref().filter(|status| status.cluster_id == cluster) else {
        return false;
    };
    let mut lives = newest.lives(member.id).peekable();
    disks::report(member).is_some()
        && is_voter(member)
        && lives.peek().is_some()
        && lives.all(|entry| entry.incarnation != status.incarnation)
}

/// The entry that a member has been executing for a long time.
fn slow_entry(member: &Verdict) -> Option<u64> {
    member
        .findings
        .iter()
        .find_map(|finding| finding.trouble.rsplit_once("executing entry ")?.1.parse().ok())
}

/// If one entry blocks the majority, corrects the members' remedies and returns the cluster's finding.
pub(super) fn blocking_entry(members: &mut [Verdict], on_disk: bool) -> Option<Finding> {
    let index = members.iter().filter_map(slow_entry).max()?;
    for member in members.iter_mut().filter(|member| slow_entry(member).is_some()) {
        let slow = member
            .findings
            .iter_mut()
            .filter(|finding| finding.trouble.contains("executing entry "));
        slow.for_each(|finding| {
            "A majority is blocked, so do not restart it. See the cluster's finding `entry`"
                .clone_into(&mut finding.remedy)
        });
    }
    let otherwise = match on_disk {
        true => format!("a restart executes it again: {}", skip_advice(index)),
        false => {
            "the state cannot be saved. Stop all nodes, and start each with `--restore` and the \
                  last backup"
                .to_owned()
        }
    };
    let wait = format!(
        "Wait if the index rises, or if the request is only slow. If it never finishes, {otherwise}"
    );
    let reports = members.iter().filter_map(|it| it.noticed.as_ref()?.slow_entry.as_ref());
    let remedy = match reports.filter(|it| it.index == index).min_by_key(|it| it.has_ended) {
        Some(slow) if slow.obstacle.is_some() => format!("{}. {wait}", slow.advice()),
        Some(slow) => format!("{}. If the entry cannot be ended, {otherwise}", slow.advice()),
        None => wait,
    };
    Some(Finding::new(
        "entry",
        &format!("no majority is serving, and the service is executing entry {index}"),
        &remedy,
    ))
}

/// Finds a member that sends from an address that another member does not know.
pub(super) fn wrong_address(members: &[Verdict]) -> Option<Finding> {
    let heard = |member: &Verdict| Some((member.id, member.noticed.as_ref()?.wrong_address?));
    let (receiver, (id, from)) = members.iter().find_map(heard)?;
    let trouble = format!(
        "node {receiver} ignores packets of node {id} from {from}, because that address is in neither its log nor its \
         cluster file"
    );
    Some(Finding::new("address", &trouble, remedies::ADDRESS))
}

/// The leader's limits, if its release reports them.
pub(super) fn limits_in_force(members: &[Verdict]) -> Option<hovercraft::limits::Limits> {
    let leads =
        |member: &&Verdict| member.status.as_ref().is_some_and(|status| status.role == "leader");
    members.iter().find(leads)?.noticed.as_ref()?.limits.map(Into::into)
}

pub(super) fn notes(group: &Group, members: &[Verdict]) -> Vec<String> {
    let limits = limits_in_force(members).and_then(|in_force| difference(&in_force, &group.limits));
    let volatile = members.iter().filter_map(|member| {
        let path = &disks::report(member).filter(|disk| disk.volatile)?.folder;
        Some(format!(
            "the data directory of node {} ({path}) is in memory, so a power failure loses its log",
            member.id
        ))
    });
    limits.into_iter().chain(volatile).chain(members.iter().filter_map(repairs)).collect()
}

/// The newest comparison of at least two states. In an earlier release, only the leader remembers it.
pub(super) fn last_comparison(members: &[Verdict]) -> Option<&Compared> {
    let noticed = members.iter().filter_map(|member| member.noticed.as_ref());
    let known = noticed.filter_map(|it| it.last_comparison.as_ref().or(it.states.as_ref()));
    known.filter(|it| it.comparison.has_compared_states()).min_by_key(|it| it.seconds_ago)
}

/// Says when the states were last compared, and why a later attempt failed.
pub(super) fn comparison_summary(members: &[Verdict]) -> Option<String> {
    let is_replica =
        |it: &&Verdict| it.status.as_ref().is_some_and(|status| status.role != "alone");
    members.iter().filter(is_replica).nth(1)?;
    let mut text = match last_comparison(members) {
        Some(Compared { seconds_ago, comparison }) => {
            let mut nodes =
                Vec::from_iter(comparison.states.iter().flat_map(|it| it.nodes.iter().copied()));
            nodes.sort_unstable();
            let (nodes, ago) = (names(&nodes), span(*seconds_ago));
            format!("the states of {nodes} were compared {ago} ago, at index {}", comparison.index)
        }
        None => "the states have not been compared yet".to_owned(),
    };
    if let Some(why) =
        members.iter().find_map(|it| it.noticed.as_ref()?.comparison_failure.as_ref())
    {
        text.push_str(&format!(". The last attempt failed, and will be retried: {why}"));
    }
    Some(text)
}

/// Names a member's repairs, and the file with its diverged state.
fn repairs(member: &Verdict) -> Option<String> {
    let Repairs { completed, index, image, save_failure } =
        member.noticed.as_ref()?.repairs.as_ref()?;
    let restored = (*completed > 0).then(|| {
        format!(
            " Repairs from the majority since its start: {completed}, the last at index {index}."
        )
    });
    let image =
        image.as_ref().map(|file| format!(" Its diverged state is in {file} on its machine."));
    let failure = save_failure
        .as_ref()
        .map(|why| format!(" Its repair waits until it can save its state to {why}."));
    let facts: String = restored.into_iter().chain(image).chain(failure).collect();
    (!facts.is_empty())
        .then(|| format!("node {} has diverged.{facts} See docs/operations/servers.md", member.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::compare::fixtures::{compared, outputs};
    use crate::admin_client::fixtures::status;
    use crate::admin_client::responses::Noticed;

    #[test]
    fn only_a_comparison_of_states_resets_the_age() {
        let mut members = [1, 2].map(|id| Verdict::of(status(id, "follower", 10)));
        assert_eq!(comparison_summary(&members[..1]), None);
        assert_eq!(comparison_summary(&members).unwrap(), "the states have not been compared yet");
        members[0].noticed = Some(Noticed {
            states: Some(Compared { seconds_ago: 1, comparison: outputs(9, &[&[1], &[2]], &[]) }),
            comparison_failure: Some("node 2: busy".to_owned()),
            ..Noticed::default()
        });
        let last = Compared { seconds_ago: 420, comparison: compared(7, &[&[1, 2]], &[3]) };
        members[1].noticed = Some(Noticed { last_comparison: Some(last), ..Noticed::default() });
        assert_eq!(
            comparison_summary(&members).unwrap(),
            "the states of nodes 1, 2 were compared 7 min ago, at index 7. The last attempt failed, and will be \
             retried: node 2: busy"
        );
    }
}
