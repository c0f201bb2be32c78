//! The BPF offload: a kernel program that acts for a replica between two iterations of its loop (design HC17, after
//! Electrode, NSDI 2023).
//!
//! ```text
//!   iteration ends ──► offload program stores packets in a ring ──► next iteration starts
//! ```
//!
//! On a leader, the program holds back acknowledgements until one completes a majority. On a follower, it stores an
//! append and acknowledges it. The program is in `hovercraft/kernel`. [`Deputy`] is an equivalent Rust model for the
//! simulator and the model checker, and a test compares the two on the same packets. A `Mandate` is the offload state
//! that the replica lends to the program with `Replica::mandate`. The replica gets the stored packets through
//! `Replica::receive_kept`.
//!
//! Invariants:
//! - Y1. A replica gets no input while its offload state is lent out. Afterwards it gets the ring's packets before any
//!   others (HC17a).
//! - Y2. A packet is either stored or passed on unchanged. Only packets in the ring are acknowledged (HC17b).

use core::net::SocketAddr;
use core::time::Duration;

use raft_core::ids::NodeId;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

use crate::store::BodyKey;

mod twin;

pub use twin::{Deputy, Verdict};

/// Packets that the ring holds.
pub const RING: usize = 32;

/// Maximum number of bodies that the offload state lists. It lists those that have waited longest.
pub const NAMES_MAX: usize = 64;

/// The offload state expires after this time, so the program stops acting for a stalled process.
pub const LEASE: Duration = Duration::from_millis(50);

/// The enabled offload functions.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Duties {
    /// On a leader: wait for the quorum in the kernel.
    pub quorum: bool,
    /// On a follower: acknowledge in the kernel.
    pub fast_ack: bool,
}

/// The offload state. It mirrors `struct mandate` in the BPF program.
#[derive(Clone, Debug, Eq, FromBytes, Hash, Immutable, IntoBytes, PartialEq)]
#[repr(C)]
pub struct Mandate {
    /// 1 for a leader, 0 for a follower.
    pub leads: u64,
    /// The cluster ID. A packet must match it and the next three fields.
    pub cluster_id: u64,
    /// The configuration's epoch.
    pub epoch: u64,
    /// The replica's term, which is also the term of its last entry.
    pub term: u64,
    /// The newest round that the replica has opened or seen.
    pub round: u64,
    /// The term's first index.
    pub first_of_term: u64,
    /// The replica's commit index. On a follower it includes the following entries that other nodes answer, so their
    /// commit does not wake it.
    pub commit: u64,
    /// The last log index, including the entries in the ring.
    pub last: u64,
    /// The last index for which the log has capacity.
    pub last_max: u64,
    /// Followers that hold more than is committed, one bit for each id.
    pub counted: u64,
    /// How many more of them make a majority; 0 once the leader was woken.
    pub lacking: u64,
    /// The replica's ID, for the header of an acknowledgement.
    pub id: u64,
    /// That header's last four 64-bit fields: log time, incarnation, applied index and protocol.
    pub signature: [u64; 4],
    /// The peers whose packets may be stored, indexed by ID and encoded by [`peer`]. Other elements are zero.
    pub peers: [[u64; 2]; NodeId::MAX_NODES as usize],
    /// The number of valid elements in `names`.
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
    /// The size of the offload state in 64-bit words.
    pub const WORDS: usize = size_of::<Self>() / 8;

    /// The 64-bit words that are in use.
    #[must_use]
    pub fn words(&self) -> &[u64] {
        let all: &[u64; Self::WORDS] = zerocopy::transmute_ref!(self);
        &all[..Self::WORDS - 6 * (NAMES_MAX - self.names().len())]
    }

    fn names(&self) -> &[[u64; 6]] {
        &self.names[..usize::try_from(self.named).map_or(0, |named| named.min(NAMES_MAX))]
    }
}

/// Encodes an incarnation and its address. An IPv6 address yields a value that matches no peer.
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
