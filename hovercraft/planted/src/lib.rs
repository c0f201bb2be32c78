//! Planted bugs: a test build can break one rule at run time, to show that the simulator and the model checker detect
//! it.
//!
//! Protocol code calls [`is`] where it enforces a rule, and a test driver selects a bug with `plant`. Without the
//! feature `on`, which no shipped program enables, the call is a constant and generates no code. The checks do not know
//! which bug is active. `plant` affects the whole process. Tests share a process, so they use `during`, which affects
//! only the calling thread.
// Only rustdoc reads the file, so that an edit of it does not rebuild the protocol crates.
#![cfg_attr(doc, doc = include_str!("../faults.md"))]
#![no_std]
#![forbid(unsafe_code)]

#[cfg(feature = "on")]
extern crate std;

#[cfg(feature = "on")]
use core::{
    cell::Cell,
    sync::atomic::{AtomicU8, Ordering},
};

macro_rules! plants {
    ($($name:ident $text:literal $rules:literal $what:literal,)+) => {
        /// A bug that can be planted. `R` and `H` are the numbers of faults.md, `HC` the rules of
        /// docs/internals/design.md.
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        #[repr(u8)]
        pub enum Plant {
            $(#[doc = $what] $name,)+
        }

        impl Plant {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// Its name in tools.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }

            /// The rules that it breaks.
            #[must_use]
            pub const fn rules(self) -> &'static str {
                match self { $(Self::$name => $rules,)+ }
            }

            /// A description of the bug.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self { $(Self::$name => $what,)+ }
            }
        }
    };
}

