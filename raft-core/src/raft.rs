//! One node's Raft state machine. This file dispatches inputs to `election`, `follow`, `replicate`, `rounds` and
//! `membership`.
//!
//! To drive it:
//! - After each input, call [`Raft::poll_output`] until it returns `None`, and act on the outputs in order.
//! - After a burst of inputs, call [`Raft::end_burst`].
//! - At [`Raft::deadline`], call [`Raft::tick`].
//! - When the data of an [`Output::Persist`] is durable, call [`Raft::persisted`]. This is the only input that is
//!   allowed while outputs are being drained, so that memory mode can report each write immediately.
//!   With [`Raft::set_volatile`], entries need no such report.

use alloc::vec::Vec;
use core::fmt::Debug;

use planted::Plant;

use crate::Instant;
use crate::commit::Commit;
use crate::config::Config;
use crate::configurations::Configurations;
use crate::counters::Counters;
use crate::durability::Durability;
use crate::election::{Election, Role};
use crate::entry::{Command, Configuration, Entry, Payload};
use crate::ids::{LogIndex, Member, NodeId, Seq, Term};
use crate::log::Log;
use crate::message::Message;
use crate::output::{Output, Outputs, Persist};
use crate::packing::Packing;
use crate::rounds::Leading;

/// The state that an earlier run of this node left on stable storage. Use the default in memory mode.
#[derive(Clone, Debug)]
pub struct Start<E, C> {
    /// Its term.
    pub term: Term,
    /// Its vote in that term.
    pub vote: Option<Member>,
    /// Index before the first entry found: what a snapshot covers, and so committed.
    pub base: LogIndex,
    /// Term of that entry.
    pub base_term: Term,
    /// Entries `base + 1 ..`, at most the ring's capacity.
    pub entries: Vec<Entry<E>>,
    /// Configurations after the bootstrap configuration, by epoch: the newest at or below `base` and all later ones.
    pub configurations: Vec<Configuration<C>>,
}

impl<E, C> Default for Start<E, C> {
    fn default() -> Self {
        Self {
            term: Term::ZERO,
            vote: None,
            base: LogIndex::ZERO,
            base_term: Term::ZERO,
            entries: Vec::new(),
            configurations: Vec::new(),
        }
    }
}

/// Why a command or configuration was not appended.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// Ask [`Raft::leader`].
    #[error("this node is not the leader")]
    NotLeader,
    /// The layer above has to apply and release entries first (HC12).
    #[error("the log is full")]
    Full,
    /// A leadership transfer is in progress.
    #[error("a leadership transfer is in progress")]
    Transferring,
    /// One change at a time: the newest configuration is not committed yet.
    #[error("the newest configuration is not committed yet")]
    Pending,
    /// Nothing of this term is committed yet (faults.md R15).
    #[error("no entry of this term is committed yet")]
    TooEarly,
    /// The configuration is malformed, or joint consensus does not allow it after the current one.
    #[error("invalid membership change: voters can change only through a joint configuration")]
    NotAStep,
}

/// Why a leadership transfer was not started.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TransferError {
    /// Only the leader can transfer leadership.
    #[error("this node is not the leader")]
    NotLeader,
    /// The other node has no vote, or is this one.
    #[error("no other voter has this id")]
    NotAVoter,
    /// Only one transfer can run at a time.
    #[error("a leadership transfer is already in progress")]
    Transferring,
}

/// One node's Raft state machine. `E` is the command type, and `C` is the caller's data in a configuration.
#[derive(Clone, Debug)]
pub struct Raft<E, C> {
    pub(crate) me: Member,
    pub(crate) config: Config,
    pub(crate) election: Election,
    pub(crate) log: Log<E>,
    pub(crate) configurations: Configurations<C>,
    /// A newer configuration that includes this node, as reported by a member (HC11c).
    pub(crate) adopted: Option<Configuration<C>>,
    pub(crate) commit: Commit,
    pub(crate) disk: Durability,
    pub(crate) leading: Leading,
    pub(crate) packing: Packing,
    /// See [`Self::set_replay_floor`].
    pub(crate) replay_floor: LogIndex,
    pub(crate) outputs: Outputs,
    /// See [`Self::omit_commit_outputs`].
    omits_commits: bool,
    pub(crate) counters: Counters,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Creates a follower with the identity `me`. The bootstrap configuration `birth` is in force until the log has a
    /// configuration.
    ///
    /// # Panics
    ///
    /// If `birth` or `start` is invalid: there are no voters, the entries exceed the log's capacity, or their terms
    /// decrease or exceed the node's term.
    #[must_use]
    pub fn new(
        me: Member,
        config: Config,
        birth: Configuration<C>,
        start: Start<E, C>,
        seed: u64,
        now: Instant,
    ) -> Self {
        assert!(birth.is_sound(), "bootstrap list has no voters, or two incarnations of one");
        Self::start(me, config, birth, start, seed, now)
    }

