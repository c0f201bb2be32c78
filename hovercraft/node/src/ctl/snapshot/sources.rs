//! Chooses the members that a backup may come from, and checks that the backup is complete.

use core::cmp::Reverse;
use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft::snapshot::SnapshotHead;
use hovercraft_engine::admin_client::compare::{Comparison, Verdict, voters};
use hovercraft_engine::admin_client::responses::{Divergence, LogEnd, Noticed};
use hovercraft_engine::admin_client::survey::{Survey, survey};
use hovercraft_engine::admin_client::{ask_each, get_json, names};
use hovercraft_engine::storage::recovery::{Caveat, completeness};
use hovercraft_health::diagnosis::LAG_MAX;
use raft_core::ids::{Incarnation, Member, NodeId};

use super::Failure;
use crate::ctl::{Context, NO_LEADER, REFUSED};
use crate::report::{Members, NodeStatus};

const PAUSE: Duration = Duration::from_millis(20);

/// A node that responds and belongs to a cluster.
pub(super) struct Source {
    pub(super) id: u8,
    pub(super) admin: SocketAddr,
    incarnation: String,
    status: Option<NodeStatus>,
    noticed: Noticed,
}

/// The nodes to try, in order, and the required content of the backup.
pub(super) struct Sources {
    pub(super) ordered: Vec<Source>,
    wanted: Wanted,
    /// The operator named the node, so its state is saved even if it lacks writes.
    is_named: bool,
    /// Set if no leader answers and a member refuses this program. That member may lead.
    pub(super) refusal: Option<String>,
    /// The number of members that respond.
    responding: usize,
}

/// The alarms about diverged states that exclude members.
#[derive(Clone, Copy)]
pub(super) enum Alarms<'a> {
    OfMembers,
    /// Also that of this comparison, because the members may have missed its result.
    With(&'a Comparison),
    Ignored,
}

enum Wanted {
    /// A leader had committed this index when the command began. `None` if it did not report the index.
    Committed(Option<u64>),
    /// There is no leader. The backup needs all that these survivors hold, up to the end of the most advanced log.
    WholeLog(Vec<Member>, LogEnd),
    /// There is no leader, and the logs cannot be ranked, because a node does not report the term of its last entry.
    LongestLog,
}

impl Source {
    fn ask(cli: &Context<'_>, admin: SocketAddr, said: &Members) -> Self {
        let status = get_json(admin, "/status", cli.timeout).ok();
        let noticed = get_json(admin, "/noticed", cli.timeout);
        Self {
            id: said.node,
            admin,
            incarnation: said.incarnation.clone(),
            status,
            noticed: noticed.unwrap_or_default(),
        }
    }

    /// Earlier releases do not report the term of their last entry.
    fn end(&self, by_term: bool) -> LogEnd {
        let end = self.noticed.log_end.filter(|_| by_term);
        end.unwrap_or(LogEnd::new(0, self.status.as_ref().map_or(0, |status| status.last)))
    }

    /// Waits for up to one request timeout, because a follower learns of a commit only with the next append.
    fn await_applied(&self, cli: &Context<'_>, index: u64) {
        let end = Instant::now() + cli.timeout;
        let ask = || get_json::<NodeStatus>(self.admin, "/status", cli.timeout);
        while ask().is_ok_and(|status| status.applied < index) && Instant::now() < end {
            thread::sleep(PAUSE);
        }
    }

    fn member(&self) -> Option<Member> {
        let incarnation = Incarnation::from_wire(u64::from_str_radix(&self.incarnation, 16).ok()?);
        Some(Member { id: NodeId::new(self.id)?, incarnation })
    }
}

/// Why no member can give a backup.
fn no_source(seen: &Survey, node: Option<u8>) -> Failure {
    if let Some(why) = seen.denial().map(ToString::to_string).or_else(|| seen.refusal()) {
        return (REFUSED, why);
    }
    let why = match node {
        Some(node) => format!("node {node} does not respond. Omit --node to use any other member"),
        None => "no member of a cluster responds. Run `hovercraft-ctl health`".to_owned(),
    };
    (NO_LEADER, why)
}

