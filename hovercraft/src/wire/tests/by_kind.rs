//! The parser's entry points for frequent kinds return exactly what [`parse`] does.

use super::*;

/// Whether one of them accepts the packet.
fn is_taken(bytes: &[u8], key: Option<&MacKey>) -> bool {
    let (whole, mut read) = (parse(bytes, key), Vec::new());
    let by_kind = match Frequent::of(bytes) {
        Some(Frequent::Ack) => {
            parse_ack(bytes, key).map(|(head, ack)| (head, NodeMessage::Raft(ack.into())))
        }
        Some(Frequent::Aggregate) => {
            parse_aggregate(bytes, key).map(|(head, said)| (head, NodeMessage::Aggregate(said)))
        }
        Some(Frequent::Append) => parse_append(bytes, key, &mut read).map(|(head, message)| {
            assert!(message.entries.iter().eq(read));
            (head, message.into_message())
        }),
        None => {
            use NodeMessage::{Aggregate, Append, Raft};
            let is_frequent =
                matches!(whole, Ok((_, Raft(Message::Ack { .. }) | Append { .. } | Aggregate(_))));
            assert!(!is_frequent, "{whole:?}");
            return false;
        }
    };
    assert_eq!(by_kind, whole);
    by_kind.is_ok()
}

#[test]
fn with_any_byte_changed_and_at_any_length() {
    let (index, term, round) = (LogIndex::from_wire(7), Term::from_wire(2), Round::from_wire(3));
    let ack = Message::Ack { epoch: index, term, index, round };
    let append = Append {
        epoch: index,
        term,
        previous_index: index,
        previous_term: term,
        first_of_term: index,
        commit: index,
        round,
        count: 1,
        answer: true,
    };
    // A write of two bytes, of session 0 by number 0, all else zero.
    let mut entry = [0; ENTRY_LEN];
    (entry[50], entry[53]) = (0x21, 2);
    let applied = AppliedList::new(index, [7; SLOTS_MAX]);
    let said = Aggregate { epoch: index, term, index, voters: 3, applied };
    for key in [None, Some(MacKey::derive(&[1; 32]))] {
        let (encoder, key) = (Encoder::fast(key.clone()), key.as_ref());
        let append = |packet: &mut _, body: Option<&[u8]>| {
            let mut writer = encoder.append(packet, &head(), &append);
            writer.entry(&entries::read(&entry).unwrap());
            assert!(body.is_none_or(|body| writer.body(0, body)));
            writer.finish()
        };
        let mut packets = [[0; PACKET_MAX]; 4];
        let lens = [
            append(&mut packets[0], None),
            append(&mut packets[1], Some(b"hi")),
            encoder.raft(&mut packets[2], &head(), &ack),
            encoder.aggregate(&mut packets[3], &Head::default(), &said),
        ];
        for (len, packet) in lens.into_iter().zip(packets) {
            assert!((0..=PACKET_MAX).all(|cut| is_taken(&packet[..cut], key) == (cut == len)));
            for (at, change) in (0..len).flat_map(|at| (1..=255).map(move |change| (at, change))) {
                let mut bytes = packet;
                bytes[at] ^= change;
                assert!(!is_taken(&bytes[..len], key) || key.is_none(), "byte {at} under a MAC");
            }
        }
    }
}
