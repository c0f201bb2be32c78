//! The messages between a node and its runtime. Both crates compile this file.
//!
//! A message is a 32-bit length and a sequence of [`Record`]s, all little-endian. The node sends a message that ends
//! with a command, and the runtime answers with one that ends with [`DONE`].
//!
//! Commands arrive on standard input, which is a socket. Replies go to standard output if that is a pipe. Otherwise,
//! and from earlier runtimes, they go to the socket.
//!
//! A checkpoint contains the runtime that wrote it. Later nodes therefore talk to earlier runtimes, and the meaning of
//! an existing record must never change.
#![allow(dead_code, reason = "each side uses a part of the constants")]

use alloc::vec::Vec;

/// Nodes must run the same revision. A change that a server can observe needs new [`RULES`] instead of a new revision,
/// because logs of this one must stay replayable.
pub(crate) const REVISION: u64 = 2;
/// The most bytes that a connection holds in each direction.
pub(crate) const WINDOW: u64 = 256 << 10;
/// The unit in which files are hashed and preserved for a checkpoint.
pub(crate) const CHUNK: usize = 64 << 10;

// The description of the server, before `START`.
pub(crate) const ARGUMENT: u8 = 1;
pub(crate) const ENVIRONMENT: u8 = 2;
/// `a` is a port.
pub(crate) const PORT: u8 = 3;
/// The path of the data directory. `a` is one of the three values that follow.
pub(crate) const DATA_DIRECTORY: u8 = 4;
pub(crate) const DATA_EMPTY: u64 = 0;
pub(crate) const DATA_FROM_HOST: u64 = 1;
/// The content is in [`EXPORT_DIRECTORY`].
pub(crate) const DATA_EXPORTED: u64 = 2;
/// `a` has the features of `cpuid` leaves 1 (low half) and 7 (high half). `b` is 1 if `cpuid` is not intercepted.
pub(crate) const CPU: u8 = 5;
/// `a` and `b` are the hashes of output and calls to continue from.
pub(crate) const HASHES: u8 = 6;
/// `a` is 1 to report each call, and `b` is 1 to report each [`FACT`]. The bytes are `[1]` if the node answers
/// each [`QUERY`].
pub(crate) const REPORT: u8 = 7;

