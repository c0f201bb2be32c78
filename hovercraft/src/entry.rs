//! The replica's log entries: a request's metadata and a reference to its body (design HC6).
//!
//! A [`Request`] is the command in `raft_core::entry::Payload::Command`. The body is stored separately, by ID and hash.
//! An entry never changes after the leader appends it, so every node makes the same decision when it applies the entry.

use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::entry::Command;
use raft_core::ids::NodeId;

use crate::access::CLUSTER;
use crate::wire::is_upgrade_level;

/// Bytes of an entry on the wire (design, section 5: at most 64).
pub const ENTRY_LEN: usize = 64;

/// The kind of a request.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum EntryKind {
    /// Changes state: every node executes it.
    Write,
    /// Changes nothing: its replier alone executes it (HC5).
    Read,
    /// Opens a session (HC7b).
    Open,
    /// Closes one.
    Close,
}

/// An entry that the leader appends for a state machine (HC23). The value is that of [`Request::above_floor`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ServiceEntry {
    Tick = 1,
    Configure = 2,
    /// A step of a restore (HC31). Any service has these entries. The values in between are protocol levels.
    Restore = 0x200,
}

/// This bit in the number of a [`ServiceEntry::Configure`] makes the change undoable (HC23a). Earlier releases put the
/// entry's index there, and never read it.
pub(crate) const UNDOABLE: u64 = 1 << 63;

/// A client's request as the leader ordered it.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Request {
    /// Session and number, or address and number. An opening has session 0 and its nonce for a number.
    pub id: RequestId,
    /// Where the answer goes; without a session it is `id.client`. An operator's address can have a mark (HC16f).
    pub client: ClientAddress,
    /// Whether the request and its reply use standard R2P2, without the session extension.
    pub plain: bool,
    /// What is to be done.
    pub kind: EntryKind,
    /// Hash of the body, keyed with the cluster's key (HC6b).
    pub hash: u64,
    /// Length of the body in bytes, below 2^24.
    pub len: u32,
    /// The client's floor is `id.number - above_floor`, the lowest number that is neither answered nor abandoned
    /// (wire.md 6). For a standard R2P2 write, the field instead bounds how late duplicates may have arrived (HC7c,
    /// `copies.rs`). It is 0 if clients retry such requests. An opening has the session's options here, and an upgrade
    /// entry its protocol level (HC14).
    pub above_floor: u16,
    /// Log time of this entry in microseconds (HC7e).
    pub stamp_us: u64,
    /// The node that answers (HC3).
    pub replier: NodeId,
    /// Its body travels inside the appends that carry it (mode `raft`); follows from `len`, not on the wire.
    pub inline: bool,
}

impl Request {
    /// The lowest number of the session that the client may still ask about.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.id.number.saturating_sub(self.above_floor.into())
    }

    /// Whether every node executes it: all but reads.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.kind != EntryKind::Read
    }

    /// The protocol level that this entry puts in force, if it is an upgrade entry (HC14). Such an entry is an opening
    /// whose client is the cluster. On the wire it has a kind of its own, which earlier releases reject.
    #[inline]
    pub(crate) fn upgrade_level(&self) -> Option<u16> {
        let is_own = self.kind == EntryKind::Open && self.client == CLUSTER;
        (is_own && is_upgrade_level(self.above_floor)).then_some(self.above_floor)
    }

    /// What this entry does for a state machine, if it is such an entry. It has the form of an upgrade entry, and its
    /// own kind on the wire.
    #[inline]
    pub(crate) fn service_entry(&self) -> Option<ServiceEntry> {
        let is_own = self.kind == EntryKind::Open && self.client == CLUSTER;
        let is_it = |what: &ServiceEntry| is_own && *what as u16 == self.above_floor;
        [ServiceEntry::Tick, ServiceEntry::Configure, ServiceEntry::Restore].into_iter().find(is_it)
    }

    /// Whether the body of this entry is a client access list (HC16d).
    #[doc(hidden)]
    #[must_use]
    pub fn is_access_list(&self) -> bool {
        self.client == CLUSTER && self.upgrade_level().is_none() && self.service_entry().is_none()
    }
}

impl Command for Request {
    fn wire_len(&self) -> usize {
        let body = if self.inline { self.len as usize } else { 0 };
        ENTRY_LEN + body
    }
}
