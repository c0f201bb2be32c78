//! Findings that an operator needs before restarting a node or overwriting a backup: a lost majority, a recent
//! bootstrap, diverged states, or another cluster on the same address.

use super::causes::SEE_CLUSTER;
use super::{Finding, Verdict, data, majority_of, network, releases};
use crate::admin_client::compare::Verdict as States;
use crate::admin_client::keys::{KeyedNode, with_wrong_key};
use crate::admin_client::names;
use crate::admin_client::remedies::LOST_MAJORITY;
use crate::report::{Members, Namesake};

/// How long a bootstrap is reported, in seconds.
const BOOTSTRAP_NOTE_SECONDS: u64 = 24 * 3_600;

/// Checks whose remedy is a restart. That is safe only while other nodes have the state.
const ENDED: [&str; 5] =
    ["network-thread", "application-thread", "inline-thread", "service", "status"];

const HOLDS_DATA: &str = "Its memory holds your data, and no majority is serving that could restore it, so do not \
    restart it now";

const ALONE: &str = "In mode unreplicated no other node has its state, so a restart begins empty. First read the \
    data that you need with `GET /state?query=HEX` on its admin address";

pub(super) const COPY_KEYS: &str = "Stop the node, copy the key file of the others to it, and start it again with \
    their cluster.ron. If it then asks for its old key, keep that as the second line until it has caught up";

pub(super) const FIRST_KEY: &str = "To give a cluster its first key, make `none` the first line of the key file, and \
    restart the nodes that already have the key (docs/operations/encryption.md)";

/// Without a serving majority, a restarted node cannot get its state back. This withdraws any advice to restart.
pub(super) fn forbid_restarts(members: &mut [Verdict]) {
    // The remedy for a member that refuses this program has no restart.
    for member in members.iter_mut().filter(|it| it.denial.is_none()) {
        let alone = member.status.as_ref().is_some_and(|status| status.role == "alone");
        let ended = |finding: &&mut Finding| ENDED.contains(&finding.check.as_str());
        for finding in member.findings.iter_mut().filter(ended) {
            // Nodes of version 0.1.0 append this advice.
            if let Some(trouble) = finding.trouble.strip_suffix(": restart this node") {
                finding.trouble = trouble.to_owned();
            }
            finding.remedy =
                if alone { ALONE.to_owned() } else { format!("{HOLDS_DATA}. {SEE_CLUSTER}") };
        }
    }
}

/// Without a serving majority, a durable node whose service has panicked would only replay the same entry.
pub(super) fn refer_panics_to_cluster(members: &mut [Verdict]) {
    let findings = members.iter_mut().flat_map(|member| &mut member.findings);
    for finding in findings.filter(|finding| finding.check == "service") {
        SEE_CLUSTER.clone_into(&mut finding.remedy);
    }
}

/// Withdraws the advice to restart a member with other settings, if it has state and the rest has no serving majority.
pub(super) fn keep_needed_nodes(best: Option<&Members>, members: &mut [Verdict]) {
    let is_spare = |id| {
        best.is_some_and(|best| majority_of(best, members, Some(id), Verdict::is_available).is_ok())
    };
    let needed = members.iter().filter(|it| it.answers && !it.is_empty() && !is_spare(it.id));
    let needed = Vec::from_iter(needed.map(|it| it.id));
    for member in members.iter_mut().filter(|it| needed.contains(&it.id)) {
        let restarts = |it: &&mut Finding| ["key", "encryption"].contains(&it.check.as_str());
        for finding in member.findings.iter_mut().filter(restarts) {
            finding.remedy = format!("{HOLDS_DATA}. Follow the other findings first");
        }
    }
}

/// Finds members whose cluster key no other member accepts.
pub(super) fn other_keys(members: &mut [Verdict]) {
    let keyed = |member: &Verdict| {
        let status = member.status.as_ref()?;
        Some(KeyedNode { id: member.id, keys: status.keys.clone() })
    };
    let nodes: Vec<KeyedNode> = members.iter().filter_map(keyed).collect();
    for (id, trouble) in with_wrong_key(&nodes) {
        let is_first = nodes.iter().all(|other| other.id == id || other.keys.is_none());
        let remedy = if is_first { FIRST_KEY } else { COPY_KEYS }.to_owned();
        let member = members.iter_mut().find(|member| member.id == id);
        let Some(member) = member else { continue };
        member.findings.insert(0, Finding { check: "key".to_owned(), trouble, remedy });
        member.well = false;
    }
}