plants! {
    R1 "R1" "HC1c" "an acknowledgement leaves before its entries are synced",
    R2 "R2" "HC11a" "a node that lost its state returns with its old incarnation",
    R3 "R3" "HC2a" "a leader commits an entry of an older term by counting",
    R4 "R4" "HC2b" "a follower's commit index follows the leader's up to the end of its own log, verified or not",
    R5 "R5" "HC2b" "the commit index follows the leader's last notification, even downwards",
    R6 "R6" "HC1b" "a follower's match index follows its last acknowledgement, even downwards",
    R8 "R8" "HC1b, Raft 5.3" "an append cuts off what follows it, whether it conflicts or not",
    R9 "R9" "Raft 5.2" "a vote of any term counts",
    R10 "R10" "Raft 5.1, 7" "a snapshot brings its term, an older one too",
    R11 "R11" "Raft 7" "an append that begins before the snapshot is added to the end of the log",
    R13 "R13" "Raft 7" "the entries that a snapshot covers are executed again after it",
    R14 "R14" "Raft 7" "a snapshot does not restore the membership",
    R15 "R15" "HC11a, Raft 6" "the members change before the last change, or anything of the term, is committed",
    R16 "R16" "HC2, Raft 6" "a learner's acknowledgements count toward the quorum",
    R18 "R18" "HC11a, Raft 6" "a joint configuration is never completed",
    R19 "R19" "HC11a" "an acknowledgement counts for any incarnation of its node ID",
    R25 "R25" "Raft 9.6" "a granted pre-vote counts as a vote",
    R29 "R29" "HC1b" "an acknowledgement of an older term counts",
    R32 "R32" "HC7a, HC7b" "a duplicate of an applied write is executed",
    H1 "H1" "HC2b, HC9a" "an aggregator's commit notification commits a node's log without verifying its entries",
    H2 "H2" "HC1a" "an append that waits for a body is acknowledged to its end",
    H3 "H3" "HC9a" "an aggregator keeps what was acknowledged in the term before",
    H4 "H4" "HC9a" "an aggregator's commit notification of any term counts",
    H5 "H5" "HC9a" "an aggregator counts a duplicate acknowledgement for the adjacent voter",
    H6 "H6" "HC8" "a change of role empties the unordered set",
    H7 "H7" "HC7c" "standard R2P2 requests are identified by their 16-bit ID, regardless of the sender",
    H8 "H8" "HC6b, HC6c" "an entry binds whatever body has its id",
    H9 "H9" "HC6c" "a missing body is asked for once, of the leader only",
    H10 "H10" "HC4" "repliers are chosen regardless of their load, even dead ones",
    H11 "H11" "HC4" "at the start of a term all queues count as empty, and old work done makes them less than empty",
    H12 "H12" "HC3a, HC3b" "a new leader also answers the entries in its log that have another replier",
    H13 "H13" "HC5" "a read is executed before earlier log entries that are not applied yet",
    H14 "H14" "HC10" "a middlebox never learns of requests whose feedback was lost",
    H20 "H20" "HC1d" "a lagging node's request for an evicted body terminates the node",
    H25 "H25" "HC9a, HC4" "an aggregator's applied indexes are attributed to the adjacent voters",
    H27 "H27" "HC1a" "entries are taken into the log before their bodies are here",
    H29 "H29" "HC9e" "a leader waits for its aggregator, however long that is silent",
    Hc1bLast "HC1b-last" "HC1b" "an append is acknowledged up to the end of the log, verified or not",
    Hc1dEvicted "HC1d-evicted" "HC1d" "a body is released when its entry commits, applied or not",
    Hc1cSwitch "HC1c-switch" "HC1c" "what goes through the aggregator need not be on the leader's own disk",
    Hc1cApplied "HC1c-applied" "HC1c" "an aggregator is told of entries that are applied and not on disk yet",
    Hc2Half "HC2-half" "HC2, Raft 5.3" "half of the voters commit",
    Hc2bVerified "HC2b-verified" "HC2b" "a new term's verified index starts at the end of the log",
    Hc3cLate "HC3c-late" "HC3c" "standard R2P2 clients get replies however late",
    Hc3dMixed "HC3d-mixed" "HC3d" "a client puts packets of two answers together",
    Hc4Bound "HC4-bound" "HC4" "a full queue gets new replies",
    Hc5Table "HC5-table" "HC5" "a repeated read is answered as if it were executed already, with what was read then",
    Hc6aFloor "HC6a-floor" "HC6a" "a session's floor is taken from the node's own copy of the packet",
    Hc7aFirst "HC7a-first" "HC7a" "ordering does not detect that a request was applied, so the check on apply must suffice",
    Hc7aOwn "HC7a-own" "HC7a" "what has expired is judged by what a node has heard, not by the entry's stamp",
    Hc7bFloor "HC7b-floor" "HC7b" "a session's floor follows its last entry, down as well",
    Hc7bUnknown "HC7b-unknown" "HC7b" "a request of an unknown session is executed",
    Hc7cWindow "HC7c-window" "HC7c" "the plain window is a thousandth of what is configured",
    Hc7cCopies "HC7c-copies" "HC7c" "an equal standard R2P2 request counts as a new one, however soon it arrives",
    Hc7cElected "HC7c-elected" "HC7c" "a new leader treats late duplicates of requests from earlier terms as new requests",
    Hc7cWaited "HC7c-waited" "HC7c" "how long a copy waited to be ordered does not count",
    Hc7dEarly "HC7d-early" "HC7d" "a retry of a logged but unapplied request is refused",
    Hc7dShort "HC7d-short" "HC7d" "intake stores an applied request again",
    Hc7eStamp "HC7e-stamp" "HC7e" "a new leader's stamps come from its own clock",
    Hc8Age "HC8-age" "HC8" "truncation makes a body young again",
    Hc9aFirst "HC9a-first" "HC9a, HC2a" "an aggregator commits entries of older terms, and nodes believe it",
    Hc9bRound "HC9b-round" "HC9b" "an aggregator's commit notification counts as the followers' replies to a round",
    Hc9cOrder "HC9c-order" "HC9c" "an aggregator follows whichever order came last",
    Hc9aTicket "HC9a-ticket" "HC9a" "an acknowledgement shows the aggregator the last index of the append, whatever is acknowledged",
    Hc11aVote "HC11a-vote" "HC11a" "a vote counts for any incarnation of its node ID",
    Hc11aSilent "HC11a-silent" "HC11a" "a new incarnation replaces one that is still running",
    Hc11bNamed "HC11b-named" "HC11b" "an incarnation outside the configuration campaigns, votes and acknowledges",
    Hc11cBirth "HC11c-birth" "HC11c" "a bootstrap does not wait for members that have not replied",
    Hc11dEarly "HC11d-early" "HC11d" "a vote leaves before it is synced",
    Hc11dVote "HC11d-vote" "HC11d" "a node forgets its vote on restart, even with a disk",
    Hc11eTwo "HC11e-two" "HC11e" "a leader lets the next member stop before the previous one is back",
    Hc12Parked "HC12-parked" "HC12" "appends are parked without limit",
    Hc15Rename "HC15-rename" "HC15a" "a snapshot gets its name before its bytes are synced",
    Hc15Old "HC15-old" "HC15a" "stale contents of a reused file are read as new records",
    Hc15Torn "HC15-torn" "HC15b" "a torn write is treated as corruption",
    Hc15Damage "HC15-damage" "HC15b" "corruption is treated as the end of the log",
    Hc15Cut "HC15-cut" "HC15b" "a torn write is cut off without a sync",
    Hc15Found "HC15-found" "HC15b" "data that a killed process left is treated as synced",
    Hc15Again "HC15-again" "HC15c" "a sync that failed is tried again",
    E1 "E1" "HC17b" "the kernel's last index moves for an append that goes on to the socket",
    E2 "E2" "HC17a" "the BPF offload keeps its state while the replica changes term or drops a body",
    E3 "E3" "HC17d" "acknowledgements that complete no majority are dropped",
    E4 "E4" "HC17b" "the kernel acknowledges though its ring is full",
    E5 "E5" "HC17b" "the kernel acknowledges an append whatever stands before it",
    E6 "E6" "HC17c" "the kernel acknowledges for a node that has died",
    E7 "E7" "HC17a" "the ring is drained only when a packet comes to the socket",
    Hc6aShort "HC6a-short" "HC6a" "a session's entry lacks its client's floor",
    Hc7dRun "HC7d-run" "HC7d" "a retry that arrives before its entry is decided gets no reply",
    Hc17Late "HC17-late" "HC17a" "the BPF offload replies although its state was revoked after it inspected the packet",
    Hc2Steady "HC2-steady" "HC2, Raft 5.3" "after a term's first commit, one follower's acknowledgement commits",
}