impl Sources {
    pub(super) fn find(
        cli: &Context<'_>,
        node: Option<u8>,
        heeded: Alarms<'_>,
    ) -> Result<Self, Failure> {
        let seen = survey(cli.group, cli.timeout);
        let in_cluster: Vec<_> = seen.said().filter(|(_, said)| !said.members.is_empty()).collect();
        let all = ask_each(&in_cluster, |&(admin, said)| Ok(Source::ask(cli, admin, said)));
        let mut ordered: Vec<Source> = all.into_iter().flatten().collect();
        let responding = ordered.len();
        let newest = |alarm: fn(&Noticed) -> Option<&Divergence>| {
            let alarms = ordered.iter().filter_map(|one| alarm(&one.noticed));
            alarms.max_by_key(|open| open.comparison.index).cloned()
        };
        let fresh = match heeded {
            Alarms::With(comparison) if comparison.verdict == Verdict::Different => Some(
                Divergence::new(comparison, &voters(seen.best().map_or(&[], |it| &it.members))),
            ),
            _ => None,
        };
        let alarms = [
            fresh,
            newest(|it| it.divergence.as_ref()),
            newest(|it| it.output_divergence.as_ref()),
        ];
        let wanted = match seen.leader() {
            Some((_, leader)) => order_behind_leader(&mut ordered, &seen, leader, node.is_some()),
            None => order_by_log(&mut ordered, node)?,
        };
        ordered.retain(|one| node.is_none_or(|node| one.id == node));
        if ordered.is_empty() {
            return Err(no_source(&seen, node));
        }
        for open in alarms.into_iter().flatten() {
            let sides = open.comparison.sides();
            if let Alarms::Ignored = heeded {
                stdio::eprintln!(
                    "warning: the members' states differ ({sides}), so this backup may be wrong"
                );
                break;
            }
            if open.outvoted.is_empty() && node.is_none() {
                return Err((
                    REFUSED,
                    format!(
                        "the members' states differ ({sides}): follow `hovercraft-ctl health`, or choose one with --node"
                    ),
                ));
            }
            ordered.retain(|one| !open.outvoted.contains(&one.id));
            if ordered.is_empty() {
                let outvoted = names(&open.outvoted);
                return Err((
                    REFUSED,
                    format!(
                        "the state of {outvoted} differs from the majority's. Choose another node. If none is \
                         left, add --node N --allow-diverged"
                    ),
                ));
            }
        }
        // A service whose snapshots only lack a fixed order must keep its backups.
        let mut compared =
            ordered.iter().filter_map(|one| Some(&one.noticed.states.as_ref()?.comparison));
        if node.is_none()
            && let Some(found) =
                compared.find(|it| it.verdict == Verdict::Reordered && it.is_finding())
        {
            stdio::eprintln!(
                "warning: the members' states may differ ({}), and the backup has only one of them. See \
                 `hovercraft-ctl health`",
                found.sides()
            );
        }
        if let (Some(_), Wanted::Committed(Some(commit))) = (node, &wanted) {
            ordered[0].await_applied(cli, *commit);
        }
        Ok(Self { ordered, wanted, is_named: node.is_some(), refusal: seen.refusal(), responding })
    }

    /// An error if the members' states cannot be compared.
    pub(super) fn check_comparable(&self) -> Result<(), String> {
        match self.wanted {
            Wanted::Committed(_) if self.responding > 1 => Ok(()),
            Wanted::Committed(_) => Err("only one member responds".to_owned()),
            _ => Err("no leader answers".to_owned()),
        }
    }

    /// Whether this source's log has entries after its snapshot that the backup needs.
    pub(super) fn has_unapplied(&self, source: &Source, head: &SnapshotHead) -> bool {
        !matches!(self.wanted, Wanted::Committed(_))
            && head.panicked.is_none()
            && source.noticed.log_end.is_some_and(|end| end.index > head.point.index.to_wire())
    }

