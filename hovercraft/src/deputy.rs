//! The deputy: a program in the kernel that stands in for a replica between two of its turns (design HC17; Electrode, NSDI 2023).
//!
//! ```text
//!   turn ends ── Replica::mandate ──► deputy: keeps packets in a ring ── Replica::receive_kept ──► next turn begins
//! ```
//!
//! A leader's deputy keeps acknowledgements until one completes a majority; a follower's keeps an append and acknowledges it. The program is
//! `hovercraft/kernel`. [`Deputy`] is the same as a value, for simulator and model; a test holds both to the same packets.
//!
//! Invariants:
//! - Y1. A replica is given no input while its mandate is out, and what the ring has before any other (HC17a).
//! - Y2. A packet is kept, or passes as it came; nothing is acknowledged that is not in the ring (HC17b).

use core::net::SocketAddr;
use core::time::Duration;

use raft_core::ids::NodeId;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

use crate::store::BodyKey;

mod twin;

pub use twin::{Deputy, Verdict};

/// Packets that the ring holds.
pub const RING: usize = 32;

/// Bodies that a mandate names, at most: those that have waited longest.
pub const NAMES_MAX: usize = 64;

/// A mandate is void after so long: the deputy of a process that stands still falls silent.
pub const LEASE: Duration = Duration::from_millis(50);

/// What a deputy may be asked to do.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Duties {
    /// For a leader: to wait for the quorum.
    pub quorum: bool,
    /// For a follower: to acknowledge.
    pub fast_ack: bool,
}

/// All that a deputy knows; `struct mandate` of the program.
#[derive(Clone, Debug, Eq, FromBytes, Hash, Immutable, IntoBytes, PartialEq)]
#[repr(C)]
pub struct Mandate {
    /// 1 for a leader, 0 for a follower.
    pub leads: u64,
    /// What a packet has to bear, as the next three.
    pub cluster_id: u64,
    /// Of the configuration.
    pub epoch: u64,
    /// The replica's, and that of its last entry.
    pub term: u64,
    /// The newest that the replica has opened or heard.
    pub round: u64,
    /// The term's first index.
    pub first_of_term: u64,
    /// The replica's commit index; of a follower, with the entries behind it that others answer: news of these does not wake it.
    pub commit: u64,
    /// Where the log ends, with what is in the ring.
    pub last: u64,
    /// Up to which index it has room.
    pub last_max: u64,
    /// Followers that hold more than is committed, one bit for each id.
    pub counted: u64,
    /// How many more of them make a majority; 0 once the leader was woken.
    pub lacking: u64,
    /// For an acknowledgement's head: the replica's id.
    pub id: u64,
    /// Its last four words: log time, incarnation, applied index, protocol.
    pub signature: [u64; 4],
    /// By id, whose packets may be kept, as [`peer`] has them; zeros for others.
    pub peers: [[u64; 2]; NodeId::MAX_NODES as usize],
    /// How many names count.
    pub named: u64,
    /// Bodies that the replica holds, as [`name`] has them.
    pub names: [[u64; 6]; NAMES_MAX],
}

impl Default for Mandate {
    fn default() -> Self {
        Self::new_zeroed()
    }
}

impl Mandate {
    /// Words of one.
    pub const WORDS: usize = size_of::<Self>() / 8;

    /// Those that count.
    #[must_use]
    pub fn words(&self) -> &[u64] {
        let all: &[u64; Self::WORDS] = zerocopy::transmute_ref!(self);
        &all[..Self::WORDS - 6 * (NAMES_MAX - self.names().len())]
    }

    fn names(&self) -> &[[u64; 6]] {
        &self.names[..usize::try_from(self.named).map_or(0, |named| named.min(NAMES_MAX))]
    }
}

/// A life and its address; nobody, for IPv6.
#[must_use]
pub fn peer(incarnation: u64, address: SocketAddr) -> [u64; 2] {
    let SocketAddr::V4(address) = address else { return [0; 2] };
    [incarnation, u64::from(address.ip().to_bits()) << 16 | u64::from(address.port())]
}

/// A body's whole id and its hash (HC6c).
#[must_use]
pub fn name(BodyKey { id, hash }: &BodyKey) -> [u64; 6] {
    let ip = id.client.ip.as_chunks().0;
    let [high, low] = [ip[0], ip[1]].map(u64::from_be_bytes);
    [*hash, id.session, id.number, high, low, id.client.port.into()]
}
