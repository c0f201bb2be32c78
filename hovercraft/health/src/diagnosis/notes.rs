//! The parts of a report that are no findings: notes, the probe's result and the last comparison of states.

use hovercraft::wire::CHUNK_LEN;

use super::{Analysis, encryption, versions};
use crate::check::Check;
use crate::facts::{Facts, MemberFacts};
use crate::noticed::{Compared, Repairs};
use crate::probe::ProbeError;
use crate::{names, observer_states, paths, size, span};

/// How long a bootstrap is reported, in seconds.
const BOOTSTRAP_NOTE_SECONDS: u64 = 24 * 3_600;

pub(super) fn all(analysis: &Analysis<'_>) -> Vec<String> {
    let facts = analysis.facts;
    let mut notes = Vec::from_iter(bootstrap(facts));
    notes.extend(versions::notes(analysis));
    notes.extend(super::typed::note(analysis.facts));
    notes.extend(
        [other_cluster(facts), unicast(facts), rerouted_hosts(facts)].into_iter().flatten(),
    );
    for (id, noticed) in facts.noticed() {
        notes.extend(noticed.disk.as_ref().filter(|disk| disk.volatile).map(|disk| {
            let path = &disk.folder;
            format!("the data directory of node {id} ({path}) is in memory, so a power failure loses its log")
        }));
        notes.extend(noticed.repairs.as_ref().and_then(|it| repairs(id, it)));
        notes.extend(noticed.trial_obstacle.as_ref().map(|why| {
            format!("node {id} has not checked that its last snapshot restores: {why}")
        }));
    }
    notes.extend(facts.members.iter().filter_map(snapshot_progress));
    notes.extend(facts.noticed().find_map(|(_, noticed)| noticed.changed_backup.clone()));
    notes.extend(encryption::notes(facts));
    notes.extend(key_rotation(facts));
    notes.extend(untested_paths(facts));
    notes
}

fn untested_paths(facts: &Facts) -> Option<String> {
    (!facts.paths.untested.is_empty()).then(|| {
        format!(
            "the tolerated failures assume that packets pass between {}. That was not tested, because a node did not \
             respond in time, or both run an earlier release",
            paths::describe(&facts.paths.untested)
        )
    })
}

/// An unfinished rotation, or else the key files that a finished one has outdated.
fn key_rotation(facts: &Facts) -> Option<String> {
    if let Some(key) = facts.noticed().find_map(|(_, it)| it.rotation.target.as_ref()) {
        return Some(format!(
            "the rotation to cluster key {key} is not complete. Unless `hovercraft-ctl keys rotate` is still running, \
             run it again"
        ));
    }
    let outdated = facts.noticed().filter(|(_, it)| it.rotation.is_file_outdated);
    let outdated = Vec::from_iter(outdated.map(|(id, _)| id));
    (!outdated.is_empty()).then(|| {
        format!(
            "the key file is outdated on {}. Replace it with the file that `hovercraft-ctl keys rotate` has written. \
             A start with an empty data directory would use the retired key",
            names(&outdated)
        )
    })
}

/// A recent bootstrap may follow an unnoticed restart of all nodes.
fn bootstrap(facts: &Facts) -> Option<String> {
    let known = facts.noticed().filter_map(|(_, noticed)| noticed.born.as_ref());
    let last = known
        .min_by_key(|it| it.seconds_ago)
        .filter(|it| it.seconds_ago < BOOTSTRAP_NOTE_SECONDS)?;
    let (id, ago) = (&last.cluster_id, span(last.seconds_ago));
    Some(if last.empty {
        format!(
            "cluster {id} started empty {ago} ago. With `durability: memory`, that follows each stop of all nodes. \
             If it had data, restore a backup (docs/operations/recovery.md)"
        )
    } else {
        format!(
            "cluster {id} was bootstrapped from a --restore file {ago} ago. If it existed before, it has lost the \
             writes that are not in that file"
        )
    })
}

/// Another cluster on the same multicast address is harmless, but each of its packets costs CPU time here.
fn other_cluster(facts: &Facts) -> Option<String> {
    let listening =
        facts.members.iter().filter(|it| it.status().is_some_and(|it| it.multicast.is_some()));
    let (id, count) =
        listening.map(|it| (it.id, it.counter("strangers"))).find(|&(_, count)| count > 0)?;
    Some(format!(
        "another cluster has the same multicast address: node {id} has ignored {count} requests from its clients. \
         Give each cluster its own `multicast` address. The nodes' logs name one such client. After a restore or \
         an empty restart, these can also be old sessions of your own clients, which need no action"
    ))
}

