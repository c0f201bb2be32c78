//! What an operator must hear before nodes are restarted or backups replaced: that nobody could give them their state back, that a cluster was
//! born empty, that states differ, that another cluster is at the same address.

use super::{Finding, Verdict, data, network, releases};
use crate::admin_client::compare::Verdict as States;
use crate::admin_client::keys::{KeyedNode, without_our_key};
use crate::admin_client::names;
use crate::admin_client::remedies::LOST_MAJORITY;
use crate::report::Namesake;

/// How long it is said that a cluster was born empty, in seconds.
const BIRTH_IS_NEWS: u64 = 24 * 3_600;

/// Checks after which a node may be restarted, as long as others have its state.
const ENDED: [&str; 5] =
    ["network-thread", "application-thread", "inline-thread", "service", "status"];

const REMEMBERS: &str = "do not restart it now: its memory has your data, and no majority serves that could give it back; see what is said of the \
                         cluster";

const ALONE: &str = "a restart begins empty, for nobody else has its state (mode unreplicated): read first what you need of it, by queries to \
                     `GET /state?query=HEX` of its admin address";

/// Without a majority that serves nobody gives a restarted node its state back: whoever remembers must go on.
pub(super) fn keep_memories(members: &mut [Verdict]) {
    for member in members {
        let alone = member.status.as_ref().is_some_and(|status| status.role == "alone");
        let ended = |finding: &&mut Finding| ENDED.contains(&finding.check.as_str());
        for finding in member.findings.iter_mut().filter(ended) {
            // As nodes of version 0.1.0 say it.
            if let Some(trouble) = finding.trouble.strip_suffix(": restart this node") {
                finding.trouble = trouble.to_owned();
            }
            let remedy = if alone { ALONE } else { REMEMBERS };
            finding.remedy = remedy.to_owned();
        }
    }
}

/// Whoever speaks under another key than all others is heard by nobody.
pub(super) fn other_keys(members: &mut [Verdict]) {
    let keyed = |member: &Verdict| {
        let status = member.status.as_ref()?;
        Some(KeyedNode { id: member.id, keys: status.keys.clone() })
    };
    let nodes: Vec<KeyedNode> = members.iter().filter_map(keyed).collect();
    for (id, trouble) in without_our_key(&nodes) {
        let remedy = "copy the key file of the others to it, and start it again".to_owned();
        let member = members.iter_mut().find(|member| member.id == id);
        let Some(member) = member else { continue };
        member.findings.insert(0, Finding { check: "key".to_owned(), trouble, remedy });
        member.well = false;
    }
}

/// Trouble and remedy when no client gets a session any more.
pub(super) fn full_sessions(
    members: &[Verdict],
    sessions_max: u32,
) -> Option<(String, &'static str)> {
    let mut statuses = members.iter().filter_map(|member| member.status.as_ref());
    let open = statuses.find(|status| status.role == "leader")?.sessions;
    (open >= u64::from(sessions_max)).then(|| {
        (
            format!("{open} sessions are open, as many as may be: new clients are refused"),
            "close clients that are not needed; those of killed ones are forgotten after `limits.session_expiry`. Or raise \
             `limits.sessions_max` in cluster.ron, and run `hovercraft-ctl limits apply`",
        )
    })
}

/// Trouble and remedy when two nodes have one number.
pub(super) fn namesake(members: &[Verdict]) -> Option<(String, &'static str)> {
    let found = members.iter().find_map(|member| member.noticed.as_ref()?.namesake.as_ref())?;
    Some((found.to_string(), Namesake::REMEDY))
}

/// Trouble and remedy when no majority serves.
pub(super) fn no_majority(trouble: String, members: &[Verdict], on_disk: bool) -> (String, String) {
    let ended = |member: &&Verdict| member.findings.iter().any(|found| found.check == "service");
    let panicked: Vec<u8> = members.iter().filter(ended).map(|member| member.id).collect();
    if on_disk && !panicked.is_empty() {
        let remedy = "fix the service and restart the nodes: their directories have your data. Or skip the entry that their logs name \
                      (docs/operations/recovery.md)";
        return (
            format!("{trouble}, for the service has panicked on {}", names(&panicked)),
            remedy.to_owned(),
        );
    }
    if panicked.is_empty() {
        let first = match on_disk {
            _ if members.iter().any(|member| member.has(&data::UNCOUNTED)) => {
                "follow the advice for each member. If no majority is left,"
            }
            true => {
                "start the voters again: their directories have your data. If most directories are lost,"
            }
            false => {
                "bring voters back before anything else: see each member. If most were started again without their memory, none comes back:"
            }
        };
        return (trouble, format!("{first} {LOST_MAJORITY}"));
    }
    (
        format!("{trouble}, for the service has panicked on {}", names(&panicked)),
        "restart none of them: their memory has your data. First `hovercraft-ctl snapshot save FILE --after-panic`; then mend the service (the \
         nodes' logs have the panic); then stop all nodes, and start each with a copy of that file and --restore FILE".to_owned(),
    )
}

/// Trouble and remedy while any member reports that states differ.
pub(super) fn states(members: &[Verdict], on_disk: bool) -> Option<(String, String)> {
    let compared = members.iter().filter_map(|member| member.noticed.as_ref()?.states.as_ref());
    let differed = compared.filter(|found| found.comparison.verdict == States::Different);
    let found = differed.max_by_key(|found| found.comparison.index)?;
    let (comparison, ago) = (&found.comparison, span(found.seconds_ago));
    Some((
        format!("at index {}, {ago} ago, {}", comparison.index, comparison.sides()),
        comparison.remedy(on_disk),
    ))
}

/// A birth is news for a while: the last good backup is of before it.
pub(super) fn notes(members: &[Verdict]) -> Vec<String> {
    let born = members.iter().filter_map(|member| member.noticed.as_ref()?.born.as_ref());
    let empty = born.filter(|born| born.empty && born.seconds_ago < BIRTH_IS_NEWS);
    let newest = empty.min_by_key(|born| born.seconds_ago);
    let note = newest.map(|born| {
        format!(
            "cluster {} was born EMPTY {} ago. If it lived before, all its members have lost their data: mount their volumes and restart them, or \
             restore the last backup of before with --restore (docs/operations/recovery.md)",
            born.cluster_id,
            span(born.seconds_ago)
        )
    });
    let ours = note.into_iter().chain(releases::note(members)).chain(strangers(members));
    ours.chain(network::note_copies(members)).collect()
}

/// Another cluster at the same multicast address: nobody is harmed, but every packet of it costs time here.
fn strangers(members: &[Verdict]) -> Option<String> {
    let heard = |member: &Verdict| {
        let counters = &member.status.as_ref()?.counters.replica;
        counters.get("strangers").copied().filter(|&count| count > 0)
    };
    let (id, count) = members.iter().find_map(|member| Some((member.id, heard(member)?)))?;
    Some(format!(
        "another cluster has the same multicast address: node {id} has left {count} requests of its clients alone. Give each cluster an address \
         of its own (`multicast`); the nodes' logs name such a client"
    ))
}

fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}
