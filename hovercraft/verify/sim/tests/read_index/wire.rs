//! The messages of a read round, byte by byte (wire.md 2).

use hovercraft::wire::{Encoder, Occupancy, PACKET_MAX};

use super::*;

/// A message from incarnation 9 of node 2 in cluster 5. `fields` are those from the epoch to the round.
fn message(r2p2_type: u8, kind: u8, fields: [u64; 7]) -> Vec<u8> {
    let front = [0xCC, 8, r2p2_type << 4 | 1, 0xC0, 0, 0, 0, 1, 1, kind, 0, 2, 0, 0, 0, 0];
    let numbers = [&[5][..], &fields, &[0, 9, 0, 6]].concat();
    front.into_iter().chain(numbers.into_iter().flat_map(u64::to_be_bytes)).collect()
}

fn parsed(bytes: &[u8]) -> Option<Notice> {
    let (head, notice) = parse_notice(bytes, None)?;
    let mut packet = [0; PACKET_MAX];
    let len = Encoder::new(None).notice(&mut packet, &head, notice);
    assert_eq!(packet[..len], *bytes);
    Some(notice)
}

#[test]
fn a_query_and_its_reply_have_the_documented_fields_and_no_others() {
    assert_eq!(parsed(&message(5, 33, [0, 0, 0, 0, 0, 0, 77])), Some(Notice::ReadQuery(77)));
    let Some(Notice::ReadReply(it)) = parsed(&message(6, 34, [2, 3, 40, 0, 0, 38, 77])) else {
        panic!("no reply")
    };
    let indexes = [it.epoch, it.index, it.commit].map(|index| index.to_wire());
    assert_eq!((it.number, it.term.to_wire(), indexes), (77, 3, [2, 40, 38]));
    assert_eq!(parsed(&message(5, 33, [0, 3, 0, 0, 0, 0, 77])), None);
    assert_eq!(parsed(&message(6, 34, [2, 3, 1 << 62, 0, 0, 38, 77])), None);
}

#[test]
fn the_messages_of_a_retry_check_have_the_documented_fields_and_no_others() {
    let check = |r2p2_type, kind, flags: u16| {
        let mut bytes = message(r2p2_type, kind, [0, 0, 0, u64::MAX, 0, 0, 77]);
        bytes[13] = 3;
        bytes[14..16].copy_from_slice(&flags.to_be_bytes());
        parsed(&bytes)
    };
    let Some(Notice::RetryQuery(query)) = check(5, 36, 0) else { panic!("no query") };
    for (flags, occupancy) in [
        (0, Occupancy::Free),
        (4, Occupancy::Occupied),
        (2_048, Occupancy::Blocked),
        (2_052, Occupancy::Delayed),
    ] {
        assert_eq!(check(6, 37, flags), Some(Notice::RetryReply(query, occupancy)));
    }
    assert_eq!([check(5, 36, 4), check(6, 37, 1)], [None, None]);
    assert_eq!(parsed(&message(5, 36, [0, 3, 0, 1, 0, 0, 77])), None);
}
