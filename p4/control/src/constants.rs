//! Generates `p4/common/constants.p4` from the protocol crates: constants, and the table entries derived from them.

use core::fmt::Write as _;

use hovercraft::wire::{SLOTS_MAX, SWITCH_NUMBERS, Ticket};
use r2p2::header::{HEADER_LEN, MAGIC, MessageKind, PACKETS_MAX, Policy};
use r2p2::refusal::PLAIN_DROP;

/// Maximum number of groups per switch. Groups are numbered from 1.
pub const GROUPS: u32 = 16;
/// The multicast group of all ports.
pub const EVERYWHERE: u16 = 1;
/// The multicast group for unicast frames to hosts that are not listed.
pub(crate) const UNLISTED: u16 = 2;
/// Add a group's number to this to get the multicast group of its members.
pub const FIRST_OF_MEMBERS: u16 = 16;
/// Add a group's number to this to get the multicast group for its clients' requests.
pub const FIRST_OF_CLIENTS: u16 = 64;

/// The contents of the file.
#[must_use]
pub fn text() -> String {
    let mut text = String::from(
        "// Generated from the Rust crates by `cargo run -p switch-conformance -- constants p4/common/constants.p4`; a test keeps it fresh.\n\n",
    );
    let mut define = |name: &str, value: u64| {
        let _ = writeln!(text, "#define {name} {value}");
    };
    for (name, value) in SWITCH_NUMBERS {
        define(name, value);
    }
    define("R2P2_MAGIC", MAGIC.into());
    define("R2P2_SIZE", HEADER_LEN as u64);
    define("R2P2_WHOLE", WHOLE.into());
    define("R2P2_FIXED", Policy::Fixed as u64);
    define("R2P2_DROP", MessageKind::Drop as u64);
    define("R2P2_NODE_REQUEST", MessageKind::RaftRequest as u64);
    define("R2P2_NODE_REPLY", MessageKind::RaftReply as u64);
    define("R2P2_NODE_MESSAGE", MessageKind::RaftMessage as u64);
    define("REFUSAL", u32::from_be_bytes(PLAIN_DROP).into());
    define("NOT_DUE", u32::MAX.into());
    define("UNREACHED", u64::from(Ticket::LAST) + 1);
    define("NOBODY", u8::MAX.into());
    define("GROUPS", u64::from(GROUPS) + 1);
    define("MEMBERS", u64::from(GROUPS) * SLOTS_MAX as u64 * 2);
    define("SERVERS", u64::from(GROUPS) * 16);
    define("HOSTS", 1_024);
    define("LONG", 1_024);
    define("EVERYWHERE", EVERYWHERE.into());
    define("UNLISTED", UNLISTED.into());
    for (name, rows) in [
        ("MESSAGES", messages()),
        ("PACKET_KINDS", packets()),
        ("QUORUMS", quorums()),
        ("HOLDERS", holders()),
        ("RECIPIENTS", recipients()),
    ] {
        let _ = write!(text, "\n#define {name}");
        rows.iter().for_each(|row| _ = write!(text, " \\\n    {row};"));
        text.push('\n');
    }
    text
}

/// Flags of a message of one packet.
const WHOLE: u8 = 0xC0;

/// Classifies messages between nodes. The keys are version, kind, type, upper half of the term, slot, order number,
/// index, and the top bits of epoch and previous index.
fn messages() -> Vec<String> {
    let mut rows = vec![
        "(VERSION, KIND_IN_SYSTEM, R2P2_NODE_MESSAGE, 0, 0, 0, _, _, _): is(WHAT_IN_SYSTEM)"
            .to_owned(),
        "(_, _, _, _, _, _, 0, _, _): is(WHAT_NOTHING)".to_owned(),
        "(_, _, _, _, _, _, UNREACHED, _, _): is(WHAT_NOTHING)".to_owned(),
        "(_, _, _, _, _, _, 0x80000000 &&& 0x80000000, _, _): is(WHAT_NOTHING)".to_owned(),
    ];
    for bit in [1, 2] {
        rows.push(format!("(_, _, _, _, _, _, _, {bit} &&& {bit}, _): is(WHAT_NOTHING)"));
        rows.push(format!("(_, _, _, _, _, _, _, _, {bit} &&& {bit}): is(WHAT_NOTHING)"));
    }
    // The leader's append already shows what the leader holds.
    for way in 1..=SLOTS_MAX {
        let leader = way - 1;
        rows.push(format!(
            "(_, KIND_ACK, _, _, {way}, {leader} &&& 0xf, _, _, _): is(WHAT_NOTHING)"
        ));
    }
    for voters in 1..=SLOTS_MAX {
        for way in 1..=voters {
            let leader = way - 1;
            rows.push(format!(
                "(VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, {way}, {:#x} &&& 0xf0, _, _, _): is(WHAT_ACK)",
                voters << 4
            ));
            rows.push(format!(
                "(VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, {way}, {:#x} &&& 0xff, _, _, _): is(WHAT_APPEND)",
                voters << 4 | leader
            ));
        }
    }
    rows.push(
        "(VERSION, KIND_CONFIGURE, R2P2_NODE_REQUEST, 0, 0, _, _, _, _): is(WHAT_ORDER)".to_owned(),
    );
    rows
}

