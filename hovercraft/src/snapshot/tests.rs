//! A snapshot there and back, spoiled, and on a way that loses, doubles and reorders.

use core::time::Duration;

use r2p2::service::{Service, Snapshot, SnapshotBytes, state_hash};
use raft_core::ids::{Incarnation, Member, NodeId, NodeSet};

use super::fetch::{Fetch, Part};
use super::serve::{Admitted, Serve};
use super::*;
use crate::application::kept::{KeptReplies, KeptResult};
use crate::entry::{EntryKind, Request};
use crate::limits::Limits;
use crate::table::{Decision, Table};
use crate::wire::MemberAddress;
use r2p2::request_id::{ClientAddress, RequestId};

fn node(number: u8) -> NodeId {
    NodeId::new(number).unwrap()
}

fn member(number: u8) -> Member {
    Member { id: node(number), incarnation: Incarnation::from_wire(number.into()) }
}

fn head() -> SnapshotHead {
    let at = "10.0.0.1:8000".parse().unwrap();
    let configuration = Configuration {
        epoch: LogIndex::from_wire(2),
        voters: vec![member(1)],
        data: GroupConfig {
            limits: Limits::default(),
            addresses: vec![MemberAddress { id: node(1), data: at, admin: at }],
            name: "test".into(),
            wrapped_hash_key: wire::WrappedHashKey { bytes: [5; 16], ..Default::default() },
        },
        outgoing: Vec::new(),
        learners: Vec::new(),
    };
    let point = SnapshotPoint {
        known_in: Term::from_wire(4),
        index: LogIndex::from_wire(9),
        term: Term::from_wire(3),
        configuration,
    };
    SnapshotHead { cluster_id: 77, point, stamp_us: 1_234, panicked: None }
}

/// A table with a session and a plain write, and what was replied to them.
fn applied() -> (Table, KeptReplies) {
    let limits = Limits::default();
    let mut table = Table::new(&limits, 1);
    let mut kept = KeptReplies::default();
    let client = ClientAddress { ip: [9; 16], port: 4 };
    let ids = [
        (EntryKind::Open, RequestId::new(client, 0, 5)),
        (EntryKind::Write, RequestId::new(client, 0, 6)),
    ];
    for ((kind, id), index) in ids.into_iter().zip(3..) {
        let request = Request {
            id,
            client,
            plain: kind == EntryKind::Write,
            kind,
            hash: 8,
            len: 1,
            above_floor: 0,
            stamp_us: 1_000 + index,
            replier: node(1),
            inline: false,
        };
        let index = LogIndex::from_wire(index);
        match table.decide(index, &request, &limits, 77) {
            Decision::Execute { slot } => {
                let place = kept.at(slot);
                (place.index, place.reported) = (index, index.to_wire());
                place.bytes = b"reply".to_vec();
            }
            Decision::Opened { session, slot } => {
                let place = kept.at(slot);
                (place.index, place.result) = (index, KeptResult::Opened(session));
            }
            other => panic!("{other:?}"),
        }
    }
    (table, kept)
}

fn bytes(service: &kv::Kv) -> Vec<u8> {
    let (mut table, kept) = applied();
    let mut taken = Start::new(1, head(), &mut table).taken(kept, service.snapshot());
    let (mut bytes, mut piece) = (Vec::new(), [0; 1_000]);
    loop {
        let len = taken.read(&mut piece);
        bytes.extend(&piece[..len]);
        if len == 0 {
            return bytes;
        }
    }
}

fn filled() -> kv::Kv {
    let mut service = kv::Kv::default();
    for key in 0..200_u16 {
        let (key, value) = (key.to_be_bytes(), [7; 900]);
        let mut request = Vec::new();
        kv::Request::Put { key: &key, value: &value }.encode(&mut request).unwrap();
        let mut reply = Vec::new();
        let mut reply = r2p2::service::Reply::new(&mut reply, 100);
        service.execute(&r2p2::service::Context::default(), &request, &mut reply);
    }
    service
}

pub(crate) fn built() -> Built {
    let mut stream = SnapshotBytes::new(bytes(&filled()));
    build(kv::Kv::default(), &mut stream, &Limits::default(), 5).unwrap()
}

#[test]
fn p3_what_was_built_is_what_was_taken() {
    let service = filled();
    let whole = bytes(&service);
    let built =
        build(kv::Kv::default(), &mut SnapshotBytes::new(whole), &Limits::default(), 5).unwrap();
    assert_eq!(built.network.head, head());
    let (table, kept) = applied();
    assert_eq!(built.network.table, table);
    let (got, state) = built.application.take::<kv::Kv>().unwrap();
    assert_eq!(state_hash(&state), state_hash(&service));
    for (number, index) in table.slot_indexes().enumerate() {
        let slot = crate::table::Slot::from_u32(u32::try_from(number).unwrap());
        let (was, is) = (kept.get(slot).unwrap(), got.get(slot).unwrap());
        assert_eq!((is.index, is.result, &is.bytes), (index, was.result, &was.bytes));
        assert_eq!(is.reported, was.reported);
    }
    assert!(built.application.take::<kv::Kv>().is_none(), "taken once");
}

