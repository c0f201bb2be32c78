//! Appends commands: several with one check of the leader's state, or one in the log's reserve.

use core::fmt::Debug;
use core::slice::IterMut;

use crate::election::Role;
use crate::entry::{Command, Entry, Payload};
use crate::ids::{LogIndex, Term};
use crate::raft::{ProposeError, Raft};

/// Free places at the end of the leader's log, for [`Raft::propose_run`].
#[derive(Debug)]
pub struct Proposals<'a, E> {
    free: IterMut<'a, Entry<E>>,
    term: Term,
}

impl<E> Proposals<'_, E> {
    /// Whether no further command fits.
    #[inline(always)]
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.free.len() == 0
    }

    /// Appends a command, and returns it in its place in the log.
    ///
    /// # Panics
    ///
    /// If [`Self::is_full`].
    #[inline(always)]
    pub fn push(&mut self, command: E) -> &mut E {
        let Some(entry) = self.free.next() else { panic!("a proposal needs a free place") };
        *entry = Entry { term: self.term, payload: Payload::Command(command) };
        let Payload::Command(command) = &mut entry.payload else { unreachable!("just written") };
        command
    }
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Like [`Self::propose`], for up to `most` commands that `fill` appends. It gets at least one place. It may get
    /// fewer than the log has room for, because the places are contiguous.
    ///
    /// # Errors
    ///
    /// As for `propose`. The closure is not called in that case.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained, or `most` is 0.
    #[inline(always)]
    pub fn propose_run(
        &mut self,
        most: usize,
        fill: impl FnOnce(&mut Proposals<'_, E>),
    ) -> Result<(), ProposeError> {
        self.assert_drained();
        let (room, term) = (self.room_for_proposals()?, self.election.term);
        self.leading.due = true;
        self.log.fill(term, most.min(room), |places| {
            let offered = places.len();
            let mut proposals = Proposals { free: places.iter_mut(), term };
            fill(&mut proposals);
            offered.wrapping_sub(proposals.free.len())
        });
        Ok(())
    }

    /// Like [`Self::propose`], for a command without which no entry would be released. It may use three quarters of the
    /// log's reserve.
    ///
    /// # Errors
    ///
    /// As for `propose`.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    #[doc(hidden)]
    pub fn propose_in_reserve(&mut self, command: E) -> Result<LogIndex, ProposeError> {
        self.assert_drained();
        match self.room_for_proposals() {
            Err(ProposeError::Full) if self.log.room() > self.config.log_reserve as usize / 4 => {}
            room => _ = room?,
        }
        self.leading.due = true;
        let (index, payload) = self.log.push_in_place(self.election.term);
        *payload = Payload::Command(command);
        Ok(index)
    }

    /// The number of entries that this node may propose now, which is at least one.
    #[inline(always)]
    pub(crate) fn room_for_proposals(&self) -> Result<usize, ProposeError> {
        if self.election.role != Role::Leader {
            return Err(ProposeError::NotLeader);
        }
        if self.leading.transfer.is_some() {
            return Err(ProposeError::Transferring);
        }
        match self.log.room().saturating_sub(self.config.log_reserve as usize) {
            0 => Err(ProposeError::Full), // HC12
            room => Ok(room),
        }
    }
}