/// Unicast fan-out costs a client one packet per node. That deserves a note if a multicast address is configured.
fn unicast(facts: &Facts) -> Option<String> {
    let mut copied = facts.statuses().filter(|status| status.fan_out.as_deref() == Some("unicast"));
    let group = copied.find_map(|status| status.multicast)?;
    Some(format!(
        "clients send each request to every node instead of to {group}. Either they have fan_out: unicast, or their \
         multicast does not reach the nodes"
    ))
}

/// Rerouted clients are served, so they are no finding.
fn rerouted_hosts(facts: &Facts) -> Option<String> {
    let hosts =
        facts.noticed().map(|(_, it)| it.rerouted_hosts).max().filter(|&hosts| hosts > 0)?;
    Some(format!(
        "client hosts that are served through other nodes: {hosts}. Unless a node has just stopped or stalled, \
         check the routes and firewalls between the clients and each node (docs/operations/networks.md)"
    ))
}

/// A node's indexes do not advance while it fetches a snapshot, which can take minutes.
fn snapshot_progress(member: &MemberFacts) -> Option<String> {
    let bytes = member.counter("snapshot_chunks_received").saturating_mul(CHUNK_LEN as u64);
    let is_behind = member.fails(Check::CaughtUp) || member.fails(Check::Progress);
    (is_behind && bytes > 0).then(|| {
        format!(
            "node {} has received about {} of snapshots since its start",
            member.id,
            size(bytes)
        )
    })
}

/// Names a member's repairs, and the file with its diverged state.
fn repairs(id: u8, Repairs { completed, index, image, save_failure }: &Repairs) -> Option<String> {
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
    let details: String = restored.into_iter().chain(image).chain(failure).collect();
    (!details.is_empty())
        .then(|| format!("node {id} has diverged.{details} See docs/operations/servers.md"))
}

/// What the probe has measured, unless a finding says it.
pub(super) fn progress(analysis: &Analysis<'_>) -> Option<String> {
    let Some(probe) = &analysis.facts.probe else {
        analysis.facts.views.unreachable_leader()?;
        return Some("not measured, because the leader's admin port is unreachable".to_owned());
    };
    if let Err(error @ ProbeError::EarlierRelease) = &probe.report {
        return Some(format!("not measured, because {error}"));
    }
    let report = probe.committed()?;
    let result = if report.is_disk_full {
        "no request was sent, because a disk is full".to_owned()
    } else {
        format!("entry {} was committed", report.through)
    };
    let tolerated = match analysis.tolerated_failures() {
        None | Some(0) => "no failure".to_owned(),
        Some(1) => "1 more failure".to_owned(),
        Some(count) => format!("{count} more failures"),
    };
    let (counted, voters) = (report.counted.iter().flatten().count(), report.voters.len());
    Some(format!(
        "{result}. {counted} of {voters} voters count, and the cluster tolerates {tolerated}"
    ))
}

/// The newest comparison of at least two states. In an earlier release, only the leader remembers it.
pub(super) fn last_comparison(facts: &Facts) -> Option<&Compared> {
    let known =
        facts.noticed().filter_map(|(_, it)| it.last_comparison.as_ref().or(it.states.as_ref()));
    known.filter(|it| it.comparison.has_compared_states()).min_by_key(|it| it.seconds_ago)
}

/// Says when the states of the members and of each observer were last compared.
pub(super) fn comparison(facts: &Facts) -> Option<String> {
    let of_observers = observer_states::newest(facts).into_iter().map(|(address, verdict)| {
        let when = verdict.map_or("has not been compared yet".to_owned(), |verdict| {
            format!("was compared at index {}", verdict.index)
        });
        format!("the observer at {address} {when}")
    });
    let parts = Vec::from_iter(comparison_of_members(facts).into_iter().chain(of_observers));
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Also says why a later attempt failed.
fn comparison_of_members(facts: &Facts) -> Option<String> {
    facts.members.iter().filter(|it| it.status.is_ok() && !it.is_alone()).nth(1)?;
    let mut text = match last_comparison(facts) {
        Some(Compared { seconds_ago, comparison }) => {
            let mut nodes =
                Vec::from_iter(comparison.states.iter().flat_map(|it| it.nodes.iter().copied()));
            nodes.sort_unstable();
            let (nodes, ago) = (names(&nodes), span(*seconds_ago));
            format!("the states of {nodes} were compared {ago} ago, at index {}", comparison.index)
        }
        None => "the states have not been compared yet".to_owned(),
    };
    if let Some(why) = facts.noticed().find_map(|(_, it)| it.comparison_failure.as_ref()) {
        text.push_str(&format!(". The last attempt failed, and will be retried: {why}"));
    }
    Some(text)
}
