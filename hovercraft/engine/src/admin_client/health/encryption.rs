//! Findings and notes about the setting `encryption` (HC30).

use std::collections::BTreeMap;

use hovercraft_config::Encryption;

use super::{Finding, NodeStatus, Verdict};
use crate::admin_client::names;
use crate::admin_client::responses::Noticed;

/// A node of an earlier release reports no setting.
fn setting(noticed: &Noticed) -> &str {
    noticed.encryption.as_deref().unwrap_or("off")
}

/// The nodes that have each setting.
fn by_setting<'a>(nodes: impl Iterator<Item = (u8, &'a Noticed)>) -> BTreeMap<&'a str, Vec<u8>> {
    let mut all = BTreeMap::<_, Vec<u8>>::new();
    nodes.for_each(|(id, noticed)| all.entry(setting(noticed)).or_default().push(id));
    all
}

fn reports(members: &[Verdict]) -> impl Iterator<Item = (u8, &Noticed)> {
    members.iter().filter_map(|member| Some((member.id, member.noticed.as_ref()?)))
}

/// The settings that are in force on these nodes. `None` if none of them encrypts.
pub fn summary<'a>(nodes: impl Iterator<Item = (u8, &'a Noticed)>) -> Option<String> {
    match Vec::from_iter(by_setting(nodes)).as_slice() {
        [] | [("off", _)] => None,
        [(setting, _)] => Some(format!("encryption {setting}")),
        all => {
            let parts = all.iter().map(|(setting, ids)| format!("{setting} on {}", names(ids)));
            Some(format!("encryption {}", Vec::from_iter(parts).join("; ")))
        }
    }
}

/// Names the nodes that send clear text despite their setting, because the first line of their key file is `none`.
pub fn not_in_effect<'a>(
    nodes: impl Iterator<Item = (&'a NodeStatus, &'a Noticed)>,
) -> Option<String> {
    let is_clear = |(status, noticed): &(&NodeStatus, &Noticed)| {
        setting(noticed) != "off" && status.keys.as_ref().is_some_and(|keys| keys.sends == "none")
    };
    let ids = Vec::from_iter(nodes.filter(is_clear).map(|(status, _)| status.id));
    let text = || {
        format!(
            "encryption is not in effect on {} yet, because the first key is `none`",
            names(&ids)
        )
    };
    (!ids.is_empty()).then(text)
}

/// A note if the local cluster.ron requires encryption, and some members do not.
pub fn awaits_restart(in_file: Encryption, members: &[Verdict]) -> Option<String> {
    let others = reports(members).filter(|(_, noticed)| setting(noticed) != "required");
    let ids = Vec::from_iter(others.map(|(id, _)| id));
    (in_file == Encryption::Required && !ids.is_empty()).then(|| {
        format!(
            "this cluster.ron has `encryption: required`, which is not in force on {}. A reload does not change that \
             setting. docs/operations/encryption.md has the steps",
            names(&ids)
        )
    })
}

pub(super) fn notes(members: &[Verdict]) -> impl Iterator<Item = String> + use<> {
    let differs = summary(reports(members)).filter(|_| by_setting(reports(members)).len() > 1);
    let differs = differs.map(|summary| format!("the nodes have different settings: {summary}"));
    let overruled = reports(members).filter(|(_, noticed)| noticed.is_encryption_overruled);
    let overruled = Some(Vec::from_iter(overruled.map(|(id, _)| id))).filter(|it| !it.is_empty());
    let both = members.iter().filter_map(|it| it.status.as_ref().zip(it.noticed.as_ref()));
    differs.into_iter().chain(not_in_effect(both)).chain(overruled.map(|ids| {
        format!(
            "the cluster requires encryption, but the cluster.ron of {} does not. Write `encryption: required` there",
            names(&ids)
        )
    }))
}

