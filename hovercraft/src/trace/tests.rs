use core::time::Duration;
use std::thread;

use super::*;

fn id(number: u64) -> RequestId {
    let ip = 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10_u128.to_be_bytes();
    let client = ClientAddress { ip, port: 0xabcd };
    RequestId { session: 0, number, client }
}

fn index(index: u64) -> LogIndex {
    LogIndex::from_wire(index)
}

#[test]
fn the_last_events_are_read_as_they_were_written_oldest_first() {
    let node = NodeId::new(3).unwrap();
    let mut trace = Trace::new(3, node, 1);
    let reader = trace.reader().unwrap();
    assert_eq!(reader.read(), []);
    for number in 1..=6_u8 {
        trace.at(Duration::new(2, 500 + u32::from(number)));
        let phase = Phase::ALL[usize::from(number)];
        let replier = NodeId::new(number).unwrap();
        trace.record_more(phase, index(10 * u64::from(number)), &id(7), replier, 40_000);
    }
    let events = reader.read();
    assert_eq!(events.len(), 4, "a power of two");
    for (event, number) in events.iter().zip(3_u8..) {
        let expected = TraceEvent {
            sequence: number.into(),
            at_ns: 2_000_000_500 + u64::from(number),
            index: 10 * u64::from(number),
            id: id(7),
            phase: Phase::ALL[usize::from(number)],
            node: 3,
            thread: 1,
            replier: number,
            detail: 40_000,
        };
        assert_eq!(*event, expected);
    }
}

#[test]
fn phases_are_numbered_as_they_are_listed() {
    for (at, phase) in Phase::ALL.into_iter().enumerate() {
        assert_eq!(phase as usize, at);
    }
}

#[test]
fn a_trace_that_is_off_keeps_nothing_and_a_copy_is_off() {
    let mut trace = Trace::new(0, NodeId::default(), 0);
    trace.record(Phase::Complete, index(1), &id(1));
    assert!(trace.reader().is_none());
    let mut trace = Trace::new(4, NodeId::default(), 0);
    trace.clone().record(Phase::Complete, index(1), &id(1));
    assert_eq!(trace.reader().unwrap().read(), []);
    trace.record(Phase::Complete, index(1), &id(1));
    assert_eq!(trace.reader().unwrap().read().len(), 1);
}

/// T1: while one thread writes without a pause, every event that another reads is whole.
#[test]
fn no_event_is_half_read() {
    let mut trace = Trace::new(8, NodeId::default(), 0);
    let reader = trace.reader().unwrap();
    // The writer goes on until the reader has had a turn, which a busy machine can delay.
    let (has_read, was_read) = std::sync::mpsc::channel::<()>();
    let writer = thread::spawn(move || {
        let is_needed = |&number: &u64| number <= 2_000_000 || was_read.try_recv().is_err();
        for number in (1..=500_000_000).take_while(is_needed) {
            trace.at(Duration::from_nanos(number));
            trace.record(Phase::Complete, index(number), &id(number));
        }
    });
    let mut seen = 0;
    while !writer.is_finished() {
        for event in reader.read() {
            let TraceEvent { sequence, at_ns, index, id: found, .. } = event;
            assert_eq!((at_ns, index, found), (sequence, sequence, id(sequence)));
            if seen == 0 {
                let _ = has_read.send(());
            }
            seen += 1;
        }
    }
    writer.join().unwrap();
    assert!(seen > 0, "nothing was read meanwhile");
}

#[test]
fn no_event_or_address_of_an_earlier_lap_is_read() {
    let mut trace = Trace::new(4, NodeId::default(), 0);
    (1..=4).for_each(|number| trace.record(Phase::Received, index(0), &id(number)));
    (1..=3).for_each(|number| trace.record_whole(7, number));
    trace.record(Phase::Committed, index(9), &RequestId::default());
    let of = |number| RequestId { session: 7, number, ..RequestId::default() };
    let events = trace.reader().unwrap().read();
    let read = Vec::from_iter(events.iter().map(|it| (it.sequence, it.phase, it.id)));
    let last = (11, Phase::Committed, RequestId::default());
    let first = (8, Phase::Complete, of(2));
    assert_eq!(read, [first, (9, Phase::Received, of(3)), (10, Phase::Complete, of(3)), last]);
}

#[test]
fn an_index_and_a_detail_beyond_the_short_form_are_kept() {
    let mut trace = Trace::new(4, NodeId::default(), 0);
    let id = RequestId { session: 7, number: 8, ..RequestId::default() };
    let written = [((1 << INDEX_BITS) - 1, 0), (1 << INDEX_BITS, 0), (u64::MAX, 0), (5, 1)];
    for (at, detail) in written {
        trace.record_more(Phase::Refused, index(at), &id, NodeId::default(), detail);
    }
    let events = trace.reader().unwrap().read();
    assert_eq!(Vec::from_iter(events.iter().map(|it| (it.index, it.detail))), written);
    assert!(events.iter().all(|it| it.id == id));
}

#[test]
fn a_run_is_read_as_one_event_for_each_entry_with_its_last_request() {
    let mut trace = Trace::new(8, NodeId::default(), 0);
    let (ids, replier) = ([1, 2, 3, 4].map(id), NodeId::new(2).unwrap());
    trace.record_entries(Phase::Appended, index(10), ids[..3].iter().map(|id| (id, replier)));
    // A new leader replaces the entry 13.
    trace.record_entries(Phase::Appended, index(12), [(&ids[3], replier)].into_iter());
    trace.record_run(Phase::HandedOver, index(9), index(13));
    trace.record_run(Phase::HandedOver, index(13), index(13));
    let events = trace.reader().unwrap().read();
    assert!(events.iter().map(|it| it.sequence).eq(1..=8));
    let run = Vec::from_iter(events[4..].iter().map(|it| (it.index, it.id, it.replier)));
    assert_eq!(
        run,
        [(10, RequestId::default(), 0), (11, id(1), 2), (12, id(2), 2), (13, id(4), 2)]
    );
}

#[test]
fn of_more_entries_than_the_ring_holds_the_last_are_read() {
    let mut trace = Trace::new(4, NodeId::default(), 0);
    let (reader, one) = (trace.reader().unwrap(), id(1));
    trace.record_entries(Phase::Ordered, index(0), [(&one, NodeId::default()); 9].into_iter());
    assert!(reader.read().iter().map(|it| it.index).eq(6..=9));
    trace.record_run(Phase::HandedOver, index(0), index(9));
    assert!(reader.read().iter().map(|it| (it.sequence, it.index)).eq((15..).zip(6..=9)));
}