/// What users have stored opens whole for good: a file that version 0.1.0 saved, of a session with a kept reply.
#[test]
fn a_file_of_the_first_release_opens_whole() {
    let file = include_bytes!("format-1.snapshot");
    let stream = || SnapshotBytes::new(file.to_vec());
    let summary = inspect(&mut stream()).unwrap();
    assert!(summary.whole && summary.hash == 0x7efc_c8bf_fcf6_0639);
    let head = &summary.head;
    assert_eq!((head.cluster_id, head.point.index.to_wire()), (0xdc5d_4d80_10a6_d844, 24));
    assert_eq!((summary.sessions, summary.kept_replies, summary.service_bytes), (4, 1, 237));
    let limits = head.point.configuration.data.limits;
    build(kv::Kv::default(), &mut stream(), &limits, 5).unwrap();
    let beginning = Beginning::read(kv::Kv::default(), &mut stream()).unwrap();
    let (_, state) = beginning.state.take::<kv::Kv>().unwrap();
    let (mut get, mut reply) = (Vec::new(), Vec::new());
    kv::Request::Get { key: b"greeting" }.encode(&mut get).unwrap();
    let mut answer = r2p2::service::Reply::new(&mut reply, 100);
    state.query(&r2p2::service::Context::default(), &get, &mut answer).unwrap();
    assert_eq!(kv::Response::parse(&reply), Ok(kv::Response::Value(b"hello")));
}

/// P4: with the index of the panic in its front, and no tables.
#[test]
fn p4_what_a_panic_has_left_begins_a_cluster_and_goes_to_no_node() {
    let service = filled();
    let panicked = Some(LogIndex::from_wire(8));
    let head = SnapshotHead { panicked, ..head() };
    let mut table = Table::new(&Limits::default(), 0);
    let start = Start::new(OPERATORS, head.clone(), &mut table);
    let mut taken = start.taken(KeptReplies::default(), service.snapshot());
    let mut whole = vec![0; 1 << 20];
    let len = taken.read(&mut whole);
    whole.truncate(len);
    assert_eq!(&whole[..16], b"HCSNAP02\0\0\0\0\0\0\0\x08");
    let stream = || SnapshotBytes::new(whole.clone());
    let refused = build(kv::Kv::default(), &mut stream(), &Limits::default(), 5);
    assert_eq!(refused.unwrap_err(), SnapshotError::AfterPanic);
    let summary = inspect(&mut stream()).unwrap();
    assert_eq!((&summary.head, summary.whole, summary.sessions), (&head, true, 0));
    assert_eq!(front(&mut stream()), Front::Snapshot(Box::new(head.clone())));
    let beginning = Beginning::read(kv::Kv::default(), &mut stream()).unwrap();
    assert_eq!(beginning.head(), &head);
    let (_, state) = beginning.state.take::<kv::Kv>().unwrap();
    assert_eq!(state_hash(&state), state_hash(&service));
}

#[test]
fn hc13_spoiled_bytes_are_an_error_and_no_more() {
    let whole = bytes(&filled());
    let limits = Limits::default();
    let spoiled = |bytes| build(kv::Kv::default(), &mut SnapshotBytes::new(bytes), &limits, 5);
    for at in (0..whole.len()).step_by(if whole.len() > 4_096 { 97 } else { 1 }) {
        let mut wrong = whole.clone();
        wrong[at] ^= 0x40;
        assert!(spoiled(wrong).is_err(), "byte {at} of {}", whole.len());
    }
    for len in (0..whole.len()).step_by(61) {
        assert!(spoiled(whole[..len].to_vec()).is_err(), "cut at {len}");
    }
}

