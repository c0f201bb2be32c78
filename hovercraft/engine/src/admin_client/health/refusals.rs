//! Findings about members that refuse this program. Their state is unknown, and they may be serving.

use hovercraft_tls::Refusal;

use super::{AdminError, Finding, Verdict, safety};
use crate::admin_client::names;

pub(super) const REMEDY: &str = "Compare the keys and `encryption` of this program with those of the node. This \
    program uses the cluster key if it can read that, unless HOVERCRAFT_KEY names another";

const MAY_SERVE: &str = "They may be serving, so do not restart them";

/// Why a member refuses this program.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Denial {
    /// It has no cluster key.
    NoKey,
    /// It has other keys.
    OtherKey,
    /// It has refused the request, and not the connection.
    Request,
}

impl Denial {
    pub(super) fn of(error: &AdminError) -> Option<Self> {
        match error {
            _ if error.is(Refusal::NoIdentity) => Some(Self::NoKey),
            _ if error.is_unknown_key() => Some(Self::OtherKey),
            _ => error.is_denial().then_some(Self::Request),
        }
    }
}

/// Withdraws the findings that there is no leader and no majority, if the members that refuse this program may have both.
/// Returns whether it did.
pub(super) fn explain_missing_leader(cluster: &mut Vec<Finding>, members: &[Verdict]) -> bool {
    let hidden = Vec::from_iter(members.iter().filter(|it| it.denial.is_some() && !it.is_empty()));
    let leader = cluster.iter_mut().find(|it| it.check == "leader" && !hidden.is_empty());
    let Some(leader) = leader else { return false };
    let ids = names(&Vec::from_iter(hidden.iter().map(|it| it.id)));
    leader.trouble = format!("the leader is unknown, because this program is refused by {ids}");
    leader.remedy = if hidden.iter().all(|it| it.denial == Some(Denial::NoKey)) {
        format!("{MAY_SERVE}. {}", safety::FIRST_KEY)
    } else {
        format!(
            "{MAY_SERVE}. Check again with the cluster.ron and the key file that they have loaded"
        )
    };
    cluster.retain(|finding| finding.check != "quorum");
    true
}

/// Gives the finding `key` to each member that lacks a key which the leader accepts, unless the leader counts it.
pub(super) fn find_wrong_keys(members: &mut [Verdict]) {
    let leads = |it: &Verdict| it.status.as_ref().is_some_and(|status| status.role == "leader");
    if !members.iter().any(leads) {
        return;
    }
    for member in members.iter_mut().filter(|it| it.counts != Some(true)) {
        let trouble = match member.denial {
            Some(Denial::NoKey) => "wrong key: it has no cluster key, but the leader has one",
            Some(Denial::OtherKey) => {
                "wrong key: it lacks this program's key, which the leader accepts"
            }
            _ => continue,
        };
        // These are consequences, and their remedies would not help.
        member.findings.retain(|it| !["status", "counted"].contains(&it.check.as_str()));
        member.findings.insert(0, Finding::new("key", trouble, safety::COPY_KEYS));
        member.well = false;
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Responses, verdict};
    use super::*;
    use crate::admin_client::fixtures::status;

    fn refusing(id: u8, refusal: Refusal) -> Verdict {
        let error = || AdminError::of_stream(refusal.into());
        let said = Responses {
            live: Err(error()),
            ready: Err(error()),
            status: Err(error()),
            noticed: None,
        };
        verdict(id, "10.0.0.2:9000".parse().unwrap(), said, None)
    }

    #[test]
    fn members_that_refuse_the_program_may_have_a_leader() {
        for (refusal, advice) in [
            (Refusal::NoIdentity, "make `none` the first line"),
            (Refusal::UnknownKey, "Check again"),
        ] {
            let joining = Verdict::of(status(1, "joining", 0));
            let mut members = [joining, refusing(2, refusal), refusing(3, refusal)];
            let mut cluster = ["leader", "quorum"].map(|it| Finding::new(it, "", "Start")).to_vec();
            safety::forbid_restarts(&mut members);
            assert!(explain_missing_leader(&mut cluster, &members));
            find_wrong_keys(&mut members);
            let [Finding { trouble, remedy, .. }] = &cluster[..] else { panic!("{cluster:?}") };
            assert!(trouble.ends_with("refused by nodes 2, 3"), "{trouble}");
            assert!(remedy.starts_with(MAY_SERVE) && remedy.contains(advice), "{remedy}");
            assert_eq!(members[1].findings[0].remedy, REMEDY);
        }
    }

    #[test]
    fn a_member_that_lacks_the_leaders_key_has_the_wrong_one() {
        for (counts, check) in [(false, "key"), (true, "status")] {
            let outdated = Verdict { counts: Some(counts), ..refusing(2, Refusal::UnknownKey) };
            let mut members = [Verdict::of(status(1, "leader", 1)), outdated];
            assert!(!explain_missing_leader(&mut Vec::new(), &members));
            find_wrong_keys(&mut members);
            assert_eq!(Vec::from_iter(members[1].findings.iter().map(|it| &it.check)), [check]);
        }
    }
}