/// Names the cause for each node that is shut out, because one side sends clear text and the other refuses it.
pub(super) fn find_shut_out(members: &mut [Verdict]) {
    let has =
        |member: &Verdict, word| member.noticed.as_ref().is_some_and(|it| setting(it) == word);
    let ids = |is_it: &dyn Fn(&Verdict) -> bool| {
        Vec::from_iter(members.iter().filter(|it| is_it(it)).map(|it| it.id))
    };
    let (off, required) = (ids(&|it| has(it, "off")), ids(&|it| has(it, "required")));
    let refusing = ids(&|it| {
        let counter =
            |status: &NodeStatus| status.counters.replica.get("peers_not_encrypted").copied();
        it.status.as_ref().and_then(counter) > Some(0)
    });
    let leads = |it: &Verdict| it.status.as_ref().is_some_and(|status| status.role == "leader");
    let has_state = |word| members.iter().any(|it| has(it, word) && !it.is_empty());
    // Restarting the nodes that serve would end the service. Restarting the only ones with state would lose it.
    let is_stranded = !members.iter().any(leads) && has_state("off") && !has_state("required");
    let is_premature = is_stranded || members.iter().any(|it| leads(it) && has(it, "off"));
    for member in members {
        let finding = if is_premature && required.contains(&member.id) {
            let trouble =
                format!("it requires encryption, so it refuses the clear text of {}", names(&off));
            let remedy = "Restart it with `encryption: preferred`. Use `required` only after all nodes encrypt";
            Finding::new("encryption", &trouble, remedy)
        } else if (is_stranded || !is_premature) && !required.is_empty() && off.contains(&member.id)
        {
            let trouble = format!("it does not encrypt, which {} cannot accept", names(&required));
            let remedy =
                if is_stranded { "Leave it running, and see the other findings" } else { REMEDY };
            Finding::new("encryption", &trouble, remedy)
        } else if member.status.is_none() && !member.has(&["replay", "key"]) && !refusing.is_empty()
        {
            // The counter does not say whose messages these were, or when.
            let cause = format!("messages in clear text were refused by {}", names(&refusing));
            let first = member.findings.first_mut();
            first.into_iter().for_each(|it| {
                it.remedy += &format!(
                    ". It may not encrypt, because {cause}. Compare its cluster.ron with theirs"
                )
            });
            continue;
        } else {
            continue;
        };
        // Its other findings are consequences, and their remedies would not help.
        member.findings.retain(|it| !super::causes::OF_STRANGERS.contains(&it.check.as_str()));
        member.findings.insert(0, finding);
        member.well = false;
    }
}

const REMEDY: &str =
    "Upgrade it if necessary, copy `encryption` and the keys from the other nodes, and restart it";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::fixtures::status;

    /// Members with these settings, of which the first leads.
    fn members(settings: [&str; 3]) -> Vec<Verdict> {
        let member = |(id, setting): (u8, &str)| Verdict {
            noticed: Some(Noticed { encryption: Some(setting.to_owned()), ..Noticed::default() }),
            ..Verdict::of(status(id, if id == 1 { "leader" } else { "follower" }, 1))
        };
        (1..).zip(settings).map(member).collect()
    }

    #[test]
    fn the_side_without_the_leader_is_shut_out() {
        let found = |settings| {
            let mut members = members(settings);
            find_shut_out(&mut members);
            Vec::from_iter(members.iter().filter(|it| it.has(&["encryption"])).map(|it| it.id))
        };
        assert_eq!(found(["required", "off", "required"]), [2]);
        assert_eq!(found(["off", "off", "required"]), [3]);
        assert!(found(["off", "preferred", "off"]).is_empty());
        assert!(found(["required", "preferred", "required"]).is_empty());
    }

    #[test]
    fn the_only_node_with_data_is_never_restarted() {
        let mut members = members(["required", "required", "off"]);
        for member in &mut members[..2] {
            member.status = Some(status(member.id, "joining", 0));
        }
        find_shut_out(&mut members);
        super::super::safety::keep_needed_nodes(None, &mut members);
        let remedies = Vec::from_iter(members.iter().map(|it| it.findings[0].remedy.as_str()));
        assert!(
            remedies[..2]
                .iter()
                .all(|it| it.starts_with("Restart it with `encryption: preferred`"))
        );
        assert!(remedies[2].contains("do not restart it now"), "{remedies:?}");
    }

    #[test]
    fn a_setting_that_is_not_in_force_gets_a_note() {
        let mut members = members(["required", "preferred", "required"]);
        assert_eq!(awaits_restart(Encryption::Preferred, &members), None);
        assert!(awaits_restart(Encryption::Required, &members).unwrap().contains("on node 2."));
        let (sends, accepts) = ("none".to_owned(), Some("a".to_owned()));
        let keys = crate::report::KeysStatus { sends, accepts, wraps: None, lacks: None };
        members[1].status.as_mut().unwrap().keys = Some(keys);
        assert!(notes(&members).any(|it| it.contains("not in effect on node 2")));
    }

    #[test]
    fn a_node_without_a_report_is_suspected_only_after_refused_clear_text() {
        for refused in [0, 7] {
            let mut members = members(["required"; 3]);
            let counters = &mut members[0].status.as_mut().unwrap().counters.replica;
            counters.insert("peers_not_encrypted".to_owned(), refused);
            let findings = vec![Finding::new("answers", "", "Start it")];
            members[2] =
                Verdict { status: None, noticed: None, findings, ..Verdict::of(status(3, "", 1)) };
            find_shut_out(&mut members);
            assert_eq!(members[2].findings[0].remedy.contains("refused by node 1"), refused > 0);
        }
    }

    #[test]
    fn only_different_settings_get_a_note() {
        let said = |settings| Vec::from_iter(notes(&members(settings))).join("\n");
        assert_eq!(said(["required"; 3]) + &said(["off"; 3]), "");
        let mixed =
            "the nodes have different settings: encryption off on nodes 1, 3; preferred on node 2";
        assert_eq!(said(["off", "preferred", "off"]), mixed);
    }
}