impl Plant {
    /// Whether it only disables an optimization. Another check enforces the rule, so no violation may be found.
    #[must_use]
    pub const fn is_harmless(self) -> bool {
        matches!(self, Self::Hc7aFirst)
    }

    /// Whether it needs an order of events that random tests rarely produce. The model checker tries all orders.
    #[must_use]
    pub const fn is_for_model(self) -> bool {
        matches!(
            self,
            Self::H3
                | Self::H4
                | Self::H5
                | Self::Hc9bRound
                | Self::Hc9cOrder
                | Self::E1
                | Self::E7
        )
    }

    /// Calls `run` with this bug active on the calling thread.
    #[cfg(feature = "on")]
    pub fn during<T>(self, run: impl FnOnce() -> T) -> T {
        during(self as u8, run)
    }
}

/// More bugs that can be planted. [`Plant`] is frozen, so new ones are added here.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
#[repr(u8)]
pub enum Bug {
    /// A node that has a hint of the leader's death takes the lead without votes.
    FalseHint = 200,
    /// A node that has such a hint ranks candidates by id alone, and so votes for one that was cut off and lacks
    /// entries.
    HintInPartition,
    /// A cancelled request is reported as not executed, though it was.
    RefusalOfExecuted,
    /// A request of an ordered session is executed in the order of arrival.
    OutOfOrder,
    /// A snapshot does not record that a session is ordered.
    OrderNotInSnapshot,
    /// A client of an ordered session sends a write while an earlier read may still be retried.
    WritePassesRead,
    /// A client of an ordered session accepts the reply to a read that was executed before an earlier read.
    ReadPassesRead,
    /// The replier of a read fires the timers that are due.
    ReadFiresTimers,
    /// A snapshot omits the pending timers.
    SnapshotWithoutTimers,
    /// Cancelling a timer has no effect.
    CancelledTimerFires,
    /// The leader raises the service's version although a member lacks it.
    VersionRaisedEarly,
    /// A snapshot omits the events of the streams.
    SnapshotWithoutEvents,
    /// A listener gets an event before its entry is committed.
    EventBeforeCommit,
    /// A progress report overtakes events that are not sent yet.
    ProgressAheadOfEvents,
    /// A node drops events when it has sent them, without an acknowledgement in the log.
    RetentionOutsideLog,
    /// A node accepts a cursor from the cluster whose backup it restored.
    CursorAcrossRestore,
    /// The leader keeps choosing a replier whose replies do not reach the client.
    SameReplier,
    /// A follower never forwards a request that does not reach the leader.
    NoRelay,
    /// Long messages are sent whole on a path that drops them.
    NoHalves,
    /// A leader that cannot commit gives its followers no hint.
    StuckLeaderStays,
    /// A follower that lacks committed entries reports no stall.
    StallUnnoticed,
    /// The leader counts every voter, with or without its acknowledgements.
    EveryVoterCounts,
    /// A leader without any work reports a stall.
    IdleIsStall,
    /// A ReadIndex read needs only the word of a leader, and no majority.
    ReadWithoutMajority,
    /// A ReadIndex read is executed before the entries up to its index.
    ReadBeforeIndex,
    /// A leader gives its commit index for reads before it has committed an entry of its term.
    ReadAtNewLeader,
    /// A ReadIndex read is confirmed by a round that began before it arrived.
    ReadJoinsRound,
    /// The reply to an earlier read round counts for the current one.
    ReadTakesOldReply,
    /// A leader gives its commit index for reads, although an aggregator may have committed more.
    ReadIgnoresAggregator,
}