/// The problem and remedy when the session table is full.
pub(super) fn full_sessions(
    members: &[Verdict],
    sessions_max: u32,
) -> Option<(String, &'static str)> {
    let mut statuses = members.iter().filter_map(|member| member.status.as_ref());
    let open = statuses.find(|status| status.role == "leader")?.sessions;
    (open >= u64::from(sessions_max)).then(|| {
        (
            format!("{open} sessions are open, which is the limit, so new clients are refused"),
            "Close clients that are not needed. Sessions of killed clients expire after `limits.session_expiry`. Or \
             raise `limits.sessions_max` in cluster.ron, and run `hovercraft-ctl limits apply`",
        )
    })
}

/// The problem and remedy when two nodes have the same ID.
pub(super) fn namesake(members: &[Verdict]) -> Option<(String, &'static str)> {
    let found = members.iter().find_map(|member| member.noticed.as_ref()?.namesake.as_ref())?;
    Some((found.to_string(), Namesake::REMEDY))
}

/// The problem and remedy when no majority is serving.
pub(super) fn no_majority(trouble: String, members: &[Verdict], on_disk: bool) -> (String, String) {
    let ended = |member: &&Verdict| member.findings.iter().any(|found| found.check == "service");
    let panicked: Vec<u8> = members.iter().filter(ended).map(|member| member.id).collect();
    if on_disk && !panicked.is_empty() {
        let remedy = "The data directories still have your data, so fix the service and restart the nodes. Or skip \
            the entry that their logs name (docs/operations/recovery.md)";
        return (
            format!("{trouble}, because the service panicked on {}", names(&panicked)),
            remedy.to_owned(),
        );
    }
    if panicked.is_empty() {
        let first = match on_disk {
            _ if members.iter().any(|member| member.has(&data::UNCOUNTED)) => {
                "Follow the remedy for each member. If no majority is left,"
            }
            true => {
                "The data directories still have your data, so start the voters again. If most directories are lost,"
            }
            false => {
                "Bring the voters back first: see each member's findings. If most of them restarted and lost their \
                 state, the majority cannot recover. In that case"
            }
        };
        return (trouble, format!("{first} {LOST_MAJORITY}"));
    }
    (
        format!("{trouble}, because the service panicked on {}", names(&panicked)),
        "Do not restart any of them, because their memory holds your data. First run `hovercraft-ctl snapshot save \
         FILE --after-panic`. Then fix the service, using the panic message in the nodes' logs. Then stop all nodes, \
         and start each with a copy of that file and --restore FILE".to_owned(),
    )
}

/// The problem and remedy while any member reports that states differ.
pub(super) fn states(members: &[Verdict], on_disk: bool) -> Option<(String, String)> {
    let compared = members.iter().filter_map(|member| member.noticed.as_ref()?.states.as_ref());
    let differed = compared.filter(|found| found.comparison.is_finding());
    let found = differed.max_by_key(|found| {
        (found.comparison.verdict == States::Different, found.comparison.index)
    })?;
    let (comparison, ago) = (&found.comparison, span(found.seconds_ago));
    let outputs =
        members.iter().filter_map(|member| member.noticed.as_ref()?.output_divergence.as_ref());
    let outputs = outputs
        .map(|it| &it.comparison)
        .filter(|_| !comparison.of_output)
        .max_by_key(|it| it.index);
    let outputs =
        outputs.map(|it| format!(". In their output at index {}, {}", it.index, it.sides()));
    Some((
        format!(
            "at index {}, {ago} ago, {}{}",
            comparison.index,
            comparison.sides(),
            outputs.unwrap_or_default()
        ),
        comparison.remedy(on_disk),
    ))
}

/// The remedy for states that differ while most voters are down.
pub(super) const KEEP_DISPUTED: &str = "Replace no node's state while a majority is down. Start the other members \
    first. If their data is lost, run `hovercraft-ctl snapshot save FILE --node N --allow-diverged`";

