//! Causes and notes about the setting `encryption` (design HC30).

use std::collections::BTreeMap;

use hovercraft::wire::keys::Encryption;

use crate::cause::Cause;
use crate::facts::{Facts, MemberFacts};
use crate::names;
use crate::noticed::Noticed;
use crate::report::NodeStatus;

/// The cause for a node that is shut out, because one side sends clear text and the other refuses it.
pub(super) fn mismatch(facts: &Facts, member: &MemberFacts) -> Option<Cause> {
    let has = |member: &MemberFacts, setting| {
        member.noticed.as_ref().is_some_and(|noticed| noticed.has_encryption(setting))
    };
    let with = |setting| facts.members.iter().filter(move |member| has(member, setting));
    let ids = |setting| Vec::from_iter(with(setting).map(|member| member.id));
    let has_state = |setting| with(setting).any(|member| !member.is_empty());
    // Restarting the nodes that serve would end the service. Restarting the only ones with state would lose it.
    let has_only_state = facts.leading_member().is_none()
        && has_state(Encryption::Off)
        && !has_state(Encryption::Required);
    let clear_side_leads = with(Encryption::Off).any(MemberFacts::leads);
    if has(member, Encryption::Required) && (has_only_state || clear_side_leads) {
        return Some(Cause::RequiresEncryption { clear: ids(Encryption::Off) });
    }
    let requiring = ids(Encryption::Required);
    (has(member, Encryption::Off) && !clear_side_leads && !requiring.is_empty())
        .then_some(Cause::SendsClearText { requiring, has_only_state })
}

/// The nodes that have each setting.
fn by_setting<'a>(nodes: impl Iterator<Item = (u8, &'a Noticed)>) -> BTreeMap<&'a str, Vec<u8>> {
    let mut all = BTreeMap::<_, Vec<u8>>::new();
    nodes.for_each(|(id, noticed)| all.entry(noticed.encryption_word()).or_default().push(id));
    all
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
        !noticed.has_encryption(Encryption::Off)
            && status.keys.as_ref().is_some_and(|keys| keys.sends == "none")
    };
    let ids = Vec::from_iter(nodes.filter(is_clear).map(|(status, _)| status.id));
    (!ids.is_empty()).then(|| {
        format!(
            "encryption is not in effect on {} yet, because the first key is `none`",
            names(&ids)
        )
    })
}

/// A note if the local cluster.ron requires encryption, and some members do not.
pub fn awaits_restart(in_file: Encryption, facts: &Facts) -> Option<String> {
    let others = facts.noticed().filter(|(_, it)| !it.has_encryption(Encryption::Required));
    let ids = Vec::from_iter(others.map(|(id, _)| id));
    (in_file == Encryption::Required && !ids.is_empty()).then(|| {
        format!(
            "this cluster.ron has `encryption: required`, which is not in force on {}. A reload does not change that \
             setting. docs/reference/encryption.md has the steps",
            names(&ids)
        )
    })
}

pub(super) fn notes(facts: &Facts) -> impl Iterator<Item = String> {
    let differs = summary(facts.noticed()).filter(|_| by_setting(facts.noticed()).len() > 1);
    let differs = differs.map(|summary| format!("the nodes have different settings: {summary}"));
    let both = facts.members.iter().filter_map(|it| it.status().zip(it.noticed.as_ref()));
    let overruled = facts.noticed().filter(|(_, noticed)| noticed.is_encryption_overruled);
    let overruled = Vec::from_iter(overruled.map(|(id, _)| id));
    let overruled = (!overruled.is_empty()).then(|| {
        format!(
            "the cluster requires encryption, but the cluster.ron of {} does not. Write `encryption: required` there",
            names(&overruled)
        )
    });
    [differs, not_in_effect(both), overruled].into_iter().flatten()
}