/// A forged snapshot gets no more memory than the limits here give: lengths are refused before a byte of what they
/// announce was read.
#[test]
fn hc13_lengths_are_held_against_this_nodes_limits() {
    let whole = bytes(&filled());
    let head_len = u32::from_be_bytes(whole[8..12].try_into().unwrap()) as usize;
    let refused = |bytes: Vec<u8>, limits: &Limits| {
        let mut stream = SnapshotBytes::new(bytes);
        build(kv::Kv::default(), &mut stream, limits, 5).unwrap_err()
    };
    let mut long = whole.clone();
    long[8..12].copy_from_slice(&100_000_u32.to_be_bytes());
    assert_eq!(refused(long, &Limits::default()), SnapshotError::Unreadable(12));
    let mut long = whole.clone();
    let table = 12 + head_len;
    let most = Table::image_len_max(&Limits::default());
    long[table..table + 8].copy_from_slice(&(most + 1).to_be_bytes());
    let read = u64::try_from(table + 8).unwrap();
    assert_eq!(refused(long, &Limits::default()), SnapshotError::Unreadable(read));
    let smaller = [
        Limits { plain_ids_max: 1_000, ..Limits::default() },
        Limits { sessions_max: 10, ..Limits::default() },
        Limits { session_window: 10, ..Limits::default() },
        Limits { reply_keep_max: 10, ..Limits::default() },
        Limits { replies_bytes_max: 1 << 20, ..Limits::default() },
    ];
    for limits in smaller {
        assert_eq!(refused(whole.clone(), &limits), SnapshotError::Limits, "{limits:?}");
    }
}

/// A link: draws whether and when a packet arrives.
struct Way(u64);

impl Way {
    fn draw(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % below
    }
}

/// `len` bytes from node 2 to node 1, one packet in `one_lost_of` lost; how often a chunk came that was not wanted.
fn carry(len: usize, one_lost_of: u64, seed: u64) -> u64 {
    let sent: Vec<u8> = (0..len).map(|at| u8::try_from(at % 251).unwrap()).collect();
    let (mut fetch, mut serve, mut way) = (Fetch::new(seed), Serve::default(), Way(seed));
    let (mut given, mut got, mut unwanted) = (0, Vec::new(), 0);
    let mut on_way: Vec<(Duration, u64, bool, Vec<u8>)> = Vec::new();
    let mut now = Duration::from_secs(1);
    let needs = LogIndex::from_wire(3);
    fetch.want(now, needs);
    let peers = NodeSet::only(node(2));
    for _ in 0..1_000_000 {
        now += Duration::from_micros(20);
        while let Some((to, request)) = fetch.poll(now, peers, (None, NodeSet::EMPTY)) {
            assert_eq!(to, node(2));
            if way.draw(one_lost_of) == 0 {
                continue;
            }
            if serve.on_request(now, member(1), &request) == Admitted::New {
                serve.begin(now, member(1), &request);
                given = 0;
            }
        }
        if let Some(stream) = serve.wants_block() {
            let end = sent.len().min(given + BLOCK_LEN);
            serve.block(stream, sent[given..end].to_vec(), end - given < BLOCK_LEN);
            given = end;
        }
        while let Some((_, _, number, last, bytes)) = serve.poll() {
            for _ in 0..u64::from(way.draw(one_lost_of) > 0) + u64::from(way.draw(50) == 0) {
                let late = Duration::from_micros(way.draw(400));
                on_way.push((now + late, number, last, bytes.to_vec()));
            }
        }
        let stream = fetch.stream().unwrap_or_default();
        on_way.retain(|(due, number, last, bytes)| {
            if *due <= now {
                let wanted = fetch.chunk(now, node(2), stream, *number, *last, bytes);
                unwanted += u64::from(!wanted);
            }
            *due > now
        });
        while let Some(Part { bytes, last, .. }) = fetch.take_part() {
            got.extend(bytes);
            if last {
                assert!(got == sent, "{} bytes of {len}", got.len());
                return unwanted;
            }
        }
    }
    panic!("{} of {len} bytes came", got.len());
}

#[test]
fn chunks_arrive_whole_whatever_is_lost() {
    for (len, one_lost_of) in
        [(1, 1_000), (1_280, 10), (BLOCK_LEN, 20), (3_000_000, 100), (900_000, 3)]
    {
        for seed in 1..4 {
            carry(len, one_lost_of, seed);
        }
    }
    let unwanted = carry(8_000_000, 1_000_000_000, 9);
    assert!(unwanted < 400, "{unwanted} of 6,250 chunks were asked for twice without need");
}

#[test]
fn f2_f3_another_source_begins_from_nothing_and_working_followers_come_first() {
    let mut fetch = Fetch::new(3);
    let mut now = Duration::from_secs(1);
    let mut peers = NodeSet::only(node(2));
    [3, 4, 5].iter().for_each(|&number| peers.insert(node(number)));
    fetch.want(now, LogIndex::from_wire(10));
    let (mut asked, order) = (Vec::new(), (Some(node(4)), NodeSet::only(node(2))));
    for _ in 0..4 {
        let (to, request) = fetch.poll(now, peers, order).unwrap();
        while fetch.poll(now, peers, order).is_some() {}
        asked.push(to);
        assert_eq!((request.first, request.have), (0, 0));
        assert!(!fetch.has_source());
        if asked.len() == 1 {
            now += Duration::from_millis(1);
            assert!(fetch.chunk(now, to, request.stream, 0, false, &[1; 1_280]));
            assert!(fetch.has_source());
            assert!(!fetch.chunk(now, to, request.stream + 1, 1, false, &[1; 1_280]), "F2");
        }
        fetch.refused(now, to, request.stream);
    }
    assert_eq!(asked[2..], [4, 2].map(node), "F3");
    asked.sort_unstable();
    assert_eq!(asked, [2, 3, 4, 5].map(node), "each once");
    assert!(fetch.poll(now, peers, order).is_none(), "a pause");
    now += Duration::from_millis(100);
    assert!(fetch.poll(now, peers, order).is_some());
    fetch.reached(LogIndex::from_wire(10));
    assert!(fetch.is_idle());
}

