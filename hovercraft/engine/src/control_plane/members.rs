//! Membership as the admin endpoint reports it, and remedies for rejected membership changes.

use hovercraft::members::{ChangeError, MemberChange};
use hovercraft_health::of_replica;

use super::handle::{AskError, Handle};
use crate::data_path::questions::{MembersView, NetworkQuestion};
use crate::report::Members;

impl Handle {
    /// The cluster's members, as this node knows them.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the network thread does not respond.
    pub fn members(&self) -> Result<Members, AskError> {
        let MembersView { status, members, wish, committed } =
            self.ask_network(NetworkQuestion::Members)?;
        Ok(of_replica::members(&status, &members, wish.as_ref(), committed))
    }

    /// Requests a membership change on the leader. The change runs in the background, and [`Self::members`] shows its
    /// progress.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the network thread does not respond. The inner error is the replica's reason to reject the
    /// change.
    pub fn wish(&self, wish: MemberChange) -> Result<Result<(), ChangeError>, AskError> {
        self.ask_network(|answer| NetworkQuestion::MemberChange(wish, answer))
    }
}

/// Whether the same change may succeed soon, or on another node.
pub(crate) fn may_pass(unwilling: ChangeError) -> bool {
    match unwilling {
        ChangeError::NotLeader
        | ChangeError::Busy
        | ChangeError::Behind(_)
        // A node that has just stopped counts as running for an election timeout.
        | ChangeError::Lives(_) => true,
        ChangeError::NoMember(_)
        | ChangeError::Taken(_)
        | ChangeError::Votes(_)
        | ChangeError::Last(_)
        | ChangeError::Full(_) => false,
    }
}

/// The remedy to show to the operator.
pub(crate) fn remedy(unwilling: ChangeError) -> &'static str {
    match unwilling {
        ChangeError::NotLeader => "send the command to the leader (see `hovercraft-ctl status`)",
        ChangeError::Busy => "`members list` shows the change in progress",
        ChangeError::NoMember(_) => "`members list` shows the members, and `members add` adds one",
        ChangeError::Taken(_) => "`members list` shows its address. Choose an unused ID",
        ChangeError::Votes(_) => "no action is needed",
        ChangeError::Behind(_) => "make sure that it is running. `members list` shows its lag",
        ChangeError::Last(_) => "add and promote another one first",
        ChangeError::Lives(_) => "stop that process (`drain` it first), or `members remove` it",
        ChangeError::Full(_) => "remove a voter first, or leave this one a learner",
    }
}