    /// Returns a caveat about this snapshot, or an error if another member should be tried instead.
    pub(super) fn judge(&self, head: &SnapshotHead) -> Result<Option<Caveat>, String> {
        let index = head.point.index.to_wire();
        let end = LogEnd::new(head.point.term.to_wire(), index);
        let text = match &self.wanted {
            _ if head.panicked.is_some() => return Ok(None),
            _ if let Some(refusal) = &self.refusal => format!("WRITES MAY BE MISSING: {refusal}"),
            Wanted::Committed(Some(commit)) if index >= *commit => return Ok(None),
            Wanted::Committed(Some(commit)) => {
                let why = format!(
                    "its state ends at index {index}, and the cluster has committed {commit}"
                );
                if !self.is_named {
                    return Err(why);
                }
                format!("WRITES ARE MISSING: {why}")
            }
            Wanted::Committed(None) => format!(
                "WRITES MAY BE MISSING: this backup ends at index {index}, and the leader did not report its commit \
                 index. Run the command again"
            ),
            Wanted::LongestLog => format!(
                "WRITES MAY BE MISSING: no leader answers, this backup ends at index {index}, and a survivor does \
                 not report how advanced its log is. With data directories, `hovercraft-node recover` saves \
                 everything"
            ),
            Wanted::WholeLog(_, last) if end < *last => format!(
                "WRITES MAY BE MISSING: no leader answers, and this backup ends at index {index} of term {}, but a \
                 survivor's log ends at index {} of term {}. With data directories, `hovercraft-node recover` saves \
                 the rest",
                end.term, last.index, last.term
            ),
            Wanted::WholeLog(survivors, _) => {
                let caveat = completeness(head, survivors);
                let text = format!(
                    "no leader answers, so this backup includes the whole of the most advanced log; {}",
                    caveat.text
                );
                return Ok(Some(Caveat { text, ..caveat }));
            }
        };
        Ok(Some(Caveat { text, may_lack_writes: true }))
    }
}

/// Followers with the least lag come first. The leader is busy, so it comes next. Lagging members come last.
fn order_behind_leader(
    sources: &mut Vec<Source>,
    seen: &Survey,
    leader: &Members,
    keep_all: bool,
) -> Wanted {
    let own = sources.iter().find(|one| one.incarnation == leader.incarnation);
    let commit = own.and_then(|own| own.status.as_ref()).map(|status| status.commit);
    let listed = |one: &Source| {
        leader
            .lives(one.id)
            .find(|entry| entry.incarnation == one.incarnation && seen.own_report(entry).is_some())
    };
    sources.retain(|one| keep_all || listed(one).is_some());
    sources.sort_by_key(|one| {
        let (leads, entry) = (one.id == leader.node, listed(one));
        let lag = entry.and_then(|entry| entry.lag);
        (
            !leads && lag.is_none_or(|lag| lag > LAG_MAX),
            leads,
            entry.is_none_or(|entry| !entry.votes()),
            lag,
        )
    });
    Wanted::Committed(commit)
}

/// The most advanced log comes first.
fn order_by_log(sources: &mut [Source], node: Option<u8>) -> Result<Wanted, Failure> {
    let mut clusters = sources.iter().filter_map(|one| Some(&one.status.as_ref()?.cluster_id));
    if node.is_none() && clusters.next().is_some_and(|first| clusters.any(|other| other != first)) {
        return Err((
            REFUSED,
            "the nodes belong to different clusters: choose one with --node".to_owned(),
        ));
    }
    let by_term = sources.iter().all(|one| one.noticed.log_end.is_some());
    sources.sort_by_key(|one| Reverse(one.end(by_term)));
    let read = sources.iter().filter(|one| node.is_none_or(|node| one.id == node));
    Ok(match sources.first().filter(|_| by_term) {
        Some(first) => Wanted::WholeLog(read.filter_map(Source::member).collect(), first.end(true)),
        None => Wanted::LongestLog,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::snapshot_head;

    fn survivor(id: u8, term: u64, index: u64) -> Source {
        let mut noticed = Noticed::default();
        noticed.log_end = Some(LogEnd::new(term, index));
        Source {
            id,
            admin: "10.0.0.1:9000".parse().unwrap(),
            incarnation: "7".to_owned(),
            status: None,
            noticed,
        }
    }

    #[test]
    fn a_longer_log_of_an_older_term_is_not_the_most_advanced() {
        let head = snapshot_head(1, 50, false);
        let term = head.point.term.to_wire();
        let mut ordered = vec![survivor(1, term, 50), survivor(2, term + 1, 20)];
        let wanted = order_by_log(&mut ordered, None).unwrap();
        assert_eq!(ordered[0].id, 2);
        let sources = Sources { ordered, wanted, is_named: false, refusal: None, responding: 2 };
        let caveat = sources.judge(&head).unwrap().unwrap();
        assert!(caveat.may_lack_writes && caveat.text.contains("index 20"));
    }
}