/// A stream of node 2 of which `chunks` chunks have come, each asked for; the time and its number.
fn fetching(chunks: u64, last: Option<u64>) -> (Fetch, Duration, u64) {
    let (mut fetch, mut now) = (Fetch::new(3), Duration::from_secs(1));
    let peers = NodeSet::only(node(2));
    fetch.want(now, LogIndex::from_wire(10));
    let (_, request) = fetch.poll(now, peers, (None, NodeSet::EMPTY)).unwrap();
    for number in 0..chunks {
        assert!(fetch.chunk(now, node(2), request.stream, number, last == Some(number), &[1; 9]));
        now += Duration::from_micros(10);
        while fetch.poll(now, peers, (None, NodeSet::EMPTY)).is_some() {}
    }
    (fetch, now, request.stream)
}

#[test]
fn a_snapshot_that_has_come_waits_to_be_built_whatever_that_takes() {
    let (mut fetch, begin, stream) = fetching(400, Some(399));
    for ms in 0..5_000 {
        let asked = fetch.poll(
            begin + Duration::from_millis(ms),
            NodeSet::only(node(2)),
            (None, NodeSet::EMPTY),
        );
        assert_eq!(asked, None, "after {ms} ms");
    }
    let parts: Vec<Part> = core::iter::from_fn(|| fetch.take_part()).collect();
    assert!(parts.iter().all(|part| part.stream == stream) && parts.last().unwrap().last);
    assert_eq!(parts.iter().map(|part| part.bytes.len()).sum::<usize>(), 400 * 9);
}

#[test]
fn hc13_a_forged_end_ends_no_node() {
    let (mut fetch, mut now, stream) = fetching(100, None);
    assert!(!fetch.chunk(now, node(2), stream, 3, true, &[1; 9]));
    assert!(fetch.take_part().is_some());
    for _ in 0..100 {
        now += Duration::from_millis(1);
        while fetch.poll(now, NodeSet::only(node(2)), (None, NodeSet::EMPTY)).is_some() {}
    }
    assert_eq!(fetch.stream(), Some(stream));
}

#[test]
fn who_needs_long_for_the_first_chunk_is_given_longer_each_time() {
    let (mut fetch, begin) = (Fetch::new(3), Duration::from_secs(1));
    let mut peers = NodeSet::only(node(2));
    peers.insert(node(3));
    fetch.want(begin, LogIndex::from_wire(10));
    let (mut streams, mut longest) = ((0, begin), Duration::ZERO);
    for ms in 0..40_000 {
        let now = begin + Duration::from_millis(ms);
        if let Some((_, request)) = fetch.poll(now, peers, (None, NodeSet::EMPTY))
            && request.stream != streams.0
        {
            assert!(request.stream > streams.0, "V3");
            longest = longest.max(now.saturating_sub(streams.1));
            streams = (request.stream, now);
        }
    }
    assert!(longest >= Duration::from_secs(8), "{longest:?}");
}

#[test]
fn hc13_v3_a_recorded_request_begins_nothing_and_keeps_nothing_for_ever() {
    let mut serve = Serve::default();
    let begin = Duration::from_secs(1);
    let request = |stream, have| wire::SnapshotRequest {
        stream,
        needs: LogIndex::ZERO,
        have,
        first: have,
        bitmap: 1,
    };
    assert_eq!(serve.on_request(begin, member(1), &request(7, 0)), Admitted::New);
    serve.begin(begin, member(1), &request(7, 0));
    serve.block(7, vec![0; BLOCK_LEN], false);
    // Repeated again and again: another receiver has to wait for a minute, and no longer.
    let mut other = None;
    for second in 1..200 {
        let now = begin + Duration::from_secs(second);
        let wish = serve.on_request(now, member(1), &request(7, 0));
        assert_ne!(wish, Admitted::New, "after {second} s");
        let wish = serve.on_request(now, member(3), &request(1, 0));
        if wish == Admitted::New {
            other.get_or_insert(second);
            assert_eq!(
                serve.on_request(now, member(1), &request(8, 0)),
                Admitted::New,
                "its next one"
            );
        }
    }
    assert_eq!(other, Some(60));
}