/// A recent bootstrap is noted, because it may follow an unnoticed restart of all nodes.
pub(super) fn notes(members: &[Verdict]) -> Vec<String> {
    let born = members.iter().filter_map(|member| member.noticed.as_ref()?.born.as_ref());
    let recent = born.filter(|born| born.seconds_ago < BOOTSTRAP_NOTE_SECONDS);
    let note = recent.min_by_key(|born| born.seconds_ago).map(|born| {
        let (id, ago) = (&born.cluster_id, span(born.seconds_ago));
        if born.empty {
            format!(
                "cluster {id} was bootstrapped EMPTY {ago} ago. If it existed before, all its members have lost their \
                 data. Mount their volumes and restart them, or restore an earlier backup with --restore \
                 (docs/operations/recovery.md)"
            )
        } else {
            format!(
                "cluster {id} was bootstrapped from a --restore file {ago} ago. If it existed before, it has lost the \
                 writes that are not in that file"
            )
        }
    });
    let ours = note.into_iter().chain(releases::note(members)).chain(other_cluster(members));
    ours.chain(network::note_unicast(members)).collect()
}

/// Another cluster on the same multicast address is harmless, but each of its packets costs CPU time here.
fn other_cluster(members: &[Verdict]) -> Option<String> {
    let heard = |member: &Verdict| {
        let counters =
            &member.status.as_ref().filter(|it| it.multicast.is_some())?.counters.replica;
        counters.get("strangers").copied().filter(|&count| count > 0)
    };
    let (id, count) = members.iter().find_map(|member| Some((member.id, heard(member)?)))?;
    Some(format!(
        "another cluster has the same multicast address: node {id} has ignored {count} requests from its clients. \
         Give each cluster its own `multicast` address. The nodes' logs name one such client. After a restore or \
         an empty restart, these can also be old sessions of your own clients, which need no action"
    ))
}

pub(super) fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::compare::fixtures::{compared, outputs};
    use crate::admin_client::fixtures::status;
    use crate::admin_client::responses::{Compared, Divergence, Noticed};

    #[test]
    fn states_without_a_majority_do_not_hide_whose_output_differs() {
        let noticed = Noticed {
            states: Some(Compared {
                seconds_ago: 1,
                comparison: compared(9, &[&[1], &[2], &[3]], &[]),
            }),
            output_divergence: Some(Divergence::new(
                &outputs(12, &[&[1, 3], &[2]], &[]),
                &[1, 2, 3],
            )),
            ..Noticed::default()
        };
        let member = Verdict { noticed: Some(noticed), ..Verdict::of(status(1, "leader", 10)) };
        let (trouble, remedy) = states(&[member], false).unwrap();
        assert!(
            trouble.ends_with("output at index 12, nodes 1, 3 differ from node 2"),
            "{trouble}"
        );
        assert!(remedy.contains("not deterministic"), "no node is repaired: {remedy}");
    }

    #[test]
    fn a_wrong_key_costs_neither_the_data_nor_the_quorum() {
        let remedy = |role, others: Option<&str>| {
            let member = |id, role, key: Option<&str>| {
                let keys = key.map(|key| crate::report::KeysStatus {
                    sends: key.to_owned(),
                    accepts: None,
                    wraps: None,
                    lacks: None,
                });
                Verdict::of(crate::report::NodeStatus { keys, ..status(id, role, 1) })
            };
            let mut members = [
                member(1, role, Some("a")),
                member(2, "joining", others),
                member(3, "joining", others),
            ];
            other_keys(&mut members);
            keep_needed_nodes(None, &mut members);
            members[0].findings.remove(0).remedy
        };
        assert_eq!(remedy("joining", Some("b")), COPY_KEYS);
        assert_eq!(remedy("joining", None), FIRST_KEY);
        assert!(remedy("follower", Some("b")).starts_with(HOLDS_DATA));
    }

    #[test]
    fn old_sessions_are_not_blamed_on_a_multicast_address_that_does_not_exist() {
        for multicast in [None, "239.1.1.1:1".parse().ok()] {
            let mut status = status(1, "leader", 10);
            status.multicast = multicast;
            status.counters.replica.insert("strangers".into(), 3);
            assert_eq!(other_cluster(&[Verdict::of(status)]).is_some(), multicast.is_some());
        }
    }
}
