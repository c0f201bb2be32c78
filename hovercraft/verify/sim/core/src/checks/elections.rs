//! Election safety (Raft, 5.2): one leader in a term, elected by a majority of votes of that term, one vote each. HC11b: a life that no
//! configuration names says nothing that counts.

use std::collections::BTreeMap;

use hovercraft::wire::NodeMessage;
use raft_core::ids::{Member, NodeId, NodeSet};
use raft_core::message::Message;

use super::{Found, Property, Speaker, View, Violation, holds, majorities};

#[derive(Default)]
pub(super) struct Elections {
    leaders: BTreeMap<u64, Member>,
    /// By voter and term.
    votes: BTreeMap<(Member, u64), NodeId>,
    /// Whether each incarnation was a member at the start and at the end of its last burst.
    membership: BTreeMap<Member, (bool, bool)>,
}

impl Property for Elections {
    fn look(&mut self, view: &View<'_>) -> Found {
        let mirror = view.mirror();
        let me = view.core.me();
        let membership = self.membership.entry(me).or_default();
        *membership = (membership.1, mirror.member);
        holds("Raft 5.1", mirror.term >= view.news.term_before, || {
            format!("the term of {me:?} fell from {} to {}", view.news.term_before, mirror.term)
        })?;
        if !view.news.elected {
            return Ok(());
        }
        let leader = *self.leaders.entry(mirror.term).or_insert(me);
        holds("election safety", leader == me, || {
            format!("{leader:?} and {me:?} both lead in term {}", mirror.term)
        })?;
        let configuration = view.core.configuration();
        let voted =
            |voter: &Member| *voter == me || self.votes.get(&(*voter, mirror.term)) == Some(&me.id);
        holds("election safety", majorities(configuration, voted), || {
            let all = configuration.voters.iter().chain(&configuration.outgoing);
            let voters: Vec<_> = all.filter(|voter| voted(voter)).collect();
            format!("{me:?} leads in term {} by the votes of {voters:?}", mirror.term)
        })
    }

    fn says(&mut self, speaker: &Speaker<'_>, to: NodeSet, message: &NodeMessage<'_>) -> Found {
        let Some(me) = speaker.mirror().life else { return Ok(()) };
        let NodeMessage::Raft(message) = message else { return Ok(()) };
        match *message {
            Message::Vote { term, pre: false, granted: true } => {
                for candidate in to.iter() {
                    self.votes_for(me, term.to_wire(), candidate)?;
                }
            }
            Message::RequestVote { term, pre: false, .. } => {
                self.votes_for(me, term.to_wire(), me.id)?;
            }
            Message::Vote { granted: true, .. }
            | Message::RequestVote { .. }
            | Message::Ack { .. } => {}
            _ => return Ok(()),
        }
        let named = speaker.book.named_in.get(&me);
        holds("HC11b", named.is_some(), || {
            format!("{me:?}, whom no configuration ever named, takes part: {message:?}")
        })?;
        // Taken in again, it acknowledges before its log says so.
        let again = matches!(message, Message::Ack { .. })
            && named.is_some_and(|&newest| newest > speaker.mirror().settled);
        // Messages leave at the end of a burst. The node may have learned of its removal after it wrote this one.
        let was_member = self.membership.get(&me).is_some_and(|it| it.0);
        holds("HC11b", speaker.mirror().member || was_member || again, || {
            format!(
                "{me:?}, whom the newest committed configuration leaves out, takes part: {message:?}"
            )
        })
    }
}

impl Elections {
    fn votes_for(&mut self, voter: Member, term: u64, candidate: NodeId) -> Found {
        let vote = *self.votes.entry((voter, term)).or_insert(candidate);
        if vote == candidate {
            return Ok(());
        }
        let text = format!("{voter:?} voted for {vote:?} and {candidate:?} in term {term}");
        Err(Violation::new("Raft 5.2", text))
    }
}