    /// Creates a node that belongs to no cluster. There are no voters, so it neither campaigns nor commits, and its log
    /// stays empty.
    #[must_use]
    pub fn outside(me: Member, config: Config, data: C, now: Instant) -> Self {
        let nobody = Configuration {
            epoch: LogIndex::ZERO,
            voters: Vec::new(),
            outgoing: Vec::new(),
            learners: Vec::new(),
            data,
        };
        Self::start(me, config.with_least_log(), nobody, Start::default(), 0, now)
    }

    fn start(
        me: Member,
        config: Config,
        birth: Configuration<C>,
        start: Start<E, C>,
        seed: u64,
        now: Instant,
    ) -> Self {
        let mut log = Log::new(config.log_capacity, start.base, start.base_term);
        for entry in &start.entries {
            log.push(*entry);
        }
        let Start { term, vote, .. } = start;
        assert!(term >= log.last_term(), "found entries of {} in {term}", log.last_term());
        let outputs = 16 * (usize::from(config.inflight_max) + 3) + 32;
        let mut raft = Self {
            me,
            election: Election::new(term, vote, seed, now),
            configurations: Configurations::new(birth, start.configurations),
            adopted: None,
            commit: Commit::new(start.base),
            disk: Durability::new(log.last()),
            leading: Leading::new(),
            packing: Packing::new(&config),
            replay_floor: LogIndex::ZERO,
            outputs: Outputs::with_capacity(outputs),
            omits_commits: false,
            counters: Counters::default(),
            log,
            config,
        };
        raft.reconsider_standing();
        raft.restart_election_timer(now);
        raft
    }

    /// Sets whether the log is kept only in memory. Its entries then count as durable at once, and cause no
    /// [`Persist::Entries`]. Votes and snapshots are still submitted. By default a log is not volatile.
    pub fn set_volatile(&mut self, is_volatile: bool) {
        self.disk.is_volatile = is_volatile;
    }

    /// Declares that [`Command::wire_len`] is `len` for every command. A leader then sizes its appends without reading
    /// their entries.
    pub fn set_command_len(&mut self, len: usize) {
        self.packing.set_command_len(len);
    }

    /// From now on, messages and writes cause no [`Output::Committed`]. The caller reads [`Self::commit`] after each
    /// input instead, so that most acknowledgements have no output at all.
    pub fn omit_commit_outputs(&mut self) {
        self.omits_commits = true;
    }

    /// Processes a message. `from` is the ID and incarnation in its header.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained, or for [`Message::Append`], which goes to
    /// [`Self::append`].
    pub fn receive(&mut self, now: Instant, from: Member, message: Message) {
        self.assert_drained();
        if from.id == self.me.id && !matches!(message, Message::QuorumAck { .. }) {
            self.counters.impossible += 1;
            return;
        }
        match message {
            Message::RequestVote { .. } => self.on_request_vote(now, from, message),
            Message::Vote { term, pre, granted } => self.on_vote(now, from, term, pre, granted),
            Message::Append(_) => unreachable!("appends come with their entries, by `append`"),
            Message::Ack { epoch: _, term, index, round } => {
                self.receive_ack(now, from, term, index, round);
            }
            Message::Reject { .. } => self.on_reject(now, from, message),
            Message::TimeoutNow { term } => self.on_timeout_now(now, from, term),
            Message::QuorumAck { epoch, term, index, set } => {
                self.on_quorum_ack(epoch, term, index, set);
            }
        }
        self.save_vote();
    }

    /// Appends `command` if this node is the leader. It is sent by [`Self::end_burst`].
    ///
    /// # Errors
    ///
    /// [`ProposeError::NotLeader`], [`ProposeError::Full`] or [`ProposeError::Transferring`].
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn propose(&mut self, _now: Instant, command: E) -> Result<LogIndex, ProposeError> {
        self.propose_with(|| command)
    }

    /// Like [`Self::propose`], but builds the command in place in the log.
    ///
    /// # Errors
    ///
    /// As for `propose`. The closure is not called in that case.
    #[inline(always)]
    pub fn propose_with(&mut self, command: impl FnOnce() -> E) -> Result<LogIndex, ProposeError> {
        self.assert_drained();
        self.append_payload(|| Payload::Command(command()))
    }

    /// Appends a no-op, whose commit shows that replication works. Like a command, it leaves the log's reserve alone.
    ///
    /// # Errors
    ///
    /// As for [`Self::propose`].
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn propose_no_op(&mut self) -> Result<LogIndex, ProposeError> {
        self.assert_drained();
        let index = self.append_payload(|| Payload::NoOp)?;
        self.packing.note_other(index);
        Ok(index)
    }