// Inputs and outputs. `a` is the connection, where there is one.
/// `b` has the server's port, and the client's port from bit 16. The bytes are the client's IP address.
pub(crate) const OPEN: u8 = 16;
pub(crate) const DATA: u8 = 17;
pub(crate) const END: u8 = 18;
pub(crate) const CLOSED: u8 = 19;
/// The receiver has taken `b` bytes in total.
pub(crate) const OFFSET: u8 = 20;
pub(crate) const SIGNAL: u8 = 21;
pub(crate) const SEED: u8 = 22;
/// `a` is the Unix time in microseconds.
pub(crate) const DATE: u8 = 23;
pub(crate) const LOG: u8 = 24;
pub(crate) const NOTICE: u8 = 25;
/// `a` has the number, and the thread from bit 32. `b` is the result. The bytes are the hash of calls.
pub(crate) const CALL: u8 = 26;
/// The server has seen a host file. `a` is one of the three values that follow, `b` a hash, and the bytes the path.
pub(crate) const FACT: u8 = 27;
pub(crate) const FACT_METADATA: u64 = 0;
pub(crate) const FACT_CONTENT: u64 = 1;
pub(crate) const FACT_LISTING: u64 = 2;
/// A file of a checkpoint. `a` is its inode and `b` its size. The bytes are its hash, if that is known.
pub(crate) const FILE: u8 = 28;
/// A checkpoint has the memory of process `a`.
pub(crate) const PROCESS: u8 = 29;
/// The TCP ports on which the server listens have changed. The bytes have all of them, as 16-bit numbers.
pub(crate) const LISTENING: u8 = 30;
/// A message of its own during a command, which asks about a host file. `a` and the bytes are those of a [`FACT`].
///
/// The node sends [`UNREADABLE`], or chunks that each follow their 64-bit length and end with an empty one. All but the
/// last chunk with bytes have the size [`CHUNK`]. Metadata is the mode (8), the size (8) and a link's target. A listing
/// is the sorted [`names`].
pub(crate) const QUERY: u8 = 31;
pub(crate) const UNREADABLE: u64 = u64::MAX;
/// The bytes are an absolute path of the server.
pub(crate) const PATH: u8 = 32;
/// The mode `a` (or 0) and the modification time `b` in nanoseconds of an entry of the data directory. The bytes are
/// its path below that directory, which is empty or begins with a slash. [`EXPORT`] returns them, and [`START`] applies
/// them.
pub(crate) const ATTRIBUTES: u8 = 37;
/// Before [`START`], two such paths that are hard links to one file. The first has the length `a`.
pub(crate) const LINK: u8 = 38;
/// Before [`START`]: nothing else uses the files in [`EXPORT_DIRECTORY`], so the runtime need not copy them.
pub(crate) const ADOPT: u8 = 39;
/// The argument of [`PUT`]. `a` is the mode or `u64::MAX`. The bytes are such a path of length `b`, and the content.
pub(crate) const NEW_FILE: u8 = 40;
/// The result of [`PUT`]. `a` is 1 if it has replaced a file. After a refusal, the bytes are the reason.
pub(crate) const PUT_RESULT: u8 = 41;
/// Before `START`, `a` selects the rules of the system calls. Without it, they are those of release 0.2.0.
pub(crate) const RULES: u8 = 43;
pub(crate) const RULES_CORRECTED: u64 = 3;
/// The corrected rules, on a read-only image. Only the data directory and each [`SCRATCH`] are writable.
pub(crate) const RULES_IMAGE: u64 = 4;
/// `a` and `b` are the limits on memory and on disk space in bytes, or 0. The original rules ignore it.
pub(crate) const LIMITS: u8 = 44;
/// The [`CLOSED`] that follows is a reset.
pub(crate) const RESET: u8 = 45;
/// Before `START` under [`RULES_IMAGE`], the absolute path of a writable directory. It is created if it is missing.
pub(crate) const SCRATCH: u8 = 47;

// Commands.
/// Starts the server, or starts it again on the same files. `a` is the log time in microseconds.
pub(crate) const START: u8 = 48;
/// `a` is the log time in microseconds. `b` is 1 to record the step for an [`ABORT`].
pub(crate) const RUN: u8 = 49;
/// Freezes the state for the directory `checkpoint-{a}`.
pub(crate) const CHECKPOINT: u8 = 50;
/// Writes the data directory to [`EXPORT_DIRECTORY`]. A [`DATA_DIRECTORY`] before it selects another one.
pub(crate) const EXPORT: u8 = 51;
/// Rebuilds the processes from `heap` and `memory-{process}`. It is the first command after a restore.
pub(crate) const RESTORE: u8 = 52;
/// `a` is the next deadline or `u64::MAX`. `b` has the three flags that follow, and the wait status from bit 8. The
/// bytes are the hash of output, the hash of calls, and the host's ID of the first process. Under the corrected
/// [`RULES`], the use of memory and of disk space follow.
pub(crate) const DONE: u8 = 53;
pub(crate) const IS_LISTENING: u64 = 1;
pub(crate) const HAS_EXITED: u64 = 2;
/// The runtime knows [`LIST_CHANGED`]. An earlier one would run the server instead.
pub(crate) const LISTS_CHANGED: u64 = 4;
/// Returns a [`PATH`] for each file and link that is in the data directory, or that the server has created, written or
/// moved. It leaves out everything at or below each [`PATH`] and [`DATA_DIRECTORY`] of the message. It does the same
/// for each [`SCRATCH`], except for what the symbolic links in that data directory lead to.
pub(crate) const LIST_CHANGED: u8 = 54;
/// Kills the server, and removes its shared memory. If `a` is 1, it also undoes the preceding [`RUN`].
pub(crate) const ABORT: u8 = 55;
/// Further flags of [`DONE`]. The next [`RUN`] can be undone, and this one was ended by the signal [`INTERRUPT`].
pub(crate) const CAN_UNDO: u64 = 8;
pub(crate) const IS_INTERRUPTED: u64 = 16;
/// `SIGUSR2`, for the whole process group. It has no effect unless it meets the server's own code.
pub(crate) const INTERRUPT: u8 = 12;
/// Creates or replaces a file in the data directory. `a` is the Unix time in microseconds. The runtime of release 0.2.0
/// lacks it.
pub(crate) const PUT: u8 = 59;

