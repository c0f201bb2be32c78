//! The driver of the BPF offload program that replies for a replica between its turns.
//!
//! The program is `deputy.bpf.c`, and [`hovercraft::deputy`] describes its behaviour. One 64-bit word, the gate,
//! determines which side owns the offload state and the packet ring. Neither side ever waits for the other.
//!
//! ```text
//!   0 ──lend──► OPEN + n ──program reads──► OPEN + BUSY + n ──keeps──► OPEN + n + 1
//!   ▲              │ recall                       │ recall
//!   └──────────────┴────── packet passes ─────── BUSY
//! ```
//!
//! Invariants:
//! - G1. The program keeps a packet with one compare-and-swap, which fails after a recall. It replies only after that
//!   succeeds.
//! - G2. The offload state is written only while the gate is 0. It is read only under `BUSY`, which one core holds at a
//!   time.

use core::net::SocketAddr;
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::io;
use std::sync::Arc;

use dataplane::bpf::{self, Hook, Object, Program, include_bytes_aligned, word_of};
use hovercraft::deputy::{LEASE, Mandate, RING};
use hovercraft::entry::ENTRY_LEN;
use hovercraft::wire::{ENTRIES_MAX, HEAD_LEN};
use zerocopy::IntoBytes;

use crate::nanoseconds;

const OPEN: u64 = 0x100;
const BUSY: u64 = 0x200;

// Word offsets in `struct post`.
const OWN: usize = 0;
const GATE: usize = 1;
const UNTIL: usize = 2;
const OFFLOAD_STATE: usize = 6;
const KEPT: usize = OFFLOAD_STATE + Mandate::WORDS;
/// The size of a packet in the ring, in words. Its sender and its length precede it.
const PACKET: usize = (HEAD_LEN + ENTRIES_MAX * ENTRY_LEN) / 8;
const REACHED: usize = KEPT + RING * (2 + PACKET);

/// The counters of the program on a leader, by name and index in [`Program::shared`].
pub const QUORUM_TOTALS: &[(&str, usize)] = &[("acks_kept", 3), ("quorums", 4)];
/// The counters of the program on a follower.
pub const FAST_ACK_TOTALS: &[(&str, usize)] = &[("fast_acks", 5)];

static OBJECT: Object = Object {
    bytes: include_bytes_aligned!("deputy.bpf.o"),
    functions: &[("deputy", Hook::Ingress)],
    words: REACHED + 1,
};

/// Whether the program of a [`Gate`] has seen a datagram for its address since the last call. It sees none behind
/// another tc program that ends the chain.
#[must_use]
pub fn was_reached(program: &Program) -> bool {
    program.shared().get(REACHED).is_some_and(|word| word.swap(0, Relaxed) != 0)
}

/// The process's side of the gate.
#[derive(Debug)]
pub struct Gate {
    program: Arc<Program>,
    packet: [u64; PACKET],
}

impl Gate {
    /// Attaches the program for packets to this address. The gate starts closed.
    ///
    /// # Errors
    ///
    /// The kernel rejected the program.
    pub fn attach(own: SocketAddr) -> io::Result<Self> {
        let program = Arc::new(Program::attach(&OBJECT, own.ip())?);
        program.shared()[OWN].store(word_of(own), Relaxed);
        Ok(Self { program, packet: [0; PACKET] })
    }

    /// The program, for reading its counters.
    #[must_use]
    pub fn program(&self) -> &Arc<Program> {
        &self.program
    }

    /// Opens the gate for [`LEASE`], unless the program is still reading the previous offload state (G2).
    pub fn lend(&mut self, mandate: &Mandate) {
        let shared = self.program.shared();
        if shared[GATE].load(Acquire) != 0 {
            return;
        }
        for (place, &word) in shared[OFFLOAD_STATE..].iter().zip(mandate.words()) {
            place.store(word, Relaxed);
        }
        shared[UNTIL].store(nanoseconds(bpf::now() + LEASE), Relaxed);
        shared[GATE].store(OPEN, Release);
    }

    /// Closes the gate and passes the kept packets to `take`, oldest first. Returns their number.
    pub fn recall(&mut self, mut take: impl FnMut(SocketAddr, &[u8])) -> usize {
        let shared = self.program.shared();
        let [.., count] = shared[GATE].fetch_and(BUSY, AcqRel).to_be_bytes();
        for kept in shared[KEPT..].chunks(2 + PACKET).take(count.into()) {
            let [_, _, a, b, c, d, high, low] = kept[0].load(Relaxed).to_be_bytes();
            let words = usize::try_from(kept[1].load(Relaxed) / 8).map_or(0, |len| len.min(PACKET));
            for (word, place) in self.packet[..words].iter_mut().zip(&kept[2..]) {
                *word = place.load(Relaxed);
            }
            let from = SocketAddr::from(([a, b, c, d], u16::from_be_bytes([high, low])));
            take(from, self.packet[..words].as_bytes());
        }
        count.into()
    }
}

/// A reader of the counters may keep the program attached after the replica is gone.
impl Drop for Gate {
    fn drop(&mut self) {
        self.recall(|_, _| {});
    }
}