    /// Runs the timers that are due. Calling it early is harmless.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn tick(&mut self, now: Instant) {
        self.assert_drained();
        if self.election.role == Role::Leader {
            self.on_leader_time(now);
        } else if now >= self.election_deadline() {
            self.stand(now);
        }
        self.save_vote();
        self.end_input(now);
    }

    /// Ends a burst of inputs, and sends the appends for the whole burst.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    #[inline]
    pub fn end_burst(&mut self, now: Instant) {
        self.assert_drained();
        self.end_input(now);
    }

    /// Sends what a leader owes its followers.
    #[inline(always)]
    fn end_input(&mut self, now: Instant) {
        if self.election.role != Role::Leader {
            return;
        }
        let durable = self.disk.index();
        if self.leading.due {
            self.send_all();
        }
        if self.is_left_out() {
            self.leave(now);
        } else if self.disk.index() > durable {
            self.count_own(); // D3
        }
    }

    /// Reports that all writes up to `seq` are durable. This is the only input that is allowed while outputs are being
    /// drained.
    ///
    /// # Panics
    ///
    /// When `seq` was never handed out.
    pub fn persisted(&mut self, now: Instant, seq: Seq) {
        self.disk.persisted(seq);
        self.resume_election_timer(now);
        match self.election.role {
            Role::Candidate if self.disk.needs_vote() == Seq::ZERO => {
                self.count_vote(now, self.me);
            }
            Role::Leader => self.count_own(),
            _ => {}
        }
    }

    /// Reports that the entries up to `index` are applied. Their slots may be reused once the ring is full.
    ///
    /// # Panics
    ///
    /// When they are not committed.
    pub fn release(&mut self, index: LogIndex) {
        assert!(index <= self.commit.index(), "{index} applied before it was committed");
        self.log.release(index);
    }

    /// The oldest pending output.
    #[must_use]
    #[inline]
    pub fn poll_output(&mut self) -> Option<&Output> {
        self.outputs.take()
    }

    /// Whether an output is pending.
    #[must_use]
    #[inline]
    pub const fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// When [`Self::tick`] is next due. Zero if a message is waiting to be sent.
    #[must_use]
    #[inline]
    pub fn deadline(&self) -> Instant {
        if self.election.role != Role::Leader {
            self.election_deadline()
        } else if self.leading.due {
            Instant::ZERO
        } else {
            self.leading.deadline()
        }
    }

    /// Doubles the election timeout, for a node whose application lags (HC12).
    pub fn set_campaign_delay(&mut self, delayed: bool) {
        self.election.delayed = delayed;
    }

    /// While [`Self::set_campaign_delay`] is in force, the election timer does not expire before `until`.
    pub fn postpone_campaign(&mut self, until: Instant) {
        self.election.postponed_until = until;
    }

    /// From now on this node neither campaigns, votes nor acknowledges, whatever the configuration says.
    pub fn stop_voting(&mut self) {
        self.election.silent = true;
        self.reconsider_standing();
    }

    /// Adopts `configuration`, which includes this node and which a member reported in reply to a fresh query (HC11c).
    /// The node may then acknowledge before its own log includes it. In a durable mode, the caller stores the
    /// configuration and passes it again after a restart (HC11d).
    pub fn adopt(&mut self, configuration: Configuration<C>) {
        if configuration.names(self.me) {
            self.adopted = Some(configuration);
            self.reconsider_standing();
        }
    }

    #[inline(always)]
    pub(crate) fn assert_drained(&self) {
        assert!(self.outputs.is_empty(), "drain poll_output before the next input");
    }

    /// Submits term and vote to storage, once per input.
    #[inline(always)]
    pub(crate) fn save_vote(&mut self) {
        if self.election.unsaved {
            self.submit_vote();
        }
    }

    #[cold]
    fn submit_vote(&mut self) {
        self.election.unsaved = false;
        let seq = self.disk.hand_over_vote();
        let what = Persist::Vote { term: self.election.term, vote: self.election.vote };
        self.outputs.push(Output::Persist { seq, what });
    }

    /// Submits newly appended entries to storage, after the term in which they were appended.
    #[inline(always)]
    pub(crate) fn save_entries(&mut self) {
        self.save_vote();
        let (written, to) = (self.disk.written(), self.log.last());
        if written >= to {
            return;
        }
        if self.disk.is_volatile {
            return self.disk.write_at_once(to);
        }
        let (seq, from) = (self.disk.hand_over_entries(to), written.next());
        self.outputs.push(Output::Persist { seq, what: Persist::Entries { from, to } });
    }

    #[inline(always)]
    pub(crate) fn send(&mut self, to: NodeId, message: Message, needs: Seq) {
        self.outputs.push(Output::Send { to, message, needs });
    }

    /// Advances the commit index as far as the reported commit index and the verified prefix allow.
    #[inline(always)]
    pub(crate) fn advance_commit(&mut self) {
        let before = self.commit.index();
        let advanced = if planted::is(Plant::R4) {
            self.commit.advance_within(self.log.last())
        } else {
            self.commit.advance()
        };
        if let Some(index) = advanced {
            if !self.omits_commits {
                self.outputs.push(Output::Committed(index));
            }
            self.leading.due = true;
            if self.configurations.newest_epoch() > before || self.adopted.is_some() {
                self.reconsider_standing();
            }
        }
    }
}