impl Bug {
    /// Whether this bug is active. Always false without the feature `on`.
    #[inline(always)]
    #[must_use]
    pub fn is_planted(self) -> bool {
        #[cfg(feature = "on")]
        return is_active(self as u8);
        #[cfg(not(feature = "on"))]
        false
    }

    /// Makes this the active bug of the process. `plant(None)` removes it.
    #[cfg(feature = "on")]
    pub fn plant(self) {
        ACTIVE.store(self as u8, Ordering::Relaxed);
    }

    /// Calls `run` with this bug active on the calling thread.
    #[cfg(feature = "on")]
    pub fn during<T>(self, run: impl FnOnce() -> T) -> T {
        during(self as u8, run)
    }
}

const _: () = assert!(Plant::ALL.len() <= Bug::FalseHint as usize);

/// Nothing is planted.
#[cfg(feature = "on")]
const NONE: u8 = u8::MAX;

#[cfg(feature = "on")]
static ACTIVE: AtomicU8 = AtomicU8::new(NONE);

#[cfg(feature = "on")]
std::thread_local! {
    static ACTIVE_ON_THREAD: Cell<u8> = const { Cell::new(NONE) };
}

#[cfg(feature = "on")]
#[inline]
fn is_active(bug: u8) -> bool {
    ACTIVE.load(Ordering::Relaxed) == bug || ACTIVE_ON_THREAD.get() == bug
}

#[cfg(feature = "on")]
fn during<T>(bug: u8, run: impl FnOnce() -> T) -> T {
    /// Removes the bug after a panic too.
    struct Restore(u8);
    impl Drop for Restore {
        fn drop(&mut self) {
            ACTIVE_ON_THREAD.set(self.0);
        }
    }
    let _restore = Restore(ACTIVE_ON_THREAD.replace(bug));
    run()
}

/// Whether this bug is active.
#[cfg(feature = "on")]
#[inline]
#[must_use]
pub fn is(plant: Plant) -> bool {
    is_active(plant as u8)
}

/// Whether this bug is active: never, in this build.
#[cfg(not(feature = "on"))]
#[inline(always)]
#[must_use]
pub const fn is(_: Plant) -> bool {
    false
}

/// Activates one bug in this process, or none. Call it before starting threads that check for bugs.
#[cfg(feature = "on")]
pub fn plant(plant: Option<Plant>) {
    ACTIVE.store(plant.map_or(NONE, |plant| plant as u8), Ordering::Relaxed);
}

/// Whether bugs can be planted in this build.
pub const CAN_PLANT: bool = cfg!(feature = "on");
