//! The packet counters of the P4 program. Each group has its own.

/// One counter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Counter {
    /// The name that `hovercraft-ctl switch bmv2 --counters` prints.
    pub name: &'static str,
    /// The counter array in the P4 program.
    pub array: &'static str,
    /// A `what_t` or a `way_t` of `p4/common/headers.p4`.
    kind: u8,
}

impl Counter {
    /// Its index in the array for a group. Groups are numbered from 1.
    #[must_use]
    pub fn index(&self, group: u8) -> u32 {
        u16::from_be_bytes([group, self.kind]).into()
    }
}

const fn received(name: &'static str, kind: u8) -> Counter {
    Counter { name, array: "core.received.packets", kind }
}

const fn sent(name: &'static str, kind: u8) -> Counter {
    Counter { name, array: "leaving.sent.packets", kind }
}

/// The counters of packets that arrive at a group's address, and then those of packets that leave.
pub const COUNTERS: &[Counter] = &[
    received("ignored", 0),
    received("configures", 1),
    received("appends", 2),
    received("acks", 3),
    received("recounts", 4),
    received("feedback", 5),
    received("short_requests", 6),
    received("first_packets", 7),
    received("later_packets", 8),
    sent("answers", 1),
    sent("routed", 2),
    sent("aggregate_copies", 3),
    sent("append_copies", 4),
    sent("request_copies", 5),
];
