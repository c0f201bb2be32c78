//! The replicated state, its snapshots and its mirrors.

use r2p2::service::{NextPiece as _, RestoreError, SnapshotBytes, SnapshotReader};

use super::{CLUSTER, Service, follow, journal, with_events};
use crate::{EVENT_MAX, JOURNAL_MAX, KEY_MAX, StreamError, StreamOptions, StreamPieces, Streams};

fn bytes_of(mut pieces: StreamPieces) -> Vec<u8> {
    let (mut bytes, mut piece) = (Vec::new(), Vec::new());
    while pieces.next_piece(&mut piece) {
        bytes.append(&mut piece);
    }
    bytes
}

fn restore(bytes: &[u8]) -> Result<Streams, RestoreError> {
    let mut snapshot = SnapshotBytes::new(bytes.to_vec());
    let mut reader = SnapshotReader::new(&mut snapshot);
    let streams = Streams::read(&mut reader)?;
    reader.end().map(|()| streams)
}

#[test]
fn hc24a_streams_follow_the_model_and_clones_keep_their_state() {
    for seed in 0..20 {
        let mut service = Service::new(seed);
        let mut held = (service.streams.clone(), service.model.clone());
        for _ in 0..200 {
            service.apply_entry();
            service.model.assert_describes(&service.streams);
            // Half of the seeds share no segment, so that freed ones are reused.
            if service.index.is_multiple_of(15) && seed % 2 == 0 {
                held.1.assert_describes(&held.0);
                held = (service.streams.clone(), service.model.clone());
            }
        }
        assert!(service.model.openings.len() > 3, "seed {seed} reopens a stream");
    }
}

#[test]
fn a_restored_snapshot_continues_like_the_original() {
    for seed in 0..10 {
        let mut service = Service::new(seed);
        for _ in 0..30 {
            let (early, expected) = (service.streams.pieces(), bytes_of(service.streams.pieces()));
            (0..5).for_each(|_| service.apply_entry());
            assert_eq!(bytes_of(early), expected, "later writes do not change a snapshot");
            let bytes = bytes_of(service.streams.pieces());
            service.streams = restore(&bytes).unwrap();
            service.model.assert_describes(&service.streams);
            assert_eq!(bytes_of(service.streams.pieces()), bytes);
        }
    }
}

#[test]
fn a_snapshot_of_several_pieces_is_restored() {
    let indexes: Vec<_> = (1..10_000).collect();
    let streams = with_events(StreamOptions::newest(200_000), &indexes);
    let restored = restore(&bytes_of(streams.pieces())).unwrap();
    assert_eq!(restored.events(CLUSTER, 1).len(), 200_000 / 22);
    assert_eq!(restored.events(CLUSTER, 1), streams.events(CLUSTER, 1));
}

#[test]
fn a_snapshot_has_the_documented_bytes_and_a_corrupt_one_is_refused() {
    let numbers = |all: &[u64]| all.iter().flat_map(|it| it.to_be_bytes()).collect::<Vec<_>>();
    let event = |index| [&numbers(&[index])[..], b"\0\0\0\x01k\0\0\0\x01v"].concat();
    let stream = [numbers(&[1, 1, 44, 1, 0, 2, 2, 4]), event(5), event(6)].concat();
    let good = [numbers(&[1 << 30, 1, 0, 1]), stream.clone()].concat();
    assert_eq!(bytes_of(with_events(StreamOptions::newest(44), &[4, 5, 6]).pieces()), good);
    assert!(restore(&good).is_ok());

    for len in 0..good.len() {
        assert!(restore(&good[..len]).is_err(), "{len} bytes");
    }
    for (field, value, what) in [
        (1, u64::MAX, "a generation that can overflow"),
        (2, u64::MAX, "more closings than bytes"),
        (3, u64::MAX, "more streams than bytes"),
        (5, 0, "generation 0"),
        (5, 2, "a generation that was not issued"),
        (6, 43, "events above the capacity"),
        (7, 2, "an unknown retention"),
        (9, 0, "event number 0"),
        (9, u64::MAX, "an event number that can overflow"),
        (10, u64::MAX, "more events than bytes"),
        (11, 6, "an event older than a dropped one"),
        (12, 7, "a decreasing index"),
        (13, u64::MAX, "a key above the limit"),
    ] {
        let mut bad = good.clone();
        bad[8 * field..][..8].copy_from_slice(&value.to_be_bytes());
        assert!(restore(&bad).is_err(), "{what}");
    }
    let twice = [numbers(&[1 << 30, 1, 0, 2]), stream.clone(), stream].concat();
    assert!(restore(&twice).is_err(), "one ID twice");
}

#[test]
fn events_and_reservations_are_limited() {
    let mut streams = with_events(StreamOptions::newest(16 << 20), &[]);
    let long = vec![0; EVENT_MAX];
    assert_eq!(streams.room(1), EVENT_MAX);
    assert_eq!(streams.emit(1, 1, b"k", &[&long]), Err(StreamError::TooLong));
    assert_eq!(streams.emit(1, 1, &long[..=KEY_MAX], &[]), Err(StreamError::TooLong));
    assert_eq!(streams.emit(1, 1, &long[..KEY_MAX], &[&long[KEY_MAX..]]), Ok(1));
    streams.set_bytes_max(u64::MAX);
    assert_eq!(streams.open(2, StreamOptions::newest(u64::MAX)), Err(StreamError::NoRoom));
}

#[test]
fn j1_a_mirror_equals_its_original() {
    for seed in 0..10 {
        let mut service = Service::new(seed);
        (0..20).for_each(|_| service.apply_entry());
        let mut mirror = service.streams.mirror(service.index);
        for entries in (0..4).cycle().take(100) {
            (0..entries).for_each(|_| service.apply_entry());
            follow(&mut mirror, &service.streams, service.index);
            service.model.assert_describes(&mirror.streams);
            assert_eq!(mirror.applied(), service.index);
        }
    }
}

#[test]
fn a_journal_ends_if_it_overflows_or_is_not_delivered() {
    let mut streams = with_events(StreamOptions::newest(16 << 20), &[]);
    assert_eq!(journal(&streams, 1), None, "nobody follows");
    let _ = streams.mirror(1);
    assert_eq!(journal(&streams.clone(), 1), None, "a clone has no journal");
    assert!(streams.send_journal(2, |_, has_changes| !has_changes));
    streams.emit(1, 3, b"", &[&vec![0; JOURNAL_MAX]]).unwrap();
    streams.commit();
    assert_eq!(journal(&streams, 3), None);

    let mut mirror = streams.mirror(3);
    streams.emit(1, 4, b"", &[]).unwrap();
    streams.commit();
    follow(&mut mirror, &streams, 4);
    assert_eq!(mirror.streams.events(CLUSTER, 1).len(), 2, "a new mirror has lost nothing");
    assert!(!streams.send_journal(5, |_, _| false));
    assert_eq!(journal(&streams, 6), None);
}
