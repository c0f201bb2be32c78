//! Detects requests from clients of another cluster that shares the multicast address.
//!
//! A session ID is the log index of its opening XOR the cluster ID (HC7b), which is 64 random bits. XOR with this
//! cluster's ID turns one of its own sessions back into an index that this log has reached. For another cluster's
//! session, the result is an index XOR both IDs, which is far out of range.
//!
//! Invariants:
//! - G1. No session of this cluster is classified as foreign, even if this node's log lags. The leader may be `AHEAD`
//!   entries ahead of the last index that this node knows.
//! - G2. All sessions of another cluster are classified alike, because the upper bits of the two IDs decide. One in
//!   four billion pairs of clusters passes the test. Its requests are then ordered, and refused on apply like those of
//!   any unknown session.
//! - G3. A session from before this cluster lost all state looks foreign, because no node remembers the old cluster ID.
//!   So foreign requests are not ignored forever. A unicast request is from this node's client and is refused. A
//!   multicast retry has had no reply and is refused too. A client that tracks the members accepts refusals only from
//!   them.
//! - G4. Opening requests and requests without a session identify no cluster, and are accepted.

use raft_core::ids::LogIndex;

/// How far a leader may be ahead of the last index that a node knows: an hour at a million entries/s.
const AHEAD: u64 = 1 << 32;

/// How a request arrived.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Asked {
    /// Its session; 0 without one.
    pub session: u64,
    /// Whether it was sent to the multicast group instead of this node's address.
    pub group: bool,
    /// Whether the client marked it as a retry.
    pub repeats: bool,
}

/// What to do with a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// It may belong to this cluster.
    Take,
    /// It is foreign, and another cluster may be answering it. It is neither ordered nor refused.
    Leave,
    /// It is foreign, and no other cluster may reply. It is refused as "unknown session" without a log entry. Only the
    /// leader refuses a multicast request.
    Refuse,
}

/// Whether the cluster with this ID may have opened `session`. `heard` is the last index that this node knows from its
/// own log or from any leader message.
#[inline]
#[must_use]
pub fn is_ours(session: u64, cluster_id: u64, heard: LogIndex) -> bool {
    session ^ cluster_id <= heard.to_wire().saturating_add(AHEAD)
}

/// What a node of the cluster with this id does with a request; `heard` as in [`is_ours`].
#[inline]
#[must_use]
pub fn judge(asked: Asked, cluster_id: u64, heard: LogIndex) -> Verdict {
    let Asked { session, group, repeats } = asked;
    if session == 0 || is_ours(session, cluster_id, heard) {
        Verdict::Take
    } else if group && !repeats {
        Verdict::Leave
    } else {
        Verdict::Refuse
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: u64 = 0x0123_4567_89AB_CDEF;
    const THEIRS: u64 = 0x0123_4567_FFFF_0000;

    fn heard(index: u64) -> LogIndex {
        LogIndex::from_wire(index)
    }

    #[test]
    fn g1_every_session_of_the_log_is_ours_also_where_the_leader_is_ahead() {
        for opened in [1, 3, 70_000, 1 << 40] {
            assert!(is_ours(opened ^ OURS, OURS, heard(opened)));
            assert!(is_ours(opened ^ OURS, OURS, heard(opened.saturating_sub(AHEAD))));
        }
        assert!(is_ours(3 ^ OURS, OURS, LogIndex::ZERO), "a node that has heard nothing yet");
        assert!(!is_ours((AHEAD + 8) ^ OURS, OURS, heard(7)));
        assert!(is_ours(!OURS, OURS, heard(u64::MAX)), "no overflow");
    }

    #[test]
    fn g2_the_upper_bits_of_both_ids_decide_for_all_sessions_of_a_stranger() {
        for (theirs, passes) in [(THEIRS, true), (OURS ^ 1 << 33, false), (!OURS, false)] {
            for opened in [1, 2, 1 << 20, 1 << 31] {
                let found = is_ours(opened ^ theirs, OURS, heard(1 << 20));
                assert_eq!(found, passes, "{theirs:#x} {opened}");
            }
        }
    }

    #[test]
    fn g3_g4_who_asks_us_alone_or_again_is_told_and_an_opening_is_taken() {
        let judged =
            |session, group, repeats| judge(Asked { session, group, repeats }, OURS, heard(100));
        let foreign = 9 ^ !OURS;
        assert_eq!(judged(foreign, true, false), Verdict::Leave);
        assert_eq!(judged(foreign, true, true), Verdict::Refuse);
        assert_eq!(judged(foreign, false, false), Verdict::Refuse);
        for (group, repeats) in [(true, false), (true, true), (false, false)] {
            assert_eq!(judged(9 ^ OURS, group, repeats), Verdict::Take);
            assert_eq!(judged(0, group, repeats), Verdict::Take);
        }
    }
}
