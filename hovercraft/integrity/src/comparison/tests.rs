use super::*;
use crate::alarms::Divergence;

/// Compares one voter for each text. Its first word is the snapshot, and other words set flags. An empty text gives no
/// hash.
fn judged(said: &[&str]) -> Comparison {
    let (mut hashes, mut missing) = (Vec::new(), Vec::new());
    for (node, said) in (1..).zip(said) {
        let Some(snapshot) = said.split_whitespace().next() else {
            missing.push(Missing { node, why: "it is busy".to_owned(), is_down: false });
            continue;
        };
        hashes.push(StateHash {
            node,
            state_hash: snapshot.to_owned(),
            letters: snapshot.bytes().map(u64::from).sum::<u64>().to_string(),
            is_unordered: said.contains("unordered"),
            is_copy: said.contains("copy"),
            restored_at: Some(
                u64::from(said.contains("restored")) + u64::from(said.contains("later")),
            ),
            repaired_at: said.contains("repairs").then_some(0),
            is_wrong: said.contains("wrong"),
            ..StateHash::default()
        });
    }
    Comparison::judge(7, &hashes, missing, &ids(said))
}

fn ids(said: &[&str]) -> Vec<u8> {
    (1..).take(said.len()).collect()
}

fn outvoted(said: &[&str]) -> Vec<u8> {
    Divergence::new(&judged(said), &ids(said)).outvoted
}

#[test]
fn differing_and_missing_nodes_are_named() {
    assert_eq!(judged(&["19", "19", "19"]).verdict, Verdict::Equal);
    assert_eq!(judged(&["19", "91", "19"]).verdict, Verdict::Reordered);
    assert_eq!(judged(&["19", "", ""]).verdict, Verdict::Unknown);
    let one = judged(&["2", "1", "1", ""]);
    assert_eq!(one.verdict, Verdict::Different);
    assert_eq!(one.sides(), "nodes 2, 3 differ from node 1");
    assert!(one.remedy(false).contains("Restart that node alone"));
    assert!(one.text(false).contains("node 4: not compared: it is busy"));
    let tied = judged(&["1", "2"]).remedy(false);
    let (before, after) = tied.split_once("Before you restart a node, save the state").unwrap();
    assert!(!before.contains("estart") && !after.contains("estart"), "nobody is known to be right");
}

#[test]
fn another_order_is_a_finding_unless_declared_and_outvotes_no_node() {
    assert!(judged(&["19", "91", "19"]).is_finding());
    assert!(!judged(&["19", "91 unordered", "19"]).is_finding());
    assert_eq!(outvoted(&["19", "19", "19", "91", "20"]), [5]);
    assert_eq!(outvoted(&["19 unordered", "91 unordered", "20 unordered"]), [3]);
}

#[test]
fn hc18f_copies_do_not_decide_a_dispute() {
    for (said, doubt) in [
        (&["1", "2 copy", "2"][..], Doubt::Copied),
        (&["1", "1", "2", "2", "2 copy"], Doubt::Copied),
        (&["1", "2 restored", "2 restored"], Doubt::Restored),
        (&["1 restored repairs", "2 restored later", "2 restored later"], Doubt::Restored),
    ] {
        assert_eq!((judged(said).undecided, outvoted(said)), (Some(doubt), vec![]), "{said:?}");
    }
}

#[test]
fn hc18f_a_diverged_node_is_still_outvoted() {
    for said in [
        &["1 copy", "2", "2"][..],
        &["1", "2 restored", "2"],
        &["1 restored", "2 restored", "2 restored"],
        &["1 restored", "2 restored later", "2 restored later"],
        &["1 restored repairs", "2 restored", "2 restored later"],
        &["1 wrong", "2 copy", "2"],
        &["1", "2 copy", "2", "2", "2"],
    ] {
        assert_eq!(outvoted(said), [1], "{said:?}");
    }
}

#[test]
fn hc18f_a_copy_is_not_confirmed_by_its_source_alone() {
    let confirms = |said: &[&str]| judged(said).confirms(1, &ids(said));
    assert!(confirms(&["1 copy", "1 copy", "1 copy"]) && confirms(&["1 copy", "1", "1", "1", ""]));
    assert!(!confirms(&["1 copy", "1", ""]) && !confirms(&["1 copy", "1", "2"]));
    assert!(!confirms(&["1 copy", "2", "2"]) && !confirms(&["", "1", "1"]));
}

#[test]
fn the_pause_follows_the_cost_on_most_members() {
    let cost = |(took_ms, stall_us)| StateHash { took_ms, stall_us, ..StateHash::default() };
    assert_eq!(pause_ms(&[(2, 10), (900, 900_000), (1, 10)].map(cost)), 400);
    assert_eq!(pause_ms(&[(2, 1_000); 3].map(cost)), 10_000);
}