/// A directory in the runtime's work directory.
pub(crate) const EXPORT_DIRECTORY: &str = "export";

/// One item of a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub(crate) kind: u8,
    pub(crate) a: u64,
    pub(crate) b: u64,
    pub(crate) bytes: &'a [u8],
}

/// Appends a record. Its bytes are shorter than 4 GiB.
pub(crate) fn put(out: &mut Vec<u8>, kind: u8, a: u64, b: u64, bytes: &[u8]) {
    let mut header = [kind; 21];
    header[1..9].copy_from_slice(&a.to_le_bytes());
    header[9..17].copy_from_slice(&b.to_le_bytes());
    header[17..].copy_from_slice(&(bytes.len() as u64).to_le_bytes()[..4]);
    out.extend_from_slice(&header);
    out.extend_from_slice(bytes);
}

/// The complete records at the start of `rest`.
pub(crate) fn records(mut rest: &[u8]) -> impl Iterator<Item = Record<'_>> {
    core::iter::from_fn(move || {
        let (header, tail) = rest.split_first_chunk::<21>()?;
        let len = u32::from_le_bytes(*header.last_chunk()?) as usize;
        let bytes;
        (bytes, rest) = tail.split_at_checked(len)?;
        Some(Record { kind: header[0], a: word(&header[1..]), b: word(&header[9..]), bytes })
    })
}

/// The names of a listing, which NUL bytes separate.
pub(crate) fn names(listing: &[u8]) -> impl Iterator<Item = &[u8]> {
    listing.split(|&byte| byte == 0).filter(|name| !name.is_empty())
}

/// The first eight bytes as a number. Missing bytes count as zero.
pub(crate) fn word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(&eight) => u64::from_le_bytes(eight),
        None => bytes.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte)),
    }
}

/// Adds a value to a hash. The hash detects accidents, and not attacks.
pub(crate) fn mix(hash: u64, value: u64) -> u64 {
    let product = (hash.rotate_left(23) ^ value ^ 0x5bd1_e995).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ product >> 32
}

/// Adds bytes and their number to a hash.
pub(crate) fn mix_bytes(mut hash: u64, bytes: &[u8]) -> u64 {
    let (blocks, rest) = bytes.as_chunks::<32>();
    if !blocks.is_empty() {
        // The CPU computes the four lanes in parallel.
        let mut lanes = [0, 1, 2, 3];
        for block in blocks {
            for (lane, &eight) in lanes.iter_mut().zip(block.as_chunks().0) {
                *lane = mix(*lane, u64::from_le_bytes(eight));
            }
        }
        hash = lanes.into_iter().fold(hash, mix);
    }
    mix(rest.chunks(8).map(word).fold(hash, mix), bytes.len() as u64)
}

/// Whether all bytes are zero.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(256).all(|part| part.iter().fold(0, |any, byte| any | byte) == 0)
}

/// The hash of [`FACT_METADATA`]. A file that is missing, or that the server cannot see, has the hash 0.
pub(crate) fn metadata_hash(mode: u32, size: u64, link_target: &[u8]) -> u64 {
    match mode & 0o170_000 {
        0o040_000 => 1,
        0o100_000 => mix(u64::from(mode & 0o777), size),
        0o120_000 => mix_bytes(2, link_target),
        _ => 0,
    }
}
