//! Backups of everything that the survivors of a disaster hold, including entries that they do not know to be
//! committed.
//!
//! The most advanced log is executed to its end on a separate instance of the service. Directories are not changed.
//! `program/recover.rs` does it for stopped nodes, `running.rs` inside a running one.

pub(crate) mod running;

pub use running::{NoInstance, is_for_backup};

use hovercraft::snapshot::SnapshotHead;
use raft_core::ids::{Member, NodeSet};

use crate::admin_client::names;

/// What a command says about the writes in a backup.
#[derive(Clone, Debug)]
pub struct Caveat {
    /// The text for the operator.
    pub text: String,
    /// Whether an acknowledged write may be missing. The command then fails, unless it has `--allow-stale`.
    pub may_lack_writes: bool,
}

/// The message of a command that fails because of [`Caveat::may_lack_writes`].
pub const SAVED_STALE: &str = "the backup was saved, but may lack acknowledged writes. If no better source is left, use it. \
                               --allow-stale makes this a success";

/// Describes whether acknowledged writes can be missing from the end of the most advanced log among `survivors`.
pub fn completeness(head: &SnapshotHead, survivors: &[Member]) -> Caveat {
    let configuration = &head.point.configuration;
    let voters = configuration.voters.iter().chain(&configuration.outgoing);
    let lost = voters.filter(|voter| !survivors.contains(voter));
    let lost = lost.fold(NodeSet::EMPTY, |set, voter| set.or(NodeSet::only(voter.id)));
    // Nodes that never saw a joint configuration commit with a majority of the old voters alone.
    let is_lost = |voters: &[Member]| {
        2 * voters.iter().filter(|voter| !survivors.contains(voter)).count() > voters.len()
    };
    if !is_lost(&configuration.voters) && !is_lost(&configuration.outgoing) {
        let text = "no acknowledged write is missing: every majority includes one of the survivors";
        return Caveat { text: text.to_owned(), may_lack_writes: false };
    }
    let lost: Vec<u8> = lost.iter().map(|id| id.number()).collect();
    let verbs =
        if lost.len() == 1 { "forms a majority and was" } else { "form a majority and were" };
    let text = format!(
        "WRITES MAY BE MISSING: {} {verbs} not read. Writes that only that majority acknowledged are not in \
         this backup, which ends at index {}",
        names(&lost),
        head.point.index.to_wire()
    );
    Caveat { text, may_lack_writes: true }
}

#[cfg(test)]
mod tests {
    use raft_core::ids::{Incarnation, NodeId};

    use super::*;
    use crate::testing::snapshot_head;

    fn members(ids: &[u8]) -> Vec<Member> {
        let incarnation = Incarnation::from_wire(7);
        ids.iter().map(|&id| Member { id: NodeId::new(id).unwrap(), incarnation }).collect()
    }

    #[test]
    fn a_joint_configuration_is_complete_only_with_survivors_of_both_majorities() {
        let mut head = snapshot_head(1, 10, false);
        head.point.configuration.voters = members(&[3, 4, 5]);
        head.point.configuration.outgoing = members(&[1, 2, 3]);
        let is_complete = |ids| !completeness(&head, &members(ids)).may_lack_writes;
        assert!(is_complete(&[2, 3, 4]));
        assert!(!is_complete(&[3, 4, 5]), "nodes 1 and 2 are an old majority");
        assert!(!is_complete(&[1, 2, 3]), "nodes 4 and 5 are a new majority");
    }
}