/// Classifies packets from clients and repliers. The keys are magic, header size, type, policy, flags, packet order,
/// and length including the UDP header.
fn packets() -> Vec<String> {
    let (request, feedback) = (MessageKind::Request as u8, MessageKind::Feedback as u8);
    let (first, last) = (0x80, 0x40);
    let either = first | last;
    let mut rows = vec![
        format!(
            "(_, _, {request}, _, {first} &&& {either}, 0 &&& 0xfffe, _): asks(WHAT_NOTHING, 0)"
        ),
        format!("(_, _, {request}, _, 0 &&& {first}, 0, _): asks(WHAT_NOTHING, 0)"),
        format!("(_, _, {feedback}, _, _, _, 0x10 &&& 0xfff8): asks(WHAT_NOTHING, 0)"),
        format!(
            "(R2P2_MAGIC, R2P2_SIZE, {feedback}, {}, R2P2_WHOLE, _, _): asks(WHAT_FINISHED, 0)",
            Policy::Replicated as u8
        ),
    ];
    let extended = r2p2::extension::EXTENDED_LEN;
    for (policy, ordered) in [(Policy::Replicated as u8, 1), (Policy::Unrestricted as u8, 0)] {
        for size in [HEADER_LEN, extended] {
            let of = format!("R2P2_MAGIC, {size}, {request}, {policy} &&& 0xe");
            rows.extend([
                format!("({of}, {either} &&& {either}, 1, _): asks(WHAT_SINGLE, {ordered})"),
                format!(
                    "({of}, {first} &&& {either}, 0 &&& {}, _): asks(WHAT_FIRST, {ordered})",
                    !(PACKETS_MAX - 1)
                ),
                format!(
                    "({of}, {first} &&& {either}, {PACKETS_MAX}, _): asks(WHAT_FIRST, {ordered})"
                ),
                format!(
                    "({of}, 0 &&& {first}, 0 &&& {}, _): asks(WHAT_LATER, {ordered})",
                    !(PACKETS_MAX - 1)
                ),
            ]);
        }
    }
    rows
}

const _: () = assert!(PACKETS_MAX.is_power_of_two());

/// A3: one entry per majority. The keys are step, leader and floor, the number of voters, and which voters have the
/// index, in pairs.
fn quorums() -> Vec<String> {
    let mut rows = Vec::new();
    for voters in 1..=SLOTS_MAX {
        for set in 0..1_u32 << voters {
            if set.count_ones() as usize == voters / 2 + 1 {
                let pairs = (0..SLOTS_MAX).step_by(2).map(|place| match set >> place & 3 {
                    0 => ", _",
                    1 => ", 0 &&& 5",
                    2 => ", 0 &&& 3",
                    _ => ", 8",
                });
                rows.push(format!(
                    "(STEP_ACK, 8, {voters}{}): is_quorum()",
                    pairs.collect::<String>()
                ));
            }
        }
    }
    rows
}

/// A pair's code has one bit of four.
fn holders() -> Vec<String> {
    let row = |set: u32| {
        let pairs = (0..SLOTS_MAX).step_by(2).map(|place| (1 << (set >> place & 3)).to_string());
        format!("({}): are({set})", pairs.collect::<Vec<_>>().join(", "))
    };
    (0..1 << SLOTS_MAX).map(row).collect()
}

/// Ids are below 16.
fn recipients() -> Vec<String> {
    let row = |(way, id, bit): (&str, u32, u32)| {
        format!("({way}, {id}, {0:#x} &&& {0:#x}): is_recipient()", 1_u32 << bit)
    };
    let rows = (1..16).flat_map(|id| [("WAY_VOTERS", id, 16 + id), ("WAY_OTHERS", id, id)]);
    rows.map(row).collect()
}
