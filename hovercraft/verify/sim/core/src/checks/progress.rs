//! HC1b as the leader sees it: a follower's match index never falls within a term, and the follower held the entry there.
//! It may fall once after a real rollback (HC18b), so this also finds a false verdict.

use std::collections::BTreeMap;

use raft_core::ids::{Member, NodeId, NodeSet};

use super::{Found, Property, View, holds};

#[derive(Default)]
pub(super) struct Matched {
    /// By leader, term and follower.
    seen: BTreeMap<(Member, u64, Member), u64>,
    rolled_back: NodeSet,
}

impl Property for Matched {
    fn rolls_back(&mut self, node: NodeId) {
        self.rolled_back.insert(node);
    }

    fn look(&mut self, view: &View<'_>) -> Found {
        if !view.leads {
            return Ok(());
        }
        let mirror = view.mirror();
        let me = view.core.me();
        let follows = |who| view.core.followers().iter().any(|follower| follower.member == who);
        // Who was removed and is added again begins anew.
        self.seen.retain(|(leader, term, who), _| {
            (*leader, *term) != (me, mirror.term) || follows(*who)
        });
        for follower in view.core.followers() {
            let (who, matched) = (follower.member, follower.matched.to_wire());
            let seen = self.seen.entry((me, mirror.term, who)).or_default();
            if matched < *seen && self.rolled_back.contains(who.id) {
                self.rolled_back.remove(who.id);
                *seen = 0;
            }
            if *seen == matched {
                continue;
            }
            holds("HC1b", matched > *seen, || {
                format!("R6: the match index of {who:?} fell from {seen} to {matched}")
            })?;
            *seen = matched;
            let term = mirror.term_at(matched);
            holds("HC1b", view.book.held(who, matched, term), || {
                format!(
                    "the leader of term {} counts {who:?} for entry {matched} of term {term}, which it never held",
                    mirror.term
                )
            })?;
        }
        Ok(())
    }
}
